"""Stands in for vLLM, and records what it receives: `python recording_engine.py MODEL PORT [ARGUMENT ...]`.

It appends to MODEL.jsonl its arguments and environment, and then each request. The field `user` chooses a fault.
"""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

METRICS = "vllm:num_requests_running 0\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc 0\n"
USAGE = {"prompt_tokens": 9, "completion_tokens": 2, "total_tokens": 11}
FAULTS = {"invalid": 400, "failed": 500}


class Server(ThreadingHTTPServer):
    allow_reuse_port = True  # the comparison holds the port, so that nobody else takes it
    request_queue_size = 64

    def __init__(self, model, port):
        super().__init__(("127.0.0.1", port), Handler)
        self.model = model
        self.parent = os.getppid()

    def service_actions(self):
        if os.getppid() != self.parent:  # a node leaves the engine of a start_command running
            sys.exit()

    def record(self, **entry):
        with Path(f"{self.model}.jsonl").open("ab", buffering=0) as file:
            file.write(f"{json.dumps(entry)}\n".encode())


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.record({})
        if self.path == "/v1/models":
            self.send(200, json.dumps({"object": "list", "data": [{"id": self.server.model, "max_model_len": 4096}]}))
        elif self.path == "/metrics":
            self.send(200, METRICS, "text/plain")
        else:
            self.send(200 if self.path == "/health" else 404, "{}")

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "{}")
        self.record(body)
        if status := FAULTS.get(body.get("user")):
            self.send(status, json.dumps({"error": {"message": "as requested", "code": status}}))
        elif body.get("stream"):
            events = [self.answer(delta={"content": "Hello"}), self.answer(delta={"content": "!"}, finish_reason="stop")]
            if body.get("stream_options", {}).get("include_usage"):
                events.append(self.answer() | {"choices": [], "usage": USAGE})
            self.send(200, "".join(f"data: {event}\n\n" for event in [*map(json.dumps, events), "[DONE]"]), "text/event-stream")
        else:
            answer = self.answer(message={"role": "assistant", "content": "Hello!"}, finish_reason="stop")
            self.send(200, json.dumps(answer | {"usage": USAGE}))

    def answer(self, **choice):
        return {"id": "chatcmpl-1", "model": self.server.model, "choices": [{"index": 0, "finish_reason": None} | choice]}

    def record(self, body):
        headers = {name.lower(): ", ".join(self.headers.get_all(name)) for name in self.headers}
        self.server.record(route=f"{self.command} {self.path}", headers=headers, body=body)

    def send(self, status, text, content_type="application/json"):
        self.send_response(status)
        self.send_header("content-type", content_type)
        self.send_header("content-length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())


if __name__ == "__main__":
    model, port, *arguments = sys.argv[1:]
    with Server(model, int(port)) as server:
        server.record(arguments=arguments, environment=dict(os.environ))
        server.serve_forever()
