"""An assignment to an environment applies, is refused, or warns."""

from unittest.mock import patch

import pytest

import wwwserve
from tests.envs.wwwserve.play import make
from wwwserve import market_v4

ENVIRONMENTS = {
    "parallel": lambda: market_v4.parallel_env("tiny"),
    "raw": lambda: market_v4.raw_env("tiny"),
    "aec": lambda: market_v4.env("tiny"),
    "provider": lambda: wwwserve.ProviderEnv("tiny", others="random"),
    "gymnasium": lambda: wwwserve.MarketVectorEnv(make("tiny")),
    "sb3": lambda: wwwserve.MarketVecEnv(make("tiny")),
}


@pytest.mark.parametrize("kind", ENVIRONMENTS)
def test_a_changed_render_mode_gets_a_warning_and_is_stored(kind):
    env = ENVIRONMENTS[kind]()
    with pytest.warns(UserWarning, match="render_mode is fixed") as caught:
        env.render_mode = None  # no change
        env.render_mode = "ansi"
    assert (env.render_mode, [warning.filename for warning in caught]) == ("ansi", [__file__])
    del env.render_mode
    assert getattr(env, "render_mode", None) is None


@pytest.mark.parametrize("kind", [*ENVIRONMENTS, "batch"])
def test_a_program_may_keep_and_delete_its_own_attributes_and_read_all_that_dir_lists(kind):
    env = make("tiny") if kind == "batch" else ENVIRONMENTS[kind]()
    if kind != "batch":
        env.reset()
    for name in "reward", "heads", "threads":
        setattr(env, name, 1)
        delattr(env, name)
    assert [name for name in dir(env) if not name.startswith("__") and not hasattr(env, name)] == []


@pytest.mark.parametrize(
    ("kind", "name", "value"),
    [("aec", "max_cycles", 3), ("provider", "others", "paper"), ("batch", "supervisor", 1), ("batch", "is_restored", 1)],
)
def test_a_property_can_be_patched_like_an_attribute(kind, name, value):
    env = make("tiny") if kind == "batch" else ENVIRONMENTS[kind]()
    before = repr(getattr(env, name))
    with patch.object(env, name, value):
        assert getattr(env, name) == value
    assert repr(getattr(env, name)) == before


@pytest.mark.parametrize("name", ["scenario", "terms", "networks", "providers", "steps_per_episode", "autoreset", "latency_weight"])
def test_a_batch_and_its_subclasses_refuse_changes_of_what_shaped_the_tables(name):
    batch = make("tiny")
    for kind in wwwserve.BatchedMarket, type("Own", (wwwserve.BatchedMarket,), {}):
        batch.__class__ = kind
        setattr(batch, name, getattr(batch, name))
        with pytest.raises(AttributeError, match=f"{name} cannot be changed"):
            setattr(batch, name, 77)


def test_max_cycles_applies_through_the_order_check():
    env = market_v4.env("tiny")
    env.max_cycles = 1
    env.reset(seed=0)
    for _ in env.possible_agents:
        env.step([4, 1, 4, 2])
    assert all(env.truncations.values())


@pytest.mark.filterwarnings("error:.*is fixed")
def test_a_subclass_may_change_its_render_mode():
    class Own(wwwserve.MarketParallelEnv):
        def __init__(self, scenario):
            super().__init__(scenario)
            self.render_mode = "own"

    assert Own("tiny").render_mode == "own"
