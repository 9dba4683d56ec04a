"""Founds an invite-only network or joins one, before the node starts. A refused token creates nothing."""

import os
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

import yaml

from live_bridge.config import NETWORK_FILE, TERMS_FILE, NodeSettings, is_pool, load_terms
from live_bridge.errors import UserError
from live_bridge.factory import prepare_data_dir
from live_bridge.former_names import NEWER_TERMS
from live_bridge.identity import KEY_BYTES, Identity, load
from live_bridge.network import handshake
from live_bridge.network.invites import ASK_AGAIN, Token, digest
from live_bridge.network.mesh import locate
from live_bridge.network.roster import Grant, Member, Roster
from live_bridge.peers.client import AddressError, parse
from live_bridge.private_files import write_private
from wwwserve.conf import read_yaml
from wwwserve.market.market_config import MarketConfig


class _NotJoinedError(UserError):
    """The keeper has certainly not admitted this node."""


def entry_of(settings: NodeSettings, former: Member | None = None) -> Member:
    """Return this node's entry for the roster; what the settings leave out stays as it was."""
    former = former or Member(name="", address="")
    name = "".join(filter(str.isprintable, settings.name or former.name))[:64]
    return Member(name=name, address=settings.members.address or former.address)


async def enrol(settings: NodeSettings) -> None:
    """Make the data folder that of a member, unless it is one already.

    errors   UserError
    """
    folder = Path(settings.data_dir)
    _check(settings, folder)
    key, used = folder / "node.key", folder / "invited"
    known = Roster.load(folder) if (folder / NETWORK_FILE).exists() else None
    token = Token.decode(settings.join[0]) if settings.join else None
    if known and (token is None or (used.exists() and used.read_text() == digest(token.secret))):
        if read_yaml(folder / TERMS_FILE) != known.terms:  # an amendment takes effect
            write_private(folder / TERMS_FILE, yaml.safe_dump(known.terms))
        return
    if known and token and token.founder != known.founder:
        raise UserError(f"join: the token is for another network than the one that {folder} belongs to; use another --data-dir")
    # The key is stored before the token is used: if the join breaks off, only this key may show the token again.
    draft = key if key.exists() else folder / "joining.key"
    created = [path for path in (draft, *draft.parents) if not path.exists()]
    if created:
        folder.mkdir(parents=True, exist_ok=True)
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
    roster.save(folder)
    write_private(folder / TERMS_FILE, yaml.safe_dump(roster.terms))
    write_private(folder / NETWORK_FILE, yaml.safe_dump({"network": roster.network, "time_scale": roster.time_scale}))
    if token:  # the same command starts the node again
        write_private(used, digest(token.secret))


def _check(settings: NodeSettings, folder: Path) -> None:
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
    if not nearest.is_dir() or not os.access(nearest, os.W_OK | os.X_OK):
        raise UserError(f"data_dir: {folder}: cannot be written; name another folder")


def roster_terms(terms: MarketConfig) -> dict[str, Any]:
    return {key: value for key, value in asdict(terms).items() if (key, value) not in NEWER_TERMS.items()}


def allows_vouchers(terms: MarketConfig) -> bool:
    """A duel is settled on the escrows of its two answers."""
    return not (terms.duel_rate or is_pool(terms))


def _found(identity: Identity, settings: NodeSettings) -> Roster:
    terms = load_terms(settings.market)
    roster = Roster(
        network=settings.network,
        terms=roster_terms(terms),
        time_scale=settings.time_scale,
        members={identity.id: entry_of(settings)},
        grants=[Grant.sign(identity, "")],
    )
    return roster.amended(identity, vouchers=roster.permit_vouchers(identity) if allows_vouchers(terms) else "")


async def _redeem(token: Token, identity: Identity, settings: NodeSettings) -> Roster:
    hello = handshake.Hello(invite=(token.secret, entry_of(settings)))
    try:
        where = await locate(token.address, settings.peers.allowed_networks)
        connection, roster = await handshake.call(identity, token.keeper, hello, **where)
        await connection.close()
        return roster.check(token.founder)
    except (handshake.RefusedError, AddressError) as error:
        raise _NotJoinedError(f"join: {token.address}: {error}") from None
    except handshake.WrongKeyError as error:
        raise _NotJoinedError(f"join: {token.address}: {error}, which issued the token; {ASK_AGAIN}") from None
    except handshake.FAILURES as error:
        reason = f"{str(error) or 'no answer in time'}; check that the inviting node runs and that its firewall opens this port"
        kind = _NotJoinedError if isinstance(error, ConnectionRefusedError) else UserError
        raise kind(f"join: {token.address}: {reason}") from None
