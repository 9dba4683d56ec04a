"""The argument of a user's reward function, in the simulator and in a local market."""

from collections.abc import Mapping
from typing import Any


class RewardParts(dict[str, Any]):
    """The parts of rewards by name. The masks `present` and `online` can be looked up, but a loop over the parts skips them."""

    def __init__(self, parts: Mapping[str, Any], masks: Mapping[str, Any]) -> None:
        super().__init__(parts)
        self._masks = masks

    def __missing__(self, name: str) -> Any:
        return self._masks[name]

    def __contains__(self, name: object) -> bool:
        return super().__contains__(name) or name in self._masks

    def get(self, name: str, default: Any = None) -> Any:
        return super().get(name, self._masks.get(name, default))
