"""The markets, rewards and teachers that a run learns from."""
