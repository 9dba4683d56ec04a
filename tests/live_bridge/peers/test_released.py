"""A node of the released version and one of today trade in one network, in both directions."""

import asyncio
import io
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from tests.live_bridge.promises.test_money import PRICE, at_rest, ids, owned
from tests.live_bridge.real_nodes import ALWAYS, NEVER, Engine, running_nodes, steady, stream

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module", params=["2a9b608", "6e62315", pytest.param("067561d", marks=pytest.mark.slow), "8ddb45e"])
def command(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> tuple[str, ...]:
    """Start a node of the released version."""
    rules = "market" if request.param == "2a9b608" else "wwwserve"
    words = ["git", "archive", request.param, "live_bridge", rules, "conf", "policies_trained", "agents", "envs"]
    packed = subprocess.run(words, cwd=ROOT, capture_output=True, check=False)
    if packed.returncode != 0:
        pytest.skip(f"the history lacks {request.param}; `git fetch --unshallow` brings it")
    folder = tmp_path_factory.mktemp("released")
    with tarfile.open(fileobj=io.BytesIO(packed.stdout)) as file:
        file.extractall(folder, filter="data")
    return "env", "-C", str(folder), sys.executable, "-m", "live_bridge"


@pytest.mark.parametrize("asked", [0, 1], ids=["today's", "released"])
def test_the_released_version_and_todays_work_for_each_other(tmp_path: Path, command: tuple[str, ...], asked: int) -> None:
    async def scene() -> None:
        engines, policies = (Engine(), Engine()), [NEVER, NEVER]
        policies[asked], settings = ALWAYS, steady()
        del settings["terms"]["quote_timeout_s"]  # the first release does not know it
        async with engines[0], engines[1], running_nodes(tmp_path, engines, policy=policies, program=command, **settings) as nodes:
            before, names = await owned(nodes), await ids(nodes)
            assert (await nodes.ask(asked))[0] == 200
            engines[1 - asked].script = stream(5)
            status, answer, _ = await nodes.ask(asked, stream=True)
            assert (status, answer.count(b"data:")) == (200, 6)
            assert [len(engine.asked) for engine in engines] == [2 * asked, 2 * (1 - asked)]
            await nodes.until(lambda: at_rest(nodes))
            after = await owned(nodes)
            assert after[names[asked]] == before[names[asked]] - 2 * PRICE
            assert after[names[1 - asked]] == before[names[1 - asked]] + 2 * PRICE

    asyncio.run(scene())


@pytest.mark.parametrize("command", ["6e62315"], indirect=True)
async def test_a_peers_model_is_bought_in_both_directions_in_a_market_with_quotes(tmp_path: Path, command: tuple[str, ...]) -> None:
    settings = steady(defaults=["quotes"], price_per_ktoken=1)
    async with (
        Engine(model="new") as new,
        Engine(model="old") as old,
        running_nodes(tmp_path, [new, old], policy="ppo_general", program=command, **settings) as nodes,
    ):
        assert [(await nodes.ask(0, model="old", max_tokens=3000))[0], (await nodes.ask(1, model="new"))[0]] == [200, 200]
        assert (await nodes.ask(0, model="old", path="/tokenize"))[0] == 400, "that release has no such work"
        assert (await nodes.ask(0, model="old", client_metadata={}))[0] == 400, "nor does it know this field"
