"""The unit and the polkit rule, under real systemd."""

from uuid import uuid4

import pytest

from tests.deploy.guest import chat, soon

pytestmark = pytest.mark.deploy
UNIT, CONFIG, PORT = "wwwserve-node", "/etc/wwwserve/node.yaml", 9000
BRIDGE = "/opt/wwwserve/.venv/bin/live_bridge"
ENGINE = f"{BRIDGE} fake-engine --profile l4_qwen3_8b --port 8000"
FAKE = "engine: {kind: fake}"


@pytest.fixture(scope="module")
def host(guest):
    guest.run("/srv/base/usr/local/bin/python3 -m venv .venv")  # Debian's Python is too old
    guest.run(".venv/bin/pip install --no-index -f /srv/wheels ./node")
    guest.run("useradd --system --home-dir /var/lib/wwwserve wwwserve && useradd --create-home admin")
    guest.run(f"cp deploy/{UNIT}.service /etc/systemd/system/ && cp deploy/wwwserve-engines.rules /etc/polkit-1/rules.d/")
    guest.write("/etc/systemd/system/vllm.service", f"[Service]\nExecStart={ENGINE}\nKillSignal=SIGKILL\n")  # it does not drain
    guest.write("/usr/local/bin/engine", f"#!/bin/sh -e\nmkdir -p ~/.cache/huggingface ~/.cache/vllm ~/.triton\nexec {ENGINE}\n")
    guest.run("chmod +x /usr/local/bin/engine && systemctl daemon-reload")
    yield guest
    guest.run(f"systemctl stop {UNIT} vllm")


def restart(host, *settings):
    host.run(f"systemctl stop {UNIT} && rm -rf /var/lib/wwwserve")
    host.write(CONFIG, "\n".join(["data_dir: /var/lib/wwwserve", *settings, ""]))
    host.run(f"systemctl start {UNIT}")


def serve(host, *settings):
    restart(host, *settings)
    soon(lambda: host.is_ready(PORT))
    host.run(chat(PORT))


def drains(host, units):
    """Return whether a chat that runs while units stop is answered."""
    name = uuid4().hex
    script = f"{chat(PORT, 100)} -H 'x-request-id: {name}' &\n"
    script += f"until curl -sf '127.0.0.1:{PORT}/requests?id={name}'; do kill -0 $!; sleep 0.1; done\n"
    return host.succeeds(f"{script}systemctl stop {units}; wait $!")


def has_logged(host, pattern):
    return host.succeeds(f"journalctl -u {UNIT} | grep -q '{pattern}'")


def command_of(user, name):
    return f"cd /home/admin && sudo -u {user} {BRIDGE} {name} --config {CONFIG}"


def test_systemd_finds_no_fault_in_the_unit(host):
    assert not host.run(f"systemd-analyze verify deploy/{UNIT}.service 2>&1")


def test_a_reload_changes_the_policy(host):
    serve(host, FAKE)
    host.run(f"echo 'policy: paper' >>{CONFIG} && systemctl reload {UNIT}")
    assert soon(lambda: has_logged(host, "reloaded.*paper"))


def test_a_killed_node_returns(host):
    serve(host, FAKE)
    host.run(f"systemctl kill --kill-whom=main -s KILL {UNIT}")
    soon(lambda: not host.is_ready(PORT))
    assert soon(lambda: host.is_ready(PORT))


def test_a_stop_finishes_running_requests(host):
    serve(host, FAKE)
    assert drains(host, UNIT)


def test_a_launched_engine_can_write_its_caches(host):
    serve(host, "engine: {launch_command: [engine], release: stop}")
    assert drains(host, UNIT) and host.succeeds("test -d ~wwwserve/.triton")


def test_a_policy_in_a_home_folder_gets_an_error_that_names_the_cause(host):
    host.run("cp -rT policies_trained/other/ppo_router /home/admin/current && chmod 755 /home/admin")
    restart(host, FAKE, "policy: /home/admin/current")
    host.run("chmod 700 /home/admin")
    assert soon(lambda: has_logged(host, "ProtectHome hides /home"))


class TestAnEngineInItsOwnUnit:
    @pytest.fixture(scope="class", autouse=True)
    @staticmethod
    def node(host):
        engine = "engine: {start_command: [systemctl, start, vllm], stop_command: [systemctl, stop, vllm]}"
        serve(host, "members: {address: 127.0.0.1:9443}", engine)

    def test_the_node_pauses_and_resumes_it(self, host):
        host.run(command_of("wwwserve", "pause"))
        assert not host.succeeds("systemctl is-active vllm")
        host.run(command_of("wwwserve", "resume"))
        assert soon(lambda: host.succeeds(chat(PORT)))

    def test_the_rule_allows_no_more(self, host):
        assert not host.succeeds("sudo -u wwwserve systemctl --no-ask-password restart vllm")

    def test_the_nodes_user_can_invite(self, host):
        assert "wws1_" in host.run(command_of("wwwserve", "invite"))

    @pytest.mark.parametrize("user", ["root", "wwwserve"])
    def test_doctor_finds_no_fault_from_a_closed_home_folder(self, host, user):
        assert "\nnetwork" in host.run(command_of(user, "doctor"))

    def test_doctor_reaches_its_last_check_as_another_user(self, host):
        assert "\nnetwork" in host.attempt(command_of("admin", "doctor")).stdout

    def test_a_shutdown_stops_it_after_the_node_has_drained(self, host):
        assert drains(host, f"{UNIT} vllm")
