"""How `live_bridge check` chooses the number and the length of its episodes, and when it declines."""

import re
from pathlib import Path

import numpy as np
import pytest
from scipy import stats

from live_bridge import cli
from live_bridge.tools.check import demand, engines, sizing, variants
from live_bridge.tools.check.experiment import Experiment
from live_bridge.tools.check.power import power, verdicts
from live_bridge.tools.compare.metric_diff import numbers
from tests.live_bridge.tools.helpers import NORMAL, samples
from wwwserve.agents.policies.registry import OPEN_POLICY

POLICIES = "ppo_provider_v2", "always_on"


async def plan(means, **options):
    """`means` are those of the first lengths; simulating another one fails."""

    async def sample(episode_s):
        return samples(means[sizing.LENGTHS_S.index(episode_s)])

    experiment = Experiment(POLICIES, [], [1.0, 2.0], Path(), **options)
    return sizing.choose(experiment, await sizing.candidates(experiment, 60.0, sample))


def test_equal_policies_have_a_winner_in_one_check_of_twenty():
    gains = np.random.default_rng(0).normal(size=(20_000, 3))
    assert np.mean(verdicts(gains, 0.0) != 0) == pytest.approx(0.05, abs=0.005)


@pytest.mark.parametrize(("mean", "episodes"), [(3.0, 3), (1.0, 12)])
def test_the_stated_chance_is_somewhat_below_the_exact_power(mean, episodes):
    exact = stats.nct.sf(stats.t.ppf(0.975, episodes - 1), episodes - 1, mean * episodes**0.5)
    assert exact - 0.25 < power(mean + NORMAL, episodes, 0.0) < exact


@pytest.mark.parametrize(
    ("means", "options", "size"),
    [
        ([9], {}, (3, 300)),
        ([3], {}, (4, 300)),
        ([1, 9], {}, (3, 600)),
        ([-9, -9, 9], {}, (3, 1200)),
        ([3, 9], {"episodes": 3}, (3, 600)),
        ([9, 3], {"episode_s": 600}, (4, 600)),
        ([-9] * 5, {"episodes": 5}, (5, 300)),
        ([-9], {"episodes": 2, "episode_s": 300, "max_hours": 0.1}, (2, 300)),
    ],
)
async def test_the_shortest_decisive_experiment_with_the_given_flags_is_chosen(means, options, size):
    design = await plan(means, **options)
    assert (design.episodes, design.episode_s) == size and design.dollars == pytest.approx(3.0 * design.hours)


async def test_too_little_time_is_declined_with_a_limit_that_works():
    with pytest.raises(sizing.DeclinedError) as declined:
        await plan([-9, 9], max_hours=1.0)
    offered = re.search(r"--max-hours (\S+) allows", str(declined.value))[1]
    assert (await plan([-9, 9], max_hours=float(offered))).is_decisive


@pytest.mark.parametrize("chance", [0.85, 0.0], ids=["too long", "no gain"])
@pytest.mark.parametrize("attainment_gain", [-0.01, 0.0])
def test_a_declined_check_suggests_headroom_only_if_the_policy_misses_more(chance, attainment_gain):
    design = sizing.Design(20, 2400, hours=28, dollars=230, power=chance, gain=1, attainment_gain=attainment_gain, dollars_gain=-1)
    with pytest.raises(sizing.DeclinedError) as declined:
        sizing.choose(Experiment(POLICIES, [], [], Path()), [design])
    assert ("node.capacity.headroom" in str(declined.value)) == (attainment_gain < 0)


async def test_a_predicted_loss_is_declined():
    with pytest.raises(sizing.DeclinedError, match="predicts a loss"):
        await plan([-9] * 5)


@pytest.mark.parametrize(("start_s", "shortest_s"), [(60, 315), (200, 1215), (1800, 7200)])
def test_an_episode_spans_whole_decision_intervals_and_four_start_times(start_s, shortest_s):
    experiment = Experiment(POLICIES, [], [], Path(), settings=["env.decision_interval_s=45"])
    assert sizing.lengths_s(experiment, start_s)[0] == shortest_s


@pytest.mark.slow
async def test_sizing_measures_the_welfare_that_a_run_reports(tmp_path, monkeypatch):
    monkeypatch.setattr(sizing, "SAMPLES", 1)
    profiles = ["a100_qwen3_32b"] * 3
    experiment = Experiment(POLICIES, engines.described(profiles, None, [], tmp_path), [2.0] * 3, tmp_path)
    sampled = await sizing.simulate(experiment, profiles, 600.0, tmp_path)
    episode = experiment.cluster(profiles, sizing.SAMPLE_EPISODE, 600.0, tmp_path).simulate(POLICIES)
    reported = [numbers(result, episode)["welfare"] for [result] in episode.played.values()]
    assert [one["welfare"][0] for one in sampled["played"]] == pytest.approx(reported, abs=1.0)


@pytest.mark.e2e
@pytest.mark.parametrize(("baseline", "text"), [("always_on", "Plan: "), (OPEN_POLICY, "Would decline")])
def test_a_dry_run_needs_only_a_description_of_the_engines(tmp_path, monkeypatch, capsys, baseline, text):
    monkeypatch.setattr(sizing, "SAMPLES", 8)
    monkeypatch.setattr(sizing, "LENGTHS_S", [1200])
    monkeypatch.setattr(variants, "around", lambda start_s: [variants.Variant(1.4, start_s)])
    args = ["--profiles=a100_qwen3_32b", f"--policy={OPEN_POLICY}", f"--baseline={baseline}", "--max-hours=6", f"--out={tmp_path}"]
    assert cli.main(["check", "--dry-run", *args]) == 0
    assert text in capsys.readouterr().out and not any(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("cost", "settings", "target"),
    [
        (45.0, [], 0.995),  # 36,000 misses an hour would cost $180
        (45.0, ["env.reward.slo_missed=3"], 0.9975),
        (900.0, [], 0.99),
        (1.0, [], 0.999),
        (1.0, ["node.capacity.target_attainment=0.95"], 0.95),
    ],
)
def test_the_target_follows_from_the_price_of_a_miss_unless_it_is_set(tmp_path, monkeypatch, cost, settings, target):
    monkeypatch.setattr(demand, "mean_rps", lambda _: 10.0)
    settings = ["env.reward.gpu_cost=400", "env.reward.slo_missed=1", *settings]
    profiles = ["l4_qwen3_8b"] * 2
    experiment = Experiment(POLICIES, engines.described(profiles, None, [], tmp_path), [cost] * 2, tmp_path, settings=settings)
    assert f"env.limits.target_attainment={target}" in experiment.cluster(profiles, 0, 600.0, tmp_path).scenario
