"""A setting takes effect, or a warning says why it does not."""

from pathlib import Path

import pytest

from live_bridge.tools.traffic.scenario import simulate
from wwwserve import MarketVecEnv, MarketVectorEnv, RunConfig, Simulation, configure, market_v4, scenario, terms
from wwwserve.errors import warn_once


@pytest.fixture
def reported(caplog: pytest.LogCaptureFixture):
    warn_once.cache_clear()
    return lambda: {message.split()[0] for message in caplog.messages if "has no effect" in message}


@pytest.mark.parametrize(
    ("settings", "unused_with", "used_with"),
    [
        (
            "market.price_flex=2 market.judges=1 env.length_forecast_sigma=1 agents.imitation.epochs=1",
            "market=open",
            "market=quotes market.duel_rate=0.1",
        ),
        ("quote_search.pairs=2", "market=elastic", "market=open"),
        (
            "market.miss_price=3 market.quote_timeout_s=1 env.reward.gpu_cost=9 env.providers.0.releasable=0",
            "market=wwwserve",
            "market=open",
        ),
        ("output=policies market.late_fee_per_mille=1", "env=fleets agents=hpa", ""),
    ],
)
@pytest.mark.long
def test_a_setting_is_reported_only_where_it_has_no_effect(reported, settings: str, unused_with: str, used_with: str) -> None:
    configure(RunConfig, f"env=tiny {used_with} {settings}".split())
    assert not reported()
    configure(RunConfig, f"env=tiny {unused_with} {settings}".split())
    assert reported() == {setting.partition("=")[0] for setting in settings.split()}


def test_the_files_and_overrides_of_an_environment_are_reported(reported, tmp_path: Path) -> None:
    (tmp_path / "mine.yaml").write_text("{defaults: [open], price_flex: 2, miss_price: 3}")
    market_v4.parallel_env("tiny", market=tmp_path / "mine.yaml", overrides={"env.providers.0": {"availability": {"mttr_s": 5}}})
    assert reported() == {"market.price_flex", "env.providers.0.availability.mttr_s"}


@pytest.mark.e2e
def test_a_local_market_repeats_the_warnings_of_its_simulator(reported) -> None:
    simulate(["env=tiny", "market=open", "market.price_flex=2", "policies=[]"])
    assert reported() == {"market.price_flex"}


def test_every_interface_reports_an_unknown_option_of_reset() -> None:
    batch = Simulation(env=scenario("tiny"), market=terms("open")).batch()
    with pytest.warns(UserWarning, match="the option 'providers' of reset has no effect") as caught:
        for env in market_v4.parallel_env("tiny"), market_v4.env("tiny"), MarketVectorEnv(batch):
            env.reset(seed=0, options={"providers": 2, "options": 1})
        sb3 = MarketVecEnv(batch)
        sb3.set_options({"providers": 2})
        sb3.reset()
    assert len(caught) == 4
