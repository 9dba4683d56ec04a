"""Invite tokens, and the keeper's record of them, which holds only their hashes."""

import secrets
import struct
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Self

from pydantic import TypeAdapter

from live_bridge.errors import UserError
from live_bridge.network.roster import Roster
from live_bridge.private_files import WriteError, write_private

PREFIX = "wws1_"
ASK_AGAIN = "ask for a new one from `live_bridge invite`"
_FIELDS = struct.Struct(">20s20s16s")
_RECORDS = TypeAdapter(dict[str, tuple[float, str]])
"""Expiry (unix s) and the node that has used it, by the hash of an invite's secret."""
_REMEMBERED_S = 30 * 86_400
"""After its expiry, so that an error can name the cause."""


@dataclass(frozen=True)
class Token:
    founder: str
    keeper: str
    secret: str = field(repr=False)
    address: str

    def encode(self) -> str:
        raw = _FIELDS.pack(*map(bytes.fromhex, (self.founder, self.keeper, self.secret))) + self.address.encode()
        return PREFIX + urlsafe_b64encode(raw + zlib.crc32(raw).to_bytes(4)).decode().rstrip("=")

    @classmethod
    def decode(cls, text: str) -> Self:
        try:
            raw = urlsafe_b64decode(text.removeprefix(PREFIX) + "==")
            founder, keeper, secret = (part.hex() for part in _FIELDS.unpack_from(raw))
            if zlib.crc32(raw[:-4]).to_bytes(4) == raw[-4:]:
                return cls(founder, keeper, secret, raw[_FIELDS.size : -4].decode())
        except ValueError, struct.error:
            pass
        raise UserError("join: the token is truncated or mistyped; copy the whole line that `live_bridge invite` prints")


def digest(secret: str) -> str:
    return sha256(secret.encode()).hexdigest()


class Invites:
    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / "invites"
        try:
            self._records = _RECORDS.validate_json(self._path.read_bytes()) if self._path.exists() else {}
        except OSError, ValueError:
            raise UserError(f"{self._path}: cannot be read; delete it, which cancels all open invites") from None
        self._inherited = set(self._records)

    def cancel_inherited(self) -> None:
        """Forget the open invites of earlier runs: a restored record does not show that they were used."""
        self._records = {key: record for key, record in self._records.items() if record[1] or key not in self._inherited}
        self._save()

    def issue(self, roster: Roster, unix_s: float, valid_s: float) -> Token:
        token = Token(roster.founder, roster.keeper, secrets.token_hex(16), roster.members[roster.keeper].address)
        self._records = {key: record for key, record in self._records.items() if record[0] + _REMEMBERED_S > unix_s}
        self._record(token.secret, unix_s + valid_s, "")
        return token

    def user_of(self, secret: str) -> str:
        return self._records.get(digest(secret), (0.0, ""))[1]

    @contextmanager
    def redeeming(self, secret: str, node: str, unix_s: float) -> Iterator[None]:
        """Use an invite up, or raise UserError. It stays valid if it, or what the block writes, cannot be stored."""
        if digest(secret) not in self._records:
            raise UserError(f"the token is unknown to this network; {ASK_AGAIN}")
        expires_s, used_by = self._records[digest(secret)]
        if used_by:
            raise UserError(f"the token has already been used, by node {used_by[:8]}; {ASK_AGAIN}")
        if unix_s >= expires_s:
            raise UserError(f"the token has expired; {ASK_AGAIN}")
        try:
            self._record(secret, expires_s, node)
            yield
        except WriteError:
            self._record(secret, expires_s, "")  # in memory, even if this write fails too
            raise

    def _record(self, secret: str, expires_s: float, used_by: str) -> None:
        self._records[digest(secret)] = expires_s, used_by
        self._save()

    def _save(self) -> None:
        write_private(self._path, _RECORDS.dump_json(self._records).decode())
