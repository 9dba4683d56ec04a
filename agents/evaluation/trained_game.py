"""The terms, the scenario and the limits under which trained policies play, unless the user sets others."""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any

from wwwserve.agents.policies.interface import card_of
from wwwserve.agents.policies.registry import CARD_FILE, NODE_POLICIES, advice_of, folder_of, read_card
from wwwserve.agents.policies.training_terms import trained_terms
from wwwserve.conf import ConfigError, flatten, load_checked
from wwwserve.conf.command_line import overrides_for_terms
from wwwserve.envs import config_files
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.scenario import Scenario
from wwwserve.envs.waivers import missing_waivers
from wwwserve.errors import warn_once
from wwwserve.games import Game, game_of
from wwwserve.limits import AS_TRAINED, DEFAULT_NODE, OwnerLimits
from wwwserve.market.market_config import MarketConfig
from wwwserve.reserve_model import LEARNED

if TYPE_CHECKING:
    from wwwserve.agents.policies.policy import LoadedPolicy

_LABELS = ("env.name", "env.superseded_by")
_Cards = Mapping[str, Mapping[str, Any]]
"""By the names of their policies."""
Limits = Mapping[str, Any] | None
"""Keys of a scenario's `limits`, on top of a node's defaults; None = the scenario's limits as they are."""


def trained_overrides(policies: Iterable[str], given: Mapping[str, str], may_differ: Collection[str] = ()) -> dict[str, Any]:
    """Return the settings that select the terms and the scenario of these policies' training. Rules select nothing.

    given        the user's overrides by key. They are applied after the result
    may_differ   keys of the scenario in which the cards need not agree; the first card gives them
    errors       ConfigError for cards that differ in a setting that is not given; PolicyError
    """
    folders = {name: folder for name in policies if (folder := folder_of(name))}
    cards = {name: read_card(folder) for name, folder in folders.items()}
    overrides = {} if "market" in given else _market_overrides(cards, given)
    if "env" not in given and (agreeing := _policies_with_scenario(cards, folders, given, may_differ)):
        policy = agreeing[0]  # the notes do not depend on the order, which differs for each column of crossplay
        warn_once(f"env: using the scenario of {min(agreeing)}'s training, {cards[policy]['config']['env']['name']}")
        overrides["env"] = str(folders[policy] / CARD_FILE)
        if waivers := missing_waivers(cards[policy]["config"]):
            words = " ".join(f"{key}={str(value).lower()}" for key, value in waivers.items())
            warn_once(f"env: using {words}, as that training has played its demand")
            overrides |= waivers
    return overrides


def trained_limits(policy: "LoadedPolicy", simulation: Simulation, given: Collection[str] = ()) -> Limits:
    """Return the limits of a policy's card, for `Seat.limits`. A rule gets those of the default training, so that the two compare.

    given   the keys that the user has set. Limits among them, or in a scenario of the user's choice, replace those of the card
    """
    card, limits = card_of(policy.policy), simulation.env.limits
    trained = ((card.get("config") or {}).get("env") or {}).get("limits") or {}
    are_of_card = bool(trained) and all(getattr(limits, key, value) == value for key, value in trained.items())
    if any(f"{key}.".startswith("env.limits.") for key in given) or (
        "env" in given and limits.target_attainment and not are_of_card
    ):
        return None
    return None if policy.dispatch != "market" else limits_on_card(policy.name, card, simulation)


def limits_on_card(name: str, card: Mapping[str, Any], simulation: Simulation) -> Limits:
    """Do what `trained_limits` does for a user who has set none. A rule has an empty card."""
    env = simulation.env
    if not simulation.market.payment or env.buyers or env.front_door or name == "local_only":
        return None
    advice = advice_of(card)
    if re.split("[:+]", name)[0] in NODE_POLICIES and advice.reserve in (None, LEARNED):
        return DEFAULT_NODE
    if not card:
        return None if env.limits.target_attainment else AS_TRAINED
    if not advice.reserve:
        return None
    return {"reserve": advice.reserve} if card["advice"].get("as_trained") is False else advice.limits


def describe_limits(scenario: OwnerLimits, limits: Limits = None) -> str:
    """Say under which limits a seat plays in a scenario, as the settings of `env.limits` that differ from their defaults."""
    return describe_stored_limits(vars(scenario if limits is None else scenario.on_node(limits)))


def describe_stored_limits(limits: Mapping[str, Any]) -> str:
    """Do the same for the plain values of a scenario's `limits`."""
    stated = {key: value for key, value in limits.items() if value != getattr(OwnerLimits, key, None)}
    words = [f"{key}={str(value).lower() if isinstance(value, bool) else _shown(value)}" for key, value in stated.items()]
    return f"under the limits {' '.join(words)}" if words else "without limits"


def _market_overrides(cards: _Cards, given: Mapping[str, str]) -> dict[str, Any]:
    if not cards:
        return {}
    terms = {name: asdict(trained_terms(card)) for name, card in cards.items()}
    stated = [name for name, card in cards.items() if "standby" in ((card.get("config") or {}).get("market") or {})]
    for name in terms.keys() - stated if stated else ():  # an older card fits a market with or without that charge
        terms[name]["standby"] = terms[stated[0]]["standby"]
    if disagreement := _disagreement("market", terms, given):
        raise ConfigError(f"policies: {disagreement}; set market=NAME to play both under the same terms")
    policy = min(terms)
    return overrides_for_terms(terms[policy], given, f"the terms of {policy}'s training")


def _policies_with_scenario(
    cards: _Cards, folders: Mapping[str, Path], given: Mapping[str, str], may_differ: Collection[str]
) -> list[str]:
    """List the policies whose scenario is played; none = the default one. A policy trained in many scenarios yields to others."""
    configs = {name: card["config"] for name, card in cards.items() if "providers" in (card.get("config", {}).get("env") or {})}
    if "market" in given:
        game = _game_of(config_files.terms(given["market"]))
        configs = {name: config for name, config in configs.items() if _game_of(trained_terms(cards[name])) is game}
    specialists = [name for name, config in configs.items() if not (config.get("mixture") or config.get("drawn_markets"))]
    scenarios = {name: asdict(_read_scenario(folders[name])) for name in specialists or configs}
    if disagreement := _disagreement("env", scenarios, [*given, *may_differ]):
        if "market" in given or not specialists:
            return []
        raise ConfigError(f"policies: {disagreement}; set env=NAME to play both in the same scenario")
    return list(scenarios)


def _game_of(terms: MarketConfig) -> Game:
    return game_of(vars(terms))


def _read_scenario(folder: Path) -> Scenario:
    try:
        return load_checked(Scenario, "env", str(folder / CARD_FILE))
    except ConfigError as error:
        raise ConfigError(f"{error}; to play the policy in another scenario than that of its training, set env=NAME") from None


def _disagreement(group: str, settings: Mapping[str, Mapping[str, Any]], given: Iterable[str]) -> str:
    """Name two policies and a setting in which they differ; empty if all agree."""
    ignored = tuple(f"{key}." for key in (*given, *_LABELS))
    values = {name: dict(flatten(_with_indexed_providers(one), f"{group}.")) for name, one in settings.items()}
    for (first, ours), (second, theirs) in pairwise(values.items()):
        for key in sorted(ours | theirs, key=lambda key: key != "market.payment"):
            if ours.get(key) != theirs.get(key) and not f"{key}.".startswith(ignored):
                return f"{first} was trained with {key}={_shown(ours.get(key))}, and {second} with {_shown(theirs.get(key))}"
    return ""


def _with_indexed_providers(settings: Mapping[str, Any]) -> dict[str, Any]:
    return {key: dict(enumerate(value)) if key == "providers" else value for key, value in settings.items()}


def _shown(value: object) -> str:
    return "null" if value is None else str(value)
