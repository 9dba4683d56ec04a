"""Speed of training: `python -m benchmarks.training [--quick] [--json PATH]`. Deprecated: every run logs its own speed."""

import sys
import tempfile
from pathlib import Path

from benchmarks.measure import command_line, report, show
from wwwserve.agents.training.run import RunConfig, train
from wwwserve.conf.compose import configure


def main() -> None:
    args = command_line("training", __doc__, "a shorter run").parse_args()
    overrides = [f"agents.steps={20_000 if args.quick else 200_000}", "quote_search.share=0", "eval_seeds=2", "tracking=none"]
    print(f"benchmarks.training is deprecated; running `wwwserve train {' '.join(overrides)}`", file=sys.stderr)
    with tempfile.TemporaryDirectory() as folder:
        result = train(configure(RunConfig, overrides), Path(folder))
    per_s = result.agent_steps / result.wall_s
    show("Training", ("run", "agent-steps", "per second"), [(result.name, f"{result.agent_steps:,}", f"{per_s:,.0f}")])
    report("training", {"agent_steps": result.agent_steps, "agent_steps_per_s": per_s}, args.json)


if __name__ == "__main__":
    main()
