"""A node follows the addresses of a name, and sets their number: in virtual time, before a modelled Deployment."""

import asyncio
import gc
import re
from dataclasses import replace

import pytest

from live_bridge.config import MAX_REPLICAS
from live_bridge.engine.replicas.discovery import ReplicaMonitor
from live_bridge.engine.speed import ROUGH, Measured
from live_bridge.errors import UserError
from live_bridge.node.deployment.setup import node_settings
from tests.live_bridge.api.helpers import job_of
from tests.live_bridge.engine.deployments import SCALED, Deployment, node_of
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from wwwserve.conf import ConfigError

SERVING = {"vllm-1": "serving", "vllm-2": "serving", "vllm-3": "serving"}


async def ask_meanwhile(node, work):
    """Return who has answered the requests of that time."""
    task, asked = asyncio.ensure_future(work), []
    while not task.done():
        asked.append(asyncio.create_task(node.ask(takes_s=3.0)))
        await asyncio.sleep(0.4)
    await task
    return await asyncio.gather(*asked)


@in_virtual_time
async def test_each_address_is_an_engine_and_one_that_leaves_finishes_its_requests(tmp_path):
    deployment = Deployment(3)

    async def shrink_and_grow():
        for replicas in (1, 4, 2):
            deployment.set_replicas(replicas, load_s=0.0)
            await asyncio.sleep(3.0)
            assert node.addresses == deployment.listed()
            assert set(node.report("state").values()) == {"serving"}

    async with node_of(tmp_path, deployment) as node:
        assert node.report("state") == SERVING
        assert None not in await ask_meanwhile(node, shrink_and_grow())
        assert (node.replicas["wanted"], node.replicas["running"]) == (None, 2)
        spent_s = node.fleet.report()["cost"]["running_s"]
        await asyncio.sleep(100.0)
        assert node.fleet.report()["cost"]["running_s"] - spent_s == pytest.approx(200.0)


@pytest.mark.parametrize("settings", [{}, SCALED])
@in_virtual_time
async def test_a_rollout_loses_no_request_runs_no_command_and_brings_the_new_model(tmp_path, settings):
    deployment = Deployment(3, **settings)
    async with node_of(tmp_path, deployment) as node:
        assert None not in await ask_meanwhile(node, deployment.roll_out())
        deployment.model = "newer"
        await deployment.roll_out()
        await asyncio.sleep(10.0)
        assert (node.addresses, deployment.commands, node.replicas["error"]) == (deployment.listed(), [], None)
        assert [*node.report("models").values()] == [["newer"]] * 3


@in_virtual_time
async def test_a_low_commit_of_one_replica_makes_no_request_wait_at_another(tmp_path):
    async with node_of(tmp_path, Deployment(3, max_num_seqs=4)) as node:
        node.decide(1, 4, 4)
        answerers = await asyncio.gather(*(node.ask() for _ in range(12)))
        assert [*map(answerers.count, node.addresses)] == [4, 4, 4]


@in_virtual_time
async def test_a_failed_lookup_removes_only_engines_that_no_longer_answer(tmp_path):
    deployment = Deployment(3)
    async with node_of(tmp_path, deployment) as node:
        deployment.lookup = list
        await asyncio.sleep(60.0)
        assert node.report("state") == SERVING
        deployment.set_replicas(2)
        await asyncio.sleep(15.0)
        assert node.addresses == deployment.listed()
        deployment.set_replicas(0)
        await asyncio.sleep(15.0)
        [error] = node.report("error").values()
        assert "vllm has no address" in error
        deployment.lookup = deployment.listed
        deployment.set_replicas(2)
        await asyncio.sleep(15.0)
        assert await node.ask() in deployment.listed()


@pytest.mark.parametrize("prefix", ["", "::ffff:"])
@in_virtual_time
async def test_a_host_with_two_ip_versions_counts_once_by_the_one_that_answers(tmp_path, prefix):
    deployment = Deployment(2)
    first, second = deployment.listed()
    deployment.lookup = lambda: [f"::ffff:{first}", f"::ffff:{second}", *(["10.9.9.1", "10.9.9.2"] if prefix else [first, second])]
    async with node_of(tmp_path, deployment) as node:
        await asyncio.sleep(30.0)
        assert node.addresses == [prefix + first, prefix + second]
        assert len(node.report("state")) == 2


@in_virtual_time
async def test_past_pods_leave_nothing_behind(tmp_path):
    deployment = Deployment(3, load_s=2.0, drain_s=1.0)
    async with node_of(tmp_path, deployment) as node:
        for _ in range(15):
            await deployment.roll_out()
        await asyncio.sleep(5.0)
        gc.collect()
        [replicas] = node.fleet.replica_sets
        monitors = [one for one in gc.get_objects() if type(one) is ReplicaMonitor and one.replica_set is replicas]
        assert len(node.fleet.engines) <= 4
        assert len(monitors) <= 2 * len(node.fleet.engines)  # each driver keeps its first


@in_virtual_time
async def test_a_new_pod_starts_from_the_speed_of_its_siblings(tmp_path):
    deployment = Deployment(1)
    async with node_of(tmp_path, deployment) as node:
        learner = node.fleet._learners[node.fleet.engines[0]]
        slow = learner._profile = replace(learner._profile, weight_read_s=7 * learner._profile.weight_read_s)
        learner._has_fitted = True
        deployment.set_replicas(2)
        await asyncio.sleep(15.0)
        assert node.fleet.engines[1].provider.load.profile.weight_read_s == slow.weight_read_s


@in_virtual_time
async def test_a_wait_in_a_full_replica_teaches_nothing_about_its_speed(tmp_path):
    async with node_of(tmp_path, Deployment(2, max_num_seqs=2)) as node:
        engine = node.fleet.engines[1]  # the first has the profile of the test's scheduler
        engine.monitor.traffic.served.extend(
            Measured(start_s, end_s, 10, 10, True) for start_s, end_s in [(0.0, 1.0), (0.1, 1.1), (0.2, 2.0)]
        )
        rows = node.fleet._learners[engine]._rows(engine.monitor, 5.0)
        engine.monitor.traffic.served.clear()  # a fit needs a thread, which virtual time lacks
    assert rows[:, ROUGH].tolist() == [0.0, 0.0, 1.0]


@in_virtual_time
async def test_the_policy_sets_the_number_and_the_orchestrator_chooses_the_pods(tmp_path):
    deployment = Deployment(3, **SCALED)
    async with node_of(tmp_path, deployment) as node:
        assert None not in await ask_meanwhile(node, node.keep(1, 100.0))
        assert node.report("state") == {"vllm-1": "serving", "vllm-2": "released", "vllm-3": "released"}
        assert node.addresses == deployment.listed() == ["10.0.0.3"]
        assert (node.replicas["wanted"], node.replicas["running"], node.report("starts")["vllm-1"]) == (1, 1, 0)
        del deployment.commands[:]
        await node.keep(3, 30.0)
        assert (node.report("state"), deployment.commands, node.replicas["error"]) == (SERVING, [3], None)
        assert node.report("start_s")["vllm-3"] == pytest.approx(deployment.load_s, abs=2.0)


@in_virtual_time
async def test_a_request_starts_a_set_that_is_scaled_to_zero_also_after_a_restart(tmp_path):
    deployment = Deployment(3, drain_s=600.0, **SCALED)
    async with node_of(tmp_path, deployment, min_running=0) as node:
        await node.keep(0, 100.0)
        assert deployment.pods == []
        assert await node.ask() == "10.0.0.4"
        await node.keep(0, 400.0)
    assert deployment.pods == []
    async with node_of(tmp_path, deployment, min_running=0) as node:
        assert node.fleet.pool.lists("m")
        assert await node.ask() in deployment.listed()


@in_virtual_time
async def test_a_pending_pod_gets_one_message_and_few_commands(tmp_path):
    deployment = Deployment(1, load_s=2000.0, **SCALED | {"max_replicas": 2})
    async with node_of(tmp_path, deployment) as node:
        await node.keep(2, 1900.0)
        assert (node.replicas["wanted"], node.replicas["running"], deployment.commands) == (2, 1, [2, 2, 2])
        assert node.told("pending") == [f"replica set vllm: {node.replicas['error']}"]
        assert await node.ask() == "10.0.0.1"
        await node.keep(2, 200.0)
        assert (node.replicas["running"], node.replicas["error"], node.report("start_s")["vllm-2"]) == (2, None, None)


@in_virtual_time
async def test_after_a_refused_command_all_pods_serve_until_it_works(tmp_path):
    deployment = Deployment(3, **SCALED)
    deployment.refuses = True
    async with node_of(tmp_path, deployment) as node:
        assert None not in await ask_meanwhile(node, node.keep(1, 120.0))
        await node.keep(1, 600.0)
        assert (node.report("state"), len(node.told("cannot set"))) == (SERVING, 1)
        assert "status 1" in node.replicas["error"]
        with pytest.raises(UserError, match="may still run: cannot set"):
            await node.fleet.pause("vllm-3", is_paused=True)
        deployment.refuses = False
        await node.reload()
        await node.keep(1, 200.0)
        assert (len(deployment.pods), node.replicas["error"]) == (1, None)


@pytest.mark.parametrize(("theirs", "ours"), [(3, 1), (5, 1), (1, 3)])
@in_virtual_time
async def test_another_autoscaler_gets_one_message_and_no_fight(tmp_path, theirs, ours):
    deployment = Deployment(theirs, **SCALED)

    async def autoscale():
        while True:
            await asyncio.sleep(15.0)
            deployment.set_replicas(theirs)

    async with node_of(tmp_path, deployment) as node:
        rival = asyncio.create_task(autoscale())
        await node.keep(ours, 2000.0)
        rival.cancel()
        assert len(node.told("autoscaler")) == 1
        assert len(deployment.commands) <= 7
        assert node.addresses == deployment.listed()


@in_virtual_time
async def test_a_reload_changes_the_largest_number_and_a_dry_run_brings_all_back(tmp_path):
    deployment = Deployment(3, **SCALED)
    async with node_of(tmp_path, deployment) as node:
        for most in (2, 4):
            deployment.settings["max_replicas"] = most
            assert await node.reload() == []
            await node.keep(most, 30.0)
            assert len(deployment.listed()) == len(node.addresses) == len(node.report("state")) == most
        await node.keep(1, 200.0)
        assert len(deployment.pods) == 1
        await node.reload(dry_run=True)
        await node.keep(1, 200.0)
        assert len(deployment.pods) == len(node.addresses) == 4


@in_virtual_time
async def test_a_paused_set_is_scaled_to_zero_until_it_is_resumed(tmp_path):
    deployment = Deployment(3, **SCALED)
    async with node_of(tmp_path, deployment) as node:
        assert (await node.fleet.pause("vllm", is_paused=True)).count("paused") == 3
        deployment.settings["max_replicas"] = 4
        await node.reload()
        await asyncio.sleep(20.0)
        assert deployment.pods == []
        await node.fleet.pause("vllm", is_paused=False)
        await asyncio.sleep(20.0)
        assert node.report("state") == SERVING | {"vllm-4": "serving"}


@in_virtual_time
async def test_pausing_one_replica_does_not_pause_later_ones(tmp_path):
    deployment = Deployment(2)
    async with node_of(tmp_path, deployment) as node:
        await node.fleet.pause("vllm-1", is_paused=True)
        for replicas in (1, 0, 1, 3):
            deployment.set_replicas(replicas)
            await asyncio.sleep(20.0)
            assert [*node.report("state").values()].count("serving") == replicas


@in_virtual_time
async def test_no_request_waits_for_a_command_that_hangs_while_pods_run(tmp_path):
    deployment = Deployment(3, **SCALED)
    deployment.scale = lambda *_: asyncio.Event().wait()
    async with node_of(tmp_path, deployment, min_running=0) as node:
        await node.keep(0, 100.0)
        assert set(node.report("state").values()) == {"stopping"}
        async with asyncio.timeout(10.0):
            assert await node.ask() in deployment.listed()


@pytest.mark.parametrize(("name", "replicas", "serving"), [("vllm", 3, 0), ("vllm-1", 1, 2)])
@in_virtual_time
async def test_a_pause_holds_for_the_same_engines_after_a_restart_with_other_pods(tmp_path, name, replicas, serving):
    deployment = Deployment(2)
    async with node_of(tmp_path, deployment) as node:
        await node.fleet.pause(name, is_paused=True)
    deployment.set_replicas(replicas, load_s=0.0)
    async with node_of(tmp_path, deployment) as node:
        deployment.set_replicas(3)
        await asyncio.sleep(20.0)
        assert [*node.report("state").values()].count("serving") == serving


async def read_models(node):
    await asyncio.gather(*(monitor.read_models() for monitor in node.fleet.pool.listed))


@pytest.mark.parametrize("min_running", [0, 1])
@in_virtual_time
async def test_the_number_does_not_fall_while_only_some_pods_have_a_needed_adapter(tmp_path, min_running):
    deployment = Deployment(3, **SCALED)
    deployment.adapters = {"10.0.0.1": ["legal"]}
    async with node_of(tmp_path, deployment, min_running=min_running) as node:
        if not min_running:
            node.fleet.pool.pick(model="legal").note_attempt(job_of(model="legal"))
        await node.keep(1, 300.0)
        assert deployment.commands == [] and "only some replicas have 'legal'" in node.report("why_running")["vllm-3"]
        if min_running:
            deployment.adapters = {}
            await read_models(node)
        await node.keep(1, 60.0 if min_running else 3400.0)
        assert len(deployment.pods) == 1


@in_virtual_time
async def test_the_number_does_not_fall_for_an_hour_after_a_pod_has_stored_a_response(tmp_path):
    deployment = Deployment(2, **SCALED | {"max_replicas": 2})
    async with node_of(tmp_path, deployment) as node:
        job = job_of("/v1/responses", model="m")
        job.is_pinned = True
        node.fleet.pool.first.note_attempt(job)
        await node.keep(1, 3500.0)
        assert deployment.commands == []
        await node.keep(1, 200.0)
        assert deployment.commands == [1]


@in_virtual_time
async def test_the_number_does_not_fall_until_a_pod_that_has_ended_is_replaced(tmp_path):
    deployment = Deployment(3, load_s=500.0, **SCALED)
    async with node_of(tmp_path, deployment) as node:
        await node.keep(3, 100.0)
        deployment.set_replicas(2)
        deployment.set_replicas(3)
        await asyncio.sleep(3.0)
        await node.keep(1, 480.0)
        assert (deployment.commands, node.replicas["error"]) == ([], None)
        await node.keep(1, 200.0)
        assert len(deployment.pods) == 1


@pytest.mark.parametrize(("is_measured", "asked"), [(False, [2]), (True, [2, 3])])
@in_virtual_time
async def test_a_slow_start_gets_at_most_one_stand_in_and_no_error_within_its_limit(tmp_path, is_measured, asked):
    deployment = Deployment(6, **SCALED | {"max_replicas": 6})
    async with node_of(tmp_path, deployment) as node:
        await node.keep(1, 100.0)
        for engine in node.fleet.engines if is_measured else ():
            engine.start_s = 10.0
        deployment.commands, deployment.load_s = [], 800.0
        node.decide(4, 4, 0, 0, 0, 0)
        await asyncio.sleep(790.0)
        assert (deployment.commands, node.replicas["error"]) == (asked, None)


@in_virtual_time
async def test_an_unknown_model_starts_one_pod_from_zero_with_growing_pauses(tmp_path):
    deployment = Deployment(3, **SCALED)
    async with node_of(tmp_path, deployment, min_running=0) as node:
        await node.keep(0, 100.0)
        deployment.commands.clear()
        for _ in range(30):
            await node.fleet.pool.check_models()
            await node.keep(0, 60.0)
        assert deployment.commands == [1, 0] * 4
        deployment.model = "renamed"
        await node.keep(0, 2000.0)
        await node.fleet.pool.check_models()
        assert await node.ask("renamed") in deployment.listed()


@in_virtual_time
async def test_while_lookups_fail_an_address_that_the_node_has_freed_is_not_used_again(tmp_path):
    deployment = Deployment(2, load_s=1e6, **SCALED | {"max_replicas": 2})
    async with node_of(tmp_path, deployment) as node:
        deployment.lookup_failure = "Temporary failure in name resolution"
        await node.keep(1, 120.0)
        deployment.gone_s.clear()
        await node.keep(2, 30.0)
        assert node.addresses == ["10.0.0.2"]
        assert node.told("lookups of vllm fail") == [f"replica set vllm: {node.replicas['error']}"]
        deployment.lookup_failure = None
        await asyncio.sleep(5.0)
        assert node.replicas["error"] is None


@in_virtual_time
async def test_a_node_that_shuts_down_leaves_the_number_to_its_successor(tmp_path):
    deployment = Deployment(3, **SCALED)
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    async with node_of(tmp_path / "old", deployment) as old:
        await old.keep(3, 100.0)
        async with node_of(tmp_path / "new", deployment) as new:
            await old.keep(1, 10.0)
            old.fleet.leave()
            await asyncio.gather(new.keep(3, 300.0), old.keep(2, 300.0))
            assert (deployment.commands, len(deployment.listed()), new.replicas["error"]) == ([1, 3], 3, None)


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, SCALED | {"max_replicas": 400}])
@in_virtual_time
async def test_beyond_the_largest_number_a_node_says_so_and_serves(tmp_path, settings):
    deployment = Deployment(MAX_REPLICAS + 5, **settings)
    async with node_of(tmp_path, deployment) as node:
        await asyncio.sleep(2.0)
        assert len(node.addresses) == MAX_REPLICAS == 200
        assert node.told("at most 200") == [f"replica set vllm: {node.replicas['error']}"]
        assert await node.ask() in deployment.listed()


@pytest.mark.parametrize(
    ("entry", "text"),
    [
        (SCALED | {"url": "http://vllm"}, "scale_command needs a url that begins with dns+"),
        ({"max_replicas": 2}, "max_replicas needs scale_command"),
        ({"scale_command": ["true", "{replicas}"]}, "scale_command needs max_replicas"),
        (SCALED | {"scale_command": ["true"]}, "must contain {replicas}"),
        (SCALED | {"scale_command": ["no-such-kubectl", "{replicas}"]}, "a program that exists"),
        ({"start_command": ["true"]}, "start_command is for a single engine"),
        ({"release": "sleep"}, "release is for a single engine"),
        ({"kind": "paced"}, "kind must not be paced"),
        ({"url": "dnssrv+http://vllm"}, "or either after dns+"),
        ({"name": "other"}, "must not be named like the replicas of other"),
    ],
)
def test_settings_that_do_not_fit_a_replica_set_are_refused(entry, text):
    with pytest.raises(ConfigError, match=re.escape(text)):
        node_settings(None, {"engines": [{"url": "dns+http://vllm"} | entry, {"name": "other-1", "url": "http://other"}]})
