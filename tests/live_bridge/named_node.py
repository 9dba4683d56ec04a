"""A node for which `pods.test` has the addresses in the file $PODS: `python -m tests.live_bridge.named_node serve ...`."""

import os
import socket
import sys
from pathlib import Path

from live_bridge import cli
from live_bridge.engine.replicas import replica_set

true_getaddrinfo = socket.getaddrinfo


def getaddrinfo(host, *args, **kwargs):
    hosts = Path(os.environ["PODS"]).read_text().split() if host == "pods.test" else [host]
    if not hosts:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return [entry for one in hosts for entry in true_getaddrinfo(one, *args, **kwargs)]


if __name__ == "__main__":
    socket.getaddrinfo = getaddrinfo
    replica_set.LOOKUP_S = 0.05
    sys.exit(cli.main())
