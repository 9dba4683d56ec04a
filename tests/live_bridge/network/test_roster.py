"""Who may sign the list of members."""

import pytest

from live_bridge.identity import Identity
from live_bridge.network.roster import ForkError, Grant, Member, Roster

ANN, BOB, EVE = (Identity(bytes([k]) * 32) for k in range(3))
MEMBERS = {one.id: Member(name="", address="") for one in (ANN, BOB, EVE)}
FIRST = Roster(network="n", terms={"judges": 3}, time_scale=1, members=MEMBERS, grants=[Grant.sign(ANN, "")]).amended(ANN)
NAMED = FIRST.amended(ANN, successor=BOB.id)
TAKEN = NAMED.amended(BOB, successor="")


def test_a_takeover_convinces_a_member_that_missed_the_naming_and_outranks_the_former_keeper() -> None:
    assert TAKEN.supersedes(FIRST) and TAKEN.keeper == BOB.id
    assert not NAMED.amended(ANN).amended(ANN).supersedes(TAKEN)
    assert not FIRST.supersedes(FIRST.amended(ANN))


@pytest.mark.parametrize(
    "forged",
    [
        NAMED.amended(BOB),
        NAMED.amended(ANN, terms={"price_levels": [1, 2]}).model_copy(update={"terms": {"price_levels": [1, 3]}}),
        NAMED.amended(EVE, successor=""),
        NAMED.amended(EVE, grants=[Grant.sign(EVE, "")]),
        TAKEN.amended(ANN, successor=""),
        *(NAMED.model_copy(update=change) for change in ({"members": {}}, {"terms": {"judges": 1}}, {"version": 9})),
    ],
)
def test_only_the_keeper_signs_and_only_its_successor_replaces_it(forged: Roster) -> None:
    with pytest.raises(ValueError, match="list of members"):
        forged.supersedes(FIRST)


def test_a_takeover_by_a_dismissed_successor_is_a_fork() -> None:
    with pytest.raises(ForkError):
        TAKEN.supersedes(NAMED.amended(ANN, successor=EVE.id))


def test_a_member_is_found_by_the_label_that_commands_print() -> None:
    label = f"ann ({ANN.id[:8]})"
    roster = FIRST.amended(ANN, members={ANN.id: Member(name="ann", address=""), EVE.id: Member(name=label, address="")})
    assert roster.label(ANN.id) == label and roster.find(label, roster.members) == [ANN.id]
