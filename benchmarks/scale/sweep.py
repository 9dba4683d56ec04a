"""A sweep on a Ray cluster of three hosts, as examples/README.md starts it; one host dies while it trains."""

import argparse
import json
import secrets
import tempfile
import time
from pathlib import Path

from benchmarks.measure import ROOT
from benchmarks.scale.hosts import REGIONS, Host, World, isolate, run
from live_bridge.errors import UserError

SEEDS = 3
TRAINING = ("env=tiny", "agents=ppo", "agents.steps=150_000", "agents.checkpoint_every=10_000", "eval_seeds=2", "tracking=none")


def main() -> None:
    """Print as JSON how many runs Ray has restarted, and which have the same policy as in a sweep on one machine."""
    parser = argparse.ArgumentParser("python -m benchmarks.scale.sweep", description=__doc__)
    parser.add_argument("out", type=Path, help="a new folder for the runs and the logs")
    parser.add_argument("--venv", type=Path, default=ROOT / ".venv-ray", help="has Ray (default: that of `make adapters`)")
    args = parser.parse_args()
    programs, out = args.venv.resolve() / "bin", args.out.resolve()
    try:
        isolate()
        out.mkdir(parents=True)
        with tempfile.TemporaryDirectory() as folder, World(Path(folder)) as world:
            sweep([world.add(region) for region in REGIONS], programs, out, folder)
        run(*command(programs, out / "alone"))
    except (UserError, FileExistsError) as error:
        parser.exit(1, f"{parser.prog}: {error}\n")
    policies = [file.relative_to(out) for file in sorted(out.glob("*/*/policy.onnx"))]
    same = [file.parts[0] for file in policies if (out / file).read_bytes() == (out / "alone" / file).read_bytes()]
    print(json.dumps({"restarts": (out / "sweep.log").read_text().count("the task will be retried"), "same_policy": same}))


def command(programs: Path, out: Path) -> list[str]:
    return [str(programs / "python"), str(ROOT / "train.py"), "-m", *TRAINING, f"seed=range({SEEDS})", f"hydra.sweep.dir={out}"]


def sweep(hosts: list[Host], programs: Path, out: Path, scratch: str) -> None:
    head, *_, victim = hosts
    environment = {"RAY_USAGE_STATS_ENABLED": "0", "RAY_TMPDIR": scratch}
    environment |= {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": secrets.token_hex()}
    environment |= {"RAY_grpc_client_keepalive_time_ms": "30000", "RAY_grpc_client_keepalive_timeout_ms": "30000"}
    for host in hosts:
        role = ["--head", "--port=6379", "--include-dashboard=false"] if host is head else [f"--address={head.address}:6379"]
        words = [str(programs / "ray"), "start", *role, f"--node-ip-address={host.address}", "--num-cpus=1"]
        if host.start(words, out / "ray.log", environment).wait():
            raise UserError(f"Ray does not start on {host.name}; see {out / 'ray.log'}")
    driver = head.start([*command(programs, out), "hydra/launcher=ray_cluster"], out / "sweep.log", environment)
    while driver.poll() is None and len(list(out.glob("*/checkpoint.pt"))) < SEEDS:
        time.sleep(0.1)
    victim.power_off()
    if driver.wait():
        raise UserError(f"the sweep has ended with status {driver.returncode}; see {out / 'sweep.log'}")


if __name__ == "__main__":
    main()
