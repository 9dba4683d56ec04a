"""Replica sets: engines that an orchestrator runs behind one DNS name. The policy says how many run, and it says which."""
