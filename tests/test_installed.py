"""An installed `wwwserve` works in somebody's project, whose own folders have the names of ours."""

import json
import os
import subprocess
import sys
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from tests.programs import check_q_learning, copy_checkout
from tests.serve import serve

ROOT = Path(__file__).parents[1]
PINS = ["--constraints", str(ROOT / "constraints" / "dev.txt")]
THEIRS = ("conf/config.yaml", "envs/__init__.py", "agents/__init__.py", "market/__init__.py", "train.py")
PROGRAM = """
import agents, envs, market, train
import pettingzoo, wwwserve
assert all(module.__file__.startswith({folder!r}) for module in (agents, envs, market, train))
env = pettingzoo.make("parallel", "wwwserve/market-v4", scenario="tiny")
env.reset(seed=1)
while env.agents:
    env.step({{agent: env.action_space(agent).sample() for agent in env.agents}})
print(wwwserve.__file__)
"""
Q_NETWORK = """
import stable_baselines3, wwwserve
batch = wwwserve.BatchedMarket(wwwserve.scenario("tiny"), wwwserve.terms("open"), wwwserve.profiles())
model = stable_baselines3.DQN("MlpPolicy", wwwserve.MarketVecEnv(batch, heads=["commit"]), buffer_size=500).learn(200)
wwwserve.export(model, "q_network")
"""


def run(folder: Path, *words: str | Path) -> str:
    """Run a command to its end, and return what it prints."""
    done = subprocess.run(words, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module", params=["wheel", "git"])
def programs(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the package in a new environment; gives the folder of its programs."""
    uv, folder = [sys.executable, "-m", "uv", "--quiet"], tmp_path_factory.mktemp("environment")
    run(folder, *uv, "venv", "--python", sys.executable, "venv")
    wheels = [f"--find-links={place}" for place in os.environ.get("PIP_FIND_LINKS", "").split()]  # such as torch's CPU build
    install = [*uv, "pip", "install", "--python", "venv", *wheels]
    if request.param == "git":
        run(folder, *install, *PINS, f"wwwserve[live] @ git+{ROOT.as_uri()}")
    else:
        source = copy_checkout(tmp_path_factory.mktemp("source"))
        run(folder, *uv, "build", "--wheel", "--no-build-isolation", "--python", sys.executable, "--out-dir", folder, source)
        wheel = next(folder.glob("*.whl"))
        run(folder, *install, *PINS, f"wwwserve[live] @ {wheel.as_uri()}")
    return folder / "venv" / "bin"


@pytest.mark.slow
def test_a_project_of_its_own_plays_trains_evaluates_and_serves(programs: Path, tmp_path: Path) -> None:
    for name in THEIRS:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("")
    assert run(tmp_path, programs / "python", "-c", PROGRAM.format(folder=str(tmp_path))).startswith(str(programs.parent))
    check_q_learning(programs / "python", tmp_path)
    short = "env.horizon_s=300", "env.arrivals_until_s=300", "agents.steps=800", "eval_seeds=2"
    run(
        tmp_path,
        programs / "wwwserve",
        "train",
        "preset=finetune",
        "env=recorded",
        *short,
        "finetune.validation_episodes=2",
        "name=own",
        "tracking=none",
        "output=mine",
    )
    assert (tmp_path / "mine" / "own" / "policy.onnx").is_file()
    policies = "policies=[mine/own,ppo_provider]"
    run(tmp_path, programs / "wwwserve", "evaluate", policies, "env=paper-1", "seeds=2", "output=found")  # from a subfolder
    assert json.loads((tmp_path / "found" / "evaluation.json").read_text())
    assert status_after_a_chat(programs, tmp_path, "mine/own")["handover"]["to"] == "ppo_node"
    run(tmp_path, programs / "python", "-c", Q_NETWORK)
    status = status_after_a_chat(programs, tmp_path, "q_network", "--data-dir=second")
    assert status["policy_version"]["name"] == "q_network"


def status_after_a_chat(programs: Path, folder: Path, policy: str, *settings: str) -> dict:
    node = [str(programs / "live_bridge"), "serve", "--engine", "fake", "--policy", policy, *settings, "time_scale=20"]
    with serve(*node, folder=folder) as url:
        with urlopen(f"{url}/v1/models") as reply:
            model = json.load(reply)["data"][0]["id"]
        content = json.dumps({"model": model, "messages": [{"role": "user", "content": "Hello"}], "max_tokens": 3}).encode()
        with urlopen(Request(f"{url}/v1/chat/completions", content, {"content-type": "application/json"})) as reply:
            assert json.load(reply)["choices"][0]["message"]["content"]
        with urlopen(f"{url}/status") as reply:
            return json.load(reply)
