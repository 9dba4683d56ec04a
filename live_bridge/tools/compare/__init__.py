"""`live_bridge compare`: the same episode on nodes and in the simulator."""
