"""Runs trained policies with onnxruntime, without torch."""

import hashlib
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # onnxruntime sends usage data to its maker by default
import onnxruntime

from wwwserve.agents.baselines.fleet_rules import CEILING, TargetRule, has_load, is_surplus, switch
from wwwserve.agents.policies.adapters import without_release
from wwwserve.agents.policies.flat_actions import FlatActions
from wwwserve.agents.policies.interface import (
    Actions,
    Sampling,
    allowed_levels,
    best_levels,
    check_price_level,
    warn_without_market,
)
from wwwserve.agents.policies.price_head import at_fixed_markup, has_prices, with_assumed_prices
from wwwserve.agents.policies.registry import (
    CARD_FILE,
    POLICY_FILE,
    PolicyError,
    entry_of,
    markups_of,
    member_folder,
    quote_on,
    read_card,
)
from wwwserve.conf import validate
from wwwserve.market.action import COMMIT, by_head, head_sizes, mask_index, mask_width
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import AT, FLEET_VERSION, NAMES_BY_VERSION, OBSERVATION_SIZE, SIZE_BY_VERSION
from wwwserve.market.power import RELEASE, START

INPUT, OUTPUT = "observation", "logits"
MEMORY_INPUT, MEMORY_OUTPUT = "memory", "next_memory"
CERTAIN = 1e4
"""A logit far above all others."""
_ORT_STATE = getattr(onnxruntime.capi, "onnxruntime_pybind11_state", None)
_ORT_NAMES = "Fail", "InvalidArgument", "InvalidGraph", "InvalidProtobuf", "NoModel", "NoSuchFile", "NotImplemented"
ORT_ERRORS = tuple(getattr(_ORT_STATE, name, Exception) for name in (*_ORT_NAMES, "RuntimeException"))
"""Exceptions of onnxruntime for a file that it cannot run; they have no common base but Exception, which stands in for one that is
not where it was in 1.32."""


class Draws(NamedTuple):
    """What selects the random numbers of a policy's next `act`."""

    seed: int | None
    decisions: int
    stride: int
    skipped_networks: float  # as a multiple of the networks that it plays


class Drawing(Protocol):
    @property
    def next_draws(self) -> Draws: ...


class Memory:
    """Hidden state of a recurrent network, one row per provider.

    It advances once per `interval_s`, as in training, even if the policy is asked more often; 0: at every decision.
    """

    def __init__(self, size: int, interval_s: float) -> None:
        self.size, self._interval_s = size, interval_s
        self.proposed: np.ndarray | None = None  # by the latest pass through the network
        self.reset(interval_s)

    def reset(self, decision_interval_s: float) -> None:
        self._stride = max(1, round(self._interval_s / decision_interval_s)) if decision_interval_s else 1
        self.decisions = 0
        self.rows: np.ndarray | None = None

    def read(self, count: int) -> np.ndarray:
        if self.rows is not None and len(self.rows) != count:
            raise PolicyError(
                f"observation must have a row for each of the {len(self.rows)} providers that the policy remembers, got {count}; "
                "call reset() before a new episode"
            )
        return np.zeros((count, self.size), np.float32) if self.rows is None else self.rows

    def grow(self, count: int) -> None:
        """Make room for providers that have joined after the others. They remember nothing yet."""
        if self.rows is not None and len(self.rows) < count:
            self.rows = np.pad(self.rows, ((0, count - len(self.rows)), (0, 0)))

    def advance(self) -> None:
        if self.decisions % self._stride == 0:
            self.rows = self.proposed
        self.decisions += 1


class OnnxPolicy(Sampling):
    """A trained policy on disk: FOLDER/NAME/{policy.onnx, card.yaml}.

    Actions are sampled, as in training: the learned policy is a mixed strategy, and always taking the most probable levels performs
    worse. One of observation version 4 decides without dice (`decide_switches`), and so does one with Q-values.
    A recurrent policy remembers each row from one `act` to the next, until `reset`.
    """

    lacks_market = False  # it has a quote function, which no market has been given
    flat: FlatActions | None = None  # None: its heads are independent
    _skipped_networks = 0.0
    _latest: tuple[np.ndarray, np.ndarray, Sequence[int] | None] | None = None  # logits, observation and seed

    def __init__(self, folder: str | Path, *, sample_seed: int | None = 0) -> None:
        """Load and check a policy.

        folder       holds policy.onnx and card.yaml
        sample_seed  draw actions from the policy's distribution with this seed; None: take the most probable levels
        errors       PolicyError when a file is missing, damaged, of another layout, or gives values that are not finite
        """
        self.folder = Path(folder)
        self.name = self.folder.resolve().name
        self.card = read_card(self.folder)
        if "members" in self.card:
            raise PolicyError(f"{folder}: has a policy for each provider; name one, such as {member_folder(self.folder, 0)}")
        if "rule" in self.card:
            raise PolicyError(f"{folder}: is a rule, which has no network to continue or to hold levels of; name a trained policy")
        self.lacks_market = quote_on(self.card).kind.has_weights
        self.observation_version: int = self.card["observation"]["version"]
        self._size = SIZE_BY_VERSION[self.observation_version]
        self._draws, self._stride = 0, 1
        self._seed = sample_seed
        ceiling = self.card.get("ceiling", vars(CEILING))
        self._ceiling = validate(TargetRule, ceiling, lambda key: f"{self.folder / CARD_FILE}: ceiling.{key}")
        self.flat = FlatActions(self.card) if "flat" in self.card["action"] else None
        memory = self.card.get("memory")
        self.memory = Memory(memory["size"], memory["interval_s"]) if memory else None
        self._model = _read_model(self.folder / POLICY_FILE, self.card)
        self._session = _open(self.folder / POLICY_FILE, self.card, self._model, self.flat)
        self._check_weights()

    def _check_weights(self) -> None:
        """A weight that is not a number spoils every row. A sound network may fail on some, which no market shows."""
        for row in np.full(self._size, 0.5), np.zeros(self._size), np.linspace(0, 1, self._size):
            with suppress(PolicyError):
                self.logits(row[None])
                return
        self.logits(np.linspace(1, 0, self._size)[None])

    def __getstate__(self) -> dict[str, Any]:
        """A pickle holds the network, so that a worker does not need the folder."""
        return self.__dict__ | {"_session": None, "_latest": None}

    def __setstate__(self, attributes: dict[str, Any]) -> None:
        self.__dict__.update(attributes)
        self._session = _open(self.folder / POLICY_FILE, self.card, self._model, self.flat)

    @property
    def state(self) -> Any:
        """All that is remembered between two decisions: the number of draws, and the memory if there is one."""
        return (self._draws, self.memory.decisions, self.memory.rows) if self.memory else self._draws

    @state.setter
    def state(self, state: Any) -> None:
        if self.memory:
            self._draws, self.memory.decisions, self.memory.rows = state
        else:
            self._draws = state

    def reset(self, decision_interval_s: float) -> None:
        """See Policy.reset: the memory is cleared, and the draws go on."""
        self._stride = draw_stride(self.card["action"].get("interval_s", 0.0), decision_interval_s)
        if self.memory:
            self.memory.reset(decision_interval_s)

    def seek(self, networks: float, decisions: int) -> None:
        """See LoadedPolicy.seek."""
        self._skipped_networks, self._draws = networks, decisions

    @property
    def next_draws(self) -> Draws:
        return Draws(self._seed, self._draws, self._stride, self._skipped_networks)

    def copy_draws(self, other: Drawing) -> None:
        """Let the next `act` take the random numbers of the next one of `other`."""
        self._seed, self._draws, self._stride, self._skipped_networks = other.next_draws

    def logits(self, observation: np.ndarray) -> NDArray[np.float32]:
        """Compute the logits of all heads.

        observation  (n, OBSERVATION_SIZE) float32, finite
        returns      (n, levels of all heads) float32: those of accept, forward, commit and, in version 5, price;
                     for a network over flat actions, (n, actions): their logits or Q-values
        errors       PolicyError for another shape, or for values that are not finite, going in or coming out
        """
        rows = np.ascontiguousarray(observation, np.float32)
        if rows.ndim != 2 or rows.shape[1] != self._size:
            raise PolicyError(f"{self.name}: observation must have shape (n, {self._size}), got {np.shape(observation)}")
        if not np.isfinite(rows).all():
            row, entry = np.argwhere(~np.isfinite(rows))[0]
            name = NAMES_BY_VERSION[self.observation_version][entry]
            raise PolicyError(f"{self.name}: observation must be finite, got {rows[row, entry]} in row {row}, {name}")
        rows = np.ascontiguousarray(rows[:, : len(self.card["observation"]["names"])])
        if self.memory:
            out, self.memory.proposed = self._session.run(None, {INPUT: rows, MEMORY_INPUT: self.memory.read(len(rows))})
        else:
            out = self._session.run([OUTPUT], {INPUT: rows})[0]
        if not np.isfinite(out).all():
            bad = out[~np.isfinite(out)][0]
            raise PolicyError(f"{self.folder / POLICY_FILE}: {OUTPUT} must be finite, got {bad}; export it again")
        return np.asarray(out)

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """See Policy.act; errors as in `logits`."""
        warn_without_market(self)
        if self.observation_version <= 3 and has_prices(observation):
            return at_fixed_markup(self.act, observation, mask)
        if self.observation_version == 2:
            return without_release(self._act, observation, mask)
        if self.observation_version != FLEET_VERSION and np.shape(observation)[1:] == (OBSERVATION_SIZE,):
            # an older market: the engine runs, and cannot be released
            observation, mask = np.pad(observation, ((0, 0), (0, SIZE_BY_VERSION[3] - OBSERVATION_SIZE))), np.array(mask)
            observation[:, [AT.committed, AT.powered]] = 1.0
            mask[:, mask_index(COMMIT, RELEASE)] = observation[:, AT.online] == 0.0
        if self.observation_version == OPEN_VERSION:
            return with_assumed_prices(self._act, observation, mask, len(markups_of(self.card)))
        return self._act(observation, mask)

    def _act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        seed = None if self._seed is None else (self._seed, self._draws // self._stride + 1)
        self._latest = self.logits(observation), observation, seed
        levels = self._choose(*self._latest, mask)
        self._draws += self._seed is not None
        if self.memory:
            self.memory.advance()
        return levels

    def _choose(self, logits: np.ndarray, observation: np.ndarray, seed: Sequence[int] | None, mask: np.ndarray) -> Actions:
        if self.observation_version == FLEET_VERSION:
            return decide_switches(self.flat.commit_logits(logits, mask) if self.flat else logits, observation, mask, self._ceiling)
        skipped_rows = round(self._skipped_networks * len(observation))
        return self.flat.choose(logits, mask, seed, skipped_rows) if self.flat else choose_levels(logits, mask, seed, skipped_rows)

    def unmasked_levels(self) -> Actions | None:
        """Return what the latest `act` would have chosen with the same draws and no mask; None before the first."""
        if not self._latest:
            return None
        return self._choose(*self._latest, np.ones((len(self._latest[0]), mask_width(len(markups_of(self.card)))), np.int8))


def draw_stride(trained_s: float, decision_interval_s: float) -> int:
    """Decisions that share their random numbers, so that asking a policy more often than in training releases no more GPUs."""
    return max(1, round(trained_s / decision_interval_s)) if decision_interval_s else 1


def decide_switches(logits: np.ndarray, observation: np.ndarray, mask: np.ndarray, ceiling: TargetRule = CEILING) -> Actions:
    """Choose without sampling: an engine runs if that is more probable than its release.

    The first engine runs while there is demand, and none without: in training, `min_running` takes that choice from a policy.
    No engine runs beyond the ceiling, whatever a network makes of a fleet unlike those of its training.
    """
    is_wanted = (logits[:, mask_index(COMMIT, START)] > logits[:, mask_index(COMMIT, RELEASE)]) & ~is_surplus(observation, ceiling)
    return switch((is_wanted | (observation[:, AT.fleet_ahead] == 0.0)) & has_load(observation), mask)


def choose_levels(logits: np.ndarray, mask: np.ndarray, seed: Sequence[int] | None, skipped_rows: int = 0) -> Actions:
    """Draw possible levels from logits, (n, levels of all heads) -> (n, heads); without a seed, take the most probable ones."""
    score = by_head(logits.reshape(-1, logits.shape[-1]))
    allowed = allowed_levels(mask, len(score), score.shape[1], logits.shape[-1])
    shape = (skipped_rows + len(score), *score.shape[1:])
    noise = 0.0 if seed is None else np.random.default_rng(seed).gumbel(size=shape)[skipped_rows:]
    return best_levels(score + noise, allowed)  # the top score after Gumbel noise is a draw of the softmax


class PartlyFixedPolicy(OnnxPolicy):
    """A trained policy of which some levels are held fixed; where the mask forbids one, the policy chooses.

    A network over flat actions chooses among the actions that have these levels.
    """

    def __init__(self, folder: str | Path, levels: Sequence[int], *, sample_seed: int | None = 0) -> None:
        """Take a level for each head, -1 for the policy's own; the rest and the errors as in OnnxPolicy."""
        prices = len(markups_of(read_card(Path(folder))))
        heads = len(head_sizes(mask_width(prices)))
        if len(levels) > heads:
            raise PolicyError(f"{folder}: has {heads} heads, got {len(levels)} levels to hold; leave out the last")
        check_price_level(str(folder), levels, prices)
        self._held_logits = np.zeros(mask_width(prices), np.float32)
        for head, level in enumerate(levels):
            if level >= 0:
                self._held_logits[mask_index(head, level)] = CERTAIN
        super().__init__(folder, sample_seed=sample_seed)
        if self.flat:
            self.flat.held = tuple(levels)

    def logits(self, observation: np.ndarray) -> NDArray[np.float32]:
        """See OnnxPolicy.logits; fixed levels of independent heads get the highest logit."""
        logits = super().logits(observation)
        return logits if self.flat else logits + self._held_logits.reshape(-1)


def _read_model(path: Path, card: Mapping[str, Any]) -> bytes:
    if not path.is_file():
        raise PolicyError(f"{path}: does not exist; a policy is a folder with {POLICY_FILE} and {CARD_FILE}, from wwwserve train")
    content = path.read_bytes()
    expected = entry_of(path.parent / CARD_FILE, card, "policy_sha256")
    found = hashlib.sha256(content).hexdigest()
    if found != expected:
        raise PolicyError(
            f"{path}: is truncated or does not match its card (sha256 {found[:12]}, card {str(expected)[:12]}); export it again"
        )
    return content


def _open(path: Path, card: Mapping[str, Any], content: bytes, flat: FlatActions | None) -> Any:
    """Open an ONNX file in one thread: a policy is too small for more, and a node has other work."""
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    options.log_severity_level = 4
    try:
        session = onnxruntime.InferenceSession(content, options, providers=["CPUExecutionProvider"])
    except ORT_ERRORS as error:
        raise PolicyError(f"{path}: is not a valid ONNX file ({str(error).splitlines()[0]}); export it again") from error
    inputs = len(card["observation"]["names"])
    for kind, nodes, name, width, memory in (
        ("input", session.get_inputs(), INPUT, inputs, MEMORY_INPUT),
        ("output", session.get_outputs(), OUTPUT, flat.count if flat else mask_width(len(markups_of(card))), MEMORY_OUTPUT),
    ):
        shapes = [(node.name, node.type, node.shape[1:], isinstance(node.shape[0], int)) for node in nodes]
        widths = {name: width} | ({memory: card["memory"]["size"]} if "memory" in card else {})
        if shapes != [(key, "tensor(float)", [size], False) for key, size in widths.items()]:
            wanted = " and ".join(f"{key}, float of shape (n, {size})" for key, size in widths.items())
            got = ", ".join(f"{node.name} {node.type} {node.shape}" for node in nodes)
            raise PolicyError(f"{path}: {kind} must be {wanted}, got {got}; export it again")
    return session
