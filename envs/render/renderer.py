"""Renders one network of a batch as text, live in a terminal, or as an image."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.mixture import markets_of
from wwwserve.envs.render.snapshot import Earnings, Snapshot
from wwwserve.envs.render.terminal import Display, text
from wwwserve.envs.sim.state import NETWORK_SIM, REQUEST_SIM, STATE
from wwwserve.errors import warn_once
from wwwserve.market.engine_model import ENGINE
from wwwserve.market.observation import AT
from wwwserve.market.provider import PROVIDER
from wwwserve.market.queues import REMOTE, RUNNING

MODES = ("ansi", "human", "rgb_array")
FRAMES_PER_S = 10
MEMORY_S = 120.0
"""Attainment is shown over about the last two minutes."""
LEAST_DUE = 0.05
"""Requests due, faded by age, below which no attainment is shown."""


class Renderer:
    """Draws the first network of a batch; it follows the steps, for values that a single state does not contain.

    mode     "ansi": a table as text; "human": the same, live in the terminal; "rgb_array": (640, 960, 3) uint8
    errors   ValueError for another mode
    """

    def __init__(self, batch: BatchedMarket, mode: str) -> None:
        if mode not in MODES:
            raise ValueError(f"render_mode must be one of {', '.join(MODES)} or None, got {mode!r}")
        self.batch, self.mode = batch, mode
        self._keep = float(np.exp(-batch.scenario.decision_interval_s / MEMORY_S))
        self._due = np.zeros((2, batch.providers))
        self._rewards = np.zeros(batch.providers)
        batch.view_arrays |= {"render_due": self._due, "render_rewards": self._rewards}
        self._live: Display | None = None

    def __getstate__(self) -> dict[str, Any]:
        """Leave the terminal to the original: a copy opens a display of its own."""
        return self.__dict__ | {"_live": None}

    def restart(self) -> None:
        self._due[:] = 0.0
        self._rewards[:] = 0.0

    def note(self) -> None:
        """Record the last step."""
        if self.batch.truncated[0] and self.batch.autoreset:
            self.restart()
            return
        self._due *= self._keep
        self._due += self.batch.reward_parts[0, :, :2].T
        self._rewards += self.batch.rewards[0] + self.batch.latency_penalties[0]

    def show_if_human(self, env: Any) -> None:
        """A user's subclass with its own `render` decides by itself what is shown, and when."""
        if self.mode != "human":
            return
        ours: Any = next(kind for kind in type(env).__mro__ if kind.__module__.startswith("wwwserve.envs."))
        if type(env).render is ours.render:
            self.render()

    def render(self) -> str | NDArray[np.uint8] | None:
        """Render the current state; returns None in mode human, which shows it."""
        scene = self.scene()
        if self.mode == "rgb_array":
            from wwwserve.envs.render.image import draw

            return draw(scene, self.earnings())
        if self.mode == "ansi":
            return text(scene)
        if self._live is None:
            self._live = Display(FRAMES_PER_S)
        self._live.show(scene)
        return None

    def close(self) -> None:
        """Stop the live display; the last table stays in the terminal."""
        if self._live is not None:
            self._live.close()
            self._live = None

    def scene(self) -> Snapshot:
        batch = self.batch
        node, engine = self._rows("node", PROVIDER, batch.providers), self._rows("engine", ENGINE, batch.providers)
        seen = batch.observations[0]
        now_s = float(self._rows("net", NETWORK_SIM, 1)[0]["step"]) * batch.scenario.decision_interval_s
        attained, missed = self._due + self._buyers_due(now_s)
        due = np.append(attained + missed, (attained + missed).sum())
        met = np.append(attained, attained.sum())
        attainment = np.divide(met, due, out=np.full(len(due), np.nan), where=due > LEAST_DUE)
        return Snapshot(
            title=batch.scenario.name,
            now_s=now_s,
            horizon_s=batch.scenario.horizon_s,
            online=node["online"] == 1,
            load=seen[:, AT.work_ahead].copy(),
            kv_usage=seen[:, AT.kv_usage].copy(),
            running=engine["running"],
            waiting=engine["waiting"] + node["queued"],
            delegated_in=node["delegated_in"],
            delegated_out=node["delegated_out"],
            attainment=attainment[:-1],
            market_attainment=float(attainment[-1]),
            credits={name: values[0] for name, values in batch.accounts().items()},
            flows=self._flows(),
            power=node["power"] if batch.terms.elastic else None,
        )

    def earnings(self) -> Earnings:
        batch = self.batch
        present = int(batch.present()[0])
        driver = self._rows("driver", STATE["driver"], present)
        markup = batch.trade()["markup"][0, :present] if batch.terms.payment else None
        return Earnings(driver["profit"], self._rewards[:present].copy(), markup, 3600.0 * driver["dollars_per_s"])

    def _buyers_due(self, now_s: float) -> NDArray[np.float64]:
        """Count paying users as the metrics do: at their seller, or at their origin if turned away, and not if they left."""
        due = np.zeros_like(self._due)
        if not self.batch.scenario.buyers:
            return due
        try:
            rows = self.batch.outcomes(copy=False)
        except ValueError as error:
            warn_once(f"render: attainment leaves out env.buyers, since {error}")
            return due
        age_s = now_s - rows["arrival_s"] - np.minimum(rows["latency_s"], rows["slo_s"])
        counts = (rows["network"] == 0) & (rows["buyer"] == 1) & (rows["executor"] >= 0) & (age_s >= 0.0)
        rows = rows[counts]
        is_missed = rows["price"] == 0.0  # a user pays only for an answer that meets its objectives
        np.add.at(due, (is_missed.astype(int), rows["executor"]), np.exp(-age_s[counts] / MEMORY_S))
        return due

    def _rows(self, table: str, dtype: np.dtype, count: int) -> NDArray[Any]:
        return self.batch.as_array(getattr(self.batch.records, table)[:count], dtype)

    def _flows(self) -> NDArray[np.int64]:
        jobs = self._rows("request", REQUEST_SIM, len(self.batch.records.request) // self.batch.networks)
        jobs = jobs[(jobs["origin"] != jobs["executor"]) & np.isin(jobs["state"], (REMOTE, RUNNING)) & (jobs["executor"] >= 0)]
        flows = np.zeros((self.batch.providers, self.batch.providers), np.int64)
        np.add.at(flows, (jobs["origin"], jobs["executor"]), 1)
        return flows


class Rendered:
    """An environment with a `render_mode`, which may be assigned at any time. A subclass may list further modes in `metadata`."""

    batch: Any
    _renderer: Renderer | None = None
    _render_mode: str | None = None

    @property
    def render_mode(self) -> str | None:
        """None, "ansi", "human" or "rgb_array"."""
        return self._render_mode

    @render_mode.setter
    def render_mode(self, mode: str | None) -> None:
        if mode == self._render_mode:
            return
        is_own = mode not in MODES and mode in getattr(self, "metadata", {}).get("render_modes", ())
        renderer = None if mode is None or is_own else Renderer(markets_of(self.batch)[0], mode)
        if self._renderer is not None:
            self._renderer.close()
        self._renderer, self._render_mode = renderer, mode
