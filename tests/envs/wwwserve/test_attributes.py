"""An assignment to an environment applies, or is refused."""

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
def test_settings_that_only_the_constructor_reads_are_refused(kind):
    env = ENVIRONMENTS[kind]()
    env.render_mode = None  # no change
    for name, value in ("render_mode", "ansi"), ("heads", ["commit"]):
        with pytest.raises(AttributeError, match=f"{name} cannot be assigned"):
            setattr(env, name, value)
    assert env.render_mode is None and not hasattr(env, "heads")


def test_max_cycles_applies_through_the_order_check():
    env = market_v4.env("tiny")
    env.max_cycles = 1
    env.reset(seed=0)
    for _ in env.possible_agents:
        env.step([4, 1, 4, 2])
    assert all(env.truncations.values())


def test_a_subclass_may_store_its_arguments():
    class Own(wwwserve.MarketParallelEnv):
        def __init__(self, scenario):
            self.scenario = scenario
            super().__init__(scenario)

    assert Own("tiny").scenario == "tiny"
