"""Experiments of the elastic market: `python -m benchmarks.elastic --help`."""
