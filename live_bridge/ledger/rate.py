"""A network's rate of credits to money. Its ledger signs the rate, and each node keeps a copy in its data folder."""

import math
from pathlib import Path
from typing import Annotated, Self

from pydantic import BaseModel, Field

from live_bridge.config import DerivedCapacity, NodeSettings, load_terms
from live_bridge.encoding import canonical_bytes
from live_bridge.errors import UserError
from live_bridge.identity import Identity, verify
from live_bridge.private_files import write_private
from live_bridge.training_terms import DEFAULT_RATE

FILE = "rate.json"
_DOMAIN = "wwwserve/1/rate"


class SignedRate(BaseModel, frozen=True):
    credits_per_unit: Annotated[float, Field(ge=1e-30, le=1e30)]  # of the currency of `cost_per_hour`
    signature: Annotated[str, Field(pattern="^[0-9a-f]{128}$")]

    @classmethod
    def sign(cls, ledger: Identity, credits_per_unit: float) -> Self:
        signature = ledger.sign(_DOMAIN, canonical_bytes(float(credits_per_unit).hex()))
        return cls(credits_per_unit=credits_per_unit, signature=signature.hex())

    def is_signed_by(self, public: bytes) -> bool:
        return verify(public, _DOMAIN, canonical_bytes(self.credits_per_unit.hex()), bytes.fromhex(self.signature))

    def save(self, data_dir: Path) -> None:
        write_private(data_dir / FILE, self.model_dump_json())

    @classmethod
    def load(cls, data_dir: Path) -> Self | None:
        try:
            return cls.model_validate_json((data_dir / FILE).read_bytes())
        except FileNotFoundError:
            return None
        except (OSError, ValueError):
            raise UserError(f"{data_dir / FILE}: is damaged; copy this file from any other member, or from a backup") from None


def implied_rates(settings: NodeSettings, *, with_policy: bool = True) -> dict[str, float]:
    """Return the rates that a node's settings imply, by their source, in order of precedence."""
    capacity, rates = settings.capacity, {}
    if settings.ledger.credits_per_unit:
        rates["ledger.credits_per_unit"] = settings.ledger.credits_per_unit
    is_derived = isinstance(capacity, DerivedCapacity)
    if capacity.miss_cost and (with_policy or not is_derived):
        source = f"the training of policy {settings.policy}" if is_derived else "capacity.miss_cost"
        rates[source] = max(load_terms(settings.market).miss_price, 1e-9) / capacity.miss_cost
    return rates


def own_rate(settings: NodeSettings, *, with_policy: bool) -> float:
    return next(iter(implied_rates(settings, with_policy=with_policy).values()), DEFAULT_RATE)


def rate_of_ledger(settings: NodeSettings, ledger: Identity, *, is_new: bool) -> SignedRate:
    """Return the stored rate, or set it. A ledger of 0.8.0 or older has none, and takes the one that its keeper has used."""
    data_dir = Path(settings.data_dir)
    if not is_new and (stored := SignedRate.load(data_dir)):
        if not stored.is_signed_by(ledger.public):
            raise UserError(f"{data_dir / FILE}: is not signed by this ledger; copy this file from a member, or from a backup")
        return stored
    rate = SignedRate.sign(ledger, own_rate(settings, with_policy=not is_new))
    rate.save(data_dir)
    return rate


def rate_conflicts(settings: NodeSettings, credits_per_unit: float) -> list[str]:
    """Describe each setting that implies another rate than the network's."""
    return [
        f"{source} implies {implied:g} credits per unit of currency, but asks, statements and settlements use the network's "
        f"rate of {credits_per_unit:g}; only the keeper changes that, with `live_bridge members amend --rate CREDITS`"
        for source, implied in implied_rates(settings).items()
        if not math.isclose(implied, credits_per_unit, rel_tol=1e-5)
    ]
