"""Equal settings give equal runs: a default may be written out, and `dataclasses.replace` does what the command line does."""

import pickle
from dataclasses import asdict, replace

import pytest
from omegaconf import OmegaConf

from wwwserve import ConfigError, RunConfig, configure, scenario, terms
from wwwserve.agents.training.config.defaults import changed_fields
from wwwserve.conf.compose import as_overrides

pytestmark = pytest.mark.e2e

KINDS = [
    "",
    *(pytest.param(line, marks=pytest.mark.slow) for line in ("agents.peer_weight=0.6", "market=quotes", "agents=league")),
    *(pytest.param(line, marks=pytest.mark.slow) for line in ("env=recorded", "preset=finetune")),
    pytest.param("agents=exported agents.policy=ppo_provider", marks=pytest.mark.slow),
]


def run_of(line, *more):
    return configure(RunConfig, ["env=tiny", *line.split(), *more] if "env=" not in line else [*line.split(), *more])


def written_out(run):
    """Every setting of the run and its learner, as plain values by dotted key."""
    settings = OmegaConf.to_container(OmegaConf.create(asdict(run)))
    groups = {f"{group}.{key}": value for group in ("agents", "quote_search") for key, value in settings.pop(group).items()}
    return groups | {key: value for key, value in settings.items() if key not in {"env", "market", "tracking"}}


@pytest.mark.parametrize("line", KINDS)
def test_writing_out_defaults_changes_nothing(line):
    run = run_of(line)
    values = written_out(run)
    constant = {key: value for key, value in values.items() if key not in run.defaults.filled}
    assert run_of(line, *as_overrides(values)) == run
    for key in values.keys() & run.defaults.filled.keys():
        assert run_of(line, *as_overrides(constant | {key: values[key]})) == run, key


@pytest.mark.parametrize("line", ["", "agents.peer_weight=0.6", pytest.param("agents=mappo", marks=pytest.mark.slow)])
def test_replace_gives_the_run_of_the_command_line(line):
    run = pickle.loads(pickle.dumps(run_of(line)))
    for changes in (
        {"agents.peer_weight": 0.0 if run.agents.peer_weight else 0.6},
        {"agents.peer_weight": 0.3, "agents.gamma": 0.5, "agents.fixed_levels": {"forward": 0}},
        {"agents.steps": 6_050_000},
        {"agents.networks": 3},
        {"agents.warm_start": "ppo_provider"},
        {"env.reward.team_share": 1.0},
        {"quote_search.share": 2.0, "agents.peer_weight": 1.0},
    ):
        assert replace(run, **changed_fields(run, changes)) == run_of(line, *as_overrides(changes)), changes


def test_another_market_or_demand_selects_its_own_defaults():
    run = run_of("agents.gamma=0.965")
    assert replace(run, market=terms("quotes")) == run_of("agents.gamma=0.965 market=quotes")
    assert replace(run, env=scenario("recorded")) == run_of("agents.gamma=0.965 env=recorded")
    assert replace(replace(run, market=terms("quotes")), market=run.market) == run


@pytest.mark.parametrize(("steps", "share"), [(60_000, 1), (12_100_000, 0.5), (11_000_000, 0.55)])
def test_the_search_among_rivals_has_a_limit_in_steps(steps, share):
    assert run_of(f"agents.steps={steps}").quote_search.share == share


def test_a_setting_may_refer_to_a_default_and_a_file_may_change_the_table(tmp_path):
    (tmp_path / "mine.yaml").write_text(
        "defaults: [ppo]\ncheckpoint_every: ${agents.steps}\nby_kind: {among_rivals: {steps: 5000}}"
    )
    assert run_of("", f"agents={tmp_path}/mine.yaml").agents.checkpoint_every == 5000


def test_networks_that_cannot_be_halved_get_no_limits_unless_they_are_asked_for():
    assert run_of("agents.networks=3").agents.node_limits == "never"
    with pytest.raises(ConfigError, match="agents.networks must be a multiple of 2"):
        run_of("agents.networks=3 agents.node_limits=half")
