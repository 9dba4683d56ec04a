"""Completes a node's settings with what its owner has left open, from the policy's card and the data folder."""

import json
import os
import shlex
import sqlite3
from collections.abc import Container, Mapping
from contextlib import closing, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from live_bridge.config import (
    DESCRIPTION_FILE,
    NETWORK_FILE,
    QUOTES_MARK,
    TERMS_FILE,
    TRAINED_TERMS_FILE,
    NodeSettings,
    defaults,
    given_keys,
    is_pool,
    merged_settings,
)
from live_bridge.deployment.user_code import import_user_code
from wwwserve.agents.policies.registry import CLASS, sets_prices, split_quote
from wwwserve.agents.policies.serving_setup import AS_TRAINED, MISS_COST, MISS_WORTH, TARGET, Engines, PolicyCard, Setup, node_setup
from wwwserve.agents.policies.training_terms import Training, read_terms
from wwwserve.conf import ConfigError, flatten
from wwwserve.conf.market_choice import MarketChoice
from wwwserve.conf.validation import warn_once
from wwwserve.games import DISPATCH, ELASTIC, OPEN
from wwwserve.market.action import PRICE_LEVELS
from wwwserve.market.market_config import OPEN_VERSION, MarketConfig


def node_settings(file: Path | None, overrides: Mapping[str, Any], *, recalls_market: bool = True) -> NodeSettings:
    """Merge the defaults, `file` and `overrides` (full keys such as engine.url), and validate the result.

    recalls_market   False = ignore the market of the folder's last run, unless the node needs it to open its own ledger
    returns          settings whose `setup` has what was added to them
    errors           ConfigError that names the source of the invalid value
    """
    settings = merged_settings(file, overrides)
    chosen = given_keys(file, overrides)
    setup = _setup_of(settings, chosen, recalls_market=recalls_market)
    settings = _with_setup(settings, setup)
    if settings.capacity.reserve:
        settings.capacity.load_reserve()  # refuse a wrong folder before an engine starts, or a reload takes effect
    if "policy" not in chosen:
        policy = _default_policy(settings, setup.terms)
        settings = replace(settings, policy=policy, setup=replace(setup, policy=policy))
    if settings.limits.reject_late is None and chosen & {"service_tier", f"slo_s.{settings.service_tier}"}:
        waits = settings.limits.wait_for_start is not False
        return replace(settings, limits=replace(settings.limits, reject_late=True, wait_for_start=waits))
    return settings


def node_market(settings: NodeSettings, chosen: Container[str], *, recalls_market: bool = True) -> MarketChoice:
    return _setup_of(settings, chosen, recalls_market=recalls_market).market


def _setup_of(settings: NodeSettings, chosen: Container[str], *, recalls_market: bool = True) -> Setup:
    values = dict(flatten(asdict(settings)))
    given = {key: value for key, value in values.items() if key in chosen or key.partition(".")[0] in chosen}
    given |= {key: values[key] for key in (AS_TRAINED, MISS_COST, MISS_WORTH, TARGET) if values[key]}  # also from edited defaults
    listed = [one.engine for one in settings.per_engine()]
    are_fake = all(engine.kind == "fake" and engine.release is None for engine in listed)
    folder, default = Path(settings.data_dir), defaults()["market"]
    kept = None if "market" in chosen else _stored_market(settings, default, recalls_market=recalls_market)
    founds_network = settings.members.address is not None and "market" not in chosen and not kept
    is_card_required = settings.capacity.as_trained or founds_network
    card = _card_of(settings.policy, is_required=is_card_required) if "policy" in chosen else None
    training = card.training or card.fleet_training if card else None
    if card and settings.capacity.as_trained and "market" not in chosen:
        stored = _market_of_ledger(folder, kept, default)
        if stored and training and not _needs_stored_market(settings, stored, training, is_fleet=not card.training):
            stored = None
    else:
        stored = kept
    return node_setup(
        card,
        given,
        stored,
        is_public=settings.members.address is not None,
        default_market=default,
        engines=Engines(len(listed), settings.may_release, are_fake),
    )


def _with_setup(settings: NodeSettings, setup: Setup) -> NodeSettings:
    changes: dict[str, Any] = {"market": setup.market.name, "setup": setup}
    sections: dict[str, dict[str, Any]] = {}
    for key, value in setup.settings.items():
        section, dot, name = key.partition(".")
        if dot:
            sections.setdefault(section, {})[name] = value
        else:
            changes[key] = value
    try:
        changes |= {name: replace(getattr(settings, name), **values) for name, values in sections.items()}
        return replace(settings, **changes)
    except ValueError as error:
        source = f"the card of {settings.policy} does not fit this node's settings"
        raise ConfigError(f"{AS_TRAINED}: {source}: {error}; set that key yourself") from None


def _stored_market(settings: NodeSettings, default: str, *, recalls_market: bool) -> str | None:
    """Return the market of the folder's network, card or last run. Only a ledger binds a new invite-only network to the last."""
    folder, is_public = Path(settings.data_dir), settings.members.address is not None
    if os.access(folder / NETWORK_FILE, os.F_OK):
        return str(folder / TERMS_FILE)
    has_key, has_ledger = os.access(folder / "node.key", os.F_OK), os.access(folder / "ledger.key", os.F_OK)
    is_before_quotes = has_key and not os.access(folder / QUOTES_MARK, os.F_OK)
    if has_key and not is_before_quotes and os.access(folder / TRAINED_TERMS_FILE, os.F_OK):
        return str(folder / TRAINED_TERMS_FILE)
    last = _last_market(folder, default)
    usual = "wwwserve" if is_before_quotes else default
    uses_own_ledger = has_ledger and not (settings.join or settings.ledger.url)
    if not (recalls_market or (uses_own_ledger and _market_of_genesis(folder, usual) != usual)):
        return usual if has_ledger or is_before_quotes else None
    if last and (has_ledger or is_before_quotes or (last != default and not is_public)):
        try:
            terms = read_terms(last)
        except ConfigError as error:
            text = f"market: {folder} last ran with market={last}, which cannot be read ({error}); restore it, or set `market`"
            if uses_own_ledger and _market_of_genesis(folder, usual) != usual:
                raise ConfigError(text) from None
            warn_once(text)
        else:
            opens_ledger = uses_own_ledger and not is_pool(terms)
            was_guest = opens_ledger and last != usual and _market_of_genesis(folder, last) != last  # of another's ledger
            return usual if was_guest and _market_of_genesis(folder, usual) == usual else last
    if has_ledger:
        market = _market_of_genesis(folder, usual) or usual
        if market != usual:
            warn_once(f"market: using market={market}, whose terms the ledger in {folder} has; set `market` if it had another")
        return market
    return usual if is_before_quotes else None


def last_settings(folder: Path) -> dict[str, Any] | None:
    """Return the settings of the last run that differ from the defaults, by section; None if they cannot be read."""
    try:
        return {**json.loads((folder / DESCRIPTION_FILE).read_bytes())["settings"]}
    except (OSError, ValueError, LookupError, TypeError):
        return None


def _last_market(folder: Path, default: str) -> str | None:
    last = last_settings(folder)
    return None if last is None else last.get("market", default)


def _market_of_genesis(folder: Path, usual: str) -> str | None:
    """Return a shipped market with which the ledger opens, `usual` if possible. A writer would merge the log of a killed node."""
    from live_bridge.identity import KEY_BYTES, Identity
    from live_bridge.ledger.chain import ChainError, make_genesis, read_genesis, same_ledger

    try:
        with closing(sqlite3.connect(f"{(folder / 'ledger.sqlite').absolute().as_uri()}?mode=ro", uri=True)) as database:
            genesis = read_genesis(database.execute("SELECT body FROM journal WHERE place = 0").fetchone()[0])
    except (sqlite3.Error, ChainError, TypeError):  # opening the ledger reports it
        return usual
    for name in (usual, OPEN.market, ELASTIC.market, "wwwserve"):
        wanted = make_genesis(Identity(bytes(KEY_BYTES)), genesis.network, read_terms(name), 0.0, 1.0)
        with suppress(ChainError):
            same_ledger(genesis, wanted._replace(public=genesis.public, speed_micro=genesis.speed_micro))
            return name
    return None


def _market_of_ledger(folder: Path, stored: str | None, default: str) -> str | None:
    """Return the market to which a folder is bound. If that is not recorded, the ledger refuses other terms when it opens."""
    if os.access(folder / NETWORK_FILE, os.F_OK):
        return stored
    if not os.access(folder / "ledger.key", os.F_OK):
        return None
    return None if stored == default and _last_market(folder, default) != default else stored


class StoredTermsError(ConfigError):
    """A data folder has other terms than the card that its node is to follow."""


def _needs_stored_market(settings: NodeSettings, stored: str, training: Training, *, is_fleet: bool) -> bool:
    """Return False if a shipped market has the stored terms. A fleet runs in any market.

    errors   StoredTermsError
    """
    from live_bridge.ledger.chain import LEDGER_TERMS

    is_member = os.access(Path(settings.data_dir, NETWORK_FILE), os.F_OK)
    changed = training.market_difference(read_terms(stored), LEDGER_TERMS if is_member else ())
    if changed and not is_fleet:
        way_out = "use a new data_dir"
        if is_member:
            way_out = f"have the keeper run `live_bridge members amend {training.market_name or 'FILE.yaml'}`, {way_out}"
        raise StoredTermsError(
            f"{AS_TRAINED}: {settings.data_dir} keeps other terms than the training of {settings.policy}, which had {changed}; "
            f"{way_out}, or keep the stored terms with {shlex.quote(f'market={stored}')}"
        )
    return bool(is_member or changed or not training.market_name)


def _default_policy(settings: NodeSettings, terms: MarketConfig) -> str:
    """Return the policy of the first row that applies, or else that of conf/live/node.yaml."""
    rows = (
        (terms.payment and settings.capacity.miss_cost and terms.markups != PRICE_LEVELS, ELASTIC.policy),  # it sets no prices
        (terms.payment and settings.capacity.miss_cost and settings.capacity.target, OPEN.policy),
        (terms.payment and settings.capacity.miss_cost, OPEN.policy_without_target),
        (settings.may_release, settings.capacity.default_policy),
        (not terms.quote_peers, f"policies_trained/{DISPATCH.policy}"),
    )
    return next((policy for applies, policy in rows if applies), settings.policy)


def advised_policy(settings: NodeSettings, terms: MarketConfig) -> str:
    """Return the policy that the node would run if its owner had named none."""
    if settings.is_derived(MISS_COST):
        settings = replace(settings, capacity=replace(settings.capacity, miss_cost=None))
    settings = _with_setup(settings, _setup_of(settings, ("market",)))
    return _default_policy(replace(settings, policy=defaults()["policy"]), terms)


def _card_of(policy: str, *, is_required: bool) -> PolicyCard:
    try:
        card = PolicyCard.read(policy)
    except ConfigError:
        if is_required:
            raise
        card = PolicyCard(policy)  # loading the policy reports it
    return replace(card, price_check=_sets_prices)


def _sets_prices(policy: str) -> bool:
    name = split_quote(policy)[0]
    if CLASS.fullmatch(name):
        with suppress(ConfigError):  # loading the policy reports it, and other commands do not need the class
            return getattr(import_user_code("policy", name), "observation_version", None) == OPEN_VERSION
    return sets_prices(policy)
