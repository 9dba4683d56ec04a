"""`doctor` and /ready explain a replica set, and tools that need single engines refuse one. None of them scales it."""

import asyncio
import socket
from contextlib import closing

import orjson
import pytest
import yaml

from live_bridge import cli
from live_bridge.api.router import _why_no_replica
from live_bridge.config import DESCRIPTION_FILE
from live_bridge.engine.description import describe_engine
from live_bridge.http.server import HttpServer
from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools import doctor
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.engine.deployments import SCALED, Deployment, node_of
from tests.live_bridge.engine.machines import GAUGES
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from tests.live_bridge.observability.helpers import Scene
from tests.live_bridge.serving import serving


class Pods:
    """The name pods.test, of whose addresses 127.0.0.2 and 127.0.0.3 answer."""

    def __init__(self, folder, capsys):
        self.addresses, self.asked = [], set()
        self.port, self._node_port = reserve_ports(2)
        self.url = f"http://pods.test:{self.port}"
        self.scaled = {"max_replicas": 3, "scale_command": ["touch", str(folder / "scaled-{replicas}")]}
        self._folder, self._capsys = folder, capsys

    async def _handle(self, request, response):
        self.asked.add(dict(request.headers)[b"host"].decode())
        response.send(200, [], GAUGES if request.path == "/metrics" else b'{"data": [{"id": "m"}]}')

    async def examine(self, addresses, engine, node_url=None):
        """Return the lines that are not `ok` or are about engines, without the check's name."""
        self.addresses = addresses
        listen = node_url.removeprefix("http://") if node_url else f"127.0.0.1:{self._node_port}"
        settings = {"engines": [{"name": "pods"} | engine], "policy": "always_on", "listen": listen, "data_dir": str(self._folder)}
        with closing(HttpServer(self._handle)) as first, closing(HttpServer(self._handle)) as second:
            await first.listen("127.0.0.2", self.port)
            await second.listen("127.0.0.3", self.port)
            await doctor.examine(node_settings(None, settings))
        assert not [*self._folder.glob("scaled-*")]
        rows = [line.split() for line in self._capsys.readouterr().out.splitlines()]
        return [" ".join(words) for name, *words in rows if name == "engine" or words[0] != "ok"]


@pytest.fixture
def pods(tmp_path, capsys, monkeypatch):
    pods, true_getaddrinfo = Pods(tmp_path, capsys), socket.getaddrinfo

    def getaddrinfo(host, *args, **kwargs):
        if host != "pods.test":
            return true_getaddrinfo(host, *args, **kwargs)
        if not pods.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [entry for address in pods.addresses for entry in true_getaddrinfo(address, *args, **kwargs)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return pods


def verdicts(lines):
    return [line.partition(":")[0] for line in lines]


async def test_a_plain_url_with_several_addresses_of_one_ip_version_gets_a_warning(pods):
    answer, warning = await pods.examine(["127.0.0.2", "127.0.0.3"], {"url": pods.url})
    assert answer.startswith("ok") and warning.startswith("warn") and warning.endswith(f"dns+{pods.url}")
    assert await pods.examine(["127.0.0.2", "::ffff:127.0.0.2"], {"url": pods.url}) == [answer]


async def test_each_address_is_probed_once_under_the_name(pods):
    lines = await pods.examine(
        ["127.0.0.2", "127.0.0.3", "127.0.0.4", "::ffff:127.0.0.2"], {"url": f"dns+{pods.url}"} | pods.scaled
    )
    assert verdicts(lines) == ["ok pods", "ok pods at 127.0.0.2", "ok pods at 127.0.0.3", "wrong pods at 127.0.0.4"]
    assert pods.asked == {f"pods.test:{pods.port}"}


async def test_a_name_without_addresses_is_wrong_unless_the_node_can_scale_it(pods):
    assert verdicts(await pods.examine([], {"url": f"dns+{pods.url}"} | pods.scaled)) == ["ok pods"]
    assert verdicts(await pods.examine([], {"url": f"dns+{pods.url}"})) == ["wrong pods"]


async def test_a_running_node_s_replicas_are_counted_and_their_error_is_shown_once(pods):
    row = {"name": "pods", "wanted": 0, "running": 0, "max_replicas": 3, "error": None}
    node = Scene().node_status
    node.show_engines(lambda: {"replica_sets": [row]})
    node.deployment = load_deployment(node_settings(None, {"policy": "always_on"}), 0).report()

    async def handle(request, response):
        response.send(200, [], orjson.dumps(node.state()))

    async def lines_about_pods(url):
        return [line for line in await pods.examine([], {"url": f"dns+{pods.url}"} | pods.scaled, url) if "pods" in line]

    async with serving(handle) as (_, url):
        assert await lines_about_pods(url) == ["ok pods: replicas running: 0, wanted: 0, at most: 3"]
        row |= {"wanted": 1, "error": "a pod is pending"}
        assert await lines_about_pods(url) == ["wrong pods: a pod is pending"]
    assert node.present_faults() == {"replicas": "pods: a pod is pending"}


def test_a_data_folder_gives_the_settings_of_a_replica_set(pods, tmp_path, capsys):
    settings = node_settings(None, {"engines": [{"url": f"dns+{pods.url}"} | pods.scaled], "policy": "always_on"})
    stored = {"policy": "always_on", "listen": f"127.0.0.1:{pods.port}"}
    description = {"settings": stored, "engines": [*map(describe_engine, settings.per_engine())]}
    (tmp_path / DESCRIPTION_FILE).write_bytes(orjson.dumps(description))
    assert cli.main(["doctor", "--data-dir", str(tmp_path)]) == 0
    assert capsys.readouterr().out.count("the node will ask for 3") == 1


@in_virtual_time
async def test_replicas_that_have_left_are_not_reported_as_paused(tmp_path):
    deployment = Deployment(3)
    async with node_of(tmp_path, deployment) as node:
        deployment.set_replicas(0)
        await asyncio.sleep(30.0)
        [replicas] = node.fleet.replica_sets
        assert _why_no_replica(replicas).startswith("no replica of vllm answers: vllm has no address")
        await node.fleet.pause(None, is_paused=True)
        assert "live_bridge resume" in _why_no_replica(replicas)


@pytest.mark.parametrize(
    "command",
    [
        "calibrate {url}",
        "check --urls {url} --no-wandb",
        "up --engine vllm --urls {url}",
        "up node.engine.url={url}",
        "compare --engines engines.yaml",
    ],
)
def test_tools_for_single_engines_refuse_a_replica_set(command, tmp_path, monkeypatch, capsys):
    url = "dns+http://pods.test:8000"
    monkeypatch.chdir(tmp_path)
    (tmp_path / "engines.yaml").write_text(yaml.safe_dump([{"url": url, "profile": "l4_qwen3_8b"} | SCALED]))
    assert cli.main(command.format(url=url).split()) == 2
    assert f"must name a single engine, got {url}" in capsys.readouterr().err
