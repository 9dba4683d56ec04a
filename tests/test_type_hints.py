"""A hint that only the type checker can resolve keeps no user's object from being sent or exported."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import cloudpickle
import torch

import wwwserve
from wwwserve.type_hints import quote_hints_within

if TYPE_CHECKING:
    from torch import Tensor


def test_the_functions_and_classes_of_a_script_can_be_sent():
    def helper(value: Tensor) -> Tensor:
        return 2 * value

    @dataclass
    class Policy:
        last: Tensor | None = None

        def act[Thing: Tensor](self, value: Thing) -> Thing:
            return helper(value)

    quote_hints_within(Policy())
    assert cloudpickle.loads(cloudpickle.dumps(Policy())).act(2) == 4


def test_a_torch_module_is_exported(tmp_path):
    class Actor(torch.nn.Linear):
        def forward(self, seen: Tensor) -> Tensor:
            return super().forward(seen)

    assert (wwwserve.export(Actor(106, 20), tmp_path / "mine") / "policy.onnx").exists()
