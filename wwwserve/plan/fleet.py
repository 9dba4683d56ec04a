"""The fleet to plan for: engines, objectives and limits, from a node's settings or from flags."""

import re
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from wwwserve.conf import ConfigError, load, merge, validate
from wwwserve.envs.scenario import FrontDoor
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.profile import MAX_BATCH, EngineProfile

MAX_ENGINES = 256
_LIMITS = ("target_attainment", "min_running", "min_attainment", "all_on_s", "max_starts_per_hour")


class Objective(NamedTuple):
    slo_s: float
    ttft_s: float | None = None
    tpot_s: float | None = None

    def __str__(self) -> str:
        names = ("the whole answer", "the first token", "each further token")
        return ", ".join(f"{value:g} s for {name}" for name, value in zip(names, self, strict=True) if value)


@dataclass(frozen=True)
class Engine:
    hardware: str  # the name of the profile that it was given
    profile: EngineProfile  # with its price and start time
    entry: dict[str, Any]  # under `engines` in a node's settings
    can_stop: bool = False  # by that entry
    is_learned: bool = False  # the profile, by a node

    @property
    def trust(self) -> str:
        """Say where the profile comes from, and how far it can be off."""
        if self.is_learned:
            return "learned by the node from its requests, so it holds for loads like the recorded ones"
        origin = {
            "measured": "measured, as by `live_bridge calibrate`",
            "derived": "derived from measurements of others",
            "roofline": "computed from the card's data sheet",
        }[self.profile.provenance]
        advice = "" if self.profile.provenance == "measured" else "; `live_bridge calibrate` measures your own engine"
        return f"{origin}, with a stated error of {self.profile.error:.0%}{advice}"


@dataclass(frozen=True)
class Fleet:
    engines: list[Engine]
    objectives: dict[int, Objective]  # by tier
    settings: dict[str, Any] = field(default_factory=dict)  # of a node, but for its engines
    other_entries: list[dict[str, Any]] = field(default_factory=list)  # of its engines that serve other models
    notes: list[str] = field(default_factory=list)

    @property
    def front_door(self) -> FrontDoor:
        capacity = self.settings.get("capacity", {})
        return FrontDoor(**{key: capacity[key] for key in _LIMITS if capacity.get(key) is not None})

    @property
    def target(self) -> float:
        return self.front_door.target

    @property
    def default_tier(self) -> int:
        """The tier of requests that name none."""
        return TIER_NAMES.index(self.settings.get("service_tier", TIER_NAMES[max(self.objectives, default=0)]))

    @property
    def is_uniform(self) -> bool:
        return len({(engine.hardware, engine.profile.cost_per_hour) for engine in self.engines}) == 1

    def is_releasable(self, engine: Engine) -> bool:
        """If no engine can be stopped yet, the plan is for the case that all can."""
        return engine.can_stop or not any(other.can_stop for other in self.engines)

    def with_settings(self, settings: dict[str, Any]) -> "Fleet":
        return replace(self, settings=merge(self.settings, settings))

    def with_objective(self, **changes: float) -> "Fleet":
        """Change the objectives of the default tier."""
        tier = self.default_tier
        objective = self.objectives.get(tier, Objective(0.0))._replace(**changes)
        if objective.slo_s < max(objective.ttft_s or 0.0, objective.tpot_s or 0.0):
            raise ConfigError(f"--slo-s: must be at least the objectives for single tokens, got {objective}; all are in seconds")
        settings = {key: {TIER_NAMES[tier]: value} for key, value in changes.items()} | {"service_tier": TIER_NAMES[tier]}
        return replace(self, objectives=self.objectives | {tier: objective}).with_settings(settings)

    def with_terms(self, price: float | None, start_s: float | None) -> "Fleet":
        """Give all engines a price or a start time."""
        engines = self.engines
        if price is not None:
            engines = [_with_price(engine, price) for engine in engines]
        if start_s is not None:
            engines = [replace(engine, profile=replace(engine.profile, start_s=start_s)) for engine in engines]
        return replace(self, engines=engines)


def _with_price(engine: Engine, price: float) -> Engine:
    return replace(engine, profile=replace(engine.profile, cost_per_hour=price), entry=engine.entry | {"cost_per_hour": price})


def profile_of(values: dict[str, Any], place: str) -> EngineProfile:
    """Check a profile, after cutting an engine's limits to those of the simulator."""
    limits = {
        "max_num_seqs": min(values["max_num_seqs"], MAX_BATCH),
        "max_num_batched_tokens": max(values["max_num_batched_tokens"], MAX_BATCH),
    }
    return validate(EngineProfile, values | limits, place).for_engine_model(2)


def read_profile(name: str) -> EngineProfile:
    return validate(EngineProfile, *load("serving", name)).for_engine_model(2)


def placeholder_url(number: int) -> str:
    return f"http://127.0.0.1:{8000 + number}"


def from_flags(gpus: list[str]) -> Fleet:
    """Read the values of --gpus, each [COUNTx]PROFILE[@PRICE]."""
    engines: list[Engine] = []
    for text in gpus:
        match = re.fullmatch(r"(?:(\d+)[x*])?([^@]+)(?:@(\d{1,6}(?:\.\d*)?|\.\d+))?", text)
        if match is None or not 1 <= int(match[1] or 1) <= MAX_ENGINES - len(engines):
            rule = f"must be COUNTxPROFILE or COUNTxPROFILE@PRICE, with 1 to {MAX_ENGINES} engines in all"
            raise ConfigError(f"--gpus: {rule}, got {text!r}; write for example 4xh100_qwen3_8b@2.99")
        try:
            profile = read_profile(match[2])
        except ConfigError as error:
            raise ConfigError(f"--gpus: {error}; or name a YAML file that `live_bridge calibrate` has written") from None
        name = str(Path(match[2]).absolute()) if Path(match[2]).suffix else match[2]
        for _ in range(int(match[1] or 1)):
            engine = Engine(Path(name).name, profile, {"url": placeholder_url(len(engines)), "profile": name})
            engines.append(_with_price(engine, float(match[3]) if match[3] else profile.cost_per_hour))
    return Fleet(engines, {}, {"service_tier": "default"})


def described_engine(description: dict[str, Any], place: str, folder: Path | None) -> Engine:
    """Read what live_bridge/engine/description.py writes. A profile that was learned in `folder` replaces the given one."""
    profile = profile_of(description["profile"], place)
    engine = Engine(description["hardware"], profile, description["entry"], description["can_stop"])
    file = folder / Path(description["learned"]).name if folder and description["learned"] else None
    if file is None or not file.is_file():
        return engine
    return replace(engine, profile=replace(read_profile(str(file)), cost_per_hour=profile.cost_per_hour), is_learned=True)


def objectives_of(slo_s: Any, ttft_s: Any, tpot_s: Any) -> dict[int, Objective]:
    """Read three sequences with a value for each tier, in which 0 or None is no objective."""
    by_tier = enumerate(zip(slo_s, ttft_s, tpot_s, strict=True))
    return {tier: Objective(whole, first or None, further or None) for tier, (whole, first, further) in by_tier if whole}


def from_config(file: Path, folder: Path | None = None) -> Fleet:
    """Read a node's settings; all of its engines count."""
    from live_bridge.config import node_settings
    from live_bridge.engine.description import describe_engine, describe_settings

    settings = node_settings(file, {})
    engines = [described_engine(describe_engine(one), str(file), folder) for one in settings.per_engine()]
    objectives = objectives_of(*(asdict(one).values() for one in (settings.slo_s, settings.ttft_s, settings.tpot_s)))
    return Fleet(engines, objectives, describe_settings(settings) | {"service_tier": settings.service_tier})
