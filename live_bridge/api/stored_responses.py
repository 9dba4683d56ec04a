"""Keeps a response that an engine stores private to the API key that made it. The engine itself knows only the node's key."""

import re
import sqlite3
import weakref
from collections import OrderedDict
from collections.abc import Iterable
from functools import cached_property
from hashlib import blake2b
from pathlib import Path
from typing import Any

from live_bridge.api.auth import ApiKey
from live_bridge.api.client_writer import ClientWriter
from live_bridge.engine.client import EngineClient
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import RESPONSES, BadRequestError, item_references, read_object
from live_bridge.execution.writers import Now, is_streamed
from live_bridge.http.server import Response
from live_bridge.http.types import Headers, Request
from wwwserve.errors import warn_once

OWNERS_FILE = "response_owners.sqlite"
MAX_IDS = 2_000_000
"""Of responses and their items. An older one is unknown to every key."""
MAX_UNSAVED_IDS = 50_000
"""Kept in memory while the file cannot be written."""
_SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
CREATE TABLE IF NOT EXISTS owners (id BLOB NOT NULL UNIQUE, owner BLOB NOT NULL);
"""
_MAY_HAVE_IDS = re.compile(rb'"(?:response|item)"\s*:')


def _digest(value: object) -> bytes:
    return blake2b(repr(value).encode(), digest_size=16).digest()


class ResponseOwners:
    """The key to which each id was first given. The file holds digests of both, and is created on first use."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / OWNERS_FILE
        self._unsaved: OrderedDict[bytes, bytes] = OrderedDict()

    @cached_property
    def _db(self) -> sqlite3.Connection:
        self._path.touch(0o600)
        db = sqlite3.connect(self._path, timeout=0.0, check_same_thread=False)
        try:
            db.executescript(_SCHEMA)
        except sqlite3.Error:
            db.close()
            raise
        weakref.finalize(self, db.close)
        return db

    def _owner(self, id_digest: bytes) -> bytes | None:
        try:
            row = self._db.execute("SELECT owner FROM owners WHERE id = ?", (id_digest,)).fetchone()
        except (OSError, sqlite3.Error) as error:
            self._warn(error)
            row = None
        return row[0] if row else self._unsaved.get(id_digest)

    def record(self, ids: Iterable[str], user: ApiKey) -> None:
        """Give the ids that have no owner to this key."""
        owner = _digest(user.digest)
        for id_digest in map(_digest, ids):
            if id_digest in self._unsaved:
                continue
            try:
                with self._db as db:
                    db.execute("INSERT OR IGNORE INTO owners VALUES (?, ?)", (id_digest, owner))
                    db.execute("DELETE FROM owners WHERE rowid <= (SELECT max(rowid) FROM owners) - ?", (MAX_IDS,))
            except (OSError, sqlite3.Error) as error:
                self._warn(error)
                self._unsaved[id_digest] = owner
                if len(self._unsaved) > MAX_UNSAVED_IDS:
                    self._unsaved.popitem(last=False)

    def _warn(self, error: Exception) -> None:
        advice = "make room on its disk, or delete it if it is damaged"
        warn_once(f"{self._path}: cannot be used: {error}; responses stored meanwhile are unknown after a restart; {advice}")

    def require(self, stored_id: object, user: ApiKey, kind: str = "Response") -> None:
        """Raise the same BadRequestError for the id of another key as for an unknown one."""
        if self._owner(_digest(stored_id)) != _digest(user.digest):
            raise BadRequestError(404, f"{kind} with id {stored_id!r:.200} not found.", "not_found")

    async def check(self, request: Request, user: ApiKey, engines: EngineClient) -> bool:
        """Return whether the body of a request refers to anything stored.

        errors   BadRequestError unless all of that is this key's
        """
        body = read_object(request.body)
        if former := body.get("previous_response_id"):
            self.require(former, user)
        items = item_references(body)
        for item in items:
            self.require(item, user, "Item")
        if request.path == RESPONSES and isinstance(chosen := body.get("request_id"), str):
            await self._reserve(chosen, user, engines)
        return bool(former or items)

    async def _reserve(self, response_id: str, user: ApiKey, engines: EngineClient) -> None:
        """A client of vLLM may choose the id of its response, which then replaces the one that has it."""
        if self._owner(_digest(response_id)) is None and await engines.find_holder(response_id) is None:
            self.record([response_id], user)
        if self._owner(_digest(response_id)) != _digest(user.digest):
            raise BadRequestError(400, f"request_id: must be unused, got {response_id!r:.200}; choose another, or leave it out")


class IdRecorder:
    """Gives the ids in one answer to its key. Call it before the client can learn them."""

    def __init__(self, owners: ResponseOwners, user: ApiKey) -> None:
        self._owners, self._user = owners, user
        self._line = bytearray()  # unfinished
        self._recorded: set[str] = set()

    def whole(self, headers: Headers, body: bytes) -> None:
        if is_streamed(headers):
            self.feed(body + b"\n")
        else:
            self._record(read_object(body))

    def feed(self, chunk: bytes) -> None:
        """Take a piece of a stream."""
        self._line += chunk
        if b"\n" not in chunk:
            return
        *lines, self._line = self._line.split(b"\n")
        for line in lines:
            if line.startswith(b"data:") and _MAY_HAVE_IDS.search(line):
                event = read_object(bytes(line[5:]))
                self._record(event.get("response") or event.get("item"))

    def _record(self, content: Any) -> None:
        """Take only the ids that the engine has made: it also echoes the client's, as in `metadata`."""
        output = content.get("output") if isinstance(content, dict) else None
        parts = [content, *(output if isinstance(output, list) else ())]
        ids = {part["id"] for part in parts if isinstance(part, dict) and isinstance(part.get("id"), str)}
        self._owners.record(ids - self._recorded, self._user)
        self._recorded |= ids


class RecordingWriter(ClientWriter):
    """Records the ids in an answer of an own engine. A peer could name any."""

    def __init__(self, response: Response, job: InFlightRequest, me: str, now: Now, recorder: IdRecorder) -> None:
        super().__init__(response, job, me, now)
        self._recorder = recorder

    def direct_response(self) -> None:
        """Every event passes `write`."""

    async def whole(self, status: int, headers: Headers, body: bytes) -> None:
        if status < 400 and not self._job.executor:
            self._recorder.whole(headers, body)
        await super().whole(status, headers, body)

    async def write(self, chunk: bytes) -> None:
        if not self._job.executor:
            self._recorder.feed(chunk)
        await super().write(chunk)
