"""A request that one engine refuses goes to another, and the node remembers what a seller cannot do."""

import time

import pytest

from live_bridge.execution.retry import MAX_REFUSALS
from live_bridge.peers.refusals import UNABLE_S, UNAVAILABLE_S, Refusals, Search
from tests.live_bridge.api.helpers import TOOLS, error_event, failed, job_with
from tests.live_bridge.real_nodes import ALWAYS, NEVER, Engine, running_nodes, status, steady, stream, whole

IMAGE = {"messages": [{"role": "user", "content": [{"type": "image_url", "image_url": {"url": "data:image/png;base64,AA"}}]}]}
FAILED = 'wwwserve_requests_total{outcome="failed"}'


@pytest.mark.parametrize(("code", "span_s"), [(400, UNABLE_S), (429, UNAVAILABLE_S)])
@pytest.mark.parametrize("fields", [TOOLS, IMAGE, {"max_tokens": 9000}])
def test_a_seller_is_avoided_only_for_what_another_has_served_and_only_for_a_while(fields, code, span_s, monkeypatch):
    refusals, job = Refusals(), job_with(fields)
    job.attempts.append(failed("ann", code))
    assert not refusals.search(job_with(fields)).avoided
    refusals.learn(job)
    assert refusals.search(job_with(fields | {"seed": 1})).avoided == {"ann"}
    assert not refusals.search(job_with({})).avoided and not refusals.search(job_with(fields | {"model": "other"})).avoided
    later_s = time.monotonic() + span_s
    monkeypatch.setattr(time, "monotonic", lambda: later_s)
    assert not refusals.search(job_with(fields)).avoided


def test_a_search_is_bounded_and_asks_avoided_sellers_last():
    search = Search([], avoided=frozenset("a"))
    while candidates := search.candidates("abcdefgh"):
        search.attempts.append(failed(candidates[0], 400))
    assert len(search.refused) == MAX_REFUSALS and "a" not in search.refused


@pytest.mark.e2e
@pytest.mark.parametrize("market", ["open", "paper"])
async def test_a_request_is_served_by_the_seller_that_can(tmp_path, market):
    async with (
        Engine() as home,
        Engine(model="m") as ann,
        Engine(model="m") as bob,
        running_nodes(tmp_path, [home, ann, bob], policy=NEVER, **steady(defaults=[market])) as nodes,
    ):
        ann.script = bob.script = status(400)
        assert (await nodes.ask(model="m"))[:2] == (400, {"error": {"message": "as told"}})
        assert (len(ann.asked), len(bob.asked), await nodes.metric(FAILED)) == (1, 1, 0)
        ann.script = bob.script = status(403)
        assert ((await nodes.ask(model="m"))[0], await nodes.metric(FAILED)) == (403, 1)

        refusers = []  # whoever is asked first refuses from then on

        def behaviour(engine, refuse, serve):
            async def script(request, response):
                if not refusers or engine in refusers:
                    refusers.append(engine)
                await (refuse if engine in refusers else serve)(request, response)

            return script

        for fields, refuse in (
            ({"seed": 1}, status(403)),
            ({"top_k": 1}, status(429)),
            ({"top_p": 1}, status(404)),
            ({"stream": True}, error_event),
            (TOOLS, status(400)),
        ):
            refusers.clear()
            for engine in (ann, bob):
                engine.script = behaviour(engine, refuse, stream() if "stream" in fields else whole())
            for _ in range(4):
                code, answer, _ = await nodes.ask(model="m", **fields)
                assert code == 200 and "error" not in str(answer)
            assert len(refusers) == 1

        refusers[0].script = whole()
        (bob if ann in refusers else ann).end()
        await nodes.until(lambda: is_down(nodes, 2 if ann in refusers else 1))
        assert (await nodes.ask(model="m", **TOOLS))[0] == 200, "an avoided seller is the last resort"


async def is_down(nodes, at):
    return await nodes.metric("wwwserve_engine_up", at) == 0


@pytest.mark.e2e
@pytest.mark.parametrize("policy", [ALWAYS, NEVER])
async def test_the_own_engine_and_a_peer_stand_in_for_each_other(tmp_path, policy):
    async with (
        Engine(status(400)) as home,
        Engine(status(400)) as peer,
        running_nodes(tmp_path, [home, peer], policy=[policy, NEVER], **steady()) as nodes,
    ):
        assert (await nodes.ask(model="stub", **TOOLS))[0] == 400
        (home if policy == ALWAYS else peer).script = whole()
        assert (await nodes.ask(model="stub", **TOOLS))[0] == 200
        assert len(home.asked) == len(peer.asked) == 2
