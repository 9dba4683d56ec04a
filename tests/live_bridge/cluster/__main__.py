"""Patches the interpreter, and only then imports the nodes."""

import os
import sys

from .hooks import attach
from .processes import Kernel

ENVIRONMENT = {"PYTHONHASHSEED": "0", "OMP_NUM_THREADS": "1"}

if __name__ == "__main__":
    if sys.platform != "linux":
        sys.exit("simulated clusters need Linux")
    if not ENVIRONMENT.items() <= os.environ.items():
        os.execve(sys.executable, sys.orig_argv, os.environ | ENVIRONMENT)
    kernel = Kernel()
    attach(kernel)

    from .cli import main

    sys.exit(main(kernel))
