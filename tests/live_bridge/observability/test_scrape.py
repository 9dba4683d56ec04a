"""Real Prometheus scrapes a node that has API keys, as the manual says."""

import asyncio
import json
import re
import shlex
import shutil
import subprocess
from contextlib import suppress

import pytest

from benchmarks.measure import ROOT
from benchmarks.plan.prometheus import PROGRAM
from live_bridge.cli import main as command
from live_bridge.http.types import HttpError
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.api.sites import site
from tests.live_bridge.real_nodes import PATIENCE_S

MANUAL = ROOT / "docs" / "security.md"


@pytest.mark.e2e
@pytest.mark.skipif(not PROGRAM, reason="needs Prometheus: make prometheus")
async def test_prometheus_scrapes_a_node_with_the_manuals_key_and_configuration(tmp_path, monkeypatch, capsys):
    manual = MANUAL.read_text(encoding="utf-8")
    words, key_file = re.search(r"^live_bridge (keys add prometheus .*) > (\S+)$", manual, re.MULTILINE).groups()
    configuration = re.search(r"```yaml\n([^`]*scrape_configs[^`]*)```", manual)[1]
    monkeypatch.chdir(tmp_path)
    assert command(shlex.split(words)) == 0
    (tmp_path / key_file).write_text(capsys.readouterr().out)
    shutil.copy(ROOT / "deploy" / "alerts.yaml", tmp_path)
    async with site(tmp_path / "node", **{"api.keys_file": str(tmp_path / "users.keys")}) as one:
        configuration = configuration.replace("127.0.0.1:9000", one.url.removeprefix("http://"))
        (tmp_path / "prometheus.yml").write_text(f"global: {{scrape_interval: 1s}}\n{configuration}")
        address = f"127.0.0.1:{reserve_ports(1)[0]}"
        query = f"http://{address}/api/v1/query?query=%7B__name__%3D~%22up%7Cwwwserve_requests_in_flight%22%7D"
        with subprocess.Popen([PROGRAM, f"--web.listen-address={address}", "--log.level=error"]) as process:
            try:
                series = []
                async with asyncio.timeout(PATIENCE_S):
                    while not series:
                        await asyncio.sleep(0.2)
                        with suppress(HttpError, ValueError), await one.client.request("GET", query) as reply:
                            series = json.loads(await reply.body(1 << 20))["data"]["result"]
            finally:
                process.terminate()
    assert {row["metric"]["__name__"]: row["value"][1] for row in series} == {"up": "1", "wwwserve_requests_in_flight": "0"}
