"""Settings of a node: defaults, a file, the command line, in this order; every error is named with place, key, rule and value."""

import argparse
import pickle
import re
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from live_bridge.config import (
    AT_ONCE,
    NodeSettings,
    defaults,
    engine_profile,
    flatten,
    load_profile,
    load_terms,
    setting_docs,
)
from live_bridge.node import serve
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node_plan import needs_restart, reloaded_plan
from wwwserve.conf import ConfigError

ROOT = Path(__file__).parents[2]


def settings(**overrides: Any) -> NodeSettings:
    return node_settings(None, {key.replace("__", "."): value for key, value in overrides.items()})


def errors(overrides: dict[str, Any], file: Path | None = None) -> list[str]:
    with pytest.raises(ConfigError) as refused:
        node_settings(file, overrides)
    return str(refused.value).splitlines()


def test_without_overrides_the_defaults_are_in_force() -> None:
    found = settings()
    assert (found.listen, found.time_scale, found.engine.kind, found.ledger.storage) == ("127.0.0.1:9000", 1.0, "auto", "sqlite")
    assert found.address() == ("127.0.0.1", 9000)


def test_a_file_outdoes_the_defaults_and_the_command_line_outdoes_the_file(tmp_path: Path) -> None:
    file = tmp_path / "node.yaml"
    file.write_text("slo_s: {flex: 30}\ndecision_interval_s: 2\nengine: {url: 'http://a:1', metrics_max_age_s: 9}\n")
    found = node_settings(file, {"decision_interval_s": 3, "engine.metrics_max_age_s": 8})
    assert (found.slo_s.flex, found.decision_interval_s, found.engine.url, found.engine.metrics_max_age_s) == (
        30.0,
        3.0,
        "http://a:1",
        8.0,
    )
    assert found.engine.connect_timeout_s == settings().engine.connect_timeout_s


def test_a_file_that_says_nothing_changes_nothing(tmp_path: Path) -> None:
    file = tmp_path / "node.yaml"
    file.write_text("# nothing yet\n")
    assert node_settings(file, {}) == settings()


def test_to_read_settings_changes_no_default() -> None:
    before = defaults()
    settings(engine__url="http://b:2", join=["http://a:1"])
    assert defaults() == before


@pytest.mark.parametrize(
    ("overrides", "error"),
    [
        ({"polcy": "paper"}, "command line: polcy is not a setting; did you mean policy?"),
        ({"engin.url": "x"}, "command line: engin is not a setting; did you mean engine?"),
        ({"backend.url": "x"}, "command line: backend is not a setting; it is called engine now"),
        ({"engine.launch": "x"}, "command line: engine.launch is not a setting; it is called launch_model now"),
        ({"profile": "x"}, "command line: profile is not a setting; it is called engine.profile now"),
        ({"policy.name": "x"}, 'command line: policy must be a valid string, got {"name": "x"}'),
        ({"decision_interval_s": 0}, "command line: decision_interval_s must be greater than or equal to 0.000001, got 0"),
        ({"slo_s.flex": None}, "command line: slo_s.flex must not be null, since service_tier is flex"),
        ({"time_scale": 2}, "command line: time_scale must be 1 with a real engine (engine.kind is auto), got 2"),
    ],
)
def test_an_error_on_the_command_line_is_named(overrides: dict[str, Any], error: str) -> None:
    assert errors(overrides) == [error]


def test_all_errors_are_named_at_once_each_with_its_source(tmp_path: Path) -> None:
    file = tmp_path / "node.yaml"
    file.write_text("engine: {metrics_max_age_s: never}\ntime_scale: 1\n")
    lines = errors({"tick_s": -1, "duels.judging_enabled": "x"}, file)
    keys = sorted(line.partition(" must")[0] for line in lines)
    assert keys == sorted([f"{file}: engine.metrics_max_age_s", "command line: tick_s", "command line: duels.judging_enabled"])


# -- addresses


@pytest.mark.parametrize(
    ("listen", "address"),
    [
        ("127.0.0.1:9000", ("127.0.0.1", 9000)),
        ("localhost:0", ("localhost", 0)),
        ("[::1]:9000", ("::1", 9000)),
        ("10.0.0.1:65535", ("10.0.0.1", 65535)),
    ],
)
def test_where_a_node_listens_is_a_host_and_a_port(listen: str, address: tuple[str, int]) -> None:
    assert settings(listen=listen).address() == address


@pytest.mark.parametrize("listen", ["", "9000", ":9000", "host", "host:", "host:x", "host:65536", "host:-1", "host:9 0"])
def test_where_a_node_cannot_listen_is_refused(listen: str) -> None:
    [line] = errors({"listen": listen})
    assert line == f"command line: listen must be HOST:PORT, got {listen!r}"


@pytest.mark.parametrize("host", ["0.0.0.0", "[::]"])
def test_listening_on_all_addresses_needs_advertise_to_join_peers(host: str) -> None:
    [line] = errors({"listen": f"{host}:9000", "join": ["http://10.0.0.2:9000"]})
    assert line.startswith("command line: listen is ") and "set advertise to a URL at which peers reach this node" in line
    assert settings(listen=f"{host}:9000", advertise="http://10.0.0.1:9000").advertise == "http://10.0.0.1:9000"


URLS = ["http://127.0.0.1:8000", "https://example.org", "http://[::1]:9000", "http://host:1/v1", "http://a_b.c-d:65535/"]
NO_URLS = [
    "",
    "localhost:8000",
    "ftp://a",
    "http://",
    "http://a:0",
    "http://a:65536",
    "http://a b",
    "http://u@a",
    "http://a?b",
    "http://é",
]


@pytest.mark.parametrize("key", ["engine.url", "ledger.url", "advertise"])
def test_a_url_is_one_or_is_refused_with_its_key(key: str) -> None:
    for url in URLS:
        assert node_settings(None, {key: url})
    for url in NO_URLS:
        [line] = errors({key: url})
        by_name = ", or either after dns+" if key == "engine.url" else ""
        assert line == f"command line: {key} must be http://HOST[:PORT] or https://HOST[:PORT]{by_name}, got {url!r}"


def test_every_url_to_join_is_looked_at() -> None:
    assert settings(join=URLS).join == URLS
    assert errors({"join": [URLS[0], "nonsense"]})[0].endswith(
        "join must be a whole token from `live_bridge invite`, http://HOST[:PORT] or https://HOST[:PORT], got 'nonsense'"
    )


def test_an_engine_is_listed_once() -> None:
    for again in ([URLS[0]], [URLS[1], URLS[1]]):
        assert "engine.replicas must list further engines" in errors({"engine.url": URLS[0], "engine.replicas": again})[0]
    assert settings(**{"engine.url": URLS[0], "engine.replicas": URLS[1:3]}).engine.replicas == URLS[1:3]


@pytest.mark.parametrize("network", ["", "a b", "é", "a/b", "x" * 65, "a\n"])
def test_a_network_has_a_plain_name(network: str) -> None:
    assert errors({"network": network})[0].startswith("command line: network must be 1 to 64 of A-Z a-z 0-9 . _ -, got ")
    assert settings(network="Berlin-1.test_net").network == "Berlin-1.test_net"


# -- what stands elsewhere


def test_terms_and_profiles_are_found_by_name_or_file(tmp_path: Path) -> None:
    assert load_terms("paper").duel_rate == 0.1
    values = yaml.safe_load((ROOT / "conf" / "market" / "_base.yaml").read_text())
    (tmp_path / "mine.yaml").write_text(yaml.safe_dump(values | {"duel_rate": 0.5}))
    assert load_terms(str(tmp_path / "mine.yaml")).duel_rate == 0.5
    assert load_profile("l4_qwen3_8b").kv_blocks > 0


@pytest.mark.parametrize(
    ("changes", "limits"),
    [
        ({"profile": "l4_qwen3_8b"}, (256, 2048)),
        ({"profile": "4xa100_qwen3_32b"}, (256, 2048)),
        ({"profile": "h100_qwen3_8b"}, (1024, 8192)),
        ({"profile": "h100_qwen3_8b", "kind": "fake"}, (256, 2048)),
        ({"profile": "h100_qwen3_8b", "max_num_seqs": 300}, (300, 8192)),
        ({"profile": "l4_qwen3_8b", "max_num_batched_tokens": 512}, (256, 512)),
    ],
)
def test_the_limits_of_a_batch_are_those_of_vllm_unless_settings_name_others(
    changes: dict[str, Any], limits: tuple[int, int]
) -> None:
    found = engine_profile(settings(**{f"engine__{key}": value for key, value in changes.items()}).engine)
    assert (found.max_num_seqs, found.max_num_batched_tokens) == limits


@pytest.mark.parametrize("origin", ["chat.example.org", "https://chat.example.org/", "https://chat.example.org/a", ""])
def test_a_website_is_named_by_its_origin(origin: str) -> None:
    assert settings(api__cors_origins=["*", "http://localhost:3000"]).api.cors_origins[0] == "*"
    [error] = errors({"api.cors_origins": [origin]})
    assert error.startswith("command line: api.cors_origins must list origins such as") and repr(origin) in error


def test_a_node_that_can_release_an_engine_defaults_to_a_policy_that_does() -> None:
    found = settings(engine__release="stop", engines=[{"url": "http://a", "launch_command": ["true"]}])
    assert (found.policy, found.decision_interval_s) == ("ppo_fleet_v2", 20.0) and found.capacity.target == 0.99
    found = settings(engine__release="stop", engines=[{"url": "http://a", "launch_command": ["true"]}], capacity__miss_worth_s=5)
    assert (found.policy, found.capacity.target) == ("ppo_fleet", 0.0)


def test_terms_that_a_node_cannot_keep_are_refused_by_name() -> None:
    with pytest.raises(ConfigError) as refused:
        load_terms("reference_code")
    assert str(refused.value).splitlines() == [
        f"conf/market/legacy/reference_code.yaml: {key} must be {needed} on a node, got {value}: only the simulator supports others"
        for key, needed, value in [
            ("dispatch_interval_s", 0, 0.5),
            ("escrow", 1, 0),
            ("duellists_judge", 0, 1),
            ("min_judges", 1, 3),
        ]
    ]


def test_terms_that_are_missing_or_incomplete_are_named(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"conf/market: has no papr\.yaml; did you mean paper\?"):
        load_terms("papr")
    (tmp_path / "half.yaml").write_text("duel_rate: 2\n")
    with pytest.raises(ConfigError) as refused:
        load_terms(str(tmp_path / "half.yaml"))
    assert f"{tmp_path}/half.yaml: duel_rate must be less than or equal to 1, got 2" in str(refused.value)
    assert f"{tmp_path}/half.yaml: judges is missing" in str(refused.value)


# -- what is said of it


def test_every_setting_is_documented_with_its_default() -> None:
    listed = {key: value for key, value, _ in setting_docs()}
    flat = dict(flatten(defaults()))
    assert list(listed) == list(flat)
    for key, value in listed.items():
        assert yaml.safe_load(value) == flat[key], key


def test_every_setting_says_what_it_means_and_times_say_their_unit() -> None:
    for key, _, meaning in setting_docs():
        assert len(meaning) > 5, f"{key} is not explained"
        if key.endswith("_s"):
            assert re.match(r"s[ ,]", meaning), f"{key}: {meaning} does not begin with its unit"


@given(
    st.recursive(
        st.integers() | st.text(max_size=3), lambda inner: st.dictionaries(st.sampled_from("abc"), inner, min_size=1), max_leaves=8
    )
)
def test_leaves_are_all_values_by_their_full_keys(tree: Any) -> None:
    if not isinstance(tree, dict):
        return
    for key, value in flatten(tree):
        inner: Any = tree
        for part in key.split("."):
            inner = inner[part]
        assert inner == value and not isinstance(value, dict)


def test_what_cannot_change_while_a_node_runs_is_named() -> None:
    assert needs_restart(settings(), settings()) == ""
    for key in AT_ONCE:
        assert key in dict(flatten(defaults())), f"{key} is no setting"
    assert needs_restart(settings(), settings(policy="paper", log__level="debug", duels__judging_enabled=False)) == ""
    changed = settings(policy="paper", slo_s__priority=3, engine__url="http://b:1", tick_s=2, tls__key_file="k")
    assert needs_restart(settings(), changed) == "slo_s.priority, tick_s, tls.key_file"


def test_a_mapping_as_an_override_keeps_the_other_settings_of_its_group() -> None:
    assert settings(engine={"kind": "fake"}) == settings(engine__kind="fake")


@pytest.mark.parametrize(
    ("capacity", "error"),
    [
        ({"target_attainment": 99}, r"capacity.target_attainment must be above 0 and at most 1, got 99; .* such as 0.99"),
        ({"target_attainment": 0}, r"capacity.target_attainment must be above 0"),
        ({"target_attainment": 0.9, "miss_worth_s": 5}, r"capacity.target_attainment must be left out .* remove miss_worth_s"),
    ],
)
def test_a_wrong_target_is_refused_with_the_fix(capacity, error):
    with pytest.raises(ConfigError, match=error):
        settings(capacity=capacity)


@pytest.mark.parametrize(("limit", "budget"), [("budget_per_day: 0", 0), ("budget_per_day: null", None), ("max_price: []", None)])
def test_a_file_whose_only_value_is_zero_or_empty_is_reloaded(tmp_path, limit, budget):
    file, parser = tmp_path / "node.yaml", argparse.ArgumentParser()
    serve.add_arguments(parser)
    file.write_text("trade: {budget_per_day: 100}")
    read_settings = serve.settings_reader(parser.parse_args(["--config", str(file)]))
    file.write_text(f"trade: {{{limit}}}")
    assert read_settings().trade.budget_per_day == budget


def test_one_objective_applies_to_all_offered_tiers():
    ttft_s = node_settings(None, {"slo_s.default": None, "ttft_s": 2, "ttft_s.flex": 9}).ttft_s
    assert (ttft_s.priority, ttft_s.default, ttft_s.flex) == (2.0, None, 9.0)


def test_a_tpot_that_looks_like_milliseconds_gets_a_warning(caplog):
    assert node_settings(None, {"tpot_s.flex": 51}).tpot_s.flex == 51.0
    assert "write 0.051" in caplog.text


def test_the_setup_follows_a_copy_and_a_reload_but_is_no_setting():
    derived, own = settings(market="open"), settings(market="open", capacity__miss_cost=0.5)
    assert "capacity.miss_cost" in pickle.loads(pickle.dumps(derived.per_engine()[0])).derived
    assert "capacity.miss_cost" not in reloaded_plan(derived, own).derived
    assert "capacity.miss_cost" in reloaded_plan(own, derived).derived
    assert "setup" not in asdict(derived)
    with pytest.raises(ConfigError, match="command line: setup is not a setting"):
        settings(setup="mine")


A100, L4 = {"url": "http://a", "profile": "a100_qwen3_32b"}, {"url": "http://b", "profile": "l4_qwen3_8b"}


@pytest.mark.parametrize(
    ("given", "costs"),
    [
        ({}, [1.0]),
        ({"engine.profile": "l4_qwen3_8b"}, [0.68]),
        ({"engine.profile": "cpu_tiny"}, [1.0]),
        ({"engine.profile": "a100-80gb:./model:tp=2"}, [5.48]),
        ({"engine.profile": "own.yaml"}, [5.0]),
        ({"engine": A100 | {"replicas": ["http://b"]}}, [2.74, 2.74]),
        ({"engine": A100 | {"cost_per_hour": 1}}, [1.0]),
        ({"engines": [A100, L4, "http://c"]}, [2.74, 0.68, 1.0]),
        ({"engines": [A100, "http://c"], "engine.profile": "l4_qwen3_8b"}, [2.74, 0.68]),
        ({"engines": [A100, L4 | {"cost_per_hour": 90}], "engine.cost_per_hour": 400}, [400, 90]),
        ({"engines": [A100, L4 | {"cost_per_hour": 68}]}, [274, 68]),
        ({"engines": [A100, L4], "engines.1.cost_per_hour": 68}, [274, 68]),
        ({"engines": [A100, L4 | {"cost_per_hour": 0}]}, [2.74, 0]),
        ({"engines": ["http://c", {"url": "http://d", "cost_per_hour": 90}]}, [90, 90]),
    ],
)
def test_an_engine_without_a_cost_has_the_price_of_the_profile_that_its_owner_names(given, costs, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("own.yaml").write_text("{defaults: [cpu_tiny], cost_per_hour: 5}")
    assert [one.engine.cost_per_hour for one in node_settings(None, given).per_engine()] == costs


@pytest.mark.parametrize("engines", [["http://c", L4 | {"cost_per_hour": 90}], [L4, {"url": "http://c", "cost_per_hour": 90}]])
def test_a_cost_that_cannot_be_converted_to_the_currency_of_the_others_must_be_stated(engines):
    with pytest.raises(ConfigError, match=r"engines\.0\.cost_per_hour: must be set"):
        node_settings(None, {"engines": engines})
