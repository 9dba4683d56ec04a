"""Who may read from a node, join it, or call it from a browser."""

import asyncio
import json
import time
from contextlib import ExitStack, suppress
from hashlib import sha256

import pytest

from live_bridge.api.browser_guard import foreign_host
from live_bridge.api.owner_key import is_owner_key, owner_key
from live_bridge.config import defaults, read_settings
from live_bridge.errors import UserError
from live_bridge.http.types import ConnectionBroken, Request
from live_bridge.identity import Identity
from live_bridge.node.command_client import KEY_VARIABLE, CommandClient
from live_bridge.node.deployment.setup import node_settings
from tests.live_bridge.api.sites import site, until
from tests.live_bridge.real_nodes import broken_off, hang_up, status, whole
from tests.live_bridge.serving import serving
from wwwserve.conf import ConfigError

OF_A_USER = "/requests", "/usage"
PRIVATE = "/status", "/metrics", "/dashboard/events", *OF_A_USER
LONE = {"peers.allowed_networks": defaults()["peers"]["allowed_networks"]}


async def get(one, path, key=None, host=None, method="GET", body=b""):
    headers = [(b"authorization", b"Bearer " + key)] if key else []
    headers += [(b"host", host)] if host else []
    with await one.client.request(method, one.url + path, headers, body) as reply:
        return reply.status


async def read(one, path, key):
    with await one.client.request("GET", one.url + path, [(b"x-api-key", key)]) as reply:
        return json.loads(await reply.body(1 << 20))


async def ask(one, key, path="/v1/completions", **fields):
    """Return the status, and all that the client has received."""
    headers = [(b"x-api-key", key), (b"x-request-id", b"of-" + key)]
    with await one.client.request(
        "POST", one.url + path, headers, json.dumps({"prompt": "hi", "user": "a"} | fields).encode()
    ) as reply:
        return reply.status, f"{reply.headers} {await reply.body(1 << 20)}"


@pytest.mark.promise("S3")
async def test_what_is_private_needs_a_key_also_on_loopback_and_uses_up_no_limit(tmp_path):
    file = tmp_path / "limited"
    lines = {b"once": "ann 1 -", b"gone": "bob - revoked - - operator", b"boss": "eve 1 - - - operator"}
    file.write_text("".join(f"{sha256(key).hexdigest()} {line}\n" for key, line in lines.items()))
    async with site(tmp_path, **{"api.keys_file": str(file)}, **LONE) as one:
        owners = owner_key(one.node.identity)
        for path in *PRIVATE, "/ledger/v1/accounts":
            statuses = [await get(one, path, key) for key in (None, b"guess", b"gone", b"once", b"boss", owners)]
            assert statuses == [401, 401, 403, 200 if path in OF_A_USER else 403, 200, 200], path
        for path in "//status", "/load":
            assert await get(one, path, b"once") == await get(one, path, b"once", method="HEAD") == 403
        assert (await read(one, "/metrics", b"once"))["error"]["code"] == "operator_key_required"
        assert [await get(one, path) for path in ("/", "/health", "/ready", "//status")] == [200, 200, 200, 401]
        assert [await get(one, "/v1/models", key) for key in (b"once", owners)] == [200, 401]


@pytest.mark.promise("S3")
async def test_bodies_without_a_key_leave_the_queue_to_users(tmp_path):
    async def begin(path):
        reader, writer = await asyncio.open_connection(*one.url.removeprefix("http://").split(":"))
        stack.callback(writer.close)
        writer.write(b"POST %b HTTP/1.1\r\nhost: a\r\ncontent-length: 900000\r\n\r\n%b" % (path, bytes(800_000)))
        return reader

    file = tmp_path / "users"
    file.write_text(f"{sha256(b'ann').hexdigest()} ann - -\n")
    async with site(tmp_path, **{"api.keys_file": str(file), "limits.max_queue_mb": 1, "limits.max_body_mb": 1}) as one:
        with ExitStack() as stack:
            for path in b"/v1/completions", b"/status", b"/unknown":
                assert b" 401 " in await (await begin(path)).readline()
            replies = [asyncio.create_task((await begin(b"/peer/v1/execute")).readline()) for _ in range(2)]
            assert b" 429 " in await next(asyncio.as_completed(replies)), "one of them fills the queue of strangers"
            assert (await ask(one, b"ann", user="a" * 900_000))[0] == 200
        await asyncio.gather(*replies)


async def test_a_user_reads_only_own_requests_and_usage_with_refusals(tmp_path):
    file = tmp_path / "limited"
    file.write_text(f"{sha256(b'ann').hexdigest()} ann 1 -\n{sha256(b'bob').hexdigest()} bob - -\n")
    async with site(tmp_path, **{"api.keys_file": str(file)}) as one:
        assert [(await ask(one, key))[0] for key in (b"ann", b"ann", b"bob")] == [200, 429, 200]
        assert await get(one, "/v1/models", b"ann") == 429  # no use of a model
        await until(lambda: not one.node.runner.jobs)
        for key, names in (b"ann", ["ann"]), (owner_key(one.node.identity), ["bob", "ann"]):
            assert [row["client_id"] for row in (await read(one, "/requests", key))["requests"]] == [f"of-{name}" for name in names]
            assert {row["key"] for row in (await read(one, "/usage", key))["rows"]} == {*names}
        assert [await get(one, "/requests?id=of-bob", key) for key in (b"ann", b"bob")] == [404, 200]
        rows = (await read(one, "/usage", b"ann"))["rows"]
        assert [sum(row[count] for row in rows) for count in ("served", "refused")] == [1, 1]


@pytest.mark.promise("S3")
@pytest.mark.parametrize("script", [whole(), status(500), status(401), hang_up, broken_off(1)])
async def test_a_user_never_learns_the_address_of_an_engine(tmp_path, script):
    async with site(tmp_path, engine_count=2) as one:
        for engine in one.engines:
            engine.script = script
        told = [await ask(one, b"ample", stream=True)]
        with suppress(ConnectionBroken):
            told.append(await ask(one, b"ample", "/tokenize"))
        await until(lambda: not one.node.runner.jobs)
        told += [await read(one, path, b"ample") for path in ("/requests", "/usage", "/ready", "/v1/models", "/peer/v1/info")]
        addresses = [engine.url.removeprefix("http://") for engine in one.engines]
        assert not any(address in str(told) for address in addresses)
        shown = str(await read(one, "/requests", owner_key(one.node.identity)))
        assert any(address in shown for address in addresses)


async def test_a_user_finds_a_request_in_flight_and_is_told_the_whole_wait_for_tokens(tmp_path):
    async with site(tmp_path) as one:
        with await one.client.request("POST", one.url + "/v1/completions", [(b"x-api-key", b"spent")], b'{"prompt": "a"}') as reply:
            assert (reply.status, int(reply.header(b"retry-after")) > 600) == (429, True)  # 15 tokens, at one a minute
        one.row = "closed"
        asking = asyncio.create_task(ask(one, b"ample"))
        await one.is_working.wait()
        assert [await get(one, "/requests?id=of-ample", key) for key in (b"ample", b"spent")] == [200, 404]
        asking.cancel()


async def test_only_an_operator_learns_from_ready_why_an_engine_is_down(tmp_path):
    async with site(tmp_path) as one:
        one.node.router._can_serve = lambda: False
        for headers, is_told in (
            ([], False),
            ([(b"x-api-key", b"ample")], False),
            ([(b"x-api-key", owner_key(one.node.identity))], True),
        ):
            with await one.client.request("GET", f"{one.url}/ready", headers) as reply:
                assert (reply.status, b"the engine cannot" in await reply.body(1000)) == (503, is_told)


def test_an_owners_key_expires_and_fits_one_node():
    mine, other = Identity(bytes(32)), Identity(bytes(31) + b"1")
    assert is_owner_key(mine, owner_key(mine))
    forged = owner_key(mine).replace(b"owner.", b"owner.9")
    for key in owner_key(other), owner_key(mine, int(time.time()) - 1), forged, b"owner..", b"owner.\xff.a":
        assert not is_owner_key(mine, key)


async def test_a_command_shows_keys_only_to_the_server_that_they_are_for(tmp_path, monkeypatch):
    seen = []

    async def refuse(request, response):
        seen.append(request.header(b"authorization"))
        response.send(401, [], b"")

    monkeypatch.setenv(KEY_VARIABLE, "ample")
    async with site(tmp_path) as one, serving(refuse) as (_, other):
        for client in CommandClient({one.url: tmp_path}), CommandClient({}, one.url):
            async with client:
                for url, expected in (one.url, 200), (other, 401):
                    with await client.request("GET", f"{url}/requests") as reply:
                        assert reply.status == expected
        assert seen == [None, None]
        async with CommandClient({}, one.url) as client:
            with pytest.raises(UserError, match="keys add --operator"):
                await client.request("GET", f"{one.url}/status")
        monkeypatch.delenv(KEY_VARIABLE)
        async with CommandClient({}, one.url) as client:
            with pytest.raises(UserError, match=f"needs a key.*{KEY_VARIABLE}"):
                await client.request("GET", f"{one.url}/status")


async def test_a_node_with_keys_takes_no_peers_that_its_owner_has_not_asked_for(tmp_path):
    async with site(tmp_path / "owner", **LONE) as owner:
        assert await get(owner, "/peer/v1/info", b"ample") == await get(owner, "/ledger/v1/transactions", method="POST") == 403
        assert [await get(owner, "/ledger/v1/accounts", key) for key in (None, owner_key(owner.node.identity))] == [401, 200]
        async with site(tmp_path / "colleague", join=[owner.url]) as colleague:
            assert "serves clients only" in json.dumps(colleague.node.node_status.problems.report())
            assert not owner.node.runner.view.peers_alive()


async def test_a_node_that_closes_does_not_call_its_former_peers_again(tmp_path):
    async with site(tmp_path / "owner") as owner, site(tmp_path / "colleague", join=[owner.url]) as colleague:
        await until(owner.node.runner.view.peers_alive)
        closed = node_settings(None, {"data_dir": str(tmp_path), "api.keys_file": "keys"})
        owner.node.router.set_access(closed, owner.node.api_keys)
        owner.node.connector.configure(closed)
        assert not await owner.node.membership.exchange(colleague.node.identity.id)
        assert not owner.node.directory.models_of(colleague.node.identity.id)


@pytest.mark.parametrize(
    "asked", [{"advertise": "http://a:1"}, {"join": ["http://a:1"]}, {"peers.allowed_networks": ["10.0.0.0/8"]}]
)
def test_a_node_with_keys_takes_peers_once_its_owner_asks(tmp_path, asked):
    assert not node_settings(None, {"data_dir": str(tmp_path), "api.keys_file": "keys"} | asked).is_closed_to_peers


async def test_a_key_that_leaves_the_file_stops_working_without_a_signal(tmp_path):
    async with site(tmp_path) as one:
        (tmp_path / "keys").write_text("")
        await until(lambda: not one.node.api_keys._users)
        assert await get(one, "/status", b"ample") == 401


async def test_a_node_without_keys_answers_no_rebound_name(tmp_path):
    async with site(tmp_path, market=None, **{"api.keys_file": None}, **LONE) as one:
        for path in *PRIVATE, "/", "/ledger/v1/accounts":
            assert [await get(one, path, host=host) for host in (b"evil.example:9000", b"localhost:9000")] == [403, 200]
        assert [await get(one, path, host=b"llm.example.org") for path in ("/ready", "/v1/models")] == [200, 200]


@pytest.mark.parametrize(
    ("host", "given", "is_foreign"),
    [
        ("evil.example", {}, True),
        ("127.0.0.1.evil.example:9000", {}, True),
        ("evil.example.:9000", {"listen": "0.0.0.0:9000"}, True),
        ("[::1]:9000", {}, False),
        ("10.0.0.8", {}, False),
        ("node-a:9000", {}, False),
        ("host.docker.internal:9000", {}, False),
        ("GPU.example.org:9000", {"advertise": "http://gpu.example.org:9000"}, False),
        ("llm.example.org", {"api.cors_origins": ["https://llm.example.org"]}, False),
        ("llm.example.org", {"tls.cert_file": "node.pem"}, False),
    ],
)
def test_which_hosts_a_browser_may_name(tmp_path, host, given, is_foreign):
    request = Request("GET", "/v1/models", "", [(b"host", host.encode()), (b"user-agent", b"Mozilla/5.0")], b"")
    assert bool(foreign_host(request, read_settings(None, {"data_dir": str(tmp_path)} | given))) == is_foreign


def test_prometheus_may_name_a_node_that_is_open_to_other_hosts(tmp_path):
    request = Request("GET", "/metrics", "", [(b"host", b"gpu.example.org:9000"), (b"user-agent", b"Prometheus/3")], b"")
    assert foreign_host(request, read_settings(None, {"data_dir": str(tmp_path), "listen": "0.0.0.0:9000"})) is None


async def test_a_base_url_may_end_in_a_slash(tmp_path):
    async with site(tmp_path) as one:
        assert await get(one, "/v1//models", b"ample") == 200
        assert await get(one, "/v1//completions", b"ample", method="POST", body=b'{"prompt": "hi", "user": "a"}') == 200
        assert one.engines[0].asked[-1].path == "/v1/completions"
        assert await get(one, "//sleep", b"ample", method="POST") == 403


def test_an_origin_may_have_any_scheme_but_no_path():
    origins = ["app://obsidian.md", "tauri://localhost", "chrome-extension://abcdef", "vscode-webview://1a-2b", "http://[::1]:80"]
    assert read_settings(None, {"api.cors_origins": origins}).api.cors_origins == origins
    with pytest.raises(ConfigError, match="without a path"):
        read_settings(None, {"api.cors_origins": ["https://chat.example.org/"]})
