"""Warns once of each policy that a command plays far outside its training, also if the command's jobs run in other processes."""

import json
import logging
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from wwwserve.agents.jobs import Job
from wwwserve.agents.policies.input_drift import InputDrift, drift_warning
from wwwserve.agents.policies.interface import card_of
from wwwserve.agents.policies.policy_warnings import LOGGER
from wwwserve.atomic_io import write_whole
from wwwserve.errors import warn_once

if TYPE_CHECKING:
    from wwwserve.agents.policies.policy import LoadedPolicy
    from wwwserve.envs.batch import BatchedMarket

_MIN_SHARE = 0.2
"""Share of a provider's time, over the episodes of a batch, in which its node would warn."""
_MIN_EPISODE_S = 1800.0
"""Time runs faster for shorter episodes, which would end before a node warns."""
_SETTINGS_LOGGER = logging.getLogger("wwwserve.conf")
"""That of `warn_once`."""


class DriftCheck:
    """Collects the inputs of each policy that stay far outside the ranges on its card, over all batches that it watches."""

    def __init__(self) -> None:
        self._outliers: dict[str, dict[str, str]] = defaultdict(dict)
        self._warned: set[str] = set()

    def watch(
        self, batch: "BatchedMarket", policy: "LoadedPolicy", callback: Callable[..., None] | None = None, steps: int | None = None
    ) -> Callable[..., None]:
        """Return the function to call after each step. It passes its arguments on to `callback`.

        steps   that are watched; None = those of one episode
        """
        watches = [_Watch(batch, *party) for party in _parties_with_ranges(policy, batch.providers)]
        last_step = steps or batch.steps_per_episode

        def record(*arguments: Any) -> None:
            if callback:
                callback(*arguments)
            for watch in watches:
                if watch.steps < last_step:
                    watch.record()
                    if watch.steps == last_step:
                        self._outliers[watch.name] |= watch.outliers()

        return record

    def warn(self) -> None:
        """Warn of the policies that it has not warned of before."""
        for policy, outliers in self._outliers.items():
            if outliers and policy not in self._warned:
                self._warned.add(policy)
                LOGGER.warning("warning: %s", drift_warning(policy, outliers), extra={"policy": policy})


def _parties_with_ranges(policy: "LoadedPolicy", providers: int) -> list[tuple[str, dict[str, Any], list[int]]]:
    """List the name, card and providers of each policy in a mix whose card has ranges."""
    parties: dict[tuple[str, int], tuple[str, dict[str, Any], list[int]]] = {}
    for provider in range(providers):
        party = policy.of_provider(provider)
        card = card_of(party.policy)
        match card:
            case {"observation": {"ranges": dict()}}:
                parties.setdefault((party.name, id(card)), (party.name, card, []))[2].append(provider)
    return list(parties.values())


class _Watch:
    """Follows the providers of one policy through the episodes of a batch."""

    def __init__(self, batch: "BatchedMarket", name: str, card: dict[str, Any], providers: list[int]) -> None:
        self.name = name
        self.steps = 0
        self._batch = batch
        self._providers = providers
        self._drift = InputDrift(card, batch.networks * len(providers), batch.observations.shape[-1])
        self._span_s = max(batch.scenario.decision_interval_s, _MIN_EPISODE_S / batch.steps_per_episode)
        self._steps_outside = np.zeros((batch.networks, len(providers), len(self._drift.names)))

    def record(self) -> None:
        rows = self._batch.observations[:, self._providers].reshape(-1, self._drift.observation_size)
        self._drift.record(rows, self._span_s)
        self._steps_outside += self._drift.is_outside.reshape(self._steps_outside.shape)
        self.steps += 1

    def outliers(self) -> dict[str, str]:
        is_frequent = (self._steps_outside > 0) & (self._steps_outside.mean(axis=0) >= _MIN_SHARE * self.steps)
        return self._drift.outliers(is_frequent.reshape(self._drift.is_outside.shape))


@contextmanager
def warning_once(jobs: Iterable[Job]) -> Iterator[list[Job]]:
    """Yield the jobs with their warnings held back, and give each warning once at the end."""
    with tempfile.TemporaryDirectory() as folder:
        held = {Path(folder, f"{index}.json"): job for index, job in enumerate(jobs)}
        try:
            yield [replace(job, work=partial(_hold_warnings, job.work, file)) for file, job in held.items()]
        finally:
            warnings: dict[str, tuple[str, str]] = {}
            for file in filter(Path.exists, held):
                for subject, warning in json.loads(file.read_bytes()).items():
                    warnings.setdefault(subject, warning)
            for logger, text in warnings.values():
                (LOGGER.warning if logger == LOGGER.name else warn_once)(text)


def _hold_warnings(work: Callable[[Path], None], file: Path, path: Path) -> None:
    """Do a job, and write its warnings to `file` by subject: a policy's outliers differ from job to job."""
    warnings: dict[str, tuple[str, str]] = {}

    def hold(record: logging.LogRecord) -> bool:
        warnings[getattr(record, "policy", record.getMessage())] = record.name, record.getMessage()
        return False

    for logger in LOGGER, _SETTINGS_LOGGER:
        logger.addFilter(hold)
    try:
        work(path)
    finally:
        for logger in LOGGER, _SETTINGS_LOGGER:
            logger.removeFilter(hold)
        if warnings:
            write_whole(file, json.dumps(warnings).encode())
