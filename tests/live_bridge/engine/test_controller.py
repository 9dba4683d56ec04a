"""The loop that starts and stops engines, with the scheduler, in virtual time."""

import asyncio
import random
from contextlib import asynccontextmanager

import pytest

from live_bridge.engine.states import SERVING, STARTING, STOPPED, STOPPING, Finding, Observed, Wanted, next_state
from live_bridge.errors import UserError
from tests.live_bridge.engine.machines import Machine, now, virtual_node
from tests.live_bridge.engine.virtual_clock import in_virtual_time

RELEASE, START = 0, 4
EAGER = {"min_running": 0, "all_on_s": 0, "max_starts_per_hour": 1000}


@pytest.mark.parametrize("wanted", Wanted)
@pytest.mark.parametrize("state", Observed)
def test_from_each_state_an_obedient_engine_reaches_the_wanted_one_in_three_transitions(state, wanted):
    is_up = state is SERVING
    for _ in range(3):
        is_up = state is STARTING or (is_up and state is not STOPPING)
        state = next_state(state, wanted, Finding.FAILED if state is Observed.SILENT else Finding.UP if is_up else Finding.DOWN)
    assert state in ((STARTING, SERVING) if wanted is Wanted.RUNNING else (STOPPED,))


async def release_all(node):
    node.decide(*[RELEASE] * len(node.machines))
    await asyncio.sleep(5.0)
    assert set(node.report("state").values()) == {"released"}


async def timed(work):
    begun_s = now()
    return await work, now() - begun_s


@in_virtual_time
async def test_a_start_that_is_overdue_by_its_history_gets_a_stand_in(tmp_path):
    cheap, twin = Machine("cheap"), Machine("twin", cost_per_hour=2)
    async with virtual_node(tmp_path, cheap, twin, **EAGER, miss_worth_s=5) as node:
        await release_all(node)
        assert await node.ask() == "cheap"
        await asyncio.sleep(120.0)
        await release_all(node)
        cheap.faults = ["dies"]
        assert await timed(node.ask()) == ("twin", pytest.approx(20.0 + 10.0 + 1.0, abs=2.0))
        assert "overdue" in node.report("last_start")["twin"]["reason"]


@in_virtual_time
async def test_the_status_says_what_keeps_an_engine_running_now(tmp_path):
    async with virtual_node(tmp_path, Machine("a"), **EAGER | {"max_starts_per_hour": 1}, miss_worth_s=5) as node:
        assert node.report("why_running") == {"a": "the policy has not released it"}
        await release_all(node)
        assert node.report("why_running") == {"a": None}
        await node.ask()
        assert node.report("why_running")["a"].startswith("a safety limit holds it for another")
        await asyncio.sleep(300.0)
        assert node.report("why_running")["a"].endswith("(capacity.max_starts_per_hour)")


@in_virtual_time
async def test_the_running_time_is_current_between_probes(tmp_path):
    async with virtual_node(tmp_path, Machine("a")) as node:
        before_s = node.report("running_s")["a"]
        await asyncio.sleep(10.123)
        assert node.report("running_s")["a"] - before_s == pytest.approx(10.123)


@pytest.mark.parametrize("faults", [["under way"] * 9, ["refused"] * 3], ids=["already starting", "still stopping"])
@in_virtual_time
async def test_a_request_waits_for_an_engine_whose_start_command_fails_for_a_while(tmp_path, faults):
    machine = Machine("a")
    async with virtual_node(tmp_path, machine, **EAGER) as node:
        await release_all(node)
        machine.faults = faults
        assert await node.ask() == "a" and machine.commands.count("stop") == 1
        assert (node.report("starts"), node.report("error")) == ({"a": 1}, {"a": None})


@pytest.mark.parametrize(("has_request_failed", "noticed_s"), [(True, 7.0), (False, 37.0)])
@in_virtual_time
async def test_an_unhealthy_engine_is_down_and_restarted_although_it_exports_metrics(tmp_path, has_request_failed, noticed_s):
    machine = Machine("a")
    async with virtual_node(tmp_path, machine) as node:
        machine.health = 503
        if has_request_failed:
            node.fleet.pool.first.wake()
        await asyncio.sleep(noticed_s)
        assert node.report("state") == {"a": "down"} and "/health: answers 503" in node.fleet.pool.error
        await asyncio.sleep(70.0)
        assert (await node.ask(), machine.commands) == ("a", ["stop", "start"])


@asynccontextmanager
async def released_after_one_start(folder, machine):
    async with virtual_node(folder, machine, **EAGER, miss_worth_s=5) as node:
        await asyncio.sleep(120.0)
        await release_all(node)
        yield node


@in_virtual_time
async def test_a_start_that_dies_after_its_command_has_succeeded_frees_its_users_and_is_retried(tmp_path):
    machine = Machine("a", is_on=False)
    async with released_after_one_start(tmp_path, machine) as node:
        machine.faults = ["dies"]
        assert await timed(node.ask()) == (None, pytest.approx(3 * 10.0 + 7.0, abs=2.0))
        assert "does not listen" in node.report("error")["a"]
        await asyncio.sleep(15.0)
        assert await node.ask() == "a"


@pytest.mark.parametrize(("listens", "attempts"), [(True, 1), (False, 3)])
@in_virtual_time
@pytest.mark.long
async def test_a_start_that_has_become_ten_times_slower_still_succeeds(tmp_path, listens, attempts):
    machine = Machine("a", is_on=False)
    async with released_after_one_start(tmp_path, machine) as node:
        machine.load_s, machine.hangs = 100.0, listens
        node.decide(START)
        await asyncio.sleep(110.0)
        machine.hangs = False
        await asyncio.sleep(130.0)
        assert (await node.ask(), node.report("starts")) == ("a", {"a": 1 + attempts})


@in_virtual_time
async def test_a_frozen_engine_is_restarted_although_it_holds_a_request(tmp_path):
    machine = Machine("a")
    async with virtual_node(tmp_path, machine) as node:
        machine.hangs = True
        assert await timed(node.ask()) == (None, pytest.approx(63.0, abs=3.0))  # the last probe takes time, too
        await asyncio.sleep(5.0)
        assert await node.ask() == "a" and "has not answered for 60 s" in node.report("last_start")["a"]["reason"]


@in_virtual_time
async def test_a_paused_engine_that_comes_back_is_stopped_again_and_pause_reports_a_failed_stop(tmp_path):
    machine = Machine("a")
    async with virtual_node(tmp_path, machine) as node:
        await node.fleet.pause(None, is_paused=True)
        machine.switch_on(0.0)
        assert await node.fleet.pause(None, is_paused=True) == "a: paused" and not machine.is_on
        machine.stop_fails = True
        machine.switch_on(0.0)
        with pytest.raises(UserError, match="a may still run: stop_command ended"):
            await node.fleet.pause(None, is_paused=True)
        machine.stop_fails = False
        await asyncio.sleep(10.0)
        assert (machine.is_on, node.report("error")) == (False, {"a": None})


@in_virtual_time
async def test_a_hanging_engine_whose_stop_fails_does_not_count_as_stopped(tmp_path):
    machine = Machine("a", stop_timeout_s=20)
    async with virtual_node(tmp_path, machine) as node:
        machine.hangs = machine.stop_fails = True
        with pytest.raises(UserError, match="a may still run"):
            await node.fleet.pause(None, is_paused=True)


@in_virtual_time
async def test_an_aborted_start_counts_as_a_start(tmp_path):
    async with virtual_node(tmp_path, Machine("a"), **EAGER, miss_worth_s=5) as node:
        await release_all(node)
        node.decide(START)
        await asyncio.sleep(1.0)
        await release_all(node)
        assert (node.report("starts"), node.report("start_s")) == ({"a": 1}, {"a": None})


@in_virtual_time
async def test_a_reload_follows_a_new_address_and_restarts_only_for_a_new_command(tmp_path):
    moved, changed = Machine("moved"), Machine("changed", "other")
    async with virtual_node(tmp_path, moved, changed) as node:
        running = asyncio.create_task(node.ask("other", takes_s=30.0))
        await asyncio.sleep(1.0)
        moved.settings["url"], changed.settings["start_command"] = "http://moved.moved", ["true", "--new"]
        assert await node.reload() == []
        await asyncio.sleep(1.0)
        assert await asyncio.gather(running, node.ask("other"), node.ask()) == ["changed", "changed", "moved"]
        assert (moved.commands, changed.commands) == ([], ["stop", "start"])
        assert node.fleet.pool.first.root == "http://moved.moved"


@in_virtual_time
async def test_a_new_command_waits_for_the_end_of_a_dry_run_and_for_a_stop_that_works(tmp_path):
    machine = Machine("a")
    async with virtual_node(tmp_path, machine) as node:
        machine.settings["start_command"] = ["true", "--new"]
        for is_dry_run, stop_fails, commands in (
            (True, False, []),
            (False, True, ["stop"]),
            (False, False, ["stop", "stop", "start"]),
        ):
            machine.stop_fails = stop_fails
            await node.reload(dry_run=is_dry_run)
            await asyncio.sleep(100.0)
            assert (await node.ask(), machine.commands) == ("a", commands)


@in_virtual_time
async def test_an_engine_that_gets_a_gpu_and_a_new_command_at_once_never_runs_beside_its_rival(tmp_path):
    poet, coder = Machine("poet", "poet"), Machine("coder", "coder", is_on=False, gpu=0)
    async with virtual_node(tmp_path, poet) as node:
        user = asyncio.create_task(node.ask("poet", takes_s=20.0))
        await asyncio.sleep(1.0)
        poet.settings |= {"gpu": 0, "start_command": ["true", "--new"]}
        node.machines["coder"] = coder
        await node.reload()
        for _ in range(100):
            await asyncio.sleep(1.0)
            assert not (poet.is_on and coder.is_on)
        assert [await user, await node.ask("coder"), await node.ask("poet")] == ["poet", "coder", "poet"]


@in_virtual_time
async def test_an_idle_engine_that_cannot_start_is_not_retried_for_ever(tmp_path):
    machine = Machine("a", release_after_idle_s=20, start_timeout_s=30)
    async with virtual_node(tmp_path, machine) as node:
        await asyncio.sleep(30.0)
        machine.faults = ["dies"] * 99
        assert await node.ask() is None
        await asyncio.sleep(60.0)
        assert (node.report("state"), machine.is_on) == ({"a": "released"}, False)


@in_virtual_time
async def test_a_pause_outlasts_a_restart_of_the_node_with_a_new_address(tmp_path):
    async with virtual_node(tmp_path, Machine("a")) as node:
        await node.fleet.pause(None, is_paused=True)
    async with virtual_node(tmp_path, Machine("a", is_on=False, url="http://a.moved")) as node:
        await asyncio.sleep(5.0)
        assert node.report("state") == {"a": "paused"}


@in_virtual_time
async def test_a_dry_run_runs_no_command_and_lists_what_it_would_have_done(tmp_path):
    machines = Machine("off", is_on=False), Machine("frozen"), Machine("spare", "other"), Machine("paused")
    async with virtual_node(tmp_path, *machines, dry_run=True, **EAGER) as node:
        machines[1].hangs = True
        assert "still runs: this is a dry run" in await node.fleet.pause("paused", is_paused=True)
        node.decide(START, START, RELEASE, START)
        await asyncio.sleep(100.0)
        assert not any(machine.commands for machine in machines)
        listed = {event.partition(":")[0].removeprefix("engine ") for event in node.events if " would " in event}
        assert listed == {"off would start", "frozen would restart", "spare would stop", "paused would stop"}


@in_virtual_time
async def test_an_idle_engine_is_released_on_time_and_starts_only_for_a_request_also_after_a_restart(tmp_path):
    machine = Machine("a", is_on=False, release_after_idle_s=20)
    async with virtual_node(tmp_path, machine) as node:
        assert await node.ask() == "a"
        for level, span_s, state in ((RELEASE, 19.0, "serving"), (START, 5.0, "released"), (START, 100.0, "released")):
            node.decide(level)
            await asyncio.sleep(span_s)
            assert node.report("state") == {"a": state}
        assert node.report("last_stop")["a"]["reason"] == "idle for 20 s"
    async with virtual_node(tmp_path, machine) as node:
        await asyncio.sleep(100.0)
        assert (machine.is_on, node.report("models")) == (False, {"a": ["m"]})
        assert await node.ask() == "a"


@in_virtual_time
async def test_min_running_holds_for_idle_engines_if_it_is_set(tmp_path):
    async with virtual_node(tmp_path, *(Machine(name, release_after_idle_s=20) for name in "ab"), min_running=1) as node:
        await asyncio.sleep(100.0)
        assert sorted(node.report("state").values()) == ["released", "serving"]


def sharing():
    return [Machine(name, name, is_on=False, gpu=0) for name in ("poet", "coder")]


@in_virtual_time
async def test_waiting_requests_are_grouped_by_model(tmp_path):
    async with virtual_node(tmp_path, *sharing()) as node:
        await asyncio.sleep(60.0)  # each has started once, to list its models
        names = ["poet", "coder"] * 10
        assert await asyncio.gather(*map(node.ask, names)) == names
        assert node.report("starts") == {"poet": 2, "coder": 2}


@in_virtual_time
async def test_a_busy_model_keeps_another_waiting_for_one_turn_and_loses_no_request(tmp_path):
    async with virtual_node(tmp_path, *sharing()) as node, asyncio.TaskGroup() as group:
        assert [await node.ask("coder"), await node.ask("poet")] == ["coder", "poet"]
        poems = []
        for k in range(100):
            poems.append(group.create_task(node.ask("poet", takes_s=5.0)))
            if k == 10:
                code = group.create_task(timed(node.ask("coder")))
            await asyncio.sleep(1.0)
        assert await code == ("coder", pytest.approx(30.0 + 5.0 + 2.0 + 10.0 + 1.0, abs=2.0))
        assert set(await asyncio.gather(*poems)) == {"poet"}


@in_virtual_time
@pytest.mark.long
async def test_neither_a_first_start_that_dies_nor_a_frozen_drain_holds_a_shared_gpu_for_long(tmp_path):
    poet, coder = sharing()
    coder.faults = ["dies"]
    async with virtual_node(tmp_path, poet, coder) as node:
        await asyncio.sleep(20.0)
        assert await timed(node.ask("poet")) == ("poet", pytest.approx(100.0, abs=10.0))
        await asyncio.sleep(400.0)
        assert await node.ask("coder") == "coder"
        frozen = asyncio.create_task(node.ask("coder", takes_s=40.0))
        await asyncio.sleep(1.0)
        waiting = asyncio.create_task(timed(node.ask("poet")))
        await asyncio.sleep(35.0)
        coder.hangs = True
        assert (await waiting, await frozen) == (("poet", pytest.approx(35.0 + 60.0 + 13.0, abs=10.0)), None)


@pytest.mark.parametrize("fault", ["start", "stop"])
@in_virtual_time
async def test_a_broken_engine_does_not_hold_a_shared_gpu_or_its_users(tmp_path, fault):
    poet, coder = sharing()
    async with virtual_node(tmp_path, poet, coder) as node:
        assert [await node.ask("coder"), await node.ask("poet")] == ["coder", "poet"]
        coder.faults, poet.stop_fails = ["dies"] * 9 * (fault == "start"), fault == "stop"
        code = asyncio.create_task(node.ask("coder"))
        await asyncio.sleep(1.0)
        answerer, waited_s = await timed(node.ask("poet"))
        assert (await code, answerer) == (None, "poet") and waited_s < 90.0


async def disturb(node, chance):
    """Do sixty random things to a node and its machines; return each request's model with the machine that has answered."""
    users, pauses = [], []
    for step in range(60):
        machine = chance.choice([*node.machines.values()])
        is_gpu_free = not any(one.is_on for one in node.machines.values() if "gpu" in one.settings and "gpu" in machine.settings)
        match chance.choice(["ask"] * 4 + ["fault"] * 3 + ["decide", "outside start", "pause", "resume", "reload"]):
            case "ask":
                users.append((machine.model, asyncio.create_task(node.ask(machine.model, chance.uniform(0.1, 20.0)))))
            case "decide":
                node.decide(*chance.choices([RELEASE, START], k=4))
            case "fault":
                machine.suffer(chance.choice(["dies", "under way", "death", "hang"]))
            case "outside start" if is_gpu_free:
                machine.switch_on(0.0)
                await asyncio.sleep(1.1)
            case "pause" | "resume" as word:
                pauses.append(asyncio.create_task(node.fleet.pause(machine.name, is_paused=word == "pause")))
            case "reload":
                machine.settings["start_command"] = ["true", str(step)]
                await node.reload()
        await asyncio.sleep(chance.expovariate(0.2))
    await asyncio.gather(*pauses)
    return [(model, await user) for model, user in users]


@pytest.mark.parametrize("seed", [*range(2), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 200))])
@in_virtual_time
@pytest.mark.long
async def test_whatever_happens_requests_end_states_converge_a_gpu_is_exclusive_and_the_bill_is_true(tmp_path, seed):
    limits, overlaps = {"start_timeout_s": 60, "silence_timeout_s": 20}, []
    poet, coder = (Machine(name, name, is_on=False, gpu=0, **limits) for name in ("poet", "coder"))
    machines = [poet, coder, Machine("a", **limits), Machine("b", release_after_idle_s=15, **limits)]

    def check_gpu(rival):
        is_unseen = rival.ready_s == rival.on_since_s and now() < rival.ready_s + 1.0  # started from outside since its last probe
        if rival.is_on and not is_unseen:
            overlaps.append(now())

    poet.on_start, coder.on_start = lambda: check_gpu(coder), lambda: check_gpu(poet)
    async with virtual_node(tmp_path, *machines, **EAGER) as node:
        answers = await disturb(node, random.Random(seed))
        assert all(answerer is None or node.machines[answerer].model == model for model, answerer in answers)
        for machine in machines:
            machine.faults = []
        await asyncio.sleep(400.0)  # beyond the longest backoff
        assert not overlaps and not node.runner.scheduler.slots
        for engine, machine in zip(node.fleet.engines, machines, strict=True):
            is_wanted = engine.wanted is Wanted.RUNNING
            assert (engine.observed, machine.is_on, machine.serves) == (SERVING if is_wanted else STOPPED, is_wanted, is_wanted)
            engine.count()
            assert engine.meter.running_s == pytest.approx(machine.on_s, abs=2.0 + 0.2 * len(machine.commands))
        await node.fleet.pause(None, is_paused=False)
        assert all([await node.ask(machine.model) for machine in machines])
