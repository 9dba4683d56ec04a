"""Every command takes the terms that are given, else the stored ones, else those of the policy's card, else the open market's."""

import shutil
from dataclasses import asdict, replace
from pathlib import Path

import pytest
import yaml

import wwwserve
from wwwserve import ConfigError, RunConfig, configure, scenario, terms
from wwwserve.agents.benchmark.task import with_market
from wwwserve.agents.evaluation import crossplay, episodes
from wwwserve.agents.evaluation.record_episode import read_record_settings
from wwwserve.agents.policies.registry import CARD_FILE, folder_of, read_card
from wwwserve.agents.training.tune import Search
from wwwserve.conf import with_value

COMMANDS = {
    "train": lambda args: configure(RunConfig, args),
    "tune": lambda args: configure(Search, args, "tune"),
    "evaluate": lambda args: episodes.configure_for_policies(episodes.Settings, args, "evaluate"),
    "crossplay": lambda args: episodes.configure_for_policies(crossplay.Settings, args, "crossplay"),
    "record": read_record_settings,
    "benchmark": lambda args: configure(episodes.Settings, with_market(args), "evaluate"),
}
FLAT = replace(terms("open"), payment="flat")


def copy_of_ppo_waves(folder: Path, changes: dict) -> Path:
    card = read_card(shutil.copytree(folder_of("ppo_waves"), folder))
    for key, value in changes.items():
        card = with_value(card, key, value)
    (folder / CARD_FILE).write_text(yaml.safe_dump(card))
    return folder


@pytest.fixture
def seller(tmp_path: Path) -> Path:
    """A policy that was trained under another payment rule, in a shorter scenario."""
    changes = {"config.market.payment": "flat", "config.env.arrivals_until_s": 2000}
    return copy_of_ppo_waves(tmp_path / "my (1st), seller", changes)


@pytest.mark.parametrize(
    ("line", "market", "env"),
    [
        *((command, "open", "waves") for command in ("train", "tune", "evaluate", "crossplay", "record")),
        *((f"{command} env=fleets", "elastic", "fleets") for command in ("train", "evaluate", "record")),
        *((f"{command} market=quotes", "quotes", "wwwserve") for command in ("train", "evaluate", "record")),
        ("train agents=exported agents.policy=ppo_general", "quotes", "wwwserve"),
        ("evaluate policies=[ppo_general,paper]", "quotes", "wwwserve"),
        ("evaluate policies=[hpa,ppo_provider:x-x-4]", "open", "markets"),
        ("evaluate policies=[ppo_provider,ppo_waves+formula,ppo_router]", "open", "waves"),
        ("evaluate policies=[ppo_provider,ppo_provider_v4]", "open", "waves"),
        ("evaluate policies=[ppo_general,ppo_waves] market=elastic", "elastic", "waves"),
        ("record policies=[ppo_general] env=tiny", "quotes", "tiny"),
        ("benchmark", "quotes", "wwwserve"),
    ],
)
def test_game_of_a_command(line: str, market: str, env: str) -> None:
    command, *args = line.split()
    settings = COMMANDS[command](args)
    assert (settings.market, settings.env.providers) == (terms(market), scenario(env).providers)


@pytest.mark.parametrize("name", ["parallel_env", "env", "raw_env", "MarketParallelEnv", "MarketAECEnv"])
def test_an_environment_without_arguments_is_market_v4(name: str) -> None:
    made, by_id = getattr(wwwserve, name)().unwrapped, wwwserve.market_v4.parallel_env()
    assert (made.batch.terms, made.batch.scenario) == (terms(), by_id.batch.scenario)
    assert (made.observation_spaces, made.action_spaces) == (by_id.observation_spaces, by_id.action_spaces)


def test_the_scenario_of_a_fleet_brings_its_market() -> None:
    assert wwwserve.parallel_env("fleets").batch.terms == wwwserve.fleet_v0.parallel_env().batch.terms


def test_a_rule_plays_the_same_game_alone_as_beside_ppo_waves() -> None:
    alone, beside = (COMMANDS["evaluate"]([f"policies=[{names}]"]) for names in ("hpa", "hpa,ppo_waves"))
    assert (alone.env, alone.market) == (beside.env, beside.market)


@pytest.mark.parametrize("command", ["evaluate", "crossplay", "record"])
def test_a_trained_policy_brings_its_terms_and_scenario_unless_they_are_given(command: str, seller: Path) -> None:
    def game(*args: str) -> tuple:
        settings = COMMANDS[command]([f"policies=['{seller}',hpa]", *args])
        return settings.market, settings.env.arrivals_until_s

    assert game() == (FLAT, 2000)
    assert game("market=open") == (terms("open"), 2000)
    assert game("env=waves") == (FLAT, 2400)
    assert game("market.duel_rate=0.5", "env.arrivals_until_s=2100") == (replace(FLAT, duel_rate=0.5), 2100)


@pytest.mark.parametrize("command", ["evaluate", "crossplay", "record"])
def test_cards_that_disagree_are_refused_until_the_user_chooses(command: str, seller: Path) -> None:
    policies = f"policies=['{seller}',ppo_waves]"
    with pytest.raises(ConfigError, match=r"seller was trained with market\.payment=flat, and ppo_waves with asks; set market="):
        COMMANDS[command]([policies])
    with pytest.raises(ConfigError, match=r"seller was trained with env\.arrivals_until_s=2000.*ppo_waves with 2400.*set env="):
        COMMANDS[command]([policies, "market.payment=asks"])
    settings = COMMANDS[command]([policies, "market=open"])
    assert (settings.market, settings.env.arrivals_until_s) == (terms("open"), 2400)


def test_a_provider_plays_under_the_terms_of_its_trained_others(seller: Path) -> None:
    for others in (seller, wwwserve.load(seller)):
        assert wwwserve.ProviderEnv("tiny", others=others).market.batch.terms == FLAT
    assert wwwserve.ProviderEnv("tiny", others=seller, market="open").market.batch.terms == terms("open")
    assert wwwserve.ProviderEnv("tiny").market.batch.terms == terms("open")


def test_an_export_keeps_the_terms_of_its_environment(tmp_path: Path) -> None:
    from stable_baselines3 import PPO

    folder = wwwserve.export(PPO("MlpPolicy", wwwserve.ProviderEnv("tiny", market=FLAT)), tmp_path / "mine")
    assert COMMANDS["evaluate"]([f"policies=[{folder}]"]).market == FLAT
    assert COMMANDS["train"](["agents=exported", f"agents.policy={folder}"]).market == FLAT


def test_a_card_without_terms_gets_the_game_of_its_observation(tmp_path: Path) -> None:
    folder = shutil.copytree(folder_of("ppo_selfish"), tmp_path / "bare")
    (folder / CARD_FILE).write_text(yaml.safe_dump(read_card(folder) | {"config": {"decision_interval_s": 20}}))
    assert COMMANDS["evaluate"]([f"policies=[{folder}]"]).market == terms("elastic")


def test_a_continued_run_keeps_its_stored_terms(tmp_path: Path) -> None:
    command = ["env=tiny", "market.price_flex=0.25"]
    stored = configure(RunConfig, ["market=elastic", *command])
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(asdict(stored)))
    assert configure(RunConfig, [*command, "resume=auto", f"hydra.run.dir={tmp_path}"]).market == stored.market
