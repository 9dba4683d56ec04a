"""As much of a W&B server as the real client needs to start, resume and upload runs, on loopback."""

import gzip
import json
import re
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class WandbServer(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.refuses_key = False
        self.summaries = defaultdict(dict)  # by run id
        self.names = {}  # by run id
        self.tags = {}  # by run id
        self.artifacts = []  # names
        self.files = {}

    def answer(self, operation, given):
        project = {"id": "p", "name": "wwwserve", "entity": {"id": "e", "name": "lab"}}
        name = given.get("name") or given.get("id")
        bucket = {"id": name, "name": name, "displayName": name, "project": project}
        match operation:
            case "UpsertBucket":
                if given.get("displayName"):
                    self.names.setdefault(name, given["displayName"])
                    self.tags.setdefault(name, given.get("tags"))
                return {"upsertBucket": {"bucket": bucket}}
            case "RunResumeStatus":
                bucket |= {"config": "{}", "wandbConfig": '{"t": {}}', "summaryMetrics": json.dumps(self.summaries[name])}
                bucket |= {"historyLineCount": 0, "logLineCount": 0, "eventsLineCount": 0, "historyTail": "[]", "eventsTail": "[]"}
                return {"model": project | {"bucket": bucket}}
            case "CreateRunFiles":
                return {"createRunFiles": {"files": [{"name": file, "uploadUrl": f"{self.url}/{file}"} for file in given["files"]]}}
            case "CreateArtifact":
                self.artifacts.append(given["artifactCollectionName"])
                return {"createArtifact": {"artifact": {"id": "a", "state": "PENDING", "artifactSequence": {}}}}
            case "CreateArtifactManifest" | "UpdateArtifactManifest":
                manifest = {"artifactManifest": {"id": "m", "file": {"uploadUrl": f"{self.url}/manifest"}}}
                return {"createArtifactManifest": manifest, "updateArtifactManifest": manifest}
            case "CreateArtifactFiles":
                nodes = [{"uploadUrl": f"{self.url}/{file['name']}", "artifact": {"id": "a"}} for file in given["artifactFiles"]]
                return {"createArtifactFiles": {"files": {"edges": [{"node": node} for node in nodes]}}}
        return {
            "viewer": {"id": "u", "entity": "lab", "username": "lab", "flags": "{}", "teams": {"edges": []}},
            "project": None,
            "serverInfo": {"features": []},
            "TypeInfo": {"inputFields": [], "fields": []},
            "clientIDMapping": {"serverID": "a"},
        }


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        server, reply = self.server, {}
        body = self.rfile.read(int(self.headers["content-length"] or 0))
        if self.headers["content-encoding"] == "gzip":
            body = gzip.decompress(body)
        if server.refuses_key:
            reply = {"errors": [{"message": "user is not logged in"}]}
        elif self.command == "PUT":
            server.files[self.path] = body
        elif self.path == "/graphql":
            query = json.loads(body)
            given = query.get("variables") or {}
            reply = {"data": server.answer(re.search(r"(?:query|mutation)\s*(\w*)", query["query"])[1], given.get("input", given))}
        elif self.path.endswith("/file_stream") and (summary := json.loads(body).get("files", {}).get("wandb-summary.json")):
            server.summaries[self.path.split("/")[-2]] = json.loads(summary["content"][-1])
        self.send_response(401 if server.refuses_key else 200)
        self.end_headers()
        self.wfile.write(json.dumps(reply).encode())

    do_PUT = do_POST  # noqa: N815

    def log_message(self, *_):
        pass
