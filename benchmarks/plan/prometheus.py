"""A real Prometheus that has scraped a history of requests, as vLLM would have counted them."""

import shutil
import subprocess
import threading
import time
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import numpy as np

from benchmarks.measure import ROOT
from live_bridge.tools.cluster.local_cluster import reserve_ports
from wwwserve.plan.history import Requests

PROGRAM = shutil.which("prometheus") or shutil.which(ROOT / ".venv-prometheus" / "bin" / "prometheus")
_BUCKETS = (*(factor * 10**power for power in range(5) for factor in (1, 2, 5)), np.inf)
"""vLLM's bounds for lengths."""


def samples(requests: Requests, times_s: np.ndarray, zero_s: float, labels: str) -> Iterator[str]:
    """Yield the counters of a server that starts at the first of `times_s`. They count a request when it ends.

    zero_s   the Unix time at which the requests' time is 0
    """
    ends = requests["arrival_s"] + requests["latency_s"]
    requests, ends = requests[np.argsort(ends)], np.sort(ends)
    increments = {f"request_success_total{{{labels}}}": np.ones(len(ends))}
    histograms = {"request_prompt_tokens": "prompt_tokens", "request_generation_tokens": "output_tokens"}
    for name, column in (histograms | {"e2e_request_latency_seconds": "latency_s"}).items():
        increments |= {f"{name}_sum{{{labels}}}": requests[column], f"{name}_count{{{labels}}}": np.ones(len(ends))}
        for bound in _BUCKETS if name in histograms else ():
            increments[f'{name}_bucket{{{labels},le="{str(float(bound)).replace("inf", "+Inf")}"}}'] = requests[column] <= bound
    for series, values in increments.items():
        totals = np.append(0.0, np.cumsum(values, dtype=float))[np.searchsorted(ends, times_s)]
        for time_s, total in zip(times_s, totals - totals[0], strict=True):
            yield f"vllm:{series} {total} {1e3 * (zero_s + time_s):.0f}\n"


@contextmanager
def serving(folder: Path, lines: Iterable[str]) -> Iterator[str]:
    """Yield the URL of a Prometheus that has these samples. An empty one takes them in one scrape, if the oldest comes first."""
    assert PROGRAM, "`make prometheus` installs Prometheus"
    pages = ["".join(sorted(lines, key=lambda line: int(line.rpartition(" ")[2]))).encode()]

    class Exporter(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write(pages.pop() if pages else b"")

        def log_message(self, *_: object) -> None:
            pass

    address = f"127.0.0.1:{reserve_ports(1)[0]}"
    options = [f"--config.file={folder}/prometheus.yaml", f"--storage.tsdb.path={folder}/data", f"--web.listen-address={address}"]
    with HTTPServer(("127.0.0.1", 0), Exporter) as exporter:
        job = f"{{job_name: vllm, scrape_interval: 3s, static_configs: [{{targets: ['127.0.0.1:{exporter.server_port}']}}]}}"
        (folder / "prometheus.yaml").write_text(f"scrape_configs: [{job}]\n", encoding="utf-8")
        threading.Thread(target=exporter.serve_forever, daemon=True).start()
        with subprocess.Popen([PROGRAM, *options, "--log.level=error"]) as process:
            try:
                _await_scrape(f"http://{address}")
                yield f"http://{address}"
            finally:
                process.terminate()
                exporter.shutdown()


def _await_scrape(url: str) -> None:
    for _ in range(600):
        with suppress(OSError), urllib.request.urlopen(f"{url}/api/v1/query?query=up", timeout=10) as answer:  # noqa: S310
            if b'"up"' in answer.read():
                return
        time.sleep(0.2)
    raise TimeoutError(f"{url}: has not scraped its target")
