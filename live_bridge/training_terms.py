"""What the card of a trained policy says about its training. Training runs share this code, so it is in agents/policies."""

from wwwserve.agents.policies.training_terms import (
    DEFAULT_RATE,
    MAX_NAMED,
    Advice,
    RewardWeights,
    Training,
    advice_in,
    training_in,
    training_of,
)

__all__ = ["DEFAULT_RATE", "MAX_NAMED", "Advice", "RewardWeights", "Training", "advice_in", "training_in", "training_of"]
