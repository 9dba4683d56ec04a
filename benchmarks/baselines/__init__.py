"""Tunes hand-written rules in the markets in which they are compared with PPO."""
