"""What a network sees of an observation: all of it, some entries (agents.entries), or a function of it (agents.observation)."""

import torch

from wwwserve.agents.export.export import check_exportable
from wwwserve.agents.export.selection_layers import Entries
from wwwserve.agents.training.config.settings import Learner
from wwwserve.conf import ConfigError, import_named
from wwwserve.envs.mixture import TrainingBatch
from wwwserve.market.observation import OBSERVATION_SIZE, SIZE_BY_VERSION

_SETTING_BY_VERSION = {3: "market=elastic", 2: "market=quotes", 5: "market=open", 4: "env=fleets"}


def check_own_network(policy: torch.nn.Module, settings: Learner, batch: TrainingBatch | None) -> None:
    """Refuse a network with a user's code before its training, if it cannot be exported."""
    if keys := [f"agents.{key}" for key in ("policy_class", "observation") if getattr(settings, key, None)]:
        check_exportable(policy, " and ".join(keys), batch.terms.markups if batch else None)


class View(torch.nn.Module):
    """Calls a function (n, OBSERVATION_SIZE) -> (n, size), which becomes a part of the exported policy."""

    def __init__(self, name: str | tuple[str, ...], inputs: int = OBSERVATION_SIZE) -> None:
        """Import and try the function, or take the names of entries.

        errors   ConfigError
        """
        super().__init__()
        self.function = import_named("agents.observation", name) if isinstance(name, str) else Entries(name)
        result = self._try(inputs)
        if isinstance(result, str):
            wanted = f"must turn a tensor of shape (n, {inputs}) into one of shape (n, any)"
            raise ConfigError(f"agents.observation: {name} {wanted}, got {result} for n = 3{self._advice()}")
        self.size = result

    def _try(self, inputs: int) -> int | str:
        """Return the size of the function's output, or a description of what it gave instead."""
        try:
            output = self.function(torch.zeros(3, inputs))
        except (AssertionError, LookupError, RuntimeError, TypeError, ValueError) as error:
            return repr(error)
        if not isinstance(output, torch.Tensor):
            return repr(output)
        return output.shape[1] if output.ndim == 2 and len(output) == 3 and output.is_floating_point() else str(tuple(output.shape))

    def _advice(self) -> str:
        for version, setting in _SETTING_BY_VERSION.items():
            if isinstance(self._try(SIZE_BY_VERSION[version]), int):
                return f"; it takes {SIZE_BY_VERSION[version]} entries, so add {setting}"
        return ""

    def forward(self, observations: torch.Tensor) -> torch.Tensor:
        """See the class; with further dimensions in front, they stay."""
        rows = observations.flatten(0, -2) if observations.ndim > 2 else observations
        seen: torch.Tensor = self.function(rows)
        return seen.reshape(*observations.shape[:-1], self.size) if observations.ndim > 2 else seen
