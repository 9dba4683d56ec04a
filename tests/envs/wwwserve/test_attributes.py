"""An assignment to an environment applies, is refused, or warns."""

import pytest

import wwwserve
from tests.envs.wwwserve.play import make
from wwwserve import market_v4

ENVIRONMENTS = {
    "parallel": lambda: market_v4.parallel_env("tiny"),
    "aec": lambda: market_v4.env("tiny"),
    "provider": lambda: wwwserve.ProviderEnv("tiny", others="random"),
    "gymnasium": lambda: wwwserve.MarketVectorEnv(make("tiny")),
    "sb3": lambda: wwwserve.MarketVecEnv(make("tiny")),
}


@pytest.mark.parametrize("kind", ENVIRONMENTS)
def test_settings_that_only_the_constructor_reads_are_reported(kind):
    env = ENVIRONMENTS[kind]()
    env.render_mode = None  # no change
    with pytest.raises(AttributeError, match="render_mode cannot be assigned"):
        env.render_mode = "ansi"
    assert env.render_mode is None and not hasattr(env, "heads")
    with pytest.warns(UserWarning, match="heads is an argument"):
        env.heads = ["commit"]
    assert env.heads == ["commit"]


def test_max_cycles_applies_through_the_order_check():
    env = market_v4.env("tiny")
    env.max_cycles = 1
    env.reset(seed=0)
    for _ in env.possible_agents:
        env.step([4, 1, 4, 2])
    assert all(env.truncations.values())


@pytest.mark.filterwarnings("error:.*is an argument")
def test_a_subclass_may_store_its_arguments():
    class Own(wwwserve.MarketParallelEnv):
        def __init__(self, scenario):
            self.scenario = scenario
            super().__init__(scenario)

    assert Own("tiny").scenario == "tiny"
