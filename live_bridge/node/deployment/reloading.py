"""Reads a running node's files again, and decides whether it can take them without a restart."""

from collections.abc import Callable

from live_bridge.config import engine_profile
from live_bridge.engine.monitor import engine_key
from live_bridge.errors import UserError
from live_bridge.node.deployment.loading import Deployment, load_deployment
from live_bridge.node.deployment.protections import in_force
from live_bridge.node_plan import NodePlan, needs_restart, reloaded_plan
from wwwserve.errors import warn_once


def reload_deployment(initial: Deployment, read_settings: Callable[[], NodePlan], seed: int) -> tuple[Deployment, list[str]]:
    """Return the new deployment, and the changed settings that it leaves out because they need a restart.

    errors   ConfigError, UserError, OSError
    """
    warn_once.cache_clear()
    fresh = read_settings()
    if fresh.terms != initial.terms:
        raise UserError(
            f"market: {fresh.market} has other terms than the node started with, and the policy's role depends on them; "
            "restart the node, or restore the market and reload"
        )
    settings = reloaded_plan(initial.settings, fresh)
    if late := ", ".join(sorted(in_force(fresh) - in_force(settings))):
        raise UserError(f"{late}: a running node cannot take on this protection; restart the node to apply it")
    for one in settings.per_engine():  # files that an engine needs
        engine_profile(one.engine)
        engine_key(one)
    deployment = load_deployment(settings, seed)
    rewritten = [key for key, digest in initial.tls_digests.items() if deployment.tls_digests.get(key) != digest]
    return deployment, [*filter(None, needs_restart(initial.settings, fresh).split(", ")), *rewritten]
