"""Views and policy classes as researchers write them, for `agents.observation` and `agents.policy_class`."""

import torch
from sb3_contrib.common.maskable.policies import MaskableActorCriticPolicy
from sb3_contrib.common.recurrent.policies import RecurrentActorCriticPolicy
from stable_baselines3.common.policies import ActorCriticPolicy
from torch import nn
from torch.nn.utils import parametrizations


def square_root(observation):
    return observation.sqrt()


def shares(observation):
    return observation[:, :30] / (observation[:, :30].sum(dim=1, keepdim=True) + 1.0)


def branching(observation):
    return torch.stack([row.sqrt() if row[0] > 0.5 else row for row in observation])


class Attention(nn.Module):
    """Keeps its last weights, as one does to plot them."""

    def __init__(self):
        super().__init__()
        self.attention = nn.MultiheadAttention(4, 2, batch_first=True)

    def forward(self, features):
        tokens = features.unflatten(-1, (4, 4))
        mixed, self.weights = self.attention(tokens, tokens, tokens)
        return features + mixed.flatten(-2)


LAYERS = {
    "norms": lambda: nn.Sequential(nn.LayerNorm(16), nn.Linear(16, 16, bias=False), nn.BatchNorm1d(16), nn.Dropout(0.1)),
    "weight_norm": lambda: parametrizations.weight_norm(nn.Linear(16, 16)),
    "frozen": lambda: nn.Linear(16, 16).requires_grad_(False),
    "attention": Attention,
}
LSTMS = {
    "norms": {"n_lstm_layers": 2},
    "weight_norm": {"lstm_kwargs": {"bias": False}},
    "frozen": {"shared_lstm": True, "enable_critic_lstm": False},
    "attention": {"n_lstm_layers": 3, "lstm_hidden_size": 8, "enable_critic_lstm": False},
}


def policy_class(base, layers):
    class Policy(base):
        def __init__(self, *args, **kwargs):
            super().__init__(*args, **kwargs | (LSTMS[layers] if base is RecurrentActorCriticPolicy else {}))
            self.action_net = nn.Sequential(LAYERS[layers](), self.action_net)
            self.optimizer = torch.optim.AdamW(self.parameters())

    return Policy


BASES = {"ppo": ActorCriticPolicy, "maskable_ppo": MaskableActorCriticPolicy, "recurrent_ppo": RecurrentActorCriticPolicy}
globals().update({f"{name}_{layers}": policy_class(base, layers) for name, base in BASES.items() for layers in LAYERS})
