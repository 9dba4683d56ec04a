"""Nodes before real engines: wall clock, sockets, peers and a durable ledger around the rules of market/.

A node runs the rules as plain Python, in microseconds; it needs neither numba nor torch.
"""

import sys

from live_bridge import compat

sys.meta_path.append(compat.Finder())
