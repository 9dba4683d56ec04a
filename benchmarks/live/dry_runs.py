"""Runs `live_bridge check --dry-run` for several hosts and training seeds, and reports how often the first episode gains."""

import argparse
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from benchmarks.measure import ROOT, report

HOSTS = "h200_qwen3_8b/4", "l40s_qwen3_8b", "l4_qwen3_8b"
COLUMNS = "slowdown", "start_s", "episode_s", "gain", "gain_percent", "cost_percent", "attainment_percent"
ROW = re.compile(r"^ *x (\S+) +(\d+) +(\d+) +([-+][\d,]+) +(\d+)% +(\d+)% +([\d.]+)%$", re.MULTILINE)


def dry_run(host: str, seed: int, folder: Path) -> dict[str, Any]:
    profile, _, sharers = host.partition("/")
    args = [f"--profiles={profile}", f"--engines-per-gpu={sharers or 1}", f"--training-seed={seed}"]
    args.append(f"--out={folder}/{profile}-{sharers or 1}-{seed}")
    begun_s = time.monotonic()
    done = subprocess.run(
        [sys.executable, "-m", "live_bridge", "check", "--dry-run", *args], capture_output=True, text=True, check=False
    )
    lead = re.search(r"lead over tuned_pricing_rule is (\S+)", done.stdout)
    if done.returncode or not lead:
        sys.exit(f"{host}: the dry run has failed:\n{done.stdout}{done.stderr}")
    print(f"{host}, seed {seed}:", *(row[0] for row in ROW.finditer(done.stdout)), sep="\n", flush=True)
    rows = [dict(zip(COLUMNS, (float(cell.replace(",", "")) for cell in row), strict=True)) for row in ROW.findall(done.stdout)]
    return {"variants": rows, "lead": float(lead[1]), "wall_s": time.monotonic() - begun_s}


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.live.dry_runs", description=__doc__)
    parser.add_argument("hosts", nargs="*", default=HOSTS, metavar="PROFILE[/ENGINES_PER_GPU]", help=f"default: {' '.join(HOSTS)}")
    parser.add_argument("--seeds", type=int, default=3, metavar="N", help="default: %(default)s")
    parser.add_argument(
        "--keep", type=Path, default=ROOT / "runs/dry_runs", metavar="FOLDER", help="for the policies, which are reused"
    )
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep the last line here too")
    args = parser.parse_args()
    hosts = {host: [dry_run(host, seed, args.keep) for seed in range(args.seeds)] for host in args.hosts}
    report("live.dry_runs", {"hosts": hosts}, args.json)


if __name__ == "__main__":
    main()
