"""Runs a node by a user's command, asks it, and runs an engine for it."""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread, Timer
from urllib.error import HTTPError
from urllib.request import Request, urlopen

PATIENCE_S = 90.0


@contextmanager
def serve(*command: str, folder: Path | None = None) -> Iterator[str]:
    """Start a node on a free port; gives its URL when it is ready, and asks it to stop at the end."""
    words = [*command, "--listen", "127.0.0.1:0"]
    with subprocess.Popen(words, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        guard = Timer(300.0, process.kill)  # a node that hangs must not stop the tests
        guard.start()
        try:
            log = []
            for line in process.stdout or ():
                log.append(line)
                if '"ready"' in line:
                    break
            assert log and '"ready"' in log[-1], "".join(log)
            yield json.loads(log[-1])["address"]
        finally:
            guard.cancel()
            process.terminate()
    assert process.returncode == 0


def get(url):
    with urlopen(url) as reply:
        return json.load(reply)


def eventually(query, *args):
    """Return the first true result. A node answers with errors until it has heard from its peers."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with suppress(HTTPError):
            if result := query(*args):
                return result
        time.sleep(0.1)
    return query(*args)


def served_by(url: str, model: str | None = None) -> str:
    request = {"messages": [{"role": "user", "content": "Hello"}], "max_tokens": 4}
    body = json.dumps(request | {"model": model} if model else request).encode()
    with urlopen(Request(f"{url}/v1/chat/completions", body, {"content-type": "application/json"})) as reply:
        reply.read()
    return reply.headers["x-served-by"][:8]


class _Engine(BaseHTTPRequestHandler):
    """Gives one answer that fits every route."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        answer = {
            "choices": [{"index": 0, "text": "Hi", "message": {"role": "assistant", "content": "Hi"}, "finish_reason": "stop"}],
            "usage": {"prompt_tokens": 3, "completion_tokens": 1, "input_tokens": 3, "output_tokens": 1},
            "stop_reason": "end_turn",
            "status": "completed",
            "data": [{"id": "m", "max_model_len": 32768}],
        }
        gauges = "vllm:num_requests_running 0\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc 0\n"
        body = (gauges if self.path == "/metrics" else json.dumps(answer)).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET  # noqa: N815


@contextmanager
def any_answer_engine() -> Iterator[int]:
    """Run an engine that has every route and every stored response; gives its port."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Engine) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()
