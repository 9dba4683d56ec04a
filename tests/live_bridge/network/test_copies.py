"""Data folders that are copied while their node runs, or restored from an older state."""

import asyncio
import shutil
from contextlib import AsyncExitStack, closing
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge import cli
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.identity import load
from live_bridge.network.handshake import RefusedError
from live_bridge.network.mesh import Mesh
from live_bridge.network.roster import Member, Roster
from live_bridge.node import control
from live_bridge.node.deployment.setup import node_settings
from live_bridge.observability.faults import NetworkProblems
from live_bridge.peers.clones import CloneError, CloneGuard
from live_bridge.tools.cluster.local_cluster import node, reserve_ports
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.network.helpers import EVE, Echo, Members, keep_logging, send  # noqa: F401
from tests.live_bridge.real_nodes import NEVER, PATIENCE_S, Engine, RunningNodes


@pytest.fixture(autouse=True)
def patience(monkeypatch):
    monkeypatch.setattr("live_bridge.network.mesh.PATIENCE_S", 60.0)


def mesh_on(members, name):
    folder = members.folder / name
    mesh = Mesh(node_settings(None, {"data_dir": str(folder)}), load(folder / "node.key"), lambda _: Echo(), Mock(), Mock())
    members.push_async_callback(mesh.close)
    return mesh


def warning_of(guard):
    problems = NetworkProblems(Mock())
    guard.report(problems)
    return problems.text_of("cloned")


def test_a_peer_cannot_fake_a_clone():
    earlier, guard = CloneGuard(EVE), CloneGuard(EVE)
    for objection in ("1.zz", guard.claim, guard.object_to(guard.claim), guard.object_to(earlier.claim), earlier.object_to("")):
        guard.receive_objection(objection)
    assert not guard.is_clone and not warning_of(guard)


def test_the_earlier_of_two_runs_that_object_to_each_other_stays():
    first, second = CloneGuard(EVE), CloneGuard(EVE)
    against_first = second.object_to(first.claim)
    second.receive_objection(first.object_to(second.claim))
    first.receive_objection(against_first)
    assert second.is_clone and not first.is_clone


async def test_a_clone_changes_nothing_and_stays_out_while_the_original_restarts(tmp_path):
    async with Members(tmp_path) as members:
        keeper, ann = await members.add("keeper"), await members.add("ann")
        roster, token = keeper.roster, members.invite()
        shutil.copytree(tmp_path / "ann", tmp_path / "copy")
        clone = await members.add("copy", token.encode(), is_public=True)
        with pytest.raises(RefusedError, match="same key"):
            await clone.reach(keeper.me)
        assert keeper.roster == roster and not keeper.invites.user_of(token.secret)
        assert await send(ann.link_to(keeper.me), b"a").read(1) == b"a"
        assert warning_of(ann.clones) and clone.clones.is_clone
        await ann.close()
        await clone.keep_relays()
        assert await mesh_on(members, "ann").reach(keeper.me)


async def test_a_clone_of_the_keeper_finds_the_original_at_its_address(tmp_path):
    async with Members(tmp_path) as members:
        keeper = await members.add("keeper")
        await keeper.check_for_original()
        with pytest.raises(CloneError):
            await mesh_on(members, "keeper").check_for_original()
        assert warning_of(keeper.clones)


@pytest.mark.parametrize("former", ["silent", "stopping"])
async def test_a_moved_member_replaces_its_former_run(tmp_path, monkeypatch, former):
    async with Members(tmp_path) as members:
        keeper, ann = await members.add("keeper"), await members.add("ann")
        link = await ann.reach(keeper.me)
        if former == "silent":
            monkeypatch.setattr("live_bridge.network.mesh.PATIENCE_S", 0.01)
            link._receive = Mock()
        else:
            ann.stop_relaying()
        moved = mesh_on(members, "ann")
        assert await send(await moved.reach(keeper.me), b"a").read(1) == b"a"
        assert keeper.link_to(ann.me).claim == moved.clones.claim


@pytest.mark.parametrize("amendments", [0, 3])
async def test_a_restored_keeper_revives_no_removed_member_and_no_used_invite(tmp_path, amendments):
    async with Members(tmp_path) as members:
        keeper, removed = await members.add("keeper"), await members.add("removed")
        token = members.invite()
        shutil.copytree(tmp_path / "keeper", tmp_path / "backup")
        keeper.amend(members={keeper.me: keeper.roster.members[keeper.me]})
        ann = await members.add("ann", token.encode())
        await keeper.close()
        restored = mesh_on(members, "backup")
        added = {f"{number:040}": Member(name="", address="") for number in range(amendments)}
        for key, member in added.items():
            restored.amend(members=restored.roster.members | {key: member})
        await restored.listen(token.address)
        ann = mesh_on(members, "ann")
        await ann.reach(keeper.me)
        assert ann.roster == restored.roster
        assert ann.roster.members.keys() == {keeper.me, ann.me, *added} and removed.me not in ann.roster.members
        with pytest.raises(UserError, match="token is unknown"):
            await members.add("eve", token.encode())


async def test_a_replayed_roster_is_not_mistaken_for_a_lost_one(tmp_path):
    async with Members(tmp_path) as members:
        keeper, removed = await members.add("keeper"), await members.add("removed")
        shown = removed.roster.model_copy(update={"signature": removed.roster.signature.upper()})
        keeper.amend(members={keeper.me: keeper.roster.members[keeper.me]})
        roster = keeper.roster
        keeper._receive_roster(shown)
        assert keeper.roster == roster


async def test_a_keepers_key_has_one_spelling(tmp_path):
    """No signature covers the spelling, and another one would look like a fork."""
    async with Members(tmp_path) as members:
        roster = (await members.add("keeper")).roster
        public = roster.grants[0].public
        with pytest.raises(ValueError, match="public"):
            Roster.model_validate_json(roster.model_dump_json().replace(public, public.upper()))


@pytest.mark.parametrize("is_successor", [False, True])
async def test_a_lost_roster_does_not_undo_a_removal_after_the_restore(tmp_path, is_successor):
    async with Members(tmp_path) as members:
        keeper = await members.add("keeper")
        alone = keeper.roster.members
        with_eve = alone | {EVE.id: Member(name="eve", address="")}
        shutil.copytree(tmp_path / "keeper", tmp_path / "backup")
        keeper.amend()
        keeper.amend(members=with_eve, successor=EVE.id if is_successor else None)
        restored = mesh_on(members, "backup")
        restored.amend(members=with_eve)
        restored.amend(members=alone)
        restored._receive_roster(keeper.roster)
        assert restored.roster.members == alone and not restored.roster.successor
        assert restored.roster.supersedes(keeper.roster)


async def test_commands_follow_a_renamed_folder_but_not_a_copy(tmp_path):
    original = tmp_path / "original"
    original.mkdir()
    with closing(await control.serve(original, AsyncMock(return_value="paused"))):
        with pytest.raises(UserError, match="no node answers"):
            await control.command(shutil.copytree(original, tmp_path / "copy"), "pause", None)
        assert await control.command(original.rename(tmp_path / "renamed"), "pause", None) == "paused"


@pytest.mark.e2e
@pytest.mark.parametrize("by_invite", [False, True])
async def test_a_cloned_node_serves_its_users_and_leaves_the_original_in_the_network(tmp_path, by_invite):
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(HttpClient())
        cluster = await stack.enter_async_context(ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0))
        public, *ports = reserve_ports(4)
        names = "founder", "original", "clone"
        folders = [tmp_path / name / "data" for name in names]
        members = []
        for name, port in zip(names, ports, strict=True):
            engine = await stack.enter_async_context(Engine(model=name))
            values = {"engine": {"url": engine.url, "metrics_max_age_s": 30}, "policy": NEVER}
            if members:
                values["join"] = [
                    await control.command(folders[0], "invite", 600.0) if by_invite else f"http://127.0.0.1:{ports[0]}"
                ]
            elif by_invite:
                values["members"] = {"address": f"127.0.0.1:{public}"}
            else:
                values["advertise"] = f"http://127.0.0.1:{port}"
            if name == "clone":
                await asyncio.to_thread(cli.main, ["ledger", "backup", str(folders[1]), str(folders[2])])
            members.append(node(name, tmp_path / name, port, values))
            await cluster.start(members[-1:])
        nodes = RunningNodes(members, folders, cluster, client)

        async def is_named_and_harmless():
            problems = [str((await nodes.get("/status", index))["problems"]) for index in (1, 2)]
            return all("same key" in text for text in problems) and (await nodes.ask(0, model="original"))[0] == 200

        await nodes.until(is_named_and_harmless)
        assert (await nodes.ask(2, model="clone"))[0] == 200
