"""A check finds that equal worlds are equal and that others are not, says so in every form, and leaves nothing running."""

import io
import json
import math
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from matplotlib.figure import Figure
from rich.console import Console

from live_bridge import cli
from live_bridge.tools.cluster import cluster_config
from live_bridge.tools.cluster.cluster_config import ClusterConfig
from live_bridge.tools.cluster.local_cluster import NodeState
from live_bridge.tools.compare import metric_diff, report
from live_bridge.tools.compare.compare_simulator import conclude
from live_bridge.tools.compare.metric_diff import BOUNDS, compare
from live_bridge.tools.traffic import node_lag
from live_bridge.tools.traffic.load_generator import RequestResult, TimerLag
from live_bridge.tools.traffic.replay import run_result
from live_bridge.tools.traffic.scenario import FAILED, FINISHED, UNFINISHED, EpisodeError, load, simulate
from tests.live_bridge.episodes import asks, episode, result
from tests.live_bridge.tools.processes import ROOT, STUB_MARKET, marked
from wwwserve.agents.evaluation.metrics import met_objectives

QUICK = ["--scenario", "tiny", "--policies", "local_only", "--replays", "2", "--load", "0.2", "--seed", "4"]
SHORT = ["market=quotes", "env.horizon_s=30"]
STAGE = ClusterConfig("fake", 20.0, None, (), None, {}, ())


@pytest.fixture
def stub_nodes(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Nodes are stand-ins that serve their users themselves."""
    real = cluster_config.node

    def node(*words: Any) -> Any:
        member = real(*words)
        return member._replace(words=(member.words[0], str(STUB_MARKET), *member.words[-2:]), environment={"PYTHONPATH": str(ROOT)})

    monkeypatch.setattr(cluster_config, "node", node)
    return iter(())


@pytest.mark.promise("V1")
@pytest.mark.e2e
def test_the_same_demand_gives_the_same_figures_in_both_worlds(
    stub_nodes: None, mark: str, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MARK", mark)
    monkeypatch.setattr(metric_diff, "NODE_S", 0.3)  # how late a busy machine may make an answer
    status = cli.main(["compare", *QUICK, "--time-scale", "10", "--out", str(tmp_path), *SHORT])
    output = capsys.readouterr().out
    assert status == 0, output
    assert "every bound is kept" in output and "MISSED" not in output and f"wrote {tmp_path}" in output.replace("\n", "")
    content = json.loads((tmp_path / "compare.json").read_text(), parse_constant=lambda word: pytest.fail(f"{word} is not JSON"))
    found = content["policies"]["local_only"]
    lines = {line["metric"]: line for line in found["lines"]}
    assert content["verdict"] == "within" and len(found["plays"][0]["outcomes"]["status"]) == content["requests"] > 15
    assert abs(lines["latency_s_mean"]["difference"]) < lines["latency_s_mean"]["bound"]
    assert lines["money"]["difference"] == 0.0 and lines["delegated_share"]["live"] == 0.0
    assert set(found["plays"][0]["executor"]) == {0, 1, 2}
    assert (tmp_path / "compare.png").read_bytes().startswith(b"\x89PNG")
    assert marked(mark) == set()


@pytest.mark.e2e
@pytest.mark.parametrize(("options", "time_scale"), [([], 1.5), (["--time-scale", "3"], 3.0)])
def test_a_slow_host_halves_only_the_default_time_scale(stub_nodes, mark, tmp_path, capsys, monkeypatch, options, time_scale):
    monkeypatch.setenv("MARK", mark)
    monkeypatch.setattr(cluster_config, "FAKE_TIME_SCALE", 3.0)
    monkeypatch.setattr(node_lag, "WINDOW", 1)
    monkeypatch.setattr(node_lag, "MAX_LAG_S", 0.0)
    cli.main(["compare", *QUICK, *options, "--nodes", "1", "--out", str(tmp_path), *SHORT])
    assert json.loads((tmp_path / "compare.json").read_text())["stage"]["time_scale"] == time_scale
    assert "too slow for the clock" in capsys.readouterr().out
    assert marked(mark) == set()


@pytest.mark.slow
def test_engines_that_are_slower_than_their_profile_are_found_out(
    stub_nodes: None, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(["compare", *QUICK, "--time-scale", "10", "--out", str(tmp_path), *SHORT, "node.name=slow=1.6"]) == 1
    assert "MISSED by local_only:" in capsys.readouterr().out
    content = json.loads((tmp_path / "compare.json").read_text())
    assert content["verdict"] == "missed" and "latency_s_mean" in content["policies"]["local_only"]["missed"]


@pytest.mark.promise("V1")
@pytest.mark.e2e
def test_real_nodes_trade_as_simulated_ones_do(mark: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every request is offered to peers: offers, escrow, answers across nodes and payment, against the simulator's."""
    monkeypatch.setenv("MARK", mark)
    policy = "constant:4-4-3"
    words = ["--scenario", "tiny", "--policies", policy, "--replays", "10", "--load", "0.2", "--seed", "4", "--time-scale", "5"]
    cli.main(["compare", *words, "--out", str(tmp_path), *SHORT, "market.duel_rate=0"])
    found = json.loads((tmp_path / "compare.json").read_text())["policies"][policy]
    lines = {line["metric"]: line for line in found["lines"]}
    assert lines["delegated_share"]["simulated"] > 0.5 and lines["delegated_share"]["verdict"] != "missed", lines
    assert lines["failed_share"]["live"] == 0.0 and lines["money"]["difference"] == 0.0
    assert lines["wealth"]["verdict"] != "missed" and lines["slo_attainment"]["verdict"] != "missed"
    assert marked(mark) == set()


def outcome(status: int = FINISHED, executor: str = "n0", **changes: Any) -> RequestResult:
    latency = 2.0 if status == FINISHED else math.inf
    return RequestResult(status, latency, 0.5, 100, executor, 200, 0.0, "")._replace(**changes)


def state(i: int, actions: dict[str, int], made: int = 0) -> NodeState:
    balances = {"credit": 100.0, "stake": 1.5, "escrow": 0.25, "unbonding": 0.25}
    return NodeState(f"n{i}", f"node-{i}", balances, {"offers_made": made}, {}, actions)


def test_a_live_play_is_written_down_as_the_simulator_does() -> None:
    demand = asks(6)
    results = [
        outcome(),
        outcome(executor="n0"),  # asked at provider 1
        outcome(FAILED, executor="", ttft_s=math.inf),
        outcome(UNFINISHED, executor="n1"),
        outcome(executor="unknown"),
    ]
    before = [state(0, {"0-0-0": 4}, made=1), state(1, {}, made=0)]
    after = [state(0, {"0-0-0": 5, "4-3-2": 2}, made=3), state(1, {"1-1-1": 3}, made=7)]
    found = run_result(episode({}, demand), results, before, after, {"n0": 102.0, "n1": 101.5, "unknown": 7.0})
    assert found.rows["executor"].tolist() == [0, 0, 0, 1, -1, 1]
    assert found.rows["delegated"].tolist() == [0, 1, 0, 0, 0, 0]
    assert found.rows["status"].tolist() == [FINISHED, FINISHED, FAILED, UNFINISHED, FINISHED, UNFINISHED]
    assert np.isinf(found.rows["latency_s"][[2, 3, 5]]).all() and found.rows["latency_s"][0] == 2.0
    assert found.wealth.tolist() == [102.0, 101.5] and found.counters == {"offers_made": [2, 7]}
    assert found.actions is not None
    assert found.actions.tolist() == [[1, 3, 0, 0, 2], [1, 3, 0, 2, 0], [1, 3, 2, 0, 0]]


def test_rules_leave_no_levels() -> None:
    demand = asks(1, providers=1)
    found = run_result(episode({}, demand), [outcome()], [state(0, {})], [state(0, {"paper": 12})], {"n0": 1.0})
    assert found.actions is None
    assert state(0, {"paper": 12, "1-2-3": 2}).ruled({"paper": 5}) == 7


def test_decisions_that_rules_made_in_a_policys_place_are_reported() -> None:
    after = [state(0, {"paper": 3, "4-3-2": 9})]
    mixed = run_result(episode({}, asks(1, providers=1)), [outcome()], [state(0, {})], after, {"n0": 1.0})
    assert mixed.actions is not None and mixed.actions[0].tolist() == [0, 0, 0, 0, 9]
    (content,) = report.relieved("x", mixed.actions, 3)
    assert "rules made 3 of 12 decisions in its place" in content
    assert [*report.relieved("x", mixed.actions, 0), *report.relieved("paper", None, 12)] == []


def test_the_commonest_reasons_of_failures_are_reported() -> None:
    reasons = ["a"] * 5 + ["b"] * 3 + ["c"] * 2 + ["d"] + [""] * 9
    content = list(report.failures("x", [outcome(why=why) for why in reasons]))
    assert (
        content[0] == "x: 5 of 20 requests failed: a" and len(content) == 4 and content[3] == "x: 1 more failed for other reasons"
    )
    assert list(report.failures("x", [outcome()])) == []


def shown(found: Any) -> str:
    console = Console(width=130, record=True, file=io.StringIO())
    console.print(found)
    return console.export_text()


def finding(factor: float = 1.0, spread: float = 0.0) -> Any:
    demand = asks()
    played = {"x": [result(demand, seed=seed, spread=spread) for seed in range(20)]}
    live = result(demand, factor=factor)
    return episode(played, demand), live, compare("x", episode(played, demand), [live], 0.0)


def test_a_table_shows_every_metric_with_noise_bound_and_verdict() -> None:
    _, _, found = finding(1.2)
    content = shown(report.comparison(found))
    assert all(bound.metric in content for bound in BOUNDS)
    assert "MISSED" in content and "+20.0 %" in content and "± 0.0 %" in content and "load 0.0" in content


def test_remarks_name_what_a_reader_must_know() -> None:
    _, _, found = finding(1.2, spread=0.2)
    content = "\n".join(report.remarks([found], {"x": [TimerLag(80.0, 300.0)]}, 50.0))
    assert "noise exceeds the bound for latency_s_mean" in content and "more --repetitions" in content
    assert "this host was late by 80 ms" in content and "every bound is kept" in content
    overload = "\n".join(report.remarks([found._replace(load=0.95)], {"x": [TimerLag(1.0, 2.0)]}, 50.0))
    assert "above load 0.9 times are shown and not judged" in overload and "late by" not in overload


@pytest.mark.long
def test_the_picture_shows_every_judged_difference(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    drawn: list[Any] = []
    real = Figure.savefig
    monkeypatch.setattr(Figure, "savefig", lambda self, *words, **named: (drawn.append(self), real(self, *words, **named)))
    found_episode, live, found = finding(1.5, spread=0.02)
    report.draw(found_episode, {"x": [live]}, [found], tmp_path / "x.png")
    *_, right = drawn[0].axes
    names = [label.get_text() for label in right.get_yticklabels()]
    assert names == [line.metric for line in found.lines if line.bound]
    crosses = [mark for mark in right.lines if mark.get_marker() == "X"]
    assert len(crosses) == len(found.missed)
    assert (tmp_path / "x.png").stat().st_size > 20_000


@pytest.mark.slow
def test_a_check_is_logged_to_wandb_when_asked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("wandb")
    monkeypatch.setenv("WANDB_MODE", "offline")
    monkeypatch.delenv("WANDB_API_KEY", raising=False)
    from live_bridge.tools.compare.compare_simulator import LiveRun

    found_episode, live, found = finding(1.2)
    play = LiveRun(live, [outcome()] * 200, 0, TimerLag(1.0, 2.0), 0.0)
    console = Console(width=130, record=True, file=io.StringIO())
    status = conclude(STAGE, found_episode, [found], {"x": [play]}, tmp_path, console, log=True)
    content = console.export_text()
    assert status == 1 and "W&B: offline; to upload this run later: wandb login && wandb sync" in content
    assert list(tmp_path.glob("wandb/offline-run-*/*.wandb"))


def test_without_wandb_the_way_out_is_reported(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None)
    with pytest.raises(ValueError, match="command line: --wandb needs the package wandb; pip install wandb"):
        report.log_to_wandb({}, tmp_path)


MISTAKES: list[tuple[list[str], str]] = [
    (["--engine", "vllm"], "--engine vllm needs --urls of engines that run, or --launch-model MODEL, and not both"),
    (["--engine", "vllm", "--urls", "http://a", "--launch-model", "m"], "and not both"),
    (["--launch-model", "m"], "--engine fake starts its engines itself"),
    (["--engine", "vllm", "--launch-model", "m", "--time-scale", "2"], "--time-scale must be 1 with a real engine, got 2"),
    (["--time-scale", "0"], "--time-scale must be > 0, got 0"),
    (["--nodes", "0"], "--nodes must be >= 1, got 0"),
    (["--engine", "vllm", "--urls", "http://a", "--nodes", "2"], "--urls must name one engine per node: 2 nodes, got 1"),
    (["--policies", "paper,central"], "--policies central is a central scheduler"),
    (["--policies", ""], "--policies must name at least one"),
    (["--replays", "1"], "--replays must be >= 2, got 1"),
    (["--repetitions", "0"], "--repetitions must be >= 1, got 0"),
    (["node.decision_interval_s"], "node.decision_interval_s must be node.KEY=VALUE"),
    (["node.decision_interval_s=[1"], "command line: node.decision_interval_s must be a valid YAML value, got '[1'; quote it"),
    (["--scenario", "paper2"], "conf/env: has no paper2.yaml; did you mean paper-2?"),
]


@pytest.mark.parametrize(("words", "text"), MISTAKES)
def test_a_mistake_is_one_line_and_nothing_is_started(
    words: list[str], text: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("live_bridge.tools.compare.compare_simulator._play_all", lambda *_: pytest.fail("nodes were started"))
    monkeypatch.setattr("logging.root.handlers", [])  # that of an earlier test's node writes to a stream that is closed
    assert cli.main(["compare", *words]) == 2
    output = capsys.readouterr().err
    assert text in output and "Traceback" not in output


@pytest.mark.long
def test_a_rehearsal_is_read_back_as_it_was_written(tmp_path: Path) -> None:
    found = simulate(["env=tiny", "policies=[local_only,paper]", "replays=2", "seed=3"])
    assert list(found.played) == ["local_only", "paper"] and [len(plays) for plays in found.played.values()] == [2, 2]
    first = found.played["local_only"][0]
    assert first.rows["arrival_s"].tolist() == [ask.arrival_s for ask in found.demand]
    assert (first.rows["executor"] == first.rows["origin"]).all() and not first.rows["delegated"].any()
    assert first.actions is not None and found.played["paper"][0].actions is None
    assert first.wealth.sum() == pytest.approx(3 * (found.terms["initial_credit"] + found.terms["initial_stake"]))
    assert np.isfinite(first.rows["latency_s"][first.rows["status"] == FINISHED]).all()


def test_a_file_of_another_version_is_refused(tmp_path: Path) -> None:
    (tmp_path / "e.json").write_text('{"format": 99}')
    with pytest.raises(EpisodeError, match=r"e.json: format must be 2, got 99; record it again with this build"):
        load(tmp_path / "e.json")


def words(argv: list[str]) -> ClusterConfig:
    import argparse

    parser = argparse.ArgumentParser()
    cluster_config.add_arguments(parser)
    return cluster_config.read(parser.parse_args(argv))


@pytest.mark.parametrize(
    ("argv", "check"),
    [
        ([], lambda made: made.time_scale == 15.0 and made.nodes == 6),
        (["market=quotes"], lambda made: made.time_scale == 20.0 and made.nodes == 4),
        (["--scenario", "paper-4"], lambda made: made.nodes is None),
        (["--engine", "vllm", "--launch-model", "m"], lambda made: made.time_scale == 1.0 and made.ready_s > 600),
        (["--engine", "vllm", "--urls", "http://a, http://b"], lambda made: made.nodes == 2 and "providers=2" in made.scenario),
        (["--profiles", "a.yaml,b.yaml"], lambda made: "profiles=[a.yaml,b.yaml]" in made.scenario),
        (["--load", "0.5", "--seed", "9"], lambda made: {"load=0.5", "seed=9", "stay=true"} <= set(made.scenario)),
        (
            ["env.horizon_s=30", "node.log.level=debug", "node.engine.metrics_interval_s=2"],
            lambda made: (
                made.scenario[-1] == "env.horizon_s=30" and made.overrides == {"log.level": "debug", "engine.metrics_interval_s": 2}
            ),
        ),
    ],
)
def test_words_become_a_stage(argv: list[str], check: Callable[[ClusterConfig], bool]) -> None:
    assert check(words(argv))


@pytest.mark.long
def test_every_node_gets_the_spec_that_the_episode_gave_it(tmp_path: Path) -> None:
    from live_bridge.config import Objectives, load_profile, load_terms
    from live_bridge.node.deployment.setup import node_settings

    found = simulate(["market=quotes", "env=tiny", "policies=[]", "seed=4", "market.duel_rate=0"])
    members = cluster_config.write_node_configs(
        words(["market=quotes", "node.log.level=debug", "node.engine.metrics_interval_s=2"]), found, "paper", tmp_path
    )
    settings = [node_settings(Path(member.words[-1]), {}) for member in members]
    assert len({one.listen for one in settings}) == len({one.data_dir for one in settings}) == 3
    assert [one.join for one in settings] == [[], *[[members[0].url]] * 2] and len({one.network for one in settings}) == 1
    for one, spec in zip(settings, found.places, strict=True):
        profile = load_profile(one.engine.profile)
        assert profile.weight_read_s == spec.profile["weight_read_s"] and spec.slo_s == [0.0, 10.0, 0.0]
        assert (one.slo_s, one.service_tier) == (Objectives(None, 10.0, None), "default")
        assert load_terms(one.market).duel_rate == 0 and one.decision_interval_s == found.decision_interval_s
        assert (one.log.level, one.engine.kind, one.engine.metrics_interval_s, one.time_scale) == ("debug", "fake", 2.0, 20.0)
    assert len({load_profile(one.engine.profile).weight_read_s for one in settings}) == 3


def test_launched_engines_have_ports_of_their_own_and_no_workers_that_spin(tmp_path: Path) -> None:
    from live_bridge.node.deployment.setup import node_settings

    found = episode({}, asks())
    members = cluster_config.write_node_configs(
        words(["--engine", "vllm", "--launch-model", "some/model"]), found, "paper", tmp_path
    )
    settings = [node_settings(Path(member.words[-1]), {}) for member in members]
    assert len({one.engine.url for one in settings}) == 2 and {one.engine.launch_model for one in settings} == {"some/model"}
    assert all(member.environment["VLLM_ENABLE_V1_MULTIPROCESSING"] == "0" for member in members)


@pytest.mark.long
def test_paced_engines_get_the_slowdown_and_the_conversations_of_the_scenario(tmp_path: Path) -> None:
    from live_bridge.node.deployment.setup import node_settings

    config = words(
        ["--engine", "paced", "--scenario", "conversations", "--nodes", "2", "env.horizon_s=60", "env.engine_slowdown=2"]
    )
    drawn = config.simulate([])
    members = cluster_config.write_node_configs(config, drawn, "paper", tmp_path)
    first, second = (node_settings(Path(member.words[-1]), {}).engine for member in members)
    assert first.url != second.url and first.paced_slowdown == second.paced_slowdown == 2.0
    assert drawn.has_sessions and any(request.details.shared_tokens for request in drawn.demand)


@pytest.mark.parametrize("streams", [True, False])
@pytest.mark.long
def test_a_late_first_token_is_a_miss_where_clients_can_see_it(streams, caplog):
    drawn = simulate(["env=conversations", "providers=2", "env.horizon_s=60", "policies=[]"], streams=streams)
    request = drawn.demand[0]
    late = outcome(ttft_s=request.slo_s, latency_s=request.slo_s)
    nodes = [state(0, {}), state(1, {})]
    live = run_result(drawn, [late], nodes, nodes, {"n0": 1.0, "n1": 1.0})
    assert late.is_in_time(request) == met_objectives(live.rows)[0] == (not streams)
    assert ("leaves out ttft_s" in caplog.text) == (not streams)


def test_a_mapping_for_all_nodes_replaces_that_of_the_episode(tmp_path: Path) -> None:
    from wwwserve.conf import read_yaml

    members = cluster_config.write_node_configs(words(["node.slo_s={flex: 7}"]), episode({}, asks()), "paper", tmp_path)
    assert read_yaml(Path(members[0].words[-1]))["slo_s"] == {"flex": 7}


def test_engines_that_run_are_given_out_in_order(tmp_path: Path) -> None:
    from live_bridge.node.deployment.setup import node_settings

    made = words(["--engine", "openai", "--urls", "http://a:1,http://b:2"])
    members = cluster_config.write_node_configs(made, episode({}, asks()), "paper", tmp_path)
    assert [node_settings(Path(member.words[-1]), {}).engine.url for member in members] == ["http://a:1", "http://b:2"]


def test_a_restarted_node_keeps_the_costs_and_counts_of_its_earlier_process() -> None:
    before = state(0, {"0-0-0": 4}, made=1)._replace(dollars=1.0, always_on_dollars=1.0, starts=1)
    at_crash = state(0, {"0-0-0": 6}, made=5)._replace(dollars=3.0, always_on_dollars=4.0, starts=2)
    after = state(0, {"1-1-1": 1}, made=2)._replace(dollars=0.5, always_on_dollars=2.0, starts=1)
    elastic = episode({}, asks(1, providers=1))._replace(terms={"elastic": 1})
    result = run_result(elastic, [outcome()], [before], [after.plus(at_crash)], {"n0": 1.0})
    assert result.costs == ([2.5], [5.0], [2]) and result.counters == {"offers_made": [6]}
    assert result.actions[0].tolist() == [2, 1, 0, 0, 0]
