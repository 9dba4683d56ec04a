"""The command line: what there is, every setting, errors in one line with status 2, and a node that is small."""

import asyncio
import importlib
import logging
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from live_bridge import cli
from live_bridge.config import defaults, flatten, setting_docs
from live_bridge.http.types import HttpError
from live_bridge.node import serve
from tests.live_bridge.real_nodes import Engine, running_nodes
from wwwserve.conf import ConfigError

ROOT = Path(__file__).parents[2]
MAX_RSS_MB = 180.0


def started(*words: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "live_bridge", *words], cwd=ROOT, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )


def run(*words: str) -> tuple[int, str, str]:
    """Run a command to its end; returns status, output and error output."""
    process = started(*words)
    out, err = process.communicate(timeout=120)
    return process.returncode, out, err


def run_here(capsys: pytest.CaptureFixture[str], *words: str) -> tuple[int, str, str]:
    """The same within this process."""
    try:
        status = cli.main(list(words))
    except SystemExit as end:
        status = int(end.code or 0)
    shown = capsys.readouterr()
    return status, shown.out, shown.err


# -- what there is


@pytest.mark.parametrize("words", [(), ("--help",), ("-h",)])
def test_without_a_job_all_jobs_are_shown_with_what_they_are_for(
    capsys: pytest.CaptureFixture[str], words: tuple[str, ...]
) -> None:
    status, out, err = run_here(capsys, *words)
    assert (status, err) == (0, "")
    for name, job in cli.JOBS.items():
        assert re.search(rf"^  {name} +{re.escape(job.meaning)}$", out, re.MULTILINE)


def test_the_first_look_needs_none_of_the_nodes_libraries() -> None:
    program = (
        "import sys; from live_bridge.cli import main; main([]); print(sorted(set(sys.modules) & {'numpy', 'yaml', 'uvloop'}))"
    )
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == "[]"


@pytest.mark.parametrize("name", cli.JOBS)
def test_every_job_can_be_called_and_explains_itself_with_examples(capsys: pytest.CaptureFixture[str], name: str) -> None:
    job = cli.JOBS[name]
    module = importlib.import_module(job.module)
    assert callable(module.add_arguments) and callable(module.run)
    status, out, err = run_here(capsys, name, "--help")
    assert (status, err) == (0, "")
    flat = " ".join(out.split())
    assert " ".join(job.meaning.split()) in flat and out.startswith(f"usage: live_bridge {name}")
    for example in job.examples:
        assert example in out and example.split()[1] == name


def test_the_help_of_serve_lists_every_setting_with_default_and_meaning(capsys: pytest.CaptureFixture[str]) -> None:
    _, out, _ = run_here(capsys, "serve", "--help")
    listed = {key: (value, meaning) for key, value, meaning in setting_docs()}
    assert list(listed) == [key for key, _ in flatten(defaults())]
    for key, (value, meaning) in listed.items():
        assert meaning, f"{key} is not explained"
        assert re.search(rf"^  {re.escape(key)} +{re.escape(value)} +{re.escape(meaning)}$", out, re.MULTILINE), key


@pytest.mark.parametrize(
    "words",
    [
        pytest.param(("up", "--scenario", "tiny", "--nodes", "1", "--duration", "1"), marks=pytest.mark.e2e),
        ("ledger", "serve", "--data-dir", "{}"),
    ],
)
@pytest.mark.long
def test_a_command_whose_output_nobody_reads_ends_silently(tmp_path: Path, words: tuple[str, ...]) -> None:
    process = started(*(word.format(tmp_path) for word in words))
    process.stdout.close()
    assert [line for line in process.stderr.read().splitlines() if not line.startswith("market: using ")] == []
    assert process.wait(timeout=120) in {0, 1, 141}, "argparse ignores it, and rich has a status of its own"


@pytest.mark.parametrize("words", [("serve", "--engine", "fake"), ("ledger", "audit", "http://127.0.0.1:1")])
@pytest.mark.long
def test_ctrl_c_ends_a_command_silently_however_early(tmp_path: Path, words: tuple[str, ...]) -> None:
    """Python itself must run by then: what it imports before the program is not ours."""
    program = "import _thread, sys; from live_bridge import cli; cli.importlib.import_module = lambda _: _thread.interrupt_main(); "
    program += "import signal; signal.signal(signal.SIGINT, signal.default_int_handler); "  # a shell's background jobs ignore it
    process = subprocess.run(
        [sys.executable, "-c", f"{program}sys.exit(cli.main({list(words)}))"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (process.returncode, process.stdout, process.stderr) == (130, "", "")


def test_words_and_settings_may_be_mixed(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    heard: list[Any] = []
    monkeypatch.setattr(serve, "run", lambda args: heard.append(serve.overrides(args)) or 0)
    words = ["tick_s=3", "--engine", "fake", "decision_interval_s=2", "--join", "http://a:1", "--join", "http://b:2", "name=x"]
    assert run_here(capsys, "serve", *words)[0] == 0
    assert heard == [
        {"join": ["http://a:1", "http://b:2"], "engine.kind": "fake", "tick_s": 3, "decision_interval_s": 2, "name": "x"}
    ]


def test_a_job_that_is_broken_off_by_ctrl_c_ends_with_130(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(args: Any) -> int:
        raise KeyboardInterrupt

    monkeypatch.setattr(serve, "run", interrupted)
    assert run_here(capsys, "serve") == (130, "", "")


# -- errors


def overrides_of(*words: str) -> dict[str, Any]:
    import argparse

    parser = argparse.ArgumentParser()
    serve.add_arguments(parser)
    return serve.overrides(parser.parse_intermixed_args(words))


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["--policy", "paper"], {"policy": "paper"}),
        (["--engine", "http://127.0.0.1:8000"], {"engine.url": "http://127.0.0.1:8000"}),
        (["--launch-model", "a/b"], {"engine.launch_model": "a/b"}),
        (["api.keys_file=null", "time_scale=20"], {"api.keys_file": None, "time_scale": 20}),
        (["peers.allowed_networks=[10.0.0.0/8]"], {"peers.allowed_networks": ["10.0.0.0/8"]}),
        (["name=a=b"], {"name": "a=b"}),
    ],
)
def test_words_become_settings(words: list[str], expected: dict[str, Any]) -> None:
    assert overrides_of(*words) == expected


@pytest.mark.parametrize("word", ["nonsense", "=3", "a=[1", 'a="'])
def test_an_argument_that_is_no_setting_is_refused(word: str) -> None:
    with pytest.raises(ConfigError, match="command line: "):
        overrides_of(word)


Mistake = Callable[[Path], list[str]]
HERE = ["--policy", "paper", "--engine", "fake", "--listen", "127.0.0.1:0"]


def damaged(name: str, content: bytes, mode: int = 0o600) -> Mistake:
    """Words for a node whose data folder has a damaged file."""

    def words(data_dir: Path) -> list[str]:
        data_dir.mkdir()
        (data_dir / name).write_bytes(content)
        (data_dir / name).chmod(mode)
        return HERE

    return words


def engine_key(content: bytes) -> Mistake:
    """Words for a node whose file of the engine's key holds this."""

    def words(data_dir: Path) -> list[str]:
        file = data_dir.parent / "engine.key"
        file.write_bytes(content)
        return [*HERE, f"engine.api_key_file={file}"]

    return words


def no_folder(data_dir: Path) -> list[str]:
    data_dir.write_text("a file")
    return HERE


def in_use(data_dir: Path) -> list[str]:
    """Words for a node whose port is taken."""
    TAKEN.bind(("127.0.0.1", 0))
    TAKEN.listen()
    return [*HERE, "--listen", f"127.0.0.1:{TAKEN.getsockname()[1]}"]


TAKEN = socket.socket()
MISTAKES: dict[str, tuple[Mistake, str]] = {
    "unknown_key": (lambda _: [*HERE, "polcy=paper"], r"command line: polcy is not a setting; did you mean policy\?"),
    "unknown_part": (lambda _: [*HERE, "ledger.key=1"], r"command line: ledger\.key is not a setting; "),
    "bad_value": (lambda _: [*HERE, "tick_s=fast"], r'command line: tick_s must be a valid number, got "fast"'),
    "not_yaml": (lambda _: [*HERE, "tick_s=[1"], r"command line: tick_s must be a valid YAML value, got '\[1'"),
    "no_setting": (lambda _: [*HERE, "nonsense"], r"command line: nonsense must be KEY=VALUE"),
    "unknown_word": (lambda _: [*HERE, "--polcy", "paper"], r"unrecognized arguments: --polcy"),
    "no_config": (lambda _: [*HERE, "--config", "/nope.yaml"], r"/nope\.yaml: cannot be read"),
    "time_scale_of_a_real_engine": (lambda _: ["time_scale=2"], r"time_scale must be 1 with a real engine"),
    "listen": (lambda _: [*HERE, "--listen", "9000"], r"listen must be HOST:PORT, got "),
    "listen_nowhere": (
        lambda _: [*HERE, "--listen", "203.0.113.1:1", "api.keys_file=null"],
        r"listen: 203\.0\.113\.1:1: cannot be used: ",
    ),
    "port_taken": (in_use, r"listen: 127\.0\.0\.1:\d+: cannot be used: Address already in use"),
    "engine_url": (lambda _: ["--engine", "localhost:8000"], r"engine\.url must be http://HOST\[:PORT\]"),
    "engine_port": (lambda _: ["--engine", "http://localhost:99999"], r"engine\.url must be http://HOST\[:PORT\]"),
    "engine_key": (lambda _: [*HERE, "engine.api_key_file=/nope"], r"engine\.api_key_file: /nope: cannot be read"),
    "engine_key_empty": (engine_key(b" \n"), r"engine\.api_key_file: .*engine\.key: must hold one key in one line, found 0 lines"),
    "engine_key_two": (engine_key(b"sk-a\nsk-b\n"), r"engine\.api_key_file: .*: must hold one key in one line, found 2 lines"),
    "no_policy": (lambda _: [*HERE, "--policy", "ppo_wwserve"], r"there is no ppo_wwserve; did you mean ppo_wwwserve\?"),
    "policy_of_markets": (lambda _: [*HERE, "--policy", "central"], r"central is a central scheduler"),
    "no_market": (lambda _: [*HERE, "market=papr"], r"conf/market: has no papr\.yaml; did you mean paper\?"),
    "no_profile": (lambda _: [*HERE, "--profile", "l4_qwen3_8c"], r"conf/serving: has no l4_qwen3_8c\.yaml; did you mean "),
    "join_afar": (
        lambda _: [*HERE, "--join", "http://10.0.0.1:1"],
        r"join: .*is in no allowed network; add one to peers\.allowed_networks",
    ),
    "no_dsn": (lambda _: [*HERE, "ledger.storage=postgres"], r"ledger: ledger\.dsn: must be a PostgreSQL address"),
    "advertise": (lambda _: [*HERE, "--advertise", "me:9000"], r"advertise must be http://HOST\[:PORT\]"),
    "network": (lambda _: [*HERE, "--network", "a b"], r"network must be 1 to 64 of A-Z a-z 0-9 \. _ -, got 'a b'"),
    "allow": (lambda _: [*HERE, "peers.allowed_networks=[here]"], r"peers\.allowed_networks: 'here' is not a network in CIDR form"),
    "keys": (lambda _: [*HERE, "api.keys_file=/nope"], r"/nope: cannot be read"),
    "certificate": (lambda _: [*HERE, "tls.cert_file=/nope"], r"tls: /nope: cannot be used"),
    "log": (lambda _: [*HERE, "log.file=/proc/nope/x"], r"log\.file: /proc/nope/x: cannot be written"),
    "data_dir_is_a_file": (no_folder, r"data_dir: .*cannot be written: File exists; name another folder"),
    "key_garbage": (damaged("node.key", b"garbage\n"), r"node\.key: must hold 64 hexadecimal characters, found 7"),
    "key_of_all": (damaged("node.key", b"00" * 32, 0o644), r"node\.key: a key must be readable by its owner alone, .*chmod 600"),
    "ledger_garbage": (damaged("ledger.sqlite", b"garbage" * 100), r"ledger: .*ledger\.sqlite: cannot be used as a ledger"),
    "ledger_key_garbage": (damaged("ledger.key", b"?"), r"ledger\.key: must hold 64 hexadecimal characters"),
}


@pytest.mark.parametrize("error", MISTAKES)
def test_a_mistake_is_one_line_and_status_2(tmp_path: Path, capsys: pytest.CaptureFixture[str], error: str) -> None:
    words, message = MISTAKES[error]
    data_dir = tmp_path / "data"
    override_words = words(data_dir)
    status, out, err = run_here(capsys, "serve", *override_words, "--data-dir", str(data_dir))
    assert (status, out) == (2, ""), err
    assert re.match(r"live_bridge serve: .+\n\Z", err), err
    assert re.search(message, err), err
    assert "Traceback" not in err and len(err) < 1000
    assert not list(tmp_path.rglob("event_log*.jsonl")), "a service manager tries again every few seconds"


@pytest.fixture(scope="module", autouse=True)
def let_go() -> Iterator[None]:
    yield
    TAKEN.close()


@pytest.fixture(autouse=True)
def log_as_before() -> Iterator[None]:
    """A node in this process logs to a standard error that is the test's own."""
    root = logging.getLogger()
    before = list(root.handlers)
    yield
    root.handlers[:] = before


@pytest.mark.long
async def test_the_wrong_network_is_named_with_the_right_one(tmp_path: Path) -> None:
    async with Engine() as engine, running_nodes(tmp_path, [engine], network="berlin") as nodes:
        words = ["serve", *HERE, "--data-dir", str(tmp_path / "data"), "--join", nodes.urls[0]]
        status, _, err = await asyncio.to_thread(run, *words, "--network", "paris")
        assert status == 2
        assert err == (f"live_bridge serve: join: {nodes.urls[0]} is in network berlin, this node in paris; set network=berlin\n")


@pytest.mark.long
async def test_one_data_dir_is_not_shared_by_two_nodes(tmp_path: Path) -> None:
    async with Engine() as engine, running_nodes(tmp_path, [engine]) as nodes:
        words = ["serve", *HERE, "--engine", engine.url, "--data-dir", str(nodes.data_dirs[0])]
        status, _, err = await asyncio.to_thread(run, *words)
        assert status == 2 and err.count("\n") == 1
        assert "another node writes here; give each node a separate data_dir" in err
        assert (await nodes.ask(0))[0] == 200


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["serv"], "live_bridge: there is no serv; did you mean serve?"),
        (["nonsense"], "live_bridge: there is no nonsense; choose from calibrate, check, "),
        (["ledger"], "live_bridge ledger: the following arguments are required: "),
        (["ledger", "audit", "/nope"], "live_bridge ledger: /nope: does not exist"),
        (["replay", "/nope"], "live_bridge replay: /nope: cannot be read (No such file"),
        (["fake-engine", "--profile", "nope"], "live_bridge fake-engine: conf/serving: has no nope.yaml; "),
    ],
)
def test_slips_of_other_jobs_are_one_line_too(capsys: pytest.CaptureFixture[str], words: list[str], message: str) -> None:
    status, out, err = run_here(capsys, *words)
    assert (status, out, err.count("\n")) == (2, "", 1)
    assert err.startswith(message)


# -- what a node costs


def rss_mb(pid: int) -> float:
    """Memory of a process that is in use."""
    [line] = [line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("VmRSS")]
    return int(line.split()[1]) / 1024


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="memory is read from /proc")
@pytest.mark.long
async def test_a_node_needs_little_memory(tmp_path: Path) -> None:
    async with Engine() as engine, running_nodes(tmp_path, [engine]) as nodes:
        member = nodes.members[0]
        words = ["--engine", engine.url, "--listen", member.url.removeprefix("http://"), "--data-dir", str(tmp_path / "data")]
        await nodes.tell(0, signal.SIGTERM)
        process = started("serve", *words)
        try:
            await nodes.until(lambda: is_ready(nodes))
            await nodes.ask(0)
            await asyncio.sleep(1.0)  # some rounds of upkeep
            memory_mb = rss_mb(process.pid)
        finally:
            process.send_signal(signal.SIGTERM)
            _, err = process.communicate(timeout=120)
        assert process.returncode == 0, err
        assert memory_mb <= MAX_RSS_MB


async def is_ready(nodes: Any) -> bool:
    try:
        with await nodes.client.request("GET", f"{nodes.urls[0]}/ready", connect_timeout_s=1.0, first_byte_timeout_s=5.0) as reply:
            return bool(reply.status == 200)
    except HttpError:
        return False
