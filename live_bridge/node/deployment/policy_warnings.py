"""Says where a policy does not suit its node. Each warning names a way out that works in the node's market."""

import math
import shlex
from collections.abc import Iterator

from live_bridge.config import ELASTIC_POLICY, is_pool
from live_bridge.ledger.chain import LEDGER_TERMS
from live_bridge.node_plan import NodePlan, Role
from wwwserve.agents.policies.policy import LoadedPolicy, card_of
from wwwserve.agents.policies.registry import CLASS, FORMULA, split_quote
from wwwserve.agents.policies.serving_setup import MISS_COST, default_miss_cost
from wwwserve.agents.policies.training_terms import Training, advice_in, training_in, training_of
from wwwserve.market.autoscaler.demand import TARGET_ATTAINMENT
from wwwserve.market.market_config import OPEN_VERSION, MarketConfig
from wwwserve.market.observation import FLEET_VERSION
from wwwserve.market.quote_function import Kind


def policy_warnings(policy: LoadedPolicy, settings: NodePlan, terms: MarketConfig) -> Iterator[str]:
    capacity = settings.capacity
    if settings.may_release and getattr(policy.policy, "observation_version", 2) < 3:
        yield f"{policy.name} never releases an engine; use {settings.default_policy}"
    if policy.observation_version == FLEET_VERSION and not capacity.target:
        key = "miss_cost" if capacity.miss_cost else "miss_worth_s"
        yield f"{policy.name} releases no engine without a target; remove capacity.{key}"
    if terms.payment and _lacks_provider_role(policy, settings):
        yield (
            f"{policy.name} does not run as a provider, so it does not count on the GPUs of its peers; "
            f"{'remove capacity.miss_worth_s, and ' if capacity.miss_worth_s else ''}"
            f"set capacity.miss_cost={default_miss_cost(terms):g} "
            f"capacity.target_attainment={capacity.target or TARGET_ATTAINMENT:g} capacity.min_running=0"
        )
    is_provider_class = MISS_COST in settings.derived and CLASS.fullmatch(split_quote(settings.policy)[0])
    if is_provider_class and "capacity.min_running" in settings.derived and capacity.min_running == 0 and settings.may_release:
        yield (
            f"{policy.name} runs as a provider, so it may release this node's only engine; "
            "set capacity.min_running=1 to keep that running, or 0 to allow it"
        )
    if difference := difference_from_training(policy, settings):
        yield difference
    if policy.quote.kind is Kind.USER and not terms.quote_peers:
        yield (
            f"the quote function of {policy.name} is unused, since the market has no quotes; leave it out, or use another market"
        )


def _lacks_provider_role(policy: LoadedPolicy, settings: NodePlan) -> bool:
    """Whether a rule or class that sets prices or releases its GPU is no provider. For a trained policy, its card decides."""
    if settings.role is Role.PROVIDER or card_of(policy.policy):
        return False
    return policy.observation_version == OPEN_VERSION or (policy.observation_version == 3 and settings.may_release)


def difference_from_training(policy: LoadedPolicy, settings: NodePlan) -> str:
    """Say where a node departs from the terms or the advice on the card of its policy; empty if it does not."""
    return ". ".join(filter(None, (_difference_from_terms(policy, settings), _difference_from_advice(policy, settings))))


def _difference_from_advice(policy: LoadedPolicy, settings: NodePlan) -> str:
    advice, capacity = advice_in(card_of(policy.policy)), settings.capacity
    if advice is None:
        return ""
    if advice.other_policy:
        way_out = f"set policy={settings.default_policy}"
        if settings.terms.payment and settings.reserve_target:
            way_out = f"set policy={advice.other_policy} capacity.reserve={advice.reserve}"
        return f"{policy.name} did not pass the validation of its fine-tuning, so its card advises another policy; {way_out}"
    if settings.reserve_target and capacity.reserve_name != advice.reserve:
        way_out = f"set capacity.reserve={advice.reserve}"
        return f"{policy.name} runs under the reserve {capacity.reserve_name}, against the advice on its card; {way_out}"
    return ""


def _training_to_match(name: str, training: Training | None, settings: NodePlan, terms: MarketConfig) -> Training | None:
    """One operator's machines are exempt: a policy runs their fleet in any market, and routes in a pool as it does for credit."""
    runs_fleet = settings.capacity.miss_worth_s or name.removesuffix(f"+{FORMULA}") == ELASTIC_POLICY
    if training is None or (runs_fleet if training.is_elastic else is_pool(terms) or terms.payment):
        return None
    return training


def _changed_terms(training: Training, settings: NodePlan, terms: MarketConfig) -> str:
    return training.market_difference(terms, LEDGER_TERMS if settings.is_invite_only or terms.payment else ())


def _difference_from_terms(policy: LoadedPolicy, settings: NodePlan) -> str:
    """Say where a node's terms differ from those on the card of its policy, and how to match them; empty if they agree."""
    terms, capacity = settings.terms, settings.capacity
    training = _training_to_match(policy.name, training_in(card_of(policy.policy)), settings, terms)
    if training is None:
        return ""
    notes = []
    if changed := _changed_terms(training, settings, terms):
        notes.append(f"{changed}; {_ways_out_of_other_terms(settings, terms, training.market_name)}")
    elif terms.payment and settings.role is Role.PROVIDER:  # its policy sees only ratios, and need not release anything
        return ""
    elif training.is_elastic:
        miss_cost, interval_s = training.weights.miss_cost, training.env.get("decision_interval_s", settings.decision_interval_s)
        if not math.isclose(capacity.miss_cost or 0.0, miss_cost):
            notes.append(f"misses that cost {miss_cost:g} each; set capacity.miss_cost={miss_cost:g}")
        if not settings.may_release:
            notes.append("an engine that it can release; set engine.release, and how to start and stop it")
        if interval_s != settings.decision_interval_s:
            notes.append(f"a decision every {interval_s} s; set decision_interval_s={interval_s}")
    return f"{policy.name} meets other terms than in its training, which had {'; and '.join(notes)}" if notes else ""


def _ways_out_of_other_terms(settings: NodePlan, terms: MarketConfig, trained_in: str | None) -> str:
    """Name another policy only if it has no such warning itself."""
    advised = settings.default_policy
    training = _training_to_match(advised, training_of(advised), settings, terms)
    here = f"use {advised}"
    if training and _changed_terms(training, settings, terms):
        here = f"train a policy with market={shlex.quote(settings.market)}"
    market = trained_in or "FILE.yaml"
    move = f"set market={market}, with a new data_dir if peers have used this one"
    if settings.is_invite_only:
        move = f"have the keeper run `live_bridge members amend {market}`"
    return f"{here}, or {move}" + ("" if trained_in else ", where the file has the values of config.market on its card")
