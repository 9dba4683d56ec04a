"""Every setting that breaks a rule is refused with place, key, rule and value; files build on others, as Hydra composes them."""

from dataclasses import dataclass, field
from datetime import datetime
from operator import attrgetter
from pathlib import Path, PureWindowsPath
from typing import Annotated, Any, Literal

import hydra
import pytest
from hydra.core.global_hydra import GlobalHydra
from hydra.version import VersionBase
from pydantic import Field

from wwwserve import conf
from wwwserve.agents.evaluation.evaluate import Settings
from wwwserve.agents.training.run import RunConfig
from wwwserve.conf import ConfigError, run_folder, validate
from wwwserve.conf.command_line import read_settings
from wwwserve.conf.compose import configure, force
from wwwserve.conf.paths import resolve_paths
from wwwserve.envs.scenario import Scenario
from wwwserve.errors import warn_once
from wwwserve.market.market_config import MarketConfig, Range

PLACE = "mine.yaml"


@dataclass(frozen=True)
class Cat:
    name: Literal["cat"]
    lives: Annotated[int, Range(1, 9, "lives")]


@dataclass(frozen=True)
class Dog:
    name: Literal["dog"]
    weight: float


@dataclass(frozen=True)
class Zoo:
    share: Annotated[float, Range(0, 1, "share")]
    open: bool
    title: str
    animals: list[Annotated[Cat | Dog, Field(discriminator="name")]] = field(default_factory=list)
    places: dict[str, Annotated[float, Range(0, 10, "m")]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if self.share == 0.5:
            raise ValueError("share must not be 0.5")


GOOD: dict[str, Any] = {"share": 0.1, "open": True, "title": "a zoo"}


def errors(**changes: Any) -> list[str]:
    with pytest.raises(ConfigError) as refused:
        validate(Zoo, GOOD | changes, PLACE)
    return str(refused.value).splitlines()


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"share": 2}, "share must be less than or equal to 1, got 2"),
        ({"share": "0,1"}, 'share must be a valid number, got "0,1"'),
        ({"share": "2"}, "share must be less than or equal to 1, got 2.0"),
        ({"share": True}, "share must be a valid number, got true"),
        ({"share": float("nan")}, "share must be a finite number, got NaN"),
        ({"share": 0.5}, "share must not be 0.5"),
        ({"open": "maybe"}, 'open must be a valid boolean, got "maybe"'),
        ({"title": None}, "title must be a valid string, got null"),
        ({"animals": 3}, "animals must be a list, got 3"),
        ({"animals": [{"name": "cat", "lives": 8.5}]}, "animals.0.lives must be a valid integer, got 8.5"),
        ({"animals": [{"name": "dog", "weigth": 1, "weight": 1}]}, "animals.0.weigth is not a setting; did you mean weight?"),
        ({"places": {"pond": 11}}, "places.pond must be less than or equal to 10, got 11"),
        ({"tite": 3}, "tite is not a setting; did you mean title?"),
    ],
)
def test_an_error_names_place_key_rule_and_value(changes: dict[str, Any], said: str) -> None:
    assert errors(**changes) == [f"{PLACE}: {said}"]


def test_all_errors_are_told_at_once() -> None:
    assert len(errors(share=2, open=3, tite=1)) == 3


def test_a_missing_setting_is_named() -> None:
    with pytest.raises(ConfigError, match="mine.yaml: title is missing"):
        validate(Zoo, {"share": 0.1, "open": True}, PLACE)


def test_a_file_builds_on_those_that_it_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "env").mkdir()
    (tmp_path / "env" / "_base.yaml").write_text("reward: {value: 1, penalty: 1}\nrates: [1, 2]\n")
    (tmp_path / "env" / "mine.yaml").write_text("defaults: [_base]\nreward: {penalty: 0}\nrates: [3]\n")
    monkeypatch.setattr(conf.files, "FOLDER", tmp_path)
    assert conf.names("env") == ["mine"]
    assert conf.load("env", "mine")[0] == {"reward": {"value": 1, "penalty": 0}, "rates": [3]}


def test_a_file_of_ones_own_is_chosen_by_its_path_and_builds_on_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "short.yaml").write_text("defaults: [tiny]\nname: short\nhorizon_s: 50\n")
    (tmp_path / "mine" / "shorter.yaml").write_text("defaults: [short.yaml]\nname: shorter\n")
    monkeypatch.chdir(tmp_path)
    for path in ("mine/shorter.yaml", "./mine/shorter.yaml", str(tmp_path / "mine" / "shorter.yaml")):
        found = configure(Settings, [f"env={path}", "env.arrivals_until_s=40"], "evaluate").env
        assert (found.name, found.horizon_s, found.arrivals_until_s) == ("shorter", 50, 40)


@pytest.mark.parametrize(
    ("defaults", "said"),
    [
        ("[tinny]", r"mine.yaml: defaults names tinny, which does not exist; did you mean tiny\?"),
        ("[other.yaml]", "mine.yaml: defaults names other.yaml, which does not exist"),
        ("tiny", r"mine.yaml: defaults must be a list of names, such as \[tiny\], got tiny"),
    ],
)
def test_a_file_that_builds_on_none_is_refused(defaults: str, said: str, tmp_path: Path) -> None:
    (tmp_path / "mine.yaml").write_text(f"defaults: {defaults}\n")
    with pytest.raises(ConfigError, match=said):
        configure(Settings, [f"env={tmp_path}/mine.yaml"], "evaluate")


@pytest.mark.parametrize("file", ["recorded.yaml", "./tiny.yaml", "paper-1.yaml"])
def test_a_shipped_name_does_not_shadow_a_users_file(file: str, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path(file).write_text("defaults: [tiny]\nname: mine")
    Path("open.yaml").write_text("defaults: [open]\nduel_rate: 0.123")
    settings = configure(Settings, [f"env={file}", "market=open.yaml"], "evaluate")
    assert (settings.env.name, settings.market.duel_rate) == ("mine", 0.123)
    assert force(f"env={file},tiny") == f"env='{tmp_path / file}','tiny'"


@pytest.mark.parametrize("suffix", ["", ":x-x-4", "+mine:quote"])
def test_a_policy_with_a_colon_in_its_name_is_found_beside_the_file(suffix: str, tmp_path: Path) -> None:
    (tmp_path / "mine:v0").mkdir()
    (tmp_path / "mine:v0" / "card.yaml").touch()
    assert resolve_paths({"policy": f"mine:v0{suffix}"}, tmp_path / "node.yaml") == {"policy": f"{tmp_path}/mine:v0{suffix}"}


def test_a_file_in_a_subfolder_is_chosen_and_extended_by_its_name(tmp_path: Path) -> None:
    (tmp_path / "mine.yaml").write_text("defaults: [_paper, paper-1]\n")
    for choice in ("paper-1", tmp_path / "mine.yaml"):
        assert configure(Settings, [f"env={choice}"], "evaluate").env.name == "paper-1"


@pytest.mark.parametrize("group", ["env", "market"])
def test_names_are_unique_across_subfolders(group: str) -> None:
    files = (conf.FOLDER / group).rglob("[!_]*.yaml", recurse_symlinks=True)
    assert sorted(path.stem for path in files) == conf.names(group)


@pytest.mark.parametrize("name", conf.names("env"))
@pytest.mark.e2e
def test_hydra_composes_a_scenario_as_it_is_read_without_hydra(name: str) -> None:
    assert configure(Settings, [f"env={name}", "market=quotes"], "evaluate").env == validate(Scenario, *conf.load("env", name))


def test_the_default_scenario_of_the_elastic_market_is_waves_under_its_usual_name(caplog) -> None:
    warn_once.cache_clear()
    found = configure(Settings, ["env=wwwserve", "env.mix_s=77"], "evaluate").env
    assert "env=wwwserve: using conf/env/waves.yaml" in caplog.text
    assert found == validate(Scenario, conf.load("env", "waves")[0] | {"name": "wwwserve", "mix_s": 77}, "test")


@pytest.mark.parametrize("name", ["open", "paper"])  # one extends files of a subfolder, the other lies in one
def test_hydra_composes_terms_as_they_are_read_without_hydra(name: str) -> None:
    assert configure(Settings, [f"market={name}"], "evaluate").market == validate(MarketConfig, *conf.load("market", name))


@pytest.mark.parametrize(
    ("group", "name", "said"),
    [
        ("env", "paper-22", r"conf/env: has no paper-22.yaml; did you mean paper-2\?"),
        ("env", "../market/paper", "conf/env: has no ../market/paper.yaml"),
        ("serving", "nowhere.yaml", "nowhere.yaml: cannot be read"),
    ],
)
def test_a_file_that_does_not_exist_is_refused_with_the_nearest_one(group: str, name: str, said: str) -> None:
    with pytest.raises(ConfigError, match=said):
        conf.load(group, name)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("a: [1", "is not YAML"),
        ("a:\xa01\nb: 2\n", "is not YAML: .* at line 2, .*replace the no-break space"),
        ("a:\n\tb: 1", "is not YAML: .*replace the tab"),
        ("- 1\n", "must be a mapping"),
        ("a: !!python/name:os", "is not YAML"),
    ],
)
def test_a_file_without_settings_is_refused(text: str, said: str, tmp_path: Path) -> None:
    (tmp_path / "x.yaml").write_text(text, encoding="utf-8")
    with pytest.raises(ConfigError, match=f"x.yaml: {said}"):
        conf.read_yaml(tmp_path / "x.yaml")


@pytest.mark.parametrize(
    ("name", "ending"), [("Müller", "yaml"), ("runs (1)", "yml"), ("it's mine", "yaml"), ("a b", "yml"), (r"Jörg\runs", "yaml")]
)
@pytest.mark.long
def test_a_file_may_lie_anywhere(name: str, ending: str, tmp_path: Path) -> None:
    file = tmp_path / name / f"mine.{ending}"
    file.parent.mkdir(parents=True)
    file.write_text("defaults: [tiny]\nname: mine\n")
    assert configure(Settings, [f"env={file}", f"output={file.parent}", f"policies=[{file.parent}]"], "evaluate").env.name == "mine"


def test_hydra_does_not_read_a_file_on_a_windows_drive_itself(monkeypatch) -> None:
    monkeypatch.setattr("wwwserve.conf.compose.Path", PureWindowsPath)
    assert force(r"env=D:\markets\mine.yaml") == r"env='D:\markets\mine.YAML'"


def test_a_number_in_place_of_a_range_is_shown_the_range() -> None:
    with pytest.raises(ConfigError, match=r"env.providers.0.start_s must be a list, got 45; .* write \[45, 45\]"):
        configure(Settings, ["env.providers.0.start_s=45"], "evaluate")


def test_a_number_may_be_written_with_an_exponent() -> None:
    assert configure(RunConfig, ["agents.steps=1e5"]).agents.steps == 100_000
    assert validate(Cat, {"name": "cat", "lives": "1e0"}, PLACE).lives == 1


def test_one_name_stands_for_a_list_of_one() -> None:
    assert configure(Settings, ["policies=paper"], "evaluate").policies == ["paper"]


def test_settings_are_composed_inside_a_program_of_hydras() -> None:
    version = VersionBase.instance().version_base
    with hydra.initialize_config_dir(str(conf.FOLDER), version_base="1.2"):
        around = GlobalHydra.instance().hydra
        assert hydra.compose("evaluate", ["env=paper-1"]).env.name == "paper-1"
        assert configure(Settings, ["env=tiny"], "evaluate").env.name == "tiny"
        assert GlobalHydra.instance().hydra is around and str(VersionBase.instance().version_base) == "1.2"
    VersionBase.instance().version_base = version


def test_two_programs_of_one_second_get_two_folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Clock(datetime):
        @classmethod
        def now(cls, tz: Any = None) -> datetime:
            return cls(2026, 1, 31, 12, 0, 0)

    monkeypatch.setattr(run_folder, "datetime", Clock)
    found = [run_folder.new_folder(tmp_path, "_s0").name for _ in range(3)]
    assert found == ["2026-01-31_12-00-00_s0", "2026-01-31_12-00-00_s0_2", "2026-01-31_12-00-00_s0_3"]


def test_a_mapping_is_merged_on_a_command_line_without_hydra_as_with_it() -> None:
    values = read_settings(dict, ["env.providers.0={count: 2}"], "record_episode")
    assert values["env"]["providers"][0]["count"] == 2 and "profiles" in values["env"]["providers"][0]


def test_quoted_numbers_and_truth_values_are_read_where_no_text_is_expected() -> None:
    values = {"share": ".25", "open": "false", "title": "007", "animals": [{"name": "cat", "lives": "7"}], "places": {"pond": "3"}}
    assert validate(Zoo, values, PLACE) == Zoo(0.25, False, "007", [Cat("cat", 7)], {"pond": 3.0})


def test_none_is_null_in_settings_that_may_be_null() -> None:
    keys = ["output", "agents.imitation", "agents.warm_start", "agents.decision_interval_s", "env.name"]
    run = configure(RunConfig, ["env=tiny", *(f"{key}=None" for key in keys)])
    assert attrgetter(*keys)(run) == (None, None, None, None, "None")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("reward: {a: 1}\nname: x\nreward: {b: 2}\n", "reward must be set once, got it in lines 1 and 3; merge the two"),
        ("engines:\n  - url: a\n    url: b\n", "engines.0.url must be set once, got it in lines 2 and 3; begin each .* dash"),
    ],
)
def test_a_key_with_two_values_is_refused(text: str, said: str, tmp_path: Path) -> None:
    (tmp_path / "x.yaml").write_text(text)
    with pytest.raises(ConfigError, match=f"x.yaml: {said}"):
        conf.read_yaml(tmp_path / "x.yaml")
    with pytest.raises(ConfigError, match=f"command line: key: {said}"):
        conf.parse_value("key", text)


def test_a_key_may_override_a_merged_one_or_repeat_its_value() -> None:
    assert conf.parse_value("key", "[&a {x: 1, y: 1, y: 1}, {<<: *a, x: 2}]") == [{"x": 1, "y": 1}, {"x": 2, "y": 1}]
