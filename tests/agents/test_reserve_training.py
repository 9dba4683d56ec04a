"""`wwwserve train preset=reserve`."""

import numpy as np
import pytest

from wwwserve.agents.reserve.episode import Totals
from wwwserve.agents.reserve.objective import draw_market
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.run import train
from wwwserve.conf import ConfigError, read_yaml
from wwwserve.conf.compose import configure
from wwwserve.envs.market_sampler import MarketSampler
from wwwserve.reserve_model import CARD_FILE, load_reserve


@pytest.mark.e2e
def test_an_owner_trains_and_exports_a_reserve_on_their_own_counts(tmp_path, capsys):
    counts = tmp_path / "counts.csv"
    counts.write_text("t_s,requests\n" + "".join(f"{60 * minute},{50 + minute}\n" for minute in range(30)))
    settings = [f"agents.demand={counts}", "agents.markets=2", "agents.steps=700", "eval_seeds=2", f"output={tmp_path / 'out'}"]
    settings.append("agents.demand_format.values=counts")  # a steady rise could be a counter
    result = train(configure(RunConfig, ["preset=reserve", "tracking=none", *settings]), tmp_path / "run")
    assert result.policy == tmp_path / "out" / "ppo_reserve"
    assert load_reserve("reserve", str(result.policy)).layers[-1][-1].all()  # its bias began at 0
    assert f"env.recorded.source={counts}" in capsys.readouterr().out
    card = read_yaml(result.policy / CARD_FILE)
    assert card["days"] == ["counts, day 0"]
    assert card["scores"]["this reserve"]["gpu_cost"] <= card["scores"]["always_on"]["gpu_cost"] == 1.0
    assert "train/gpu_cost" in (tmp_path / "run" / "metrics.csv").read_text()


def test_free_gpus_have_no_cost():
    assert Totals(*np.zeros((5, 2))).gpu_cost.tolist() == [0.0, 0.0]


def test_a_group_without_demand_can_be_drawn():
    run = configure(RunConfig, ["preset=reserve", "env.providers.0.demand.schedule=[[2400,0,0]]"])
    env = draw_market(MarketSampler(run, [], 0), run.agents, 0)
    assert not any(high for _, _, high in env.providers[0].demand.schedule)


@pytest.mark.parametrize(
    "setting",
    ["agents.demand=missing.csv", "agents.providers=hpa", "env.limits.target_attainment=null", "env.decision_interval_s=40"],
)
def test_a_setting_that_cannot_train_is_refused_by_its_key(setting):
    with pytest.raises(ConfigError, match=setting.partition("=")[0].rpartition(".")[2]):
        configure(RunConfig, ["preset=reserve", setting])
