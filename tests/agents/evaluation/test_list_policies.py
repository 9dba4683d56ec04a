"""The zoo lists what is shipped, and notices a policy that is not as its card says."""

from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

import pytest
import yaml

from wwwserve.agents.evaluation import list_policies
from wwwserve.agents.policies.registry import CARD_FILE, POLICY_FILE, SHIPPED, PolicyError
from wwwserve.envs.config_files import scenario, terms


def shipped_entries():
    return [entry for folder in SHIPPED for entry in list_policies.entries(folder)]


@pytest.fixture
def boasting(write_folder: Callable[..., Path], monkeypatch: pytest.MonkeyPatch) -> Path:
    """A policy that knows nothing, in a zoo below the current folder; its card says that it attains all."""
    said = {
        "config": {"env": {"name": "tiny"}},
        "seeds": {"evaluation": [1_000_000, 5]},
        "scores": {"tiny": {"slo_attainment": {"tiny": [0.999, 0.998, 0.9995]}}},
        "reproduce": "python train.py env=tiny",
    }
    folder = write_folder(change=lambda card: card.update(said))
    monkeypatch.chdir(folder.parents[1])
    return folder


def rewrite(folder: Path, change: Callable[[dict], None]) -> None:
    """Change a card."""
    card = yaml.safe_load((folder / CARD_FILE).read_text())
    change(card)
    (folder / CARD_FILE).write_text(yaml.safe_dump(card))


def test_the_list_has_the_recommended_policies_and_then_the_users_own(boasting: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert list_policies.main(["list"]) == 0
    rows = [line.split()[1] for line in capsys.readouterr().out.splitlines() if line.startswith("│")]
    assert rows == ["ppo_node", "ppo_waves", "ppo_fleet_v2", boasting.name]


def test_the_full_list_names_every_shipped_policy_with_its_score_and_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert list_policies.main(["list", "--all"]) == 0
    told = capsys.readouterr().out
    for entry in shipped_entries():
        assert entry.name in told and entry.score is not None and f"{entry.score.point:.3f}" in told
    words = "".join(told.replace("│", " ").split())
    for entry in shipped_entries():
        made_by = str(entry.card["reproduce"]).split()
        assert all(word in words for word in made_by), "also what looks like a tag, such as a pool of policies in brackets"


@pytest.mark.slow
@pytest.mark.parametrize(("name", "episodes"), [("ppo_general", 16), ("ppo_wwwserve", 8)])
def test_a_shipped_policy_scores_what_its_card_says(name: str, episodes: int) -> None:
    (entry,) = [entry for entry in shipped_entries() if entry.name == name]
    assert f"over {episodes} episodes" in list_policies.verify(entry)


def test_a_card_that_boasts_is_caught(boasting: Path) -> None:
    (entry,) = list_policies.entries(boasting.parent)
    with pytest.raises(PolicyError, match=r"not the policy, scenario or market of its card; train it again: python train\.py"):
        list_policies.verify(entry)


def test_the_evaluation_follows_the_overrides_on_the_card(boasting: Path) -> None:
    (entry,) = list_policies.entries(boasting.parent)
    entry.card["config"].update(env=asdict(scenario("tiny")), market=asdict(terms("wwwserve")))
    for workload in entry.card["config"]["env"]["workloads"].values():
        workload["slo_s"] = 0.01
    entry.card["scores"]["tiny"]["slo_attainment"]["tiny"] = [0.0, 0.0, 0.0]
    assert "over 5 episodes" in list_policies.verify(entry)


def test_a_card_without_a_score_at_home_is_refused(boasting: Path) -> None:
    rewrite(boasting, lambda card: card["scores"].clear())
    (entry,) = list_policies.entries(boasting.parent)
    with pytest.raises(PolicyError, match="has no slo_attainment in tiny"):
        list_policies.verify(entry)


def test_a_damaged_file_is_told_and_ends_with_1(boasting: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (boasting / POLICY_FILE).write_bytes(b"cut")
    assert list_policies.main(["verify", boasting.name]) == 1
    assert "is truncated or does not match its card" in capsys.readouterr().err


def test_a_card_of_another_build_is_told_and_ends_with_1(boasting: Path, capsys: pytest.CaptureFixture[str]) -> None:
    rewrite(boasting, lambda card: card["observation"].update(version=0))
    assert list_policies.main(["list"]) == 1
    assert "observation.version is 0" in capsys.readouterr().err


@pytest.mark.parametrize("words", [[], ["lst"], ["list", "ppo_wwwserve"]])
def test_a_mistake_shows_the_usage(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert list_policies.main(words) == 2
    assert "wwwserve policies verify" in capsys.readouterr().out


def test_an_unknown_policy_is_named_beside_those_that_exist(capsys: pytest.CaptureFixture[str]) -> None:
    assert list_policies.main(["verify", "ppo_wwserve"]) == 2
    assert "has no ppo_wwserve; choose from" in capsys.readouterr().err
