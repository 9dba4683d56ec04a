"""The shipped provider behaves the same on nodes as in `market-v4`, apart from the table in differences.py."""

import shutil
from itertools import cycle
from pathlib import Path

import pytest

from live_bridge.config import load_terms
from live_bridge.engine.limits import limits_for
from live_bridge.node.deployment.setup import node_settings
from live_bridge.scheduler import events as on
from live_bridge.scheduler.autoscaler import Autoscaler
from tests.agents.stand_ins import advising
from tests.live_bridge.scheduler.open_market.comparison import COMPARED, GAMES, MismatchError, compare
from tests.live_bridge.scheduler.open_market.differences import DIFFERENCES, table, wrap
from tests.live_bridge.schedulers import PATIENT, scheduler
from wwwserve.agents.policies.registry import folder_of

GUARANTEES = Path(__file__).parents[2] / "promises" / "README.md"
STEPS = 45
"""Fifteen minutes, since the learned reserve needs a history of ten."""
COVERING = "ppo_provider_v4"
"""Where a test needs certain events, its seed was chosen for this policy."""


@pytest.mark.promise("V1")
@pytest.mark.parametrize(
    ("game", "seed", "steps", "covered"),
    [
        ("admission", 0, 12, (*COMPARED, "deferred")),
        pytest.param("unreleasable", 2, 4, ("bills",), marks=pytest.mark.long),
        pytest.param("no target", 3, 8, ("bills", "releases"), marks=pytest.mark.long),
    ],
)
def test_nodes_match_the_simulator_in_the_first_minutes(game, seed, steps, covered):
    counts = compare(game, seed, steps, policy=COVERING)
    assert all(counts[kind] for kind in covered), counts


@pytest.mark.parametrize(
    ("seed", "game"),
    [
        pytest.param(seed, game, marks=pytest.mark.long if 2 <= seed < len(GAMES) else pytest.mark.slow)
        for seed, game in zip(range(20), cycle(GAMES))
    ],
)
def test_nodes_match_the_simulator(seed, game):
    """Two other tests here play the games of the first two seeds."""
    counts = compare(game, seed, 2 * STEPS if seed == 9 else STEPS)  # its buyers buy little
    assert counts["bills"] > 100
    assert counts["learned reserves"] == (0 if game == "no target" else 4)


@pytest.mark.long
def test_nodes_match_the_simulator_among_expensive_peers():
    assert compare("reserve", 1, STEPS, has_expensive_peers=True)["forced to run"]


@pytest.mark.long
def test_nodes_match_the_simulator_across_a_handover_that_turns_the_make_or_buy_limit_on(tmp_path):
    policy = str(advising(shutil.copytree(folder_of("ppo_provider_v4"), tmp_path / "mine"), False))
    counts = compare("reserve", 0, STEPS, has_expensive_peers=True, policy=policy, handover_step=STEPS - 10)
    assert counts["overpaying before the handover"] == 0 < counts["overpaying"]


@pytest.mark.long
def test_nodes_run_a_learned_quote_as_the_simulator_does():
    assert compare("reserve", 1, 6, policy="ppo_router")["bills"]


@pytest.mark.long
def test_an_error_in_the_markup_of_nodes_is_found(monkeypatch):
    @wrap(monkeypatch, Autoscaler, "apply")
    def apply(original, autoscaler, actions, now):
        original(autoscaler, actions, now)
        autoscaler.all.node[0].markup *= 1.001

    with pytest.raises(MismatchError, match="asks differ"):
        compare("admission", 1, 1)


@pytest.mark.slow
@pytest.mark.parametrize("name", [one.name for one in DIFFERENCES if one.remove])
def test_a_listed_difference_exists(name):
    game, seed = {"aborted starts": ("no target", 3), "pacing": ("long answers", 4)}.get(name, ("admission", 1))
    game, seed, policy = ("admission", 2, "ppo_node_v1") if name == "overdue offers" else (game, seed, COVERING)
    with pytest.raises(MismatchError):
        compare(game, seed, STEPS, [one for one in DIFFERENCES if one.name != name], policy=policy)


def test_the_manual_names_all_differences():
    assert table() in GUARANTEES.read_text()
    guarantee = GUARANTEES.read_text().partition("**V1**")[2].partition("\n\n")[0]
    assert [one.name for one in DIFFERENCES if one.name not in " ".join(guarantee.split())] == []


def seller():
    node = scheduler(peers=("ann",), terms=load_terms("quotes"))
    node.handle(limits_for(node_settings(None, {"market": "quotes", "limits.admission": True})), 0.0)
    node.handle(on.PolicyDecided(4, 0, 4), 0.0)
    return node


def test_a_claimed_age_cannot_stretch_the_objective_of_a_request():
    node = seller()
    slo_s = node.config.slo_s[PATIENT]
    node.handle(on.OfferReceived("ann.1", "ann", PATIENT, 10, 10, slo_s - 5.0, is_vote=False, details=[1e6]), 100.0)
    assert node.world.request[node.slots["ann.1"]].arrival_s == 95.0


def test_a_quote_ignores_the_backlog_that_has_drained_since_the_request_arrived():
    idle, drained = seller(), seller()
    drained.node.backlog_s = 5.0
    drained.node.prefill_share = 1.0
    asked = on.QuoteRequested("ann.1", PATIENT, 10, 10, 100.0, details=[10.0])
    [quote] = drained.handle(asked, 10.0)
    assert quote.cost is not None and [quote] == idle.handle(asked, 10.0)
