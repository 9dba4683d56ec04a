"""The default training of selfish PPO: where it applies, and that everything else keeps the self-play of 0.16.0."""

import json
from dataclasses import asdict, replace

import pytest
import yaml

from wwwserve import ConfigError, RunConfig, configure
from wwwserve.agents.fingerprint import without_unused
from wwwserve.agents.policies.handover import was_trained_under_limits
from wwwserve.agents.training.recipes import recipe_of
from wwwserve.agents.training.stored.repairs import continued, repaired_overrides
from wwwserve.agents.training.stored.run_state import store_settings
from wwwserve.agents.training.stored.self_play import SELF_PLAY_OVERRIDES
from wwwserve.conf.stored_run import StoredRun
from wwwserve.envs.mixture import markets_of


def run_of(*overrides):
    return configure(RunConfig, overrides)


def stored(folder, run, *, is_former):
    """Release 0.16.0 had neither key."""
    settings = asdict(run)
    for key in ("league", "node_limits") if is_former else ():
        del settings["agents"][key]
    folder.mkdir(exist_ok=True)
    (folder / "config.yaml").write_text(yaml.safe_dump(settings))
    (folder / ".releases.json").write_text(
        json.dumps({"releases": ["0.16.0"], "frozen_readers": True, "knows_rivals": not is_former})
    )
    return StoredRun(folder)


def test_half_of_the_markets_and_the_quote_search_have_a_nodes_limits_but_the_card_has_none():
    run = run_of("env=tiny", "agents.networks=8")
    free, limited = recipe_of(run).batch(0, 1).batches
    [search] = recipe_of(run).quote_simulations(run.quote_search)
    assert (free.networks, free.scenario.limits.target_attainment) == (limited.networks, None)
    assert limited.scenario.limits == search.env.limits and search.env.limits.as_trained
    assert (free.world.net["base_key"] != limited.world.net["base_key"]).all()
    assert not was_trained_under_limits({"config": asdict(run)})


def test_a_learner_of_ones_own_gets_the_whole_batch_of_0_16_0():
    batch = run_of("env=tiny", "agents.networks=8").training_batch(0, 1)
    assert (batch.networks, batch.scenario.limits.target_attainment) == (8, None)


@pytest.mark.parametrize(("networks", "copies", "sizes"), [(4, None, [2, 2]), (3, None, [3]), (4, 4, [4])])
def test_the_number_of_networks_that_a_user_sets_holds(networks, copies, sizes):
    run = run_of("env=tiny", f"agents.networks={networks}", f"agents.copies={copies or 'null'}")
    assert [market.networks for market in markets_of(recipe_of(run).batch(0, 1))] == sizes


@pytest.mark.parametrize(
    "override",
    [
        *("preset=provider", "preset=provider_v4", "preset=finetune", "agents.warm_start=ppo_waves", "env=recorded", "env=buyers"),
        *("agents.peer_weight=0.6", "env.reward.team_share=1", "agents.independent=true", "agents=recurrent_ppo", "market=elastic"),
    ],
)
def test_other_trainings_stay_in_self_play(override):
    agents = run_of(override).agents
    assert (agents.league, agents.node_limits) == (None, "never") and agents.steps <= 7_000_000


def test_what_a_user_has_set_wins():
    run = run_of("agents.steps=5000", "agents.league.pool=[paper]", "env.limits.target_attainment=0.9")
    assert (run.agents.steps, run.agents.league.pool, run.agents.node_limits, run.quote_search.share) == (
        5000,
        ("paper",),
        "never",
        1,
    )
    assert run_of("quote_search.share=2").quote_search.share == 2


def test_the_defaults_yield_to_replaced_settings():
    run = run_of()
    former = run_of(*SELF_PLAY_OVERRIDES)
    assert (former.agents.steps, former.agents.ent_coef, former.quote_search.share) == (3_000_000, 0.003, 1)
    assert replace(run, mixture=("waves",)) == replace(former, mixture=("waves",))
    assert replace(run, agents=replace(run.agents, steps=5000)).quote_search.share == 1


@pytest.mark.parametrize("other", ["agents.independent=true", "preset=provider_v4", "agents=recurrent_ppo"])
@pytest.mark.parametrize("setting", ["agents.league.pool=[paper]", "agents.node_limits=half"])
def test_a_setting_that_cannot_apply_is_refused(setting, other):
    with pytest.raises(ConfigError, match="does not work beside agents"):
        run_of(other, setting)


@pytest.mark.parametrize("occasion", ["python", "command", "find_run", "join_sweep", "find_search", "join_search"])
def test_stored_work_continues_with_the_defaults_that_it_began_with(occasion, tmp_path):
    run, former = run_of("resume=auto"), run_of("resume=auto", *SELF_PLAY_OVERRIDES)
    begun = stored(tmp_path / "0", former, is_former=True)
    assert without_unused(asdict(former))["agents"].keys() == without_unused(begun.settings)["agents"].keys()
    assert continued(run, begun, occasion=occasion) == former
    assert repaired_overrides(run, continued(run, begun, occasion=occasion)) == list(SELF_PLAY_OVERRIDES)
    assert continued(run, stored(tmp_path / "0", run, is_former=False), occasion=occasion) == run


@pytest.mark.parametrize("occasion", ["python", "command", "find_run"])
@pytest.mark.parametrize("setting", ["agents.league=null", "quote_search.share=1"])
def test_a_former_default_that_a_user_has_chosen_is_another_run(occasion, setting, tmp_path):
    run, chosen = run_of("resume=auto"), run_of("resume=auto", setting)
    assert continued(run, stored(tmp_path, chosen, is_former=False), occasion=occasion) == run


def test_a_sweep_that_was_stopped_before_its_first_run_of_ppo_keeps_self_play(tmp_path):
    stored(tmp_path / "0", run_of("agents=mappo"), is_former=False)
    (tmp_path / "0/.releases.json").write_text('{"releases": ["0.16.0"]}')
    store_settings(tmp_path / "0", asdict(run_of("agents=mappo")), earlier=tmp_path / "0")
    assert continued(run_of(), StoredRun(tmp_path / "1"), occasion="join_sweep") == run_of(*SELF_PLAY_OVERRIDES)


def test_a_resumed_run_keeps_its_settings_also_with_more_steps(tmp_path):
    former = run_of(*SELF_PLAY_OVERRIDES)
    stored(tmp_path, former, is_former=True)
    assert run_of(f"resume={tmp_path}").agents == former.agents
    longer = continued(run_of("resume=auto", "agents.steps=20000000"), stored(tmp_path, run_of(), is_former=False))
    assert longer.quote_search == run_of().quote_search
