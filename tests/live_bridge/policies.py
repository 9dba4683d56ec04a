"""Policies on disk for tests: small ones that are well, one whose mood is in the engine's hands, and some that mean harm."""

import os
import pickle
import time
import timeit
from pathlib import Path
from typing import Any

import numpy as np
import onnx
import onnxruntime
import yaml
from onnx import TensorProto, helper, numpy_helper
from stand_ins import card_of, linear_onnx

from live_bridge.scheduler.policy_runner import PATIENCE_S
from wwwserve.agents.policies.registry import CARD_FILE, POLICY_FILE
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import OBSERVATION_SIZE

WELL, NOT_FINITE, SHORT, STALLED, FAILING = 0.0, 0.25, 0.42, 0.65, 0.85
"""Share of KV blocks in use at which the moody policy is so."""
ZONES = {NOT_FINITE: (0.2, 0.3), SHORT: (0.4, 0.45), STALLED: (0.6, 0.7), FAILING: (0.8, 0.9)}


def folder_of(index: Path, content: bytes | None = None, **card: Any) -> Path:
    """Write a policy; one that is well unless `content` says otherwise."""
    content = well() if content is None else content
    index.mkdir(parents=True, exist_ok=True)
    (index / POLICY_FILE).write_bytes(content)
    (index / CARD_FILE).write_text(yaml.safe_dump(card_of(content) | card), encoding="utf-8")
    return index


def well(levels: tuple[int, int, int] = (3, 0, 2)) -> bytes:
    """A policy that says the same always."""
    bias = np.full(MASK_SIZE, -50.0)
    for head, level in enumerate(levels):
        bias[5 * head + level] = 50.0
    return linear_onnx(np.zeros((OBSERVATION_SIZE, MASK_SIZE)), bias)


def attentive() -> bytes:
    """A policy that hosts all, offers own work always or never by chance, and commits what depends on each entry that it sees."""
    weights, bias = np.zeros((OBSERVATION_SIZE, MASK_SIZE)), np.zeros(MASK_SIZE)
    weights[:, 10:] = np.random.default_rng(0).normal(0.0, 10.0, (OBSERVATION_SIZE, 5))
    bias[[4, 5, 9]] = 50.0
    return linear_onnx(weights, bias)


def sick() -> bytes:
    """A policy whose weights are not numbers."""
    return linear_onnx(np.full((OBSERVATION_SIZE, MASK_SIZE), np.nan), np.zeros(MASK_SIZE))


def moody() -> bytes:
    """A policy that is well unless the KV usage, its first entry, lies in one of ZONES. A stall takes 3 * PATIENCE_S."""
    rows, options = 1000, onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    trial = onnxruntime.InferenceSession(_moody(rows), options)
    stalling = {"observation": np.full((1, OBSERVATION_SIZE), STALLED, np.float32)}
    cpu_s = min(timeit.repeat(lambda: trial.run(None, stalling), timer=time.thread_time, number=1))
    return _moody(round(rows * (3 * PATIENCE_S / cpu_s) ** (1 / 3)))


def _moody(stall_rows: int) -> bytes:
    """The moody policy, which stalls by multiplying two square matrices of this size."""
    nodes = [
        helper.make_node("Gemm", ["observation", "weight", "bias"], ["well"]),
        helper.make_node("Gather", ["observation", "first"], ["column"], axis=1),
        helper.make_node("ReduceMax", ["column"], ["usage"], keepdims=0),
    ]
    last = "well"
    for k, (mood, (low, high)) in enumerate(ZONES.items()):
        nodes += [
            helper.make_node("Constant", [], [f"low{k}"], value=_scalar(low)),
            helper.make_node("Constant", [], [f"high{k}"], value=_scalar(high)),
            helper.make_node("Greater", ["usage", f"low{k}"], [f"above{k}"]),
            helper.make_node("Less", ["usage", f"high{k}"], [f"below{k}"]),
            helper.make_node("And", [f"above{k}", f"below{k}"], [f"in{k}"]),
        ]
        out = "logits" if k == len(ZONES) - 1 else f"step{k}"
        branches = _branch(_fault(mood, last, stall_rows), f"bad{k}"), _branch([("Identity", [last], {})], f"good{k}")
        nodes.append(helper.make_node("If", [f"in{k}"], [out], then_branch=branches[0], else_branch=branches[1]))
        last = out
    bias = np.zeros(MASK_SIZE)
    bias[[3, 5, 12]] = 50.0
    given = [
        numpy_helper.from_array(np.zeros((OBSERVATION_SIZE, MASK_SIZE), np.float32), "weight"),
        numpy_helper.from_array(bias.astype(np.float32), "bias"),
        numpy_helper.from_array(np.array([0]), "first"),
    ]
    return _model(nodes, given)


def _fault(mood: float, last: str, stall_rows: int) -> list[tuple[str, list[Any], dict[str, Any]]]:
    """Steps of a branch: operation, inputs (arrays are constants, `None` the step before), attributes."""
    if mood == NOT_FINITE:
        return [("Mul", [last, np.array(np.nan, np.float32)], {})]
    if mood == SHORT:
        return [("Slice", [last, np.array([0]), np.array([10]), np.array([1])], {})]
    if mood == STALLED:
        grown = np.array([stall_rows, stall_rows])
        return [
            ("Expand", ["usage", grown], {}),
            ("MatMul", [None, None], {}),
            ("ReduceMax", [None], {"keepdims": 0}),
            ("Mul", [None, np.array(0.0, np.float32)], {}),
            ("Add", [last, None], {}),
        ]
    return [
        ("Mul", ["usage", np.array(1000.0, np.float32)], {}),
        ("Cast", [None], {"to": TensorProto.INT64}),
        ("Unsqueeze", [None, np.array([0])], {}),
        ("Gather", [last, None], {"axis": 1}),
    ]


def _branch(steps: list[tuple[str, list[Any], dict[str, Any]]], name: str) -> Any:
    nodes, before = [], ""
    for k, (operation, inputs, attributes) in enumerate(steps):
        words = []
        for at, value in enumerate(inputs):
            if isinstance(value, np.ndarray):
                words.append(f"{name}_{k}_{at}")
                nodes.append(helper.make_node("Constant", [], [words[-1]], value=numpy_helper.from_array(value)))
            else:
                words.append(before if value is None else value)
        before = f"{name}_{k}"
        nodes.append(helper.make_node(operation, words, [before], **attributes))
    return helper.make_graph(nodes, name, [], [helper.make_tensor_value_info(before, TensorProto.FLOAT, None)])


def _scalar(value: float) -> Any:
    return numpy_helper.from_array(np.array(value, np.float32))


def _model(nodes: list[Any], given: list[Any]) -> bytes:
    graph = helper.make_graph(
        nodes,
        "policy",
        [helper.make_tensor_value_info("observation", TensorProto.FLOAT, ["n", OBSERVATION_SIZE])],
        [helper.make_tensor_value_info("logits", TensorProto.FLOAT, ["n", MASK_SIZE])],
        given,
    )
    model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 20)], ir_version=10)
    return bytes(model.SerializeToString())


def outside(location: str) -> bytes:
    """A policy whose weights lie in another file."""
    model = onnx.load_from_string(well())
    [weight] = [one for one in model.graph.initializer if one.name == "weight"]
    weight.ClearField("raw_data")
    weight.data_location = TensorProto.EXTERNAL
    for key, value in (("location", location), ("offset", "0"), ("length", str(4 * OBSERVATION_SIZE * MASK_SIZE))):
        entry = weight.external_data.add()
        entry.key, entry.value = key, value
    return bytes(model.SerializeToString())


def bomb(count: int = 40_000_000_000) -> bytes:
    """A policy of some hundred bytes that takes 160 GB to ask."""
    nodes = [
        helper.make_node("ConstantOfShape", ["count"], ["much"]),
        helper.make_node("ReduceSum", ["much"], ["nothing"], keepdims=0),
        helper.make_node("Gemm", ["observation", "weight", "bias"], ["well"]),
        helper.make_node("Add", ["well", "nothing"], ["logits"]),
    ]
    given = [
        numpy_helper.from_array(np.array([count]), "count"),
        numpy_helper.from_array(np.zeros((OBSERVATION_SIZE, MASK_SIZE), np.float32), "weight"),
        numpy_helper.from_array(np.zeros(MASK_SIZE, np.float32), "bias"),
    ]
    return _model(nodes, given)


class MaliciousPickle:
    """What a pickle could do."""

    def __init__(self, trace: Path) -> None:
        self.trace = trace

    def __reduce__(self) -> Any:
        return (os.system, (f"touch {self.trace}",))


def pickled(trace: Path) -> bytes:
    """A pickle that leaves a trace when it is loaded."""
    return pickle.dumps(MaliciousPickle(trace))
