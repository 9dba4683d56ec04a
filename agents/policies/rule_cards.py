"""A rule as a policy folder: its card has the entry `rule` in place of a network. It names no code but our own rules."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from wwwserve.agents.baselines.built_in import ConstantPolicy
from wwwserve.agents.baselines.tuned import TUNABLE
from wwwserve.agents.policies.interface import Policy
from wwwserve.agents.policies.registry import CARD_FILE, CARD_VERSION, PolicyError, action_levels, find, quote_on
from wwwserve.market.action import ACTION_VERSION
from wwwserve.market.market_config import MarketConfig
from wwwserve.market.observation import NAMES_BY_VERSION

_MAX_SETTING = 1e9


def rule_card(name: str, settings: Mapping[str, float], terms: MarketConfig) -> dict[str, Any]:
    """Return what the card of a constant, or of one of TUNABLE, needs for a market with these terms."""
    version = terms.observation_version
    levels = {head: list(values) for head, values in action_levels(version, terms.markups).items()}
    return {
        "rule": {"name": name, **settings},
        "format": CARD_VERSION,
        "commit": None,
        "training": {"agent_steps": 0},
        "scores": {},
        "observation": {"version": version, "names": list(NAMES_BY_VERSION[version])},
        "action": {"version": ACTION_VERSION, "levels": levels},
    }


def rule_on(card: Mapping[str, Any], folder: Path) -> Policy:
    """Make the rule of a card. Like a network, it has the attributes `name`, `folder` and `card`.

    errors   PolicyError
    """
    name, place = folder.resolve().name, f"{folder / CARD_FILE}: rule"
    match card["rule"]:
        case {"name": str() as constant, **settings} if constant.startswith("constant:") and not settings:
            policy = ConstantPolicy(name, find(constant).levels or ())
        case {"name": str() as rule, **settings} if rule in TUNABLE:
            make, defaults = TUNABLE[rule]
            for key, value in settings.items():
                if key not in defaults:
                    raise PolicyError(f"{place}.{key} is no setting of {rule}; choose from {', '.join(defaults)}")
                if isinstance(value, bool) or not isinstance(value, int | float) or not 0 < value <= _MAX_SETTING:
                    raise PolicyError(
                        f"{place}.{key} must be a number in (0, {_MAX_SETTING:g}], got {value!r}; correct or remove it"
                    )
            policy = make(**{key: settings.get(key, default) for key, default in defaults.items()})
        case other:
            names = f"a constant such as constant:4-2-4, or one of {', '.join(TUNABLE)} with its settings"
            raise PolicyError(f"{place} must have the name of {names}, got {other!r}; correct it")
    vars(policy).update(name=name, folder=folder, card=card, lacks_market=quote_on(card).kind.has_weights)
    return policy
