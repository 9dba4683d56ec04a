"""The models that one engine lists, and their further names."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

Entries = dict[str, dict[str, Any]]


class Models(Mapping[str, dict[str, Any]]):
    """Its latest entries of GET /v1/models by name."""

    def __init__(self) -> None:
        self.entries: Entries = {}
        self.aliases: dict[str, str] = {}
        """Further names, each with the name that the engine gets instead."""

    def __getitem__(self, name: str) -> dict[str, Any]:
        return self.entries[name]

    def __contains__(self, name: object) -> bool:
        return name in self.entries

    def __iter__(self) -> Iterator[str]:
        return iter(self.entries)

    def __len__(self) -> int:
        return len(self.entries)

    def listed_name(self, model: str) -> str:
        """Return the engine's name for a model or an alias; empty if it has none."""
        return model if model in self.entries else self.aliases.get(model, "")

    def context(self, model: str) -> int:
        """Return the context length of a model in tokens; 0 = unknown."""
        length = self.entries.get(self.aliases.get(model, model), {}).get("max_model_len")
        return length if isinstance(length, int) else 0

    def with_aliases(self, stated: Sequence[str]) -> Entries:
        named = [*stated, *(f"{alias}:{lora}" for alias in stated for lora in self.entries)]
        entries = {alias: self.entries.get(self.aliases[alias], {"object": "model"}) for alias in named if alias in self.aliases}
        return self.entries | {alias: entry | {"id": alias} for alias, entry in entries.items()}

    def weights_of(self, names: Iterable[str]) -> set[str]:
        """Return the weights behind these names, without adapters. vLLM lists all names of a model with the same `root`."""
        entries = {name: self.entries[name] for name in names if name in self.entries}
        return {str(entry.get("root") or name) for name, entry in entries.items() if not entry.get("parent")}
