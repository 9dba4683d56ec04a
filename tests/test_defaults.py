"""The default market and policy of each command. Scripts rely on them, so no row may change."""

import argparse
from pathlib import Path
from types import SimpleNamespace

import pytest

from live_bridge.config import NETWORK_FILE, QUOTES_MARK, TERMS_FILE, defaults
from live_bridge.deployment.setup import node_settings
from live_bridge.tools import local_market
from live_bridge.tools.check import cli as check
from live_bridge.tools.check.experiment import read_cluster
from live_bridge.tools.cluster import cluster_config
from live_bridge.tools.compare import compare_simulator
from wwwserve import RunConfig, configure, scenario, terms
from wwwserve.agents.evaluation import crossplay, episodes, record_episode
from wwwserve.agents.evaluation.suite import with_market
from wwwserve.agents.training.tune import Search
from wwwserve.conf import load
from wwwserve.conf.command_line import market_of
from wwwserve.conf.market_choice import DEFAULT_MARKETS, choose_market

COMMANDS = {
    "train": lambda args: configure(RunConfig, args),
    "tune": lambda args: configure(Search, args, "tune"),
    "evaluate": lambda args: episodes.configure_for_policies(episodes.Settings, args, "evaluate"),
    "crossplay": lambda args: episodes.configure_for_policies(crossplay.Settings, args, "crossplay"),
    "record": lambda args: configure(record_episode.Settings, args, "record_episode"),
    "suite": lambda args: configure(episodes.Settings, with_market(args), "evaluate"),
}
FOUNDER = {"members.address": "127.0.0.1:1"}
RELEASES = {"engine.release": "sleep"}


@pytest.mark.parametrize(
    ("line", "market", "env"),
    [
        ("train", "open", "waves"),
        ("train env=fleets", "elastic", "fleets"),
        ("train market.price_flex=0.5", "elastic", "waves"),
        ("train market=quotes", "quotes", "wwwserve"),
        ("tune", "open", "waves"),
        ("evaluate policies=[ppo_general]", "elastic", "waves"),
        ("evaluate policies=[hpa,ppo_provider]", "open", "waves"),
        ("crossplay", "elastic", "waves"),
        ("crossplay policies=[pricing_rule,paper]", "open", "waves"),
        ("record policies=[ppo_provider]", "quotes", "paper-2"),
        ("suite", "quotes", "wwwserve"),
    ],
)
@pytest.mark.long
def test_defaults_of_the_simulator(line: str, market: str, env: str) -> None:
    command, *args = line.split()
    settings = COMMANDS[command](args)
    assert (settings.market, settings.env.providers) == (terms(market), scenario(env).providers)


@pytest.mark.parametrize(("command", "market"), [("up", "elastic"), ("train", "open")])
def test_duels_select_fixed_prices_only_on_nodes(command: str, market: str) -> None:
    assert choose_market(command, settings={"market.duel_rate": "0.1"}).name == market


def test_the_table_of_defaults_agrees_with_the_files() -> None:
    files = {"train": "config", "tune": "tune", "evaluate": "evaluate", "crossplay": "crossplay", "record": "record_episode"}
    markets = {command: market_of(file, []).name for command, file in files.items()} | {"serve": defaults()["market"]}
    assert markets.items() <= DEFAULT_MARKETS.items()


def test_defaults_of_record_and_benchmark() -> None:
    assert COMMANDS["record"]([]).policies == ["paper"]
    tasks = load("benchmark", "learners")[0]["tasks"].values()
    assert [task["set"][1] for task in tasks] == [*["market=wwwserve"] * 5, "market=quotes"]


@pytest.mark.parametrize(
    ("overrides", "files", "market", "policy"),
    [
        ({}, [], "quotes", "ppo_general"),
        ({"policy": "ppo_provider"}, [], "quotes", "ppo_provider"),
        ({}, ["node.key"], "wwwserve", "ppo_wwwserve"),
        (RELEASES, [], "quotes", "ppo_fleet_v2"),
        (RELEASES | {"capacity.miss_worth_s": 10}, [], "quotes", "ppo_fleet"),
        (RELEASES | {"capacity.miss_cost": 1}, [], "quotes", "ppo_selfish"),
        (RELEASES | {"market": "wwwserve"}, [], "wwwserve", "ppo_fleet_v2"),
        (RELEASES | {"market": "open"}, [], "open", "ppo_provider_v4"),
        ({"market": "elastic"}, [], "elastic", "ppo_general"),
        (FOUNDER, [], "open", "ppo_provider_v4"),
        (FOUNDER | {"policy": "paper"}, [], "open", "paper"),
        (FOUNDER | {"policy": "ppo_selfish"}, [], "elastic", "ppo_selfish"),
        (FOUNDER | {"policy": "ppo_elastic"}, [], "quotes", "ppo_elastic"),
        (FOUNDER | {"policy": "ppo_general"}, [], "quotes", "ppo_general"),
        (FOUNDER | {"policy": "ppo_provider"}, ["node.key", QUOTES_MARK, "ledger.key"], "quotes", "ppo_provider"),
    ],
)
def test_defaults_of_serve(tmp_path: Path, overrides: dict, files: list[str], market: str, policy: str) -> None:
    for name in files:
        (tmp_path / name).touch()
    settings = node_settings(None, overrides | {"data_dir": str(tmp_path)})
    assert (settings.market, Path(settings.policy).name) == (market, policy)


def test_an_invite_overrides_the_card(tmp_path: Path) -> None:
    (tmp_path / NETWORK_FILE).write_text("{network: lab, time_scale: 1}")
    (tmp_path / TERMS_FILE).write_text("defaults: [pool]")
    assert terms(node_settings(None, FOUNDER | {"data_dir": str(tmp_path), "policy": "ppo_provider"}).market) == terms("pool")


def parse(command, line: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    command.add_arguments(parser)
    return parser.parse_args(line.split())


@pytest.fixture
def terms_of(monkeypatch: pytest.MonkeyPatch):
    """Give the terms that the simulator would get from a local market."""

    def simulate(args, **_):
        market = COMMANDS["record"](args).market
        episode = SimpleNamespace(market=market, is_elastic=market.elastic)
        episode.with_predictor = lambda: episode
        return episode

    monkeypatch.setattr(cluster_config, "simulate", simulate)
    return lambda config: config.simulate([]).market


@pytest.mark.parametrize(
    ("line", "market", "policy"),
    [
        ("", "open", "ppo_provider_v4"),
        ("--scenario tiny", "quotes", "ppo_general"),
        ("--engine vllm --launch-model m", "quotes", "ppo_general"),
        ("--scenario tiny market=open", "open", "ppo_provider_v4"),
        ("market=elastic", "elastic", "ppo_selfish"),
        ("market.price_flex=0.5", "elastic", "ppo_selfish"),
        ("market.duel_rate=0", "open", "ppo_provider_v4"),
        ("market=pool", "pool", "ppo_general"),
        ("--policy ppo_selfish", "elastic", "ppo_selfish"),
        ("--policy ppo_wwwserve", "quotes", "ppo_wwwserve"),
        ("--policy merit_order", "elastic", "merit_order"),
        ("--policy pricing_rule", "open", "pricing_rule"),
    ],
)
@pytest.mark.long
def test_defaults_of_up(monkeypatch: pytest.MonkeyPatch, terms_of, line: str, market: str, policy: str) -> None:
    read = cluster_config.read

    def read_and_exit(args, policies):
        assert (terms_of(read(args, policies)), policies) == (terms(market), [policy])
        raise SystemExit

    monkeypatch.setattr(cluster_config, "read", read_and_exit)
    with pytest.raises(SystemExit):
        local_market.run(parse(local_market, line))


def test_defaults_of_compare_and_check(terms_of) -> None:
    args = parse(compare_simulator, "")
    assert args.policies == "paper,local_only,ppo_general"
    assert terms_of(cluster_config.read(args, args.policies.split(","))) == terms("quotes")
    assert (parse(check, "--model m").policy or check.OPEN_POLICY) == "ppo_provider_v4"
    assert terms_of(read_cluster([], ["ppo_provider"])) == terms("open")
