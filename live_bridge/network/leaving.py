"""What leaving a network does to a data folder. The key and the books stay, so an account keeps its balance and its debts."""

from contextlib import closing
from pathlib import Path
from tempfile import mkdtemp

from live_bridge.config import LEFT_FILE, NETWORK_FILE, TERMS_FILE
from live_bridge.errors import UserError
from live_bridge.ledger import own_ledger, rate
from live_bridge.ledger.chain import Genesis, genesis_entry, read_genesis
from live_bridge.ledger.copies import copy_path
from live_bridge.ledger.sqlite import copy_file, rename_ledger
from live_bridge.ledger.transactions import Settle
from live_bridge.network.roster import FILE, Roster
from live_bridge.private_files import write_private
from live_bridge.trade import books


def has_left(data_dir: Path) -> bool:
    return (data_dir / LEFT_FILE).exists()


def mark_as_left(data_dir: Path, roster: Roster, me: str) -> None:
    """Raise UserError if other members depend on this one."""
    if roster.keeper == me and len(roster.members) > 1:
        successor = roster.label(roster.successor) or "that member"
        first = "" if roster.successor else "run `live_bridge members successor NAME` here, and then "
        raise UserError(
            f"the keeper cannot leave while the network has other members; first {first}run "
            f"`live_bridge members takeover --force` on {successor} while this node runs, or remove all other members"
        )
    write_private(data_dir / LEFT_FILE, "")


def removal_advice(roster: Roster, me: str) -> str:
    if roster.keeper == me:
        return "it was the last member"
    return f"if the keeper {roster.label(roster.keeper)} still lists it, ask its owner to run `live_bridge members remove {me[:8]}`"


def archive_network(data_dir: Path, roster: Roster) -> Path:
    """Make room for another network; return a folder on which `statement` and `ledger settle` read the former one."""
    archive = Path(mkdtemp(prefix=f"network-{roster.founder[:8]}-", dir=data_dir))
    for name in (LEFT_FILE, "node.key", FILE, NETWORK_FILE, TERMS_FILE, rate.FILE):
        if (data_dir / name).exists():
            copy_file(data_dir / name, archive / name)
    books.backup(data_dir, archive)
    (data_dir / "invites").unlink(missing_ok=True)
    if roster.genesis:
        genesis = read_genesis(roster.genesis.encode())
        _defer_open_escrows(data_dir, genesis)
        copy = copy_path(data_dir, genesis)
        rename_ledger(copy, archive / own_ledger.FILE)
        if copy.name == own_ledger.FILE and (data_dir / own_ledger.KEY).exists():  # of a former keeper or successor
            (data_dir / own_ledger.KEY).rename(archive / own_ledger.KEY)
    return archive


def journal_id(genesis: Genesis) -> str:
    """Return the key of a ledger's settlements in the books."""
    return genesis_entry(genesis).digest.hex()[:16]


def _defer_open_escrows(data_dir: Path, genesis: Genesis) -> None:
    """Keep their settlements for a return to this ledger. Otherwise the next start would send them to another."""
    with closing(books.Books(data_dir)) as own:
        for hold_id, payee, _, held_micro, owed_micro in own.unsettled():
            terms = own.settlement(hold_id) or Settle(hold_id, min(owed_micro, held_micro - 1), 1, None)
            own.save_settlement(journal_id(genesis), payee, terms)
            own.close_purchase(hold_id, terms.amount_micro)
