"""What the studies in the simulator share: their markets, and the caches from which they continue."""

import json
import shlex
import sys
from collections.abc import Callable, Sequence
from functools import reduce
from pathlib import Path
from typing import Any

from wwwserve.agents.fingerprint import TRAINING_SOURCES, fingerprint
from wwwserve.agents.git_info import source
from wwwserve.atomic_io import write_results, write_whole
from wwwserve.conf import YAML, ConfigError
from wwwserve.envs.config_files import Simulation, scenario, terms, with_overrides
from wwwserve.envs.scenario import Scenario
from wwwserve.market.autoscaler.demand import TARGET_ATTAINMENT

HERE = Path(__file__).parent
FLEET_SCENARIOS = HERE / "fleets" / "scenarios"
DRAWN_MARKETS = HERE / "markets" / "drawn"
DAYS = sorted(HERE.glob("reserve/days/*.yaml"))
LIGHT_DAYS = [DAYS[index] for index in (1, 9, 10, 12, 13)]
"""One market of each kind of traffic, among those with few requests."""
FIRST_SEED = 2_000_000
"""Of the studies under a trading node's limits."""
TARGET, RESERVE = "env.limits.target_attainment", "env.limits.reserve"
UNCAPPED = {"market.standby": 0}
"""For studies of peers that overcharge: under that term, only a modified node asks a markup above 2."""


def read_scenarios(places: list[str]) -> dict[str, Scenario]:
    """Read and check the scenarios of folders, files and names."""
    scenarios = {}
    for place in places:
        is_folder = Path(place).is_dir()
        files = sorted(str(path) for path in Path(place).iterdir() if path.name.lower().endswith(YAML)) if is_folder else [place]
        if not files:
            raise ConfigError(f"{place}: holds no YAML file; name a folder of scenarios, such as benchmarks/fleets/scenarios")
        for file in files:
            name = file if Path(file).stem in scenarios else Path(file).stem
            try:
                scenarios[name] = Simulation(env=scenario(file), market=terms("elastic")).env
            except ValueError as error:
                raise ConfigError(str(error) if isinstance(error, ConfigError) else f"{file}: {error}") from None
    return scenarios


def simulation_of(env: Scenario, settings: dict[str, Any]) -> Simulation:
    env, market = with_overrides(env, terms("open"), {TARGET: TARGET_ATTAINMENT} | settings)
    return Simulation(env=env, market=market)


def provenance(program: str, arguments: Sequence[str]) -> dict[str, Any]:
    return {"command": shlex.join([*program.split(), *arguments]), **source()._asdict()}


def cached(stem: Path, inputs: Sequence[object], compute: Callable[[], dict[str, Any]]) -> Any:
    """Keep a result in a file that is named by its fingerprint; `inputs` name the study's code as package.module:name."""
    path = stem.with_name(f"{stem.name}-{fingerprint(*inputs, sources=TRAINING_SOURCES)}.json")
    if not path.exists():
        write_results(path, {**source()._asdict(), "result": compute()})
        print(f"done: {stem}", file=sys.stderr)
    return json.loads(path.read_bytes())["result"]


class ResultFile:
    """Nested rows in one JSON file. `origins` has each row's fingerprint and commit; older rows have the file's commit."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._source = source()._asdict()
        self._stored = json.loads(path.read_bytes()) if path and path.exists() else dict(self._source)
        self.current: dict[str, Any] = {}  # only the rows that `update` has checked

    def update(self, keys: Sequence[str], inputs: Sequence[object], compute: Callable[[], object]) -> None:
        """Compute the row at `keys`, unless the file has it with the same fingerprint; `inputs` are as for `cached`."""
        *parents, name = keys
        stored, current = (reduce(lambda rows, key: rows.setdefault(key, {}), parents, top) for top in (self._stored, self.current))
        origin = self._stored.setdefault("origins", {}).setdefault("/".join(keys), {})
        wanted = fingerprint(*inputs)
        if name not in stored or origin.get("fingerprint") != wanted:
            stored[name] = compute()
            origin.update(self._source, fingerprint=wanted)
            if self._path:
                write_whole(self._path, f"{json.dumps(self._stored)}\n".encode())
        current[name] = stored[name]
