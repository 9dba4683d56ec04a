"""Each environment id keeps its episodes. A change that moves these returns or digests needs a new id."""

import hashlib
import pickle
import tarfile
from dataclasses import dataclass, field
from pathlib import Path
from pkgutil import resolve_name

import gymnasium
import numpy as np
import pettingzoo
import pytest
from stable_baselines3.common.vec_env import VecNormalize

import wwwserve
from wwwserve import Policy
from wwwserve.conf import read_yaml
from wwwserve.games import GAMES, Game

PINNED = [  # id or class, arguments, returns of seeds 0 and 1 under random actions
    ("wwwserve/market-v0", {}, [3388, 2184]),
    ("wwwserve/market-v0", {"overrides": {"market.most_losses": 0}}, [3292, 1616]),  # its episodes in 0.1.0
    ("wwwserve/provider-v0", {}, [299, 246]),
    ("parallel_env", {"market": "quotes"}, [3132, 1495]),
    ("ProviderEnv", {"market": "quotes"}, [343, 199]),
    ("parallel_env", {"market": "elastic"}, [-251, -1398]),
    ("ProviderEnv", {"market": "elastic"}, [332, -91]),
    ("wwwserve/fleet-v0", {}, [-2954, -1626]),
    ("ProviderEnv", {"front_door": True}, [-158, -139]),
    ("wwwserve/market-v4", {}, [-143, -1678]),
    ("wwwserve/provider-v4", {}, [304, -102]),
]


def episode_return(name: str, seed: int, **arguments) -> int:
    if name in gymnasium.registry:
        env = gymnasium.make(name, **arguments)
    elif name in pettingzoo.parallel_registry:
        env = pettingzoo.make("parallel", name, **arguments)
    else:
        env = getattr(wwwserve, name)(**arguments)
    single = isinstance(env, gymnasium.Env)
    random, total, over = np.random.default_rng(0), 0.0, False
    env.reset(seed=seed)
    heads = 4 if name.endswith("v4") else 3
    while not over:
        if single:
            _, reward, _, over, _ = env.step(random.integers(0, 5, heads))
        else:
            reward = sum(env.step({agent: random.integers(0, 5, heads) for agent in env.agents})[1].values())
            over = not env.agents
        total += reward
    return round(total)


@pytest.mark.parametrize(("name", "arguments", "returns"), PINNED)
def test_an_id_plays_the_episodes_of_its_release(name: str, arguments: dict, returns: list[int]) -> None:
    assert [episode_return(name, seed, **arguments) for seed in (0, 1)] == returns


@dataclass(frozen=True)
class Episode:
    name: str = "market-v4"
    arguments: dict = field(default_factory=dict)
    seed: int = 0
    episode: int = 0
    is_second: bool = False  # reached by a reset without a seed
    policy: str | Policy | tuple[int, ...] | None = None  # a name, a loaded policy, constant levels, or None for random ones
    others: dict[int, str] = field(default_factory=dict)  # the policies of single providers

    def actions(self, env):
        if not isinstance(self.policy, tuple | None):
            policy = self.policy
            if self.others:
                others = {provider: wwwserve.load(name, seed=self.seed) for provider, name in self.others.items()}
                default = wwwserve.load(policy, seed=self.seed)
                policy = wwwserve.mix_policies(default, overrides=others, providers=len(env.possible_agents))
            yield from wwwserve.play(policy, env, seed=self.seed, episode=self.episode)
            return
        random = np.random.default_rng(0)
        env.reset(seed=self.seed, options={"episode": self.episode})
        if self.is_second:
            env.reset()
        while env.agents:
            yield {agent: np.array(self.policy or random.integers(0, env.action_space(agent).nvec)) for agent in env.agents}


def paid_by(rule: str) -> Episode:
    return Episode(arguments={"overrides": {"market.payment": rule}}, seed=2)


OWN_MARKET = {"providers": 5, "reward": {"gpu_cost": 50, "team_share": 0.5}, "overrides": {"market.late_fee_per_mille": 300}}
DIGESTS = [  # of actions, outcomes and masks; floats are summed instead: return, randomly weighted rewards and observations
    (Episode(seed=0), "0bd4d53143385b6b", [-143.35, -48.64, 25704.89]),
    (Episode(seed=1), "3b13ffc6c1d0b9b7", [-1677.65, -826.08, 24350.87]),
    (Episode(seed=1, is_second=True), "192517eff2ceb563", [-1297.28, -669.47, 24262.38]),
    (Episode(seed=4_000_000, episode=3, policy=(4, 1, 4, 2)), "f01427903a062caa", [2474.09, 1244.63, 22858.28]),
    (Episode(arguments=OWN_MARKET), "77c5181b7d1c0fba", [876.73, 446.34, 12369.69]),
    (Episode(arguments={"scenario": "waves-chat"}), "831c1cc22e1ba8d0", [5752.02, 2924.95, 14639.88]),
    (Episode(arguments={"scenario": "markets-models"}), "e5988ef8aec810fd", [88.49, 108.88, 25338.33]),
    (paid_by("flat"), "c3d70dfaf940d27d", [86.68, 74.61, 23834.3]),
    (paid_by("per_token"), "c3d70dfaf940d27d", [86.68, 103.6, 24147.65]),
    (paid_by("cost_plus"), "46fa88e8b2621b8c", [23.26, 52.65, 23755.57]),
    (paid_by("second_price"), "bde4f9edaa853671", [165.49, 123.82, 24098.14]),
    (Episode(seed=4_000_000, episode=3, policy="ppo_provider"), "5c688d685b3fd8d1", [2443.02, 1169.31, 22752.87]),
    (Episode(seed=5, policy="ppo_provider"), "c44ddc70eef99c26", [3418.87, 1819.69, 22461.04]),
    (Episode("fleet-v0", seed=7), "4d247ab53f16ec0c", [-262.4, -133.99, 153327.73]),
    (Episode(arguments={"market": "elastic"}, seed=7), "270d5a06c6756440", [-823.1, -411.62, 17661.96]),
    (Episode(arguments={"market": "quotes", "mask": "observation"}, seed=7), "fba30928de42b57f", [374.61, 188.08, 33529.94]),
    (Episode("market-v0", seed=7), "60aae6a66e8ddd87", [641.0, 320.82, 33444.55]),
]


def limited(market: str, policy: str | None, settings: dict | None = None) -> Episode:
    """An episode of a drawn market under a target. Engines of those named `cloud` take minutes to start."""
    overrides = {f"env.{key}": value for key, value in ({"limits.target_attainment": 0.99} | (settings or {})).items()}
    return Episode(
        arguments={"scenario": str(ROOT / f"benchmarks/markets/drawn/{market}.yaml"), "overrides": overrides}, policy=policy
    )


ROOT = Path(__file__).parents[3]
V2 = "./ppo_provider_v2"
GAME = {"scenario": "game.yaml", "market": "prices.yaml"}
TWO_SELLERS = {"scenario": "buyers", "market": "fine-prices", "providers": 2}
EQUAL_SELLERS = {"scenario": "buyers", "overrides": {"env.buyers.differentiation": 0}}
TARGET = {"overrides": {"env.limits.target_attainment": 0.99}}
SLOW = {"engine_slowdown": 1.3}
UNNOTICED = {"engine_slowdown": 1.6, "limits.learn_profile": False, "limits.admission": False}
REJECTING = {"limits.reject_set_back": True, "limits.min_running": 1}
DIGESTS_OF_0_7_0 = [
    (Episode(arguments={"scenario": "buyers"}), "656477e22da43976", [17.02, 12.91, 4203.11]),
    (Episode(arguments=TWO_SELLERS, seed=1), "ca0909e799cc9e8c", [-23.78, -14.66, 2003.0]),
    (Episode(arguments=EQUAL_SELLERS, seed=2, policy="undercutter"), "dc752d17b5e1b39f", [-139.05, -71.17, 3885.93]),
    (Episode(seed=3, policy=V2), "21263c85de25c8bc", [4256.65, 2223.26, 28074.82]),
    (Episode(arguments=TARGET, seed=3, policy=V2), "43f5aaf201f9a72e", [4813.94, 2490.59, 28112.72]),
    (Episode(arguments=GAME, seed=4), "a92570cf9e498307", [215.59, 138.42, 1477.58]),
    (Episode(arguments=GAME, seed=5, policy="run/kept"), "4d6341d150cc8e7b", [189.17, 123.05, 1479.53]),
    (limited("02-reasoning-8-cloud", V2), "c8b2dad1dda4e486", [3970.68, 1974.78, 28071.2]),
    (limited("08-two-tiers-3-cloud", None), "35d4b98cf07a6eb0", [7454.74, 3795.58, 10724.7]),
    (limited("12-reasoning-4-process", V2, SLOW), "c1a858469b95f680", [2125.97, 948.53, 14096.75]),
    (limited("10-chat-4-container", "constant:4-2-0-2", UNNOTICED), "d0d8aa80a994771c", [2607.51, 1350.24, 13413.35]),
    (limited("10-chat-4-container", V2, SLOW), "e3a5b373bb37b73b", [23904.54, 11737.43, 13071.07]),
    (limited("00-chat-3-process", None, REJECTING), "d1184065950545b2", [23407.24, 11394.44, 9286.16]),
    (limited("14-agents-8-cloud", V2), "b683b3ddb552caa2", [1645.24, 852.18, 23844.71]),
]


def digest_and_sums(episode: Episode) -> tuple[str, list[float]]:
    env = pettingzoo.make("parallel", f"wwwserve/{episode.name}", **episode.arguments)
    return digest_of_steps(env, episode.actions(env))


def digest_of_steps(env, steps) -> tuple[str, list[float]]:
    digest, weights, sums = hashlib.sha256(), np.random.default_rng(1), np.zeros(3)
    for actions in steps:
        observations, rewards, _, _, infos = env.step(actions)
        agents = [infos[agent] | (one if isinstance(one, dict) else {"observation": one}) for agent, one in observations.items()]
        outcomes = [[agent["attained"], agent["missed"]] for agent in agents]
        for part in list(actions.values()), outcomes, [agent["action_mask"] for agent in agents]:
            digest.update(np.array(part, "<i8").tobytes())
        paid, rows = np.array(list(rewards.values())), np.array([agent["observation"] for agent in agents])
        sums += [paid.sum(), paid @ weights.random(len(paid)), np.sum(rows * weights.random(rows.shape))]
    return digest.hexdigest()[:16], sums.tolist()


@pytest.mark.parametrize(("episode", "digest", "sums"), DIGESTS)
def test_every_step_of_an_episode_is_as_in_0_6_0(episode: Episode, digest: str, sums: list[float]) -> None:
    assert digest_and_sums(episode) == (digest, pytest.approx(sums, abs=0.05))


@pytest.mark.parametrize(("episode", "digest", "sums"), DIGESTS_OF_0_7_0)
@pytest.mark.long
def test_episodes_with_buyers_or_limits_are_as_in_0_7_0(episode: Episode, digest: str, sums: list[float], tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/5e71136/data.tar.gz") as archive:
        archive.extractall(filter="data")
    assert digest_and_sums(episode) == (digest, pytest.approx(sums, abs=0.05))


V3 = "./ppo_provider_v3"
CLIENTS = {"recorded.source": "servegen_m_large_clients", "recorded.split": "train"}
OWN_RESERVE = {"recorded.source": "azure2024_code", "limits.reserve": "./reserve_run/kept", "limits.headroom": 1.3}
OWN_COUNTS = {"recorded.source": "counts.csv", "limits.target_attainment": None, "limits.reserve": "formula"}
DIGESTS_OF_0_8_0 = [
    ("days.yaml", {}, 0, V3, "8bf2405812d8fd80", [2586.18, 1323.53, 21349.32]),
    ("days.yaml", {"limits.reserve": "formula"}, 0, V3, "a370516f10ced844", [2586.44, 1311.56, 21367.65]),
    # the next four differ from 0.8.0, which scaled their demand by the peak of a test day
    ("days.yaml", CLIENTS, 1, None, "bc21c605035b107e", [-282.7, -127.67, 17943.86]),
    ("days.yaml", OWN_RESERVE, 2, "provider_run/kept", "1c7a6df0258040f9", [423.05, 231.08, 16216.05]),
    ("days.yaml", OWN_COUNTS, 3, None, "1d6c79e21783de1d", [-42.95, -46.24, 21704.44]),
    ("csv_run/config.yaml", {"recorded.split": "test"}, 4, "csv_run/kept", "7c9a0db5659b75ef", [642.98, 326.96, 7560.25]),
    ("heads_run/config.yaml", {}, 5, "heads_run/kept", "0471230c5dfeb34c", [55.08, 29.88, 150.24]),
]


@pytest.mark.parametrize(("file", "changes", "seed", "policy", "digest", "sums"), DIGESTS_OF_0_8_0)
@pytest.mark.long
def test_recorded_days_and_selected_heads_are_as_in_0_8_0(file, changes, seed, policy, digest, sums, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/9f4d8fe/data.tar.gz") as archive:
        archive.extractall(filter="data")
    stored = read_yaml(tmp_path / file)
    overrides = {f"env.{key}": value for key, value in (stored.get("env", stored) | changes).items()}
    arguments = {"scenario": "recorded", "market": "open", "overrides": overrides}
    if file.startswith("heads_run"):
        arguments |= {"scenario": "buyers", "market": "fine-prices"}
        arguments |= {key: stored["agents"][key] for key in ("heads", "fixed_levels", "entries")}
    assert digest_and_sums(Episode(arguments=arguments, seed=seed, policy=policy)) == (digest, pytest.approx(sums, abs=0.05))


V4 = "./ppo_provider_v4"
FINETUNED = "finetune_run/config.yaml"
FALLBACK = {"limits.target_attainment": 0.99, "limits.reserve": "fallback"}
ANY_HOUR = CLIENTS | FALLBACK | {"recorded.any_hour": True, "limits.headroom": 0.7}
PROMETHEUS = {"recorded.source": "prometheus.json", "recorded.start_s": 0}
MIXED_LIMITS = {
    "workloads.interactive.service_tier": "flex",
    "workloads.interactive.slo_s": 300,
    "workloads.interactive.max_tokens": 128,
}
TRAINED_RESERVE = {"recorded.split": "test", "limits.reserve": "./reserve_run/kept"}
DIGESTS_OF_0_9_0 = [
    (None, {}, 1, V4, "aa63d2028b5725c2", [2907.34, 1565.38, 23867.66]),
    ("days.yaml", {}, 2, None, "01099ce62dc2a23a", [1244.1, 633.47, 20067.84]),
    ("days.yaml", {"recorded.source": "azure2024_conv"} | FALLBACK, 3, V4, "80bd9400b005d510", [1068.62, 560.5, 18386.43]),
    ("days.yaml", ANY_HOUR, 4, None, "f2693ac5d70fe200", [-454.62, -230.29, 18479.37]),
    ("days.yaml", PROMETHEUS | MIXED_LIMITS, 5, V4, "be10411d797f3328", [1671.42, 733.82, 20535.66]),
    (FINETUNED, {"recorded.split": "train"}, 6, "finetune_run/kept", "a3c601825c5996ca", [598.44, 289.99, 4736.58]),
    (FINETUNED, TRAINED_RESERVE, 7, V4, "01ac6d4ac3ecebfb", [668.58, 351.96, 4570.69]),
]


@pytest.mark.parametrize(("file", "changes", "seed", "policy", "digest", "sums"), DIGESTS_OF_0_9_0)
@pytest.mark.long
def test_exported_counts_and_the_fallback_are_as_in_0_9_0(file, changes, seed, policy, digest, sums, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/e63a4f7/data.tar.gz") as archive:
        archive.extractall(filter="data")
    arguments = {}
    if file:
        stored = read_yaml(tmp_path / file)
        overrides = {f"env.{key}": value for key, value in (stored.get("env", stored) | changes).items()}
        overrides |= {f"market.{key}": value for key, value in read_yaml(tmp_path / "terms.yaml").items()}
        arguments = {"scenario": "recorded", "market": "open", "overrides": overrides}
    assert digest_and_sums(Episode(arguments=arguments, seed=seed, policy=policy)) == (digest, pytest.approx(sums, abs=0.05))


STATED_COUNTS = {
    "source": "counts.csv",
    "values": "counters",
    "gaps": "previous",
    "time_column": "elapsed_minutes",
    "label_columns": ["desk"],
}
DIGESTS_OF_0_10_0 = [
    ("paper/paper-1.yaml", {}, 0, None, "d8968eab7d048129", [118.0, 67.03, 9716.35]),
    ("paper/paper-2.yaml", {}, 1, None, "e0c63b41d3d2d060", [117.0, 66.37, 10063.86]),
    ("paper/paper-3.yaml", {}, 2, None, "de67be51d73a7b5f", [235.0, 127.1, 10168.68]),
    ("paper/paper-4.yaml", {}, 3, None, "149d49d8b868b380", [497.0, 247.52, 21422.78]),
    ("paper/join.yaml", {}, 4, None, "f008077a67135583", [0.0, -0.34, 9482.41]),
    ("lengths_run/config.yaml", {}, 5, None, "95a235a3a99fa5ea", [1548.94, 756.04, 2091.64]),
    ("lengths_run/kept/card.yaml", {}, 6, "lengths_run/kept", "570c3c779ffd7b77", [-2103.68, -1155.52, 2163.19]),
    ("lengths_run/config.yaml", {"env.recorded": STATED_COUNTS}, 7, None, "b78a50f0f8187725", [1339.45, 653.53, 1823.08]),
]


@pytest.mark.parametrize(("file", "overrides", "seed", "policy", "digest", "sums"), DIGESTS_OF_0_10_0)
@pytest.mark.long
def test_stored_scenarios_and_stated_counts_are_as_in_0_10_0(file, overrides, seed, policy, digest, sums, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/d4c3fc5/data.tar.gz") as archive:
        archive.extractall(filter="data")
    market = "paper/terms.yaml" if file.startswith("paper/") else "terms.yaml"
    arguments = {"scenario": file, "market": market, "overrides": overrides}
    assert digest_and_sums(Episode(arguments=arguments, seed=seed, policy=policy)) == (digest, pytest.approx(sums, abs=0.05))


MAKE_OR_BUY = {"env.limits.target_attainment": 0.99, "env.limits.make_or_buy": True}
RELEASING = "constant:4-1-0-4"
DIGESTS_OF_0_11_0 = [
    ("waves.yaml", MAKE_OR_BUY, 0, None, "e61a9e187f42e29d", [2969.74, 1539.15, 26114.88]),
    ("waves.yaml", MAKE_OR_BUY, 1, RELEASING, "0869f62ea86002f8", [1862.69, 895.39, 26032.92]),
    ("waves.yaml", MAKE_OR_BUY | {"env.limits.reserve": "learned"}, 2, RELEASING, "771be8b101592f59", [1773.67, 891.27, 25756.22]),
    ("runs/auto/9e3db2a7993e/config.yaml", {}, 3, RELEASING, "f277ff8a59505c40", [707.0, 358.49, 1194.15]),
    ("waves.yaml", {}, 4, "pricing_autoscaler", "bc16c72886a6f2a8", [6027.52, 3073.94, 25668.86]),
    ("waves.yaml", {}, 5, "tuned_pricing_rule", "1ef276723d1355ea", [3418.06, 1845.51, 23090.24]),
]


@pytest.mark.parametrize(("file", "overrides", "seed", "policy", "digest", "sums"), DIGESTS_OF_0_11_0)
@pytest.mark.long
def test_make_or_buy_and_the_tuned_rules_are_as_in_0_11_0(file, overrides, seed, policy, digest, sums, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)  # for the run's reward
    with tarfile.open(ROOT / "tests/released/5c0e631/data.tar.gz") as archive:
        archive.extractall(filter="data")
    arguments = {"scenario": file, "market": "terms.yaml", "overrides": overrides}
    assert digest_and_sums(Episode(arguments=arguments, seed=seed, policy=policy)) == (digest, pytest.approx(sums, abs=0.05))


ADVISED_LIMITS = MAKE_OR_BUY | {"env.limits.reserve": "fallback"}
DIGESTS_OF_0_12_0 = [
    ("waves.yaml", {}, 0, "ppo_router", {}, "fee8e8f412a498b5", [4085.23, 2113.81, 26599.98]),
    ("waves.yaml", ADVISED_LIMITS, 1, "ppo_router", {}, "9d66d1cdb044fed0", [2212.17, 1151.25, 25024.1]),
    ("waves.yaml", {}, 2, "ppo_router:4-1-4-2", {}, "047ac49387665195", [1109.33, 581.28, 25530.35]),
    ("waves.yaml", {}, 3, "ppo_router", {0: "./kept", 1: "constant:4-1-4-2"}, "f3d630a095d6db8d", [3272.5, 1774.04, 28193.72]),
    ("waves.yaml", {}, 4, "./kept", {}, "14067057adf3906d", [1439.27, 592.32, 25177.85]),
    ("kept/card.yaml", {}, 5, "./kept", {}, "94ccfd52dcf68e05", [-179.95, -95.11, 629.49]),
    ("job.yaml", {}, 6, "./kept", {}, "6916ae8370a7a352", [-59.18, -26.85, 600.91]),
]


@pytest.mark.parametrize(("file", "overrides", "seed", "policy", "others", "digest", "sums"), DIGESTS_OF_0_12_0)
@pytest.mark.long
def test_learned_quotes_are_as_in_0_12_0(file, overrides, seed, policy, others, digest, sums, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/8137dba/data.tar.gz") as archive:
        archive.extractall(filter="data")
    arguments = {"scenario": file, "market": "terms.yaml", "overrides": overrides}
    episode = Episode(arguments=arguments, seed=seed, policy=policy, others=others)
    assert digest_and_sums(episode) == (digest, pytest.approx(sums, abs=0.05))


FORECASTS = {"env.size_estimator": True}
WITHOUT_LIMIT = FORECASTS | ADVISED_LIMITS | {"env.workloads.batch.sends_max_tokens": False}
PREDICTOR = {"env.size_estimator": False, "env.length_predictor": True}
DIGESTS_OF_0_13_0 = [
    ("waves.yaml", FORECASTS, 0, "ppo_router", "ed70070022df096e", [4147.29, 2139.38, 26706.94]),
    ("waves.yaml", WITHOUT_LIMIT, 1, "ppo_router+formula", "7b1b0806deca26df", [3066.5, 1610.71, 25119.29]),
    ("shop.yaml", ADVISED_LIMITS, 2, "./kept", "ba4bc77c37e6a446", [682.61, 347.86, 641.43]),
    ("shop.yaml", PREDICTOR, 3, "./kept", "94daf198cf5fa679", [-104.89, -135.61, 686.17]),
    ("kept/card.yaml", {}, 4, "./kept+formula", "1f3acf8ad6a873f3", [168.56, 84.27, 602.92]),
    ("former.yaml", {}, 5, "./kept", "b2f0a3f725bcff53", [630.44, 340.68, 538.79]),
    ("twin/twin.yaml", {}, 6, "ppo_fleet_v2", "fc943d79894479f6", [-27.33, -13.32, 3497.26]),
]


@pytest.mark.parametrize(("file", "overrides", "seed", "policy", "digest", "sums"), DIGESTS_OF_0_13_0)
@pytest.mark.long
def test_episodes_with_a_nodes_forecasts_are_as_in_0_13_0(file, overrides, seed, policy, digest, sums, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/674732b/data.tar.gz") as archive:
        archive.extractall(filter="data")
    name, market = ("fleet-v0", {}) if file.startswith("twin") else ("market-v4", {"market": "terms.yaml"})
    episode = Episode(name, {"scenario": file, "overrides": overrides, **market}, seed=seed, policy=policy)
    assert digest_and_sums(episode) == (digest, pytest.approx(sums, abs=0.05))


AS_TRAINED = {"env.limits.as_trained": True}
WITHOUT_PRICE_CHECK = AS_TRAINED | {"env.limits.check_prices": False}
"""After a handover, the check of prices corrects these episodes."""
OWN_LIMITS = AS_TRAINED | {"env.limits.target_attainment": 0.95, "env.limits.reserve": "formula", "env.limits.headroom": 1.4}
DIGESTS_OF_0_14_0 = [
    ("waves.yaml", "terms.yaml", AS_TRAINED, 0, "ppo_router", "8425f51a16248d3b", [4117.33, 2079.68, 26446.28]),
    ("shop.yaml", "terms.yaml", AS_TRAINED, 1, "ppo_router", "37152f0ade481907", [2673.01, 1316.11, 5839.18]),
    ("shop.yaml", "terms.yaml", OWN_LIMITS, 2, "ppo_router+formula", "6311684bd56f117b", [2046.65, 1011.56, 6259.99]),
    ("kept/card.yaml", "node/trained_terms.yaml", {}, 3, "./kept", "8821d386fa2b86b9", [1863.14, 941.73, 6725.58]),
    ("steady.yaml", "node/trained_terms.yaml", WITHOUT_PRICE_CHECK, 4, "./kept", "120a0396d48114fb", [3083.63, 1556.91, 7006.68]),
    ("small.yaml", "terms.yaml", {}, 5, "./kept", "8b024bdb4f2afa9b", [-73.94, -29.05, 284.92]),
    ("former.yaml", "terms.yaml", {}, 6, "./kept", "2bdabf5a0edbc052", [-65.55, -23.47, 274.29]),
]


@pytest.fixture
def former_default_provider(monkeypatch):
    """New episodes hand over to today's. With that of their release, they are as they were."""
    monkeypatch.setattr("wwwserve.agents.policies.handover.OPEN_POLICY", "ppo_provider_v4")


@pytest.fixture
def data_of_0_14_0(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/d03723b/data.tar.gz") as archive:
        archive.extractall(filter="data")


@pytest.mark.parametrize(("file", "market", "overrides", "seed", "policy", "digest", "sums"), DIGESTS_OF_0_14_0)
@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_14_0", "former_default_provider")
def test_policies_served_as_trained_and_logs_of_replicas_play_as_in_0_14_0(file, market, overrides, seed, policy, digest, sums):
    arguments = {"scenario": file, "market": market, "overrides": overrides}
    assert digest_and_sums(Episode(arguments=arguments, seed=seed, policy=policy)) == (digest, pytest.approx(sums, abs=0.05))


ADVISED_MAKE_OR_BUY = AS_TRAINED | {"env.limits.target_attainment": 0.95, "env.limits.make_or_buy": "advised"}
EXPENSIVE_PEERS = dict.fromkeys((2, 3), "constant:4-0-4-4")
DIGESTS_OF_0_15_0 = [
    ("town.yaml", {}, 0, "./dqn", {}, "c13503191c907865", [1937.41, 1003.42, 6234.17]),
    ("town.yaml", {}, 1, "./logits", {}, "4ba4e69587924122", [1109.98, 469.74, 5715.35]),
    ("town.yaml", {}, 2, "./values", {}, "164da93229fd36cb", [2099.08, 1037.73, 7170.72]),
    ("town.yaml", {}, 3, "./heads", {}, "4b2db41f89c8c632", [1610.73, 813.67, 7448.43]),
    ("town.yaml", WITHOUT_PRICE_CHECK, 3, "./lifted", EXPENSIVE_PEERS, "aaf558a73fd99e96", [2079.83, 1093.13, 7258.71]),
    ("town.yaml", AS_TRAINED, 3, "./sweep/0_/limited", EXPENSIVE_PEERS, "bf3cdbda4cc3f3d9", [1700.96, 849.96, 7205.87]),
    ("steady.yaml", WITHOUT_PRICE_CHECK, 6, "./lifted", EXPENSIVE_PEERS, "af8c2c6303c9c592", [2599.24, 1298.06, 7138.36]),
    ("town.yaml", ADVISED_MAKE_OR_BUY, 4, "./lifted", EXPENSIVE_PEERS, "12d14242277fa11b", [2688.09, 1494.69, 7434.71]),
    ("shop.yaml", {}, 5, "./dqn:x-x-x-2", {}, "70ef9e3196136886", [978.06, 504.4, 5729.63]),
    ("former.yaml", {}, 5, "./dqn:x-x-x-2", {}, "c056e54954e13d39", [1278.09, 647.48, 5729.7]),
]


def drawn_actions(env):
    random = np.random.default_rng(2)
    while env.agents:
        spaces = {agent: env.action_space(agent) for agent in env.agents}
        yield {agent: (space.nvec * random.random(space.shape)).astype(int) for agent, space in spaces.items()}


@pytest.fixture
def data_of_0_15_0(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/99afd7e/data.tar.gz") as archive:
        archive.extractall(filter="data")


@pytest.mark.parametrize(("file", "overrides", "seed", "policy", "others", "digest", "sums"), DIGESTS_OF_0_15_0)
@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_15_0", "former_default_provider")
def test_flat_actions_and_the_advised_limit_play_as_in_0_15_0(file, overrides, seed, policy, others, digest, sums):
    arguments = {"scenario": file, "market": "terms.yaml", "overrides": overrides}
    episode = Episode(arguments=arguments, seed=seed, policy=policy, others=others)
    assert digest_and_sums(episode) == (digest, pytest.approx(sums, abs=0.05))


@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_15_0")
def test_a_saved_episode_continues_with_its_quote_and_handover_as_in_0_15_0():
    env = pettingzoo.make("parallel", "wwwserve/market-v4", scenario="steady.yaml", market="terms.yaml", overrides=AS_TRAINED)
    env.restore(pickle.loads(Path("state.pickle").read_bytes()))
    assert digest_of_steps(env, drawn_actions(env)) == ("281faaf736c5219b", pytest.approx([2006.08, 964.1, 3744.77], abs=0.05))


OWN_TARGET = TARGET["overrides"]
CHECKED, UNCHECKED = ({"env.limits.check_prices": check} for check in (True, False))
TRAINED = "./runs/auto/e48706db5f3a/ppo_wwwserve"
DIGESTS_OF_0_16_0 = [
    ("town.yaml", OWN_TARGET | CHECKED, 0, "ppo_provider_v4", "7e5d741ac1c74ce0", [2308.03, 1161.71, 7193.75]),
    ("town.yaml", OWN_TARGET | UNCHECKED, 0, "ppo_provider_v4", "a4dd8047c6b95dae", [2370.95, 1214.01, 7146.19]),
    ("town.yaml", OWN_TARGET, 0, "ppo_provider_v4", "a4dd8047c6b95dae", [2370.95, 1214.01, 7146.19]),
    ("steady.yaml", AS_TRAINED, 2, TRAINED, "52c7a8ae2fa905dc", [2502.22, 1274.91, 7313.93]),
    ("steady.yaml", AS_TRAINED | UNCHECKED, 2, TRAINED, "99c5ce0b703b73ca", [2633.3, 1339.76, 7379.86]),
    ("steady.yaml", AS_TRAINED | OWN_TARGET | CHECKED, 2, "ppo_router", "5a6c9979912c3ee2", [2699.84, 1382.29, 7349.86]),
    ("steady.yaml", AS_TRAINED | OWN_TARGET, 2, "ppo_router", "c1e3e7931df87e05", [2711.95, 1374.26, 7356.19]),
    (f"{TRAINED}/card.yaml", {}, 3, TRAINED, "bc86afb1201228c3", [189.56, 126.16, 27321.09]),
]
CONTINUED_OF_0_16_0 = [("85181d4a21c8fdf8", [1221.21, 589.96, 3466.64]), ("cfc85e003737e15a", [1711.58, 871.49, 6762.77])]
"""The rest of the saved episode, and the next one."""


@pytest.fixture
def data_of_0_16_0(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/448ddd3/data.tar.gz") as archive:
        archive.extractall(filter="data")


@pytest.mark.parametrize(("file", "overrides", "seed", "policy", "digest", "sums"), DIGESTS_OF_0_16_0)
@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_16_0", "former_default_provider")
def test_buyers_with_and_without_the_price_check_play_as_in_0_16_0(file, overrides, seed, policy, digest, sums):
    arguments = {"scenario": file, "market": "terms.yaml", "overrides": overrides}
    episode = Episode(arguments=arguments, seed=seed, policy=policy, others=EXPENSIVE_PEERS if overrides else {})
    assert digest_and_sums(episode) == (digest, pytest.approx(sums, abs=0.05))


@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_16_0")
def test_a_saved_episode_and_the_next_one_have_the_holds_and_handover_of_0_16_0():
    env = wwwserve.market_v4.parallel_env("town.yaml", market="terms.yaml", overrides=OWN_TARGET | CHECKED)
    env.restore(pickle.loads(Path("state.pickle").read_bytes()))
    for digest, sums in CONTINUED_OF_0_16_0:
        assert digest_of_steps(env, drawn_actions(env)) == (digest, pytest.approx(sums, abs=0.05))
        env.reset()


ADVISED = AS_TRAINED | {"env.limits.reserve": "fallback", "env.limits.make_or_buy": False}
DIGESTS_OF_0_17_0 = [
    ("town.yaml", {}, 0, "./ppo_waves", "ddba7b0d1f02f81b", [2653.54, 1327.09, 6749.24]),
    ("town.yaml", ADVISED, 1, "./ppo_waves", "650e1367d02bc3ab", [2911.61, 1407.42, 6183.34]),
    ("./ppo_waves/card.yaml", ADVISED, 2, "./ppo_waves", "c99e2f8e404077a6", [2217.63, 1144.42, 24682.09]),
    (f"{TRAINED}/card.yaml", {}, 3, TRAINED, "1ce68b5a1d75e6a5", [352.43, 199.99, 27312.21]),
]


@pytest.fixture
def data_of_0_17_0(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/3c157f3/data.tar.gz") as archive:
        archive.extractall(filter="data")


@pytest.mark.parametrize(("file", "overrides", "seed", "policy", "digest", "sums"), DIGESTS_OF_0_17_0)
@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_17_0", "former_default_provider")
def test_policies_trained_among_rivals_play_as_in_0_17_0(file, overrides, seed, policy, digest, sums):
    arguments = {"scenario": file, "market": "terms.yaml", "overrides": overrides}
    assert digest_and_sums(Episode(arguments=arguments, seed=seed, policy=policy)) == (digest, pytest.approx(sums, abs=0.05))


@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_17_0")
def test_a_state_saved_by_numpy_continues_as_in_0_17_0():
    env = wwwserve.market_v4.parallel_env("town.yaml", market="terms.yaml", overrides=ADVISED)
    with np.load("saved/state.npz") as state:
        env.restore(dict(state))
    assert digest_of_steps(env, drawn_actions(env)) == ("fa7bdb8389540238", pytest.approx([748.11, 336.74, 2141.3], abs=0.05))


@pytest.mark.parametrize(
    ("name", "algorithm", "steps", "digest", "sums"),
    [
        ("ppo", "stable_baselines3:PPO", 256, "6477e5bb4d4df846", [994.72, 511.86, 6106.34]),
        ("maskable", "sb3_contrib:MaskablePPO", 128, "8aced07e33252749", [787.33, 396.02, 7050.62]),
        ("dqn", "stable_baselines3:DQN", 48, "5b8b287530ae61f8", [786.73, 392.93, 6510.88]),
    ],
)
@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_17_0", "one_table_of_operators")
def test_a_model_saved_by_stable_baselines3_is_exported_and_plays_as_in_0_17_0(name, algorithm, steps, digest, sums):
    model = resolve_name(algorithm).load(f"saved/{name}.zip")
    assert model.num_timesteps == steps
    if name == "ppo":
        batch = wwwserve.Simulation(env=wwwserve.scenario("town.yaml"), market=wwwserve.terms("terms.yaml")).batch(networks=2)
        normalized = VecNormalize.load("saved/ppo_normalize.pkl", wwwserve.MarketVecEnv(batch))
        model.set_env(normalized)  # which compares the spaces
        wwwserve.export(model, "exported", vec_normalize=normalized)
    else:
        wwwserve.export(model, "exported", heads=["commit", "price"])
    policy = wwwserve.load_trained("./exported", sample_seed=None)
    episode = Episode(arguments={"scenario": "town.yaml", "market": "terms.yaml"}, seed=6, policy=policy)
    assert digest_and_sums(episode) == (digest, pytest.approx(sums, abs=0.05))


AS_A_NODE = OWN_TARGET | CHECKED | {"env.size_estimator": True, "env.limits.reserve": "learned", "env.limits.make_or_buy": True}
TOWN = {"scenario": "town.yaml"}
DIGESTS_OF_0_18_0 = [
    ({}, 1, "ppo_node", "fc211e597d464ab6", [3092.15, 1799.88, 24895.4]),
    (TOWN | {"overrides": AS_A_NODE}, 2, "ppo_node", "6baec74427142c55", [2583.64, 1299.79, 6697.89]),
    ({"scenario": "./ppo_node/card.yaml"}, 3, "ppo_node", "5aef61c464338fdd", [5116.19, 2621.0, 28229.88]),
    (TOWN, 4, "runs/entropy/0*/ppo_*", "02cc0d43b7f2789d", [2393.15, 1292.4, 6641.08]),
    (TOWN, 5, "runs/finished/*/response", "617c5e8a1b0b1cea", [2064.33, 1052.23, 6211.1]),
    (TOWN, 6, "runs/stopped/*/continued/response", "abc5f596796a5579", [1537.17, 780.56, 6246.94]),
]


@pytest.fixture
def data_of_0_18_0(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/7118340/data.tar.gz") as archive:
        archive.extractall(filter="data")


@pytest.mark.parametrize(
    ("name", "digest", "sums"),
    [
        ("market-v4", "bcc85f7416852fbf", [124.27, 70.12, 25575.29]),
        ("market-v0", "98a001a3f239c3d0", [3372.0, 1679.75, 40805.71]),
        ("fleet-v0", "28ca39c5bd89f683", [-2892.55, -1443.41, 205114.63]),
    ],
)
def test_an_id_without_arguments_plays_as_in_0_18_0(name, digest, sums):
    env = pettingzoo.make("parallel", f"wwwserve/{name}")
    env.reset(seed=0)
    assert digest_of_steps(env, drawn_actions(env)) == (digest, pytest.approx(sums, abs=0.05))


@pytest.mark.parametrize(("arguments", "seed", "pattern", "digest", "sums"), DIGESTS_OF_0_18_0)
@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_18_0")
def test_the_default_provider_and_its_responses_play_as_in_0_18_0(arguments, seed, pattern, digest, sums):
    [policy] = Path().glob(pattern)
    assert digest_and_sums(Episode(arguments=arguments, seed=seed, policy=f"./{policy}")) == (digest, pytest.approx(sums, abs=0.05))


@pytest.mark.long
@pytest.mark.usefixtures("data_of_0_18_0")
def test_a_saved_state_hands_over_as_in_0_18_0():
    env = wwwserve.market_v4.parallel_env("town.yaml", overrides=AS_TRAINED)
    with np.load("state.npz") as state:
        env.restore(dict(state))
    assert digest_of_steps(env, drawn_actions(env)) == ("22c2387b9936dc5b", pytest.approx([627.29, 279.9, 2154.12], abs=0.05))


def test_every_id_is_pinned() -> None:
    ids = {*gymnasium.registry, *pettingzoo.parallel_registry, *pettingzoo.aec_registry}
    assert {name for name in ids if name.startswith("wwwserve/")} == {name for name, *_ in PINNED if "/" in name}
    hashed = {f"wwwserve/{episode.name}" for episode, *_ in DIGESTS}
    assert {name for name in pettingzoo.parallel_registry if name.startswith("wwwserve/")} == hashed


@pytest.mark.parametrize("game", [game for game in GAMES if game.id], ids=lambda game: game.title)
def test_an_id_makes_the_game_that_its_record_describes(game: Game) -> None:
    made = pettingzoo.make("parallel", f"wwwserve/{game.id}")
    assert made.metadata["name"] == f"wwwserve_{game.id}".replace("-", "_")
    assert made.batch.scenario.providers == wwwserve.scenario(game.scenario).providers


def test_the_newest_id_is_the_market_of_competing_providers() -> None:
    assert "front_door" not in wwwserve.MARKETS[max(wwwserve.MARKETS)]
