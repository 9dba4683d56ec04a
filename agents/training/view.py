"""What a network sees of an observation: all of it, or what a function of the user's makes of it (agents.observation)."""

import torch

from wwwserve.conf import ConfigError, import_named
from wwwserve.market.observation import OBSERVATION_SIZE


class View(torch.nn.Module):
    """Calls a function (n, OBSERVATION_SIZE) -> (n, size), which becomes a part of the exported policy."""

    def __init__(self, name: str, inputs: int = OBSERVATION_SIZE) -> None:
        """Import and try the function.

        errors   ConfigError
        """
        super().__init__()
        self.function = import_named("agents.observation", name)
        try:
            found = self.function(torch.zeros(3, inputs))
        except (LookupError, RuntimeError, TypeError, ValueError) as error:
            found = error
        if not isinstance(found, torch.Tensor) or found.ndim != 2 or len(found) != 3 or not found.is_floating_point():
            wanted = f"must turn a tensor of shape (n, {inputs}) into one of shape (n, any)"
            got = tuple(found.shape) if isinstance(found, torch.Tensor) else repr(found)
            raise ConfigError(f"agents.observation: {name} {wanted}, got {got} for n = 3")
        self.size = found.shape[1]

    def forward(self, observations: torch.Tensor) -> torch.Tensor:
        """See the class; with further dimensions in front, they stay."""
        rows = observations.flatten(0, -2) if observations.ndim > 2 else observations
        seen: torch.Tensor = self.function(rows)
        return seen.reshape(*observations.shape[:-1], self.size) if observations.ndim > 2 else seen
