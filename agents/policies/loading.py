"""Turns whatever a user passes as a policy into a LoadedPolicy: a name, a folder, a class or an object."""

import inspect
import os
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from wwwserve.agents.baselines.autoscalers import AUTOSCALERS
from wwwserve.agents.baselines.built_in import ConstantPolicy, MarketRules, RulePolicy, UniformPolicy
from wwwserve.agents.baselines.fleet_rules import FloorOnly, TargetRule
from wwwserve.agents.baselines.hindsight import Hindsight
from wwwserve.agents.baselines.rules import RULES
from wwwserve.agents.baselines.strangers import STRANGERS
from wwwserve.agents.policies.inference import OnnxPolicy, PartlyFixedPolicy
from wwwserve.agents.policies.interface import Policy, Sampling, card_of
from wwwserve.agents.policies.mixtures import Lineup, LoadedPolicy, member_seed
from wwwserve.agents.policies.mixtures import mix_policies as mix_loaded
from wwwserve.agents.policies.registry import (
    CLASS,
    FORMULA,
    HINDSIGHT,
    TARGET,
    Dispatch,
    PolicyError,
    find,
    members_of,
    quote_on,
    read_card,
    split_quote,
)
from wwwserve.agents.policies.rule_cards import rule_on
from wwwserve.conf import ConfigError, import_named
from wwwserve.market.action import NOOP
from wwwserve.market.observation import FLEET_VERSION
from wwwserve.market.quote_function import QuoteFunction

PolicyLike = str | os.PathLike[str] | Policy | type[Policy] | LoadedPolicy
"""What `load` takes."""

_NEUTRAL = (4, 2, 4)
"""Levels that leave routing to the quotes: host everything, and slightly prefer the own engine."""

_RULE_CLASSES: dict[str, Callable[[], Any]] = {"floor_only": FloorOnly, HINDSIGHT: Hindsight, **STRANGERS}


def load(name_or_path: PolicyLike, *, seed: int = 0) -> LoadedPolicy:
    """Find a policy by name or folder, or take one of your own.

    name_or_path  a built-in policy (`rules` in games.py), constant:ACCEPT-FORWARD-COMMIT (levels 0..4), the name of a folder in
                  policies_trained, or the path of a folder; behind these two, levels that are held fixed: ppo_wwwserve:x-x-4;
                  or package.module:Class, a class with the methods of Policy that is made without arguments;
                  package.module:function, a quote function, alone or behind a policy: specialist+package.module:function;
                  +formula behind a trained policy, for its levels without its learned quote: ppo_router+formula;
                  an object with the methods of Policy, which is not copied, or its class; a loaded policy, which is copied,
                  apart from an object of yours that allows no copy
    seed          of the draws of `random` and of trained policies
    errors        PolicyError for a name that is not known, a folder that cannot be used, and an object that is no policy
    """
    if not isinstance(name_or_path, str | os.PathLike | int):  # a folder's name may be a number
        return _load_object(name_or_path, seed)
    text = str(name_or_path)
    if split_quote(text)[1] or (CLASS.fullmatch(text) and inspect.isfunction(_import(text))):
        return _with_named_quote(text, seed)
    found = find(text)
    policy: Policy
    if found.folder is not None:
        if found.levels is None or members_of(found.folder):
            loaded = _load_folder(found.folder, seed, found.levels)
            return loaded if found.levels is None else replace(loaded, name=text)
        policy = PartlyFixedPolicy(found.folder, found.levels, sample_seed=seed)
    elif CLASS.fullmatch(text):
        policy = _make(text, _import(text))
    elif scaler := TARGET.fullmatch(text):
        policy = (AUTOSCALERS | {"target_rule": TargetRule})[scaler[1]](*([float(scaler[2])] if scaler[2] else []))
    elif text in _RULE_CLASSES:
        policy = _RULE_CLASSES[text]()
    elif text in RULES:
        policy = RulePolicy(text, RULES[text])
        policy.lacks_market = text == "specialist"
    elif text == "random":
        policy = UniformPolicy(seed)
    elif found.controller == "paper":
        policy = MarketRules(text, "call set_controller('paper') of a BatchedMarket")
    elif found.dispatch != "market":
        policy = MarketRules(text, f"make a BatchedMarket with dispatch='{found.dispatch}'")
    else:
        policy = ConstantPolicy(text, found.levels or NOOP, releases=found.levels is not None)
    return LoadedPolicy(text, found.controller, _dispatch_of(policy, found.dispatch), policy, quote=_quote_of(policy))


def _load_object(given: Any, seed: int) -> LoadedPolicy:
    if isinstance(given, LoadedPolicy):
        return given.with_draws_of(seed)
    if isinstance(given, MarketRules):  # it has no actions of its own
        return load(given.name)
    if isinstance(given, type):
        given = _make(given.__name__, given)
    if not all(callable(getattr(given, method, None)) for method in ("reset", "act")):
        raise PolicyError(
            "policy: must be a name, a folder, or an object with reset(decision_interval_s) and act(observation, mask), "
            f"got {type(given).__name__}; write a torch or Stable-Baselines3 model to a folder by wwwserve.export(model, folder)"
        )
    name = getattr(given, "name", None)
    name = name if isinstance(name, str) else type(given).__name__
    loaded = LoadedPolicy(name, "policy", _dispatch_of(given, "market"), given, quote=_quote_of(given))
    return loaded.with_draws_of(seed) if isinstance(given, Sampling | Lineup) else loaded


def as_loaded(policy: PolicyLike, seed: int = 0) -> LoadedPolicy:
    """Load a policy, unless it is loaded."""
    return policy if isinstance(policy, LoadedPolicy) else load(policy, seed=seed)


def load_each(policies: Iterable[PolicyLike] | PolicyLike, seed: int) -> list[LoadedPolicy]:
    """Load the policies of a comparison. Objects of one class are numbered: Linear, Linear_2."""
    is_several = isinstance(policies, Iterable) and not isinstance(policies, str) and not hasattr(policies, "act")
    given: Any = policies if is_several else [policies]
    counts: Counter[str] = Counter()
    loaded = []
    for policy in given:
        one = as_loaded(policy, seed)
        if one.name == type(policy).__name__:
            counts[one.name] += 1
            if counts[one.name] > 1:
                one = replace(one, name=f"{one.name}_{counts[one.name]}")
        loaded.append(one)
    return with_distinct_names(loaded)


def mix_policies(default: PolicyLike, overrides: Mapping[int, PolicyLike], providers: int) -> LoadedPolicy:
    """Combine `default`, for all providers of a market, with overrides for some of them; without overrides, return `default`.

    default    a name, a folder or an object, as in `load`
    overrides  provider -> its policy, likewise. Policies draw independently, even if they were loaded with the same seed
    errors     PolicyError for a provider that does not exist, and for a scheduler, which controls the whole market
    """
    keys = {provider: str(one) if isinstance(one, str | os.PathLike) else id(one) for provider, one in overrides.items()}
    distinct = {key: overrides[provider] for provider, key in keys.items()}  # each acts once for all its providers
    loaded = {key: as_loaded(policy) for key, policy in distinct.items()}
    return mix_loaded(as_loaded(default), {provider: loaded[key] for provider, key in keys.items()}, providers)


def _with_named_quote(text: str, seed: int) -> LoadedPolicy:
    levels, quote = split_quote(text)
    if quote == FORMULA:
        find(text)  # refuses a policy that is not trained
        base = load(levels, seed=seed)
        base.expect_market(expects=False)
        return replace(base, name=f"{base.name}+{FORMULA}", quote=QuoteFunction())
    function = _import(quote or text)
    base = load(levels, seed=seed) if quote else LoadedPolicy(text, "policy", "market", ConstantPolicy(text, _NEUTRAL))
    if not inspect.isfunction(function) or isinstance(base.policy, MarketRules):
        raise PolicyError(f"policies: {text} must be a policy that sets levels and a function, such as specialist+mine:quote")
    return base.with_quote(text, QuoteFunction(function=function))


def load_trained(folder: PolicyLike, *, sample_seed: int | None = 0) -> LoadedPolicy:
    """Load the trained policy of a folder, or else any policy as in `load`.

    sample_seed  of its draws; None takes the most probable levels
    errors       PolicyError
    """
    if isinstance(folder, str | os.PathLike) and Path(folder).is_dir():
        return _load_folder(Path(folder), sample_seed)
    loaded = load(folder, seed=sample_seed or 0)
    if sample_seed is None:
        loaded.take_most_probable()
    return loaded


def _load_folder(folder: Path, sample_seed: int | None, levels: Sequence[int] | None = None) -> LoadedPolicy:
    members = [
        _load_folder(member, None if sample_seed is None else member_seed(sample_seed, index), levels)
        for index, member in enumerate(members_of(folder))
    ]
    if members:
        name = folder.resolve().name
        return replace(members[0], name=name, policy=Lineup(name, members, read_card(folder)))
    if levels is None and "rule" in (card := read_card(folder)):
        return LoadedPolicy(folder.resolve().name, "policy", "market", rule_on(card, folder), quote=quote_on(card))
    policy = (
        OnnxPolicy(folder, sample_seed=sample_seed)
        if levels is None
        else PartlyFixedPolicy(folder, levels, sample_seed=sample_seed)
    )
    return LoadedPolicy(policy.name, "policy", _dispatch_of(policy, "market"), policy, quote=_quote_of(policy))


def source_folder(loaded: LoadedPolicy) -> Path | None:
    """Return the folder from which a policy was loaded; None for one without."""
    policy: Any = loaded.policy
    if isinstance(policy, Lineup):
        member = source_folder(policy.members[0])
        return member.parent if member else None
    is_stored = isinstance(policy, OnnxPolicy) or ("rule" in card_of(policy) and hasattr(policy, "folder"))
    return policy.folder.resolve() if is_stored else None


def with_distinct_names(policies: Sequence[LoadedPolicy]) -> list[LoadedPolicy]:
    """Tell trained policies of the same name apart by their folders, as seed0/ppo_wwwserve and seed1/ppo_wwwserve."""

    def renamed(loaded: LoadedPolicy) -> LoadedPolicy:
        own, namesakes = source_folder(loaded), {source_folder(other) for other in policies if other.name == loaded.name}
        if own is None or len(namesakes) == 1:
            return loaded
        quote = f"+{FORMULA}" if loaded.name != own.name and loaded.name.endswith(f"+{FORMULA}") else ""
        root = os.path.commonpath([own.parent.parent, *filter(None, namesakes)])
        return replace(loaded, name=own.relative_to(root).as_posix() + quote)

    return [renamed(loaded) for loaded in policies]


def _dispatch_of(policy: Policy, usual: Dispatch) -> Dispatch:
    return "front_door" if getattr(policy, "observation_version", 2) == FLEET_VERSION else usual


def _quote_of(policy: Policy) -> QuoteFunction:
    return quote_on((policy.card or {}) if isinstance(policy, OnnxPolicy | Lineup) else {})


def _import(text: str) -> Any:
    try:
        return import_named("policies", text)
    except ConfigError as error:
        raise PolicyError(str(error)) from None


def _make(text: str, kind: Any) -> Policy:
    """Make a policy of the class that `text` names.

    errors  PolicyError when it is no policy, or when it does not find a file
    """
    missing = [method for method in ("reset", "act") if not hasattr(kind, method)]
    if missing:
        raise PolicyError(f"policies: {text} has no {missing[0]}; it needs reset(decision_interval_s) and act(observation, mask)")
    try:
        policy: Policy = kind()
    except OSError as error:
        raise PolicyError(f"policies: {text}: {error}") from error
    return policy
