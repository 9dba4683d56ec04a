"""Demand: readers of traces, counts and request lengths, and the rules that draw requests from them (workload.py)."""
