"""Overrides steer their providers and no others."""

import numpy as np
import pytest
from stand_ins import SmallMarket

from wwwserve.agents.evaluation.evaluate import run_episodes
from wwwserve.agents.policies.policy import ConstantPolicy, LoadedPolicy, load, mix_policies
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import OBSERVATION_SIZE

PROVIDERS, NETWORKS = 4, 3


def bold(levels: tuple[int, int, int] = (4, 4, 4)) -> LoadedPolicy:
    """A policy that does the same everywhere."""
    return LoadedPolicy("bold", "policy", "market", ConstantPolicy("bold", levels))


def act(who: LoadedPolicy) -> np.ndarray:
    """Ask for all rows of a batch: (networks, providers, 3)."""
    rows = NETWORKS * PROVIDERS
    seen = np.zeros((rows, OBSERVATION_SIZE), np.float32)
    return who.player.act(seen, np.ones((rows, MASK_SIZE), np.int8)).reshape(NETWORKS, PROVIDERS, 3)


def test_an_override_steers_its_slots_in_every_network_and_the_default_policy_the_others() -> None:
    mixed = mix_policies(load("constant:1-2-3"), {0: bold(), 3: bold((2, 2, 2))}, PROVIDERS)
    for row in act(mixed):
        assert row.tolist() == [[4, 4, 4], [1, 2, 3], [1, 2, 3], [2, 2, 2]]


def test_two_slots_of_one_override_are_asked_in_one_call() -> None:
    calls: list[int] = []

    class Counting(ConstantPolicy):
        def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
            calls.append(len(observation))
            return super().act(observation, mask)

    override = LoadedPolicy("counting", "policy", "market", Counting("counting", (3, 3, 3)))
    act(mix_policies(load("local_only"), {1: override, 2: override}, PROVIDERS))
    assert calls == [2 * NETWORKS]


def test_every_policy_is_told_where_an_episode_begins() -> None:
    mixed = mix_policies(load("local_only"), {1: load("time_only")}, PROVIDERS)
    mixed.policy.reset(300.0)
    first, second = act(mixed), act(mixed)
    mixed.policy.reset(300.0)
    assert (first != second).any() and (act(mixed) == first).all()


def test_without_overrides_the_default_policy_plays_as_it_did() -> None:
    default = load("local_only")
    assert mix_policies(default, {}, PROVIDERS) is default


def test_every_provider_is_steered_by_the_controller_of_its_policy() -> None:
    steered: dict[int, str] = {}

    class Recorded(SmallMarket):
        def set_controller(self, controller: str, providers: list[int] | None = None) -> None:
            steered.update(dict.fromkeys(range(PROVIDERS) if providers is None else providers, controller))

    mixed = mix_policies(load("paper"), {1: bold((0, 0, 0)), 2: load("local_only")}, PROVIDERS)
    run_episodes(Recorded(networks=2, seed=1, dispatch="market", providers=PROVIDERS), mixed, 1)
    assert steered == {0: "paper", 1: "policy", 2: "policy", 3: "paper"}


@pytest.mark.parametrize("place", [-1, PROVIDERS])
def test_a_slot_that_does_not_exist_is_refused_by_name(place: int) -> None:
    with pytest.raises(PolicyError, match=rf"bold: provider must be in \[0, 3\], got {place}"):
        mix_policies(load("local_only"), {place: bold()}, PROVIDERS)


@pytest.mark.parametrize(
    ("default", "override"), [("local_only", "central"), ("paper_central", "local_only"), ("central", "central")]
)
def test_a_scheduler_sits_nowhere(default: str, override: str) -> None:
    with pytest.raises(PolicyError, match="controls the whole market and cannot be combined"):
        mix_policies(load(default), {0: load(override)}, PROVIDERS)


def test_policies_of_one_seed_draw_independently_and_repeatably() -> None:
    def levels() -> np.ndarray:
        default = load("random")
        mixed = mix_policies(default, {1: default, 2: load("random"), 3: load("random")}, PROVIDERS)
        return np.hstack([act(mixed)[0] for _ in range(50)])

    assert np.array_equal(levels(), levels())
    assert np.abs(np.corrcoef(levels()) - np.eye(PROVIDERS)).max() < 0.3


def test_mixing_a_mix_keeps_its_overrides() -> None:
    mixed = mix_policies(mix_policies(bold(), {1: load("paper")}, PROVIDERS), {2: load("random")}, PROVIDERS)
    assert {provider: policy.name for provider, policy in mixed.overrides.items()} == {1: "paper", 2: "random"}
