"""Dispatch by quotes, load balancers and quote functions, in small markets that are played out."""

import math
import pickle
from dataclasses import replace

import numpy as np
import pytest

from tests.envs.small_market import PROFILES, STAY, TAKE, all_is_over, everything, market, play, who
from wwwserve.agents.evaluation.episodes import play_episodes
from wwwserve.agents.policies.policy import load
from wwwserve.conf import ConfigError
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import Simulation, scenario, terms

SHARE = (4, 2, 4)
QUOTES = {"quote_peers": 4, "latency_cost": 0.1, "duel_rate": 0.0}


def executed(batch):
    return np.bincount(batch.outcomes()["executor"], minlength=batch.providers)


def played(world, policy, **arguments):
    policy = load(policy)
    batch = BatchedMarket(world, terms("quotes"), PROFILES, record=True, autoreset=False, dispatch=policy.dispatch, **arguments)
    return batch, play_episodes(batch, policy)


def test_work_goes_to_the_cheapest_peer_and_not_to_any_that_accepts():
    world = market(who(1.0), who(0.0), who(2.0))
    rows = play(world, SHARE, TAKE, TAKE, **QUOTES).outcomes()
    _, idle, busy = np.bincount(rows["executor"][rows["origin"] == 0], minlength=3)
    assert idle > 10 and idle > 5 * busy


@pytest.mark.parametrize("actions", [(SHARE, STAY), (TAKE, TAKE)], ids=["accept none", "forward never"])
def test_none_and_never_mean_it(actions):
    assert executed(play(market(who(3.0), who()), *actions, **QUOTES))[1] == 0


def test_forward_and_commit_shape_the_quotes():
    def delegated(forward, commit):
        return executed(play(market(who(1.5), who()), (0, forward, 4), (4, 0, commit), **QUOTES))[1]

    assert delegated(1, 4) < delegated(2, 4) < delegated(4, 4) and delegated(2, 0) < delegated(2, 4)


def test_a_peer_beyond_the_timeout_gets_no_work():
    world = market(who(2.0), who(), delay_s={"lab": {"lab": 0.2}})
    assert [executed(play(world, SHARE, TAKE, **QUOTES, quote_timeout_s=wait_s))[1] > 0 for wait_s in (0.3, 0.5)] == [False, True]


def test_no_request_or_credit_is_lost_with_crashes_and_duels():
    world = market(who(2.0, count=2, mtbf_s=20.0), who(0.2, count=3, mtbf_s=20.0), horizon_s=300.0)
    all_is_over(play(world, *[SHARE] * 5, check=everything, **QUOTES | {"duel_rate": 0.3, "duel_timeout_s": 30.0}))


def test_understating_costs_money_and_trust():
    def play_out(understatement):
        world = scenario("underquoting")
        honest, liars = world.providers
        liars = replace(liars, endowment=replace(liars.endowment, understatement=understatement))
        batch = Simulation(env=replace(world, providers=[honest, liars]), market=terms("quotes")).batch(networks=4, autoreset=False)
        rewards = play_episodes(batch, load("constant:4-2-4")).rewards
        return rewards[:, 6:].sum(), batch.world.reputation["surprise"].reshape(4, 8, 8)[:, :6, 6:].mean()

    (honest_reward, honest_surprise), (reward, surprise) = play_out(0.0), play_out(0.9)
    assert reward < honest_reward and surprise > 2 * honest_surprise


def test_latency_lowers_the_reward_and_leaves_welfare_alone():
    world = market(who(1.0))
    batch, trajectory = played(world, "local_only")
    share = batch.outcomes()["latency_s"] / batch.outcomes()["slo_s"]
    welfare = (share <= 1).sum() - (share > 1).sum()
    batch.reset(0)
    total = sum(batch.step(np.zeros((1, 1, 3), int)) or batch.rewards.sum() for _ in range(world.steps))
    assert trajectory.rewards.sum() == pytest.approx(welfare) and total == pytest.approx(welfare - 0.2 * share.clip(max=1).sum())


def test_round_robin_takes_the_engines_in_turn():
    executors = played(market(who(1.0), who(count=2)), "round_robin")[0].outcomes()["executor"]
    assert (np.diff(executors) % 3 == 1).all()


@pytest.mark.parametrize(("name", "engines"), [("least_requests", 3), ("power_of_two", 2)])
def test_a_balancer_takes_an_engine_with_the_fewest_requests(name, engines):
    rows = played(market(who(1.0), who(count=engines - 1), delay_s={"lab": {"lab": 0.0}}), name)[0].outcomes()
    ends_s = rows["arrival_s"] + rows["latency_s"] - PROFILES["cpu_tiny"].http_overhead_s
    for index, row in enumerate(rows):
        load_then = np.bincount(rows["executor"][:index][ends_s[:index] > row["arrival_s"]], minlength=engines)
        assert load_then[row["executor"]] == load_then.min()


def test_tier_pools_keep_a_tier_to_its_share_of_the_engines():
    world = market(who(1.0), who(count=3), pool_shares={"priority": 0.25, "default": 0.5, "flex": 0.25})
    assert (executed(played(world, "tier_pools")[0]) > 0).tolist() == [False, True, True, False]


def homesick(features):
    return math.sqrt(1.0 - features.is_own)


def divides(features):
    return 1.0 / features.cached_tokens


def negative(features):
    return -features.completion_s


def misspelt(features):
    return features.runing


def test_a_users_quote_function_decides_compiled_plain_and_after_pickling():
    world = market(who(1.0), who(), horizon_s=70.0)
    assert executed(played(world, "constant:4-2-4")[0])[1] > 0
    for compiled in (True, False):
        batch, _ = played(world, f"constant:4-2-4+{__name__}:homesick", compiled=compiled)
        assert executed(batch)[1] == 0
    assert pickle.loads(pickle.dumps(batch)).world.quoter[1].function.args == (homesick,)


@pytest.mark.parametrize(
    ("function", "line", "text"), [(divides, 1, "ZeroDivision"), (negative, 0, ">= 0"), (misspelt, 1, "runing")]
)
def test_a_failing_quote_function_is_named_by_file_and_line(function, line, text):
    with pytest.raises(ConfigError, match=rf"test_quotes.py:{function.__code__.co_firstlineno + line}: .*{text}"):
        played(market(who(2.0), who()), f"{__name__}:{function.__name__}")
