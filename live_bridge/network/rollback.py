"""Recovers the changes of the roster that a keeper has lost by a restore. Its members still show them."""

from live_bridge.network.roster import Roster


class RosterHistory:
    def __init__(self, stored: Roster) -> None:
        self.base = stored
        """The latest known roster from before this run."""
        self._signatures: set[bytes] = set()  # of this run; decoded, since a peer can spell the same hex in many ways
        self._members: set[str] = set()  # at any time of this run

    def add(self, roster: Roster) -> None:
        self._signatures.add(bytes.fromhex(roster.signature))
        self._members.update(roster.members)

    def is_lost(self, shown: Roster, current: Roster) -> bool:
        """Return whether an earlier run of this keeper has signed `shown` after `base`.

        errors   ValueError if it is forged
        """
        if shown.version <= self.base.version or len(shown.grants) < len(self.base.grants):
            return False
        if bytes.fromhex(shown.signature) in self._signatures:
            return False
        shown.check(current.founder)
        is_same_chain = all(ours == theirs for ours, theirs in zip(current.grants, shown.grants, strict=False))
        grants_since = [*shown.grants[len(self.base.grants) - 1 :], *current.grants[len(self.base.grants) - 1 :]]
        return is_same_chain and all(one.keeper == current.keeper for one in grants_since)

    def merge(self, lost: Roster, current: Roster) -> Roster:
        """Return the changes of both since `base`, unsigned. A removal in either holds."""
        base = self.base
        changed = {key: member for key, member in current.members.items() if base.members.get(key) != member}
        removed = base.members.keys() - (lost.members.keys() & current.members.keys())
        removed |= self._members - current.members.keys()
        members = current.members | lost.members | changed
        merged = {
            "members": {key: member for key, member in members.items() if key not in removed},
            "terms": lost.terms if current.terms == base.terms else current.terms,
            "grants": max(lost.grants, current.grants, key=len),
            "version": max(lost.version, current.version),
            "vouchers": current.vouchers or lost.vouchers,
        }
        return current.model_copy(update=merged)
