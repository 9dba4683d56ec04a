"""The programs and files of examples/ run, each in a few steps."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from PIL import Image

from examples import cleanrl_ppo
from tests.doc_examples import LONG, play, shortened
from tests.programs import EXAMPLES, check_evaluates_and_serves, check_q_learning
from wwwserve.agents.evaluation import evaluate


@pytest.mark.long
def test_the_first_episode_prints_what_the_readme_shows_without_compiling_or_warning(tmp_path: Path) -> None:
    environment = {name: value for name, value in os.environ.items() if name != "RULES"} | {"NUMBA_CACHE_DIR": str(tmp_path)}
    done = subprocess.run(
        [sys.executable, EXAMPLES / "first_episode.py"], env=environment, capture_output=True, text=True, check=True
    )
    assert f"```text\n{done.stdout}```" in (EXAMPLES.parent / "README.md").read_text("utf-8")
    assert not done.stderr and not [*tmp_path.rglob("*.nbc")]


@pytest.mark.e2e
def test_the_tutorial_trains_exports_and_scores_a_best_response(tmp_path: Path) -> None:
    [tutorial] = [example for example in LONG if example.page.endswith("training.md") and "wwwserve.exploit" in example.text]
    done = play(shortened(tutorial), tmp_path)
    assert "An owner that leaves ppo_waves" in done.stdout and "Warning" not in done.stderr, done.stderr


@pytest.mark.e2e
@pytest.mark.usefixtures("without_figures")
def test_the_tutorial_leads_from_a_foreign_trainer_to_a_served_answer(tmp_path: Path) -> None:
    [tutorial] = [example for example in LONG if example.page.endswith("algorithm.md") and "MarketVecEnv" in example.text]
    done = play(shortened(tutorial), tmp_path)
    assert done.returncode == 0, done.stderr
    check_evaluates_and_serves("my_policy", tmp_path)


@pytest.mark.e2e
@pytest.mark.xdist_group("training")
@pytest.mark.usefixtures("without_figures", "one_table_of_operators")
def test_the_ppo_in_one_file_learns_and_what_it_learns_is_evaluated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    words = ["env=tiny", "policies=[examples.cleanrl_ppo:Learned,random]", "seeds=2", "output=evaluation"]
    assert evaluate.main(words) == 2, "nothing is learned yet"
    monkeypatch.setattr(cleanrl_ppo, "MINIBATCH", 17)  # of 18 rows
    monkeypatch.setattr(sys, "argv", ["cleanrl_ppo.py", "--scenario=tiny", "--markets=2", "--steps=1"])
    cleanrl_ppo.main()
    assert (cleanrl_ppo.FOLDER / "curve.png").read_bytes().startswith(b"\x89PNG")
    assert evaluate.main(words) == 0
    check_evaluates_and_serves(str(cleanrl_ppo.FOLDER), tmp_path)


@pytest.mark.long
def test_a_policy_of_ones_own_plays_a_scenario_of_ones_own_and_is_drawn(tmp_path: Path) -> None:
    words = [f"env={EXAMPLES / 'own_scenario.yaml'}", "env.decision_interval_s=600", "policies=[examples.own_policy:Backlog,paper]"]
    assert evaluate.main([*words, "seeds=2", f"output={tmp_path}", f"gif={tmp_path / 'episode.gif'}"]) == 0
    with Image.open(tmp_path / "episode.gif") as picture:
        assert picture.n_frames == 4  # type: ignore[attr-defined]


@pytest.mark.e2e
def test_q_learners_plot_their_prices_under_their_own_demand_function(tmp_path: Path) -> None:
    check_q_learning(sys.executable, tmp_path)


@pytest.mark.e2e
def test_the_manuals_new_observation_entry_is_seen_and_older_policies_still_play(tmp_path: Path) -> None:
    manual = (EXAMPLES.parent / "CONTRIBUTING.md").read_text()
    feature, value = re.findall(r"`(Feature\(.*?|out\[PRICE_AT.*?)`", manual)
    package = shutil.copytree(EXAMPLES.parent / "wwwserve", tmp_path / "wwwserve", ignore=shutil.ignore_patterns("__pycache__"))
    file = package / "market" / "observation.py"
    text = re.sub(r'Feature\("runway".*\n', rf"\g<0>    {feature},\n", file.read_text())
    file.write_text(re.sub(r"out\[PRICE_AT.runway.*\n", rf"\g<0>    {value}\n", text))
    program = """
from wwwserve import market_v4, play
env = market_v4.parallel_env("tiny", decision_interval_s=20)
for policy in ("ppo_provider", "ppo_elastic", "pricing_rule"):
    seen = env.step(next(iter(play(policy, env))))[0]["provider_0"]
    assert seen.shape == (107,) and seen[-1] > 0
"""
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, env=os.environ | {"RULES": "python"}, check=True)
