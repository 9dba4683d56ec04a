"""Derives the scheduler's configuration and limits from a node's settings."""

from dataclasses import asdict
from typing import Any

from live_bridge.config import engine_profile
from live_bridge.node_plan import NodePlan
from live_bridge.node_plan import Role as NodeRole
from live_bridge.scheduler.events import LimitsConfigured
from live_bridge.scheduler.requests import SchedulerConfig
from wwwserve.agents.policies.registry import advice_of, folder_of, never_forwards, read_card
from wwwserve.limits import CardAdvice, ResolvedLimits, Role, resolve
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.autoscaler.demand import FLOOR_HEADROOM
from wwwserve.market.autoscaler.reserve_state import OFF, ON, WATCHES
from wwwserve.market.market_config import MarketConfig


def scheduler_config(settings: NodePlan, terms: MarketConfig, *, me: str, key: int, incarnation: int) -> SchedulerConfig:
    return SchedulerConfig(
        me=me,
        terms=terms,
        profile=engine_profile(settings.per_engine()[0].engine),
        slo_s=tuple(getattr(settings.slo_s, tier) or 0.0 for tier in TIER_NAMES),
        ttft_s=tuple(getattr(settings.ttft_s, tier) or 0.0 for tier in TIER_NAMES),
        tpot_s=tuple(getattr(settings.tpot_s, tier) or 0.0 for tier in TIER_NAMES),
        key=key,
        incarnation=incarnation,
        max_waiting=settings.limits.max_waiting,
    )


def _advice(settings: NodePlan) -> CardAdvice:
    folder = folder_of(settings.policy) if settings.capacity.as_trained else None
    return advice_of(read_card(folder) if folder else {})


def provider_limits(settings: NodePlan) -> ResolvedLimits:
    return resolve(vars(settings.capacity), _advice(settings), Role.PROVIDER if settings.reserve_target else Role.ROUTER)


def make_or_buy_reports(settings: NodePlan, terms: MarketConfig) -> list[dict[str, Any]]:
    """Return its part of GET /status, while the policy decides and after a handover."""
    state = provider_limits(settings).own.make_or_buy if terms.payment else OFF
    if not terms.payment:
        reason = "this market has fixed prices"
    elif settings.capacity.make_or_buy is not None:
        source = f"the training of {settings.policy}" if "capacity.make_or_buy" in settings.derived else "capacity.make_or_buy"
        reason = f"{source} turns it {'on' if state == ON else 'off'}"
    elif state == OFF:
        reason = "the node is no provider with a target"
    elif state == WATCHES:
        reason = f"the card of {settings.policy} advises against it while that policy decides"
    elif _advice(settings).make_or_buy:
        reason = f"the card of {settings.policy} advises it"
    else:
        reason = "that is the default of a provider with a target"
    own = {"applies": state == ON, "reason": reason}
    return [own, {"applies": True, "reason": "the default provider decides after a handover"} if state == WATCHES else own]


def limits_for(settings: NodePlan, at_start: NodePlan | None = None) -> LimitsConfigured:
    """On a reload, admission control stays as in the settings `at_start`."""
    capacity = settings.capacity
    target = capacity.target if settings.may_release else 0.0
    own, handed_over = provider_limits(settings)
    return LimitsConfigured(
        min_running=1 if capacity.min_running is None else capacity.min_running,
        min_attainment=capacity.min_attainment,
        all_on_s=capacity.all_on_s,
        max_starts_per_hour=capacity.max_starts_per_hour,
        is_dry_run=capacity.dry_run,
        target_attainment=target,
        floor_headroom=capacity.headroom or FLOOR_HEADROOM,
        is_provider=settings.role is NodeRole.PROVIDER,
        protects_users=bool(target or capacity.target_attainment),
        admission=(at_start or settings).admission,
        own_tiers=[TIER_NAMES.index(settings.service_tier)] if settings.limits.reject_late else [],
        never_forwards=never_forwards(settings.policy),
        own=asdict(own),
        handed_over=asdict(handed_over) if handed_over else None,
    )
