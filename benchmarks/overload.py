"""Goodput of four simulated engines in an overload: behind least requests, with its best fixed cap, and behind a node.

An episode has three equal phases. Further users join for the second, whose last two thirds are measured.
"""

from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from matplotlib.figure import Figure

from benchmarks.measure import command_line, report
from wwwserve.agents.evaluation.episodes import make_batch, play_episodes
from wwwserve.agents.evaluation.plots import BLUE, INK, RED, draw_figure
from wwwserve.agents.evaluation.statistics import margin_of_error
from wwwserve.agents.policies.policy import load
from wwwserve.envs.config_files import Simulation, scenario, terms, with_overrides
from wwwserve.market.deadlines import meets_token_objectives

ENGINES = 4
NORMAL_LOAD = 0.6
LOADS = 0.6, 0.8, 1.0, 1.3, 1.6, 2.0
CAPS = 3, 4, 6, 8, 12, 16, 24, 32, 48, 64, 96, 128, 160, 192, 256
TUNING_SEED, SEED = 3_000_000, 3_100_000
RECOVERY_S = 60.0
COLORS = {"engines alone": INK, "best fixed cap": BLUE, "node": RED}

CHAT = {"lengths": "chat", "slo_s": 90, "ttft_s": 4, "tpot_s": 0.1, "max_tokens": 1024, "service_tier": "default"}
SUMMARY = {"lengths": "summary", "slo_s": 120, "max_tokens": 1024, "service_tier": "flex"}
SESSIONS = {"turns": 69, "pause_s": 18, "pause_sigma": 1.54, "new_tokens": 705, "new_tokens_sigma": 1.37, "max_context": 131072}
AGENT = {"lengths": "agent", "slo_s": 600, "ttft_s": 30, "max_tokens": 4096, "service_tier": "default", "sessions": SESSIONS}


class Traffic(NamedTuple):
    workloads: dict[str, dict[str, Any]]
    profile: str
    capacity: float  # arrivals per s and engine near which the engines alone have their peak goodput
    phase_s: int
    router: str = "least_requests"


TRAFFIC = {
    "chats": Traffic({"chat": CHAT}, "a100_qwen3_8b", 7.4, 300),
    "summaries": Traffic({"summary": SUMMARY}, "l40s_llama31_8b", 2.5, 900),
    "coding agents": Traffic({"agent": AGENT}, "h100_qwen3_8b", 0.007, 3600, "cache_aware"),
    "changing lengths": Traffic({"chat": CHAT, "long": CHAT | {"lengths": "summary"}}, "a100_qwen3_8b", 4.4, 900),
}


def simulation(traffic: Traffic, offered: float, settings: dict[str, Any]) -> Simulation:
    horizon_s = 3 * traffic.phase_s

    def group(count: int, share: float) -> dict[str, Any]:
        rate = share * traffic.capacity * ENGINES / count
        return {
            "count": count,
            "profiles": [traffic.profile],
            "regions": ["lab"],
            "workloads": [*traffic.workloads],
            "demand": {"unit": "requests_per_s", "schedule": [[horizon_s, rate, rate]]},
        }

    visitors = {"endowment": {"engine": 0}, "availability": {"join_s": traffic.phase_s, "leave_s": 2 * traffic.phase_s}}
    values = {
        "horizon_s": horizon_s,
        "arrivals_until_s": horizon_s,
        "mix_s": 150,
        "wave": None,
        "min_providers": None,
        "workloads": traffic.workloads,
        "providers": [group(ENGINES, NORMAL_LOAD), group(1, offered - NORMAL_LOAD) | visitors],
    }
    overrides = {f"env.{key}": value for key, value in (values | settings).items()}
    env, market = with_overrides(scenario("waves-chat"), terms("elastic"), overrides)
    return Simulation(env=env, market=market)


def play(traffic: Traffic, offered: float, policy: str, settings: dict[str, Any], seed: int, episodes: int) -> dict[str, float]:
    player = load(policy)
    market = make_batch(simulation(traffic, offered, settings), player, seed, range(episodes), record=True)
    play_episodes(market, player)
    rows = market.outcomes()
    market.close()
    in_time = meets_token_objectives(*(rows[key] for key in ("ttft_s", "latency_s", "output_tokens", "ttft_slo_s", "tpot_slo_s")))
    in_time &= rows["latency_s"] <= rows["slo_s"]
    # the visitors' last requests are left out: a router's answers to them are lost when they leave
    begin_s, end_s = 4 * traffic.phase_s / 3, 1.85 * traffic.phase_s
    during = (rows["arrival_s"] >= begin_s) & (rows["arrival_s"] < end_s)
    since_s = rows["arrival_s"] - 2 * traffic.phase_s
    goodput = np.bincount(rows["network"], in_time & during) / (end_s - begin_s)
    return {
        "offered": float(during.sum() / (episodes * (end_s - begin_s))),
        "goodput": float(goodput.mean()),
        "error": margin_of_error(goodput),
        "afterwards": float(in_time[(since_s >= RECOVERY_S) & (since_s < 2 * RECOVERY_S)].mean()),
    }


def measure(traffic: Traffic, episodes: int) -> dict[str, Any]:
    def goodput_with(cap: int) -> float:
        return sum(play(traffic, one, traffic.router, {"max_in_flight": cap}, TUNING_SEED, 2)["goodput"] for one in (1.3, 2.0))

    cap = max(CAPS, key=goodput_with)
    contenders: dict[str, tuple[str, dict[str, Any]]] = {
        "engines alone": (traffic.router, {}),
        "best fixed cap": (traffic.router, {"max_in_flight": cap}),
        "node": ("always_on", {"front_door": {}, "limits": {"admission": True}}),
    }
    return {"cap": cap} | {name: [play(traffic, one, *how, SEED, episodes) for one in LOADS] for name, how in contenders.items()}


def paint(results: dict[str, Any], figure: Figure) -> None:
    for axes, (title, result) in zip(figure.subplots(1, len(results)), results.items(), strict=True):
        for name, color in COLORS.items():
            offered, goodput, error = ([point[key] for point in result[name]] for key in ("offered", "goodput", "error"))
            axes.errorbar(offered, goodput, error, color=color, marker="o", markersize=3, label=name)
        axes.set(title=f"{title} (cap {result['cap']})", xlabel="offered requests per s", ylim=(0, None))
    figure.axes[0].set_ylabel("requests in time per s")
    figure.axes[0].legend(frameon=False, fontsize=8)


def main() -> None:
    parser = command_line("overload", __doc__, "2 episodes instead of 8")
    parser.add_argument("--plot", type=Path, help="PNG file for goodput over offered load")
    args = parser.parse_args()
    results = {title: measure(traffic, 2 if args.quick else 8) for title, traffic in TRAFFIC.items()}
    if args.plot:
        draw_figure(args.plot, partial(paint, results), (12.0, 3.2))
    report("overload", results, args.json)


if __name__ == "__main__":
    main()
