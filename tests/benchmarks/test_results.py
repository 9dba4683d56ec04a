"""Tables, pictures and quoted figures are what the kept results say, and the results are those of the protocol."""

import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from benchmarks import figures, pooling, results
from benchmarks.mechanisms import mechanisms
from benchmarks.published import KEPT, SETTINGS, benchmark, kept, settings_of
from benchmarks.results import PAGES, ROOT, fill
from benchmarks.served import default_report
from wwwserve.agents.benchmark import entries, run
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.results import BEST_RULE, SCALE
from wwwserve.agents.evaluation.statistics import estimate, margin_of_error, mean, mean_over_runs
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import SHIPPED
from wwwserve.conf import read_yaml
from wwwserve.conf.compose import configure

BENCHMARKS = ("open", "elastic", "trust", "strangers", "strangers-served", "ceiling")
EXPERIMENTS = ("learning", "paper", "extended")
EVERY = sorted(f"{name}/{path.stem}" for name in EXPERIMENTS for path in (KEPT / name).glob("*.json"))
COMMIT = re.compile(r'\bcommit"?: "?([0-9a-f]{40})')
RELEASED = "6e62315"
ESTIMATE = re.compile(r"[-+]?\d+\.\d+ \[[-+]?\d+\.\d+, [-+]?\d+\.\d+\]")


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.relative_to(ROOT).as_posix())
@pytest.mark.long
def test_a_page_is_what_the_kept_results_say(page: Path) -> None:
    text = page.read_text(encoding="utf-8")
    assert text == fill(text), f"{page.name} is stale; run make results"


@pytest.mark.parametrize(
    "page", sorted({*PAGES, *(ROOT / "docs").glob("*.md")}), ids=lambda page: page.relative_to(ROOT).as_posix()
)
def test_no_interval_is_quoted_that_the_results_do_not_hold(page: Path) -> None:
    text = page.read_text(encoding="utf-8")
    assert not ESTIMATE.findall(results.MARK.sub("", text)), "an interval outside of a table that is written by make results"


def cited_commits() -> dict[Path, list[str]]:
    """The commits from which each published result and each shipped policy comes."""
    by_folder = read_yaml(KEPT / "commits.yaml")
    cited = {
        path: COMMIT.findall(path.read_text("utf-8"))
        for path in (*KEPT.rglob("*.json"), *(card for folder in SHIPPED for card in folder.glob("*/card.yaml")))
    }
    return cited | {path: [commit] for folder, commit in by_folder.items() for path in (KEPT / folder).glob("*.json")}


def test_every_published_result_names_its_commit() -> None:
    assert not [path for path, commits in cited_commits().items() if not commits]


def test_every_cited_commit_is_in_the_history() -> None:
    def git(*args: str) -> str:
        return subprocess.run(["git", *args], cwd=ROOT, capture_output=True, text=True, check=False).stdout

    is_whole = shutil.which("git") and git("rev-parse", "--is-shallow-repository") == "false\n"
    history = git("rev-list", "HEAD").split() if is_whole else []
    if not any(commit.startswith(RELEASED) for commit in history):
        pytest.skip("a shallow clone or a source archive has no history")
    lost = {commit[:8]: str(path) for path, commits in cited_commits().items() for commit in commits if commit not in history}
    assert not lost, f"a rebase replaces commits: run these again from a commit of the main branch: {lost}"


@pytest.mark.parametrize("name", EVERY)
def test_results_are_of_the_protocol_and_of_the_entrants_that_the_task_names(name: str) -> None:
    found = kept(name)
    folder, task_name = name.split("/")
    task = settings_of(folder).chosen_tasks[task_name]
    assert found["seeds"] == task.episodes and found["first_seed"] == FIRST_SEED
    assert list(found["entrants"]) == [*task.own_policies, *task.entrants]
    assert found["title"] == task.question and found["reported"] == task.reported
    for part in found["entrants"].values():
        point, low, high = part["summary"]["slo_attainment"]
        assert low <= point <= high
        assert set(part.get("groups", ())) == set(task.groups)


def test_every_measurement_is_shown() -> None:
    text = "".join(page.read_text(encoding="utf-8") for page in PAGES)
    shown = [match["name"] for match in results.MARK.finditer(text) if match["name"]]
    measured = {f"{folder}/{path.stem}" for folder in ("live", "simulator") for path in (KEPT / folder).glob("*.json")}
    drawn = {"trust", "simulator/markets-economics"}
    summarised = {f"simulator/{name}" for name in ("fleets-live", "fleets-live-slow", "limits", "limits-none", "limits-slow")}
    assert set(shown) == {*measured, *BENCHMARKS} - drawn - summarised - {"open"}  # its marks take no name


def test_an_excerpt_keeps_the_chosen_cells_and_the_caption() -> None:
    text = "| name | low | high |\n|---|---|---|\n| one | 1 | 2 |\n| two | 3 | 4 |\n\ncaption"
    assert results.excerpt(text, "two", ["low"]) == "| name | high |\n| ---- | ---: |\n| two  |    4 |\n\ncaption"


@pytest.mark.slow
@pytest.mark.parametrize("name", BENCHMARKS)
def test_a_published_benchmark_is_whole(name: str) -> None:
    settings = settings_of(name)
    missing = {job.label for job in (*run.policy_jobs(settings), *run.training_jobs(settings, 1))}
    assert missing <= {f"default: recurrent_ppo.seed_{seed}" for seed in ("0.2", "1.2", "2.2", "3", "4")}  # its row says 3 runs


@pytest.mark.slow
@pytest.mark.parametrize("name", EXPERIMENTS)
def test_every_entrant_of_a_shipped_experiment_can_be_played(name: str, tmp_path: Path) -> None:
    settings = replace(settings_of(name), output=str(tmp_path))
    planned = [job.path.parent.name for job in run.policy_jobs(settings)]
    for key, task in settings.chosen_tasks.items():
        assert max(planned.count(key), len(task.groups)) >= 2, f"{key} compares nothing"
        assert set(task.reported) <= {*task.own_policies, *task.entrants, *task.groups}, key


def test_every_run_of_cooperative_ppo_and_its_shipped_policy_beat_the_best_rule() -> None:
    result = benchmark("elastic")["default"]
    for name in ("ppo_cooperative", "ppo_elastic"):
        assert all(estimate(gains, mean).low > 0.0 for gains in result.column(name) - result.column(BEST_RULE))


def test_the_ends_of_the_scale_are_frozen() -> None:
    task = configure(run.Settings, ["benchmark=learners"], "benchmark").chosen_tasks["wwwserve"]
    welfare = {name: entries.play(task.simulation, load(name), 3)["welfare"] for name in SCALE}
    assert welfare == {"specialist": [894.0, 6785.0, 4268.0], "omniscient": [1244.0, 7039.0, 4488.0]}


def test_duels_win_back_what_learners_lose_by_cheating() -> None:
    without, *others = mechanisms(benchmark("trust")).values()
    best = max(others, key=lambda one: one.welfare.point)
    assert without.welfare.high < 0.75 * best.welfare.low and without.effort.high < 0.5 < best.effort.low


@pytest.mark.parametrize(
    ("page", "text"),
    [
        ("<!-- scale: paper/setting-9 -->\n<!-- end -->", r"setting-9: has no results; wwwserve benchmark benchmark=paper"),
        ("<!-- scale: live/other -->\n<!-- end -->", r"live/other: has no results; run its benchmark"),
        ("<!-- scale -->\n<!-- end -->", "<!-- scale -->: needs FOLDER/RESULT"),
        ("<!-- gains: paper/setting-1 -->\n<!-- end -->", "<!-- gains -->: takes no FOLDER/RESULT"),
    ],
)
def test_a_mark_that_names_nothing_is_refused(page: str, text: str) -> None:
    with pytest.raises(ValueError, match=text):
        fill(page)


@pytest.mark.parametrize("setting", SETTINGS)
def test_the_learned_policy_is_above_the_papers_rules_in_the_papers_settings(setting: str) -> None:
    beside = kept(f"paper/{setting}")["entrants"]["ppo_general"]["difference"]["paper"]
    assert beside["slo_attainment"][1] > 0.0 and beside["latency_s_mean"][2] < 0.0, "episode by episode, intervals without zero"


@pytest.mark.parametrize("name", ["learning/trace-azure", "paper/setting-3", "paper/setting-4"])
def test_the_shipped_policy_is_no_worse_than_a_load_balancer_on_plain_traffic(name: str) -> None:
    ours, balancer = (kept(name)["entrants"][policy] for policy in ("ppo_general", "least_requests"))
    assert ours["difference"]["least_requests"]["slo_attainment"][1] >= -0.005
    assert all(ours["summary"][key][0] <= 1.1 * balancer["summary"][key][0] for key in ("latency_s_mean", "latency_s_p95"))


@pytest.mark.parametrize(
    ("name", "key"),
    [
        ("model-size", "duel_win_rate"),
        ("quantisation", "duel_win_rate"),
        ("backends", "executed_tokens"),
        ("hardware", "executed_tokens"),
    ],
)
def test_classes_come_in_the_order_that_the_paper_reports(name: str, key: str) -> None:
    found = kept(f"paper/{name}")
    labels = sorted(found["reported"], key=lambda label: -next(iter(found["reported"][label].values())))
    ours = [found["entrants"]["paper"]["groups"][label][key][0] for label in labels]
    assert ours == sorted(ours, reverse=True)


@pytest.mark.slow
def test_a_picture_shows_something(tmp_path: Path) -> None:
    for path in figures.draw_all(tmp_path):
        with Image.open(path) as picture:
            assert len(np.unique(np.asarray(picture))) > 20, path.name
        assert (ROOT / "docs" / "figures" / path.name).is_file()


def test_the_readme_has_no_handwritten_table_of_figures() -> None:
    handwritten = results.MARK.sub("", (ROOT / "README.md").read_text("utf-8"))
    assert not re.findall(r"\| *[-+]?\d.*", handwritten), "put figures between the marks of `make results`"


def test_the_readme_repeats_the_measured_saving_of_default_nodes() -> None:
    saving, _, _, lost, *_ = re.findall(r"\b\d[\d.]*%?", results.TABLES["default_saving"](kept("simulator/default-nodes")))
    readme = " ".join((ROOT / "README.md").read_text("utf-8").split())
    assert f"save {saving} of the GPU cost" in readme and f"at most {lost} points" in readme


def test_the_readme_repeats_the_measured_savings_of_pools() -> None:
    together, worst_off = pooling.savings(kept("simulator/pooling"), pooling.DEFAULT)
    readme = (ROOT / "README.md").read_text("utf-8")
    assert f"pay {together.mean():.0%} less together" in readme
    assert f"saves {worst_off.mean():.0%} on average, and {worst_off.min():.1%} in the worst of {len(together)} pools" in readme


def test_the_default_provider_is_better_for_its_owner_and_as_safe_as_its_predecessor() -> None:
    found = kept("simulator/default")
    assert mean_over_runs(default_report.owner_gains(found, "ppo_node")).low > 0.0
    assert default_report.recorded_gains(found, "ppo_node").mean(axis=(1, 2)).min() > -0.05
    for markets in found["safety"].values():
        assert all(points.mean() + margin_of_error(points) > -0.3 for points in default_report.attainment_changes(markets).values())


def test_the_readmes_first_screen_repeats_its_table() -> None:
    readme = (ROOT / "README.md").read_text("utf-8")
    [(owner, market)] = re.findall(r"\| \*\*PPO.*? \+([\d.]+)% .*? \+([\d.]+)% ", readme)
    assert f"its owner {float(owner):.0f}% more" in readme and f"the market gains {market}%" in readme


def test_each_generated_table_stands_once() -> None:
    marks = [match.group("kind", "name") for page in PAGES for match in results.MARK.finditer(page.read_text("utf-8"))]
    assert len(marks) == len(set(marks))
