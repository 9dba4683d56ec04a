"""Nodes before real engines: wall clock, sockets, peers and a durable ledger around the rules of market/.

A node runs the rules as plain Python, in microseconds; it needs neither numba nor torch.
"""

import sys

from live_bridge import former_names

sys.meta_path.insert(0, former_names.LazyFinder())
