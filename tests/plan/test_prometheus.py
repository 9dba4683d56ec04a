"""A history in a real Prometheus, and servers that are none."""

import base64
import socket
import threading
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import numpy as np
import pytest

from benchmarks.plan.prometheus import PROGRAM, samples, serving
from wwwserve.conf import ConfigError
from wwwserve.plan import prometheus
from wwwserve.plan.history import REQUEST

MODEL = 'org/m "1"'


@pytest.mark.e2e
@pytest.mark.skipif(not PROGRAM, reason="needs Prometheus: `make prometheus`")
def test_rates_and_lengths_survive_pages_a_counter_reset_and_gaps(tmp_path, monkeypatch):
    monkeypatch.setattr(prometheus, "_PAGE", 16)
    requests = np.zeros(9000, REQUEST)
    requests["arrival_s"] = np.append(np.arange(0.0, 3000.0), np.arange(4800.0, 6800.0, 1 / 3))
    requests["prompt_tokens"] = np.where(requests["arrival_s"] < 4000.0, 300, 3000)
    requests["output_tokens"], requests["latency_s"] = 70, 2.0
    zero_s = time.time() - 6900.0
    lines = [
        line
        for begin_s, end_s in ((0, 1500), (1680, 3001), (4800, 6801))  # the server restarts twice
        for line in samples(requests, np.arange(begin_s, end_s, 20.0), zero_s, 'model_name="org/m \\"1\\""')
    ]
    lines += [line for line in samples(requests, np.arange(0.0, 900.0, 20.0), zero_s, 'model_name="bare"') if "success" in line]
    for cluster, pod, end_s in (("prod", "a", 3000), ("prod", "b", 1500), ("staging", "c", 3000)):
        labels = f'model_name="m",cluster="{cluster}",pod="{pod}"'
        lines += [f"kserve_{line}" for line in samples(requests, np.arange(0.0, end_s, 20.0), zero_s, labels)]
        info = f'kserve_vllm:cache_config_info{{cluster="{cluster}",pod="{pod}",kv_cache_size_tokens="{end_s}"}}'
        lines += [f"{info} 1 {1e3 * (zero_s + time_s):.0f}\n" for time_s in range(0, end_s, 20)]
    with serving(tmp_path, lines) as url:
        history = prometheus.read(url, MODEL, 1.0, prefix="vllm:")
        prod = prometheus.read(url, None, 1.0, labels={"cluster": "prod"}, headers={"x-scope-orgid": "team"})
        both = prometheus.read(url, None, 1.0, labels={"cluster": "*"}, prefix="kserve_vllm:")
        for prefix, cause in ((None, "--metric-prefix"), ("kserve_vllm:", "cluster .'prod', 'staging'")):
            with pytest.raises(ConfigError, match=cause):
                prometheus.read(url, None, 1.0, prefix=prefix)
        for model, cause in ((None, "several models"), ("bare", "has no vllm:request_prompt_tokens_bucket")):
            with pytest.raises(ConfigError, match=cause):
                prometheus.read(url, model, 1.0, prefix="vllm:")
    assert (len(prod.requests), len(both.requests), prod.running.mean()) == pytest.approx((4500, 7500, 1.5), rel=0.05)
    assert (prod.kv_tokens, history.kv_tokens) == (3000, None)
    assert prod.series.of("up") == 'kserve_vllm:up{cluster="prod",model_name="m"}' and prod.series.tenant == "team"
    assert history.span_s == pytest.approx(5000.0, abs=200.0) and [note.split()[-1] for note in history.notes[:2]] == [
        "interpolated.",
        "out.",
    ]
    for drawn in history.requests, history.smooth:
        early, late = drawn[drawn["arrival_s"] < 2400.0], drawn[drawn["arrival_s"] > history.span_s - 1200.0]
        assert (len(early) / 2400.0, len(late) / 1200.0) == pytest.approx((1.0, 3.0), rel=0.08)
        assert (early["prompt_tokens"].mean(), late["prompt_tokens"].mean()) == pytest.approx((300, 3000), rel=0.03)
        assert (drawn["output_tokens"].mean(), np.nanmean(drawn["latency_s"])) == pytest.approx((70, 2.0), rel=0.03)
    assert np.diff(history.requests["arrival_s"][:2000]).std() > 1.5 * np.diff(history.smooth["arrival_s"][:2000]).std()


@contextmanager
def answering(status, body, authorization=None, header="Authorization"):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(status if self.headers[header] == authorization else 401)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


EMPTY = b'{"data": {"result": []}}'
BASIC = f"Basic {base64.b64encode(b'me:se@cret').decode()}"


@pytest.mark.parametrize(
    ("answer", "login", "token", "cause"),
    [
        ((200, EMPTY, BASIC), "", "", "wants a password"),
        ((200, EMPTY, BASIC), "me:wrong-cret@", "", "refuses these credentials"),
        ((200, EMPTY, BASIC), "me:se%40cret@", "", "has no rising vllm:request_success_total"),
        ((200, EMPTY, "Bearer secret"), "", "secret", "has no rising"),
        ((200, b"<html>"), "", "", "does not answer as Prometheus does"),
        ((404, b""), "", "", "status 404"),
    ],
)
def test_a_server_without_a_history_gets_one_line_without_the_password(monkeypatch, answer, login, token, cause):
    monkeypatch.setenv(prometheus.TOKEN_VARIABLE, token)
    with answering(*answer) as address, pytest.raises(ConfigError, match=cause) as caught:
        prometheus.read(f"http://{login}{address}", None, 1.0)
    assert "cret" not in str(caught.value) and "\n" not in str(caught.value)


@pytest.mark.parametrize(("headers", "cause"), [({}, "--header X-Scope-OrgID"), ({"X-Scope-OrgID": "team"}, "has no rising")])
def test_a_tenant_is_named_in_a_header(headers, cause):
    with answering(200, EMPTY, "team", "X-Scope-OrgID") as address, pytest.raises(ConfigError, match=cause):
        prometheus.read(f"http://{address}", None, 1.0, headers=headers)


def test_a_silent_server_is_given_up(monkeypatch):
    monkeypatch.setattr(prometheus, "_TIMEOUT_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(ConfigError, match="does not answer: timed out"):
        prometheus.read(f"http://127.0.0.1:{silent.getsockname()[1]}", None, 1.0)
