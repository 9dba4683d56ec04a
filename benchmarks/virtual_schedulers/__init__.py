"""The harness for schedulers: real ones trade in virtual time, with the simulator's engine model and ledger rules."""

from benchmarks.virtual_schedulers.episode import VirtualMarket

__all__ = ["VirtualMarket"]
