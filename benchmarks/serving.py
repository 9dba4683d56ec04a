"""`python -m benchmarks.serving` runs its successor, `python -m benchmarks.simulator`."""

import sys

from benchmarks.simulator import main

if __name__ == "__main__":
    print("benchmarks.serving is deprecated; running benchmarks.simulator, which measures the whole market", file=sys.stderr)
    main()
