"""The default market and policy of each command. Scripts rely on them, so no row may change."""

import pytest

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
    markets = {command: market_of(file, []).name for command, file in files.items()}
    assert markets.items() <= DEFAULT_MARKETS.items()


def test_defaults_of_record_and_benchmark() -> None:
    assert COMMANDS["record"]([]).policies == ["paper"]
    tasks = load("benchmark", "learners")[0]["tasks"].values()
    assert [task["set"][1] for task in tasks] == [*["market=wwwserve"] * 5, "market=quotes"]
