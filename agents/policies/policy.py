"""Policies: observation and action mask in, action out. Programs and pickles find all their names here.

Live nodes import this module, so its parts must not import learners or environments.
"""

from wwwserve.agents.baselines.built_in import ConstantPolicy, MarketRules, RulePolicy, UniformPolicy
from wwwserve.agents.policies.adapters import AlwaysOn, FixedMarkup, OnOrOff, without_release
from wwwserve.agents.policies.inference import (
    CERTAIN,
    INPUT,
    MEMORY_INPUT,
    MEMORY_OUTPUT,
    ORT_ERRORS,
    OUTPUT,
    Memory,
    OnnxPolicy,
    PartlyFixedPolicy,
    choose_levels,
    decide_switches,
    draw_stride,
)
from wwwserve.agents.policies.interface import HEADS, Actions, Policy, Sampling, card_of
from wwwserve.agents.policies.loading import (
    PolicyLike,
    as_loaded,
    load,
    load_each,
    load_trained,
    mix_policies,
    source_folder,
    with_distinct_names,
)
from wwwserve.agents.policies.mixtures import Lineup, LoadedPolicy, MixedPolicy, member_seed
from wwwserve.agents.policies.registry import CARD_FILE, POLICY_FILE, PolicyError, read_card

__all__ = [
    "CARD_FILE",
    "CERTAIN",
    "HEADS",
    "INPUT",
    "MEMORY_INPUT",
    "MEMORY_OUTPUT",
    "ORT_ERRORS",
    "OUTPUT",
    "POLICY_FILE",
    "Actions",
    "AlwaysOn",
    "ConstantPolicy",
    "FixedMarkup",
    "Lineup",
    "LoadedPolicy",
    "MarketRules",
    "Memory",
    "MixedPolicy",
    "OnOrOff",
    "OnnxPolicy",
    "PartlyFixedPolicy",
    "Policy",
    "PolicyError",
    "PolicyLike",
    "RulePolicy",
    "Sampling",
    "UniformPolicy",
    "as_loaded",
    "card_of",
    "choose_levels",
    "decide_switches",
    "draw_stride",
    "load",
    "load_each",
    "load_trained",
    "member_seed",
    "mix_policies",
    "read_card",
    "source_folder",
    "with_distinct_names",
    "without_release",
]
