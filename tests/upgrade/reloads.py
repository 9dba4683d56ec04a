"""Edits the files of a running node, sends SIGHUP, and records what clients see. Each edit also revokes a key and adds one."""

import hashlib
import json
import signal
import subprocess
import sys
from contextlib import contextmanager
from threading import Timer
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.upgrade.revisions import environment

TIMEOUT_S = 300.0
POLICY = """
import numpy as np
from wwwserve.envs.spaces import noop_where_masked

class Fixed:
    def reset(self, decision_interval_s):
        pass

    def act(self, observation, mask):
        return noop_where_masked(np.tile([4, 0, 4], (len(observation), 1)), mask)
"""
ENGINE = {"kind": "fake", "profile": "l4_qwen3_4b", "cost_per_hour": 1}
SETTINGS = {
    "listen": "127.0.0.1:0",
    "data_dir": "data",
    "name": "first",
    "market": "terms.yaml",
    "api": {"keys_file": "users.keys"},
    "engine": ENGINE,
}


def key_file(**expiry):
    """Each key's secret is its name."""
    return "".join(f"{hashlib.sha256(name.encode()).hexdigest()} {name} - {until}\n" for name, until in expiry.items())


FILES = {
    "terms.yaml": "defaults: [open]\n",
    "users.keys": key_file(kept="2099-12-31", revoked="2099-12-31", deleted="2099-12-31"),
    "plain.py": POLICY,
    "metered.py": POLICY + "\nimport prometheus_client\nprometheus_client.Counter('calls', 'Can be registered only once')\n",
}
NEW_KEYS = key_file(kept="2099-12-31", revoked="revoked", added="2099-12-31")
EDITS = {
    "paper": {
        "only keys": ({}, {}),
        "a constant policy": ({"policy": "constant:4-0-4"}, {}),
        "a trained policy": ({"policy": "ppo_provider"}, {}),
        "a policy class": ({"policy": "plain:Fixed"}, {}),
        "an alias": ({"engine": ENGINE | {"aliases": ["chat"]}}, {}),
        "a budget": ({"trade": {"budget_per_day": 5}}, {}),
        "a name, which needs a restart": ({"name": "second"}, {}),
        "other terms": ({}, {"terms.yaml": "defaults: [open]\ngossip_s: 7\n"}),
        "other terms and a budget": ({"trade": {"budget_per_day": 5}}, {"terms.yaml": "defaults: [open]\ngossip_s: 7\n"}),
        "invalid terms": ({}, {"terms.yaml": "defaults: [open]\ngossip_s: -1\n"}),
        "invalid policy": ({"policy": "missing"}, {}),
        "invalid setting": ({"colour": "red"}, {}),
        "invalid YAML": ({}, {"node.yaml": "policy: ["}),
        "invalid line of keys": ({}, {"users.keys": NEW_KEYS + "nonsense\n"}),
    },
    "plain:Fixed": {
        "an unchanged class": ({}, {}),
        "an edited class": ({}, {"plain.py": POLICY + "\nVERSION = 2\n"}),
        "invalid class": ({}, {"plain.py": "class Fixed("}),
    },
    "metered:Fixed": {"a class that imports only once": ({}, {})},
}
"""By the policy that a node starts with: the changed settings and files of each case."""


def write(folder, settings, files):
    for name, text in (FILES | {"node.yaml": json.dumps(SETTINGS | settings)} | files).items():
        (folder / name).write_text(text)


@contextmanager
def running_node(source, folder, **options):
    command = sys.executable, "-m", "live_bridge", "serve", "--config=node.yaml"
    options = {"env": environment(source), "stdout": subprocess.DEVNULL} | options
    with subprocess.Popen(command, cwd=folder, stderr=subprocess.PIPE, text=True, **options) as process:
        guard = Timer(TIMEOUT_S, process.kill)
        guard.start()
        try:
            yield process
        finally:
            guard.cancel()
            process.kill()


def wait_for_log(process, *events):
    line = ""
    for line in process.stderr:
        if line.startswith("{") and json.loads(line)["what"] in events:
            return json.loads(line)
    raise ChildProcessError(f"the node ended: {line.strip()}")


def reload(process):
    process.send_signal(signal.SIGHUP)
    return wait_for_log(process, "reloaded", "not reloaded")


def get(url, key="kept"):
    try:
        with urlopen(Request(url, headers={"authorization": f"Bearer {key}"})) as reply:
            return reply.status, json.load(reply)
    except HTTPError as error:
        return error.code, {}


def observe(url):
    _, status = get(f"{url}/status")
    _, models = get(f"{url}/v1/models")
    return {f"{key} key": get(f"{url}/v1/models", key)[0] for key in ("revoked", "deleted", "added", "kept")} | {
        "name": status.get("name"),
        "policy": status.get("policy"),
        "budget": status.get("trade", {}).get("budget_per_day"),
        "models": sorted(model["id"] for model in models.get("data", ())),
    }


def run_edits(source, folder, policy):
    folder.mkdir(parents=True)
    initial = {"policy": policy}
    write(folder, initial, {})
    with running_node(source, folder) as process:
        url = wait_for_log(process, "ready")["address"]
        for name, (settings, files) in EDITS[policy].items():
            write(folder, initial | settings, {"users.keys": NEW_KEYS} | files)
            logged = reload(process)
            yield name, {"outcome": "accepted", **observe(url), "log": logged["what"], "waits": logged.get("needs_new_start")}
            write(folder, initial, {})
            reload(process)


def run(source, folder):
    """Return the result of each case for the revision in `source`."""
    results = {}
    for index, (policy, edits) in enumerate(EDITS.items()):
        try:
            results.update(run_edits(source, folder / str(index), policy))
        except OSError as error:
            results = {name: {"outcome": "crashed", "message": str(error)} for name in edits} | results
    return {f"reload: {name}": result for name, result in results.items()}
