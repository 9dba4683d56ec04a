"""Reads the linear layers of an exported policy, whatever its trainer named them."""

from itertools import pairwise
from pathlib import Path

import numpy as np
import onnx

from wwwserve.agents.policies.policy import OnnxPolicy
from wwwserve.agents.policies.registry import POLICY_FILE, PolicyError

WARM_START_RULE = "a warm start needs one chain of Linear layers with agents.activation between them"


def linear_layers(folder: Path) -> list[tuple[np.ndarray, np.ndarray]]:
    """Return each layer's weight (outputs, inputs) and bias, in order. PolicyError if no learner can start from them."""
    policy = OnnxPolicy(folder)
    if policy.flat:
        raise PolicyError(
            f"agents.warm_start: {policy.name} has a network over flat actions, and this learner has logits for each head; "
            "start from another policy"
        )
    if "memory" in policy.card:
        raise PolicyError(f"agents.warm_start: {policy.name} is recurrent, and this learner is not; continue its run with resume=")
    if policy.card["observation"].get("normalized"):
        raise PolicyError(f"agents.warm_start: {policy.name} normalises observations, and this learner does not; choose another")
    graph = onnx.load(folder / POLICY_FILE).graph
    arrays = {tensor.name: onnx.numpy_helper.to_array(tensor) for tensor in graph.initializer}
    nodes = [node for node in graph.node if node.op_type in {"Gemm", "MatMul"} and node.input[1] in arrays]
    if ((policy.card.get("config") or {}).get("agents") or {}).get("observation"):  # a view may have matrices of its own
        nodes = [node for node in nodes if node.input[1].startswith(("hidden.", "heads."))]
    layers = []
    for node in nodes:
        is_transposed = any(attribute.name == "transB" and attribute.i for attribute in node.attribute)
        weight = arrays[node.input[1]] if is_transposed else arrays[node.input[1]].T
        has_bias = len(node.input) > 2 and node.input[2] in arrays  # the exporter drops a bias of zeros
        layers.append((weight, arrays[node.input[2]] if has_bias else np.zeros(len(weight), np.float32)))
    shapes = [weight.shape[::-1] for weight, _ in layers]
    if not shapes or any(before[-1] != after[0] for before, after in pairwise(shapes)):
        raise PolicyError(f"agents.warm_start: {WARM_START_RULE}, and {policy.name} has the layers {shapes}; choose another policy")
    placement, offset = layers[-1]
    if policy.card["action"].get("fixed_levels") and len(layers) > 1 and np.isin(placement, (0, 1)).all() and not offset.any():
        weight, bias = layers[-2]  # the last layer only places the logits of some heads among those of all
        layers[-2:] = [(placement @ weight, placement @ bias)]
    return layers
