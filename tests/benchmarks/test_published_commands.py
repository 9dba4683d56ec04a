"""Each `python -m benchmarks...` of the README, docs/ and benchmarks/ runs at its smallest size, or is listed with a reason."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.deploy.boot import copy_working_tree

ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", *(page for folder in ("docs", "benchmarks", "examples") for page in (ROOT / folder).rglob("*.md"))]
COMMANDS = sorted(
    {found.strip() for page in PAGES for found in re.findall(r"python -m benchmarks\.([^`#\n]*)", page.read_text("utf-8"))}
)
POLICY = "policies_trained/ppo_waves"
NOT_RUN = {
    r"kubernetes$": "needs root and a cluster, and plays a wave of 20 minutes twice",
    r"live$|prefix_cache|routing --engines vllm|harm --paced|gateway.restarts|live.make_model": "needs vLLM: `make test-live`",
    r"algorithms|torchrl_speed|scale.sweep": "needs the environments of `make adapters`: `make test-adapters`",
    r"scale$|scale --nodes|scale.nat": "needs root for its hosts: test_scale.py and test_nat.py run it with --quick",
    r"games|markets.economics --deviation": "its smallest size still has several whole trainings",
    r"soak": "its memory can level off only in an hour",
    r"live.dry_runs|live.publish": "trains for each host, or needs the folder of a check on real engines",
    r"chat_templates|sizes --log|plan quantised": "needs files that the repository lacks",
    r"gateway.(load_generator|proxy|stub_engine)|virtual_nodes": "a part that `gateway` or `clients` starts",
    r"served.(as_trained|seat)$": "a name; its page has the whole command",
}
"""Patterns of commands, with their reasons."""
EXAMPLES = {
    r"served.(as_trained|seat)|quote.nodes": {"FOLDER": POLICY},
    r"paper": {"STUDY": "latencies"},
    r"plan": {"PART": "scale"},
    r"elastic": {"PART": "tune"},
    r"reserve.tune": {"CPU_SECONDS": "0", "420": "0"},
    r"fleets.live": {"[SCENARIO ...] ": ""},
    r"markets.average": {"STAGE...": f"{POLICY} benchmarks/served/trained/seed_1"},
    r"markets": {"my_policies/surge,my_policies/asks": POLICY, "runs/flat,runs/per_token,runs/cost_plus,runs/second_price,": ""},
    r"": {"FOLDER": "runs/folder", "FILE": "runs/file.png", "CHECKOUT": "."},
}
"""What stands for the placeholders of matching commands."""
SMALLEST = {
    r"collusion": "--sellers 2 --runs 0 --seeds 2 --decisions 512 --episodes 2",
    r"elastic tune": "--trials 1",
    r"fleets.live": "short.yaml",
    r"fleets.tune": "--generations 1",
    r"fleets$": "short.yaml --seeds 1",
    r"fleets": "--seeds 1",
    r"live.sizing": "--engines 2 --start-s 60 --episodes 30",
    r"markets( |$)": "--episodes 2 --trials 0",
    r"mechanisms": "tasks=[no-duels,bond-20-share-1] seeds=1 steps=2000 episodes=2",
    r"plan ": "--days 0.1",
    r"reserve.live": "env.horizon_s=600",
    r"routing": "--seconds 2 --repetitions 1",
    r"false_winners|fidelity|markets.(average|economics)|plan.models|reserve.tune|results": "",
    r"": "--quick",
}
"""Further arguments, by the first pattern that matches."""


def smallest(command):
    for pattern, examples in EXAMPLES.items():
        for placeholder, example in examples.items() if re.match(pattern, command) else ():
            command = command.replace(placeholder, example)
    return f"{command} {next(args for pattern, args in SMALLEST.items() if re.match(pattern, command))}".strip()


RUN = sorted({smallest(command) for command in COMMANDS if not any(re.match(pattern, command) for pattern in NOT_RUN)})


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    """Some commands write into the tree, and some take a file of the reader."""
    folder = tmp_path_factory.mktemp("published") / "checkout"
    copy_working_tree(folder)
    history = folder.with_name("history")  # some compare with an earlier release
    subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, history], check=True)
    (history / ".git").rename(folder / ".git")
    fleet = (folder / "benchmarks/fleets/scenarios/01-code-2-container.yaml").read_text()
    (folder / "short.yaml").write_text(fleet.replace("7200", "300"))
    tutorial = (folder / "examples/README.md").read_text("utf-8")
    for name, text in re.findall(r"cat > (\S+) <<'END'\n(.*?)END", tutorial, re.DOTALL):
        (folder / name).write_text(text)
    return folder


def test_each_reason_for_not_running_a_command_is_in_use():
    alternatives = [part for pattern in NOT_RUN for part in re.split(r"\|(?![^(]*\))", pattern)]
    assert [part for part in alternatives if not any(re.match(part, command) for command in COMMANDS)] == []


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("command", RUN)
def test_a_published_command_runs(checkout, command):
    name, *args = shlex.split(command)
    environment = os.environ | {"PYTHONPATH": str(checkout), "WANDB_MODE": "disabled"}
    program = [sys.executable, "-m", f"benchmarks.{name}"]
    done = subprocess.run([*program, *args], cwd=checkout, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "Traceback" not in done.stderr, done.stderr[-2000:]
