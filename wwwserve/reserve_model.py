"""The network of a learned reserve, and its folder: weights.npz and card.yaml. It needs only NumPy."""

import hashlib
import io
import zipfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from wwwserve.conf import ConfigError, read_yaml
from wwwserve.conf.paths import warn_of_hidden_reserve
from wwwserve.market.autoscaler.learned import INPUT_NAMES, VERSION
from wwwserve.market.autoscaler.reserve_state import OUTPUT_NAMES

NAMED_RESERVES = FORMULA, LEARNED, FALLBACK = "formula", "learned", "fallback"
FALLBACK_HEADROOM = 0.4
"""`fallback` is the formula with this headroom. It exceeds the demand only after misses, or with a slow engine."""
SHIPPED = Path(__file__).parent / "policies_trained" / "reserves" / "ppo_reserve"
CARD_FILE, WEIGHTS_FILE = "card.yaml", "weights.npz"
_TRAIN = "`wwwserve train preset=reserve`"


@dataclass(frozen=True, eq=False)
class ReserveModel:
    """A linear rule, plus the correction of a tanh network. Each array is (inputs + 1, outputs), and its last row is the bias."""

    rule: np.ndarray
    layers: Sequence[np.ndarray] = ()
    card: Mapping[str, Any] | None = None  # of the folder that it was loaded from

    def __call__(self, inputs: np.ndarray) -> np.ndarray:
        """Map rows of INPUT_NAMES to rows of OUTPUT_NAMES."""
        return np.asarray(_linear(self.rule, inputs) + (self.correction(inputs) if self.layers else 0.0))

    def correction(self, inputs: np.ndarray) -> np.ndarray:
        for layer in self.layers[:-1]:
            inputs = np.tanh(_linear(layer, inputs))
        return _linear(self.layers[-1], inputs)

    def files(self, about: Mapping[str, Any]) -> dict[str, bytes]:
        """Return the content of its folder, with a card that includes `about`."""
        buffer = io.BytesIO()
        np.savez(buffer, self.rule, *self.layers)
        weights = buffer.getvalue()
        card = {"reserve_version": VERSION, "sha256": hashlib.sha256(weights).hexdigest(), **about}
        card |= {"inputs": [*INPUT_NAMES], "outputs": [*OUTPUT_NAMES]}
        return {WEIGHTS_FILE: weights, CARD_FILE: yaml.safe_dump(card, sort_keys=False, default_flow_style=None).encode()}


def _linear(layer: np.ndarray, inputs: np.ndarray) -> np.ndarray:
    return np.asarray(inputs @ layer[:-1] + layer[-1], np.float64)


def linear_rule(weights: Mapping[str, Mapping[str, float]]) -> np.ndarray:
    """Lay out weights that are given by output, and then by input or `bias`."""
    return np.array([[weights.get(output, {}).get(name, 0.0) for output in OUTPUT_NAMES] for name in (*INPUT_NAMES, "bias")])


def load_reserve(key: str, name: str) -> ReserveModel | None:
    """Load the reserve that the setting `key` names; None is the formula.

    errors   ConfigError
    """
    if name in NAMED_RESERVES:
        warn_of_hidden_reserve(key, name, Path())
    if name in (FORMULA, FALLBACK):
        return None
    folder = SHIPPED if name == LEARNED else Path(name).expanduser()
    try:
        weights = (folder / WEIGHTS_FILE).read_bytes()
    except OSError as error:
        rule = f"must be {', '.join(NAMED_RESERVES)}, or a folder with {WEIGHTS_FILE}"
        raise ConfigError(f"{key}: {rule}, got {name} ({error.strerror}); {_TRAIN} writes such a folder") from None
    card = read_yaml(folder / CARD_FILE)
    if card.get("reserve_version") != VERSION:
        rule = f"reserve_version must be {VERSION}, got {card.get('reserve_version')}"
        raise ConfigError(f"{key}: {folder / CARD_FILE}: {rule}; train it again with {_TRAIN}")
    if card.get("sha256") != hashlib.sha256(weights).hexdigest():
        raise ConfigError(f"{key}: {folder / WEIGHTS_FILE} must have the checksum on its card; copy the folder again")
    try:
        rule_layer, *layers = np.load(io.BytesIO(weights)).values()
        model = ReserveModel(rule_layer, layers, card)
        model(np.zeros((1, len(INPUT_NAMES)))).reshape(len(OUTPUT_NAMES))
    except (ValueError, EOFError, zipfile.BadZipFile) as error:
        rule = f"must map {len(INPUT_NAMES)} inputs to {len(OUTPUT_NAMES)} outputs ({error})"
        raise ConfigError(f"{key}: {folder / WEIGHTS_FILE} {rule}; train it again with {_TRAIN}") from None
    return model
