"""Stores the verdict or the first report of a `live_bridge check`, and writes its tables into the manual."""

import argparse
import json
import subprocess
import tomllib
from dataclasses import asdict
from pathlib import Path

from benchmarks.live.report import public_command
from benchmarks.measure import ROOT
from benchmarks.results import FIGURES, fill
from live_bridge.tools.check.steps import read_observations
from live_bridge.tools.check.summary import Summary
from live_bridge.tools.compare import behaviour, behaviour_plot
from wwwserve.plotting import default_style

RESULT = ROOT / "benchmarks/results/live/check.json"
PAGE = ROOT / "benchmarks/live/README.md"


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.live.publish", description=__doc__)
    parser.add_argument("out", type=Path, metavar="FOLDER", help="the check's --out")
    parser.add_argument("commit", metavar="COMMIT", help="the full hash of the code that ran it")
    parser.add_argument("--first-report", metavar="NAME", help="store only the first report, as live/NAME")
    args = parser.parse_args()
    folder = args.out
    if not (folder / "check.json").exists():
        parser.error(f"{folder} has no check.json; wait until the check has finished")
    project = subprocess.run(["git", "show", f"{args.commit}:pyproject.toml"], cwd=ROOT, capture_output=True, check=False)
    if project.returncode:
        parser.error(f"COMMIT must be a commit of this repository, got {args.commit}; fetch it first")
    release = tomllib.loads(project.stdout.decode())["project"]["version"]
    content = json.loads((folder / "check.json").read_text(encoding="utf-8"))
    if args.first_report:
        first = content["first_report"]
        stamp = {"commit": args.commit, "command": public_command(first["command"])}
        file = RESULT.with_stem(args.first_report)
        file.write_text(json.dumps(first | stamp) + "\n", encoding="utf-8")
        print(f"wrote {file}; `make results` writes its table")
        return
    if not content["verdict"]:
        parser.error(f"{folder} has no verdict; repeat the check with --max-hours, or add --first-report NAME")
    content.pop("first_report", None)
    content["command"] = public_command(content["command"])
    observed = read_observations(folder, content["runs"])
    content["behaviour"] = {role: [*map(asdict, behaviour.differences(episodes))] for role, episodes in observed.items()}
    summary = Summary.from_json(content)
    content |= {key: getattr(summary, key) for key in ("verdict", "control_verdict", "is_due_to_policy", "is_predicted")}
    RESULT.write_text(json.dumps({"commit": args.commit, "release": release} | content, indent=1) + "\n", encoding="utf-8")
    with default_style():
        figure = behaviour_plot.draw(observed, "paced" if content["is_paced"] else "real")
        figure.savefig(FIGURES / "check.png", dpi=80, metadata={"Software": None})
    PAGE.write_text(fill(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
    print(f"wrote {RESULT}, {FIGURES / 'check.png'} and the tables in {PAGE}")


if __name__ == "__main__":
    main()
