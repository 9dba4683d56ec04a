"""Connects this interpreter to the simulated kernel and to the seed, for good. Never call this inside pytest."""

import asyncio
import fcntl
import logging
import os
import random
import socket
import sqlite3

from benchmarks import virtual_patches

from .processes import full_disk


def attach(kernel):
    """Call this before importing live_bridge, which binds clocks as default arguments."""
    real_connect = sqlite3.connect

    def connect(*args, **options):
        database = real_connect(*args, **options)
        kernel.current.resources[database] = None
        return database

    socket.socketpair = kernel.network.socketpair
    sqlite3.connect = connect
    logging.FileHandler.emit = full_disk(False)(logging.FileHandler.emit)  # the shared log is on no host's disk
    fcntl.flock = lambda *_: None  # a killed node would keep its locks
    virtual_patches.patch(kernel.monotonic, kernel.unix_time)

    from live_bridge.engine.fake import engine
    from live_bridge.observability import json_logs

    json_logs.configure = lambda *_: None  # all nodes share one log
    hash_by_first_use(asyncio.BaseProtocol)
    hash_by_first_use(engine.FakeSequence)


def record_escrows():
    """Return a dictionary that gets the request of each escrow. After a restore or a takeover, the ledger may lack that."""
    from live_bridge.ledger.wallet import Wallet

    requests = {}
    hold = Wallet.hold

    async def record_and_hold(self, payee, amount_micro, purpose, request, hold_id):
        requests[hold_id] = request
        return await hold(self, payee, amount_micro, purpose, request, hold_id)

    Wallet.hold = record_and_hold
    return requests


def hash_by_first_use(cls):
    """Make the order in sets of these objects independent of their addresses. They stay alive, so no address is reused."""
    numbers = {}
    cls.__hash__ = lambda self: numbers.setdefault(id(self), (len(numbers), self))[0]


def seed_randomness(kernel, seed):
    random.seed(seed)
    kernel.network.rng.seed(f"network {seed}")
    os.urandom = random._urandom = random.Random(f"keys {seed}").randbytes
