"""Standard algorithms in three tasks: docs/baselines.md."""
