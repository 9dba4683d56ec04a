"""Programs that were written for the released version keep their names and arguments."""

from dataclasses import astuple
from pathlib import Path
from pkgutil import resolve_name
from unittest.mock import AsyncMock, Mock

import pytest
from live_bridge.api.proxy import with_priority
from live_bridge.api.request import InFlightRequest

from live_bridge import factory
from live_bridge.config import ApiSettings, EngineSettings, EventLogSettings
from live_bridge.deployment.setup import node_settings
from live_bridge.duels.coordinator import DuelRun
from live_bridge.engine.fake.requests import CompletionRequest
from live_bridge.errors import UserError
from live_bridge.http.types import Request
from live_bridge.ledger.local import KEY
from live_bridge.node import Node
from live_bridge.scheduler import events as on
from live_bridge.tools.cluster.local_cluster import reserve_ports
from live_bridge.tools.local_market import MarketRun


@pytest.mark.parametrize(
    "name",
    [
        "api.models:ModelCatalog.send_list",
        "cli:EXTRA",
        "api.router:MOST_DUELS",
        "engine.metrics:CACHE",
        "engine.metrics:SGLANG_TOKENS",
        "observability.metrics:TIERS",
        "tools.local_cluster:free_ports",
    ],
)
def test_a_former_name_resolves(name: str) -> None:
    assert resolve_name(f"live_bridge.{name}")


def test_records_are_built_without_their_newer_fields() -> None:
    engine = node_settings(None, {}).engine
    assert EngineSettings(*astuple(engine)[:15]) == engine
    assert ApiSettings(None, 16, resume_streams=False).cors_origins == []
    assert EventLogSettings(7.0).retention_days == 7.0
    assert not CompletionRequest(*[Mock()] * 9).usage_each


def test_with_priority_adds_the_tier() -> None:
    assert with_priority(b'{"a":1}', 2) == b'{"a":1,"priority":2}'


def test_has_key_reads_the_given_environment(tmp_path: Path) -> None:
    with pytest.deprecated_call():
        from live_bridge.tools.compare.report import HOST, has_key
    home = {"HOME": str(tmp_path)}
    assert not has_key(home) and has_key(home | {"WANDB_API_KEY": "k"})
    (tmp_path / ".netrc").write_text(f"machine {HOST} login user password k")
    assert has_key(home)


async def test_check_engine_refuses_a_silent_engine() -> None:
    await factory.check_engine(AsyncMock(alive=True))
    with pytest.raises(UserError, match="engine.url"):
        await factory.check_engine(AsyncMock(alive=False))


async def test_ledger_of_takes_a_data_folder(tmp_path: Path) -> None:
    handle = await factory.ledger_of(node_settings(None, {}), Mock(), tmp_path, None, Mock())
    await handle.ledger.close()
    assert (tmp_path / KEY).exists()


async def test_a_node_shows_its_parts_and_they_take_their_former_arguments(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(factory.json_logs, "configure", Mock())
    listen = f"127.0.0.1:{reserve_ports(1)[0]}"
    node = Node(
        node_settings(None, {"engine.kind": "fake", "policy": "paper", "data_dir": str(tmp_path), "listen": listen}), Mock()
    )
    assert node.ledger is None
    node._stop.set()
    await node._run()
    assert node.engine_url.startswith("http://127.0.0.1:") and node.engine_process is None
    with pytest.deprecated_call():
        assert node.core is node.runner and node.judge_server.willing
        for part in (node.completions, node.delegation_server):
            part.draining = False
            assert not part.draining and not node.node_status.draining
            node.node_status.draining = True

    core, relay, trade, metrics, status = node.runner, node.engine_client, node.delegation_client, node.metrics, node.node_status
    wallet, peers = lambda: node.wallet, node._peer_client

    def built(name: str, *arguments: object):
        kind = resolve_name(f"live_bridge.{name}")
        with pytest.deprecated_call():
            return kind(*arguments)

    assert vars(built("api.models:ModelCatalog", relay, node.directory, "me", {})).keys() == vars(node.models).keys()
    handler = built("api.completions:CompletionsHandler", core, relay, trade, metrics, status, 7, 2, 3, node.models)
    assert (handler.default_max_tokens, handler._default_tier, handler.failover.budget.max_runs) == (7, 2, 4)
    client = built(
        "peers.delegation_client:DelegationClient", core, peers, wallet, {"a": b"k"}.get, list, metrics, status, id, 1, 1
    )
    assert client._directory.get("a").public == b"k" and client._directory.get("b") is None
    client.buyer.books.close()
    duels = built("duels.coordinator:DuelCoordinator", core, trade, peers, wallet, metrics, node.history, node.spawn)
    assert duels._wallet.domain == node.wallet.domain
    assert built("duels.judge_server:JudgeServer", core, node.delegation_server, relay, node.identity, str).willing
    runner, decided = built("scheduler.runner:SchedulerRunner", core.scheduler, core.clock, Mock(), metrics, id, Mock()), Mock()
    built("scheduler.periodic:PeriodicTasks", runner, node.policy_runner, node.engines, metrics, decided)
    node.policy_runner.late(Mock(action=None, failure=None))
    decided.assert_called_once()
    parts = core, node.router._node.signer, relay, node.identity, lambda: node.genesis, status, 1 << 20, Mock(), Mock()
    server = built("peers.delegation_server:DelegationServer", *parts)
    assert server.ledger == node.wallet.domain.ledger
    assert abs(server._wallet.ledger.now_us() - node.wallet.ledger.now_us()) < 60e6
    server.seller.books.close()
    directory = Mock(evict_silent=Mock(return_value=[]), outranked=0)
    members = built("peers.gossip:Membership", runner, node.identity, directory, Mock(), peers, metrics, node.history, Mock())
    members.name, members.models = "ann", lambda: {"m": 8}
    members.move_stake(1)
    await members.read_ledger()
    await members.round()
    assert (directory.post.call_args.args[1].name, directory.post.call_args.args[1].models) == ("ann", {"m": 8})
    runner.trade = Mock()
    runner._handlers[on.SendOffer](on.SendOffer("request", "peer", 5))
    runner.trade.offer.assert_called_once_with("request", "peer", 5)

    request, response = Request("GET", "/health", "", [], b""), Mock()
    await built("api.router:Router", node).handle(request, response)
    node.membership._runner, node.membership._signer = runner, Mock()
    with pytest.deprecated_call():
        assert node.delegation_server.opened(request, response, 0.0) is None
        node.membership.hear(Mock(body=b"[]"), response)
        node.membership.paid(Mock(account=runner.me, balances=[7, 0, 0, 0]))
    assert [call.args[0] for call in response.send.call_args_list] == [200, 401, 200]
    assert runner.scheduler.peers.balances(runner.me) == (7, 0, 0, 0)


def test_removed_constants_and_fields_warn() -> None:
    names = ("api.request:TOKEN_MARKS", "api.resume:MOST_EVENT", "engine.metrics:NAMES")
    for name in (*(f"live_bridge.{name}" for name in names), "wwwserve.market.numba_pipeline:compiled"):
        with pytest.deprecated_call():
            assert resolve_name(name)
    with pytest.deprecated_call():
        assert DuelRun(Mock(), Mock(), {}, beside=[1]).beside == [1] and MarketRun(*range(5)).late_s == []


def test_count_tokens_counts_events_wherever_chunks_are_split() -> None:
    job, stream = InFlightRequest("id", "/v1/completions", [], b"", Mock(), 0.0), b"data: 1\n\ndata: 2\r\rdata: [DONE]\n\n"
    with pytest.deprecated_call():
        for cut in range(len(stream)):
            job.restart_count()
            job.count_tokens(stream[:cut])
            job.count_tokens(stream[cut:])
            assert job.tokens == 2
