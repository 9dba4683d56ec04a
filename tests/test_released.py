"""What users have from every release keeps opening.

tests/released/ holds the data, and its expected.yaml what must come out. Tests with `data_of` check what only one release has.
"""

import csv
import io
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tarfile
from contextlib import AbstractContextManager, ExitStack, closing, redirect_stdout
from itertools import permutations, product
from operator import attrgetter
from pathlib import Path
from unittest.mock import patch
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import numpy as np
import pettingzoo
import pytest
import yaml

from live_bridge.api.owner_key import owner_key
from live_bridge.cli import main
from live_bridge.config import load_terms
from live_bridge.engine import learner
from live_bridge.errors import SettingsError
from live_bridge.identity import load as load_identity
from live_bridge.network.joining import restore_agreed_settings, roster_terms
from live_bridge.network.leaving import has_left
from live_bridge.network.roster import Roster
from live_bridge.node.deployment.protections import check_protections
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.stored_settings import stored_overrides
from live_bridge.scheduler import event_log
from live_bridge.scheduler.log_format import RULES_REVISION, read_lines
from live_bridge.tools.cluster.local_cluster import reserve_ports
from live_bridge.trade.books import Books
from tests.releases import RELEASED, RELEASES, ROOT
from tests.serve import any_answer_engine, eventually, get, serve, served_by
from wwwserve import RunConfig, configure, exploit, load, scenario, train
from wwwserve.agents.benchmark.run import main as benchmark_command
from wwwserve.agents.evaluation import evaluate
from wwwserve.agents.evaluation.episodes import Settings
from wwwserve.agents.exploit.run import _target_of
from wwwserve.agents.policies.registry import total_steps
from wwwserve.agents.training.cli import main as train_command
from wwwserve.agents.training.run import train_in
from wwwserve.conf import flatten, read_yaml
from wwwserve.envs.demand import traces
from wwwserve.plan import node_folder

pytestmark = pytest.mark.e2e

EXPECTED = yaml.safe_load((RELEASED / "expected.yaml").read_text("utf-8"))


@pytest.fixture
def release(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Unpack the data of a version into the working directory."""
    monkeypatch.chdir(tmp_path)
    folder = RELEASED / RELEASES[request.param]
    archives = [folder / "data.tar.gz", *folder.glob("event_logs.*")]
    if request.param == "0.1.0":
        shutil.copytree(RELEASED, tmp_path, dirs_exist_ok=True, ignore=shutil.ignore_patterns(*RELEASES.values()))
        archives = [RELEASED / "node.tar.gz"]
    for path in archives:
        with tarfile.open(path) as archive:
            archive.extractall(filter="data")
    for file in [*tmp_path.glob("*/control"), *tmp_path.glob("node/peers")]:  # their ports may be somebody else's
        file.unlink()
    return tmp_path


def data_of(*versions: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("release", versions, indirect=True)


def trains(test):
    """Run the test in the one process that loads the exporter."""
    return pytest.mark.xdist_group("training")(pytest.mark.usefixtures("quick_training")(test))


def each_of(kind: str) -> pytest.MarkDecorator:
    """Run a test on the entries of one kind of all releases."""
    rows = []
    for version, entries in EXPECTED.items():
        for case, expected in entries.get(kind, {}).items():
            marks = [pytest.mark.slow] if case in entries.get("slow", ()) else []
            rows.append(pytest.param(version, case, expected, id=f"{version} {case}", marks=marks))
    return pytest.mark.parametrize(("release", "case", "expected"), rows, indirect=["release"])


def live_bridge(*args: str, status: int = 0) -> str:
    """Run a command to its end, and return what it prints."""
    with redirect_stdout(io.StringIO()) as output:
        assert main(list(args)) == status, output.getvalue()
    return output.getvalue()


def node(*args: str) -> AbstractContextManager[str]:
    return serve(sys.executable, "-m", "live_bridge", "serve", *args)


def models(url: str) -> set[str]:
    return {entry["id"] for entry in get(f"{url}/v1/models")["data"]}


def owed(settlement):
    return {name: float(amount) for name, amount in re.findall(r"(?m)^(\w+) \(\w+\) +\d.* (\S+)$", settlement)}


def statement_totals(folder: str, *columns: str) -> list[float]:
    rows = list(csv.DictReader(live_bridge("statement", "--csv", f"--data-dir={folder}").splitlines()))
    return [sum(float(row[name] or 0) for row in rows) for name in columns]


def test_every_release_has_expected_values() -> None:
    assert list(EXPECTED) == list(RELEASES)
    kinds = "logs commands balances statements logits quotes runs evaluations served restarts slow".split()
    assert {kind for entries in EXPECTED.values() for kind in entries} == set(kinds)


@each_of("commands")
def test_a_command_reads_a_stopped_nodes_folder(release: Path, case: str, expected: list[str]) -> None:
    output = re.sub(r"\s+", " ", live_bridge(*case.split()))
    assert all(fact in output for fact in expected), output


@each_of("logs")
def test_an_event_log_replays_or_is_read_whole_and_names_its_release(release: Path, case: str, expected: int, request) -> None:
    version = request.node.callspec.params["release"].replace("0.2.0", "0.1.0")  # which is how 0.2.0 called itself
    output = live_bridge("replay", case)
    if next(event_log.read(Path(case))).get("rules_revision") == RULES_REVISION:
        assert f": {expected} events, the same commands" in output
    else:
        assert f": {expected} events read, and not replayed: wwwserve {version} " in output


@data_of(*RELEASES)
def test_every_event_log_opens_and_a_plan_takes_its_requests(release: Path) -> None:
    logs = [file for file in release.rglob("*.jsonl") if file.name != "progress.jsonl" and b'"state":' in file.read_bytes()]
    assert logs
    for file in logs:
        header, *lines = event_log.read(file)
        events = list(read_lines(header, iter(lines), str(file)))
        own = [event.values for event in events if event.name == "RequestArrived" and not event.values["peers"]]
        log = node_folder._Reader()
        log.read(file)
        assert log.requests()["prompt_tokens"].tolist() == [max(values["prompt_tokens"], 1) for values in own]
    for file in release.rglob("event_log.jsonl"):
        model = "chat" if b'["code"]' in file.read_bytes() else None  # a node of 0.5.0 has several
        assert node_folder.read(file.parent, model)[1].engines


@each_of("balances")
def test_a_ledger_keeps_its_balances(release: Path, case: str, expected: dict[str, list[float]]) -> None:
    accounts = map(str.split, live_bridge("ledger", "accounts", f"{case}/ledger.sqlite").splitlines()[1:])
    assert expected == {
        name[:8]: [round(float(free) + float(unbonding), 6), float(staked), float(escrow)]
        for name, free, staked, unbonding, escrow in accounts
    }


@each_of("statements")
def test_a_statement_keeps_its_totals(release: Path, case: str, expected: dict[str, float]) -> None:
    assert statement_totals(case, *expected) == pytest.approx(list(expected.values()))


@each_of("logits")
def test_a_policy_has_the_same_logits(release: Path, case: str, expected: list[float]) -> None:
    size, *sums = expected
    logits = load(str(release / case), seed=None).policy.logits(np.random.default_rng(0).random((4, size), np.float32))
    weights = 1 + np.arange(logits.shape[1])
    assert [np.abs(logits).sum(), (logits * weights).sum()] == pytest.approx(sums, rel=1e-6, abs=2e-3)


@each_of("quotes")
def test_a_policy_has_the_same_quote_weights(release: Path, case: str, expected: float) -> None:
    assert sum(load(str(release / case), seed=None).quote.weights) == pytest.approx(expected, abs=1e-4)


@each_of("runs")
@trains
def test_a_stored_run_continues(release: Path, case: str, expected: dict) -> None:
    run = configure(RunConfig, [f"resume={case}", f"agents.steps={expected['steps']}"])
    folder = next(folder for folder in (Path(case), *Path(case).parents) if (folder / "config.yaml").is_file())
    assert run.env.name == read_yaml(folder / "config.yaml")["env"]["name"]
    for key, value in expected.get("settings", {}).items():
        assert attrgetter(key)(run) == value
    steps: list[int] = []
    train(run, watch=lambda _, step: steps.append(step))
    for step, (low, high) in (steps[0], expected["first"]), (steps[-1], expected["last"]):
        assert low <= step <= high


@each_of("evaluations")
@pytest.mark.usefixtures("without_figures")
def test_policies_play_and_keep_their_scores(release: Path, case: str, expected: list[dict]) -> None:
    assert evaluate.main([*case.split(), "seeds=2", "output=found"]) == 0
    policies = list(json.loads(Path("found/evaluation.json").read_text())["policies"].values())
    for index, bounds in enumerate(expected):
        for metric, (low, high) in bounds.items():
            assert low < policies[index]["summary"][metric][0] < high


@each_of("served")
def test_a_policy_serves_a_node(release: Path, case: str, expected: None) -> None:
    with node(*case.split()) as url:
        actions = eventually(lambda: get(f"{url}/status")["actions"])
    assert actions and "paper" not in actions


@each_of("restarts")
def test_a_node_restarts_and_answers(release: Path, case: str, expected: dict[str, str]) -> None:
    with node(*case.split()) as url:
        assert {model: served_by(url, model) for model in expected} == expected


@data_of("0.1.0")
def test_a_node_starts_on_its_data_and_keeps_every_credit(release: Path) -> None:
    with socket.socket() as nobody:  # in place of the peer that it knew, whose port may be somebody else's
        nobody.bind(("127.0.0.1", 0))
        Path("node/peers").write_text(f"http://127.0.0.1:{nobody.getsockname()[1]}\n")
        with node("--config=node.yaml", "--data-dir=node") as url:
            accounts = get(f"{url}/ledger/v1/accounts")["accounts"]
    assert {name[:8]: [micro / 1e6 for micro in balances] for name, balances in accounts.items()} == {
        "878703b4": [982.4, 25.6, 0, 0],  # free, staked, unbonding, in escrow
        "aa6e0ace": [1028, 4, 0, 0],
    }
    assert "2 accounts, 2040.000000 credits minted and all there" in live_bridge("ledger", "audit", "node/ledger.sqlite")


@data_of("0.1.0")
@trains
def test_a_run_is_resumed_where_it_stopped(release: Path) -> None:
    run = configure(RunConfig, ["resume=run", "agents.steps=9000"])
    assert (run.agents.copies, run.agents.whiten, run.agents.epochs, run.market.most_losses) == (1, False, 6, 0), "as it was"
    result = train(run, release / "more")
    assert f"\n{6144 + 768}," in (release / "more" / "metrics.csv").read_text(), "the first iteration after 6,144 agent-steps"
    assert (result.name, result.agent_steps) == ("kept", 6144 + 4 * 768)


@data_of("0.3.0")
@pytest.mark.parametrize(("folder", "logits"), [("run/kept", 7.944), ("remembers", 1.889), ("ppo_general", 149.380)])
def test_a_policy_has_the_same_logits_after_two_steps(release: Path, folder: str, logits: float) -> None:
    policy = load(str(release / folder), seed=None).policy
    rows = np.random.default_rng(0).random((3, 4, 73), np.float32)
    policy.reset(20)
    for observation in rows[:2]:
        policy.act(observation, np.ones((4, 15), np.int8))
    assert np.abs(policy.logits(rows[2])).sum() == pytest.approx(logits, abs=2e-3)


@data_of("0.3.0")
def test_the_founder_and_the_member_of_0_3_0_restart_and_trade(release: Path) -> None:
    address = "127.0.0.1:22111"  # in the signed list of members; the member starts only when the founder has this port
    with (
        node(
            "--engine=fake",
            "--data-dir=founder",
            "--profile=l4_qwen3_4b",
            "--policy=constant:4-4-4",
            f"--public={address}",
            f"members.listen={address}",
        ) as url,
        node("--engine=fake", "--data-dir=member", "--profile=a100_qwen3_32b", "--policy=constant:4-0-4"),
    ):
        assert eventually(lambda: served_by(url) == "0bf3394c"), "the member serves no request of the founder"
        members = live_bridge("members", "--data-dir=founder")
    assert re.search(r"founder .*keeper", members) and re.search(r"member .*member", members), members
    audit = live_bridge("ledger", "audit", "founder/ledger.sqlite")
    assert int(audit.split()[1]) > 31 and "2 accounts, 2040.000000 credits" in audit


@data_of("0.4.0")
def test_a_scenario_takes_the_learned_profiles_of_0_4_0(release: Path) -> None:
    profiles = ["node/engine_profile_a.yaml", "node/engine_profile_b.yaml"]
    simulation = configure(Settings, ["env=waves", f"env.providers.0.profiles=[{','.join(profiles)}]"], "evaluate")
    assert [simulation.profiles[name].kv_blocks for name in sorted(simulation.env.profile_names)] == [5750, 5750]


@data_of("0.4.0")
@pytest.mark.parametrize("policy", [pytest.param([], marks=pytest.mark.slow), ["--policy=run/kept"]], ids=["default", "exported"])
def test_the_fleet_of_0_4_0_restarts_with_its_paused_engine(release: Path, monkeypatch: pytest.MonkeyPatch, policy) -> None:
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")  # for launch_command
    ports = reserve_ports(2)
    for file in Path("node.yaml"), Path("node/engines.json"):  # their ports may be somebody else's
        file.write_text(file.read_text().replace("22122", str(ports[0])).replace("22123", str(ports[1])))

    def listening() -> list[bool]:
        with socket.socket() as a, socket.socket() as b:
            return [one.connect_ex(("127.0.0.1", port)) == 0 for one, port in zip((a, b), ports, strict=True)]

    with node("--config=node.yaml", "--data-dir=node", *policy) as url:
        assert served_by(url) == "ee28da4c"
        assert listening() == [False, True]
        live_bridge("resume", "a", "--config", "node.yaml")
        assert eventually(lambda: listening()[0]), "the resumed engine does not start"
    assert listening() == [False, False]
    assert "1020.000000 credits" in live_bridge("ledger", "audit", "node/ledger.sqlite")


@data_of("0.5.0")
def test_the_providers_of_0_5_0_restart_and_trade_at_their_price(release: Path) -> None:
    def member_wealth() -> float:
        rows = map(str.split, live_bridge("ledger", "accounts", "founder/ledger.sqlite").splitlines())
        return next(sum(map(float, balances)) for name, *balances in rows if name.startswith("d060cfca"))

    with node("--config=founder.yaml") as url:
        own = models(url)
        with node("--config=member.yaml"):
            offered = eventually(lambda: models(url) - own)
            assert served_by(url, offered.pop()) == "d060cfca"
    assert member_wealth() == pytest.approx(50_022.5, abs=1e-6)


@data_of("0.5.0")
@pytest.mark.parametrize("config", ["node.yaml", "plan/node.yaml"])
def test_the_fleet_of_0_5_0_restarts_with_all_its_models(release: Path, monkeypatch: pytest.MonkeyPatch, config: str) -> None:
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")  # for launch_command
    ports = reserve_ports(4)  # theirs may be somebody else's
    for file in Path(config), Path("node/engines.json"):
        file.write_text(re.sub(r"\b2214[2-5]\b", lambda port: str(ports[int(port[0]) - 22142]), file.read_text()))
    with node("--config", config, "--data-dir", "node") as url:
        assert {served_by(url, model) for model in ("chat", "coder", "maths")} == {"18336e7f"}


@data_of("0.6.0")
def test_the_providers_of_0_6_0_keep_their_books_and_trade_at_their_price(release: Path) -> None:
    columns = "sold", "bought", "earned", "spent", "transfers"
    with node("--config=founder.yaml") as url, node("--config=member.yaml"):
        assert statement_totals("member", *columns) == pytest.approx([6, 3, 0.2224, 0.01106, 7])
        assert served_by(url, "a100_qwen3_8b") == "7812307d"
    price = (2 * 200 + 4 * 800) / 1e6  # for 2 prompt and 4 output tokens
    assert statement_totals("founder", *columns) == pytest.approx([3, 7, 0.01106, 0.2224 + price, -7])


@data_of("0.6.0")
def test_the_amended_network_of_0_6_0_serves_its_exported_policy_in_the_open_market(release: Path) -> None:
    with node("--config=amended.yaml", "--policy=run/kept") as url:
        assert served_by(url, "l4_qwen3_4b") == "1c8b3a47"
    assert load_terms(node_settings(Path("amended.yaml"), {}).market).payment == "asks"


@data_of("0.7.0")
def test_the_providers_of_0_7_0_keep_their_books_and_verify_a_further_purchase(release: Path) -> None:
    with node("--config=founder.yaml") as url, node("--config=member.yaml"):
        assert eventually(served_by, url, "a100_qwen3_8b") == "64d82d7b"
    assert statement_totals("founder", "bought", "unverified") == pytest.approx([4, 0.0572])


@data_of("0.8.0")
@pytest.mark.xdist_group("network of 0.8.0")
def test_the_network_of_0_8_0_keeps_its_lines_debts_and_references(release: Path) -> None:
    with node("--config=keeper.yaml"):
        assert "from 20000 to 30000" in live_bridge("ledger", "line", "efa457df", "30000", "--data-dir=keeper")
        with node("--config=seller.yaml"):
            repeated = live_bridge("ledger", "confirm", "01e9f20b", "1", "--reference=invoice 17", "--data-dir=seller")
            debts = live_bridge("ledger", "settle", "--data-dir=seller")
    assert "already confirmed" in repeated
    assert all(part in debts for part in ("-0.414593", "-0.959407", "60000.0", "Zürich 1"))
    assert json.loads(Path("seller/rate.json").read_text())["credits_per_unit"] == 380, "as by the policy of the keeper"


@data_of("0.8.0")
@pytest.mark.xdist_group("network of 0.8.0")
def test_the_three_members_of_0_8_0_restart_and_trade_at_the_sellers_price(release: Path) -> None:
    with node("--config=keeper.yaml") as keeper, node("--config=member.yaml") as member, node("--config=seller.yaml"):
        [earned] = statement_totals("seller", "earned")
        assert [get(f"{url}/status")["id"][:8] for url in (keeper, member)] == ["01e9f20b", "efa457df"]
        assert [eventually(served_by, url, "a100_qwen3_8b") for url in (keeper, member)] == ["cf5819e1"] * 2
        price = (2 * 200 + 4 * 800) / 1e6  # for 2 prompt and 4 output tokens
        paid = pytest.approx([earned + 2 * price])
        assert eventually(lambda: statement_totals("seller", "earned") == paid)  # the payment follows the answer


@data_of("0.9.0")
@pytest.mark.parametrize(
    ("folder", "ends", "served"), [("ppo_provider_v4", (7.530, 87.125), 3), ("finetune_run/kept", (12.175, 66.200), 4)]
)
def test_a_policy_keeps_the_ranges_and_the_advice_of_its_card(release: Path, folder: str, ends, served: int) -> None:
    card = load(str(release / folder), seed=None).policy.card
    assert np.sum([*card["observation"]["ranges"].values()], axis=0) == pytest.approx(ends)
    assert len(card["served"]) == served


@data_of("0.9.0")
@pytest.mark.slow
@pytest.mark.parametrize(("source", "step"), [("finetune_run", 1024), ("reserve_run", 384)])
def test_a_run_of_0_9_0_continues_with_its_settings(release: Path, source: str, step: int) -> None:
    command = sys.executable, str(ROOT / "train.py"), f"resume={source}", f"agents.steps={2 * step}", "hydra.run.dir=more"
    subprocess.run(command, check=True)
    before, after = (dict(flatten(read_yaml(Path(folder, "config.yaml")))) for folder in (source, "more"))
    assert {key for key in before if before[key] != after[key]} == {"resume", "agents.steps"}
    steps = [int(line.partition(",")[0]) for line in Path("more/metrics.csv").read_text().splitlines()[1:]]
    assert steps == sorted(steps) and steps[-1] >= 2 * step


@data_of("0.9.0")
def test_a_benchmark_of_0_9_0_keeps_its_entries(release: Path) -> None:
    entries = {file: file.read_bytes() for file in Path("scores").rglob("*.json")}
    command = sys.executable, "-m", "wwwserve", "benchmark", "benchmark=bench.yaml", "output=scores"
    table = subprocess.check_output(command, text=True)
    assert re.findall(r"\| +(\d{3}) \|", table) == ["355", "333", "287", "206"]
    assert {file: file.read_bytes() for file in Path("scores").rglob("*.json")} == entries


@data_of("0.9.0")
@pytest.mark.slow
def test_the_network_of_0_9_0_restarts_and_records_payouts(release: Path) -> None:
    payout = "ledger", "confirm", "3105a018", "200", "--payee=fd5ec79b", "--data-dir=keeper"
    with node("--config=keeper.yaml"):
        assert "already confirmed" in live_bridge(*payout, "--reference=invoice 2")
        assert "now owes 201.2" in live_bridge(*payout, "--reference=invoice 4")
        for folder in "member", "member_backup":
            with node("--config=member.yaml", f"--data-dir={folder}") as url:
                assert re.search("fd821b3b .* this node", live_bridge("members", f"--data-dir={folder}"))
                assert statement_totals(folder, "sold", "bought") == [26, 0]
                assert "at 320 credits" in live_bridge("ledger", "settle", f"--data-dir={folder}")
                with urlopen(f"{url}/status") as reply:
                    assert b"ppo_provider_v4" in reply.read(), "the advice of its policy's card"


@data_of("0.9.0")
def test_the_keeper_of_0_9_0_buys_from_its_member_again(release: Path) -> None:
    with node("--config=keeper.yaml") as keeper, node("--config=member.yaml"):
        live_bridge("pause", "--data-dir=keeper")
        assert eventually(served_by, keeper) == "fd821b3b"
        assert eventually(lambda: statement_totals("member", "sold", "bought") == [27, 0])  # the payment follows the answer


@data_of("0.9.0")
def test_a_single_node_of_0_9_0_restarts_at_its_rate(release: Path) -> None:
    with node("--config=alone.yaml") as url:
        assert served_by(url, "l4_qwen3_4b") == "1fc991f0"
        assert get(f"{url}/ledger/v1/rate")["credits_per_unit"] == 125.5


@data_of("0.9.0")
def test_a_plan_reads_the_folder_of_a_provider_of_0_9_0(release: Path) -> None:
    history, fleet = node_folder.read(Path("keeper"), None)
    assert len(history.requests) == 35 and "3 requests for models of peers are left out." in history.notes
    assert [engine.profile.cost_per_hour for engine in fleet.engines] == [0.8]


# the network of 0.10.0
IDS = {"keeper": "e5ab228c", "heir": "e63f417e", "hidden": "29aec1e3"}
MODELS = {"keeper": "l4_qwen3_4b", "heir": "a100_qwen3_32b", "hidden": "a100_qwen3_8b"}
OWED = {"keeper": -0.2578, "heir": 501.5722, "hidden": -501.3144}
uses_signed_ports = pytest.mark.xdist_group("network of 0.10.0")


def assert_all_pairs_trade(**urls):
    for buyer, seller in permutations(urls, 2):
        assert eventually(served_by, urls[buyer], MODELS[seller]) == IDS[seller]


@data_of("0.10.0")
@pytest.mark.parametrize(("source", "step"), [("lengths_run", 768), ("lengths_run/replaced/2027-01-01_05-17-35", 384)])
@trains
def test_a_run_continues_without_its_scenario_file_log_and_warm_start(release, source, step):
    run = configure(RunConfig, [f"resume={source}", "agents.steps=960"])
    assert run.env.workloads == scenario("lengths_run/kept/card.yaml").workloads
    assert train(run, release / "more").agent_steps == 960
    earlier, rows = (csv.DictReader(Path(folder, "metrics.csv").read_text().splitlines()) for folder in (source, "more"))
    updates = [row["train/wall_s"] for row in rows if row["train/wall_s"]]
    kept = [row["train/wall_s"] for row in earlier if row["train/wall_s"]]
    assert updates[: -(960 - step) // 192] == kept


@data_of("0.10.0")
@pytest.mark.slow
def test_resume_auto_finds_a_killed_run_and_logs_each_update_once(release):
    folder = Path("runs/auto/460cf9768c0d")
    before = list(csv.DictReader((folder / "metrics.csv").read_text().splitlines()))
    command = (
        "wwwserve train resume=auto env=job.yaml name=kept tracking=none eval_seeds=2 curve_seeds=0 "
        "agents.networks=4 agents.minibatch=64 'agents.hidden=[16]' agents.steps=5760"
    )
    subprocess.run([sys.executable, "-m", *shlex.split(command)], check=True)
    after = list(csv.DictReader((folder / "metrics.csv").read_text().splitlines()))
    *updates, _evaluation = after
    assert [int(row["agent_steps"]) for row in updates] == list(range(192, 5761, 192))
    kept = [old["agent_steps"] for old, new in zip(before, after, strict=False) if old.items() <= new.items()]
    assert kept[-1] == "4416"
    assert read_yaml(folder / "kept/card.yaml")["reproduce"].count("wwwserve train") == 3


@data_of("0.10.0")
def test_a_backup_settles_at_the_rate_of_its_stored_settings(release):
    Path("backup/rate.json").unlink()
    settlement = live_bridge("ledger", "settle", "--data-dir=backup")
    assert owed(settlement) == OWED
    for pattern in r"hidden \S+ +20000\.0", r"invoice 1 .* 100\.0", "at 250 credits", r"501\.314400 +2\.01":
        assert re.search(pattern, settlement)


@data_of("0.10.0")
@uses_signed_ports
def test_the_network_restarts_returns_the_escrow_and_trades(release):
    with node("--config=keeper.yaml") as keeper, node("--config=heir.yaml") as heir, node("--config=hidden.yaml") as hidden:
        assert get(f"{keeper}/status")["policy_version"]["checksum"] == "dce8c06545fc"
        assert eventually(lambda: not any(escrow for *_, escrow in get(f"{keeper}/ledger/v1/accounts")["accounts"].values()))
        assert owed(live_bridge("ledger", "settle", "--data-dir=keeper")) == OWED
        for name, earned in ("keeper", 1.54), ("heir", 2.76), ("hidden", 0.8356):
            assert statement_totals(name, "sold", "earned") == pytest.approx([4, earned])
        assert_all_pairs_trade(keeper=keeper, heir=heir, hidden=hidden)
        assert eventually(lambda: len(re.findall(r" \d+\.\d+\.\d+ ", live_bridge("members", "--data-dir=keeper"))) == 3)


@data_of("0.10.0")
@uses_signed_ports
def test_an_amendment_keeps_every_balance_and_members_then_trade_without_the_keeper(release):
    def balances():
        return {account[:8]: sum(row) for account, row in get(f"{keeper}/ledger/v1/accounts")["accounts"].items()}

    def vouchers():
        account = get(f"{heir}/status")["id"]
        return get(f"{keeper}/ledger/v1/vouchers?account={account}")["vouchers"]

    with ExitStack() as members:
        with node("--config=keeper.yaml") as keeper:
            before = balances()
            heir, hidden = (members.enter_context(node(f"--config={name}.yaml")) for name in ("heir", "hidden"))
            assert "now pay by voucher" in live_bridge("members", "amend", "keeper/terms.yaml", "--data-dir=keeper")
            assert balances() == before
            for name in IDS:
                assert owed(live_bridge("ledger", "settle", f"--data-dir={name}")) == OWED
        assert_all_pairs_trade(heir=heir, hidden=hidden)
        heir_spent, hidden_spent = (round(1e6 * get(f"{url}/status")["trade"]["spent"]) for url in (heir, hidden))
        assert heir_spent != hidden_spent
        with node("--config=keeper.yaml") as keeper:
            assert eventually(lambda: len(vouchers()) == 2)
            gains = {name: balances()[account] - before[account] for name, account in IDS.items()}
            assert gains == {"keeper": 0, "heir": hidden_spent - heir_spent, "hidden": heir_spent - hidden_spent}
            assert "3 accounts, 120060.000000" in live_bridge("ledger", "audit", keeper)


@data_of("0.10.0")
@uses_signed_ports
@pytest.mark.slow
def test_the_successor_takes_over_with_the_same_debts(release):
    with node("--config=heir.yaml") as heir:
        live_bridge("members", "takeover", "--data-dir=heir")
        with node("--config=hidden.yaml") as hidden:
            for name in "heir", "hidden":
                assert owed(live_bridge("ledger", "settle", f"--data-dir={name}")) == OWED
            assert_all_pairs_trade(heir=heir, hidden=hidden)


@data_of("0.10.0")
def test_a_node_whose_network_is_gone_starts_alone_at_its_own_rate(release):
    with socket.socket() as nobody:  # in place of its peer, whose port may be somebody else's
        nobody.bind(("127.0.0.1", 0))
        Path("roamer/peers").write_text(f"http://127.0.0.1:{nobody.getsockname()[1]}\n")
        with node("--config=roamer.yaml") as url:
            assert served_by(url, "l4_qwen3_4b") == "68d81754"
            assert get(f"{url}/ledger/v1/rate")["credits_per_unit"] == 125.5


def run_training(args, eval_seeds=2):
    with patch.object(sys, "argv", ["train.py"]):
        train_command([*shlex.split(args), "tracking=none", f"eval_seeds={eval_seeds}"])


@data_of("0.11.0")
@trains
def test_resume_auto_continues_a_stopped_run_and_finds_the_runs_of_a_sweep(release, monkeypatch):
    monkeypatch.syspath_prepend(release)  # for its reward function
    before = sorted(Path("runs/auto").glob("**/metrics.csv"))
    agents = "agents.networks=4 agents.minibatch=64 agents.hidden=[16] agents.steps=3840"
    run_training(f"resume=auto env=job.yaml name=kept curve_seeds=0 {agents}")
    *updates, _evaluation = csv.DictReader(before[0].read_text().splitlines())
    assert [int(row["agent_steps"]) for row in updates] == list(range(192, 3841, 192))
    run_training("-m resume=auto env=tiny agents=local_only market=wwwserve seed=1,2")
    assert sorted(Path("runs/auto").glob("**/metrics.csv")) == before


@data_of("0.11.0")
def test_members_start_without_the_keeper_and_each_voucher_is_paid_once(release):
    expected = pytest.approx({"keeper": -1.49, "heir": -2.36, "hidden": 17.05, "leaver": -13.2}, abs=0.005)
    with node("--config=heir.yaml"), node("--config=hidden.yaml") as hidden:
        with node("--config=keeper.yaml"):
            assert eventually(lambda: owed(live_bridge("ledger", "settle", "--data-dir=keeper")) == expected)
        assert eventually(served_by, hidden, "a100_qwen3_32b") == "0c9e8633"


@data_of("0.12.0")
@pytest.mark.slow
@trains
def test_resume_auto_continues_a_quote_search_and_logs_each_generation_once(release):
    metrics = Path("runs/auto/821caece606f/metrics.csv")
    before = list(csv.DictReader(metrics.read_text().splitlines()))
    run_training(
        "resume=auto env=job.yaml name=kept curve_seeds=0 agents.networks=8 agents.minibatch=128 agents.hidden=[16] "
        "agents.steps=5760 agents.activation=relu agents.target_kl=0.05 agents.peer_weight=0.6 quote_search.pairs=6"
    )
    after = list(csv.DictReader(metrics.read_text().splitlines()))
    assert all(old.items() <= new.items() for old, new in zip(before, after, strict=False))
    assert [int(row["agent_steps"]) for row in after if row["train/reward_mean"]] == list(range(384, 5761, 384))
    assert [int(row["agent_steps"]) for row in after if row["quote/reward_mean"]] == list(range(6120, 11521, 360))


@data_of("0.12.0")
def test_members_with_learned_quotes_trade_again_and_damaged_books_stay_unchanged(release):
    shutil.rmtree("plain")
    Path("mended").rename("plain")
    damaged = Path("plain/books-damaged-whybq_bd")
    before = {file: file.read_bytes() for file in damaged.iterdir()}
    with node("--config=router.yaml"), node("--config=learner.yaml") as learner:
        debts = owed(live_bridge("ledger", "settle", "--data-dir=router"))
        assert debts == {"router": 0.83704, "learner": -1.080501, "plain": 0.243461}
        assert get(f"{learner}/status")["policy_version"]["checksum"] == "886e4a819323"
        live_bridge("pause", "--data-dir=learner")
        assert eventually(served_by, learner) == "3dda806c"
        with node("--config=plain.yaml") as plain:
            assert eventually(lambda: damaged.name in json.dumps(get(f"{plain}/status")))
    assert {file: file.read_bytes() for file in damaged.iterdir()} == before


STOPPED_RUN = Path("runs/auto/45b8a0a530de")
STOPPED_COMMAND = (
    "resume=auto env=shop.yaml name=kept curve_seeds=0 agents.networks=8 agents.minibatch=128 agents.hidden=[16] agents.steps=5760 "
    "agents.peer_weight=0.6 quote_search.pairs=6 agents.imitation.enabled=true agents.imitation.teachers=[ppo_provider_v4] "
    "agents.imitation.epochs=2"
)


@data_of("0.13.0")
@pytest.mark.slow
@trains
def test_resume_auto_continues_a_run_on_overlapping_exports_and_counts_all_stages(release):
    before = list(csv.DictReader((STOPPED_RUN / "metrics.csv").read_text().splitlines()))
    assert before[-1]["agent_steps"] == "2688"
    run_training(STOPPED_COMMAND)
    after = list(csv.DictReader((STOPPED_RUN / "metrics.csv").read_text().splitlines()))
    assert all(old.items() <= new.items() for old, new in zip(before, after, strict=False))
    assert [int(row["agent_steps"]) for row in after if row["train/reward_mean"]] == list(range(384, 5761, 384))
    assert [int(row["agent_steps"]) for row in after if row["quote/reward_mean"]] == list(range(6120, 11521, 360))
    assert json.loads((STOPPED_RUN / "evaluation.json").read_text())["policies"]["kept"]["agent_steps"] == 45_105_904


@data_of("0.13.0")
def test_resume_auto_refuses_a_run_that_has_read_other_demand(release, capfd):
    inputs = STOPPED_RUN / ".inputs.json"
    inputs.write_text(inputs.read_text().replace("14dfaa1815f04ff6673a", "0" * 20))
    before = (STOPPED_RUN / "checkpoint.pt").read_bytes()
    with pytest.raises(SystemExit):
        run_training(STOPPED_COMMAND)
    assert "env.providers.1.demand.trace" in capfd.readouterr().err
    assert (STOPPED_RUN / "checkpoint.pt").read_bytes() == before


@data_of("0.13.0")
@pytest.mark.slow
def test_a_run_that_continues_without_a_search_keeps_the_quote_in_its_checkpoint(release):
    quote = load("./kept").quote
    shutil.rmtree("kept")
    result = train(configure(RunConfig, ["resume=longer", "agents.steps=7296", "quote_search.share=0"]))
    assert (result.agent_steps, load(result.policy).quote) == (7296, quote)


@data_of("0.13.0")
def test_a_card_counts_all_stages_and_its_quote_can_be_left_out(release):
    kept = load("./kept")
    assert kept.policy.card["policy_sha256"].startswith("908b4910")
    assert total_steps(kept.policy.card) == 45_105_904
    assert kept.has_learned_quote and not load("./kept+formula").has_learned_quote


@pytest.mark.parametrize(
    ("release", "file", "requests"),
    [
        ("0.13.0", "shop.yaml", 96),
        ("0.13.0", "former.yaml", 111),
        ("0.14.0", "shop.yaml", 247),
        ("0.14.0", "former.yaml", 208),
        ("0.15.0", "shop.yaml", 119),
        ("0.15.0", "former.yaml", 238),
    ],
    indirect=["release"],
)
def test_overlapping_exports_play_as_the_release_in_their_format_read_them(release, file, requests):
    demand = scenario(file).providers[-1].demand
    assert len(traces.played_rows(demand.trace, 1, 1e9, form=demand.trace_format)[0]) == requests


@data_of("0.13.0")
def test_a_node_remembers_the_lengths_of_each_applications_answers(release):
    body = json.dumps({"messages": [{"role": "user", "content": "Hello"}]}).encode()
    with node("--config=node.yaml") as url:
        assert get(f"{url}/status")["id"].startswith("8d1307db")
        for key, tokens in ("long-answers", 2400), ("short-answers", 40):
            headers = {"content-type": "application/json", "authorization": f"Bearer {key}", "x-request-id": key}
            with urlopen(Request(f"{url}/v1/chat/completions", body, headers)) as reply:
                reply.read()
            (record,) = eventually(get, f"{url}/requests?id={key}")["requests"]
            assert record["forecast_output_tokens"] == pytest.approx(tokens, rel=0.1)


def requests_per_episode(run: Path) -> float:
    (policy, *_baselines) = json.loads((run / "evaluation.json").read_text())["policies"].values()
    return policy["summary"]["requests"][0]


@data_of("0.14.0")
@trains
def test_resume_auto_continues_a_stamped_run_with_its_own_reader_and_its_range_of_demand(release):
    run_training(
        "resume=auto env=shop.yaml env.limits.as_trained=true market.miss_price=3 market.initial_credit=30000 name=kept "
        "curve_seeds=0 agents.networks=16 agents.rollout=64 agents.minibatch=1024 agents.hidden=[16] agents.steps=147456 "
        "quote_search.share=0.02 quote_search.pairs=2"
    )
    (run,) = Path("runs/auto").glob("*/")
    rows = csv.DictReader((run / "metrics.csv").read_text().splitlines())
    assert [int(row["agent_steps"]) for row in rows if row["train/reward_mean"]] == list(range(4096, 147_457, 4096))
    assert requests_per_episode(run) == 2573
    card = read_yaml(run / "kept/card.yaml")
    assert card["observation"]["ranges"]["demand_variation"] == pytest.approx([0.52, 0.79], abs=0.02)
    assert card["config"]["env"]["limits"]["as_trained"] is True
    stamps = json.loads((run / ".releases.json").read_text())
    assert (len(stamps["releases"]), stamps["releases"][0]) == (2, "0.14.0")


@data_of("0.14.0")
@trains
def test_a_sweep_that_two_releases_have_run_ends_with_the_reader_of_the_first(release):
    run_training(
        "-m resume=auto hydra.sweep.dir=sweep env=small.yaml curve_seeds=0 agents.networks=4 agents.minibatch=128 "
        "agents.hidden=[8] agents.steps=1536 quote_search.share=0 agents.learning_rate=0.001,0.002"
    )
    stopped, added = sorted(Path("sweep").glob("*/"))
    assert requests_per_episode(stopped) == requests_per_episode(added) == 20
    assert [steps for steps, _ in json.loads((stopped / ".state.json").read_text())["legs"]][-1] == 1024


@data_of("0.14.0")
def test_a_node_keeps_the_terms_of_its_card_and_so_does_a_backup_without_the_card(release):
    def assert_same_terms(status):
        assert status["id"].startswith("41e63623")
        assert [status["trade"][key] for key in ("line", "credits_per_unit", "owed")] == [30_000, 600, -18.731984]

    with node("--config=node.yaml") as url:
        status = get(f"{url}/status")
        live_bridge("ledger", "backup", "node", "backup")
    assert_same_terms(status)
    assert status["policy_version"]["checksum"] == "94f13b413b67"
    assert {name: tier["slo_s"] for name, tier in status["tiers"].items()} == {"priority": 28, "flex": 170}
    shutil.rmtree("kept")
    with node("--engine=fake", "--data-dir=backup", "time_scale=20") as url:
        assert_same_terms(get(f"{url}/status"))
    assert load_terms("backup/trained_terms.yaml").miss_price == 3


STOPPED_SEARCH = Path("runs/auto/b39e2d00f45a")


@data_of("0.15.0")
@trains
def test_resume_auto_continues_the_quote_search_of_an_exported_policy_with_the_frozen_reader(release):
    run_training(
        "resume=auto agents=exported agents.policy=dqn env=shop.yaml name=kept curve_seeds=0 agents.steps=72000 "
        "quote_search.share=0.48 quote_search.pairs=2"
    )
    rows = csv.DictReader((STOPPED_SEARCH / "metrics.csv").read_text().splitlines())
    assert [int(row["agent_steps"]) for row in rows if row["quote/reward_mean"]] == list(range(31_456, 64_577, 1440))
    assert (STOPPED_SEARCH / "kept/policy.onnx").read_bytes() == Path("dqn/policy.onnx").read_bytes()
    assert requests_per_episode(STOPPED_SEARCH) == 2445
    stamps = json.loads((STOPPED_SEARCH / ".releases.json").read_text())
    assert (len(stamps["releases"]), stamps["releases"][0], stamps["frozen_readers"]) == (2, "0.15.0", True)


@data_of("0.15.0")
@trains
def test_a_checkpoint_without_weights_keeps_its_quote(release):
    result = train(configure(RunConfig, [f"resume={STOPPED_SEARCH}", "quote_search.share=0"]))
    assert read_yaml(result.policy / "card.yaml")["quote_weights"]["miss_chance"] == pytest.approx(0.6187, abs=1e-4)


@data_of("0.15.0")
@trains
def test_a_finished_sweep_shows_its_stored_score_and_trains_nothing(release, capfd):
    before = {name: Path("sweep/0_", name).read_bytes() for name in ("checkpoint.pt", "evaluation.json", "metrics.csv")}
    run_training(
        "-m resume=auto hydra.sweep.dir=sweep agents=exported agents.policy=logits env=town.yaml name=limited curve_seeds=0 "
        "agents.steps=600000 quote_search.share=0.03 quote_search.pairs=2 seed=0",
        eval_seeds=12,
    )
    stored = json.loads(before["evaluation.json"])["policies"]["limited"]
    assert round(stored["summary"]["welfare"][0]) == 2254
    assert f"{np.mean(stored['per_seed']['welfare']):,.0f} [" in capfd.readouterr().out
    assert {name: Path("sweep/0_", name).read_bytes() for name in before} == before


@data_of("0.15.0")
@pytest.mark.usefixtures("without_figures")
def test_a_finished_run_is_evaluated_again_with_its_quote_and_its_owners_gain(release, monkeypatch):
    monkeypatch.setattr("wwwserve.agents.training.config.run_settings.FEW_EPISODES", 2)  # for the 16 episodes of that release
    monkeypatch.setattr("wwwserve.agents.baselines.autoscalers.UNDER_TARGET", {})  # and its rival
    quote = load("sweep/0_/limited").quote
    result = train(configure(RunConfig, ["resume=sweep/0_", "eval_seeds=2", "quote_search.share=0"]), release / "again")
    assert load(result.policy).quote == quote
    *_, evaluation = csv.DictReader(Path("again/metrics.csv").read_text().splitlines())
    assert float(evaluation["eval/owner_gain"]) == pytest.approx(139, abs=1), "0.15.0 found 129, under unequal limits"


@data_of("0.15.0")
@pytest.mark.parametrize(("policy", "applies"), [("./lifted", False), ("sweep/0_/limited", True)])
def test_a_node_keeps_its_debt_and_follows_its_cards_advice_on_make_or_buy(release, policy, applies):
    with node("--config=node.yaml", f"--policy={policy}") as url:
        status = get(f"{url}/status")
    assert (status["id"][:8], status["trade"]["owed"]) == ("ca537685", -333.399378)
    assert status["make_or_buy"]["applies"] is applies


@data_of("0.16.0")
def test_a_node_keeps_its_market_its_debt_and_its_protections(release):
    lost = "api.keys_file=users.keys", "peers.require_max_tokens=true", "trade.budget_per_day=100"
    settings = node_settings(Path("node.yaml"), {})
    with pytest.raises(SettingsError) as refusal:
        check_protections(settings, ())
    assert [line.partition(":")[0] for line in str(refusal.value).splitlines()] == [one.partition("=")[0] for one in lost]
    with node("--config=node.yaml", *lost) as url:
        assert get(with_key(f"{url}/usage", "alice"))["key"] == "alice"
        status = status_for_owner(url, "node")
    assert (status["id"][:8], status["trade"]["owed"], settings.market) == ("476ab206", -3.682421, "open")


@pytest.fixture
def replica(release):
    """Run the one replica of the sets of 0.16.0, on a free port."""
    [port] = map(str, reserve_ports(1))
    for file in [*release.glob("*.yaml"), *release.glob("*/engines.json"), *release.glob("*/description.json")]:
        file.write_text(file.read_text().replace(":22454", f":{port}"))
    for file in release.glob("*/engine_profile_*"):
        file.rename(file.with_name(file.name.replace("22454", port)))
    args = "fake-engine", "--profile=l4_qwen3_8b", "--engine-model=2", f"--port={port}"
    with subprocess.Popen([sys.executable, "-m", "live_bridge", *args]) as process:
        yield
        process.terminate()


@data_of("0.16.0")
@pytest.mark.parametrize(
    ("name", "node_id", "wanted", "start_s"), [("fleet", "83f8b236", 2, [1.833, 1.837]), ("router", "30e3a1a1", None, [None, None])]
)
@pytest.mark.usefixtures("replica")
def test_a_replica_set_restarts_with_its_paused_engine_and_its_start_times(release, name, node_id, wanted, start_s):
    assert stored_overrides(Path(name))["engine.url"].startswith("dns+"), "the stored settings list the set once"
    with node(f"--config={name}.yaml") as url:
        assert eventually(served_by, url) == node_id
        status = get(f"{url}/status")
    engines = status["engines"][:2]
    assert [(engine["address"], engine["state"]) for engine in engines] == [("127.0.0.1", "serving"), (None, "paused")]
    assert [engine["start_s"] for engine in engines] == pytest.approx(start_s, abs=1e-3)
    assert [replicas["wanted"] for replicas in status["replica_sets"]] == [wanted]


STOPPED_DEFAULT_RUN, FINISHED_DEFAULT_RUN = Path("runs/auto/d2585cabaae8"), Path("runs/auto/e48706db5f3a")


@data_of("0.16.0")
@trains
def test_resume_auto_continues_a_run_with_the_defaults_of_its_release(release):
    run_training("resume=auto agents=ppo agents.steps=73728 seed=1 curve_seeds=0")
    rows = list(csv.DictReader((STOPPED_DEFAULT_RUN / "metrics.csv").read_text().splitlines()))
    updates = {int(row["agent_steps"]): float(row["train/reward_mean"]) for row in rows if row["train/reward_mean"]}
    assert [int(row["agent_steps"]) for row in rows if row["train/reward_mean"]] == list(range(12_288, 73_729, 12_288))
    assert updates[73_728] == pytest.approx(0.93, abs=0.2)
    assert requests_per_episode(STOPPED_DEFAULT_RUN) == pytest.approx(6879, abs=1)


@data_of("0.16.0", "0.17.0")
@trains
def test_resume_auto_finds_a_finished_run_and_trains_nothing(release):
    before = {name: (FINISHED_DEFAULT_RUN / name).read_bytes() for name in ("checkpoint.pt", "evaluation.json", "metrics.csv")}
    run_training("resume=auto agents=ppo agents.steps=49152 curve_seeds=0")
    assert {name: (FINISHED_DEFAULT_RUN / name).read_bytes() for name in before} == before
    assert set(Path("runs/auto").glob("*/")) == {STOPPED_DEFAULT_RUN, FINISHED_DEFAULT_RUN}


@data_of("0.16.0")
def test_the_benchmark_of_competing_providers_keeps_its_entries(release):
    entries = {file: file.read_bytes() for file in Path("runs/benchmark").rglob("*.json")}
    args = "benchmark", "benchmark=competing", f"policies=[{FINISHED_DEFAULT_RUN}/ppo_wwwserve]", "episodes=4"
    table = subprocess.check_output([sys.executable, "-m", "wwwserve", *args], text=True)
    assert re.search(r"-1,653 ±735 .* -452 ±431", table)
    assert {file: file.read_bytes() for file in Path("runs/benchmark").rglob("*.json")} == entries


@data_of("0.17.0")
@trains
def test_resume_auto_continues_a_run_among_its_rivals_and_under_its_limits(release):
    before = dict(flatten(read_yaml(STOPPED_DEFAULT_RUN / "config.yaml")))
    run_training("resume=auto agents=ppo agents.steps=73728 seed=1 curve_seeds=0")
    rows = csv.DictReader((STOPPED_DEFAULT_RUN / "metrics.csv").read_text().splitlines())
    rates = {int(row["agent_steps"]): float(row["learner/learning_rate"]) for row in rows if row["train/reward_mean"]}
    assert list(rates) == list(range(12_288, 73_729, 12_288))
    assert rates[36_864] == pytest.approx(0.002667, abs=1e-6)
    card = dict(flatten(read_yaml(STOPPED_DEFAULT_RUN / "ppo_wwwserve/card.yaml")["config"]))
    assert (card["agents.node_limits"], card["agents.ent_coef"]) == ("half", 0.001)
    assert card["agents.league.pool"] == before["agents.league.pool"]


@data_of("0.17.0")
def test_a_finished_search_names_its_best_trial_and_trains_nothing(release):
    args = (
        "tune env=town.yaml agents=ppo trials=2 agents.steps=1024 agents.networks=4 agents.minibatch=128 "
        "validation_seeds=2 quote_search.share=0 tracking=none"
    )
    before = {file: file.read_bytes() for file in Path("runs/tune").rglob("evaluation.json")}
    output = subprocess.check_output([sys.executable, "-m", "wwwserve", *args.split()], text=True)
    assert re.search(r"trial 0\b.*1,?606\.4", output), output
    assert {file: file.read_bytes() for file in Path("runs/tune").rglob("evaluation.json")} == before


@data_of("0.17.0")
def test_a_benchmark_keeps_the_entries_that_name_their_policys_digest(release):
    files = list(Path("runs/benchmark").rglob("*.json"))
    shown = Path("runs/benchmark/scores/table.md").read_text("utf-8")
    before = {file: file.read_bytes() for file in files}
    args = "benchmark", "benchmark=scores.yaml", "policies=[./ppo_waves]"
    table = subprocess.check_output([sys.executable, "-m", "wwwserve", *args], text=True)
    assert re.search(r"-68 ±270 .* \+107 ±210", table)
    mark, _, rest = Path("runs/benchmark/scores/table.md").read_text("utf-8").partition("\n\n")
    assert mark.startswith("Old entries") and rest == shown
    assert {file: file.read_bytes() for file in files} == before


@data_of("0.17.0")
@pytest.mark.xdist_group("network of 0.17.0")
@pytest.mark.parametrize("market", [[], ["market=open"]], ids=["stored", "open"])
def test_the_network_of_0_17_0_restarts_with_its_policies_debts_and_prices(release, market):
    with node("--config=ann.yaml", *market) as ann, node("--config=bob.yaml", *market) as bob:
        status = get(f"{ann}/status")
        assert (status["id"][:8], status["trade"]["owed"]) == ("bec2bd6e", -0.394505)
        assert status["policy_version"]["checksum"] == "d205325b06eb"
        assert status["make_or_buy"]["applies"] is False, "the advice of its policy's card"
        assert "ppo_node_v1" in get(f"{bob}/status")["policy"], "it names none, and its network has no cap on markups"
        assert eventually(served_by, ann, "a100_qwen3_8b") == "a7da8657"
        assert eventually(served_by, bob, "l4_qwen3_8b") == "bec2bd6e"
        price = (2 * 200 + 4 * 800) / 1e6  # for 2 prompt and 4 output tokens
        assert eventually(lambda: statement_totals("bob", "earned") == pytest.approx([0.403 + price]))


@data_of("0.17.0")
@pytest.mark.xdist_group("network of 0.17.0")
def test_a_keeper_starts_on_its_backup(release):
    with node("--config=ann.yaml", "--data-dir=backup") as url:
        assert served_by(url) == "bec2bd6e"
    assert "2 accounts, 100040.000000 credits" in live_bridge("ledger", "audit", "backup")


PROTECTIONS_OF_ANN = (
    "api.keys_file=users.keys",
    "peers.require_max_tokens=true",
    "trade.budget_per_day=5000",
    "trade.max_price=[{prompt: 3000, output: 12000}]",
)


def status_for_owner(url, folder):
    key = owner_key(load_identity(Path(folder, "node.key"))).decode()
    return get(Request(f"{url}/status", headers={"authorization": f"Bearer {key}"}))


def with_key(url, user, body=None):
    key = Path(f"{user}.key").read_text().strip()
    return Request(url, body and json.dumps(body).encode(), {"authorization": f"Bearer {key}", "content-type": "application/json"})


@data_of("0.18.0")
def test_a_keeper_names_each_protection_that_its_settings_have_lost(release):
    with pytest.raises(SettingsError) as refusal:
        check_protections(node_settings(Path("ann.yaml"), {}), ())
    named = {line.partition(":")[0] for line in str(refusal.value).splitlines()}
    assert named == {setting.partition("=")[0] for setting in PROTECTIONS_OF_ANN}


@data_of("0.18.0")
@pytest.mark.slow
@pytest.mark.xdist_group("network of 0.18.0")
def test_the_network_of_0_18_0_restarts_with_its_terms_and_protections_and_trades(release):
    with node("--config=ann.yaml", *PROTECTIONS_OF_ANN) as ann, node("--config=bob.yaml") as bob:
        assert get(with_key(f"{ann}/usage", "alice"))["key"] == "alice"
        status = status_for_owner(ann, "ann")
        assert (status["id"][:8], status["trade"]["line"]) == ("a4319151", 30_000)
        assert status["policy_version"]["checksum"] == "e036bd00f0a3"
        assert get(f"{bob}/status")["id"][:8] == "2bbbc401"
        assert eventually(served_by, bob, "l4_qwen3_8b") == "a4319151"


@data_of("0.18.0")
@pytest.mark.xdist_group("network of 0.18.0")
def test_the_network_of_0_18_0_has_no_standby_charge_until_its_keeper_amends_the_terms(release):
    def standby_while_trading():
        assert eventually(served_by, bob, "l4_qwen3_8b") == "a4319151"
        return [node_settings(Path(file), {}).terms.standby for file in ("ann.yaml", "bob.yaml")]

    of_ann, of_bob = (*PROTECTIONS_OF_ANN, "--config=ann.yaml"), ("--config=bob.yaml",)
    signed = Roster.load(Path("ann")).signed_bytes()
    with node(*of_ann), node(*of_bob) as bob:
        assert standby_while_trading() == [0, 0]
        assert Roster.load(Path("ann")).signed_bytes() == signed
        assert "standby 0 -> 1" in live_bridge("members", "amend", "open", "--data-dir=ann")
        assert eventually(lambda: Roster.load(Path("bob")).terms.get("standby"))
    with node(*of_ann), node(*of_bob) as bob:
        assert standby_while_trading() == [1, 1]


@data_of("0.18.0")
def test_doctor_tells_a_keeper_what_an_amendment_would_change(release):
    report = live_bridge("doctor", *PROTECTIONS_OF_ANN, "--config=ann.yaml", f"--listen=127.0.0.1:{reserve_ports(1)[0]}")
    assert re.search(r"terms +warn .*share that rent.*`live_bridge members amend open` on this node", report)


@data_of(*list(RELEASES)[5:])  # those with an open market
def test_every_network_keeps_its_terms_also_where_market_is_open(release, request):
    has_standby = request.node.callspec.params["release"] == "0.19.0"
    for folder in (file.parent for file in release.glob("*/description.json")):
        if has_left(folder):
            continue
        is_member = (folder / "members").exists()
        restore_agreed_settings(folder)  # as a start does
        if not is_member:
            (folder / "peers").touch()
        for given in {}, {"market": "open"}:
            terms = node_settings(None, {"data_dir": str(folder), "engine.kind": "fake"} | given).terms
            assert terms.standby == int(has_standby), folder
            assert given or not is_member or roster_terms(terms) == read_yaml(folder / "terms.yaml")


@data_of("0.18.0")
def test_a_plan_reads_the_three_runs_of_a_keeper(release):
    history, _ = node_folder.read(Path("ann"), None)
    requests = history.requests
    assert (len(requests), requests["output_tokens"].sum()) == (122, 4840)
    assert np.ptp(requests["arrival_s"]) == pytest.approx(2377, abs=1)
    assert "10 requests for models of peers are left out." in history.notes


@data_of("0.18.0")
def test_stored_responses_keep_their_owners(release):
    def status_of(user, path, body=None):
        try:
            with urlopen(with_key(f"{url}/v1/responses{path}", user, body)) as reply:
                return reply.status
        except HTTPError as error:
            with error:
                return error.code

    with any_answer_engine() as port, patch.dict(os.environ, ENGINE_PORT=str(port)), node("--config=office.yaml") as url:
        for user, owner in product(("alice", "carol"), ("alice", "carol", "nobody")):
            item = {"model": "m", "input": [{"type": "item_reference", "id": f"msg_{owner}1"}]}
            assert [status_of(user, f"/resp_{owner}1"), status_of(user, "", item)] == [200 if user == owner else 404] * 2


@data_of("0.18.0")
def test_a_node_remembers_that_its_owner_has_opened_it(release, monkeypatch):
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")  # for launch_command
    monkeypatch.setenv("VLLM_API_KEY", "throwaway")
    [port] = map(str, reserve_ports(1))
    for file in Path("shed.yaml"), Path("shed/engines.json"):  # its port may be somebody else's
        file.write_text(file.read_text().replace("23557", port))
    with node("--config=shed.yaml") as url:
        assert eventually(served_by, url)


class FirstUpdateError(BaseException):
    """Ends a training with its step and learning rate. Hydra would turn an Exception into an exit."""


def stop_at_first_update(figures, step):
    if "learner/learning_rate" in figures:
        raise FirstUpdateError(step, figures["learner/learning_rate"])


@data_of("0.18.0")
@trains
def test_a_run_of_the_default_node_continues_with_all_its_settings(release):
    before = dict(flatten(read_yaml(Path("runs/node/config.yaml"))))
    with pytest.raises(FirstUpdateError) as update:
        train(configure(RunConfig, ["resume=runs/node"]), release / "more", watch=stop_at_first_update)
    step, rate = update.value.args
    assert step > 10_752 and rate == pytest.approx(0.002366, abs=1e-6)
    after = dict(flatten(read_yaml(Path("more/config.yaml"))))
    assert {key for key in before if before[key] != after[key]} == {"resume", "agents.warm_start"}
    assert after["agents.warm_start"] == "ppo_waves_v1", "the same weights under their present name"


@data_of("0.18.0")
@trains
def test_a_finished_sweep_of_two_variants_trains_nothing(release, capfd):
    before = {file: file.read_bytes() for name in ("evaluation.json", "metrics.csv") for file in Path("runs/entropy").rglob(name)}
    run_training(
        "-m seed=0,1 agents.ent_coef=0.001,0.01 env=town.yaml agents.steps=512 agents.networks=4 agents.minibatch=128 "
        "curve_seeds=0 quote_search.share=0 resume=auto hydra.sweep.dir=runs/entropy"
    )
    assert re.search(r"(?s)2,521.*2,525", capfd.readouterr().out)
    assert {file: file.read_bytes() for file in before} == before


def exploit_of_ppo_node(output, *overrides):
    return exploit("./ppo_node", ["env=town.yaml", "workers=1", "tracking=none", f"output={output}", *overrides])


@data_of("0.18.0")
def test_a_finished_search_for_responses_shows_its_gain_and_searches_nothing(release, capfd):
    result = exploit_of_ppo_node("runs/finished", "effort=0.002")
    assert "done: " not in capfd.readouterr().err
    assert (round(result.gain.point), round(result.staying)) == (44, 755)
    assert result.searches[0].results[result.searches[0].best()]["chosen"] == "constant:4-4-4-4"


@data_of("0.18.0")
@pytest.mark.parametrize("change", ["effort=0.003", "seed=1", "first_seed=5", "env.engine_jitter=0.2", "market.miss_price=3", None])
def test_a_stored_search_is_not_taken_for_other_settings_or_newer_weights(release, change):
    overrides = ["env=town.yaml", "effort=0.002", "output=runs/finished"]
    assert _target_of("./ppo_node", overrides).folder.exists()
    if change is None:
        os.utime("ppo_node/policy.onnx", (2**32, 2**32))
    assert not _target_of("./ppo_node", [*overrides, *filter(None, [change])]).folder.exists()


@data_of("0.18.0")
def test_a_search_against_a_policy_that_was_trained_again_belongs_to_its_former_weights(release):
    def is_found(policy):
        return not _target_of(policy, ["env=town.yaml", "effort=0.002", "output=runs/finished"]).is_new

    assert is_found("ppo_node"), "the user's own folder of that name"
    shutil.rmtree("ppo_node")
    assert (is_found("ppo_node"), is_found("ppo_node_v1")) == (False, True)

    [folder] = Path("runs/finished").iterdir()  # becomes a search without the learned quote, which would tell the weights apart
    card = folder / "continued/response/card.yaml"
    card.write_text(yaml.safe_dump({key: value for key, value in read_yaml(card).items() if key != "quote_weights"}))
    folder.rename(folder.with_name(folder.name.replace("ppo_node", "ppo_node_formula")))
    assert (is_found("ppo_node+formula"), is_found("ppo_node_v1+formula")) == (False, True)


@data_of("0.18.0")
def test_a_stopped_search_for_responses_continues(release):
    [folder] = Path("runs/stopped").iterdir()
    before = {file: file.read_bytes() for file in folder.glob("*.json")}
    result = exploit_of_ppo_node("runs/stopped", "effort=0.005")
    assert result.responses == [folder.absolute() / "response"]
    market = _target_of("./ppo_node", ["env=town.yaml", "effort=0.005", "output=runs/stopped"]).market
    for name in "constant", "rule", "continued":
        assert result.searches[0].results[name]["chosen"] == json.loads((folder / f"{name}.json").read_bytes())["chosen"]
    constant = result.searches[0].results["constant"]
    assert constant["test"] == market.scores(constant["chosen"])["test"]
    assert {file: file.read_bytes() for file in before} == before
    assert (folder / "ppo/ppo.log").read_text().count(" 1,024 of ") == 1, "the first update is not repeated"


def standby_accounts(folder):
    """Return the credits that are due, by peer and by whether that peer owes them."""
    with closing(Books(Path(folder))) as books:
        return {(peer[:8], is_sale): round(due, 6) for (peer, is_sale), due in books.standby_accounts().items() if due}


@data_of("0.19.0")
def test_the_books_keep_the_standby_charges_that_are_due(release):
    assert standby_accounts("ann") == {("7ce3b074", True): 9.641344, ("09a33aa0", True): 5.958776}
    assert standby_accounts("bob").items() >= {("d55aed6c", False): 8.309713, ("09a33aa0", True): 0.933607}.items()


@data_of("0.19.0")
def test_a_member_restarts_with_its_keys_and_pays_the_standby_charge_that_was_due(release):
    def code_for(user, path):
        try:
            with urlopen(with_key(f"{bob}{path}", user)) as reply:
                return reply.status
        except HTTPError as error:
            with error:
                return error.code

    def seller():
        body = {"messages": [{"role": "user", "content": "Hello"}], "max_tokens": 4}
        with urlopen(with_key(f"{bob}/v1/chat/completions", "alice", body)) as reply:
            reply.read()
        return reply.headers["x-served-by"][:8]

    with node("--config=ann.yaml"), node("--config=bob.yaml") as bob:
        for path in "/status", "/metrics":
            assert [code_for(user, path) for user in ("operator", "alice", "carol", "dave")] == [200, 403, 403, 401]
        assert get(with_key(f"{bob}/usage", "alice2"))["key"] == "alice"
        status = get(with_key(f"{bob}/status", "operator"))
        assert (status["id"][:8], status["trade"]["owed"]) == ("7ce3b074", -51.175338)
        live_bridge("pause", "--data-dir=bob")
        # the host asks for the charge once gossip has told it the member's standing
        assert eventually(lambda: seller() == "d55aed6c" and statement_totals("bob", "standby_paid")[0] > 70.791073 + 8.3)


@data_of("0.19.0")
def test_a_plan_reads_compressed_event_logs(release):
    requests = node_folder.read(Path("bob"), None)[0].requests
    assert (len(requests), requests["output_tokens"].sum()) == (277, 13_915)
    assert np.ptp(requests["arrival_s"]) == pytest.approx(1954, abs=1)


@data_of("0.19.0")
def test_a_node_finds_the_profile_that_it_has_learned(release):
    assert learner.saved(node_settings(Path("desk.yaml"), {})).weight_read_s == 0.012


@data_of("0.19.0")
def test_a_finished_search_with_stored_settings_shows_its_gain_and_searches_nothing(release, capfd):
    result = exploit_of_ppo_node("runs/search", "effort=0.002")
    assert "done: " not in capfd.readouterr().err
    assert (round(result.gain.point), round(result.staying)) == (-5, 786)
    assert result.searches[0].best() == "continued"


@data_of("0.19.0")
@trains
def test_resume_auto_finds_a_renamed_run_without_its_own_files_and_continues_among_saved_responses(release, monkeypatch):
    def train_once(run, folder, _watch, *args):
        return train_in(run, folder, stop_at_first_update, *args)

    monkeypatch.setattr("wwwserve.agents.training.cli.train_in", train_once)
    Path("runs/auto/916af4df2ae1").rename("runs/auto/renamed")
    Path("job.yaml").unlink()
    Path("mine.yaml").unlink()
    command = (
        "resume=auto env=job.yaml preset=mine.yaml agents.steps=40960 tracking=none agents.league.weights=[3,2,1] "
        "agents.league.pool=[tuned_pricing_rule,runs/search/ppo_node-1/best,runs/search/ppo_node-1/rule/response]"
    )
    with pytest.raises(FirstUpdateError) as update, patch.object(sys, "argv", ["train.py"]):
        train_command(command.split())
    assert update.value.args == (2048, pytest.approx(0.0028875))


@data_of("0.19.0")
def test_a_benchmark_keeps_the_entries_that_store_their_settings_and_refuses_other_settings(release, monkeypatch, capsys):
    monkeypatch.setattr("wwwserve.agents.evaluation.plots.draw_figure", lambda *_: None)
    entries = {file: file.read_bytes() for file in Path("runs/benchmark").rglob("*.json")}
    args = ["benchmark=scores.yaml", "workers=1"]
    assert benchmark_command(args) == 0
    assert re.search(r"(?s)`ppo_node` .* 2,912 .*`small`, 2 runs .* 2,162 ", capsys.readouterr().out)
    task = Path("scores.yaml")
    task.write_text(task.read_text().replace("market=open", "market=open, env.reward.gpu_cost=123"))
    assert benchmark_command(args) == 2
    assert "env.reward.gpu_cost is 400.0, not 123.0" in capsys.readouterr().err
    assert {file: file.read_bytes() for file in Path("runs/benchmark").rglob("*.json")} == entries


@data_of("0.19.0")
@pytest.mark.usefixtures("without_figures")
def test_an_evaluation_gives_the_same_results_by_owner(release):
    def rewards_in(folder):
        owners = json.loads(Path(folder, "evaluation.json").read_text())["policies"]["ppo_node"]["owners"]
        return np.array([[owner["reward"], owner["reward_alone"]] for owner in owners])

    assert evaluate.main(["policies=[./ppo_node]", "env=town.yaml", "alone=true", "seeds=2", "output=again"]) == 0
    assert rewards_in("again") == pytest.approx(rewards_in("runs/owners"), abs=0.01)
    assert rewards_in("again")[3] == pytest.approx([661.99, 773.5], abs=0.01)


def test_the_market_with_quotes_plays_the_episodes_of_0_3_0() -> None:
    env = pettingzoo.make("parallel", "wwwserve/market-v4", market="quotes", mask="observation")
    # steps, return, attained, missed; None continues with the second episode of seed 1
    for seed, expected in (0, [240, 3131.8, 4491, 863]), (1, [240, 1495.0, 3640, 1399]), (None, [240, 52.3, 4766, 3509]):
        random, totals = np.random.default_rng(0), np.zeros(4)
        env.reset(seed=seed)
        while env.agents:
            _, rewards, _, _, infos = env.step({agent: random.integers(0, 5, 3) for agent in env.agents})
            totals += [1, sum(rewards.values()), *(sum(info[key] for info in infos.values()) for key in ("attained", "missed"))]
        assert totals.round(1).tolist() == expected


def test_the_elastic_market_plays_the_episodes_of_0_4_0() -> None:
    env = pettingzoo.make("parallel", "wwwserve/market-v4", market="elastic")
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


ELASTIC = {"market": "elastic"}
OWN_MARKET = {"providers": 5, "reward": {"gpu_cost": 50, "team_share": 0.5}, "overrides": {"market.price_flex": 1}}


@pytest.mark.parametrize(
    ("name", "arguments", "seeds", "episode", "expected"),
    [  # steps, return, attained, missed, dollars, and sums of observations and masks
        ("market-v4", ELASTIC, [2], 0, [120, 116.9, 3667, 577, 6.439, 21339.6, 14124]),
        ("market-v4", ELASTIC, [4_000_000], 3, [120, 2514.0, 5401, 58, 6.153, 20250.3, 10032]),
        ("market-v4", ELASTIC | OWN_MARKET, [0], 0, [120, 1211.1, 3374, 1323, 4.459, 11199.2, 8928]),
        ("fleet-v0", {}, [0], 0, [360, -2953.9, 225057, 1558, 144.288, 218648.2, 35368]),
        ("fleet-v0", {}, [1], 0, [360, -1626.2, 8731, 0, 111.057, 185653.7, 35536]),
        ("fleet-v0", {}, [1, None], 0, [360, -1919.5, 22844, 0, 64.64, 192883.8, 36251]),
        ("fleet-v0", {}, [4_000_000], 3, [360, -240.0, 76838, 0, 16.72, 144613.6, 35276]),
    ],
)
def test_a_market_plays_the_episodes_of_0_5_0(name: str, arguments, seeds, episode: int, expected) -> None:
    env = pettingzoo.make("parallel", f"wwwserve/{name}", **arguments)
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
