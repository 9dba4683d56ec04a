"""Runs `live_bridge check --fine-tune --dry-run` with several training seeds, and reports the hours that it plans."""

import argparse
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from benchmarks.measure import report

HOSTS = "a100_qwen3_32b=4", "h100:Qwen/Qwen3-8B=2"


def dry_run(host: str, seed: int) -> dict[str, Any]:
    profile, _, nodes = host.rpartition("=")
    args = ["check", "--fine-tune", "--dry-run", f"--profiles={profile}", f"--nodes={nodes}", f"--training-seed={seed}"]
    begun_s = time.monotonic()
    done = subprocess.run([sys.executable, "-m", "live_bridge", *args], capture_output=True, text=True, check=False)
    outcome = re.search(r"^(?:Plan: .* about (?P<hours>\S+) hours|Would decline).*", done.stdout, re.MULTILINE)
    if done.returncode or not outcome:
        sys.exit(f"{host}: the dry run made no plan:\n{done.stdout}{done.stderr}")
    print(f"{host}, seed {seed}: {outcome[0]}", flush=True)
    hours = float(outcome["hours"]) if outcome["hours"] else None
    return {"hours": hours, "outcome": outcome[0], "wall_s": time.monotonic() - begun_s}


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.live.plans", description=__doc__)
    parser.add_argument("hosts", nargs="*", default=HOSTS, metavar="PROFILE=NODES", help=f"default: {' '.join(HOSTS)}")
    parser.add_argument("--seeds", type=int, default=5, metavar="N", help="default: %(default)s")
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep the last line here too")
    args = parser.parse_args()
    hosts = {host: [dry_run(host, seed) for seed in range(args.seeds)] for host in args.hosts}
    report("live.plans", {"hosts": hosts}, args.json)


if __name__ == "__main__":
    main()
