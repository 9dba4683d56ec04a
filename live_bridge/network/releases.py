"""Remembers which members can read lines of credit and settlements, so that one that is offline does not block them."""

from contextlib import suppress
from pathlib import Path

from live_bridge.network.roster import Roster
from live_bridge.private_files import WriteError, write_private

FILE = "member-releases"


class MemberReleases:
    def __init__(self, data_dir: Path, me: str) -> None:
        self._path = data_dir / FILE
        self._current = {me}
        with suppress(OSError, ValueError):  # each handshake restores its part
            self._current.update(self._path.read_text(encoding="ascii").split())

    def record(self, member: str, knows_settlements: bool) -> None:
        if knows_settlements != self.is_current(member):
            self._current ^= {member}
            with suppress(WriteError):
                write_private(self._path, "\n".join(sorted(self._current)))

    def is_current(self, member: str) -> bool:
        return member in self._current

    def obstacle(self, roster: Roster) -> str:
        """Name the members whose copy of the ledger, audit and statement such an entry would break; empty if there are none."""
        names = ", ".join(roster.label(member) for member in roster.members if not self.is_current(member))
        return names and (
            f"nothing was written: lines and settlements need a release after 0.7.0 on every member, and the keeper has seen "
            f"none on {names}; upgrade and start each, or remove it with `live_bridge members remove`"
        )
