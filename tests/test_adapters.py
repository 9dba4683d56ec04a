"""Libraries that cannot live beside each other train on the market, each in its own environment; `make adapters` makes those.

The programs are the examples of docs/algorithm.md, shortened to one update.
"""

import re
from pathlib import Path

import pytest

from tests.doc_examples import LONG, Example, shortened
from tests.programs import check_evaluates_and_serves, run

ROOT = Path(__file__).parents[1]
NOTE = re.compile(r"make test-adapters runs it in (\.venv-\w+)")
EXAMPLES = {str(example): example for example in LONG if NOTE.search(example.note[1])}
WITHOUT_CLUSTER = """
import os
os.environ |= {"RAY_ENABLE_AUTO_CONNECT": "0", "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0"}  # the second: use the loopback address
import ray
ray.put = lambda value: value
"""
"""RLlib learns in one process here, and would start a cluster only to store values that no worker reads."""
CLUSTER = """
import os, subprocess, sys
import ray
from ray.cluster_utils import Cluster
os.mkdir("elsewhere")
os.chdir("elsewhere")  # workers inherit the folder in which Ray was started
cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 1})
cluster.add_node(num_cpus=1)
cluster.wait_for_nodes()
os.chdir("..")
try:
    ray.init(address=cluster.address)
    assert [node["Resources"]["CPU"] for node in ray.nodes()] == [1.0, 1.0]
    ray.shutdown()
    address = f"hydra.launcher.ray.init.address={cluster.address}"
    done = subprocess.run([sys.executable, *sys.argv[1:], "hydra/launcher=ray_cluster", address])
finally:
    cluster.shutdown()
sys.exit(done.returncode)
"""


@pytest.mark.adapters
@pytest.mark.parametrize("example", EXAMPLES.values(), ids=str)
def test_a_program_of_the_tutorial_runs_and_its_export_serves(example: Example, tmp_path: Path) -> None:
    note = NOTE.search(example.note[1])
    assert note
    start = WITHOUT_CLUSTER if note[1] == ".venv-ray" else ""
    (tmp_path / "example.py").write_text(start + shortened(example).text, encoding="utf-8")
    done = run(note[1], tmp_path, "example.py")
    assert done.returncode == 0, done.stderr
    if "STEPS" in example.text:
        check_evaluates_and_serves("my_policy", tmp_path)


@pytest.mark.adapters
def test_the_environment_for_torchrl_and_the_task_for_benchmarl_pass_their_checks(tmp_path: Path) -> None:
    done = run(".venv-torchrl", tmp_path, "-m", "tests.torchrl_checks")
    assert done.returncode == 0, done.stderr


@pytest.mark.adapters
def test_jobs_of_a_multirun_run_on_two_nodes_of_ray(tmp_path: Path) -> None:
    (tmp_path / "cluster.py").write_text(CLUSTER)
    (tmp_path / "own.yaml").write_bytes((ROOT / "examples" / "own_scenario.yaml").read_bytes())
    words = ["-m", "env=tiny,own.yaml", "seed=1", "agents=local_only", "eval_seeds=2", "tracking=none"]
    done = run(".venv-ray", tmp_path, "cluster.py", str(ROOT / "train.py"), *words)
    assert done.returncode == 0, done.stderr
    (sweep,) = (tmp_path / "runs" / "sweeps").iterdir()
    jobs = sorted(path.name for path in sweep.iterdir() if path.is_dir())
    assert jobs == ["0_env=tiny", "1_env=own.yaml"] and not any((tmp_path / "elsewhere").iterdir())
    assert all((sweep / job / "evaluation.json").exists() for job in jobs)
