"""Simulated episodes, and the clients that send their requests to nodes."""
