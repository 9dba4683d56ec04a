"""Learners, and the run around them."""

from functools import partial

from wwwserve import former_names

__getattr__ = partial(former_names.moved_in, "wwwserve.agents.training")
