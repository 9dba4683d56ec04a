"""Lists the shipped policies, and verifies their files, versions and scores.

wwwserve policies list               the current policies and your own: what each is for, and its score
wwwserve policies list --all         older ones too, each with the command that trained it
wwwserve policies verify [NAME ...]  checks hash and versions, and repeats the evaluation of the card
"""

import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from wwwserve.agents.evaluation.results import quote_note, show
from wwwserve.agents.evaluation.statistics import Estimate, cell, estimate
from wwwserve.agents.policies.policy import load_trained
from wwwserve.agents.policies.registry import CARD_FILE, FOLDER, PolicyError, quote_on, read_card, total_steps, trained
from wwwserve.conf import ConfigError, validate
from wwwserve.conf.files import scenario_for
from wwwserve.games import GAMES

if TYPE_CHECKING:
    from wwwserve.envs.config_files import Simulation

METRIC = "slo_attainment"
PURPOSES = {name: purpose for game in GAMES for name, purpose in game.policies.items()}
"""The shipped policies that the manual recommends."""
LEGACY = tuple(name for game in GAMES for name in game.older_policies)
"""The other shipped policies, which policies_trained/README.md describes."""


class Entry(NamedTuple):
    """A shipped policy."""

    folder: Path
    card: Mapping[str, Any]

    @property
    def name(self) -> str:
        return self.folder.name

    @property
    def home(self) -> str:
        """Name of the scenario that it was trained in."""
        return str(self.card["config"]["env"]["name"])

    @property
    def score(self) -> Estimate | None:
        """SLO attainment in the training scenario, from the card."""
        found = self.card["scores"].get(self.home, {}).get(METRIC, {}).get(self.name)
        return Estimate(*found) if found else None


def entries(folder: Path | None = None) -> list[Entry]:
    """Read the cards of all policies in a folder; None: of all that are found by name.

    errors   PolicyError for a card that is damaged or of another build
    """
    folders = trained().values() if folder is None else [path.parent for path in sorted(folder.glob(f"[!.]*/{CARD_FILE}"))]
    return [Entry(one, read_card(one)) for one in folders]


def verify(entry: Entry) -> str:
    """Load a policy, repeat the evaluation of its card in the training scenario, and compare the scores.

    returns   what was found, in a line
    errors    PolicyError when the file is damaged or of another layout, or when the score is not that of the card
    """
    from wwwserve.agents.evaluation.scoring import score

    if entry.score is None:
        raise PolicyError(f"{entry.folder / CARD_FILE}: has no {METRIC} in {entry.home}; train it again, which evaluates it")
    first_seed, seeds = entry.card["seeds"]["evaluation"]
    who = load_trained(entry.folder, sample_seed=first_seed)
    market = _simulation(entry, who.observation_version)
    found = estimate(score(market, who, seeds, first_seed, record=True).evaluation.played[who.name].metrics[METRIC])
    summary = f"{METRIC} {cell(found, '.3f')} over {seeds} episodes, the card says {cell(entry.score, '.3f')}"
    if not entry.score.low <= found.point <= entry.score.high:
        raise PolicyError(
            f"{entry.folder}: {summary}: not the policy, scenario or market of its card; train it again: {entry.card['reproduce']}"
        )
    return summary


def _simulation(entry: Entry, observation_version: int) -> "Simulation":
    """Return the scenario and the market on a card. If it only names its scenario, return those of conf."""
    from wwwserve.envs import config_files

    env, market = (entry.card["config"].get(group, {}) for group in ("env", "market"))
    if "providers" in env and market:
        try:
            return validate(config_files.Simulation, {"env": env, "market": market}, str(entry.folder / CARD_FILE))
        except ConfigError as error:
            raise PolicyError(str(error)) from None
    terms = config_files.terms("elastic" if observation_version > 2 else "quotes" if market.get("quote_peers") else "wwwserve")
    if payment := market.get("payment"):
        terms = replace(config_files.terms("open"), payment=payment)
    return config_files.Simulation(env=config_files.scenario(scenario_for(entry.home, terms.elastic == 1)), market=terms)


def main(words: Sequence[str]) -> int:
    """Run the command line; returns the exit status: 1 when a policy is not as its card says, 2 for an error."""
    command, names = (words[0], words[1:]) if words else ("", [])
    lists_all = command == "list" and list(names) == ["--all"]
    names = [] if lists_all else names
    if command not in ("list", "verify") or {"-h", "--help"} & set(words) or (command == "list" and names):
        print(__doc__, end="")
        return 0 if {"-h", "--help"} & set(words) else 2
    try:
        found = entries()
    except PolicyError as error:
        print(error, file=sys.stderr)
        return 1
    unknown = sorted(set(names) - {entry.name for entry in found})
    if unknown:
        print(f"{FOLDER}: has no {unknown[0]}; choose from {', '.join(entry.name for entry in found)}", file=sys.stderr)
        return 2
    if command == "verify":
        return _verify([entry for entry in found if not names or entry.name in names])
    order = [*PURPOSES, *(entry.name for entry in found if entry.name not in LEGACY), *LEGACY]
    found.sort(key=lambda entry: order.index(entry.name))
    return _list_all(found) if lists_all else _list_current(found)


def _list_current(found: Sequence[Entry]) -> int:
    from rich.table import Table

    shown = Table("policy", "use it for", "trained in", f"{METRIC} there")
    for entry in found:
        if entry.name not in LEGACY:
            shown.add_row(entry.name, PURPOSES.get(entry.name, "-"), entry.home, cell(entry.score, ".3f"))
    shown.caption = quote_note(entry.name for entry in found if quote_on(entry.card).kind.has_weights and entry.name not in LEGACY)
    show(shown)
    print("`wwwserve policies list --all` adds those that stored data or a study needs, and shows how each was trained.")
    return 0


def _list_all(found: Sequence[Entry]) -> int:
    from rich.markup import escape
    from rich.table import Column, Table

    shown = Table("policy", "trained in", "agent-steps", f"{METRIC} there", Column("made by", overflow="fold"))
    for entry in found:
        steps = f"{total_steps(entry.card):,}"
        shown.add_row(entry.name, entry.home, steps, cell(entry.score, ".3f"), escape(str(entry.card["reproduce"])))
    shown.caption = quote_note(entry.name for entry in found if quote_on(entry.card).kind.has_weights)
    show(shown)
    return 0


def _verify(chosen: Sequence[Entry]) -> int:
    failed = False
    for entry in chosen:
        try:
            print(f"{entry.name}: {verify(entry)}", flush=True)
        except PolicyError as error:
            failed = True
            print(error, file=sys.stderr)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
