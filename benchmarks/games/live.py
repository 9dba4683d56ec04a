"""Runs `live_bridge compare` on a policy, and keeps its verdicts, whatever they are."""

import json
import subprocess
import sys
from typing import Any

from wwwserve.conf.run_folder import new_folder


def compare(policy: str, time_scale: float) -> dict[str, Any]:
    folder = new_folder("runs/compare/games")
    options = [f"--policies={policy}", f"--time-scale={time_scale:g}", f"--out={folder}", "node.capacity.as_trained=false"]
    done = subprocess.run([sys.executable, "-m", "live_bridge", "compare", *options], check=False)
    if done.returncode != 1:  # a missed bound is a result
        done.check_returncode()
    content = json.loads((folder / "compare.json").read_bytes())
    [result] = content["policies"].values()
    [play] = result["plays"]
    return {
        "time_scale": time_scale,
        "requests": content["requests"],
        **{key: result[key] for key in ("load", "missed", "lines")},
        **{key: play[key] for key in ("punctuality", "ruled")},
    }
