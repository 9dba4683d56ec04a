"""Does for simulated providers what a node does around its policy.

Under a target, it exempts the engines of `always_on` from release. Under `env.limits.as_trained`, it hands over to the default
provider, and counts who decides.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

import numpy as np

from wwwserve.agents.baselines.always_on import has_always_on_levels, is_always_on
from wwwserve.agents.policies.handover import Standby, why_no_handover
from wwwserve.agents.policies.inference import Draws, OnnxPolicy
from wwwserve.agents.policies.input_drift import InputDrift
from wwwserve.agents.policies.interface import Actions, Policy, card_of
from wwwserve.agents.policies.registry import RETRAINED, advice_of
from wwwserve.errors import warn_once
from wwwserve.market.action import COMMIT, middle_price
from wwwserve.market.observation import AT
from wwwserve.market.power import RELEASE, START

if TYPE_CHECKING:
    from wwwserve.envs.batch import BatchedMarket


@dataclass(frozen=True)
class _Absent:
    """Stands for a policy that is not at hand, or for a user's object, which need not allow a copy of the batch."""

    name: str
    card: dict[str, Any]
    next_draws: Draws = Draws(None, 0, 1, 0)  # noqa: RUF009 - a tuple


@dataclass(frozen=True)
class _Party:
    """A policy and its rows in the batch. Only one that can hand over has the last two."""

    policy: OnnxPolicy | _Absent
    rows: np.ndarray
    standby: Standby | None = None
    drift: InputDrift | None = None


class Supervisor:
    """The StepHook of an installed policy.

    parties        empty unless the scenario has `as_trained`
    is_always_on   (providers,): where `always_on` is installed under a target
    """

    def __init__(self, market: "BatchedMarket", parties: list[_Party], is_always_on: np.ndarray) -> None:
        size = market.networks * market.providers
        self._parties = parties
        self._is_always_on = is_always_on
        self._was_offline = np.zeros((market.networks, market.providers), bool)  # at the previous step
        self._is_handed_over = np.zeros(size, bool)
        self._left_on = np.ones(size, bool)  # by the previous decision
        self._counts = np.zeros((3, size))  # decisions, those handed over, and those overridden
        self.levels = np.zeros((size, len(market.action_names)), np.int64)
        """Those of the latest step, whoever chose them."""

    def __call__(self, market: "BatchedMarket", levels: Actions) -> Actions:
        if self._is_always_on.any():
            self._renew_holds(market, levels)
        self.levels = self._hand_over(market, levels) if self._parties else levels
        return self.levels

    def _renew_holds(self, market: "BatchedMarket", levels: Actions) -> None:
        """A provider's first levels in an episode, or after it was offline, tell whether `always_on` still plays it."""
        is_first = (market.steps_taken() == 0)[:, None] | self._was_offline
        self._was_offline[:] = market.observations[..., AT.online] == 0.0
        if is_first.any():
            plays = self._is_always_on & has_always_on_levels(market.observations, market.masks, levels)
            market.hold_engines(np.where(is_first, plays, market.is_held))

    def _hand_over(self, market: "BatchedMarket", levels: Actions) -> Actions:
        observations = market.observations.reshape(len(levels), -1)
        masks = market.masks.reshape(len(levels), -1)
        is_new = np.repeat(market.steps_taken() == 0, market.providers)
        is_on = observations[:, AT.committed] > 0.0
        self._is_handed_over[is_new] = False
        self._counts[:, is_new] = 0.0
        was_handed_over = self._is_handed_over.copy()
        is_overridden = ~is_new & (is_on != self._left_on)
        levels = _with_price(levels, market)
        for party in self._parties:
            rows = party.rows
            is_overridden[rows] |= _is_masked(party.policy, levels[rows], is_on[rows])
            if party.standby and party.drift:
                levels[rows] = party.standby.take_over(levels[rows], was_handed_over[rows], observations[rows], masks[rows])
                party.drift.forget(is_new[rows])
                party.drift.record(observations[rows], market.scenario.decision_interval_s)
                self._is_handed_over[rows] = party.drift.is_outside.any(axis=1)
        self._left_on = _runs(levels, is_on)
        is_online = observations[:, AT.online] > 0.0
        self._counts += is_online, is_online & was_handed_over, is_online & ~was_handed_over & is_overridden
        market.write_providers({"is_outside": self._is_handed_over.astype(int)})
        return levels

    def save(self) -> dict[str, np.ndarray]:
        """Return its part of a batch's saved state."""
        state = {"is_always_on": self._is_always_on.copy(), "was_offline": self._was_offline.copy()}
        if not self._parties:
            return state
        draws = [party.standby and party.standby.next_draws for party in self._parties]
        state |= {"supervisor": np.array(self._description), "supervisor_draws": np.array(json.dumps(draws, default=int).encode())}
        for standby in filter(None, (party.standby for party in self._parties)):  # all have the same
            state["supervisor_standby"] = np.array(standby.checksum.encode())
        return state | {name: array.copy() for name, array in self._memory().items()}

    def parties_if_saved_in(self, state: Mapping[str, np.ndarray]) -> list[_Party]:
        """Return its parties if a state was saved with the same policies, and otherwise none."""
        return self._parties if self._description == state["supervisor"].item() else []

    def load_memory(self, state: Mapping[str, np.ndarray]) -> None:
        self._was_offline[:] = state.get("was_offline", False)
        if not self._parties:
            return
        standby = state["supervisor_standby"].item().decode() if "supervisor_standby" in state else "ppo_provider_v4"
        standby = RETRAINED.get(standby, standby)  # 0.18.0 has stored a name, and earlier releases nothing
        for party, draws in zip(self._parties, json.loads(state["supervisor_draws"].item()), strict=True):
            if party.standby:
                party.standby.resume(Draws(*draws), standby)
        for name, array in self._memory().items():
            array[:] = state[name]

    @cached_property
    def _description(self) -> bytes:
        """The policies and their rows, as JSON."""
        parties = [
            (str(getattr(party.policy, "name", "")), card_of(party.policy), party.rows.tolist(), party.standby is not None)
            for party in self._parties
        ]
        return json.dumps(parties, default=str, skipkeys=True).encode()

    def _memory(self) -> dict[str, np.ndarray]:
        """The arrays that steps change, by their names in a saved state."""
        arrays = {"is_handed_over": self._is_handed_over, "left_on": self._left_on, "counts": self._counts, "levels": self.levels}
        for index, party in enumerate(self._parties):
            if party.drift:
                arrays |= {f"{index}_{name}": array for name, array in party.drift.memory().items()}
        return {f"supervisor_{name}": array for name, array in arrays.items()}

    def shares(self, networks: int) -> dict[str, np.ndarray]:
        """Return the metrics of each network's episode so far; there are none without `as_trained`."""
        if not self._parties:
            return {}
        decisions, handed_over, overridden = self._counts.reshape(3, networks, -1).sum(axis=2)
        decisions = np.maximum(decisions, 1.0)
        return {"handed_over_share": handed_over / decisions, "overridden_share": overridden / decisions}


def supervise(market: "BatchedMarket", policies: Sequence[Policy]) -> None:
    """Give a batch the supervisor, limits and holds that the policy of each provider needs, in place of its present ones."""
    limits, parties = market.scenario.limits, []
    for policy in {id(policy): policy for policy in policies}.values() if limits.as_trained else ():
        rows = np.flatnonzero(np.tile([one is policy for one in policies], market.networks))
        if isinstance(policy, OnnxPolicy):
            parties.append(_party(policy, rows, market, hands_over=why_no_handover(policy, market.terms) is None))
        else:
            parties.append(_Party(_Absent(str(getattr(policy, "name", "the policy")), card_of(policy)), rows))
    is_held = np.array([bool(limits.target_attainment) and is_always_on(policy) for policy in policies])
    market.hold_engines(is_held)
    _set_limits(market, parties)
    market.supervisor = Supervisor(market, parties, is_held) if parties or is_held.any() else None


def restore_supervisor(market: "BatchedMarket", state: Mapping[str, np.ndarray]) -> Supervisor:
    """Make the supervisor of a saved state. Unless its policies are installed, their cards and draws stand for them."""
    parties: list[_Party] = []
    if "supervisor" in state and market.scenario.limits.as_trained:
        parties = (market.supervisor and market.supervisor.parties_if_saved_in(state)) or [
            _party(_Absent(name, card), np.array(rows), market, hands_over=hands_over)
            for name, card, rows, hands_over in json.loads(state["supervisor"].item())
        ]
    _set_limits(market, parties)
    supervisor = Supervisor(market, parties, np.array(state.get("is_always_on", np.zeros(market.providers, bool))))
    supervisor.load_memory(state)
    return supervisor


def _party(policy: OnnxPolicy | _Absent, rows: np.ndarray, market: "BatchedMarket", *, hands_over: bool) -> _Party:
    if not hands_over:
        return _Party(policy, rows)
    return _Party(policy, rows, Standby(policy, market.terms), InputDrift(policy.card, len(rows), market.observation_size))


def _set_limits(market: "BatchedMarket", parties: Sequence[_Party]) -> None:
    """Give each provider the limits that follow from the scenario and the card of its policy."""
    reserve = market.scenario.limits.reserve
    for party in parties:
        advice = advice_of(card_of(party.policy))
        if advice.reserve and reserve and reserve != advice.reserve:
            way_out = "set it to null to follow the card"
            warn_once(f"env.limits.reserve: is {reserve}, but {party.policy.name} advises {advice.reserve}; {way_out}")
        market.set_limits(party.rows[party.rows < market.providers].tolist(), *market.limits_under(advice))


def _with_price(levels: Actions, market: "BatchedMarket") -> Actions:
    """Copy levels. Without one of price, they get that of the fixed markup, since the default provider states its own."""
    if levels.shape[1] == len(market.action_names):
        return levels.copy()
    return np.column_stack([levels, np.full(len(levels), middle_price(len(market.terms.markups)))])


def _runs(levels: Actions, is_on: np.ndarray) -> np.ndarray:
    return np.asarray(np.where(is_on, levels[:, COMMIT] != RELEASE, levels[:, COMMIT] == START))


def _is_masked(policy: OnnxPolicy | _Absent, levels: Actions, is_on: np.ndarray) -> np.ndarray:
    """Whether a trained policy would have routed otherwise, or switched its engine, with the same draws and no mask."""
    unmasked = policy.unmasked_levels() if isinstance(policy, OnnxPolicy) else None
    if unmasked is None or len(unmasked) != len(levels):
        return np.zeros(len(levels), bool)
    routes_otherwise = (unmasked[:, :COMMIT] != levels[:, :COMMIT]).any(axis=1)
    return np.asarray(routes_otherwise | (_runs(unmasked, is_on) != _runs(levels, is_on)))
