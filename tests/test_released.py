"""What users have from releases 0.1.0 to 0.9.0 keeps opening: a test for each row of tests/released/README.md."""

import asyncio
import csv
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tarfile
import time
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import numpy as np
import pettingzoo
import pytest

from live_bridge.config import TERMS_FILE, load_terms, node_settings
from live_bridge.network.joining import enrol
from live_bridge.network.roster import Roster
from live_bridge.tools.local_cluster import reserve_ports
from tests.serve import serve
from wwwserve.agents.evaluation import evaluate
from wwwserve.agents.evaluation.episodes import Settings
from wwwserve.agents.policies.policy import load
from wwwserve.agents.training.cli import resumed
from wwwserve.agents.training.loop import read_checkpoint
from wwwserve.agents.training.run import RunConfig, train
from wwwserve.conf import flatten, read_yaml
from wwwserve.conf.compose import configure
from wwwserve.plan import node_folder

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[1]


@pytest.fixture
def released(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Copy the files into the working directory."""
    shutil.copytree(ROOT / "tests" / "released", tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def live_bridge(*words: str) -> str:
    """Run a command to its end, and return what it prints."""
    done = subprocess.run([sys.executable, "-m", "live_bridge", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def node(*words: str) -> AbstractContextManager[str]:
    """Run a node with the released settings; gives its URL when it is ready."""
    return serve(sys.executable, "-m", "live_bridge", "serve", "--config", "node.yaml", "--data-dir", "node", *words)


def fake_node(*words: str) -> AbstractContextManager[str]:
    return serve(sys.executable, "-m", "live_bridge", "serve", "--engine=fake", *words)


def test_a_node_starts_on_its_data_and_keeps_every_credit(released: Path) -> None:
    with tarfile.open("node.tar.gz") as archive:
        archive.extractall(filter="data")
    assert "the same commands" in live_bridge("replay", "node/event_log.jsonl")
    with socket.socket() as nobody:  # in place of the peer that it knew, whose port may be somebody else's
        nobody.bind(("127.0.0.1", 0))
        Path("node/peers").write_text(f"http://127.0.0.1:{nobody.getsockname()[1]}\n")
        with node() as url, urlopen(f"{url}/ledger/v1/accounts") as reply:
            accounts = json.load(reply)["accounts"]
    assert {name[:8]: [micro / 1e6 for micro in balances] for name, balances in accounts.items()} == {
        "878703b4": [982.4, 25.6, 0, 0],  # free, staked, unbonding, in escrow
        "aa6e0ace": [1028, 4, 0, 0],
    }
    assert "2 accounts, 2040.000000 credits minted and all there" in live_bridge("ledger", "audit", "node/ledger.sqlite")


def test_a_run_is_resumed_where_it_stopped(released: Path) -> None:
    run = configure(RunConfig, resumed(["resume=run", "agents.steps=9000"]))
    assert (run.agents.copies, run.agents.whiten, run.agents.epochs, run.market.most_losses) == (1, False, 6, 0), "as it was"
    result = train(run, released / "more")
    assert f"\n{6144 + 768}," in (released / "more" / "metrics.csv").read_text(), "the first iteration after 6,144 agent-steps"
    assert (result.name, result.agent_steps) == ("kept", 6144 + 4 * 768)


def test_a_policy_and_a_scenario_play(released: Path) -> None:
    assert evaluate.main(["env=scenario.yaml", "policies=[run/kept,paper]", "seeds=2", "output=found"]) == 0
    assert json.loads(Path("found/evaluation.json").read_text())


def test_a_policy_serves_a_node(released: Path) -> None:
    with node("--policy", "run/kept") as url:
        while not (status := json.load(urlopen(f"{url}/status")))["actions"]:
            time.sleep(0.05)
    assert "paper" not in status["actions"]


@pytest.fixture
def second(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpack the data of 0.2.0 into the working directory."""
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests" / "released" / "48e6f95" / "data.tar.gz") as archive:
        archive.extractall(filter="data")
    Path("node/peers").write_text("")  # their ports may be somebody else's


def test_the_event_log_of_0_2_0_replays(second: None) -> None:
    replayed = live_bridge("replay", "node/event_log.jsonl")
    assert "103 events" in replayed and "the same commands" in replayed


@pytest.mark.parametrize("folder", ["node", pytest.param("backup", marks=pytest.mark.slow)])
def test_a_node_starts_on_the_ledger_and_the_policy_of_0_2_0(second: None, folder: str) -> None:
    audit = live_bridge("ledger", "audit", f"{folder}/ledger.sqlite")
    assert all(fact in audit for fact in ("46 entries", "2040.000000 credits", "5971a49f"))
    with fake_node(f"--data-dir={folder}", "--policy=run/kept") as url:
        while not (status := json.load(urlopen(f"{url}/status")))["actions"]:
            time.sleep(0.05)
    assert "paper" not in status["actions"]


@pytest.mark.slow
def test_a_run_of_0_2_0_continues_and_its_policy_plays(second: None) -> None:
    assert evaluate.main(["env=tiny", "policies=[run/kept]", "seeds=2"]) == 0
    steps: list[int] = []
    train(configure(RunConfig, resumed(["resume=run", "agents.steps=9000"])), watch=lambda _, step: steps.append(step))
    assert read_checkpoint(Path("run")).steps < steps[0] and steps[-1] >= 9000


@pytest.fixture
def third(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpack the data of 0.3.0 into the working directory."""
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests" / "released" / "6e62315" / "data.tar.gz") as archive:
        archive.extractall(filter="data")


@pytest.mark.parametrize(
    ("folder", "logits", "quote_weights"),
    [("run/kept", 7.944, 2.6607), ("remembers", 1.889, 1.6520), ("ppo_general", 149.380, 6.7262)],
)
def test_a_policy_of_0_3_0_has_the_same_logits_and_quotes(third: None, folder: str, logits: float, quote_weights: float) -> None:
    loaded = load(str(Path(folder).resolve()), seed=None)
    assert sum(loaded.quote.weights) == pytest.approx(quote_weights, abs=1e-4)
    policy = loaded.policy
    rows = np.random.default_rng(0).random((3, 4, 73), np.float32)
    policy.reset(20)
    for observation in rows[:2]:
        policy.act(observation, np.ones((4, 15), np.int8))
    assert np.abs(policy.logits(rows[2])).sum() == pytest.approx(logits, abs=2e-3)


def test_the_ledger_and_the_event_logs_of_0_3_0_open(third: None) -> None:
    audit = live_bridge("ledger", "audit", "founder/ledger.sqlite")
    assert all(fact in audit for fact in ("31 entries", "2040.000000 credits", "18c72ea3"))
    accounts = [line.split() for line in live_bridge("ledger", "accounts", "founder/ledger.sqlite").splitlines()[1:]]
    assert {
        name[:8]: (round(float(free) + float(unbonding), 6), float(staked), float(escrow))
        for name, free, staked, unbonding, escrow in accounts
    } == {
        "9662f0ec": (973.912, 42.088, 0),
        "0bf3394c": (1005.504, 18.496, 0),
    }
    for folder, events, queries in ("founder", 91, 3), ("member", 76, 2):
        replayed = live_bridge("replay", f"{folder}/event_log.jsonl", "--policy", str(Path("ppo_general").resolve()))
        assert f"{events} events, the same commands, {queries} policy queries" in replayed


def test_a_network_founded_today_with_quotes_has_only_the_terms_that_0_3_0_knows(third: None) -> None:
    asyncio.run(enrol(node_settings(None, {"data_dir": "today", "market": "quotes", "members.address": "127.0.0.1:22111"})))
    assert Roster.load(Path("today")).terms.keys() == Roster.load(Path("founder")).terms.keys()
    assert load_terms(f"today/{TERMS_FILE}").observation_version == 2


def test_market_v1_plays_the_episodes_of_0_3_0() -> None:
    env = pettingzoo.make("parallel", "wwwserve/market-v1")
    # steps, return, attained, missed; None continues with the second episode of seed 1
    for seed, expected in (0, [240, 3131.8, 4491, 863]), (1, [240, 1495.0, 3640, 1399]), (None, [240, 52.3, 4766, 3509]):
        random, totals = np.random.default_rng(0), np.zeros(4)
        env.reset(seed=seed)
        while env.agents:
            _, rewards, _, _, infos = env.step({agent: random.integers(0, 5, 3) for agent in env.agents})
            totals += [1, sum(rewards.values()), *(sum(info[key] for info in infos.values()) for key in ("attained", "missed"))]
        assert totals.round(1).tolist() == expected


def test_a_run_of_0_3_0_continues(third: None) -> None:
    steps: list[int] = []
    train(configure(RunConfig, resumed(["resume=run", "agents.steps=9000"])), watch=lambda _, step: steps.append(step))
    assert steps[0] > 6144 and steps[-1] == 9216


def test_the_policies_of_0_3_0_play(third: None) -> None:
    assert evaluate.main(["env=tiny", "policies=[run/kept,./remembers,./ppo_general]", "seeds=2"]) == 0


@pytest.mark.parametrize("policy", [pytest.param("run/kept", marks=pytest.mark.slow), "./remembers"])
def test_a_policy_of_0_3_0_serves_a_node(third: None, policy: str) -> None:
    with fake_node(f"--policy={policy}") as url:
        while not (status := json.load(urlopen(f"{url}/status")))["actions"]:
            time.sleep(0.05)
    assert "paper" not in status["actions"]


def test_the_founder_and_the_member_of_0_3_0_restart_and_trade(third: None) -> None:
    address = "127.0.0.1:22111"  # in the signed list of members; the member starts only when the founder has this port
    body = json.dumps({"messages": [{"role": "user", "content": "Hello"}], "max_tokens": 4}).encode()
    with (
        fake_node(
            "--data-dir=founder",
            "--profile=l4_qwen3_4b",
            "--policy=constant:4-4-4",
            f"--public={address}",
            f"members.listen={address}",
        ) as url,
        fake_node("--data-dir=member", "--profile=a100_qwen3_32b", "--policy=constant:4-0-4"),
    ):
        deadline = time.monotonic() + 30.0
        while True:
            with urlopen(Request(f"{url}/v1/chat/completions", body, {"content-type": "application/json"})) as reply:
                reply.read()
            if reply.headers["x-served-by"].startswith("0bf3394c"):
                break
            assert time.monotonic() < deadline, "the member serves no request of the founder"
        members = live_bridge("members", "--data-dir=founder")
    assert re.search(r"founder .*keeper", members) and re.search(r"member .*member", members), members
    audit = live_bridge("ledger", "audit", "founder/ledger.sqlite")
    assert int(audit.split()[1]) > 31 and "2 accounts, 2040.000000 credits" in audit


@pytest.fixture
def fourth(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpack the data of 0.4.0 into the working directory."""
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests" / "released" / "067561d" / "data.tar.gz") as archive:
        archive.extractall(filter="data")


@pytest.mark.parametrize(
    ("folder", "absolute", "weighted", "quote_weights"),
    [("run/kept", 4.220, -1.834, 0), ("ppo_elastic", 159.145, 119.460, 6.7262), ("ppo_fleet", 176.937, 178.011, 6.7262)],
)
def test_a_policy_of_0_4_0_has_the_same_logits_and_quotes(fourth: None, folder: str, absolute, weighted, quote_weights) -> None:
    loaded = load(str(Path(folder).resolve()), seed=None)
    logits = loaded.policy.logits(np.random.default_rng(0).random((4, 95), np.float32))
    found = np.abs(logits).sum(), (logits * np.arange(1, 16)).sum(), sum(loaded.quote.weights)
    assert found == pytest.approx((absolute, weighted, quote_weights), abs=2e-3)


def test_the_ledger_and_the_event_log_of_0_4_0_open(fourth: None) -> None:
    audit = live_bridge("ledger", "audit", "node/ledger.sqlite")
    assert all(fact in audit for fact in ("17 entries, 1 accounts, 1020.000000 credits", "0 open holds", "06d71a83"))
    account, free, staked, unbonding, _ = live_bridge("ledger", "accounts", "node/ledger.sqlite").splitlines()[1].split()
    assert (account[:8], float(free) + float(unbonding), float(staked)) == ("ee28da4c", 764, 256)
    replayed = live_bridge("replay", "node/event_log.jsonl", "--policy", str(Path("ppo_fleet").resolve()))
    assert "275 events, the same commands, 3 policy queries" in replayed


def test_market_v2_plays_the_episodes_of_0_4_0() -> None:
    env = pettingzoo.make("parallel", "wwwserve/market-v2")
    # return, attained, missed, dollars, and a weighted sum of all observations; None continues with the second episode of seed 1
    for seed, options, fixed, expected in (
        (0, None, None, [-250.9, 5559, 1947, 7.582, 22614.2]),
        (1, None, None, [-1398.0, 5570, 2281, 8.851, 21685.7]),
        (None, None, None, [-1732.1, 4285, 440, 13.013, 21729.3]),
        (1_000_000, {"episode": 3}, (4, 1, 4), [-617.3, 4393, 83, 11.162, 23655.2]),
    ):
        random, steps = np.random.default_rng(0), []
        env.reset(seed=seed, options=options)
        while env.agents:
            actions = {agent: np.array(fixed) if fixed else random.integers(0, 5, 3) for agent in env.agents}
            observations, rewards, _, _, infos = env.step(actions)
            parts = [sum(info[key] for info in infos.values()) for key in ("attained", "missed", "dollars")]
            steps.append([sum(rewards.values()), *parts, np.sum(list(observations.values()) * np.linspace(0, 1, 95))])
        assert len(steps) == 120
        assert list(map(round, np.sum(steps, axis=0).tolist(), (1, 0, 0, 3, 1))) == expected


def test_a_scenario_takes_the_learned_profiles_of_0_4_0(fourth: None) -> None:
    profiles = ["node/engine_profile_a.yaml", "node/engine_profile_b.yaml"]
    simulation = configure(Settings, ["env=waves", f"env.providers.0.profiles=[{','.join(profiles)}]"], "evaluate")
    assert [simulation.profiles[name].kv_blocks for name in sorted(simulation.env.profile_names)] == [5750, 5750]


def test_a_run_of_0_4_0_continues_in_the_elastic_market(fourth: None) -> None:
    run = configure(RunConfig, resumed(["resume=run", "agents.steps=9000"]))
    assert run.market.elastic and run.env.name == read_yaml(Path("run/config.yaml"))["env"]["name"]
    steps: list[int] = []
    train(run, watch=lambda _, step: steps.append(step))
    assert steps[0] > 6144 and steps[-1] == 9216


def test_the_shipped_policies_of_0_4_0_keep_their_scores(fourth: None) -> None:
    market = ["market=elastic", "env=waves", "seeds=2", "first_seed=1000000"]
    assert evaluate.main([*market, "policies=[./ppo_elastic,./ppo_fleet]", "output=found"]) == 0
    elastic, fleet = json.loads(Path("found/evaluation.json").read_text())["policies"].values()
    for summary in elastic["summary"], fleet["summary"]:
        assert summary["slo_attainment"][0] > 0.97 and summary["gpu_cost"][0] < 0.6


@pytest.mark.parametrize("policy", [pytest.param([], marks=pytest.mark.slow), ["--policy=run/kept"]], ids=["default", "exported"])
def test_the_fleet_of_0_4_0_restarts_with_its_paused_engine(fourth: None, monkeypatch: pytest.MonkeyPatch, policy) -> None:
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")  # for launch_command
    ports = reserve_ports(2)
    for file in Path("node.yaml"), Path("node/engines.json"):  # their ports may be somebody else's
        file.write_text(file.read_text().replace("22122", str(ports[0])).replace("22123", str(ports[1])))

    def listening() -> list[bool]:
        with socket.socket() as a, socket.socket() as b:
            return [one.connect_ex(("127.0.0.1", port)) == 0 for one, port in zip((a, b), ports, strict=True)]

    body = json.dumps({"messages": [{"role": "user", "content": "Hello"}], "max_tokens": 4}).encode()
    with node(*policy) as url:
        with urlopen(Request(f"{url}/v1/chat/completions", body, {"content-type": "application/json"})) as reply:
            assert reply.headers["x-served-by"].startswith("ee28da4c")
        assert listening() == [False, True]
        live_bridge("resume", "a", "--config", "node.yaml")
        deadline = time.monotonic() + 45.0
        while not listening()[0]:
            assert time.monotonic() < deadline, "the resumed engine does not start"
            time.sleep(0.05)
    assert listening() == [False, False]
    assert "1020.000000 credits" in live_bridge("ledger", "audit", "node/ledger.sqlite")


@pytest.fixture
def fifth(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpack the data of 0.5.0 into the working directory."""
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests" / "released" / "8ddb45e" / "data.tar.gz") as archive:
        archive.extractall(filter="data")


def served_by(url: str, model: str) -> str:
    body = json.dumps({"model": model, "messages": [{"role": "user", "content": "Hello"}], "max_tokens": 4}).encode()
    with urlopen(Request(f"{url}/v1/chat/completions", body, {"content-type": "application/json"})) as reply:
        reply.read()
    return reply.headers["x-served-by"][:8]


def models(url: str) -> set[str]:
    with urlopen(f"{url}/v1/models") as reply:
        return {entry["id"] for entry in json.load(reply)["data"]}


@pytest.mark.parametrize(
    ("folder", "entries", "absolute", "weighted"),
    [("run/kept", 95, 3.712, 2.848), ("ppo_selfish", 95, 144.840, -8.212), ("ppo_fleet_v2", 115, 94.466, -317.880)],
)
def test_a_policy_of_0_5_0_has_the_same_logits(fifth: None, folder: str, entries: int, absolute: float, weighted: float) -> None:
    logits = load(str(Path(folder).resolve()), seed=None).policy.logits(np.random.default_rng(0).random((4, entries), np.float32))
    assert (np.abs(logits).sum(), (logits * np.arange(1, 16)).sum()) == pytest.approx((absolute, weighted), abs=2e-3)


@pytest.mark.parametrize(
    ("policy", "env", "attainment", "gpu_cost"),
    [("ppo_selfish", "waves", 0.96, 0.55), ("ppo_fleet_v2", "plan/twin/twin.yaml", 0.98, 0.35)],
)
def test_a_shipped_policy_of_0_5_0_keeps_its_scores(fifth: None, policy: str, env: str, attainment: float, gpu_cost: float) -> None:
    assert (
        evaluate.main(["market=elastic", f"env={env}", "seeds=2", "first_seed=1000000", f"policies=[./{policy}]", "output=found"])
        == 0
    )
    (played,) = json.loads(Path("found/evaluation.json").read_text())["policies"].values()
    assert played["summary"]["slo_attainment"][0] > attainment and played["summary"]["gpu_cost"][0] < gpu_cost


@pytest.mark.slow
def test_a_run_of_0_5_0_continues(fifth: None) -> None:
    steps: list[int] = []
    train(configure(RunConfig, resumed(["resume=run", "agents.steps=9000"])), watch=lambda _, step: steps.append(step))
    assert steps[0] >= 6144 and steps[-1] == 9216


def test_the_ledgers_and_the_event_logs_of_0_5_0_open(fifth: None) -> None:
    for folder, totals, head in (
        ("founder", "34 entries, 2 accounts, 100040.0", "989b1e2c"),
        ("node", "12 entries, 1 accounts, 1020.0", "8ed3c1b2"),
    ):
        audit = live_bridge("ledger", "audit", f"{folder}/ledger.sqlite")
        assert totals in audit and head in audit
    for folder, policy, events, queries in (
        ("founder", "ppo_selfish", 354, 6),
        ("member", "ppo_selfish", 230, 4),
        ("node", "ppo_fleet_v2", 4270, 71),
    ):
        replayed = live_bridge("replay", f"{folder}/event_log.jsonl", "--policy", str(Path(policy).resolve()))
        assert f"{events} events, the same commands, {queries} policy queries" in replayed


def test_the_providers_of_0_5_0_restart_and_trade_at_their_price(fifth: None) -> None:
    def member_wealth() -> float:
        rows = map(str.split, live_bridge("ledger", "accounts", "founder/ledger.sqlite").splitlines())
        return next(sum(map(float, balances)) for name, *balances in rows if name.startswith("d060cfca"))

    command = sys.executable, "-m", "live_bridge", "serve", "--config"
    with serve(*command, "founder.yaml") as url:
        own = models(url)
        with serve(*command, "member.yaml"):
            deadline = time.monotonic() + 30.0
            while not (offered := models(url) - own):
                assert time.monotonic() < deadline, "the founder does not list the member's model"
                time.sleep(0.1)
            assert served_by(url, offered.pop()) == "d060cfca"
    assert member_wealth() == pytest.approx(50_022.5, abs=1e-6)


@pytest.mark.parametrize("config", ["node.yaml", "plan/node.yaml"])
def test_the_fleet_of_0_5_0_restarts_with_all_its_models(fifth: None, monkeypatch: pytest.MonkeyPatch, config: str) -> None:
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")  # for launch_command
    ports = reserve_ports(4)  # theirs may be somebody else's
    for file in Path(config), Path("node/engines.json"):
        file.write_text(re.sub(r"\b2214[2-5]\b", lambda port: str(ports[int(port[0]) - 22142]), file.read_text()))
    with serve(sys.executable, "-m", "live_bridge", "serve", "--config", config, "--data-dir", "node") as url:
        assert {served_by(url, model) for model in ("chat", "coder", "maths")} == {"18336e7f"}


OWN_MARKET = {"providers": 5, "reward": {"gpu_cost": 50, "team_share": 0.5}, "overrides": {"market.price_flex": 1}}


@pytest.mark.parametrize(
    ("version", "arguments", "seeds", "episode", "expected"),
    [  # steps, return, attained, missed, dollars, and sums of observations and masks
        ("v2", {}, [2], 0, [120, 116.9, 3667, 577, 6.439, 21339.6, 14124]),
        ("v2", {}, [4_000_000], 3, [120, 2514.0, 5401, 58, 6.153, 20250.3, 10032]),
        ("v2", OWN_MARKET, [0], 0, [120, 1211.1, 3374, 1323, 4.459, 11199.2, 8928]),
        ("v3", {}, [0], 0, [360, -2953.9, 225057, 1558, 144.288, 218648.2, 35368]),
        ("v3", {}, [1], 0, [360, -1626.2, 8731, 0, 111.057, 185653.7, 35536]),
        ("v3", {}, [1, None], 0, [360, -1919.5, 22844, 0, 64.64, 192883.8, 36251]),
        ("v3", {}, [4_000_000], 3, [360, -240.0, 76838, 0, 16.72, 144613.6, 35276]),
    ],
)
def test_a_market_plays_the_episodes_of_0_5_0(version: str, arguments, seeds, episode: int, expected) -> None:
    env = pettingzoo.make("parallel", f"wwwserve/market-{version}", **arguments)
    for seed in seeds:
        env.reset(seed=seed, options={"episode": episode})
    random, totals = np.random.default_rng(0), np.zeros(7)
    while env.agents:
        actions = {agent: np.array([4, 1, 4]) if episode else random.integers(0, 5, 3) for agent in env.agents}
        observations, rewards, _, _, infos = env.step(actions)
        rows = np.array(list(observations.values()))
        *parts, masks = (np.sum([info[key] for info in infos.values()]) for key in ("attained", "missed", "dollars", "action_mask"))
        totals += [1, sum(rewards.values()), *parts, np.sum(rows * np.linspace(0, 1, rows.shape[1])), masks]
    assert list(map(round, totals.tolist(), (0, 1, 0, 0, 3, 1, 0))) == expected


@pytest.fixture
def sixth(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpack the data of 0.6.0 into the working directory."""
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests" / "released" / "5e14302" / "data.tar.gz") as archive:
        archive.extractall(filter="data")


@pytest.mark.parametrize(("folder", "absolute", "weighted"), [("run/kept", 5.567, 1.540), ("ppo_provider", 204.540, 37.884)])
def test_a_policy_of_0_6_0_has_the_same_logits(sixth: None, folder: str, absolute: float, weighted: float) -> None:
    logits = load(str(Path(folder).resolve()), seed=None).policy.logits(np.random.default_rng(0).random((4, 106), np.float32))
    assert (np.abs(logits).sum(), (logits * np.arange(1, 21)).sum()) == pytest.approx((absolute, weighted), abs=2e-3)


def test_the_policies_of_0_6_0_play_and_the_shipped_one_keeps_its_scores(sixth: None) -> None:
    market = ["market=open", "env=waves", "seeds=2", "first_seed=1000000"]
    assert evaluate.main([*market, "policies=[./ppo_provider,run/kept]", "output=found"]) == 0
    shipped, _ = json.loads(Path("found/evaluation.json").read_text())["policies"].values()
    attainment, gpu_cost, price = (shipped["summary"][name][0] for name in ("slo_attainment", "gpu_cost", "price"))
    assert attainment > 0.97 and gpu_cost < 0.58 and 0.35 < price < 0.65


def test_a_run_of_0_6_0_continues_in_the_open_market(sixth: None) -> None:
    run = configure(RunConfig, resumed(["resume=run", "agents.steps=9000"]))
    assert (run.market.payment, run.agents.peer_weight, run.agents.gamma) == ("asks", 0, 0.965)
    steps: list[int] = []
    train(run, watch=lambda _, step: steps.append(step))
    assert steps[0] >= 6144 and steps[-1] == 9216


def test_the_ledgers_and_the_event_logs_of_0_6_0_open(sixth: None) -> None:
    for folder, totals, head in (
        ("founder", "55 entries, 2 accounts, 100040.0", "fd2a359c"),
        ("backup", "55 entries, 2 accounts, 100040.0", "fd2a359c"),
        ("amended", "4 entries, 1 accounts, 1020.0", "bec3e928"),
    ):
        audit = live_bridge("ledger", "audit", f"{folder}/ledger.sqlite")
        assert totals in audit and head in audit
    for folder, events in ("founder", 263), ("member", 250):
        replayed = live_bridge("replay", f"{folder}/event_log.jsonl", "--policy", str(Path("ppo_provider").resolve()))
        assert f"{events} events, the same commands, 5 policy queries" in replayed


def statement_totals(folder: str) -> list[float]:
    rows = list(csv.DictReader(live_bridge("statement", "--csv", f"--data-dir={folder}").splitlines()))
    return [sum(float(row[name] or 0) for row in rows) for name in ("sold", "bought", "earned", "spent", "transfers")]


def test_the_providers_of_0_6_0_keep_their_books_and_trade_at_their_price(sixth: None) -> None:
    for folder in "founder", "backup":
        assert statement_totals(folder) == pytest.approx([3, 6, 0.01106, 0.2224, -7])
    command = sys.executable, "-m", "live_bridge", "serve", "--config"
    with serve(*command, "founder.yaml") as url, serve(*command, "member.yaml"):
        assert statement_totals("member") == pytest.approx([6, 3, 0.2224, 0.01106, 7])
        assert served_by(url, "a100_qwen3_8b") == "7812307d"
    price = (2 * 200 + 4 * 800) / 1e6  # for 2 prompt and 4 output tokens
    assert statement_totals("founder") == pytest.approx([3, 7, 0.01106, 0.2224 + price, -7])


def test_the_amended_network_of_0_6_0_serves_its_exported_policy_in_the_open_market(sixth: None) -> None:
    with serve(sys.executable, "-m", "live_bridge", "serve", "--config=amended.yaml", "--policy=run/kept") as url:
        assert served_by(url, "l4_qwen3_4b") == "1c8b3a47"
    assert load_terms(node_settings(Path("amended.yaml"), {}).market).payment == "asks"


@pytest.fixture
def seventh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpack the data of 0.7.0 into the working directory."""
    monkeypatch.chdir(tmp_path)
    for name in "data.tar.gz", "event_logs.tar.xz":
        with tarfile.open(ROOT / "tests" / "released" / "5e71136" / name) as archive:
            archive.extractall(filter="data")


@pytest.mark.parametrize(
    ("folder", "absolute", "weighted"),
    [
        ("run/kept/provider_0", 1.420, 0.514),
        ("run/kept/provider_1", 1.936, -3.145),
        ("run/kept/provider_2", 1.568, -0.517),
        ("ppo_provider_v2", 195.071, -103.500),
    ],
)
def test_a_policy_of_0_7_0_has_the_same_logits(seventh: None, folder: str, absolute: float, weighted: float) -> None:
    logits = load(str(Path(folder).resolve()), seed=None).policy.logits(np.random.default_rng(0).random((4, 106), np.float32))
    weights = 1 + np.arange(logits.shape[1])
    assert (np.abs(logits).sum(), (logits * weights).sum()) == pytest.approx((absolute, weighted), abs=2e-3)


@pytest.mark.parametrize(("source", "step"), [("run", 1536), ("run/checkpoint_768.pt", 768)])
def test_the_independent_learners_of_0_7_0_continue(seventh: None, source: str, step: int) -> None:
    steps: list[int] = []
    train(configure(RunConfig, resumed([f"resume={source}", "agents.steps=2300"])), watch=lambda _, done: steps.append(done))
    assert step <= steps[0] <= step + 768 and steps[-1] == 2304


def test_the_ledgers_of_0_7_0_open(seventh: None) -> None:
    for folder, totals, head in (
        ("founder", "31 entries, 2 accounts, 100040.0", "bd93a08d"),
        ("priced", "5 entries, 1 accounts, 50020.0", "2159c079"),
    ):
        audit = live_bridge("ledger", "audit", f"{folder}/ledger.sqlite")
        assert totals in audit and head in audit


@pytest.mark.parametrize(
    ("folder", "policy", "events", "queries"),
    [
        ("founder", "ppo_provider_v2", 343, 16),
        ("member", "ppo_provider_v2", 274, 15),
        ("priced", "run/kept/provider_1", 31, 5),
        ("one_engine", "ppo_provider_v2", 4373, 85),
        ("three_engines", "ppo_provider_v2", 6338, 87),
        ("default_limits", "ppo_provider_v2", 4040, 83),
    ],
)
def test_an_event_log_of_0_7_0_replays(seventh: None, folder: str, policy: str, events: int, queries: int) -> None:
    replayed = live_bridge("replay", f"{folder}/event_log.jsonl", "--policy", str(Path(policy).resolve()))
    assert f"{events} events, the same commands, {queries} policy queries" in replayed


def test_the_providers_of_0_7_0_keep_their_books_and_verify_a_further_purchase(seventh: None) -> None:
    assert statement_totals("founder") == pytest.approx([2, 3, 0, 0.0658, 0])
    command = sys.executable, "-m", "live_bridge", "serve", "--config"
    with serve(*command, "founder.yaml") as url, serve(*command, "member.yaml"):
        deadline, seller = time.monotonic() + 30.0, ""
        while not seller and time.monotonic() < deadline:
            time.sleep(0.1)
            with suppress(HTTPError):  # the founder lists the model before it hears from the member
                seller = served_by(url, "a100_qwen3_8b")
        assert seller == "64d82d7b"
    rows = list(csv.DictReader(live_bridge("statement", "--csv", "--data-dir=founder").splitlines()))
    assert [sum(float(row[name] or 0) for row in rows) for name in ("bought", "unverified")] == pytest.approx([4, 0.0572])


def test_a_node_of_0_7_0_restarts_with_its_own_price_levels(seventh: None) -> None:
    with serve(sys.executable, "-m", "live_bridge", "serve", "--config=priced.yaml") as url:
        assert served_by(url, "l4_qwen3_4b") == "2e963ca0"


@pytest.fixture
def eighth(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpack the data of 0.8.0 into the working directory."""
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests" / "released" / "9f4d8fe" / "data.tar.gz") as archive:
        archive.extractall(filter="data")


@pytest.mark.parametrize(
    ("folder", "absolute", "weighted"),
    [
        ("csv_run/kept", 1.963, 1.009),
        ("provider_run/kept", 204.540, 37.884),
        ("ppo_provider_v3", 195.422, 58.360),
    ],
)
def test_a_policy_of_0_8_0_has_the_same_logits(eighth: None, folder: str, absolute: float, weighted: float) -> None:
    test_a_policy_of_0_7_0_has_the_same_logits(eighth, folder, absolute, weighted)


@pytest.mark.parametrize(("source", "step"), [("csv_run", 1024), ("heads_run", 1024), ("provider_run", 4032)])
def test_a_run_of_0_8_0_continues(eighth: None, source: str, step: int) -> None:
    steps: list[int] = []
    train(configure(RunConfig, resumed([f"resume={source}", f"agents.steps={2 * step}"])), watch=lambda _, done: steps.append(done))
    assert step <= steps[0] and steps[-1] >= 2 * step


@pytest.mark.parametrize(
    ("log", "policy", "events", "queries"),
    [
        ("keeper/event_log.jsonl", "ppo_provider_v3", 3932, 53),
        ("member/event_log.jsonl", "ppo_provider_v3", 2599, 52),
        ("seller/event_log.jsonl", "ppo_provider_v3", 2962, 21),
        ("restarted.jsonl", "ppo_provider_v3", 533, 8),
        ("priced/event_log.jsonl", "heads_run/kept", 34, 5),
    ],
)
def test_an_event_log_of_0_8_0_replays(eighth: None, log: str, policy: str, events: int, queries: int) -> None:
    replayed = live_bridge("replay", log, "--policy", str(Path(policy).resolve()))
    assert f"{events} events, the same commands, {queries} policy queries" in replayed


def test_the_network_of_0_8_0_keeps_its_lines_debts_and_references(eighth: None) -> None:
    audit = live_bridge("ledger", "audit", "backup/ledger.sqlite")
    assert "280 entries, 3 accounts, 130060.0" in audit and "5a2c0172" in audit
    command = sys.executable, "-m", "live_bridge", "serve", "--config"
    with serve(*command, "keeper.yaml"):
        assert "from 20000 to 30000" in live_bridge("ledger", "line", "efa457df", "30000", "--data-dir=keeper")
        with serve(*command, "seller.yaml"):
            repeated = live_bridge("ledger", "confirm", "01e9f20b", "1", "--reference=invoice 17", "--data-dir=seller")
            debts = live_bridge("ledger", "settle", "--data-dir=seller")
    assert "already confirmed" in repeated
    assert all(part in debts for part in ("-0.414593", "-0.959407", "60000.0", "Zürich 1"))
    assert json.loads(Path("seller/rate.json").read_text())["credits_per_unit"] == 380, "as by the policy of the keeper"


@pytest.fixture
def ninth(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unpack the data of 0.9.0 into the working directory."""
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests" / "released" / "e63a4f7" / "data.tar.gz") as archive:
        archive.extractall(filter="data")
    for file in tmp_path.glob("*/control"):  # its port may be somebody else's
        file.unlink()


@pytest.mark.parametrize(
    ("folder", "sums", "ends", "served"),
    [
        ("ppo_provider_v4", (1670.874, -29576.725), (7.530, 87.125), 3),
        ("finetune_run/kept", (185.277, -30.058), (12.175, 66.200), 4),
    ],
)
def test_a_policy_of_0_9_0_has_the_same_logits_and_card(ninth: None, folder: str, sums, ends, served: int) -> None:
    policy = load(str(Path(folder).resolve()), seed=None).policy
    logits = policy.logits(np.random.default_rng(0).random((4, 106), np.float32))
    assert (np.abs(logits).sum(), (logits * np.arange(1, 21)).sum()) == pytest.approx(sums, rel=1e-6, abs=2e-3)
    assert np.sum([*policy.card["observation"]["ranges"].values()], axis=0) == pytest.approx(ends)
    assert len(policy.card["served"]) == served


@pytest.mark.slow
@pytest.mark.parametrize(("source", "step"), [("finetune_run", 1024), ("reserve_run", 384)])
def test_a_run_of_0_9_0_continues_with_its_settings(ninth: None, source: str, step: int) -> None:
    command = sys.executable, str(ROOT / "train.py"), f"resume={source}", f"agents.steps={2 * step}", "hydra.run.dir=more"
    subprocess.run(command, check=True)
    before, after = (dict(flatten(read_yaml(Path(folder, "config.yaml")))) for folder in (source, "more"))
    assert {key for key in before if before[key] != after[key]} == {"resume", "agents.steps"}
    steps = [int(line.partition(",")[0]) for line in Path("more/metrics.csv").read_text().splitlines()[1:]]
    assert steps == sorted(steps) and steps[-1] >= 2 * step


def test_a_scenario_of_0_9_0_plays_on_its_export(ninth: None) -> None:
    assert evaluate.main(["env=own.yaml", "market=terms.yaml", "policies=[finetune_run/kept]", "seeds=2"]) == 0


def test_a_benchmark_of_0_9_0_keeps_its_entries(ninth: None) -> None:
    entries = {file: file.read_bytes() for file in Path("scores").rglob("*.json")}
    command = sys.executable, "-m", "wwwserve", "benchmark", "benchmark=bench.yaml", "output=scores"
    table = subprocess.check_output(command, text=True)
    assert re.findall(r"\| +(\d{3}) \|", table) == ["355", "333", "287", "206"]
    assert {file: file.read_bytes() for file in Path("scores").rglob("*.json")} == entries


@pytest.mark.parametrize(
    ("folder", "policy", "events", "queries"),
    [("keeper", "ppo_provider_v4", 2377, 39), ("member", "finetune_run/kept", 2795, 37), ("alone", "ppo_provider_v4", 31, 5)],
)
def test_an_event_log_of_0_9_0_replays(ninth: None, folder: str, policy: str, events: int, queries: int) -> None:
    test_an_event_log_of_0_7_0_replays(ninth, folder, policy, events, queries)


@pytest.mark.parametrize("folder", ["keeper", "backup"])
def test_the_stopped_keeper_of_0_9_0_keeps_its_books_debts_and_rate(ninth: None, folder: str) -> None:
    audit = live_bridge("ledger", "audit", f"{folder}/ledger.sqlite")
    assert all(fact in audit for fact in ("237 entries, 3 accounts, 150060.0", "settlements: 3, 420.5", "dae4ad5a"))
    assert statement_totals(folder)[:2] == [0, 26]
    debts = " ".join(live_bridge("ledger", "settle", f"--data-dir={folder}").split())
    assert all(fact in debts for fact in ("at 320 credits", "401.206637 1.25", "178.293363 0.56", "invoice 1", "Zürich 3"))


@pytest.mark.slow
def test_the_network_of_0_9_0_restarts_and_records_payouts(ninth: None) -> None:
    command = sys.executable, "-m", "live_bridge", "serve", "--config"
    payout = "ledger", "confirm", "3105a018", "200", "--payee=fd5ec79b", "--data-dir=keeper"
    with serve(*command, "keeper.yaml"):
        assert "already confirmed" in live_bridge(*payout, "--reference=invoice 2")
        assert "now owes 201.2" in live_bridge(*payout, "--reference=invoice 4")
        for folder in "member", "member_backup":
            with serve(*command, "member.yaml", f"--data-dir={folder}") as url:
                assert re.search("fd821b3b .* this node", live_bridge("members", f"--data-dir={folder}"))
                assert statement_totals(folder)[:2] == [26, 0]
                assert "at 320 credits" in live_bridge("ledger", "settle", f"--data-dir={folder}")
                with urlopen(f"{url}/status") as reply:
                    assert b"ppo_provider_v4" in reply.read(), "the advice of its policy's card"


def test_a_single_node_of_0_9_0_restarts_at_its_rate(ninth: None) -> None:
    audit = live_bridge("ledger", "audit", "alone/ledger.sqlite")
    assert "5 entries" in audit and "068399df" in audit
    with serve(sys.executable, "-m", "live_bridge", "serve", "--config=alone.yaml") as url:
        assert served_by(url, "l4_qwen3_4b") == "1fc991f0"
        with urlopen(f"{url}/ledger/v1/rate") as reply:
            assert json.load(reply)["credits_per_unit"] == 125.5


def test_a_plan_reads_the_folder_of_a_provider_of_0_9_0(ninth: None) -> None:
    history, fleet = node_folder.read(Path("keeper"), None)
    assert len(history.requests) == 35 and "3 requests for models of peers are left out." in history.notes
    assert [engine.profile.cost_per_hour for engine in fleet.engines] == [0.8]
