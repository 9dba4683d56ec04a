"""The findings of a check's first episode: what the policy cost and attained, beside the simulator's interval."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from live_bridge.scheduler.engines import POLICY
from live_bridge.tools.check import fine_tuning
from live_bridge.tools.check.planning import forecast_notes
from live_bridge.tools.check.steps import MAX_DRIFT, REPLAYS, disturbances, isolations
from live_bridge.tools.check.summary import MAX_ERRORS

METRICS = {
    "gpu_cost": ("cost", "cost (% of always on)", 100, ".1f"),
    "slo_attainment": ("attainment", "attainment (%)", 100, ".2f"),
    "latency_s_mean": ("latency", "mean latency (s)", 1, ".2f"),
}
"""Name, heading, factor and format of each."""
MAX_LATENCY_ERROR = 0.1
"""As in `compare` under a medium load."""
MAX_CAPACITY_ERROR = 0.1
MIN_POLICY_SHARE = 0.9
"""Of the starts and releases."""
MAX_OVERRIDDEN = 0.5
"""Of the decisions. After a few misses, which the replays may not have, limits choose the tiers and the price for a while."""
SIGNS = {"serving": "#", "draining": "-", "stopping": "-", "starting": "+", "released": "."}
COLUMNS = 60
NO_VERDICT = "One episode is no verdict."


@dataclass(frozen=True)
class FirstReport:
    command: str
    engines: list[str]
    costs_per_hour: list[float]
    notes: list[str]  # on the set-up
    is_paced: bool
    calibration: dict[str, Any]
    fine_tuning: dict[str, Any] | None
    episode_s: float
    forecast: dict[str, Any]
    run: dict[str, Any]
    shares_device: bool = False

    @property
    def flaws(self) -> list[str]:
        """What keeps the episode from showing a saving."""
        run = self.run
        flaws = [str(one) for one in isolations(run) if not one.holds]
        if abs(run["drift"]) > MAX_DRIFT:
            flaws.append(
                f"An engine's decode step took {abs(run['drift']):.0%} {'more' if run['drift'] > 0 else 'less'} time than in its "
                f"calibration. If that lasts, delete {self.calibration['folder']} in --out to calibrate again."
            )
        if texts := disturbances(run):
            flaws.append(f"The episode was disturbed: {', and '.join(texts)}. The same command runs it again.")
        if self.deviations:
            flaws.append("The nodes did not follow the policy.")
        if run["audit_error"]:
            flaws.append(f"The ledger's audit failed: {run['audit_error']}")
        return flaws

    @property
    def shows_gain(self) -> bool:
        return not self.flaws and self.is_run_by_policy and (self.run["min_gain"] or 0.0) > 0.0

    @property
    def headline(self) -> str:
        real, min_gain = self.run["real"], self.run["min_gain"]
        where = f"In {self.episode_s:g} s on {len(self.engines)} {'engines of paced vLLM' if self.is_paced else 'real engines'}"
        text = (
            f"{where}, the nodes of {self.run['policy']} attained {real['slo_attainment']:.2%} of {self.run['requests']:,} requests"
        )
        if self.flaws:
            return " ".join(["No saving is shown.", *self.flaws, f"{text}."])
        if min_gain is None:
            return f"{text}. In this market, engines cost nothing."
        text += f", at {real['gpu_cost']:.0%} of the cost of always on."
        if min_gain <= 0.0:
            return f"No gain is shown. {text} The saved rent less the cost of the misses is {min_gain:+z,.0f} in welfare."
        text += f" Even if always on missed nothing, the saved rent less the cost of the misses is {min_gain:+,.0f} in welfare."
        if self.shares_device:
            text += " Each share of the device counts as a smaller one that is rented by itself."
        return text if self.is_run_by_policy else f"No gain of the policy is shown, since others decided too often. {text}"

    def excess(self, metric: str) -> float:
        """Return how far the measured value lies outside the simulator's interval; 0 inside."""
        low, high = self.run["intervals"][metric]
        value: float = self.run["real"][metric]
        return 0.0 if low - 1e-9 <= value <= high + 1e-9 else value - min(max(value, low), high)

    @property
    def mispredictions(self) -> list[str]:
        """The metrics outside the interval by more than `compare` allows."""
        bounds = {metric: points / 100 for metric, points in MAX_ERRORS.items()}
        bounds["latency_s_mean"] = MAX_LATENCY_ERROR * self.run["simulated"]["latency_s_mean"]
        return [metric for metric in METRICS if abs(self.excess(metric)) > bounds[metric]]

    @property
    def prediction(self) -> str:
        outside = [self._excess_text(metric) for metric in METRICS if self.excess(metric)]
        if not outside:
            return "Yes: cost, attainment and latency lie within its intervals."
        if self.mispredictions:
            return f"No: {'; '.join(outside)}."
        return f"Nearly: {'; '.join(outside)}. That is within the bounds of `compare`."

    def _excess_text(self, metric: str) -> str:
        name, _, factor, form = METRICS[metric]
        excess = factor * self.excess(metric)
        return (
            f"{name} lies {abs(excess):{form}} {'s' if factor == 1 else 'points'} {'above' if excess > 0 else 'below'} its interval"
        )

    @property
    def deviations(self) -> list[str]:
        """Signs that the nodes did something else than the policy does in the simulator."""
        run, signs = self.run, []
        has_misses = run["real"]["slo_attainment"] < 1.0
        if (share := run["other_actions"]) > (MAX_OVERRIDDEN if has_misses else 0.0):
            cause = " (safety limits override a policy after misses)" if has_misses else ""
            signs.append(f"at least {share:.0%} of their decisions differ from the policy's in the simulator{cause}")
        if not run["releases_by"] and run["intervals"]["gpu_cost"][1] < 1.0 - 1e-6:
            signs.append("they released no engine, whereas every simulated replay does")
        if run["fallbacks"]:
            signs.append(f"the paper's rules took {run['fallbacks']} decisions")
        return signs

    @property
    def policy_share(self) -> float | None:
        """Of the starts and releases; None without any."""
        changes = self.run["changes"]
        return sum(decider.startswith(POLICY) for *_, decider in changes) / len(changes) if changes else None

    @property
    def is_run_by_policy(self) -> bool:
        return not self.deviations and (self.policy_share or 0.0) >= MIN_POLICY_SHARE

    @property
    def attribution(self) -> str:
        if self.deviations:
            return f"No, the nodes did not follow the policy: {'; '.join(self.deviations)}."
        if self.policy_share is None:
            return "No engine was started or released."
        count = len(self.run["changes"])
        text = f"the policy decided {round(self.policy_share * count)} of {count} starts and releases."
        return f"Yes: {text}" if self.is_run_by_policy else f"Only in part: {text}"

    def findings(self) -> Iterator[str]:
        yield f"Intervals are the ranges of {REPLAYS} simulated replays of the same requests, which hold 95% of further ones."
        error = max((one.get("capacity", 0.0) for one in self.calibration.get("errors", ())), key=abs, default=0.0)
        if abs(error) > MAX_CAPACITY_ERROR:
            yield (
                f"The calibration is {error:+.0%} off an engine's measured capacity, and so is the demand that it has sized. "
                f"If the host was busy, delete {self.calibration['folder']} in --out to calibrate again."
            )
        for reason, count in self.run["failures"].items():
            yield f"Failed {count} times: {reason}"
        yield from (str(one) for one in isolations(self.run) if one.holds)
        yield from forecast_notes(self.forecast)

    def training_notes(self) -> list[str]:
        return [*fine_tuning.notes(self.fine_tuning)] if self.fine_tuning else []

    def table(self) -> list[list[str]]:
        rows = [["", "paced" if self.is_paced else "measured", "simulated", "95% interval"]]
        for metric, (_, heading, factor, form) in METRICS.items():
            values = self.run["real"][metric], self.run["simulated"][metric], *self.run["intervals"][metric]
            real, simulated, low, high = (format(factor * value, form) for value in values)
            rows.append([heading, real, simulated, f"{low} to {high}"])
        return rows

    def changes_table(self) -> list[list[str]]:
        rows = ([decider, kind, str(engine), f"{time_s:.0f}"] for time_s, engine, kind, decider in self.run["changes"])
        return [["decided by", "change", "engine", "at (s)"], *rows]

    def minutes_table(self) -> list[list[str]]:
        minutes = self.run["minutes"]
        return [
            ["step", "minutes"],
            *([name, f"{value:.1f}"] for name, value in (minutes | {"total": sum(minutes.values())}).items()),
        ]

    def spans(self, engine: int) -> list[tuple[float, float, str]]:
        """Return the beginning, the end and the state of each span of an engine's time."""
        own = [(time_s, state) for time_s, number, state in self.run["states"] if number == engine]
        ends_s = [*(time_s for time_s, _ in own[1:]), self.episode_s]
        return [(time_s, end_s, state) for (time_s, state), end_s in zip(own, ends_s, strict=False)]

    def timeline(self) -> Iterator[str]:
        """Draw the engines over time as text."""
        times_s = [(column + 0.5) * self.episode_s / COLUMNS for column in range(COLUMNS)]
        for engine in range(len(self.engines)):
            signs = (
                SIGNS.get(state, "!") for begin_s, end_s, state in self.spans(engine) for at in times_s if begin_s <= at < end_s
            )
            yield f"engine {engine:<2} {''.join(signs)}"
        yield f"From 0 to {self.episode_s:g} s: # serving, - draining, . released, + starting, ! down"
