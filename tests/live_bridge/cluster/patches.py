"""Replaces clocks, threads and randomness in this interpreter, for good. Never call this inside pytest."""

import asyncio
import fcntl
import logging
import os
import random
import socket
import sqlite3
import time
from functools import lru_cache

from .processes import full_disk


def patch_standard_library(kernel):
    """Call this before importing live_bridge, which binds clocks as default arguments."""
    real_connect = sqlite3.connect

    def connect(*args, **options):
        database = real_connect(*args, **options)
        kernel.current.resources[database] = None
        return database

    time.monotonic = time.perf_counter = kernel.monotonic
    time.time = kernel.unix_time
    time.time_ns = lambda: round(kernel.unix_time() * 1e9)
    socket.socketpair = kernel.network.socketpair
    sqlite3.connect = connect
    logging.FileHandler.emit = full_disk(False)(logging.FileHandler.emit)  # the shared log is on no host's disk
    os.fsync = lambda _: None  # no host loses power
    fcntl.flock = lambda *_: None  # a killed node would keep its locks


def patch_nodes():
    from live_bridge.engine.fake import engine
    from live_bridge.observability import json_logs
    from live_bridge.scheduler import policy_runner

    class InlineInference:
        def ask(self, policy, seen):
            return asyncio.get_running_loop().run_in_executor(None, policy_runner.ask, policy, *seen)

        def close(self):
            """There is no thread to stop."""

    policy_runner.InferenceThread = InlineInference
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


def save_cpu_time():
    """Poll less often, and share the results of pure functions among the nodes."""
    from live_bridge import identity
    from live_bridge.engine import prometheus
    from live_bridge.engine.fake import engine
    from live_bridge.http import client

    engine.GAP_S = 1.0  # between two pieces of a stream
    client.SWEEP_S = 0.5  # between two checks for timeouts
    identity.crypto_sign_open = lru_cache(1024)(identity.crypto_sign_open)
    parse = prometheus.text_string_to_metric_families
    prometheus.text_string_to_metric_families = lru_cache(1024)(lambda line: list(parse(line)))


def hash_by_first_use(cls):
    """Make the order in sets of these objects independent of their addresses. They stay alive, so no address is reused."""
    numbers = {}
    cls.__hash__ = lambda self: numbers.setdefault(id(self), (len(numbers), self))[0]


def seed_randomness(kernel, seed):
    random.seed(seed)
    kernel.network.rng.seed(f"network {seed}")
    os.urandom = random._urandom = random.Random(f"keys {seed}").randbytes
