"""The fleet to plan for: engines, objectives and limits, from a node's settings or from flags."""

import re
from collections import Counter
from dataclasses import asdict, dataclass, field, replace
from itertools import zip_longest
from pathlib import Path
from typing import Any, NamedTuple

from live_bridge.engine.speed import COSTS
from wwwserve.conf import ConfigError, load_checked, merge, names, read_yaml, validate
from wwwserve.hardware import roofline
from wwwserve.hardware.costs import Cost, in_one_currency
from wwwserve.limits import FrontDoor
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.profile import MAX_BATCH, EngineProfile

MAX_ENGINES = 256
_DEFAULT_PROFILE = "l4_qwen3_8b"
_DNS_PREFIX = "dns+"  # as in live_bridge.config, which needs the extra `live`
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
    def replica_set(self) -> str | None:
        """The URL that it shares with the other replicas of its set."""
        return _replica_set(self.entry)

    @property
    def is_guessed(self) -> bool:
        """Whether it has a node's default profile, which nobody has chosen."""
        return not self.is_learned and "profile" not in self.entry and self.hardware == _DEFAULT_PROFILE

    @property
    def trust(self) -> str:
        """Say where the profile comes from, and how far it can be off."""
        if self.is_learned:
            return "learned by the node from its requests, so it holds for loads like the recorded ones"
        if roofline.is_description(self.hardware):
            cache = f"{BLOCK_TOKENS * self.profile.kv_blocks:,} tokens of KV cache"
            return f"{self.profile.source}; {cache}, and an assumed error of {self.profile.error:.0%}"
        origin = {
            "measured": "measured, as by `live_bridge calibrate`",
            "derived": "derived from measurements of others",
            "roofline": "computed from the card's data sheet",
        }[self.profile.provenance]
        advice = "" if self.profile.provenance == "measured" else "; `live_bridge calibrate` measures your own engine"
        return f"{origin}, with a stated error of {self.profile.error:.0%}{advice}"


def _replica_set(entry: dict[str, Any]) -> str | None:
    url: str = entry.get("url", "")
    return url if url.startswith(_DNS_PREFIX) else None


def _merge_replicas(entries: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """List each replica set once. If the node scales it, max_replicas is the number of its engines."""
    counts = Counter(map(_replica_set, entries))
    merged: dict[str | int, dict[str, Any]] = {}
    for number, entry in enumerate(entries):
        url = _replica_set(entry)
        merged.setdefault(url or number, entry | {"max_replicas": counts[url]} if "max_replicas" in entry else entry)
    return [*merged.values()]


@dataclass(frozen=True)
class Fleet:
    engines: list[Engine]
    objectives: dict[int, Objective]  # by tier
    settings: dict[str, Any] = field(default_factory=dict)  # of a node, but for its engines
    other_entries: list[dict[str, Any]] = field(default_factory=list)  # of its engines that serve other models
    notes: list[str] = field(default_factory=list)
    given: dict[str, Any] = field(default_factory=dict)  # a node's `node_settings` before any flag or plan changed them

    @property
    def node_settings(self) -> dict[str, Any]:
        return self.settings | {"engines": _merge_replicas([*(engine.entry for engine in self.engines), *self.other_entries])}

    @property
    def replica_counts(self) -> Counter[str]:
        """The number of engines of each replica set, by its URL."""
        return Counter(engine.replica_set for engine in self.engines if engine.replica_set)

    @property
    def front_door(self) -> FrontDoor:
        capacity = self.settings.get("capacity", {})
        return FrontDoor(**{key: capacity[key] for key in _LIMITS if capacity.get(key) is not None})

    @property
    def admission_limits(self) -> dict[str, bool]:
        """The node's admission control, as a scenario's `limits`."""
        limits = self.settings.get("limits", {})
        has_objectives = any(one.ttft_s or one.tpot_s for one in self.objectives.values())
        return {"admission": limits.get("admission", has_objectives), "reject_set_back": limits.get("reject_set_back", False)}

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

    @property
    def is_node(self) -> bool:
        return "data_dir" in self.settings

    def slowed(self, factor: float) -> Fleet:
        return replace(self, engines=[replace(engine, profile=slowed(engine.profile, factor)) for engine in self.engines])

    def is_releasable(self, engine: Engine) -> bool:
        """If no engine can be stopped yet, the plan is for the case that all can."""
        return engine.can_stop or not any(other.can_stop for other in self.engines)

    def with_hardware(self, described: list[Engine]) -> Fleet:
        """Replace the engines in order; they keep their addresses and commands. Further ones join a replica set that is last."""
        last = self.engines[-1:] if self.engines and self.engines[-1].replica_set else []
        engines = [
            replace(new, entry=old.entry | {key: new.entry[key] for key in ("profile", "cost_per_hour")}, can_stop=old.can_stop)
            for old, new in zip(self.engines + last * len(described), described, strict=False)
        ]
        entries = {engine.replica_set: engine.entry for engine in engines}
        if url := next((one.replica_set for one in engines if one.replica_set and one.entry != entries[one.replica_set]), None):
            raise ConfigError(f"--engines: the replicas of {url} must have one profile and price, got several; name one kind")
        return replace(self, engines=engines + described[len(engines) :], notes=[])

    def with_reported_cache(self, kv_tokens: int) -> Fleet:
        """Replace the estimate of a description that all engines share."""
        hardware, *others = {engine.hardware for engine in self.engines}
        if others or not roofline.is_description(hardware) or roofline.parse(hardware)[2].kv_tokens:
            return self
        reported = read_profile(f"{hardware}:kv_tokens={kv_tokens}")
        changes: dict[str, Any] = {"kv_blocks": reported.kv_blocks, "source": f"{reported.source}; the engines report their cache"}
        return replace(self, engines=[replace(one, profile=replace(one.profile, **changes)) for one in self.engines])

    def with_settings(self, settings: dict[str, Any]) -> Fleet:
        return replace(self, settings=merge(self.settings, settings))

    def with_objective(self, **changes: float) -> Fleet:
        """Change the objectives of the default tier."""
        tier = self.default_tier
        objective = self.objectives.get(tier, Objective(0.0))._replace(**changes)
        if objective.slo_s < max(objective.ttft_s or 0.0, objective.tpot_s or 0.0):
            raise ConfigError(f"--slo-s: must be at least the objectives for single tokens, got {objective}; all are in seconds")
        settings = {key: {TIER_NAMES[tier]: value} for key, value in changes.items()} | {"service_tier": TIER_NAMES[tier]}
        return replace(self, objectives=self.objectives | {tier: objective}).with_settings(settings)

    def with_terms(self, price: float | None, start_s: float | None) -> Fleet:
        """Give all engines a price or a start time."""
        engines = self.engines
        if price is not None:
            engines = [_with_price(engine, price) for engine in engines]
        if start_s is not None:
            engines = [replace(engine, profile=replace(engine.profile, start_s=start_s)) for engine in engines]
        return replace(self, engines=engines)


def slowed(profile: EngineProfile, factor: float) -> EngineProfile:
    costs: dict[str, Any] = {name: factor * getattr(profile, name) for name in COSTS}
    return replace(profile, **costs)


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
    return load_checked(EngineProfile, "serving", name).for_engine_model(2)


def placeholder_url(number: int) -> str:
    return f"http://127.0.0.1:{8000 + number}"


def _check_count(text: str, count: int, name: str) -> None:
    """Ask if the COUNT of --gpus can mean GPUs as well as engines."""
    if text.partition("@")[0] in names("serving") and count > 1:
        advice = f"Write --engines 1x{text} for one, or --engines {text} for {count}"
        raise ConfigError(f"--gpus {text}: is that one engine on {count} GPUs, or {count} engines? {advice}")
    tp = roofline.parse(name)[2].tp if roofline.is_description(name) else 1
    if tp > 1 and count % tp == 0:
        advice = f"Write --engines {count // tp}x{name} or --engines {count}x{name}, with the price of a whole engine"
        raise ConfigError(f"--gpus {text}: are these {count} GPUs in all, or {count} engines with {tp} each? {advice}")


def from_flags(gpus: list[str], flag: str = "--gpus") -> Fleet:
    """Read the values of --engines or --gpus, each [COUNTx]PROFILE[@PRICE]."""
    engines: list[Engine] = []
    costs: list[Cost] = []
    for text in gpus:
        match = re.fullmatch(r"(?:(\d+)[x*])?([^@]+)(?:@(\d{1,6}(?:\.\d*)?|\.\d+))?", text)
        if match is None or not 1 <= int(match[1] or 1) <= MAX_ENGINES - len(engines):
            rule = f"must be COUNTxPROFILE or COUNTxPROFILE@PRICE, with 1 to {MAX_ENGINES} engines in all"
            raise ConfigError(f"{flag}: {rule}, got {text!r}; write for example 4xh100_qwen3_8b@2.99")
        name = match[2]
        if flag == "--gpus":
            _check_count(text, int(match[1] or 1), name)
        try:
            profile = read_profile(name)
        except ConfigError as error:
            raise ConfigError(f"{flag}: {error}") from None
        hardware = name
        if roofline.is_description(name):
            name = roofline.absolute(name)
        elif Path(name).suffix:
            hardware = Path(name).name
            name = str(Path(name).absolute())
        for _ in range(int(match[1] or 1)):
            engines.append(Engine(hardware, profile, {"url": placeholder_url(len(engines)), "profile": name}))
            costs.append(Cost(float(match[3]) if match[3] else None, name, profile.cost_per_hour))
    prices = [price for price in in_one_currency(costs) if price is not None]
    if len(prices) < len(engines):
        raise ConfigError(f"{flag}: must give all engines a price, since no profile's price relates them, got {gpus}; add @PRICE")
    return Fleet([*map(_with_price, engines, prices)], {}, {"service_tier": "default"})


def described_engine(description: dict[str, Any], place: str, folder: Path | None) -> Engine:
    """Read what live_bridge/engine/description.py writes. A profile that was learned in `folder` replaces the given one."""
    profile = profile_of(description["profile"], place)
    entry = description["entry"] | {"cost_per_hour": profile.cost_per_hour}  # a description leaves out a cost of 1
    engine = Engine(description["hardware"], profile, entry, description["can_stop"])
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
    from live_bridge.engine.description import describe_engine, describe_settings
    from live_bridge.node.deployment.setup import node_settings

    settings = node_settings(file, {}, needs_secrets=False)
    written = read_yaml(file)
    engines: list[Engine] = []
    for listed, entry in zip_longest(settings.per_entry(), written.get("engines") or []):
        if listed.engine.is_replica_set and not listed.engine.max_replicas:
            advice = "Name them with --engines in place of --config, or plan from the node's data_dir alone"
            raise ConfigError(f"{file}: {listed.engine.url} has no max_replicas. How many replicas are the fleet? {advice}")
        for one in [listed.replica(number + 1) for number in range(listed.engine.max_replicas or 0)] or [listed]:
            engine = described_engine(describe_engine(one), str(file), folder)
            if "profile" in (written.get("engine") or {}) or (isinstance(entry, dict) and "profile" in entry):
                engine.entry.setdefault("profile", engine.hardware)  # a description leaves out values that equal the default
            engines.append(engine)
    objectives = objectives_of(*(asdict(one).values() for one in (settings.slo_s, settings.ttft_s, settings.tpot_s)))
    if len(models := {one.engine.launch_model for one in settings.per_engine() if one.engine.launch_model}) > 1:
        advice = "Pass a copy that lists only those, or the node's data_dir without --config"
        raise ConfigError(f"{file}: has engines for {', '.join(sorted(models))}. Which of them are the fleet? {advice}")
    notes = [] if settings.join == settings.join_urls else ["The invite under `join` is not copied to the plan's settings."]
    return Fleet(engines, objectives, describe_settings(settings) | {"service_tier": settings.service_tier}, notes=notes)
