"""Remembers which members can read lines of credit and settlements, so that one that is offline does not block them."""

from contextlib import suppress
from pathlib import Path

from live_bridge.network.roster import Roster
from live_bridge.private_files import WriteError, write_private

FILE = "member-releases"
_PAYOUTS, _VOUCHERS = "+payouts", "+vouchers"
"""After a member's id, in a further line of the file."""


class MemberReleases:
    def __init__(self, data_dir: Path, me: str) -> None:
        self._path = data_dir / FILE
        self._current = {me, me + _PAYOUTS, me + _VOUCHERS}
        with suppress(OSError, ValueError):  # each handshake restores its part
            self._current.update(self._path.read_text(encoding="ascii").split())

    def record(self, member: str, knows_settlements: bool, knows_payouts: bool = False, knows_vouchers: bool = False) -> None:
        lines = {member: knows_settlements, member + _PAYOUTS: knows_payouts, member + _VOUCHERS: knows_vouchers}
        if changed := {line for line, holds in lines.items() if holds != (line in self._current)}:
            self._current ^= changed
            with suppress(WriteError):
                write_private(self._path, "\n".join(sorted(self._current)))

    def is_current(self, member: str) -> bool:
        return member in self._current

    def knows_vouchers(self, member: str) -> bool:
        return member + _VOUCHERS in self._current

    def obstacle(self, roster: Roster) -> str:
        """Name the members whose copy of the ledger, audit and statement such an entry would break; empty if there are none."""
        return self._lacking(roster, "", "lines and settlements need a release after 0.7.0")

    def obstacle_to_payouts(self, roster: Roster) -> str:
        return self._lacking(roster, _PAYOUTS, "--payee and --rate need a release after 0.8.0")

    def _lacking(self, roster: Roster, suffix: str, rule: str) -> str:
        names = ", ".join(roster.label(member) for member in roster.members if member + suffix not in self._current)
        return names and (
            f"nothing was written: {rule} on every member, and the keeper has seen none on {names}; "
            "upgrade and start each, or remove it with `live_bridge members remove`"
        )
