"""Loads all that a node's settings name, without putting it in force. A start, a reload and `doctor` share this code."""

from contextlib import suppress
from dataclasses import asdict, dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any

from live_bridge.config import TERMS_FILE, defaults
from live_bridge.errors import UserError
from live_bridge.node.deployment.policy_warnings import policy_warnings
from live_bridge.node.deployment.user_code import read_sources
from live_bridge.node.deployment.version import Version, policy_version, reserve_version
from live_bridge.node_plan import NodePlan, Role
from live_bridge.peers.gossip import load_known_peers
from live_bridge.scheduler.policy_runner import load_policy, standby_for
from live_bridge.scheduler.user_quote import import_payment_rule
from wwwserve.agents.policies.handover import Standby, why_no_handover
from wwwserve.agents.policies.input_drift import why_outside_alone
from wwwserve.agents.policies.policy import LoadedPolicy, card_of
from wwwserve.agents.policies.serving_setup import AS_TRAINED
from wwwserve.market.market_config import PAYMENT_RULES, MarketConfig
from wwwserve.market.quote_function import Kind, UserQuote
from wwwserve.reserve_model import ReserveModel


@dataclass(frozen=True)
class Deployment:
    settings: NodePlan
    terms: MarketConfig
    policy: LoadedPolicy
    payment_rule: UserQuote | None  # None = a built-in one
    policy_version: Version
    reserve_version: Version | None  # None = no trained reserve applies
    warnings: list[str]
    sources: dict[Path, bytes]  # the operator's code, as it was loaded
    reserve: ReserveModel | None = None  # the weights that `reserve_version` names
    standby: Standby | None = None  # None = the policy never hands over
    lone_warning: str = ""  # true while no peer is there; it is among `warnings` if the settings expect none
    tls_digests: dict[str, bytes] = field(default_factory=dict)  # of the files that only a start loads, by full key

    @property
    def quote_ranks_own_engines(self) -> bool:
        """Weights that were learned among peers do not. A fleet keeps the shared weights that it is simulated with."""
        match card_of(self.policy.policy):
            case {"config": {"env": {"front_door": dict()}}}:
                return True
        return self.settings.role is Role.FLEET and self.policy.quote.kind is not Kind.BY_TIER

    def has_policy_of(self, other: Deployment) -> bool:
        return (self.policy_version, self.settings.role) == (other.policy_version, other.settings.role)

    def report(self) -> dict[str, Any]:
        """Return its part of GET /status."""
        return {
            "policy_version": asdict(self.policy_version),
            "reserve_version": asdict(self.reserve_version) if self.reserve_version else None,
            "policy_role": self.settings.role.value,
            "policy_warnings": self.warnings,
            "decision_interval_s": self.settings.decision_interval_s,
        }

    def log_fields(self) -> dict[str, str]:
        fields: dict[str, str | None] = {"role": self.settings.role.value}
        for kind, version in (("policy", self.policy_version), ("reserve", self.reserve_version)):
            if version:
                fields[kind] = version.name
                fields |= {
                    f"{kind}_{key}": getattr(version, key) for key in ("checksum", "card_checksum", "code_checksum", "run", "wandb")
                }
        return {key: value for key, value in fields.items() if value}


def load_deployment(settings: NodePlan, seed: int) -> Deployment:
    """Raise a ConfigError or a UserError if a node could not run with these files."""
    terms = settings.terms
    settings.trade.check(terms)
    policy = load_policy(settings.policy, settings.decision_interval_s, seed)
    policy.adapt(terms if settings.trades else terms.without_payment())
    reserve = settings.capacity.load_reserve() if settings.reserve_target else None
    warnings = [*policy_warnings(policy, settings, terms)]
    is_asked_for = settings.capacity.as_trained and AS_TRAINED not in settings.derived
    if is_asked_for and (obstacle := _why_never_handed_over(policy, settings, terms)):
        warnings.append(f"{policy.name} never hands over outside its training, since {obstacle}")
    standby = standby_for(policy, terms) if settings.capacity.as_trained and settings.reserve_target else None
    lone_warning = ""
    has_one_engine = len(settings.per_engine()) <= 1  # own engines are each other's peers
    if standby and has_one_engine and (reason := why_outside_alone(card_of(policy.policy))):
        lone_warning = (
            f"unless a peer joins, {policy.name} hands over to the default provider for good after about 8 minutes of traffic: "
            f"{reason}; join a network, or try it among peers with `live_bridge up`"
        )
        if _is_alone(settings):
            warnings.append(lone_warning)
    return Deployment(
        settings=settings,
        terms=terms,
        policy=policy,
        policy_version=policy_version(policy, settings.policy),
        reserve_version=reserve_version(reserve) if reserve else None,
        payment_rule=_payment_rule(settings, terms),
        warnings=warnings,
        sources=read_sources(),
        reserve=reserve,
        standby=standby,
        lone_warning=lone_warning,
        tls_digests=_tls_digests(settings),
    )


def _tls_digests(settings: NodePlan) -> dict[str, bytes]:
    digests = {}
    for key, file in asdict(settings.tls).items():
        if file:
            with suppress(OSError):  # a start reports it, and to a reload it is a change
                digests[f"tls.{key}"] = sha256(Path(file).read_bytes()).digest()
    return digests


def _is_alone(settings: NodePlan) -> bool:
    """Whether the node joins nobody, has met nobody, and is not set up for others to join."""
    is_prepared = settings.peers.allowed_networks != defaults()["peers"]["allowed_networks"]
    return settings.is_closed_to_peers or not (settings.expects_peers or is_prepared or load_known_peers(Path(settings.data_dir)))


def _why_never_handed_over(policy: LoadedPolicy, settings: NodePlan, terms: MarketConfig) -> str | None:
    if obstacle := why_no_handover(policy.policy, terms):
        return obstacle
    if not settings.reserve_target:
        return "the node is no provider with a target; set capacity.miss_cost and capacity.target_attainment"
    return None


def _payment_rule(settings: NodePlan, terms: MarketConfig) -> UserQuote | None:
    """Import a user's rule, but never because a keeper's terms alone name it."""
    if not terms.payment or terms.payment in PAYMENT_RULES:
        return None
    agreed = Path(settings.data_dir, TERMS_FILE)
    if settings.is_invite_only and settings.market == str(agreed):
        raise UserError(
            f"market: the network's payment rule is the Python function {terms.payment}, which this node runs only if you "
            f"name it; read its code, copy {agreed}, and set `market` to the copy"
        )
    return import_payment_rule(terms.payment)
