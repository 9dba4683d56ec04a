"""The policy behind its fence: asked in a thread of its own, checked, given up when it stalls, and swapped as a whole."""

import asyncio
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from live_bridge.scheduler import policy_runner
from live_bridge.scheduler.policy_runner import PolicyDecision, PolicyRunner, ask, load_policy
from tests.live_bridge import policies
from wwwserve.agents.policies.policy import LoadedPolicy
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import OBSERVATION_SIZE

CONTROL_S = 5.0
SEEN = np.zeros((1, OBSERVATION_SIZE), np.float32), np.ones((1, MASK_SIZE), np.int8)


class Scripted:
    """A policy that does as it is told."""

    name = "scripted"

    def __init__(self, act: Callable[[], Any]) -> None:
        self.calls = 0
        self._act = act

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Any:
        self.calls += 1
        return self._act()


def levels(*three: int) -> np.ndarray:
    return np.array([three], np.int64)


def runner_with(policy: Any) -> PolicyRunner:
    runner = PolicyRunner("local_only", CONTROL_S)
    runner.baseline = LoadedPolicy("scripted", "policy", "market", policy)
    return runner


def raising(error: BaseException) -> Callable[[], Any]:
    def act() -> Any:
        raise error

    return act


def decided(runner: PolicyRunner, turns: int = 1) -> list[PolicyDecision]:
    async def run() -> list[PolicyDecision]:
        return [await runner.decide(lambda: SEEN) for _ in range(turns)]

    return asyncio.run(run())


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A machine that is busy must not look like a policy that stalls."""
    monkeypatch.setattr(policy_runner, "PATIENCE_S", 60.0)


@pytest.mark.usefixtures("patient")
def test_a_decision_is_the_policys_levels() -> None:
    [verdict] = decided(runner_with(Scripted(lambda: levels(3, 4, 2))))
    assert verdict == PolicyDecision((3, 4, 2), None)
    assert [type(level) for level in verdict.action or ()] == [int] * 3


def test_the_papers_rules_are_asked_nothing() -> None:
    runner = PolicyRunner("paper", CONTROL_S)
    seen: list[int] = []

    async def run() -> PolicyDecision:
        return await runner.decide(lambda: seen.append(1) or SEEN)  # type: ignore[func-returns-value]

    assert (asyncio.run(run()), seen) == (PolicyDecision(None, None), [])


@pytest.mark.parametrize(
    ("act", "failure"),
    [
        (lambda: levels(3, 4), "wrong_shape"),
        (lambda: np.array([3, 4, 2]), "wrong_shape"),
        (lambda: np.array([[3, 4, 2], [3, 4, 2]]), "wrong_shape"),
        (lambda: np.array([[3.0, 4.0, 2.0]]), "wrong_shape"),
        (lambda: np.array([[np.nan, 4.0, 2.0]]), "wrong_shape"),
        (lambda: levels(3, 5, 2), "wrong_shape"),
        (lambda: levels(-1, 0, 0), "wrong_shape"),
        (lambda: None, "wrong_shape"),
        (lambda: "321", "wrong_shape"),
        (raising(PolicyError("x: logits must be finite, got nan")), "not_finite"),
        (raising(PolicyError("x: mask must have shape")), "wrong_shape"),
        (raising(ValueError("cannot reshape array of size 10 into shape (3,5)")), "wrong_shape"),
        (raising(PolicyError("x: is tired")), "error"),
        (raising(ZeroDivisionError("division")), "error"),
        (raising(KeyError("out")), "error"),
        (raising(SystemExit(1)), "error"),
        (raising(MemoryError()), "error"),
        (raising(policy_runner.ORT_ERRORS[0]("Non-zero status code")), "error"),
    ],
)
def test_an_answer_that_is_none_is_a_failure_with_its_reason(act: Callable[[], Any], failure: str) -> None:
    assert ask(Scripted(act), *SEEN) == PolicyDecision(None, failure)


async def test_the_first_error_of_a_policy_is_logged_with_its_cause(caplog: pytest.LogCaptureFixture) -> None:
    thread, policy = policy_runner.InferenceThread(), Scripted(raising(KeyError("out")))
    assert [(await thread.ask(policy, SEEN)).failure for _ in range(3)] == ["error"] * 3
    thread.close()
    assert [record.exc_info[0] for record in caplog.records if record.levelname == "WARNING"] == [KeyError]


def test_a_level_that_the_mask_forbids_is_not_taken() -> None:
    mask = np.ones((1, MASK_SIZE), np.int8)
    mask[0, 5 + 4] = 0
    assert ask(Scripted(lambda: levels(3, 4, 2)), SEEN[0], mask) == PolicyDecision(None, "masked_action")
    assert ask(Scripted(lambda: levels(3, 3, 2)), SEEN[0], mask).action == (3, 3, 2)


class Gate:
    """A policy that answers when it is let."""

    def __init__(self) -> None:
        self.open, self.inside = threading.Event(), threading.Event()

    def act(self) -> np.ndarray:
        self.inside.set()
        self.open.wait(60)
        return levels(1, 2, 3)


@pytest.mark.long
def test_a_policy_that_stalls_is_given_up_at_once_and_asked_again_when_it_has_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    gate = Gate()
    policy = Scripted(gate.act)
    runner = runner_with(policy)
    late: list[PolicyDecision] = []
    runner.late = late.append

    async def run() -> None:
        began_s = time.monotonic()
        assert await runner.decide(lambda: SEEN) == PolicyDecision(None, "timeout")
        assert time.monotonic() - began_s >= policy_runner.PATIENCE_S
        monkeypatch.setattr(policy_runner, "PATIENCE_S", 600.0)
        async with asyncio.timeout(60):  # nobody waits for it twice
            for _ in range(3):
                assert await runner.decide(lambda: SEEN) == PolicyDecision(None, "timeout")
        assert (policy.calls, late) == (1, [])
        gate.open.set()
        async with asyncio.timeout(60):
            while not late:
                await asyncio.sleep(0.001)
        assert late == [PolicyDecision((1, 2, 3), None)]
        decision = PolicyDecision(None, "timeout")
        async with asyncio.timeout(60):
            while decision.failure == "timeout":
                decision = await runner.decide(lambda: SEEN)
        assert decision.action == (1, 2, 3)

    asyncio.run(run())


@pytest.mark.long
def test_the_loop_goes_on_while_a_policy_is_asked() -> None:
    runner = runner_with(Scripted(Gate().act))

    async def run() -> int:
        turns = 0
        deciding = asyncio.create_task(runner.decide(lambda: SEEN))
        while not deciding.done():
            await asyncio.sleep(0)
            turns += 1
        return turns

    assert asyncio.run(run()) > 10


@pytest.mark.usefixtures("patient")
def test_a_new_policy_is_asked_though_the_old_one_stalls_and_the_old_ones_answer_is_not_heard(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    gate = Gate()
    runner = runner_with(Scripted(gate.act))
    late: list[PolicyDecision] = []
    runner.late = late.append

    async def run() -> PolicyDecision:
        with monkeypatch.context() as short:
            short.setattr(policy_runner, "PATIENCE_S", 0.05)
            assert (await runner.decide(lambda: SEEN)).failure == "timeout"
        runner.take(LoadedPolicy("new", "policy", "market", Scripted(lambda: levels(4, 4, 4))))
        verdict = await runner.decide(lambda: SEEN)
        gate.open.set()
        await asyncio.sleep(0.05)
        return verdict

    assert asyncio.run(run()) == PolicyDecision((4, 4, 4), None)
    assert (late, runner.name, runner.loads) == ([], "new", 1)


@pytest.mark.long
def test_a_runner_that_is_closed_hears_no_late_answer() -> None:
    gate = Gate()
    runner = runner_with(Scripted(gate.act))
    late: list[PolicyDecision] = []
    runner.late = late.append

    async def run() -> None:
        await runner.decide(lambda: SEEN)
        runner.close()
        gate.open.set()
        await asyncio.sleep(0.05)

    asyncio.run(run())
    assert late == []


@pytest.mark.long
def test_a_policy_that_never_answers_keeps_no_process_from_ending() -> None:
    threads = {thread for thread in threading.enumerate() if thread.name == "policy"}
    runner = runner_with(Scripted(Gate().act))
    assert decided(runner)[0].failure == "timeout"
    mine = {thread for thread in threading.enumerate() if thread.name == "policy"} - threads
    assert mine and all(thread.daemon for thread in mine)


@pytest.mark.usefixtures("patient")
def test_an_answer_after_the_loop_is_closed_ends_the_thread_quietly() -> None:
    gate = Gate()
    runner = runner_with(Scripted(gate.act))

    async def run() -> None:
        asking = asyncio.create_task(runner.decide(lambda: SEEN))
        await asyncio.to_thread(gate.inside.wait, 20.0)
        asking.cancel()

    asyncio.run(run())
    [thread] = [each for each in threading.enumerate() if each.name == "policy" and each.is_alive()][-1:]
    gate.open.set()
    thread.join(20.0)
    assert not thread.is_alive()


def test_a_policy_is_named_after_its_folder_or_itself(tmp_path: Path) -> None:
    folder = policies.folder_of(tmp_path / "mine")
    assert [PolicyRunner(name, CONTROL_S).name for name in (str(folder), "paper", "local_only", "constant:4-0-2")] == [
        "mine",
        "paper",
        "local_only",
        "constant:4-0-2",
    ]


def test_a_bad_policy_leaves_the_old_one_in_force(tmp_path: Path) -> None:
    runner = PolicyRunner(str(policies.folder_of(tmp_path / "mine")), CONTROL_S)
    before = runner.baseline
    for name in ("nope", str(policies.folder_of(tmp_path / "sick", policies.sick())), "central"):
        with pytest.raises(PolicyError):
            runner.take(runner.read(name))
    assert (runner.baseline, runner.loads) == (before, 0)
    runner.take(runner.read("local_only"))
    assert (runner.name, runner.loads) == ("local_only", 1)


def test_to_read_a_policy_has_no_effect_until_it_is_taken(tmp_path: Path) -> None:
    runner = PolicyRunner("paper", CONTROL_S)
    read = runner.read(str(policies.folder_of(tmp_path / "mine")))
    assert runner.name == "paper"
    runner.take(read)
    assert runner.name == "mine"


@pytest.mark.parametrize("name", ["central", "paper_central"])
def test_a_scheduler_of_a_whole_market_steers_no_node(name: str) -> None:
    with pytest.raises(PolicyError, match=f"{name} is a central scheduler or load balancer; a node can use paper, local_only"):
        load_policy(name, CONTROL_S, 0)


def test_a_policy_of_one_seed_draws_the_same_again(tmp_path: Path) -> None:
    folder = policies.folder_of(
        tmp_path / "mine", policies.linear_onnx(np.zeros((OBSERVATION_SIZE, MASK_SIZE)), np.zeros(MASK_SIZE))
    )

    def drawn(seed: int) -> list[PolicyDecision]:
        policy = load_policy(str(folder), CONTROL_S, seed).policy
        return [ask(policy, *SEEN) for _ in range(20)]

    assert drawn(7) == drawn(7) != drawn(8)
    assert len(set(drawn(7))) > 1


def test_a_policy_that_hangs_while_it_loads_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    never = threading.Event()
    monkeypatch.setattr(policy_runner, "LOAD_S", 0.05)
    with pytest.raises(PolicyError, match=r"slow must load within 0\.05 s"):
        asyncio.run(policy_runner.load_in_time("slow", never.wait))  # which ends though the thread still waits
    never.set()


def test_a_policy_is_found_in_the_current_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    text = "class Mine:\n    name = 'mine'\n    def reset(self, *_): ...\n    def act(self, *_): return [[1, 2, 3]]\n"
    (tmp_path / "my_own_module.py").write_text(text)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [folder for folder in sys.path if folder not in ("", ".")])  # as in an installed command
    assert ask(load_policy("my_own_module:Mine", CONTROL_S, 0).policy, *SEEN).action == (1, 2, 3)


@pytest.mark.parametrize(("state", "is_kept"), [((3, {"mean": [0.5]}), True), ({"seen": {1, 2}}, False), (object(), False)])
def test_the_event_log_gets_a_policys_state_only_if_it_is_plain_data(state, is_kept) -> None:
    policy = Scripted(lambda: levels(2, 2, 2))
    policy.state = state
    runner = runner_with(policy)
    decided(runner)
    assert runner.asked[1] is (state if is_kept else None)
