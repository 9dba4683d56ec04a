"""Each environment id keeps its episodes. A change that moves these returns or digests needs a new id.

Episodes under a target are the exception. They open the data of a release, and their figures follow today's limits.
"""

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


ROOT = Path(__file__).parents[2]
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
    (Episode(arguments=TARGET, seed=3, policy=V2), "134f310c124610c3", [5274.96, 2751.33, 27774.58]),
    (Episode(arguments=GAME, seed=4), "72ae18e615336c3e", [220.93, 140.91, 1470.16]),
    (Episode(arguments=GAME, seed=5, policy="run/kept"), "4d6341d150cc8e7b", [189.17, 123.05, 1479.53]),
    (limited("02-reasoning-8-cloud", V2), "b1954343f8326889", [3970.1, 1975.2, 27466.28]),
    (limited("08-two-tiers-3-cloud", None), "f6486b3efdd89c50", [7506.83, 3814.71, 10675.91]),
    (limited("12-reasoning-4-process", V2, SLOW), "2ad836d6bfe7e12a", [2159.67, 1036.13, 13566.18]),
    (limited("10-chat-4-container", "constant:4-2-0-2", UNNOTICED), "d47957182bdab29a", [939.17, 518.35, 13325.78]),
    (limited("10-chat-4-container", V2, SLOW), "14eecb75ff37dee7", [23711.97, 11614.92, 13004.65]),
    (limited("00-chat-3-process", None, REJECTING), "89f63d3c801b83ef", [23411.43, 11386.3, 9378.03]),
    (limited("14-agents-8-cloud", V2), "b71d707754aaa572", [1637.43, 834.34, 23375.83]),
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
    ("days.yaml", {}, 0, V3, "302e509aefb9947c", [3564.38, 1822.44, 20356.39]),
    ("days.yaml", {"limits.reserve": "formula"}, 0, V3, "edd841a911b9b396", [3564.38, 1822.44, 20364.29]),
    # the next four differ from 0.8.0, which scaled their demand by the peak of a test day
    ("days.yaml", CLIENTS, 1, None, "2bc739702cb20c6d", [-211.16, -88.39, 17806.28]),
    ("days.yaml", OWN_RESERVE, 2, "provider_run/kept", "1e9820355c7a590e", [483.01, 248.39, 16000.38]),
    ("days.yaml", OWN_COUNTS, 3, None, "1d6c79e21783de1d", [-42.95, -46.24, 21704.44]),
    ("csv_run/config.yaml", {"recorded.split": "test"}, 4, "csv_run/kept", "ff5ac7327b2a14ec", [700.91, 357.73, 7499.05]),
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
    ("days.yaml", {"recorded.source": "azure2024_conv"} | FALLBACK, 3, V4, "fd2f3f0f4996fc5f", [1063.1, 569.24, 18291.35]),
    ("days.yaml", ANY_HOUR, 4, None, "3cf5b0ab79f75eaa", [-509.32, -261.36, 18374.28]),
    ("days.yaml", PROMETHEUS | MIXED_LIMITS, 5, V4, "be10411d797f3328", [1671.42, 733.82, 20535.66]),
    (FINETUNED, {"recorded.split": "train"}, 6, "finetune_run/kept", "856b42468402ccb1", [671.85, 332.9, 4643.8]),
    (FINETUNED, TRAINED_RESERVE, 7, V4, "a6815c8478df73cd", [635.4, 334.77, 4578.13]),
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
    ("waves.yaml", MAKE_OR_BUY, 0, None, "2dfba97fdabb017e", [3176.01, 1575.11, 26139.09]),
    ("waves.yaml", MAKE_OR_BUY, 1, RELEASING, "8e0d3c3d9654f01d", [1844.41, 928.4, 26076.06]),
    ("waves.yaml", MAKE_OR_BUY | {"env.limits.reserve": "learned"}, 2, RELEASING, "0454cc7197f03897", [1907.6, 1018.55, 25844.54]),
    ("runs/auto/9e3db2a7993e/config.yaml", {}, 3, RELEASING, "ce48501eee42156b", [719.0, 367.15, 1195.36]),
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
    ("waves.yaml", ADVISED_LIMITS, 1, "ppo_router", {}, "1bf00431521dd2dc", [2493.8, 1288.24, 25096.95]),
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
    ("waves.yaml", WITHOUT_LIMIT, 1, "ppo_router+formula", "30ce0b1682e0306e", [2718.26, 1391.76, 25071.94]),
    ("shop.yaml", ADVISED_LIMITS, 2, "./kept", "dc6c90fce97f58b7", [702.09, 367.61, 646.11]),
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
    ("waves.yaml", "terms.yaml", AS_TRAINED, 0, "ppo_router", "dbe44e183b64df4d", [4033.12, 2011.96, 26299.96]),
    ("shop.yaml", "terms.yaml", AS_TRAINED, 1, "ppo_router", "226d2d5cb6172e94", [2694.33, 1325.25, 5830.58]),
    ("shop.yaml", "terms.yaml", OWN_LIMITS, 2, "ppo_router+formula", "609642cc92437fab", [2056.92, 1020.13, 6288.72]),
    ("kept/card.yaml", "node/trained_terms.yaml", {}, 3, "./kept", "debf87ba1ed09554", [1916.24, 946.41, 6733.18]),
    ("steady.yaml", "node/trained_terms.yaml", WITHOUT_PRICE_CHECK, 4, "./kept", "a2b48b687f17465d", [3090.74, 1552.43, 7013.55]),
    ("small.yaml", "terms.yaml", {}, 5, "./kept", "8b024bdb4f2afa9b", [-73.94, -29.05, 284.92]),
    ("former.yaml", "terms.yaml", {}, 6, "./kept", "2bdabf5a0edbc052", [-65.55, -23.47, 274.29]),
]


@pytest.fixture
def former_default_provider(monkeypatch):
    """New episodes hand over to today's. With that of their release, they are as they were."""
    monkeypatch.setattr("wwwserve.agents.policies.handover.default_provider", lambda _: "ppo_provider_v4")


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
    ("town.yaml", WITHOUT_PRICE_CHECK, 3, "./lifted", EXPENSIVE_PEERS, "06f48335b7069d49", [2169.95, 1171.4, 7302.0]),
    ("town.yaml", AS_TRAINED, 3, "./sweep/0_/limited", EXPENSIVE_PEERS, "438f203e4dce8b75", [1720.08, 857.11, 7235.35]),
    ("steady.yaml", WITHOUT_PRICE_CHECK, 6, "./lifted", EXPENSIVE_PEERS, "7293764ac2de288e", [2621.6, 1309.54, 7171.27]),
    ("town.yaml", ADVISED_MAKE_OR_BUY, 4, "./lifted", EXPENSIVE_PEERS, "d611717ce07ce483", [2704.57, 1513.85, 7289.51]),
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
    assert digest_of_steps(env, drawn_actions(env)) == ("dd39c9332735ca68", pytest.approx([2031.65, 975.23, 3732.7], abs=0.05))


OWN_TARGET = TARGET["overrides"]
CHECKED, UNCHECKED = ({"env.limits.check_prices": check} for check in (True, False))
TRAINED = "./runs/auto/e48706db5f3a/ppo_wwwserve"
DIGESTS_OF_0_16_0 = [
    ("town.yaml", OWN_TARGET | CHECKED, 0, "ppo_provider_v4", "f18dc724088c3c47", [2374.25, 1214.18, 7097.79]),
    ("town.yaml", OWN_TARGET | UNCHECKED, 0, "ppo_provider_v4", "30d0b60b12d7ba90", [2398.19, 1235.03, 7083.7]),
    ("town.yaml", OWN_TARGET, 0, "ppo_provider_v4", "30d0b60b12d7ba90", [2398.19, 1235.03, 7083.7]),
    ("steady.yaml", AS_TRAINED, 2, TRAINED, "464dbfcc668d5330", [2601.97, 1329.56, 7305.32]),
    ("steady.yaml", AS_TRAINED | UNCHECKED, 2, TRAINED, "5c573b1eea37dc00", [2632.27, 1341.18, 7363.24]),
    ("steady.yaml", AS_TRAINED | OWN_TARGET | CHECKED, 2, "ppo_router", "e28408d42a737aa6", [2585.37, 1314.39, 7288.41]),
    ("steady.yaml", AS_TRAINED | OWN_TARGET, 2, "ppo_router", "693b26361f1015af", [2697.0, 1383.66, 7355.56]),
    (f"{TRAINED}/card.yaml", {}, 3, TRAINED, "bc86afb1201228c3", [189.56, 126.16, 27321.09]),
]
CONTINUED_OF_0_16_0 = [("da768c71f8d9deda", [1241.54, 599.48, 3478.84]), ("a056dcedf3c72cde", [1734.26, 884.83, 6743.49])]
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
    ("town.yaml", ADVISED, 1, "./ppo_waves", "cf5ea8dbc7a475b7", [2995.73, 1478.26, 6177.72]),
    ("./ppo_waves/card.yaml", ADVISED, 2, "./ppo_waves", "5dced16f58f6e7d2", [2250.8, 1175.38, 24673.69]),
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
    assert digest_of_steps(env, drawn_actions(env)) == ("63b725daba66d2d9", pytest.approx([665.91, 308.33, 2149.22], abs=0.05))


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
TOWN_AS_A_NODE = TOWN | {"overrides": AS_A_NODE}
DIGESTS_OF_0_18_0 = [
    pytest.param({}, 1, "ppo_node", "fc211e597d464ab6", [3092.15, 1799.88, 24895.4], marks=pytest.mark.slow),
    pytest.param(TOWN_AS_A_NODE, 2, "ppo_node", "3da9266126cfc779", [2600.4, 1297.45, 6619.3], marks=pytest.mark.slow),
    ({"scenario": "./ppo_node/card.yaml"}, 3, "ppo_node", "644c578823441973", [5248.19, 2687.31, 28121.23]),
    (TOWN, 4, "runs/entropy/0*/ppo_*", "02cc0d43b7f2789d", [2393.15, 1292.4, 6641.08]),
    (TOWN, 5, "runs/finished/*/response", "617c5e8a1b0b1cea", [2064.33, 1052.23, 6211.1]),
    pytest.param(
        TOWN, 6, "runs/stopped/*/continued/response", "abc5f596796a5579", [1537.17, 780.56, 6246.94], marks=pytest.mark.slow
    ),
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
    assert digest_of_steps(env, drawn_actions(env)) == ("c9d6a010b5829be4", pytest.approx([632.81, 274.05, 2136.07], abs=0.05))


def town_on(profile):
    group = {"profiles": [profile], "cost_per_hour": 1.5, "start_s": [40, 40]}
    return TOWN | {"overrides": {f"env.providers.0.{key}": value for key, value in group.items()}}


SEARCH = "./runs/search/ppo_node-1"
DIGESTS_OF_0_19_0 = [
    ({}, 1, "./ppo_node", "c4fb1593ff3a203d", [2685.86, 1494.48, 24569.35]),
    (TOWN_AS_A_NODE, 2, "./ppo_node", "0c08f6a0f0a8e511", [2606.91, 1320.18, 6780.31]),
    (TOWN, 3, f"{SEARCH}/constant/response", "2fadaa6696026aa6", [1648.62, 841.16, 6967.19]),
    (TOWN, 4, f"{SEARCH}/rule/response", "d65ca8a2837a1ee8", [3333.83, 1775.9, 7454.58]),
    pytest.param(TOWN, 5, f"{SEARCH}/ppo/response", "84b4bf04b6725474", [1147.18, 636.27, 6060.04], marks=pytest.mark.slow),
    (TOWN, 6, f"{SEARCH}/best", "1b83373be863d4e1", [1599.12, 805.8, 6320.95]),
    ({"scenario": f"{SEARCH}/best/card.yaml"}, 7, f"{SEARCH}/best", "816810dfd47e4cf3", [1557.55, 788.16, 6097.69]),
    (town_on("desk/engine_profile.yaml"), 8, "./ppo_node", "3be44faa4068510a", [3821.48, 1829.53, 6606.34]),
    (town_on("my_gpu.yaml"), 9, "./ppo_node", "20f11ff54ff3d44c", [1338.88, 734.22, 6417.36]),
]


@pytest.mark.parametrize(("arguments", "seed", "policy", "digest", "sums"), DIGESTS_OF_0_19_0)
@pytest.mark.long
def test_saved_responses_and_measured_profiles_play_as_in_0_19_0(arguments, seed, policy, digest, sums, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(ROOT / "tests/released/d1f20ed/data.tar.gz") as archive:
        archive.extractall(filter="data")
    assert digest_and_sums(Episode(arguments=arguments, seed=seed, policy=policy)) == (digest, pytest.approx(sums, abs=0.05))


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
