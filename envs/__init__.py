"""Simulator of an open market of LLM providers, with interfaces for PettingZoo, Gymnasium and Stable-Baselines3."""
