"""Exports a trained policy: policy.onnx, which runs without torch, and card.yaml, which records its origin.

The folder is written and checked before it gets its name.
"""

import hashlib
import logging
import math
import os
import sys
import tempfile
import threading
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import numpy as np
import onnx
import torch
import yaml
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.vec_env import VecNormalize

from wwwserve.agents.baselines.fleet_rules import CEILING
from wwwserve.agents.export.actors import NormalizedActor, logit_count, version_of
from wwwserve.agents.export.check import check_decisions, check_logits, check_translation
from wwwserve.agents.export.selection_layers import Selected, card_entries, widen
from wwwserve.agents.export.source import ExportSource, read_source
from wwwserve.agents.export.trainers import check_statistics_given, check_training
from wwwserve.agents.git_info import Source
from wwwserve.agents.policies.input_ranges import Ranges
from wwwserve.agents.policies.policy import (
    INPUT,
    MEMORY_INPUT,
    MEMORY_OUTPUT,
    OUTPUT,
    OnnxPolicy,
    PolicyLike,
    as_loaded,
    load_trained,
)
from wwwserve.agents.policies.registry import (
    CARD_FILE,
    CARD_VERSION,
    FLAT_CARD_VERSION,
    LOGITS,
    POLICY_FILE,
    Q_VALUES,
    STAGES,
    PolicyError,
    action_levels,
    quote_on,
    read_card,
    require_markups,
)
from wwwserve.atomic_io import naming_full_disk, write_whole
from wwwserve.envs.selection import Names, Selection
from wwwserve.market.action import ACTION_VERSION, PRICE_LEVELS
from wwwserve.market.observation import FLEET_VERSION, NAMES_BY_VERSION, SIZE_BY_VERSION
from wwwserve.market.quote_weights import ALL_WEIGHT_NAMES

DEFAULT_INTERVAL_S = 20.0
_TORCH_CACHE = "TORCHINDUCTOR_CACHE_DIR"
"""torch sets it when it loads its exporter."""
_EXPORTING = threading.RLock()
"""Held during an export, since torch's exporter and the silencing of it change the whole process."""

Scores = Mapping[str, Mapping[str, Mapping[str, Sequence[float] | None]]]
"""Scenario -> metric -> policy -> [point, low, high], the interquartile mean over seeds and its 95 % interval; null: no value."""


@dataclass(frozen=True)
class Origin:
    """The training of a policy, as recorded in its card."""

    config: Mapping[str, Any]  # the run's resolved config, plain
    seeds: Mapping[str, Any]  # {"train": 0, "evaluation": [1000, ...]}
    source: Source
    agent_steps: int
    wall_s: float  # of the training
    wandb: str | None  # address or id of the W&B run
    command: str  # command that reproduces this policy
    scores: Scores
    quote_weights: Sequence[float] = ()  # learned for the quote function, in the order of ALL_WEIGHT_NAMES
    ranges: Ranges | None = None  # of the observed entries
    run: str | None = None  # name of the run's folder
    quote_steps: int = 0  # agent-steps of the other stages
    imitation_steps: int = 0
    warm_start_steps: int = 0


@contextmanager
def _one_at_a_time() -> Iterator[None]:
    with _EXPORTING:
        yield


@_one_at_a_time()
def export(
    policy: torch.nn.Module | BaseAlgorithm | PolicyLike | Any,
    folder: str | Path,
    origin: Origin | None = None,
    *,
    decision_interval_s: float | None = None,
    vec_normalize: VecNormalize | None = None,
    price_levels: Sequence[float] | None = None,
    heads: Names = None,
    fixed_levels: Mapping[str, int] | None = None,
    q_values: bool = False,
    trainer: Any = None,
    module: str | None = None,
    check_environment: bool = True,
) -> Path:
    """Write policy.onnx and card.yaml into a temporary folder, check them, and only then put them under `folder`.

    policy   a model of PPO, A2C, MaskablePPO, RecurrentPPO, DQN or QR-DQN, or an RLlib algorithm;
             the policy or module of one, with `trainer`; a BenchMARL experiment with one shared MLP;
             or an actor: a torch module that maps observations, (n, 106), to logits
             (n, 20), 5 each of accept, forward, commit and price, or to those of the flat actions, (n, 625);
             in older markets, (n, 95) or (n, 73) to (n, 15) or (n, 125). It is left as it is.
             A recurrent actor has the attribute `memory_size`, and maps (observation, memory) to (logits, next memory).
             All but an actor bring along the interval, price levels, `heads` and `entries` of their environment.
             A trained policy, named as in `load`, is copied with its card
    folder   policies_trained/NAME; its last part becomes the policy's name; a former policy there is replaced
    origin   the record of a run of train.py; other trainers leave it out
    decision_interval_s  of the training, without an origin; a node that asks more often then releases no more GPUs.
             None = the environment's, or else 20
    vec_normalize  of the training, whose statistics of observations become part of the network; None = the model's, if it has one
    price_levels   `market.price_levels` of the training, each with a logit; None = the environment's, the origin's, or five
    heads, fixed_levels  of the training, if the network has outputs for only some heads; None = the environment's, or all
    q_values       whether an actor's outputs are Q-values of flat actions. The policy then takes the best allowed action
    trainer        the model, algorithm or EnvRunner that `policy` is a part of; only it knows the environment of the training
    module         the id of the module to export, if an RLlib algorithm has several
    check_environment  False vouches that the network is meant for the market's own observations, masks and actions, under
             `vec_normalize` if there is one. Its trainer's last steps are then not compared with the market's
    returns  folder
    errors   PolicyError for a policy of another layout, weights that are not finite, an environment that changes observations
             or actions or cannot be compared, or an ONNX file that acts differently on observations from the simulator
    """
    target = Path(folder)
    name = target.name
    source = read_source(policy, name, vec_normalize, trainer, module)
    if source is None:
        arguments = origin, decision_interval_s, vec_normalize, price_levels, heads, fixed_levels
        if q_values or any(argument is not None for argument in arguments):
            rule = "all arguments but policy and folder need a torch module or a model"
            raise PolicyError(f"{name}: {rule}, got {type(policy).__name__}; leave them out to copy a trained policy")
        return _copy_trained(cast(PolicyLike, policy), target)

    interval_s = _checked_interval_s(source, decision_interval_s, name)
    markups = _markups(source, price_levels, origin, name)
    selection = _selection(source, name, markups, heads, fixed_levels)
    actor = _servable_actor(source, selection, name, len(markups), q_values=q_values)
    if origin is None:
        check_statistics_given(source, name)
        if check_environment:
            check_training(source, selection, name, interval_s)
        origin = _bare_origin(interval_s, source.terms.get("market"), source.agent_steps)
    check_decisions(actor, name)
    content = _translate(actor, name)

    with naming_full_disk(target / POLICY_FILE), _staging_folder(target) as staging:
        (staging / POLICY_FILE).write_bytes(content)
        card = _card(name, origin, hashlib.sha256(content).hexdigest(), actor, markups)
        (staging / CARD_FILE).write_text(card, encoding="utf-8")
        exported = OnnxPolicy(staging)
        check_translation(exported, actor)
        if source.check_agreement:
            source.check_agreement(exported, selection, source.statistics)
    return target


@contextmanager
def _staging_folder(target: Path) -> Iterator[Path]:
    """Yield a temporary folder, whose policy replaces that in `target` unless the block raises."""
    target.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=f".{target.name}.", dir=target.parent) as outer:
        staging = Path(outer) / target.name
        staging.mkdir()
        yield staging
        if target.exists():
            for name in (POLICY_FILE, CARD_FILE):  # between the two, the card's checksum keeps the policy from being loaded
                os.replace(staging / name, target / name)
        else:
            os.rename(staging, target)


def _bare_origin(decision_interval_s: float, market: Mapping[str, Any] | None, steps: int) -> Origin:
    config = {"decision_interval_s": decision_interval_s, **({"market": market} if market else {})}
    return Origin(config, {}, Source(None, dirty=False), steps, 0.0, None, "", {})


def _checked_interval_s(source: ExportSource, stated_s: float | None, name: str) -> float:
    interval_s: float = source.terms.get("decision_interval_s", DEFAULT_INTERVAL_S) if stated_s is None else stated_s
    if not 0.0 < interval_s < math.inf:
        raise PolicyError(f"{name}: decision_interval_s must be above 0 and finite, got {interval_s}")
    return interval_s


def _markups(source: ExportSource, stated: Sequence[float] | None, origin: Origin | None, name: str) -> list[float]:
    market = origin.config.get("market") if origin else None
    of_origin = market.get("price_levels") if isinstance(market, Mapping) else None
    of_selection = source.selection.markups if source.selection else None
    candidates = stated, source.terms.get("price_levels"), of_selection, of_origin, PRICE_LEVELS
    markups: list[float] = plain(next(levels for levels in candidates if levels is not None))
    require_markups(f"{name}: price_levels", markups)
    return markups


def _selection(
    source: ExportSource, name: str, markups: Sequence[float], heads: Names, fixed_levels: Mapping[str, int] | None
) -> Selection:
    """Return the heads that the caller states, or else the selection of the environment, or else everything."""
    own = source.selection
    if own and heads is None and fixed_levels is None:
        return own
    try:
        return Selection(source.observation_size, tuple(markups), heads, fixed_levels, own.entries if own else None)
    except ValueError as error:
        raise PolicyError(f"{name}: {error}") from None


def _servable_actor(source: ExportSource, selection: Selection, name: str, prices: int, *, q_values: bool) -> torch.nn.Module:
    """Return the network in the layout that a node runs: whole, raw observations -> logits of all heads, or flat outputs."""
    actor, flat = source.actor, _flat_kind(source, selection, name, q_values=q_values)
    if source.is_actor_critic and not flat:
        widen(actor, selection)
    elif flat or selection.fixed or selection.entries:
        actor = Selected(actor, selection, flat)
    check_logits(actor.eval(), selection.observation_size, name, selection if flat else None, prices)
    if source.statistics is not None and source.statistics.norm_obs:
        actor = NormalizedActor(actor, source.statistics, name, selection.entry_indices).eval()
    return actor


def _flat_kind(source: ExportSource, selection: Selection, name: str, *, q_values: bool) -> str | None:
    """Return LOGITS or Q_VALUES for a network over flat actions. The logits of one head are not flat, so any node runs them."""
    count = math.prod(selection.sizes)
    if source.action_space is None:
        is_flat = logit_count(source.actor, version_of(source.actor)) == count
        q_values = q_values or (source.has_q_values and is_flat)
    else:
        is_flat = source.action_sizes == (count,)
        if not is_flat and source.action_sizes != selection.sizes:
            rule = f"the policy must map observations to MultiDiscrete({list(selection.sizes)}) or Discrete({count})"
            raise PolicyError(f"{name}: {rule}, got {source.action_space}; pass the heads and price_levels of its training")
        if q_values and not source.has_q_values:
            raise PolicyError(f"{name}: q_values is for a torch module, and this policy has logits; leave it out")
        q_values = source.has_q_values
    if q_values:
        return Q_VALUES
    return LOGITS if is_flat and len(selection.sizes) > 1 else None


def _translate(actor: torch.nn.Module, name: str) -> bytes:
    try:
        return to_onnx(actor)
    except torch.onnx.OnnxExporterError as error:
        cause = str(error.__cause__ or error).strip().partition("\n")[0]
        advice = "use only operations of torch, and torch.where in place of an `if` on a tensor"
        raise PolicyError(f"{name}: the network cannot be translated to ONNX ({cause}); {advice}") from error


def _copy_trained(policy: PolicyLike, target: Path) -> Path:
    loaded = as_loaded(policy)
    trained = loaded.policy
    if type(trained) is not OnnxPolicy or loaded.quote != quote_on(trained.card):
        raise PolicyError(
            f"{target.name}: export needs a torch module, a model, or one trained network without a suffix, got {loaded.name}; "
            "commands and nodes take other policies without an export, by name, folder or package.module:Class"
        )
    card = read_card(trained.folder) | {"name": target.name}
    write_whole(target / POLICY_FILE, (trained.folder / POLICY_FILE).read_bytes())
    write_whole(target / CARD_FILE, _dump(card).encode())
    return target


def check_exportable(policy: torch.nn.Module, name: str, price_levels: Sequence[float] | None) -> None:
    """Raise the PolicyError of an export before the training is paid for. torch's random numbers stay as they are."""
    with tempfile.TemporaryDirectory() as scratch, torch.random.fork_rng(devices=[]):
        export(policy, Path(scratch, name), _bare_origin(DEFAULT_INTERVAL_S, None, 0), price_levels=price_levels)


def add_scores(folder: str | Path, scores: Scores, **entries: Any) -> None:
    """Write the scores of an evaluation into the card of an exported policy, atomically; former scores of a scenario are replaced.

    entries  further ones of the card
    errors   PolicyError when the folder holds no policy that can be served
    """
    load_trained(folder)
    card = read_card(Path(folder))
    card["scores"] = card["scores"] | plain(scores)
    write_whole(Path(folder) / CARD_FILE, _dump(card | plain(entries)).encode())


class _MutedStream:
    """Drops what one thread writes, and passes on the rest."""

    def __init__(self, stream: Any) -> None:
        self.stream = stream
        self.thread: int | None = threading.get_ident()

    def write(self, text: str) -> int:
        return len(text) if threading.get_ident() == self.thread or self.stream is None else int(self.stream.write(text) or 0)

    def flush(self) -> None:
        if self.stream is not None:
            self.stream.flush()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stream, name)


@contextmanager
def _muted_stderr() -> Iterator[None]:
    muted = _MutedStream(sys.stderr)
    sys.stderr = muted
    try:
        yield
    finally:
        muted.thread = None  # a logging handler that was created meanwhile keeps this stream
        if sys.stderr is muted:
            sys.stderr = muted.stream


@_one_at_a_time()
def to_onnx(actor: torch.nn.Module) -> bytes:
    """Translate an actor to one self-contained ONNX file with any number of rows; the same actor gives the same bytes."""
    widths = [SIZE_BY_VERSION[version_of(actor)], *filter(None, [getattr(actor, "memory_size", 0)])]
    logger = logging.getLogger("torch.onnx")
    level = logger.level
    had_cache = _TORCH_CACHE in os.environ
    logger.setLevel(logging.ERROR)  # it warns that torchvision is not there
    try:
        with warnings.catch_warnings(), _muted_stderr():  # on a failure, torch prints its graph
            warnings.simplefilter("ignore", FutureWarning)  # of torch about itself
            warnings.filterwarnings("ignore", ".*The axis name")  # both inputs have n rows
            program = torch.onnx.export(
                actor,
                tuple(torch.zeros(2, width) for width in widths),
                input_names=[INPUT, MEMORY_INPUT][: len(widths)],
                output_names=[OUTPUT, MEMORY_OUTPUT][: len(widths)],
                dynamic_shapes=({0: torch.export.Dim("n", min=1)},) * len(widths),
                dynamo=True,
                verbose=False,
            )
    finally:
        logger.setLevel(level)
        if not had_cache:
            os.environ.pop(_TORCH_CACHE, None)
    assert program is not None, "it is returned where no file is named"
    model = program.model_proto
    _strip(model)
    onnx.checker.check_model(model, full_check=True)
    return bytes(model.SerializeToString(deterministic=True))


def plain(value: Any) -> Any:
    """Convert mappings, sequences and NumPy numbers to types that YAML and JSON support."""
    if isinstance(value, Mapping):
        return {str(key): plain(item) for key, item in value.items()}
    if isinstance(value, np.ndarray | list | tuple):
        return [plain(item) for item in value]
    return value.item() if isinstance(value, np.generic) else value


def _card(name: str, origin: Origin, digest: str, actor: torch.nn.Module, markups: Sequence[float]) -> str:
    """Write the card of a policy as YAML."""
    memory_size, version = getattr(actor, "memory_size", 0), version_of(actor)
    interval = {"interval_s": _interval_s(origin.config)} if version > 2 else {}
    normalized = {"normalized": True} if isinstance(actor, NormalizedActor) else {}
    ranges = {"ranges": plain(origin.ranges)} if origin.ranges else {}
    entries, heads = card_entries(actor)
    quote_weights = dict(zip(ALL_WEIGHT_NAMES, origin.quote_weights, strict=False))
    stated = {"agent_steps", "quote_steps"} if any(origin.quote_weights) else {"agent_steps"}
    steps = {stage: getattr(origin, stage) for stage in STAGES if stage in stated or getattr(origin, stage)}
    return _dump(
        {
            "format": FLAT_CARD_VERSION if "flat" in heads else CARD_VERSION,
            "name": name,
            "reproduce": origin.command,
            "commit": origin.source.commit,
            "dirty": origin.source.dirty,
            "policy_sha256": digest,
            "training": {**steps, "wall_s": round(float(origin.wall_s), 1)},
            **({"run": origin.run} if origin.run else {}),
            "wandb": origin.wandb,
            "seeds": plain(origin.seeds),
            "scores": plain(origin.scores),
            "observation": {"version": version, "names": list(NAMES_BY_VERSION[version]), **normalized, **entries, **ranges},
            "action": {"version": ACTION_VERSION, "levels": plain(action_levels(version, markups)), **interval, **heads},
            **({"ceiling": vars(CEILING)} if version == FLEET_VERSION else {}),
            **({"memory": {"size": memory_size, "interval_s": _interval_s(origin.config)}} if memory_size else {}),
            **({"quote_weights": quote_weights} if any(origin.quote_weights) else {}),
            "config": plain(origin.config),
        }
    )


def _interval_s(config: Mapping[str, Any]) -> float:
    """Return the decision interval of a training; 0 where its config names none."""
    parts = [part for part in (config.get("agents"), config.get("env"), config) if isinstance(part, Mapping)]
    return float(next(filter(None, (part.get("decision_interval_s") for part in parts)), 0.0))


def _dump(card: Mapping[str, Any]) -> str:
    return yaml.safe_dump(dict(card), sort_keys=False, allow_unicode=True, width=120, default_flow_style=None)


def _strip(model: onnx.ModelProto) -> None:
    """Remove metadata about the exporting machine and its source files."""
    graph = model.graph
    parts: list[Any] = [model, graph, *graph.node, *graph.input, *graph.output, *graph.initializer, *graph.value_info]
    for part in parts:
        part.ClearField("metadata_props")
        part.ClearField("doc_string")
