"""A name stands for one policy wherever it is read, and an error in it is told without loading any."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from wwwserve.agents.policies import registry as policy_registry
from wwwserve.agents.policies.policy import ConstantPolicy, OnnxPolicy, load, with_distinct_names
from wwwserve.agents.policies.registry import FOLDER, ROOT, PolicyError, find, folder_of, shipped_folder
from wwwserve.agents.policies.training_terms import training_of
from wwwserve.agents.training.config.settings import LeagueSettings
from wwwserve.conf.paths import resolve_paths
from wwwserve.market.quote_function import Kind

LOADS = """
import sys
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure
from wwwserve.agents.training.run import RunConfig

try:
    configure(RunConfig, ["agents=league", f"agents.league.pool=[{sys.argv[1]},papr]"])
except ConfigError:
    print(*(name for name in ("onnxruntime", "torch", "stable_baselines3") if name in sys.modules))
"""


@pytest.mark.long
def test_a_league_is_refused_without_loading_what_reads_policies(write_folder: Callable[..., Path]) -> None:
    done = subprocess.run([sys.executable, "-c", LOADS, write_folder()], cwd=ROOT, capture_output=True, text=True, check=True)
    assert done.stdout == "\n"


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("papr", "did you mean paper?"),
        ("central", "a central scheduler"),
        ("constant:5-0-0", "must be constant:ACCEPT-FORWARD-COMMIT with levels in [0, 4]"),
    ],
)
def test_an_opponent_that_can_take_no_slot_is_refused_with_the_reason(name: str, said: str) -> None:
    with pytest.raises(ValueError, match=re.escape(said)):
        LeagueSettings(0.5, 0.5, 0.5, ("paper", name), 8, 1)


def test_an_opponent_with_a_damaged_card_is_refused_by_what_is_wrong_with_it(write_folder: Callable[..., Path]) -> None:
    folder = write_folder()
    card = folder / "card.yaml"
    card.write_text(card.read_text().replace("format: 1", "format: 99"))
    with pytest.raises(ValueError, match="format.*99"):
        LeagueSettings(0.5, 0.5, 0.5, (str(folder),), 8, 1)


@pytest.mark.parametrize("text", ["constant:3-0-4", "constant:3,0,4", "constant: 3, 0, 4"])
def test_levels_are_read_with_dashes_or_commas(text: str) -> None:
    assert find(text).levels == (3, 0, 4)
    policy = load(text).policy
    assert isinstance(policy, ConstantPolicy) and policy.levels == (3, 0, 4)


@pytest.mark.parametrize(
    "text",
    [
        "constant",
        "constant:",
        "constant:1-2",
        "constant:1-2-3-4-0",
        "constant:1-2-5",
        "constant:a-b-c",
        "constant:1--2",
    ],
)
def test_levels_that_are_none_are_refused_alike_by_whoever_reads_them(text: str) -> None:
    for reader in (find, load):
        with pytest.raises(PolicyError, match="must be constant:ACCEPT-FORWARD-COMMIT with levels in"):
            reader(text)


def test_a_folder_is_found_by_its_path_then_by_its_name_here_then_among_those_that_are_shipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    house, name = tmp_path / "house", "ppo_wwwserve"
    (house / FOLDER / name).mkdir(parents=True)
    monkeypatch.setattr(policy_registry, "ROOT", house)
    monkeypatch.chdir(tmp_path)
    assert folder_of(name) == house / FOLDER / name
    (tmp_path / FOLDER / name).mkdir(parents=True)
    assert folder_of(name) == Path(FOLDER) / name
    (tmp_path / name).mkdir()
    assert folder_of(name) == Path(name)
    assert folder_of("nobody") is None
    with pytest.raises(PolicyError, match="there is no pp_wwwserve; "):
        find("pp_wwwserve")


@pytest.mark.parametrize(("held", "levels"), [("", None), (":x-x-4", (-1, -1, 4)), (":0-3-x", (0, 3, -1))])
def test_a_trained_policy_is_found_and_loaded_by_the_same_name(
    held: str, levels: tuple[int, ...] | None, write_folder: Callable[..., Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(write_folder().parents[1])
    found, baseline = find(f"tiny{held}"), load(f"tiny{held}")
    assert isinstance(baseline.policy, OnnxPolicy) and found.folder == baseline.policy.folder == Path(FOLDER) / "tiny"
    assert found.levels == levels and baseline.name == f"tiny{held}"


@pytest.mark.parametrize("name", ["tiny:x-x", "tiny:x-x-5", "specialist:x-x-4"])
def test_levels_cannot_be_held_that_do_not_exist_nor_those_of_a_rule(
    name: str, write_folder: Callable[..., Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(write_folder().parents[1])
    with pytest.raises(PolicyError, match=f"there is no {name}"):
        find(name)


@pytest.mark.parametrize(
    ("own", "said"),
    [
        ("runs/wwwserve/ppo/today/ppo_wwwserve", "comes with wwwserve; .* write ./runs/wwwserve/ppo/today/ppo_wwwserve"),
        ("policies_trained/ppo_general", "using ./policies_trained/ppo_general, not the shipped"),
        ("hpa", "comes with wwwserve; .* write ./hpa"),
    ],
)
def test_a_name_of_two_policies_says_which_one_it_selects(own, said, tmp_path, monkeypatch, caplog) -> None:
    monkeypatch.chdir(tmp_path)
    find(Path(own).name)
    Path(own).mkdir(parents=True)
    Path(own, "card.yaml").touch()
    assert find(f"./{own}").folder == Path(own) and not caplog.text
    find(Path(own).name)
    assert re.search(said, caplog.text)


def test_a_windows_path_is_not_searched_for_as_a_name(tmp_path, monkeypatch, caplog) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(policy_registry, "ROOT", tmp_path)
    monkeypatch.setattr(policy_registry, "os", SimpleNamespace(**vars(os) | {"sep": "\\"}))
    name = r"runs\mine"
    for folder in (Path(name), Path(FOLDER, name)):
        folder.mkdir(parents=True)
        (folder / "card.yaml").write_text(str(folder))
    assert find(name).folder == Path(name) and not caplog.text


def test_a_copy_of_a_shipped_policy_gets_no_warning(tmp_path, monkeypatch, caplog) -> None:
    shutil.copytree(find("ppo_provider").folder, tmp_path / "policies_trained" / "ppo_provider")
    monkeypatch.chdir(tmp_path)
    find("ppo_provider")
    assert not caplog.text


def test_a_name_that_only_begins_with_constant_is_a_folder_or_a_class(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("constant_lr/mine").mkdir(parents=True)
    assert find("constant_lr/mine").folder == Path("constant_lr/mine")
    assert find("constants:Mine") == find("rules:Mine")


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("always_on", Kind.FORMULA),
        ("ppo_general", Kind.SHARED),
        ("ppo_router", Kind.BY_TIER),
        ("ppo_router+formula", Kind.FORMULA),
        ("ppo_router+examples.own_quote:quote", Kind.USER),
    ],
)
def test_a_name_decides_the_kind_of_quote(name: str, kind: Kind) -> None:
    assert load(name).quote.kind is kind
    assert policy_registry.has_quote_weights(name) == kind.has_weights


@pytest.mark.parametrize(
    "name", ["ppo_router", "ppo_router:x-x-4", str(shipped_folder("ppo_router"))], ids=["name", "held", "path"]
)
def test_the_formula_replaces_only_the_quote_and_the_name(name: str) -> None:
    plain = load(f"{name}+formula")
    assert plain.name == f"{load(name).name}+formula"
    assert not plain.uninstalled
    assert find(f"{name}+formula") == find(name)
    assert training_of(f"{name}+formula") == training_of(name)


def test_namesakes_keep_the_suffix_and_a_folder_of_that_name_keeps_its_quote(tmp_path: Path) -> None:
    for folder in "a/mine", "b/mine", "old+formula":
        shutil.copytree(shipped_folder("ppo_router"), tmp_path / folder)
    names = ["a/mine", "b/mine", "a/mine+formula", "b/mine+formula"]
    assert [one.name for one in with_distinct_names([load(tmp_path / name) for name in names])] == names
    assert load(tmp_path / "old+formula").quote.kind is Kind.BY_TIER


def test_the_formula_follows_only_a_trained_policy() -> None:
    with pytest.raises(PolicyError, match="write local_only"):
        load("local_only+formula")


def test_a_stored_path_finds_a_policy_that_is_now_among_the_others(tmp_path):
    moved = shutil.copytree(shipped_folder("ppo_general"), tmp_path / "checkout" / FOLDER / "other" / "ppo_general")
    assert folder_of(str(tmp_path / "checkout" / FOLDER / "ppo_general")) == moved
    beside_file = resolve_paths({"policy": f"checkout/{FOLDER}/ppo_general:x-x-4"}, tmp_path / "node.yaml")
    assert beside_file == {"policy": f"{moved}:x-x-4"}
