"""An assignment to an environment applies, or is refused."""

import pytest

import wwwserve
from tests.envs.play import make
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
def test_an_assigned_render_mode_applies(kind):
    env = ENVIRONMENTS[kind]()
    env.reset()
    env.render_mode = "ansi"
    assert "tiny" in str(env.env_method("render") if kind == "sb3" else env.render())
    with pytest.raises(ValueError, match="render_mode must be one of"):
        env.render_mode = "video"
    env.render_mode = None
    assert env.render_mode is None


@pytest.mark.parametrize(("kind", "name"), [("provider", "provider"), ("parallel", "selection")])
def test_a_setting_that_cannot_apply_later_is_refused(kind, name):
    env = ENVIRONMENTS[kind]()
    before = getattr(env, name)
    with pytest.raises(AttributeError, match=f"{name} cannot be changed; make a new environment"):
        setattr(env, name, 2)
    assert getattr(env, name) == before


@pytest.mark.parametrize("kind", [*ENVIRONMENTS, "batch"])
def test_a_program_may_keep_and_delete_its_own_attributes_and_read_all_that_dir_lists(kind):
    env = make("tiny") if kind == "batch" else ENVIRONMENTS[kind]()
    if kind != "batch":
        env.reset()
    for name in "reward", "heads", "threads":
        setattr(env, name, 1)
        delattr(env, name)
    assert [name for name in dir(env) if not name.startswith("__") and not hasattr(env, name)] == []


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


def test_a_subclass_may_have_a_render_mode_of_its_own():
    class Own(wwwserve.MarketParallelEnv):
        metadata = wwwserve.MarketParallelEnv.metadata | {"render_modes": ["own"]}

    assert Own("tiny", render_mode="own").render_mode == "own"
