"""The command `wwwserve`. The code of a subcommand is imported only when it runs."""

import sys
from collections.abc import Sequence
from importlib import import_module
from typing import NamedTuple

from wwwserve.packages import explained


class Command(NamedTuple):
    module: str  # has main(arguments) -> exit status
    meaning: str


COMMANDS = {
    "train": Command("wwwserve.agents.training.cli", "train a policy, compare it with every baseline, and export it"),
    "evaluate": Command("wwwserve.agents.evaluation.evaluate", "evaluate policies on the same seeds of a scenario"),
    "plan": Command("wwwserve.plan.cli", "replay your fleet's traffic, and get the cheapest policy that meets your target"),
    "crossplay": Command("wwwserve.agents.evaluation.crossplay", "play different policies in one market"),
    "exploit": Command("wwwserve.agents.exploit.run", "find what an owner gains by leaving a policy"),
    "benchmark": Command("wwwserve.agents.benchmark.run", "score learners and policies on a benchmark's tasks"),
    "policies": Command("wwwserve.agents.evaluation.list_policies", "list the shipped policies, or verify them"),
    "record": Command(
        "wwwserve.agents.evaluation.record_episode", "write an episode's requests and simulated results, for `compare`"
    ),
    "tune": Command("wwwserve.agents.training.tune", "search a learner's hyperparameters"),
}
USAGE = """usage: wwwserve COMMAND [...]; `wwwserve COMMAND --help` shows examples and all settings

{}

examples:
  wwwserve train env=wwwserve agents=ppo
  wwwserve evaluate "policies=[ppo_provider,tuned_autoscaler]" seeds=50
  wwwserve plan --example
"""


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit status. A user's error prints one line and returns 2, without a traceback."""
    name, *arguments = (sys.argv[1:] if argv is None else argv) or ["--help"]
    with explained(f"wwwserve {name}"):
        from wwwserve.atomic_io import DiskFullError
        from wwwserve.conf import ConfigError, suggest

        if name in {"-h", "--help"}:
            print(USAGE.format("\n".join(f"  {command:<10} {about.meaning}" for command, about in COMMANDS.items())), end="")
            return 0
        if name not in COMMANDS:
            print(f"wwwserve: there is no {name}; {suggest(name, COMMANDS)}", file=sys.stderr)
            return 2
        sys.path.insert(0, "")  # policies and functions of one's own are named as `python -m` finds them
        try:
            return int(import_module(COMMANDS[name].module).main(arguments) or 0)
        except ConfigError as error:
            print(f"wwwserve {name}: {error}", file=sys.stderr)
            return 2
        except DiskFullError as error:
            print(f"wwwserve {name}: {error}", file=sys.stderr)
            return 1
        except KeyboardInterrupt:
            return 130
