"""Standard algorithms in three tasks: benchmarks/algorithms/README.md."""
