"""Hosts on one machine: network namespaces in three regions, with the delays of conf/env/_world.yaml between them.

    host - bridge of its region - vde_switch - wirefilter (delay) - vde_switch of all regions

The kernel may lack netem, hence VDE. Users reach each host by a second interface, without delay and also during a partition.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Self

from live_bridge.errors import UserError
from live_bridge.tools.cluster.local_cluster import ONE_THREAD
from wwwserve.conf import FOLDER, read_yaml

DELAY_S: dict[str, dict[str, float]] = read_yaml(FOLDER / "env" / "_world.yaml")["delay_s"]
REGIONS = tuple(DELAY_S)
WAN = "10.0.0.0/24"
PROGRAMS = {"ip": "iproute2", "nft": "nftables", "wirefilter": "vde2", "unshare": "util-linux"}
FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)
POSTGRES = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
INSIDE = "WWWSERVE_ISOLATED"
RULES = """table ip scale {
    chain cut { type filter hook input priority 0; }
    chain count { type filter hook input priority 1; }
}"""
_NAT = """table ip home {
    chain outbound { type nat hook postrouting priority 100; oifname "wan" masquerade random; }
    chain inbound { type filter hook forward priority 0; iifname != "lan" ct state new drop; }
}"""


def missing(extras: Mapping[str, object] | None = None) -> str:
    """Say what this machine lacks for hosts, and how to get it; empty when nothing.

    extras   further packages, and what was found of each; None = those for wrong clocks and PostgreSQL
    """
    packages = [package for program, package in PROGRAMS.items() if not shutil.which(program)]
    packages += [package for package, found in (extras or {"libfaketime": FAKETIME, "postgresql": POSTGRES}).items() if not found]
    if sys.platform != "linux" or os.geteuid() != 0:
        return "network namespaces need Linux, and root"
    if packages:
        return f"programs are missing: apt-get install {' '.join(packages)}"
    probe = subprocess.run(["unshare", "--net", "--mount", "test", "-c", "/dev/net/tun"], capture_output=True, check=False)
    return "network namespaces or /dev/net/tun are unavailable; a container must be privileged" if probe.returncode else ""


def isolate(extras: Mapping[str, object] | None = None) -> None:
    """Run this program again in namespaces of its own: it changes nothing of the machine's network, and leaves no process behind.

    errors   UserError
    """
    if INSIDE not in os.environ:
        if reason := missing(extras):
            raise UserError(reason)
        words = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.orig_argv[1:]]
        os.execvpe("unshare", words, os.environ | {INSIDE: "1"})  # noqa: S606
    if child := os.fork():  # the first process must collect orphans, or a killed PostgreSQL seems to run on
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        while (ended := os.wait())[0] != child:
            pass
        sys.exit(os.waitstatus_to_exitcode(ended[1]))
    run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", "/run/netns")


def run(*words: str) -> str:
    """Run a command to its end and return its output.

    errors   UserError
    """
    done = subprocess.run(words, capture_output=True, text=True, check=False, cwd="/")
    if done.returncode:
        raise UserError(f"{' '.join(words)}: status {done.returncode}: {done.stderr.strip()[-2000:]}")
    return done.stdout


def ip(*commands: str) -> None:
    for command in commands:
        run("ip", *command.split())


class Host(NamedTuple):
    number: int  # from 1
    region: str
    clock_lead_s: int

    @property
    def name(self) -> str:
        return f"host-{self.number}"

    @property
    def address(self) -> str:
        """For other hosts."""
        return f"10.0.0.{self.number}"

    @property
    def user_address(self) -> str:
        return f"10.1.0.{self.number}"

    def run(self, *words: str) -> str:
        return run("ip", "netns", "exec", self.name, *words)

    def start(self, words: Sequence[str], log: Path, environment: Mapping[str, str] = ONE_THREAD) -> subprocess.Popen[bytes]:
        """Start a process that sees this host's network and wall clock."""
        clock = {"LD_PRELOAD": str(FAKETIME), "FAKETIME": f"{self.clock_lead_s:+d}", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        clock |= {"FAKETIME_FORCE_MONOTONIC_FIX": "0", "NO_FAKE_STAT": "1"}  # else timed waits spin, and bytecode seems stale
        with log.open("ab") as output:
            return subprocess.Popen(
                ["ip", "netns", "exec", self.name, *words],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env={**os.environ, **environment, **(clock if self.clock_lead_s else {})},
            )

    def pids(self) -> list[int]:
        return [int(pid) for pid in run("ip", "netns", "pids", self.name).split()]

    def power_off(self) -> None:
        """Kill all processes, with the cable pulled: nobody is told that a connection has ended."""
        ip(f"link set wan-{self.number} down")
        while pids := self.pids():
            for pid in pids:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

    def power_on(self) -> None:
        ip(f"link set wan-{self.number} up")

    def cut_off(self, others: Sequence[Host]) -> None:
        """Drop all packets from these hosts, and no others."""
        self.run("nft", "flush chain ip scale cut;", *(f"add rule ip scale cut ip saddr {one.address} drop;" for one in others))

    def count_bytes(self, *sources: str) -> None:
        """Count the bytes that arrive from each address or network; a packet counts for the first that fits."""
        self.run("nft", *(f"add rule ip scale count ip saddr {source} counter accept;" for source in sources))

    def counted(self) -> list[int]:
        rules = json.loads(self.run("nft", "--json", "list chain ip scale count"))["nftables"]
        return [one["rule"]["expr"][1]["counter"]["bytes"] for one in rules if "rule" in one]

    def connections(self) -> int:
        """Count open connections, without those of users and engines."""
        return len(self.run("ss", "-Htn", "state", "established", "dst", WAN).splitlines())


class World:
    """A context in which hosts can be added; it needs `isolate`."""

    def __init__(self, folder: Path, time_scale: float = 1.0) -> None:
        self._folder = folder
        self._time_scale = time_scale
        self._hosts: list[Host] = []
        self._wires: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        ip("link set lo up", "link add name users up type bridge", "address add 10.1.0.254/24 dev users")
        centre = self._switch("centre")
        for region in REGIONS:
            a, b = (other for other in REGIONS if other != region)
            to_centre_ms = 500 * (DELAY_S[region][a] + DELAY_S[region][b] - DELAY_S[a][b]) / self._time_scale
            self._wire("wirefilter", "-v", f"{self._switch(region, '-t', f'tap-{region}')}:{centre}", "-d", f"{to_centre_ms:g}")
            ip(f"link add name {region} up type bridge", f"link set tap-{region} master {region} up")
        return self

    def __exit__(self, *error: object) -> None:
        for host in self._hosts:
            host.power_off()
            ip(f"link delete wan-{host.number}", f"link delete users-{host.number}", f"netns delete {host.name}")
        for wire in self._wires:
            wire.kill()
            wire.communicate()
        ip(*(f"link delete {bridge}" for bridge in ("users", *REGIONS)))

    def _wire(self, *words: str) -> None:
        with (self._folder / "wires.log").open("ab") as log:
            self._wires.append(subprocess.Popen(words, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True))

    def _switch(self, name: str, *words: str) -> Path:
        path = self._folder / f"switch-{name}"
        self._wire("vde_switch", "-s", str(path), *words)
        while not (path / "ctl").exists() or (words and f"tap-{name}" not in run("ip", "link")):
            if self._wires[-1].poll() is not None:
                raise UserError(f"vde_switch has ended with status {self._wires[-1].returncode}; it needs /dev/net/tun")
            time.sleep(0.01)
        return path

    def add(self, region: str, clock_lead_s: int = 0) -> Host:
        host = Host(len(self._hosts) + 1, region, clock_lead_s)
        ip(f"netns add {host.name}", f"-n {host.name} link set lo up")
        for link, bridge, address in (("wan", region, host.address), ("users", "users", host.user_address)):
            ip(f"link add name {link}-{host.number} master {bridge} up type veth peer name {link} netns {host.name}")
            ip(f"-n {host.name} address add {address}/24 dev {link}", f"-n {host.name} link set {link} up")
        host.run("nft", RULES)
        self._hosts.append(host)
        return host

    def add_behind_nat(self, region: str) -> Host:
        """Add a host behind a home router of its own, which picks random ports and lets no connection in."""
        router, host = self.add(region), self.add(region)
        ip(f"-n {host.name} address flush dev wan", f"-n {router.name} link add lan type veth peer name lan netns {host.name}")
        for one, address in ((router, "192.168.0.1"), (host, "192.168.0.2")):
            ip(f"-n {one.name} address add {address}/24 dev lan", f"-n {one.name} link set lan up")
        ip(f"-n {host.name} route add default via 192.168.0.1")
        router.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        router.run("nft", _NAT)
        return host
