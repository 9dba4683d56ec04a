"""Runs commands in the guest, and asks the nodes there."""

import json
import shlex
import subprocess
import time

PATIENCE_S = 90.0


def soon(condition, patience_s=PATIENCE_S):
    until_s = time.monotonic() + patience_s
    while not (found := condition()):
        assert time.monotonic() < until_s, f"still false after {patience_s:g} s"
        time.sleep(0.5)
    return found


def chat(port, tokens=5):
    """Return a command that prints the headers and the body of an answer, and fails on an error."""
    body = {"model": "l4_qwen3_8b", "messages": [{"role": "user", "content": "hi"}], "max_tokens": tokens}
    return f"curl -sSfi -m {PATIENCE_S:g} 127.0.0.1:{port}/v1/chat/completions --json {shlex.quote(json.dumps(body))}"


class Guest:
    def __init__(self, init_pid):
        self.init_pid = init_pid

    def enter(self, *command):
        words = ["nsenter", "--all", "--target", self.init_pid, "env", "-i", "PATH=/usr/sbin:/usr/bin", *command]
        return subprocess.run(words, input="", capture_output=True, text=True, check=False)

    def attempt(self, script):
        """Run a script as root in /opt/wwwserve, under the guest's systemd."""
        unit = "systemd-run", "-q", "--pipe", "--wait", "--expand-environment=no", "-E", "HOME=/root"
        return self.enter(*unit, "--working-directory=/opt/wwwserve", "bash", "-e", "-c", script)

    def succeeds(self, script):
        return self.attempt(script).returncode == 0

    def run(self, script):
        done = self.attempt(script)
        assert done.returncode == 0, f"{script}\n{done.stdout[-2000:]}\n{done.stderr[-2000:]}"
        return done.stdout

    def write(self, path, text):
        self.run(f"mkdir -p $(dirname {path}) && printf %s {shlex.quote(text)} >{path}")

    def is_ready(self, port):
        return self.succeeds(f"curl -sf 127.0.0.1:{port}/ready")
