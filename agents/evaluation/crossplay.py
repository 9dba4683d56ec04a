"""Plays different policies in one market, and tabulates what each earns among the others: `wwwserve crossplay --help`."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from itertools import product
from pathlib import Path
from typing import Annotated

from rich.table import Table

from wwwserve.agents.evaluation import statistics
from wwwserve.agents.evaluation.deviation import Peers, configure_peers
from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.evaluation.episodes import Simulation, check_size, seed_chunks
from wwwserve.agents.evaluation.output_files import check_output_folder
from wwwserve.agents.evaluation.results import Array, quote_note, rounded, show
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.policy import load, mix_policies
from wwwserve.agents.policies.policy_warnings import each_warning_once
from wwwserve.agents.policies.registry import has_quote_weights
from wwwserve.agents.progress import progress_bar
from wwwserve.atomic_io import write_results
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import configure, resolve_setting
from wwwserve.conf.run_folder import new_folder
from wwwserve.market.market_config import Range

ABOUT = "Play different policies in one market: what does a provider earn with each policy among each of the others?"
EXAMPLES = {
    "policies=[ppo_waves,pricing_rule,always_on]": "one provider plays the row's policy, all others the column's",
    "policies=[runs/mine,mine:Policy] focal=[0,1]": "your own policies; two providers play the row's",
}
MIXED = "(mixed)"
"""The column in which the other providers take all policies in turn, under the limits of the first."""
TITLES = {
    "reward": "Episode reward of a focal provider, without the latency term",
    "gain": "Gain over playing the column's policy, seed by seed",
}


@dataclass(frozen=True, kw_only=True)
class Settings(Simulation):
    """conf/crossplay.yaml and the files of its groups."""

    policies: list[str]
    focal: list[int]
    seeds: Annotated[int, Range(2, 100_000, "seeds")]
    first_seed: Annotated[int, Range(0, 2**31, "")]
    output: str | None

    def __post_init__(self) -> None:
        super().__post_init__()
        check_output_folder("output", self.output)
        if not 2 <= len(self.policies) == len(set(self.policies)):
            raise ValueError(f"policies must name at least two, each once, got {self.policies}")
        present = self.env.min_providers or self.env.population
        if not 0 < len(self.focal) == len(set(self.focal)) or not set(self.focal) < set(range(present)):
            raise ValueError(
                f"focal must name some but not all of the providers 0 to {present - 1}, which take part in every episode "
                f"(env.min_providers), each once; got {self.focal}"
            )


def read_settings(overrides: Sequence[str]) -> tuple[Settings, dict[str, Peers]]:
    """Return the settings, and the market of each column. That of a policy is the one in which `exploit` plays it."""
    names = resolve_setting("policies", overrides, "crossplay")
    if not (names and isinstance(names, list) and all(isinstance(name, str) for name in names)):
        names = configure(Settings, overrides, "crossplay").policies  # it says what is wrong
    columns = {name: configure_peers(Settings, "crossplay", overrides, name, [name, *names]) for name in names}
    settings, first = columns[names[0]]
    return settings, {name: peers for name, (_, peers) in columns.items()} | {MIXED: first}


def play(settings: Settings, columns: Mapping[str, Peers]) -> dict[tuple[str, str], Array]:
    """Return the mean reward of the focal providers in each episode, without the latency term, by row and column."""
    check_size(settings, "seeds", settings.seeds, 0)
    for policy in map(load, settings.policies):
        mix_policies(policy, {0: policy}, settings.env.population)  # refuses a scheduler before any cell is played
    cells = list(product(settings.policies, columns))
    drift, rewards = DriftCheck(), {}
    with progress_bar("crossplay", len(cells) * len(seed_chunks(settings, settings.seeds)) * settings.env.steps) as advance:
        for row, column in cells:
            rewards[row, column] = columns[column].rewards(
                None if row == column else row,
                settings.seeds,
                settings.first_seed,
                owners=settings.focal,
                others=settings.policies if column == MIXED else (),
                on_install=drift.watch,
                on_step=advance,
            )
    drift.warn()
    return rewards


@each_warning_once()
def main(arguments: Sequence[str]) -> int:
    given = parser("wwwserve crossplay", ABOUT, EXAMPLES, "crossplay").parse_args(arguments)
    settings, columns = read_settings(given.overrides)
    rewards = play(settings, columns)
    tables: dict[str, dict[str, dict[str, list[float] | None]]] = {
        name: {row: {} for row in settings.policies} for name in (*TITLES, "per_seed")
    }
    for (row, column), reward in rewards.items():
        tables["per_seed"][row][column] = reward.tolist()
        tables["reward"][row][column] = rounded(statistics.estimate(reward, statistics.mean))
        if column != MIXED:
            tables["gain"][row][column] = rounded(statistics.paired_difference(reward, rewards[column, column], statistics.mean))
    for name, title in TITLES.items():
        table = Table()
        for header in ("focal / others", *tables[name][settings.policies[0]]):
            table.add_column(header, overflow="fold")
        for row, cells in tables[name].items():
            table.add_row(row, *(statistics.cell(estimate, ".1f") for estimate in cells.values()))
        print(f"{title}: mean of {settings.seeds} seeds of {settings.env.name}, and its 95 % interval")
        show(table)
    for game in dict.fromkeys(map(str, columns.values())):
        print(f"Played {game}: the columns {', '.join(name for name, peers in columns.items() if str(peers) == game)}.")
    if settings.market.quote_peers and (note := quote_note(filter(has_quote_weights, settings.policies))):
        print(note)
    path = Path(settings.output or new_folder(f"runs/{settings.env.name}/crossplay")) / "crossplay.json"
    games = {
        "limits": {name: peers.seat.limits for name, peers in columns.items()},
        "played_under": {name: peers.limits for name, peers in columns.items()},
    }
    write_results(path, {**tables, **games, "config": asdict(settings), "source": source()._asdict(), "titles": TITLES})
    print(f"wrote {path}")
    return 0
