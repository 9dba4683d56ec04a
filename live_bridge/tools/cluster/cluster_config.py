"""Configuration of a local market: from command-line options to simulator overrides and the settings of each node.

`up` and `compare` share these options.
"""

import argparse
import asyncio
import json
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from live_bridge.config import EngineSettings, defaults, is_pool, load_profile, load_terms
from live_bridge.engine.adapters import ADAPTERS
from live_bridge.engine.driver import SLEEP_ADVICE, sleep_frees_nothing
from live_bridge.engine.reserve import save_histories
from live_bridge.http.client import HttpClient
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node_plan import NodePlan
from live_bridge.redaction import without_secrets, without_variables
from live_bridge.tools.cluster.local_cluster import NodeProcess, node, reserve_ports
from live_bridge.tools.single_engine import refuse_replica_sets
from live_bridge.tools.traffic.scenario import Episode, ProviderSpec, simulate
from live_bridge.variables import Variables, as_written
from wwwserve.agents.policies.registry import folder_of, is_shipped, names_path, policy_of_provider
from wwwserve.agents.policies.serving_setup import NODE_WORD, OF_LIMITS, PolicyCard, local_market_setup
from wwwserve.conf import ConfigError, flatten, load, parse_value, validate, with_value
from wwwserve.conf.files import parse_yaml
from wwwserve.conf.paths import resolve_paths
from wwwserve.errors import warn_once
from wwwserve.hardware.costs import Cost, in_one_currency
from wwwserve.limits import as_on_a_node
from wwwserve.market.action import TIER_NAMES

USUAL_PREDICTOR = {"length_predictor": None, "length_forecast_sigma": 0.5}
"""As in conf/env/_base.yaml."""
FAKE_TIME_SCALE = 20.0
"""Default market seconds per wall-clock second with fake engines."""
READY_S, LAUNCH_READY_S = 300.0, 900.0
"""Startup timeouts of a node in wall-clock s, without and with an engine to start."""
STOP_S = 20.0
"""Wall-clock s between a node's SIGTERM and SIGKILL."""
SCENARIO, NODES = "wwwserve", 4
"""The default scenario of a market whose GPUs cost nothing, and its number of nodes."""
ELASTIC_SCENARIO = "waves"
"""The default scenario of an elastic market that no card names."""
ELASTIC_NODES, ELASTIC_TIME_SCALE = 6, 15.0
"""The defaults there: enough providers to stand in for one that releases its GPU, at a speed that two fast cores can keep."""
BESIDE = {"VLLM_ENABLE_V1_MULTIPROCESSING": "0"}
"""For engines on the same machine: by default, vLLM on CPUs starts a worker process per engine, and both busy-wait for each other
(vllm/platforms/cpu.py). A node and the engine that it starts have one thread each."""
OF_ENGINES = {"profiles": "profile", "costs_per_hour": "cost_per_hour"}
"""Settings of `wwwserve record`, and those of an entry of --engines that they list."""
_AS_TRAINED = "env.limits.as_trained", "node.capacity.as_trained"
"""Both set the switch for the nodes and for their simulated twin."""
SCHEDULERS = ("central", "omniscient", "paper_central", "hindsight")


class ClusterConfig(NamedTuple):
    engine: str  # a key of ADAPTERS
    time_scale: float
    nodes: int | None  # None = as many as the scenario has providers
    urls: tuple[str, ...]  # URLs of running engines
    launch_model: str | None  # model for which each node starts an engine
    overrides: dict[str, Any]  # settings of all nodes, by full key
    scenario: tuple[str, ...]  # overrides for wwwserve.agents.evaluation.record_episode
    engines: tuple[dict[str, Any], ...] = ()  # the settings under `engine` of each node
    trained: tuple[tuple[str, dict[str, Any]], ...] = ()  # env or market, with its values from a policy's card
    is_elastic: bool = False

    @property
    def ready_s(self) -> float:
        """Startup timeout of a node in wall-clock s."""
        return LAUNCH_READY_S if self.launch_model or self.engines or self.engine == "paced" else READY_S

    @property
    def streams(self) -> bool:
        """Whether clients ask for streams. A wave of demand on a fast clock has more tokens than a small host can relay."""
        return not (self.is_elastic and self.time_scale > 1.0)

    def simulate(self, policies: Sequence[str], replays: int = 1) -> Episode:
        """Run the episode in the simulator; without policies, only draw its demand.

        errors   EpisodeError
        """
        with tempfile.TemporaryDirectory(prefix="live_bridge_") as folder:
            words = [*self.scenario, f"policies={json.dumps([*policies], ensure_ascii=False)}", f"replays={replays}"]
            for group, values in self.trained:
                file = Path(folder, f"{group}_of_the_card.yaml")
                file.write_text(yaml.safe_dump(values, sort_keys=False), encoding="utf-8")
                words.append(f"{group}={file}")
            episode = simulate(words, compiled=self.is_elastic and bool(policies), streams=self.streams)
        given = dict(word.partition("=")[::2] for word in self.scenario)
        env = _with_given(dict(self.trained).get("env") or _scenario_values(given.get("env", "")), given)
        has_predictor = _predicts_lengths(env, is_elastic=episode.is_elastic) and not env.get("size_estimator")
        return episode.with_predictor() if has_predictor else episode


FAKE_CLUSTER = ClusterConfig("fake", time_scale=1.0, nodes=None, urls=(), launch_model=None, overrides={}, scenario=())


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the arguments that `up` and `compare` share."""
    parser.add_argument(
        "--scenario",
        metavar="NAME",
        help=f"of conf/env: providers, hardware, demand (default: that of the policy's card, else {ELASTIC_SCENARIO})",
    )
    parser.add_argument(
        "--nodes",
        type=int,
        metavar="N",
        help=f"number of nodes (default: {ELASTIC_NODES}, or {NODES} where GPUs cost nothing; all providers of a --scenario)",
    )
    parser.add_argument(
        "--engine",
        default="fake",
        choices=ADAPTERS,
        help="default: fake; neither it nor paced (real vLLM at the pace of a profile) needs a GPU",
    )
    parser.add_argument(
        "--time-scale",
        type=float,
        metavar="X",
        help=f"market seconds per wall-clock second (default: {FAKE_TIME_SCALE:g} with fake engines, "
        f"{ELASTIC_TIME_SCALE:g} in an elastic market, where up takes half; else 1)",
    )
    parser.add_argument("--seed", type=int, default=0, metavar="N", help="of the episode (default: 0)")
    parser.add_argument(
        "--load", type=float, default=1.0, metavar="X", help="multiplier of the scenario's arrival rates (default: 1)"
    )
    parser.add_argument("--urls", metavar="URL,URL", help="running engines, one per node; an elastic market uses their sleep mode")
    parser.add_argument("--launch-model", metavar="MODEL", help="let each node start an engine for this model")
    parser.add_argument(
        "--engines",
        type=Path,
        metavar="FILE",
        help="YAML list with the `engine` settings of each node, such as url and launch_command",
    )
    parser.add_argument(
        "--profiles", metavar="FILE,FILE", help="serving profiles by `live_bridge calibrate`, in turn (default: the scenario's)"
    )
    parser.add_argument(
        "--as-trained",
        action="store_true",
        help="limits only veto, and a policy hands over outside its training, also in the twin (default: with a trained policy; "
        "node.capacity.as_trained=false turns it off)",
    )
    parser.add_argument(
        "settings",
        nargs="*",
        metavar="KEY=VALUE",
        help="settings of the scenario, market or nodes: env.horizon_s=300 market.duel_rate=0 node.log.level=debug",
    )


def read(args: argparse.Namespace, policies: Sequence[str] = ()) -> ClusterConfig:
    """Validate the arguments and their combination. The first of `policies` with a card sets the market and the scenario.

    errors   ConfigError
    """
    urls = _list(args.urls)
    refuse_replica_sets("command line: --urls", *urls)
    engines = _read_engines(args.engines) if getattr(args, "engines", None) else ()
    kind = next((one["kind"] for one in engines if not _settings_of(one).is_fake), args.engine)
    fake = kind == "fake"
    args, as_trained = _without_switch(args)
    chosen, trained, is_elastic = _market_and_scenario(args, policies, engines, as_trained=as_trained)
    usual_nodes, fake_time_scale = (ELASTIC_NODES, ELASTIC_TIME_SCALE) if is_elastic else (NODES, FAKE_TIME_SCALE)
    time_scale = args.time_scale if args.time_scale is not None else fake_time_scale if fake else 1.0
    errors = []
    if engines and (urls or args.launch_model or args.profiles or args.engine != "fake"):
        errors.append(("--engines", "describes the engines; leave out --engine, --urls, --launch-model and --profiles"))
    is_built_in = kind in ("fake", "paced")
    if not is_built_in and not engines and bool(urls) == bool(args.launch_model):
        errors.append(("--engine", f"{args.engine} needs --urls of engines that run, or --launch-model MODEL, and not both"))
    if is_built_in and (urls or args.launch_model):
        errors.append(("--engine", f"{kind} starts its engines itself; leave out --urls and --launch-model"))
    if not fake and time_scale != 1.0:
        errors.append(("--time-scale", f"must be 1 with a real engine, got {time_scale:g}"))
    if not time_scale > 0.0:
        errors.append(("--time-scale", f"must be > 0, got {time_scale:g}"))
    is_drawn = trained["env"].get("min_providers") if "env" in trained else args.scenario in (None, SCENARIO)
    nodes = args.nodes if args.nodes is not None else len(urls or engines) or (usual_nodes if is_drawn else None)
    if nodes is not None and nodes < 1:
        errors.append(("--nodes", f"must be >= 1, got {nodes}"))
    for key, listed in (("--urls", urls), ("--engines", engines)):
        if listed and nodes != len(listed):
            errors.append((key, f"must name one engine per node: {nodes} nodes, got {len(listed)}"))
    mine = [word for word in args.settings if word.startswith(NODE_WORD)]
    errors += [(word, "must be node.KEY=VALUE, such as node.decision_interval_s=2") for word in mine if "=" not in word]
    if errors:
        raise ConfigError("\n".join(f"command line: {key} {rule}" for key, rule in errors))
    pairs = [word.removeprefix(NODE_WORD).partition("=") for word in mine if not _is_default_limit(word)]
    words = [*chosen, f"seed={args.seed}", f"load={args.load}", "stay=true", "warm_up=true"]
    words += [f"providers={nodes}"] if nodes is not None else []
    words += [f"profiles=[{','.join(_list(args.profiles))}]"] if args.profiles else []
    if engines:
        words += [f"{key}={json.dumps([one[name] for one in engines])}" for key, name in OF_ENGINES.items()]
    others = [word for word in args.settings if word not in mine]
    words += _without_slowdown(others) if fake and not engines else others
    overrides = {key: parse_value(NODE_WORD + key, value) for key, _, value in pairs}
    refuse_replica_sets(f"command line: {NODE_WORD}engine.url", overrides.get("engine.url"))
    return ClusterConfig(
        kind, time_scale, nodes, urls, args.launch_model, overrides, tuple(words), engines, tuple(trained.items()), is_elastic
    )


def _without_slowdown(words: list[str]) -> list[str]:
    kept = [word for word in words if not word.startswith("env.engine_slowdown")]
    if kept != words:
        warn_once("env.engine_slowdown: has no effect with fake engines, which keep their profile; use --engine paced")
    return ["env.engine_slowdown=1", "env.engine_slowdown_spread=1", *kept]


def given_settings(args: argparse.Namespace) -> dict[str, str]:
    return dict(word.partition("=")[::2] for word in args.settings if not _is_default_limit(word))


def _is_default_limit(word: str) -> bool:
    """For a node, null asks for the default of these limits. A scenario would read it as no target, or refuse it."""
    key, _, text = word.partition("=")
    keys = (NODE_WORD + OF_LIMITS[name] for name in ("target_attainment", "headroom", "min_running"))
    return key in keys and parse_value(key, text) is None


def _without_switch(args: argparse.Namespace) -> tuple[argparse.Namespace, bool | None]:
    """Take `as_trained` out of the settings, since a market without GPU costs has no limits. None = not given."""
    as_trained = getattr(args, "as_trained", False) or None
    settings = []
    for word in args.settings:
        key, _, text = word.partition("=")
        if key not in _AS_TRAINED:
            settings.append(word)
        elif not isinstance(as_trained := parse_value(key, text), bool):
            raise ConfigError(f"command line: {key} must be true or false, got {text!r}")
    if as_trained is False:
        settings.append(f"{_AS_TRAINED[0]}=false")
    return argparse.Namespace(**vars(args) | {"settings": settings}), as_trained


def _unreleasable(urls: Sequence[str], engines: Sequence[dict[str, Any]]) -> str:
    """Say why a node could not release its engine; empty if each can."""
    if url := next((url for url in urls if not can_sleep(url)), None):
        return f"{without_secrets(url)} has no sleep mode; {SLEEP_ADVICE}, or give commands with --engines"
    if engine := next((engine for engine in engines if not _can_release(engine)), None):
        return f"a node cannot stop {without_secrets(str(engine.get('url')))}; give it a launch_command, or `release: sleep`"
    return ""


def _market_and_scenario(
    args: argparse.Namespace, policies: Sequence[str], engines: Sequence[dict[str, Any]], *, as_trained: bool | None
) -> tuple[list[str], dict[str, dict[str, Any]], bool]:
    """Return the overrides that choose them, the groups that come from a card instead, and whether the market is elastic."""
    given = given_settings(args)
    values: dict[str, Any] = dict(given)
    values |= {
        key: parse_value(key, given[key])
        for key in ("market.elastic", "env.limits", "env.limits.target_attainment")
        if key in given
    }
    if as_trained is not None:
        values[_AS_TRAINED[0]] = as_trained
    cards = [*map(PolicyCard.read, policies)]
    first = next((card for card in cards if card.training), None)
    follows_scenario = first is not None and not _is_general(first) and not args.scenario and "env" not in given
    names = {True: args.scenario or ELASTIC_SCENARIO, False: args.scenario or SCENARIO}
    scenarios = {is_elastic: _scenario_values(given.get("env") or name) for is_elastic, name in names.items()}
    setup = local_market_setup(cards, values, {} if follows_scenario else scenarios)
    is_elastic = bool(values.get("market.elastic", load_terms(setup.market.name).elastic))
    if policies:
        warn_once(f"market: using market={setup.market.name}, {setup.market.reason}")
    words, trained, training = [], {}, setup.training
    if setup.market.source == "card" and training:
        trained["market"] = training.market
    elif setup.market.source != "given":
        words.append(f"market={setup.market.name}")
    if training and follows_scenario:
        trained["env"] = with_value(training.env, "reward", training.env.get("reward", {}) | {"gpu_cost_spread": 1.0})
    else:
        words.append(f"env={names[is_elastic]}")
    env = trained.get("env") or scenarios[is_elastic]
    if is_elastic and (reason := _unreleasable(_list(args.urls), engines)):
        warn_once(f"all engines stay on, on the nodes and in the simulator, since {reason}")
        words += [f"env.providers.{group}.releasable=0" for group in range(len(env.get("providers", ())))]
    words += _choose_forecasts(env, given, is_elastic=is_elastic)
    words += [f"{key}={str(value).lower() if isinstance(value, bool) else value}" for key, value in setup.settings.items()]
    if setup.adviser:
        name = (folder_of(setup.adviser.name) or Path()).name
        warn_once(f"reserve: {setup.adviser.reserve} for every policy, as {name} advises; node.capacity.reserve sets another")
    return words, trained, is_elastic


def _scenario_values(name: str) -> dict[str, Any]:
    with suppress(ConfigError):  # the simulator reports it
        return load("env", name)[0]
    return {}


def _with_given(env: dict[str, Any], given: dict[str, str]) -> dict[str, Any]:
    """Return a scenario with the command line's settings of its forecasts."""
    keys = (f"env.{name}" for name in (*USUAL_PREDICTOR, "size_estimator"))
    return env | {key.removeprefix("env."): parse_value(key, given[key]) for key in keys if key in given}


def _predicts_lengths(env: dict[str, Any], *, is_elastic: bool) -> bool:
    return not is_elastic if env.get("length_predictor") is None else bool(env["length_predictor"])


def _choose_forecasts(env: dict[str, Any], given: dict[str, str], *, is_elastic: bool) -> list[str]:
    """Return the override that lets simulated providers forecast lengths as nodes do, unless the user has chosen a rule."""
    if "env.size_estimator" in given:
        return []
    env = _with_given(env, given)
    if _predicts_lengths(env, is_elastic=is_elastic):
        if any(f"env.{key}" in given for key in USUAL_PREDICTOR):  # the command line overrides a file or a card
            return ["env.size_estimator=false"] if env.get("size_estimator") else []
        if any(env.get(key, usual) != usual for key, usual in USUAL_PREDICTOR.items()):
            return []
    return ["env.size_estimator=true"] if env.get("size_estimator") is None else []


def can_sleep(url: str) -> bool:
    """Return whether a server has vLLM's sleep mode."""
    root = url.rstrip("/").removesuffix("/v1")

    async def ask() -> bool:
        async with HttpClient() as client:
            async with asyncio.timeout(10.0):
                with await client.request("GET", f"{root}/is_sleeping") as reply:
                    has_routes = reply.status == 200
            return has_routes and not await sleep_frees_nothing(client, root)

    try:
        return asyncio.run(ask())
    except OSError, ValueError:
        return False


def _is_general(card: PolicyCard) -> bool:
    """Whether it is a shipped policy of the open market: those were trained on many scenarios, or on the default one."""
    folder = folder_of(card.name)
    return folder is not None and is_shipped(folder) and card.sets_prices


def _read_engines(file: Path) -> tuple[dict[str, Any], ...]:
    """Read the file of --engines; each entry gets its kind and its cost."""
    try:
        entries = parse_yaml(file.read_bytes(), str(file))
    except (OSError, yaml.YAMLError) as error:
        raise ConfigError(f"command line: --engines {file} cannot be read: {error}") from None
    if not isinstance(entries, list) or not entries:
        raise ConfigError(
            f"{file}: must be a list with one entry per node, such as `- {{url: URL, profile: FILE}}`, got {entries!r}"
        )
    engines, costs = [], []
    for number, written in enumerate(entries):
        place = f"{file}: entry {number}"
        entry = as_written(resolve_paths(Variables().expand(written, place), file))  # each node reads its secrets itself
        if not isinstance(entry, dict) or "profile" not in entry:
            raise ConfigError(f"{place} must be a mapping with profile, got {entry!r}; `live_bridge calibrate` measures one")
        refuse_replica_sets(f"{place}: url", entry.get("url"))
        settings = _settings_of(entry, place)
        engines.append({"kind": settings.kind} | entry)
        stated = settings.cost_per_hour if "cost_per_hour" in entry else None
        costs.append(Cost(stated, settings.profile, load_profile(settings.profile).cost_per_hour))
    if None in (prices := in_one_currency(costs)):
        raise ConfigError(f"{file}: entry {prices.index(None)} must have cost_per_hour, since others do; set it in their currency")
    return tuple({"cost_per_hour": price} | engine for price, engine in zip(prices, engines, strict=True))


def _settings_of(engine: dict[str, Any], place: str = "engine") -> EngineSettings:
    variables = Variables()
    try:
        return validate(EngineSettings, defaults()["engine"] | variables.expand(engine, place), place)
    except ConfigError as error:
        raise ConfigError(without_variables(str(error), variables.used)) from None


def policies(text: str) -> list[str]:
    """Parse a list of policies.

    errors   ConfigError for a central scheduler: it needs a view of all nodes
    """
    names = _list(text)
    wrong = [name for name in names if name in SCHEDULERS]
    if wrong or not names:
        rule = f"{wrong[0]} is a central scheduler, not a policy for a node" if wrong else "must name at least one"
        raise ConfigError(f"command line: --policies {rule}; take paper, local_only, or a folder")
    return list(names)


def _list(text: str | None) -> tuple[str, ...]:
    return tuple(part.strip() for part in (text or "").split(",") if part.strip())


def write_node_configs(stage: ClusterConfig, episode: Episode, policy: str, folder: Path) -> list[NodeProcess]:
    """Write the config files of all nodes of an episode; the first node creates the network and keeps its ledger.

    folder   receives a subfolder per node, and terms.yaml
    """
    ports = reserve_ports(len(episode.places))
    out = []
    for i, spec in enumerate(episode.places):
        node_folder = folder / f"node-{i}"
        network = {"join": [] if i == 0 else [f"http://127.0.0.1:{ports[0]}"], "network": f"{episode.scenario}-{ports[0]}"}
        values: dict[str, Any] = network | _config_of(i, episode, policy, folder, stage)
        if history := spec.history:
            (node_folder / "data").mkdir(mode=0o700, exist_ok=True)
            save_histories(node_folder / "data", {_settings_of(values["engine"]).label: history})
        out.append(node(f"node-{i}", node_folder, ports[i], values, BESIDE if stage.launch_model else {}))
    return out


def settings_of(provider: int, episode: Episode, policy: str, folder: Path, stage: ClusterConfig = FAKE_CLUSTER) -> NodePlan:
    """Return what the node of a simulated provider runs with. `folder` receives the files that its settings name."""
    return node_settings(None, dict(flatten(_config_of(provider, episode, policy, folder, stage))) | {"data_dir": str(folder)})


def _config_of(i: int, episode: Episode, policy: str, folder: Path, stage: ClusterConfig) -> dict[str, Any]:
    spec = episode.places[i]
    model = spec.model
    # the name of the profile is the fake engine's model
    profile = folder / f"node-{i}" / "profile" / f"{model or Path(spec.profile_name).stem}.yaml"
    profile.parent.mkdir(parents=True, exist_ok=True)
    profile.write_text(yaml.safe_dump(spec.profile, sort_keys=False), encoding="utf-8")
    terms = folder / "terms.yaml"
    terms.write_text(yaml.safe_dump(episode.terms, sort_keys=False), encoding="utf-8")
    engine = engine_of(stage, i) | {"profile": str(profile)}
    if engine["kind"] == "paced":
        engine.setdefault("paced_slowdown", spec.slowdown)
    if model and engine["kind"] != "fake":
        engine["aliases"] = [model]
    values: dict[str, Any] = {
        "market": str(terms),
        "policy": policy_of_provider(str(Path(policy).resolve()) if names_path(policy) else policy, i),
        "slo_s": {tier: slo_s or None for tier, slo_s in zip(TIER_NAMES, spec.slo_s, strict=True)},
        "service_tier": next(tier for tier, slo_s in zip(TIER_NAMES, spec.slo_s, strict=True) if slo_s),
        "decision_interval_s": episode.decision_interval_s,
        "tick_s": episode.tick_s,
        "time_scale": stage.time_scale,
        "engine": {"first_byte_timeout_s": episode.horizon_s, "fake_seed": len(episode.places) * episode.seed + i} | engine,
        # escrows last as long as in the simulator
        "ledger": {"escrow_ttl_s": 2.0 * episode.horizon_s},
        "limits": {"shutdown_grace_s": 2},
        "api": {"keys_file": None},  # the simulated users have none, also where VLLM_API_KEY is set
    }
    if episode.is_elastic:
        values["ledger"]["credits_per_unit"] = max(load_terms(str(terms)).miss_price, 1e-9) / episode.reward.miss_cost
        if not {"capacity.miss_worth_s", "capacity.target_attainment"} & stage.overrides.keys():
            values["capacity"] = {"miss_cost": episode.reward.miss_cost, "markup": spec.markup}
        release = engine.get("release", "sleep" if engine["kind"] == "fake" else "stop") if spec.releasable else "never"
        values["engine"] = {"cost_per_hour": spec.profile["cost_per_hour"]} | values["engine"] | {"release": release}
    for key, value in (_limits_of(spec, episode) | stage.overrides).items():
        values = with_value(values, key, value)
    if episode.has_unlimited_requests:  # peers refuse min_tokens without a limit
        allowed = values.get("peers", {}).get("allowed_fields")
        if isinstance(allowed, list) or (allowed is None and not is_pool(load_terms(str(terms)))):
            values = with_value(values, "peers.allowed_fields", [*(allowed or ()), "min_tokens"])
    return values


def _limits_of(spec: ProviderSpec, episode: Episode) -> dict[str, Any]:
    """Return the settings that give a node the limits of its simulated provider."""
    limits = {"as_trained": False, **as_on_a_node(spec.limits)}
    settings = {OF_LIMITS.get(key, key): value for key, value in limits.items()}
    if "target_attainment" in limits:
        settings |= {"capacity.miss_cost": episode.reward.miss_cost, "capacity.markup": spec.markup}
        settings.setdefault("capacity.make_or_buy", False)
        settings.setdefault("capacity.check_prices", False)
        if "reserve" not in limits:  # a node keeps the formula only if its headroom is set
            settings["capacity.headroom"] = spec.limits.get("headroom")
        elif limits["headroom"] is None:
            del settings["capacity.headroom"]
    if limits.get("as_trained"):  # what the twin does not have, the node must not take from a card
        objectives = (f"{key}.{tier}" for key in ("ttft_s", "tpot_s") for tier in TIER_NAMES)
        settings = dict.fromkeys(("capacity.headroom", *objectives)) | settings
    return settings


def _can_release(engine: dict[str, Any]) -> bool:
    ways = "launch_model", "launch_command", "stop_command", "release"
    return engine["kind"] in ("fake", "paced") or any(map(engine.get, ways))


def engine_of(config: ClusterConfig, i: int) -> dict[str, Any]:
    if config.engines:
        return config.engines[i]
    if config.urls:
        return {"kind": config.engine, "url": config.urls[i]} | ({"release": "sleep"} if config.is_elastic else {})
    if config.launch_model or config.engine == "paced":
        [port] = reserve_ports(1)
        return {"kind": config.engine, "url": f"http://127.0.0.1:{port}", "launch_model": config.launch_model}
    return {"kind": config.engine}
