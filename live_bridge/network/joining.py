"""Founds an invite-only network or joins one. A refused token creates nothing."""

import asyncio
import logging
import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import yaml

from live_bridge.config import LEFT_FILE, NETWORK_FILE, TERMS_FILE, is_pool, load_terms
from live_bridge.errors import SettingsError, UserError
from live_bridge.identity import KEY_BYTES, Identity, load
from live_bridge.ledger.chain import ChainError
from live_bridge.ledger.credit import default_line
from live_bridge.ledger.local import open_ledger
from live_bridge.ledger.own_ledger import KEY
from live_bridge.ledger.rate import own_rate
from live_bridge.ledger.replacement import make_way_for_settings
from live_bridge.ledger.store import StoreError
from live_bridge.network import handshake
from live_bridge.network.invites import ASK_AGAIN, Token, digest
from live_bridge.network.leaving import archive_network, has_left
from live_bridge.network.mesh import locate
from live_bridge.network.retry import MAX_BACKOFF_S
from live_bridge.network.roster import NEWER_TERMS, DefaultLine, Grant, Member, Roster
from live_bridge.node.factory import ledger_error, prepare_data_dir
from live_bridge.node_plan import NodePlan
from live_bridge.observability.faults import NetworkProblems
from live_bridge.peers.client import AddressError, parse
from live_bridge.private_files import write_private
from wwwserve.conf import ConfigError, read_yaml
from wwwserve.games import OPEN
from wwwserve.market.market_config import MICRO, MarketConfig

_LOG = logging.getLogger(__name__)
_DRAFT_KEY = "joining.key"


class JoinError(UserError):
    """A well-formed token has not been redeemed."""


class _NotJoinedError(JoinError):
    """The keeper has certainly not admitted this node."""


class TokenRefusedError(_NotJoinedError):
    """The keeper has answered, and does not accept the token."""


@dataclass
class PendingJoin:
    """An invite that could not be redeemed before the node started."""

    settings: NodePlan
    error: JoinError
    check_settings: Callable[[], object]  # raises if the node would not start with the network's terms

    async def complete(self, problems: NetworkProblems, *, is_member: bool) -> bool:
        """Retry while that can help; return whether the node has joined, and can start as a member."""
        while not isinstance(self.error, TokenRefusedError):
            problems.record("join", f"{self.error} (the node serves its own users, and keeps trying)", is_warning=is_member)
            await asyncio.sleep(MAX_BACKOFF_S)
            try:
                await enrol(self.settings)
                await asyncio.to_thread(self.check_settings)
            except JoinError as error:
                self.error = error
            except (UserError, ConfigError, OSError) as error:
                self.error = TokenRefusedError(str(error))
            else:
                problems.clear("join")
                return True
        problems.clear("join")
        problems.record(
            "invite", f"{self.error}; then restart the node, which serves its own users meanwhile", is_warning=is_member
        )
        return False


async def try_enrol(settings: NodePlan) -> JoinError | None:
    """As `enrol`, but return an error with which the node can run alone. A token that is wrong at the first start is a mistake."""
    folder = Path(settings.data_dir)
    try:
        await enrol(settings)
    except JoinError as error:
        if not (folder / "node.key").exists():
            if isinstance(error, TokenRefusedError):
                raise UserError(f"{error}, or start without --join to run alone") from None
            prepare_data_dir(settings, folder)
            with suppress(FileNotFoundError):  # the keeper may have admitted this key already
                (folder / _DRAFT_KEY).replace(folder / "node.key")
        return error
    return None


def restore_agreed_settings(folder: Path) -> None:
    """Write a member's settings from its roster, if they are amended or damaged. The node reports a damaged roster."""
    if not os.access(folder / NETWORK_FILE, os.F_OK):
        return
    with suppress(UserError):
        _write_agreed_settings(folder, Roster.load(folder))


def _write_agreed_settings(folder: Path, roster: Roster) -> None:
    files = {TERMS_FILE: roster.terms, NETWORK_FILE: {"network": roster.network, "time_scale": roster.time_scale}}
    for name, values in files.items():
        with suppress(ConfigError):
            if read_yaml(folder / name) == values:
                continue
        write_private(folder / name, yaml.safe_dump(values))


def check_agreed_settings(settings: NodePlan, terms: MarketConfig, roster: Roster, *, is_keeper: bool = False) -> None:
    """A member's `market` may have been right until the keeper amended it, so that is no SettingsError."""
    agreed = [(key, getattr(settings, key), getattr(roster, key)) for key in ("network", "time_scale")]
    agreed += [(f"market: {key}", getattr(terms, key, None), value) for key, value in ({"standby": 0} | roster.terms).items()]
    for key, ours, theirs in agreed:
        if ours != theirs:
            kind = UserError if key.startswith("market") and not is_keeper else SettingsError
            raise kind(f"{key} must be {theirs} in the network of {settings.data_dir}, got {ours}; leave the setting out")


def entry_of(settings: NodePlan, former: Member | None = None) -> Member:
    """Return this node's entry for the roster; what the settings leave out stays as it was."""
    former = former or Member(name="", address="")
    name = "".join(filter(str.isprintable, settings.name or former.name))[:64]
    return Member(name=name, address=settings.members.address or former.address)


async def enrol(settings: NodePlan) -> None:
    """Make the data folder that of a member, unless it is one already.

    errors   UserError
    """
    folder = Path(settings.data_dir)
    _check(settings, folder)
    key, used = folder / "node.key", folder / "invited"
    is_member = (folder / NETWORK_FILE).exists()
    token = Token.decode(settings.join[0]) if settings.join else None
    if is_member and (token is None or (used.exists() and used.read_bytes() == digest(token.secret).encode())):
        restore_agreed_settings(folder)
        return
    if token is None:
        await _check_own_ledger(settings)
    known = Roster.load(folder) if is_member else None
    if known and token and token.founder != known.founder and not has_left(folder):
        raise TokenRefusedError(
            f"join: the token is for another network than the one that {folder} belongs to; "
            "run `live_bridge members leave` first, or use another --data-dir"
        )
    # The key is stored before the token is used: if the join breaks off, only this key may show the token again.
    draft = key if key.exists() else folder / _DRAFT_KEY
    created = [path for path in (draft, *draft.parents) if not path.exists()]
    if created:
        folder.mkdir(0o700, parents=True, exist_ok=True)
        write_private(draft, os.urandom(KEY_BYTES).hex() + "\n")
    try:
        roster = await _redeem(token, load(draft), settings) if token else _found(load(draft), settings)
    except _NotJoinedError:
        with suppress(OSError):  # another node may use a parent folder by now
            for path in created:
                (path.unlink if path == draft else path.rmdir)()
        raise
    prepare_data_dir(settings, folder)
    draft.replace(key)
    if known and known.founder != roster.founder:
        _LOG.warning("the books and the ledger of the former network are now in %s", archive_network(folder, known))
    roster.save(folder)
    _write_agreed_settings(folder, roster)
    (folder / LEFT_FILE).unlink(missing_ok=True)
    if token:  # the same command starts the node again
        write_private(used, digest(token.secret))


def _check(settings: NodePlan, folder: Path) -> None:
    """Find what would stop the node before it uses up its invite."""
    for key in ("address", "listen"):
        if (address := getattr(settings.members, key)) is not None:
            try:
                parsed = parse(f"https://{address}")
            except AddressError:
                parsed = None
            if parsed is None or not address.endswith(f":{parsed.port}"):
                raise UserError(f"members.{key}: must be HOST:PORT in lower case, such as gpu.example.org:9443, got {address!r}")
            if key == "address" and parsed.host in {"0.0.0.0", "::"}:  # noqa: S104 - this address is rejected
                raise UserError(f"members.address: must be where other members reach this host, got {address}; name the host")
    if not settings.join and not (folder / NETWORK_FILE).exists():
        settings.trade.check(load_terms(settings.market))
    if settings.ledger.url or settings.ledger.storage == "memory":
        rule = "ledger.url: must be null" if settings.ledger.url else "ledger.storage: must not be memory"
        raise UserError(f"{rule} in an invite-only network, whose keeper stores the ledger; leave the setting out")
    nearest = next(path for path in (folder, *folder.absolute().parents) if os.access(path, os.F_OK))
    if not nearest.is_dir() or not (os.access(nearest, os.W_OK | os.X_OK) or os.access(folder / NETWORK_FILE, os.R_OK)):
        raise UserError(f"data_dir: {folder}: cannot be written; name another folder")


async def _check_own_ledger(settings: NodePlan) -> None:
    """A network that is founded on other terms than the ledger in its folder could never start."""
    if is_pool(load_terms(settings.market)):
        return
    make_way_for_settings(settings)
    if Path(settings.data_dir, KEY).exists():
        try:
            ledger = await open_ledger(settings, time.time, lambda _: None)
        except (StoreError, ChainError) as error:
            raise ledger_error(error) from None
        await ledger.close()


def roster_terms(terms: MarketConfig) -> dict[str, Any]:
    return {key: value for key, value in asdict(terms).items() if (key, value) not in NEWER_TERMS.items()}


def allows_vouchers(terms: MarketConfig) -> bool:
    """A duel is settled on the escrows of its two answers."""
    return not (terms.duel_rate or is_pool(terms))


def _default_line(founder: Identity, settings: NodePlan) -> DefaultLine | None:
    """Follow the founder's rent, unless it states none, credits pay no rent in its market, or that has its own initial credit."""
    initial_credit = settings.terms.initial_credit
    if not (settings.is_cost_stated and settings.terms.payment) or initial_credit != load_terms(OPEN.market).initial_credit:
        return None
    rent = sum(one.engine.cost_per_hour for one in settings.per_engine())
    line = round(default_line(initial_credit, rent, own_rate(settings, with_policy=False)))
    return DefaultLine.sign(founder, line * MICRO) if line > initial_credit else None


def _found(identity: Identity, settings: NodePlan) -> Roster:
    terms = settings.terms
    roster = Roster(
        network=settings.network,
        terms=roster_terms(terms),
        time_scale=settings.time_scale,
        members={identity.id: entry_of(settings)},
        grants=[Grant.sign(identity, "")],
        line=_default_line(identity, settings),
    )
    return roster.amended(identity, vouchers=roster.permit_vouchers(identity) if allows_vouchers(terms) else "")


async def _redeem(token: Token, identity: Identity, settings: NodePlan) -> Roster:
    hello = handshake.Hello(invite=(token.secret, entry_of(settings)))
    try:
        where = await locate(token.address, settings.peers.allowed_networks)
        connection, roster = await handshake.call(identity, token.keeper, hello, **where)
        await connection.close()
        return roster.check(token.founder)
    except handshake.RefusedError as error:
        is_temporary = "use the same token again" in str(error)
        raise (_NotJoinedError if is_temporary else TokenRefusedError)(f"join: {token.address}: {error}") from None
    except AddressError as error:
        raise _NotJoinedError(f"join: {token.address}: {error}") from None
    except handshake.WrongKeyError as error:
        raise TokenRefusedError(f"join: {token.address}: {error}, which issued the token; {ASK_AGAIN}") from None
    except handshake.FAILURES as error:
        reason = f"{str(error) or 'no answer in time'}; check that the inviting node runs and that its firewall opens this port"
        kind = _NotJoinedError if isinstance(error, ConnectionRefusedError) else JoinError
        raise kind(f"join: {token.address}: {reason}") from None
