"""Gossip membership: each provider keeps a table of all peers, exchanges versioned rows, and detects failed peers."""

from typing import Annotated

from wwwserve.market.action import TIERS
from wwwserve.market.jit import Int8, Int32, dtype_of, jit
from wwwserve.market.tables import copy_record

ALIVE = 0
SUSPECT = 1
DEAD = 2
NONE = -1
ANY_MODEL = 0
"""Stands for the model of requests that name none, and of engines whose model has no name."""
STAYS_ON, CHOSEN, UNRANKED, SPARE = range(-2, 2)
"""Standings in the merit order (autoscaler/standing.py). A provider that keeps no reserve is unranked, as are those of 0.18.0."""


class Member:
    version: int  # grows with every heartbeat of its subject; a restart adds a large step
    changed_s: float  # when the observer last heard something newer, or began to suspect
    heartbeat_s: float  # when the subject wrote this row, on its own clock of seconds since the start
    wait_s: float  # forecast wait there
    usage: float  # share of its KV blocks in use
    free_places: float  # places committed to others that none of them has
    demand_tps: Annotated[list[float], TIERS]  # tokens per s that its own users ask for, by tier
    capacity_tps: float  # output tokens per s of a full batch
    pace_s: float  # duration of an iteration of a middling batch on its hardware
    status: Int32  # ALIVE, SUSPECT, DEAD: the observer's own belief
    duels_won: Int32
    duels_lost: Int32
    withdrawn: Int32  # 1: its policy has released its engine
    token_cost: float  # this and the next as in provider.Capacity; 0 = not published
    goodput_tps: Annotated[list[float], TIERS]
    markup: float  # this and the next two as in provider.Trade
    model: Int32
    named_model: Int32
    rent: float  # of its engine, in misses per s; 0 = not published
    needed_tps: float  # this and the next two as in reserve_state.Reserve
    miss_floor_tps: float
    standing: Int8
    hosts: Annotated[list[Int8], TIERS]  # 1: takes others' work of this service tier


MEMBER = dtype_of(Member)
POSTED = ("wait_s", "usage", "free_places", "capacity_tps", "pace_s", "duels_won", "duels_lost", "hosts", "demand_tps")
"""Fields that a provider publishes about itself; the last two by service tier."""
INCARNATION = 1 << 32
"""Version step of a restart: rows written after a restart replace all rows written before it."""


@jit
def serves(model: int, named_model: int) -> bool:
    """Whether an engine with this model can answer requests that name the other."""
    return named_model == ANY_MODEL or model == named_model


@jit
def merge(target, source, now):
    """Copy a peer's row into the own table when it is newer; only a newer row proves that its subject is alive.

    target   own row about some subject, changed in place
    source   the peer's row about the same subject
    now      s, own clock
    """
    if source.version > target.version:
        copy_record(target, source)
        target.status = ALIVE
        target.changed_s = now


@jit
def suspect(row, now):
    """Mark a peer that did not answer as suspect."""
    if row.status == ALIVE:
        row.status = SUSPECT
        row.changed_s = now


@jit
def detect_failure(row, now, suspect_s, gone_s):
    """Mark a silent peer as suspect, then as gone; returns True when this call marks it as gone.

    suspect_s   silence after which an alive peer is suspect
    gone_s      suspicion after which it is gone
    """
    if row.status == ALIVE and now - row.changed_s > suspect_s:
        row.status = SUSPECT
        row.changed_s = now
    elif row.status == SUSPECT and now - row.changed_s > gone_s:
        row.status = DEAD
        row.changed_s = now
        return True
    return False


@jit
def pick_gossip_peer(rows, first_row, providers, self_index, u):
    """Choose a gossip partner at random among the peers that are not gone; when none is left, among all peers.

    Suspects can be chosen: they may answer. A peer that all believe gone is rediscovered by its own heartbeats.
    returns   peer index, NONE when there is no peer at all
    """
    open_peers = 0
    for peer in range(providers):
        if peer != self_index and rows[first_row + peer].status != DEAD:
            open_peers += 1
    if open_peers == 0:
        open_peers = providers - 1
    if open_peers == 0:
        return NONE
    index = min(int(u * open_peers), open_peers - 1)
    if open_peers == providers - 1:
        return index + 1 if index >= self_index else index
    for peer in range(providers):
        if peer != self_index and rows[first_row + peer].status != DEAD:
            if index == 0:
                return peer
            index -= 1
    return NONE
