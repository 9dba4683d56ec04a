"""Simulator of an open market of LLM providers, with interfaces for PettingZoo, Gymnasium and Stable-Baselines3."""

from wwwserve import former_names

__getattr__ = former_names.moved_in_envs
