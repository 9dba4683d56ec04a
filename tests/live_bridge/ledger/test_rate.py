"""A network has one rate of credits to money."""

import json
import time
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.config import DESCRIPTION_FILE
from live_bridge.errors import UserError
from live_bridge.ledger.local import open_ledger
from live_bridge.ledger.rate import FILE, SignedRate, rate_conflicts
from live_bridge.node.deployment.setup import node_settings
from live_bridge.trade.rate_follower import RateFollower
from tests.live_bridge.ledger.helpers import person

V2 = {"policy": "ppo_provider_v2"}  # trained at 380


async def rate_with(folder, overrides):
    ledger = await open_ledger(node_settings(None, {"data_dir": str(folder), "market": "open"} | overrides), time.time, print)
    await ledger.close()
    return pytest.approx(ledger.rate.credits_per_unit)


@pytest.mark.parametrize(
    ("overrides", "rate"),
    [(V2, 380), (V2 | {"capacity.as_trained": False}, 400), ({"capacity.miss_cost": 0.1}, 20), ({"ledger.credits_per_unit": 7}, 7)],
)
async def test_the_founder_sets_the_rate_once(tmp_path, overrides, rate):
    assert await rate_with(tmp_path, overrides) == pytest.approx(rate)
    assert await rate_with(tmp_path, {"ledger.credits_per_unit": 9}) == pytest.approx(rate)


async def test_an_older_ledger_takes_the_rate_that_its_keeper_has_used(tmp_path):
    await rate_with(tmp_path, {})
    (tmp_path / FILE).unlink()
    assert await rate_with(tmp_path, V2) == 380
    assert await rate_with(tmp_path, {}) == 380


@pytest.mark.parametrize("text", ["", SignedRate.sign(person(1), 4).model_dump_json()])
async def test_a_damaged_or_forged_rate_is_refused(tmp_path, text):
    await rate_with(tmp_path, {})
    (tmp_path / FILE).write_text(text)
    with pytest.raises(UserError, match=FILE):
        await rate_with(tmp_path, {})


@pytest.mark.parametrize(("overrides", "source"), [(V2, "ppo_provider_v2"), ({"capacity.miss_cost": 2 / 380}, "miss_cost")])
def test_a_setting_that_implies_another_rate_is_named(overrides, source):
    settings = node_settings(None, {"market": "open"} | overrides)
    assert f"{source} implies 380" in rate_conflicts(settings, 400)[0]
    assert not rate_conflicts(settings, 380)


async def rate_after_joining(folder, keeper, rate):
    """A keeper of 0.8.0 has no rate."""
    node, fleet = Mock(settings=node_settings(None, {"data_dir": str(folder), "market": "quotes"})), Mock()
    read_rate = AsyncMock(side_effect=[SignedRate.sign(keeper, rate) if rate else OSError])
    await RateFollower(node, fleet).refresh(Mock(genesis=Mock(public=keeper.public.hex()), read_rate=read_rate))
    node.history.event.assert_not_called()
    return fleet.credits_per_unit


@pytest.mark.parametrize("rates", [[50], [50, 60], [None], [50, None]])
async def test_each_network_has_its_rate_when_a_node_moves_between_them(tmp_path, rates):
    await rate_with(tmp_path, {"ledger.credits_per_unit": 7})
    for _ in range(2):
        for number, rate in enumerate(rates):
            assert await rate_after_joining(tmp_path, person(number), rate) == (rate or 400)
        assert await rate_with(tmp_path, {}) == 7


@pytest.mark.parametrize("joined", [{"join": ["http://ann"]}, {"ledger": {"url": "http://ann"}}])
async def test_a_rate_that_0_9_0_overwrote_on_joining_is_set_again(tmp_path, joined):
    await rate_with(tmp_path, {})
    SignedRate.sign(person(1), 4).save(tmp_path)
    (tmp_path / DESCRIPTION_FILE).write_text(json.dumps({"settings": joined, "engines": []}))
    assert await rate_with(tmp_path, {"ledger.credits_per_unit": 7}) == 7
