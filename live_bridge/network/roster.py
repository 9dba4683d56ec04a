"""The signed list of a network's members. Its keeper, at first the founder, signs it and runs the ledger."""

from collections.abc import Collection, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Annotated, Any, Self

from pydantic import BaseModel, Field

from live_bridge.encoding import canonical_bytes
from live_bridge.errors import UserError
from live_bridge.identity import Identity, node_id, verify
from live_bridge.ledger.transactions import MAX_LINE_MICRO
from live_bridge.private_files import write_private
from live_bridge.tables import printable

FILE = "members"
MAX_MEMBERS = 256
"""Each pair of members keeps a link open."""
_ROSTER, _GRANT = "wwwserve/1/roster", "wwwserve/1/grant"
_VOUCHERS, _LINE = "wwwserve/1/vouchers-allowed", "wwwserve/1/default-line"
NEWER_TERMS = {
    "elastic": 0,
    "observation_version": 2,
    "payment": None,
    "miss_price": 2.0,
    "wait_for_start": 0,
    "price_levels": None,
    "markup_s": 70.0,
    "standby": 0,
}
"""Terms that nodes of earlier releases would refuse as unknown; a roster leaves them out while they have these defaults."""
_NO_NAMES: Mapping[str, str] = MappingProxyType({})
NodeId = Annotated[str, Field(pattern="^[0-9a-f]{40}$")]


class ForkError(ValueError):
    """Two rosters of one network disagree on who has succeeded whom."""


class Member(BaseModel, frozen=True):
    name: Annotated[str, Field(pattern=r"^\P{Cc}*$", max_length=64)]
    address: Annotated[str, Field(pattern=r"^[a-z0-9.:\[\]-]*$", max_length=192)]  # HOST:PORT; empty = reached through a relay


class Grant(BaseModel, frozen=True):
    """A keeper names its successor, or nobody. Either of them signs the next grant: if the successor does, it has taken over."""

    public: Annotated[str, Field(pattern="^[0-9a-f]*$")]  # another spelling of the same key would look like a fork
    successor: str
    signature: str  # also covers the signature of the previous grant

    @classmethod
    def sign(cls, keeper: Identity, successor: str, previous: str = "") -> Self:
        signature = keeper.sign(_GRANT, canonical_bytes(previous, successor)).hex()
        return cls(public=keeper.public.hex(), successor=successor, signature=signature)

    @property
    def keeper(self) -> str:
        return node_id(bytes.fromhex(self.public))


class DefaultLine(BaseModel, frozen=True):
    """The line of credit to which the keeper raises that of each new member."""

    micro: Annotated[int, Field(ge=0, le=MAX_LINE_MICRO)]
    signature: str  # the founder's

    @classmethod
    def sign(cls, founder: Identity, micro: int) -> Self:
        return cls(micro=micro, signature=founder.sign(_LINE, canonical_bytes(micro)).hex())


def _signed_term(value: float | str | list[float]) -> str:
    if isinstance(value, list):
        return " ".join(["list", *map(_signed_term, value)])
    return f"text {value}" if isinstance(value, str) else float(value).hex()


class Roster(BaseModel, frozen=True):
    network: str
    terms: dict[str, int | float | str | list[float]]
    time_scale: float
    members: Annotated[dict[NodeId, Member], Field(max_length=MAX_MEMBERS)]
    grants: Annotated[list[Grant], Field(min_length=1)]
    genesis: str = ""  # entry 0 of the ledger; a pool has none
    version: int = 0
    signature: str = ""
    vouchers: str = ""
    """A keeper's signature, once the network uses vouchers. `signature` omits it, since earlier releases do not pass it on."""
    line: DefaultLine | None = None  # likewise; None = members have the terms' initial credit

    @property
    def founder(self) -> str:
        """Identifies the network."""
        return self.grants[0].keeper

    @property
    def keeper(self) -> str:
        return self.grants[-1].keeper

    @property
    def successor(self) -> str:
        return self.grants[-1].successor

    def label(self, member: str, former: Mapping[str, str] = _NO_NAMES) -> str:
        name = self.members[member].name if member in self.members else printable(former.get(member, ""))
        return f"{name} ({member[:8]})" if name else member[:8]

    def find(self, name: str, ids: Collection[str], former: Mapping[str, str] = _NO_NAMES) -> list[str]:
        """Return those of `ids` that match an id's beginning, a label or a name. Names come last: members choose them.

        former   the names of removed members by id, which count only if no member has that name
        """
        matches = [key for key in ids if (len(name) >= 8 and key.startswith(name)) or name == self.label(key, former)]
        matches = matches or [key for key, member in self.members.items() if name and member.name == name and key in ids]
        return matches or [key for key in ids if name and former.get(key) == name and key not in self.members]

    def account(self, argument: str, name: str, accounts: Collection[str], former: Mapping[str, str]) -> str:
        """Resolve an argument of a command. A removed member keeps its account and its debt."""
        matches = self.find(name, accounts, former)
        if len(matches) != 1:
            raise UserError(
                f"command line: {argument} must match one account, got {name!r}, which matches {len(matches)}; "
                "use the id that `live_bridge ledger settle` shows"
            )
        return matches[0]

    def amended(self, keeper: Identity, successor: str | None = None, **changes: Any) -> Self:
        """Sign the next version."""
        if successor is not None:
            changes["grants"] = [*self.grants, Grant.sign(keeper, successor, self.grants[-1].signature)]
        roster = self.model_copy(update=changes | {"version": self.version + 1})
        return roster.model_copy(update={"signature": keeper.sign(_ROSTER, roster.signed_bytes()).hex()})

    def permit_vouchers(self, keeper: Identity) -> str:
        return keeper.sign(_VOUCHERS, canonical_bytes(self.grants[0].signature)).hex()

    def signed_bytes(self) -> bytes:
        terms = [part for key, value in self.terms.items() for part in (key, _signed_term(value))]
        members = [part for key, member in self.members.items() for part in (key, member.name, member.address)]
        head = self.network, self.time_scale.hex(), self.grants[-1].signature, self.genesis, self.version
        return canonical_bytes(*head, len(terms), *terms, *members)

    def check(self, founder: str) -> Self:
        """Raise ValueError unless a chain of signatures leads from `founder` to this roster."""
        entitled, previous = {founder}, ""
        for grant in self.grants:
            signed = _GRANT, canonical_bytes(previous, grant.successor), bytes.fromhex(grant.signature)
            if grant.keeper not in entitled or not verify(bytes.fromhex(grant.public), *signed):
                raise ValueError("the list of members belongs to another network")
            entitled, previous = {grant.keeper, grant.successor}, grant.signature
        if not verify(bytes.fromhex(self.grants[-1].public), _ROSTER, self.signed_bytes(), bytes.fromhex(self.signature)):
            raise ValueError("the list of members is not signed by its keeper")
        permit = _VOUCHERS, canonical_bytes(self.grants[0].signature), bytes.fromhex(self.vouchers)
        if self.vouchers and not any(verify(bytes.fromhex(grant.public), *permit) for grant in self.grants):
            raise ValueError("no keeper has permitted vouchers")
        founders_key = bytes.fromhex(self.grants[0].public)
        if self.line and not verify(founders_key, _LINE, canonical_bytes(self.line.micro), bytes.fromhex(self.line.signature)):
            raise ValueError("the default line of credit is not signed by the founder")
        return self

    def supersedes(self, known: Roster) -> bool:
        """Return whether this roster replaces a trusted one. After a takeover, no version of the former keeper does.

        errors   ValueError, ForkError
        """
        self.check(known.founder)
        if any(ours != theirs for ours, theirs in zip(known.grants, self.grants, strict=False)):
            raise ForkError(
                f"both {known.label(known.keeper)} and {known.label(self.keeper)} claim to keep the network; "
                "those who follow the wrong one must join again with an invite from the other"
            )
        return (len(self.grants), self.version, bool(self.vouchers)) > (len(known.grants), known.version, bool(known.vouchers))

    def save(self, data_dir: Path) -> None:
        write_private(data_dir / FILE, self.model_dump_json())

    @classmethod
    def load(cls, data_dir: Path) -> Self:
        try:
            roster = cls.model_validate_json((data_dir / FILE).read_bytes())
            return roster.check(roster.founder)
        except OSError, ValueError:
            raise UserError(f"{data_dir / FILE}: is missing or damaged; copy this file from any other member") from None
