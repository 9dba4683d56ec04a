"""The duels of a node's own requests, from the duplicate's first offer to the last vote."""

from live_bridge.scheduler import events as on
from live_bridge.scheduler.requests import RequestTable
from live_bridge.scheduler.tables import SELF, PeerTable
from wwwserve.market import protocol
from wwwserve.market.duel import ABSTAIN, FOR_A, FOR_B, PENDING
from wwwserve.market.queues import FREE

DUPLICATE_SUFFIX = ":copy"
"""Suffix of a duplicate's id; ids of requests never end with it."""
VERDICTS = {"A": FOR_A, "B": FOR_B, "abstain": ABSTAIN, "absent": PENDING}
NAMES = {vote: name for name, vote in VERDICTS.items()}


class Duels:
    def __init__(self, requests: RequestTable, peers: PeerTable) -> None:
        self.requests = requests
        self.world = requests.world
        self.node = self.world.node[SELF]
        self.peers = peers
        self.ids: dict[int, str] = {}  # the duelled request by duel slot

    def begin(self, duplicate: int) -> on.Command:
        """Return the first offer of a duplicate: the duel has the id of its request."""
        k = self.world.request[duplicate].duel
        duel = self.ids[k] = self.requests.ids[self.world.duel[k].request]
        self.requests.name(duplicate, duel + DUPLICATE_SUFFIX)
        self.requests.max_tokens[duplicate] = self.requests.max_tokens.get(self.requests.slots[duel], 0)
        self.requests.priced_prompts[duplicate] = self.requests.priced_prompts.get(self.requests.slots[duel], 0)
        return on.StartDuel(duel, duel + DUPLICATE_SUFFIX)

    def drop_duplicate(self, r: int) -> list[on.Command]:
        """Report that no peer accepts a duplicate: its slot is free again."""
        if self.world.request[r].state != FREE:
            return []
        duplicate = self.requests.ids.pop(r)
        del self.requests.slots[duplicate]
        self.requests.priced_prompts.pop(r, None)
        return [on.CancelDuplicate(duplicate), *self.cancel(r)]

    def request_vote(self, r: int, judge: str) -> on.Command:
        duel = self.ids[self.world.request[r].duel]
        self.requests.name(r, _vote_id(duel, judge))
        return on.RequestVote(duel, judge, self.world.request[r].held_micro)

    def vote(self, duel: str, judge: str, verdict: on.Verdict) -> list[on.Command]:
        """Count a judge's vote; the last one ends the duel."""
        w = self.world
        r = self.requests.slots.get(_vote_id(duel, judge))
        if r is None:
            return [on.Ignored("vote_without_duel")]
        k = w.request[r].duel
        is_over = protocol.vote_received(w, r, VERDICTS[verdict])
        self.node.spend_micro += 0 if verdict == "absent" else w.request[r].held_micro
        self.node.delegated_out -= 1
        self.requests.close(r)
        return self.end(k) if is_over else []

    def end(self, k: int) -> list[on.Command]:
        """Submit the votes received so far to the ledger; without any, cancel the duel."""
        w = self.world
        duel, ids, record = self.ids.pop(k), self.peers.ids, w.duel[k]
        judges = [ids[record.judge[slot]] for slot in range(record.judges)]
        for judge in judges:
            r = self.requests.slots.get(_vote_id(duel, judge))
            if r is not None:  # this judge has not voted
                self.node.delegated_out -= 1
                self.requests.close(r)
        votes = [[judge, NAMES[record.vote[slot]]] for slot, judge in enumerate(judges)]
        if all(verdict == "absent" for _, verdict in votes):
            return [on.CancelDuel(duel)]
        return [on.SettleDuel(duel, ids[record.executor_a], ids[record.executor_b], votes)]

    def cancel(self, r: int) -> list[on.Command]:
        record = self.world.request[r]
        k = record.duel
        if not protocol.is_open(self.world, k, record.generation):
            return []
        protocol.cancel_duel(self.world, r)
        duel = self.ids.pop(k, None)
        return [] if duel is None else [on.CancelDuel(duel)]


def _vote_id(duel: str, judge: str) -> str:
    return f"{duel}:{judge}"
