"""The argument of a user's reward function, in the simulator and in a local market."""

from collections.abc import Mapping
from typing import Any

_PRESENCE = ("present", "online")
"""In a merge, these replace a user's value of the same name. Names that were added later, such as `price`, never do."""


class RewardParts(dict[str, Any]):
    """The parts of rewards by name. `present`, `online` and the step's trade can be looked up, but a loop skips them."""

    def __init__(self, parts: Mapping[str, Any], masks: Mapping[str, Any]) -> None:
        super().__init__(parts)
        self._masks = dict(masks)

    def __missing__(self, name: str) -> Any:
        return self._masks[name]

    def __contains__(self, name: object) -> bool:
        return super().__contains__(name) or name in self._masks

    def get(self, name: str, default: Any = None) -> Any:
        return super().get(name, self._masks.get(name, default))

    def setdefault(self, name: str, default: Any = None) -> Any:
        return self[name] if name in _PRESENCE and name in self else super().setdefault(name, default)

    def pop(self, name: str, *default: Any) -> Any:
        if name in self._masks:
            default = (self._masks.pop(name),)
        return super().pop(name, *default)

    def __delitem__(self, name: str) -> None:
        self.pop(name)

    def copy(self) -> RewardParts:
        return RewardParts(self, self._masks)

    __copy__ = copy

    def __or__(self, other: Any) -> Any:
        return RewardParts({**self, **other}, self._masks)

    def __ror__(self, other: Any) -> Any:
        return RewardParts({name: value for name, value in other.items() if name not in _PRESENCE} | dict(self), self._masks)
