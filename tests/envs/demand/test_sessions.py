"""Conversations, the prefix cache, and TTFT and TPOT objectives."""

import json
from dataclasses import replace

import numpy as np
import pytest

from wwwserve.agents.evaluation import metrics
from wwwserve.agents.evaluation.episodes import Settings, play_episodes
from wwwserve.agents.policies.policy import load
from wwwserve.conf import ConfigError, names
from wwwserve.conf.compose import configure
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.envs.scenario import Demand
from wwwserve.errors import warn_once

AGENTS = replace(scenario("coding-agents"), decision_interval_s=60.0)
HEADER = "arrival_s,prompt_tokens,output_tokens,session"


@pytest.fixture(autouse=True)
def _forget_warnings():
    warn_once.cache_clear()


def played(world, name):
    policy = load(name)
    batch = Simulation(env=world, market=terms("quotes")).batch(record=True, autoreset=False, dispatch=policy.dispatch)
    return batch, play_episodes(batch, policy)


def traced(path, *lines):
    """One engine with a KV cache of 400,000 tokens."""
    path.write_text("\n".join(lines))
    group = replace(AGENTS.providers[0], count=1, demand=Demand("requests_per_s", trace=str(path), sessions=True))
    return played(replace(AGENTS, providers=[group]), "local_only")[0]


def hits(batch):
    return batch.counters()["hit_tokens"].sum()


def test_a_later_turn_skips_the_prefill_of_whole_cached_blocks(tmp_path):
    batch = traced(tmp_path / "t.csv", HEADER, "0,16010,1,a", "10,16100,1,a", "20,16100,1,b")
    _, warm_s, cold_s = batch.outcomes()["ttft_s"]
    assert hits(batch) == 16000 and warm_s < cold_s / 10


def test_running_requests_evict_the_tail_of_the_least_recently_used_context(tmp_path):
    turns = ["0,160000,1,a", "100,160000,1,b", "200,128000,1,c", "300,160016,1,b", "400,160016,1,a"]
    assert hits(traced(tmp_path / "t.csv", HEADER, *turns)) == 160_000 + (400_000 - 160_016 - 128_000)


def test_hash_ids_link_turns_but_a_common_first_block_does_not(tmp_path):
    rows = [
        {"timestamp": 9000 * k, "input_length": 2048, "output_length": 1, "hash_ids": ids}
        for k, ids in enumerate([[0, 1, 2, 3], [0, 4, 5, 6], [0, 1, 2, 7]])
    ]
    assert hits(traced(tmp_path / "t.jsonl", *map(json.dumps, rows))) == 3 * 512


@pytest.mark.parametrize(
    ("lines", "text"),
    [
        ([HEADER, "0,10,1,a", "1,500000,1,a"], "row 3: prompt and answer must fit"),
        ([f"{HEADER},turn", "0,10,1,a,2", "1,20,1,a,1"], "row 3: turn must rise"),
        ([f"{HEADER},shared_tokens", "0,10,1,a,11"], "row 2: shared_tokens"),
        ([HEADER.removesuffix(",session"), "0,10,1"], "needs a column session"),
        (['{"start_times": [0], "input_lens": [10], "output_lens": [1]}'], "set sessions: false"),
    ],
)
def test_a_bad_turn_is_named_by_its_row(tmp_path, lines, text):
    with pytest.raises(ValueError, match=text):
        traced(tmp_path / "t.csv", *lines)


@pytest.mark.parametrize("setting", ["tpot_s=0.002", "sessions.max_context=900000"])
def test_what_no_engine_can_serve_is_named_by_its_key(setting):
    with pytest.raises(ConfigError, match=f"workloads.agent.{setting.partition('=')[0]} must"):
        configure(Settings, ["env=coding-agents", f"env.workloads.agent.{setting}"], "evaluate")


@pytest.mark.parametrize(("setting", "needed"), [("ttft_s=0.1", "0.62"), ("slo_s=1", "2.")])
def test_an_objective_that_an_idle_engine_misses_is_named_by_its_key(caplog, setting, needed):
    configure(Settings, ["env=coding-agents", f"env.workloads.agent.{setting}"], "evaluate")
    [message] = caplog.messages
    assert message.startswith(f"env.workloads.agent.{setting.replace('=', ' is ')},") and f"needs {needed}" in message


@pytest.mark.parametrize(("row", "limit"), [("0,10,16384,a", 8192), ("0,783616,1,a", 391808)])
def test_a_trace_loses_many_tokens_only_under_truncate(tmp_path, row, limit):
    (tmp_path / "t.csv").write_text(f"{HEADER}\n{row}")
    group = replace(AGENTS.providers[0], count=1, demand=Demand("requests_per_s", trace=str(tmp_path / "t.csv")))
    world = replace(AGENTS, providers=[group])
    with pytest.raises(ValueError, match=f"got 50%, since .* truncated to {limit};"):
        played(world, "local_only")
    world = replace(world, workloads={"agent": replace(world.workloads["agent"], truncate=True)})
    assert limit in played(world, "local_only")[0].outcomes()[["prompt_tokens", "output_tokens"]].item()


@pytest.mark.long
def test_no_bundled_scenario_warns(caplog):
    for name in names("env"):
        Simulation(env=scenario(name), market=terms("quotes"))
    assert not caplog.messages


@pytest.mark.parametrize("changes", [{"sessions": True}, {"sessions": False}, {"schedule": [], "shift_s": 5.0}])
def test_a_provider_without_rows_of_the_trace_has_no_demand(tmp_path, changes):
    (tmp_path / "t.csv").write_text(f"{HEADER}\n0,100,5,a\n1,200,5,a")
    group = replace(AGENTS.providers[0], demand=replace(AGENTS.providers[0].demand, trace=str(tmp_path / "t.csv"), **changes))
    outcomes = played(replace(AGENTS, providers=[group]), "local_only")[0].outcomes()
    assert sorted(outcomes["prompt_tokens"]) == [100, 200]


@pytest.mark.parametrize("compiled", [True, False])
def test_a_prefix_cache_that_runs_out_of_entries_before_memory_warns_once(tmp_path, compiled):
    def run(prompt_tokens):
        (tmp_path / "t.csv").write_text("\n".join([HEADER, *(f"{k / 10},{prompt_tokens},1,{k}" for k in range(600))]))
        demand = Demand("requests_per_s", trace=str(tmp_path / "t.csv"), sessions=True)
        world = replace(AGENTS, providers=[replace(AGENTS.providers[0], count=1, demand=demand)], max_idle_s=3600.0)
        batch = Simulation(env=world, market=terms("quotes")).batch(compiled=compiled)
        for _ in range(3):
            batch.step(np.zeros((1, 1, 3), int))

    run(1600)  # 250 of them fill the KV cache
    with pytest.warns(RuntimeWarning, match="512 sessions") as warned:
        run(160)
    assert len(warned) == 1


def test_routing_changes_the_hit_rate_but_not_the_demand():
    blind = played(AGENTS, "least_requests")[0]
    for name in ("cache_aware", "sticky", "specialist"):
        batch = played(AGENTS, name)[0]
        assert hits(batch) > 2 * hits(blind)
        for column in ("arrival_s", "prompt_tokens", "output_tokens"):
            assert np.array_equal(batch.outcomes()[column], blind.outcomes()[column])


def test_a_request_is_attained_only_within_all_its_objectives():
    batch, trajectory = played(AGENTS, "round_robin")
    rows = batch.outcomes()
    done = rows[rows["latency_s"] <= 300]
    is_prompt, is_fluent = done["ttft_s"] <= 5, (done["latency_s"] - done["ttft_s"]) / (done["output_tokens"] - 1).clip(1) <= 0.05
    attained = (is_prompt & is_fluent).sum()
    assert attained < min(is_prompt.sum(), is_fluent.sum())
    assert metrics.measure(rows, horizon_s=3600)["slo_attainment"] == attained / len(rows)
    assert trajectory.rewards.sum() == pytest.approx(2 * attained - len(rows))
