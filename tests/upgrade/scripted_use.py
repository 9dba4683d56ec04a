"""Uses a revision as its users do, and outlines the outputs: a training, an evaluation, a node with its engines, and a replay."""

import csv
import json
import re
import shlex
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.upgrade import outputs
from tests.upgrade.outputs import columns_of, files_of, keys_of, series_of
from tests.upgrade.reloads import TIMEOUT_S, key_file, running_node, wait_for_log
from tests.upgrade.revisions import environment

ENGINE = Path(__file__).with_name("recording_engine.py")
SCENARIO = """
defaults: [tiny]
name: short
horizon_s: 20
arrivals_until_s: 10
decision_interval_s: 10
request_slots: 16
duel_slots: 4
workloads: {reasoning: {lengths: reasoning, slo_s: 10, max_tokens: 16, service_tier: default}}
providers:
  - count: 2
    profiles: [cpu_tiny]
    regions: [lab]
    workloads: [reasoning]
    demand: {unit: requests_per_s, schedule: [[10, 0.3, 0.3]]}
"""
TRAINING = (
    "wwwserve train env=short.yaml tracking=none hydra.run.dir=training eval_seeds=2 curve_seeds=2 table_episodes=1"
    " agents.steps=16 agents.networks=2 agents.rollout=2 agents.decision_interval_s=10"
)
EVALUATION = "wwwserve evaluate env=short.yaml market=open policies=[paper,ppo_provider] seeds=2 table_episodes=1 output=evaluation"
MISTAKES = (
    "wwwserve train colour=red",
    "wwwserve evaluate seeds=1",
    "wwwserve policies unknown",
    "live_bridge unknown",
    "live_bridge serve colour=red",
    "live_bridge replay missing.jsonl",
)
MODELS = ("launch_model", "launch_command", "start_command")
"""Each engine serves a model that is named after the setting that starts it."""
CHAT = {"model": MODELS[0], "messages": [{"role": "user", "content": "Hello"}], "max_tokens": 8}
REQUESTS = {
    "whole": ({}, {"x-request-id": "mine", "x-custom": "value"}),
    "streamed": ({"stream": True}, {}),
    "streamed with usage": ({"stream": True, "stream_options": {"include_usage": True}}, {}),
    "priority tier": ({"service_tier": "priority"}, {}),
    "raised priority": ({"priority": -100}, {"x-vllm-priority": "-100"}),
    "lowered priority": ({}, {"x-vllm-priority": "100"}),
    "alias": ({"model": "chat"}, {}),
    "to a command": ({"model": MODELS[1]}, {}),
    "wrong key": ({}, {"authorization": "Bearer wrong"}),
    "unknown model": ({"model": "missing"}, {}),
    "invalid": ({}, {}),
    "failed": ({"model": MODELS[2]}, {}),
}
"""By the field `user`: further fields and headers."""
SETTLING_DECISIONS = 4
"""A node's other periodic tasks, such as posting its prices, run as often as its policy. They add keys and series."""
VARYING_HEADERS = {"content-length", "traceparent"}
HOST_VARIABLES = ("VLLM_", "DG_", "CUDA_", "OTEL_", "WANDB_")


def variables(source, folder):
    """Return the environment of a host without a CUDA toolkit, whatever this one has."""
    inherited = {name: value for name, value in environment(source).items() if not name.startswith(HOST_VARIABLES)}
    return inherited | {"CUDA_HOME": str(folder / "no-cuda"), "PWD": str(folder)}


def execute(source, folder, line, *, check=True):
    command = sys.executable, "-m", *line.split()
    options = {"cwd": folder, "env": variables(source, folder), "capture_output": True, "text": True, "timeout": 2 * TIMEOUT_S}
    done = subprocess.run(command, check=False, **options)
    if check and done.returncode:
        raise ChildProcessError(f"`{line}` ended with status {done.returncode}: {' '.join(done.stderr.split())[-300:]}")
    return done


def train(source, folder):
    (folder / "short.yaml").write_text(SCENARIO)
    execute(source, folder, TRAINING)
    *_, scores = csv.DictReader((folder / "training" / "metrics.csv").read_text().splitlines())
    return [files_of(folder / "training") | {"last row of metrics.csv": {name: {} for name, cell in scores.items() if cell}}]


def evaluate(source, folder):
    (folder / "short.yaml").write_text(SCENARIO)
    execute(source, folder, EVALUATION)
    return [files_of(folder / "evaluation")]


def make_mistakes(source, folder):
    return [{line: f"exit status {execute(source, folder, line, check=False).returncode}" for line in MISTAKES}]


def write_node(folder, ports):
    """Write the settings of a node. Its time limits are so long that a busy host changes no outcome."""
    for model, port in ports.items():
        command = shlex.join([sys.executable, "-I", str(ENGINE), model, str(port)])
        script = folder / ("python" if model == "launch_model" else model)
        script.write_text(f'#!/bin/sh\ncd {shlex.quote(str(folder))}\nexec {command} "$@"\n')
        script.chmod(0o755)
    vllm = {"python": str(folder / "python"), "launch_args": ["--max-num-seqs", "8"], "aliases": ["chat"]}
    launches = {
        "launch_model": {"launch_model": "launch_model", **vllm},
        "launch_command": {"launch_command": [str(folder / "launch_command"), "--own", "argument"]},
        "start_command": {"start_command": [str(folder / "start_command"), "--own", "argument"], "stop_command": ["true"]},
    }
    patience = dict.fromkeys(("metrics_max_age_s", "connect_timeout_s", "silence_timeout_s"), TIMEOUT_S)
    settings = {
        "listen": "127.0.0.1:0",
        "data_dir": "data",
        "name": "first",
        "market": "terms.yaml",
        "policy": "ppo_provider",
        "decision_interval_s": 1,
        "slo_s": {"priority": TIMEOUT_S, "flex": 2 * TIMEOUT_S},
        "api": {"keys_file": "users.keys"},
        "engine": {"kind": "vllm", "priority_scheduling": True, "api_key_file": "engine.key", "release": "never", **patience},
        "engines": [{"name": model, "url": f"http://127.0.0.1:{port}", **launches[model]} for model, port in ports.items()],
    }
    (folder / "node.yaml").write_text(json.dumps(settings))
    (folder / "terms.yaml").write_text("defaults: [open]\ngossip_s: 1\n")
    (folder / "users.keys").write_text(key_file(alice="2099-12-31"))
    (folder / "engine.key").touch(0o600)
    (folder / "engine.key").write_text("engine-secret")


def ask(url, body=None, headers=None):
    headers = {"authorization": "Bearer alice", "content-type": "application/json", "user-agent": "client"} | (headers or {})
    try:
        reply = urlopen(Request(url, body and json.dumps(body).encode(), headers), timeout=TIMEOUT_S)
    except HTTPError as error:
        reply = error
    with reply:
        return reply.status, reply.headers, reply.read().decode()


def wait_for_page(url, condition):
    """Return the JSON at `url` once it meets the condition. If that never happens, the node's guard ends it, and this raises."""
    while not condition(page := json.loads(ask(url)[2])):
        time.sleep(0.1)
    return page


def use_node(url):
    wait_for_page(f"{url}/v1/models", lambda page: {model["id"] for model in page.get("data", ())} >= {*MODELS})
    wait_for_page(f"{url}/status", lambda page: all(engine["state"] == "serving" for engine in page["engines"]))
    answers = {}
    for user, (fields, headers) in REQUESTS.items():
        status, received, text = ask(f"{url}/v1/chat/completions", CHAT | fields | {"user": user}, headers)
        events = re.findall(r"^data: (\{.*)", text, re.MULTILINE) or [text]
        answers[user] = {"status": status, "headers": keys_of(dict(received)), "body": keys_of(*map(json.loads, events))}
    decisions = sum(wait_for_page(f"{url}/status", lambda page: not page["totals"]["in_flight"])["actions"].values())
    state = wait_for_page(f"{url}/status", lambda page: sum(page["actions"].values()) >= decisions + SETTLING_DECISIONS)
    state["actions"] = {}  # its keys are the policy's choices
    status, _, requests = ask(f"{url}/requests")
    return {
        "answers": answers,
        "/metrics": series_of(ask(f"{url}/metrics")[2]),
        "/status": keys_of(json.loads(json.dumps(state).replace(state["id"], "NODE"))),
        "/v1/models": keys_of(json.loads(ask(f"{url}/v1/models")[2])),
    } | ({"/requests": keys_of(json.loads(requests))} if status == 200 else {})


def spans_of(text):
    """Outline the output of OpenTelemetry's console exporter, by the kind of span."""
    spans = {}
    for block in re.findall(r"^\{$.*?^\}$", text, re.MULTILINE | re.DOTALL):
        span = json.loads(block)
        parts = {"names": {span["name"]: None}, "attributes": span["attributes"], "resource": span["resource"]["attributes"]}
        spans.setdefault(span["kind"], []).append(parts)
    return {kind: keys_of(*alike) for kind, alike in spans.items()}


def received_by(log, port, inherited):
    """Outline an engine's record: its arguments, the variables that the node has changed, and the first request of each kind."""
    text = log.read_text().replace(f'{port}"', 'PORT"')
    start, *requests = map(json.loads, text.splitlines())
    given = start["environment"]
    changed = {name: given.get(name, "unset") for name in inherited | given if given.get(name) != inherited.get(name)}
    outline = {
        "arguments": shlex.join(start["arguments"]).replace(str(log.parent), "FOLDER"),
        "environment": {name: value.replace(str(log.parent), "FOLDER") for name, value in changed.items() if name != "_"},
    }
    for request in requests:
        headers = {name: "*" if name in VARYING_HEADERS else value for name, value in request["headers"].items()}
        body = {field: json.dumps(value) for field, value in request["body"].items()}
        if request["route"].startswith("GET"):  # timing decides which pages a node probes
            outline.setdefault("probes", {}).update(headers)
        else:
            outline.setdefault(f"{request['route']} {request['body'].get('user', '')}".strip(), {"headers": headers, "body": body})
    return outline


def replay(source, folder):
    """Replay the node's event log, and a copy in which a recorded command is wrong."""
    log = (folder / "data" / "event_log.jsonl").read_text()
    (folder / "edited.jsonl").write_text(log.replace('"RunLocally"', '"Edited"', 1))
    execute(source, folder, "live_bridge replay data/event_log.jsonl")
    return {"edited log": f"exit status {execute(source, folder, 'live_bridge replay edited.jsonl', check=False).returncode}"}


def serve(source, folder):
    inherited = variables(source, folder) | {"OTEL_TRACES_EXPORTER": "console", "OLDPWD": str(folder)}
    with ExitStack() as stack:
        ports = {}
        for model in MODELS:
            reserved = stack.enter_context(socket.socket())
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            reserved.bind(("127.0.0.1", 0))
            ports[model] = reserved.getsockname()[1]
        write_node(folder, ports)
        spans = stack.enter_context((folder / "spans.txt").open("w"))
        process = stack.enter_context(running_node(source, folder, env=inherited, stdout=spans))
        node = use_node(wait_for_log(process, "ready")["address"])
        process.terminate()
        process.communicate()
    node["SIGTERM"] = f"exit status {process.returncode}"
    node["spans"] = spans_of((folder / "spans.txt").read_text())
    node["statement --csv"] = columns_of(execute(source, folder, "live_bridge statement --csv --config node.yaml").stdout)
    node["replay"] = replay(source, folder)
    return node, {model: received_by(folder / f"{model}.jsonl", port, inherited) for model, port in ports.items()}


USES = {serve: ("node", "engine"), train: ("training",), evaluate: ("evaluation",), make_mistakes: ("mistakes",)}
"""The cases for which each function returns an outline."""


def run(source, folder):
    """Return the result of each case for the revision in `source`."""
    results = {}
    for use, names in USES.items():
        own = folder.resolve() / names[0]
        own.mkdir(parents=True)
        try:
            outlines = [{"outcome": "accepted"} | outline for outline in use(source, own)]
        except (OSError, KeyError, ValueError, subprocess.TimeoutExpired) as error:
            outlines = [{"outcome": "crashed", "message": f"{type(error).__name__}: {error}"}] * len(names)
        results |= {outputs.PREFIX + name: outline for name, outline in zip(names, outlines, strict=True)}
    return results
