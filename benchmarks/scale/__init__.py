"""A market and a sweep across many hosts, on one machine."""
