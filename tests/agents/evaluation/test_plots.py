"""The picture is drawn for every kind of evaluation, the same each time."""

from functools import partial
from pathlib import Path
from typing import Any

import pytest
from matplotlib import rc_context, rcParams
from stand_ins import SmallMarket

from wwwserve.agents.evaluation import plots
from wwwserve.agents.evaluation.evaluate import evaluate
from wwwserve.agents.evaluation.plots import draw, draw_curves
from wwwserve.agents.evaluation.results import Evaluation
from wwwserve.agents.policies.policy import ConstantPolicy, LoadedPolicy, load

LEARNERS = ("ppo", "maskable_ppo")


def played(*names: str, **market: Any) -> Evaluation:
    policies = [
        LoadedPolicy(name, "policy", "market", ConstantPolicy(name, (4, 0, 0))) if name in LEARNERS else load(name)
        for name in names
    ]
    return evaluate(partial(SmallMarket, **market), policies, 3, 1_000_000)


@pytest.mark.parametrize(
    ("names", "market"),
    [
        (("local_only", "paper", "paper_central", "central", "random", "ppo", "maskable_ppo"), {}),
        (("local_only", "ppo"), {"providers": 30}),
    ],
)
@pytest.mark.long
def test_a_picture_is_drawn_and_nothing_else_is_left(names: tuple[str, ...], market: dict[str, Any], tmp_path: Path) -> None:
    draw(played(*names, **market), tmp_path / "report.png")
    assert [path.name for path in tmp_path.iterdir()] == ["report.png"]
    assert (tmp_path / "report.png").read_bytes().startswith(b"\x89PNG")


@pytest.mark.long
def test_the_same_evaluation_gives_the_same_picture(tmp_path: Path) -> None:
    draw(played("paper", slos_s=(3.0, 10.0)), tmp_path / "a.png")
    draw(played("paper", slos_s=(3.0, 10.0)), tmp_path / "b.png")
    assert (tmp_path / "a.png").read_bytes() == (tmp_path / "b.png").read_bytes()


def test_curves_are_drawn_of_every_metric_that_changes(tmp_path: Path) -> None:
    metrics, picture = tmp_path / "metrics.csv", tmp_path / "curves.png"
    draw_curves(metrics, picture)
    metrics.write_text("agent_steps,reward,clip\n100,1.5,0.2\n")
    draw_curves(metrics, picture)
    assert not picture.exists(), "a single row is no curve"
    metrics.write_text("agent_steps,reward_wealth\n100,4e-18\n200,-2e-17\n")
    draw_curves(metrics, picture)
    assert not picture.exists(), "rounding noise is no change"
    metrics.write_text("agent_steps,reward,clip,eval\n100,1.5,0.2,\n200,2.5,0.2,\n200,,0.2,0.9\n")
    draw_curves(metrics, picture)
    assert picture.read_bytes().startswith(b"\x89PNG")


def test_figures_ignore_and_preserve_the_users_settings(tmp_path: Path) -> None:
    metrics = tmp_path / "metrics.csv"
    metrics.write_text("agent_steps,reward\n100,1.5\n200,2.5\n")
    with rc_context({"text.usetex": True, "savefig.dpi": 20, "axes.facecolor": "black"}):
        styled = draw_curves(metrics, tmp_path / "styled.png")
        assert rcParams["text.usetex"]
    assert styled.read_bytes() == draw_curves(metrics, tmp_path / "plain.png").read_bytes()


def test_a_failing_figure_only_warns(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert draw_curves(tmp_path, tmp_path / "curves.png") is None
    assert "cannot draw curves.png" in caplog.text


def test_every_policy_has_a_look_of_its_own() -> None:
    evaluation = played("local_only", "paper", "paper_central", "central", "random", "ppo", "maskable_ppo")
    looks = [plots._style(evaluation, name) for name in evaluation.played]
    assert len({(look["color"], str(look["linestyle"])) for look in looks}) == len(looks)


def test_the_wealth_is_that_of_the_learned_policy_or_else_of_the_papers_rules() -> None:
    assert plots._protagonist(played("paper", "local_only")).name == "paper"
    assert plots._protagonist(played("local_only", "central")).name == "central"
