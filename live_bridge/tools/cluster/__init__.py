"""Nodes and engines as processes on this host."""
