"""Derives the scheduler's configuration and limits from a node's settings."""

from typing import Any

from live_bridge.config import NodeSettings, engine_profile
from live_bridge.scheduler.events import LimitsConfigured
from live_bridge.scheduler.requests import SchedulerConfig
from wwwserve.agents.policies.handover import was_trained_under_limits
from wwwserve.agents.policies.registry import folder_of, never_forwards, read_card
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.autoscaler.demand import FLOOR_HEADROOM
from wwwserve.market.autoscaler.reserve import HEADROOM
from wwwserve.market.autoscaler.reserve_state import AFTER_HANDOVER, OFF, ON
from wwwserve.market.market_config import MarketConfig
from wwwserve.reserve_model import FALLBACK, FALLBACK_HEADROOM, FORMULA


def scheduler_config(settings: NodeSettings, terms: MarketConfig, *, me: str, key: int, incarnation: int) -> SchedulerConfig:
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


def make_or_buy_of(settings: NodeSettings) -> tuple[int, str]:
    """Return when the make-or-buy limit applies where peers set prices, and why."""
    given, advised = settings.capacity.make_or_buy, settings.setup and settings.setup.make_or_buy
    if given is not None:
        source = f"the training of {settings.policy}" if settings.is_derived("capacity.make_or_buy") else "capacity.make_or_buy"
        return (ON, f"{source} turns it on") if given else (OFF, f"{source} turns it off")
    if not settings.reserve_target:
        return OFF, "the node is no provider with a target"
    if advised is None:
        return ON, "that is the default of a provider with a target"
    if advised:
        return ON, f"the card of {settings.policy} advises it"
    return AFTER_HANDOVER, f"the card of {settings.policy} advises against it while that policy decides"


def make_or_buy_report(settings: NodeSettings, terms: MarketConfig, *, is_handed_over: bool) -> dict[str, Any]:
    """Return its part of GET /status."""
    when, reason = make_or_buy_of(settings) if terms.payment else (OFF, "this market has fixed prices")
    if when == AFTER_HANDOVER and is_handed_over:
        return {"applies": True, "reason": "the default provider decides after a handover"}
    return {"applies": when == ON, "reason": reason}


def limits_for(settings: NodeSettings, at_start: NodeSettings | None = None) -> LimitsConfigured:
    """On a reload, admission control stays as in the settings `at_start`."""
    capacity = settings.capacity
    target = capacity.target if settings.may_release else 0.0
    folder = folder_of(settings.policy) if capacity.as_trained else None
    return LimitsConfigured(
        min_running=1 if capacity.min_running is None else capacity.min_running,
        min_attainment=capacity.min_attainment,
        all_on_s=capacity.all_on_s,
        max_starts_per_hour=capacity.max_starts_per_hour,
        is_dry_run=capacity.dry_run,
        target_attainment=target,
        floor_headroom=capacity.headroom or FLOOR_HEADROOM,
        is_provider=bool(capacity.miss_cost),
        protects_users=bool(target or capacity.target_attainment),
        admission=(at_start or settings).admission,
        reserve_target=settings.reserve_target,
        reserve_headroom=capacity.headroom or (FALLBACK_HEADROOM if capacity.reserve == FALLBACK else HEADROOM),
        own_tiers=[TIER_NAMES.index(settings.service_tier)] if settings.limits.reject_late else [],
        keeps_headroom=capacity.headroom is not None,
        never_forwards=never_forwards(settings.policy),
        make_or_buy=make_or_buy_of(settings)[0],
        as_trained=bool(capacity.as_trained) and not was_trained_under_limits(read_card(folder) if folder else {}),
        formula_inside=bool(capacity.as_trained) and capacity.reserve_name in (FORMULA, FALLBACK),
        checks_prices=capacity.check_prices,
    )
