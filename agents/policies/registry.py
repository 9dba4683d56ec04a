"""Finds policies by name, and reads their cards, without loading them, so that errors appear early.

A policy is built in, a constant action, a folder on disk with a network and its card, or a class. Live nodes import this module.
"""

import difflib
import filecmp
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, NamedTuple

import yaml

from wwwserve.conf import ConfigError
from wwwserve.conf.files import parse_cached
from wwwserve.conf.paths import with_other_policies
from wwwserve.errors import warn_once
from wwwserve.games import DISPATCH, ELASTIC, FLEET, GAMES, OPEN, TUNED_OPEN_RULES
from wwwserve.limits import CardAdvice
from wwwserve.market.action import (
    ACCEPT_LEVELS,
    ACTION_VERSION,
    COMMIT_LEVELS,
    FORWARD,
    FORWARD_LEVELS,
    LEVELS,
    PRICE_LEVELS,
)
from wwwserve.market.market_config import DISPATCHES, OPEN_VERSION, Dispatch, MarketConfig, check_price_levels
from wwwserve.market.observation import NAMES_BY_VERSION
from wwwserve.market.quote_function import QuoteFunction
from wwwserve.market.quote_weights import ALL_WEIGHT_NAMES, WEIGHT_NAMES
from wwwserve.reserve_model import NAMED_RESERVES

FOLDER = "policies_trained"
"""Of the shipped policies, in ROOT."""
ROOT = Path(__file__).resolve().parents[2]
SHIPPED = ROOT / FOLDER, ROOT / FOLDER / "other"
"""The folders of the recommended policies, and of the rest."""
HELD = re.compile(rf":((?:[0-{LEVELS - 1}x]-){{2}}[0-{LEVELS - 1}x](?:-(?:x|\d+))?)$")
"""Behind the name of a trained policy: levels that are held fixed, such as ppo_wwwserve:x-x-4; what the others are worth shows."""
CLASS = re.compile(r"[A-Za-z_][\w.]*:[A-Za-z_]\w*")
"""A policy outside this project: package.module:Class."""
_WITH_QUOTE = re.compile(rf"(.+)\+({CLASS.pattern})")
"""A policy with a user's quote function: specialist+package.module:function."""
FORMULA = "formula"
"""In place of that function: a trained policy without the weights of its quote, as in ppo_router+formula."""
Controller = Literal["policy", "paper"]
_DISPATCH_OF: dict[str, Dispatch] = {
    **{name: name for name in DISPATCHES},
    **dict.fromkeys(FLEET.rules, "front_door"),
    **dict.fromkeys(("hpa", "knative"), "least_requests"),
    "idle_timeout": "packing",
}
"""Under all other policies, the providers place requests themselves."""
STRANGER_NAMES = ("undercutter", "cartel", "retaliator", "free_rider")
"""Built-in rules of held-out populations; they set prices, too."""
STAGES = "warm_start_steps", "imitation_steps", "agent_steps", "quote_steps"
"""The counts under a card's `training`; `agent_steps` are those of the learner."""
HINDSIGHT = "hindsight"
_BUILT_IN: dict[str, tuple[Controller, Dispatch]] = {
    name: ("paper" if name == "paper" else "policy", _DISPATCH_OF.get(name, "market"))
    for names in (*(game.rules for game in reversed(GAMES)), TUNED_OPEN_RULES, STRANGER_NAMES, [HINDSIGHT])
    for name in names
}
KINDS = {name: _BUILT_IN[name] for name in DISPATCH.rules}
ELASTIC_KINDS = {name: _BUILT_IN[name] for name in ELASTIC.rules}
FLEET_KINDS = {name: _BUILT_IN[name] for name in FLEET.rules}
OPEN_KINDS = {name: _BUILT_IN[name] for name in OPEN.rules}
OPEN_POLICY = OPEN.policy
RETRAINED = {"ppo_node": "ppo_node_v1", "ppo_waves": "ppo_waves_v1"}
"""Policies that had other weights up to 0.18.0, with the names that those weights have now."""
FORMER_OPEN_POLICY = RETRAINED[OPEN_POLICY]
NODE_POLICIES = OPEN_POLICY, FORMER_OPEN_POLICY, "ppo_provider_v4"
"""These are made for the limits of a default node, so they are not served as trained."""
PROVIDER_POLICY = ELASTIC.policy
TARGET_POLICY = FLEET.policy
THIS_POLICY = "this policy"
"""How the advice on a card names the card's own policy."""
TARGET = re.compile(
    r"(target_rule|tuned_autoscaler|pricing_autoscaler|merit_order|pricing_rule|tuned_pricing_rule|hpa|knative|idle_timeout)"
    r"(?::(?=.*[1-9])(\d*\.?\d+))?"
)
"""An autoscaler, with a target other than its default: hpa:0.5."""
_MAX_LISTED = 3
CARD_VERSION = 1
FLAT_CARD_VERSION = 2
"""Of a network over flat actions, which a build that knows only CARD_VERSION must refuse."""
LOGITS, Q_VALUES = "logits", "q_values"
"""What such a network gives, as its card's `action.flat`."""
CARD_FILE, POLICY_FILE = "card.yaml", "policy.onnx"
ACTION_LEVELS = {"accept": ACCEPT_LEVELS, "forward": FORWARD_LEVELS, "commit": COMMIT_LEVELS}


class PolicyError(ConfigError):
    """A policy cannot be found, read or asked; the text names place, rule, value and way out."""


_HOMES = "/home", "/root", "/run/user"


class Named(NamedTuple):
    """A resolved policy name."""

    controller: Controller
    dispatch: Dispatch
    levels: tuple[int, ...] | None  # of constant:ACCEPT-FORWARD-COMMIT; of a trained policy those held fixed, -1 for its own
    folder: Path | None  # of a trained policy


def default_provider(terms: MarketConfig) -> str:
    """Return the default under a target. `ppo_node` was trained with the cap on markups, and overcharges without it."""
    return OPEN_POLICY if terms.standby else FORMER_OPEN_POLICY


def split_quote(text: str) -> tuple[str, str | None]:
    """Split POLICY+package.module:function or POLICY+formula into the policy and its quote, if it names one."""
    policy, _, quote = text.rpartition("+")
    if policy and quote == FORMULA and _existing_folder(text) is None:
        return policy, quote
    match = _WITH_QUOTE.fullmatch(text)
    return (match[1], match[2]) if match else (text, None)


def user_code_of(text: str) -> list[str]:
    """List the classes and functions, as package.module:name, that a policy's name refers to."""
    return [part for part in split_quote(text) if part and CLASS.fullmatch(part)]


def find(text: str) -> Named:
    """Resolve a policy name; wwwserve.agents.policies.policy.load lists the forms.

    errors   PolicyError for a name that is not known
    """
    policy, quote = split_quote(text)
    found = _find(policy)
    if quote == FORMULA and found.folder is None:
        raise PolicyError(
            f"policies: +{FORMULA} must follow a trained policy, got {text}; write {policy}, which has no learned quote"
        )
    return found


def _find(text: str) -> Named:
    _warn_if_ambiguous(HELD.sub("", text))
    if text in _BUILT_IN or TARGET.fullmatch(text):
        return Named(*_BUILT_IN[text.partition(":")[0]], None, None)
    if _is_constant(text):
        return Named("policy", "market", _levels(text), None)
    if CLASS.fullmatch(text):
        return Named("policy", "market", None, None)
    folder, held = folder_of(text), HELD.search(text)
    if folder is None and os.path.isfile(text):  # noqa: PTH113 - Path raises if it may not look
        raise PolicyError(
            f"policies: {text} is a file, and a policy is a folder with {POLICY_FILE} and {CARD_FILE}; "
            "name that folder, or write one from the trained model by wwwserve.export(model, folder)"
        )
    if folder is None:
        raise PolicyError(f"policies: there is no {text}; {_why_hidden(text) or _did_you_mean(text)}")
    levels = tuple(-1 if level == "x" else int(level) for level in held[1].split("-")) if held else None
    return Named("policy", "market", levels, folder)


def shipped_folder(name: str) -> Path:
    recommended, other = SHIPPED
    return other / name if os.access(other / name / CARD_FILE, os.F_OK) else recommended / name


def is_shipped(folder: Path) -> bool:
    return folder.resolve().parent in SHIPPED


def _warn_if_ambiguous(name: str) -> None:
    """Say which policy a name selects if the user has trained one with the name of a built-in or shipped one."""
    shipped = shipped_folder(name)
    is_path = "/" in name or os.sep in name
    if is_path or not (name in _BUILT_IN or os.access(shipped / CARD_FILE, os.F_OK)):
        return
    places = ("", f"{FOLDER}/", "runs/*/*/", "runs/*/*/*/")
    own = [card.parent for place in places for card in sorted(Path().glob(f"{place}{name}/{CARD_FILE}"), reverse=True)]
    if os.access(shipped / CARD_FILE, os.F_OK):  # a checkout has copies of the installed policies, and a card names its weights
        own = [folder for folder in own if not filecmp.cmp(folder / CARD_FILE, shipped / CARD_FILE, shallow=False)]
    if not own:
        return
    if folder_of(name) == own[0]:
        warn_once(f"policy {name}: using ./{own[0]}, not the shipped policy of this name, which is {shipped}")
    else:
        warn_once(f"policy {name}: using the policy that comes with wwwserve; for your own of this name, write ./{own[0]}")


def is_built_in(name: str) -> bool:
    return name in _BUILT_IN or _is_constant(name)


def folder_of(name: str) -> Path | None:
    """Find the folder of a policy: by its path, in FOLDER here, or among those that are shipped; None for a policy without one."""
    name = split_quote(name)[0]
    if is_built_in(name):
        return None
    return _existing_folder(HELD.sub("", name))


def _existing_folder(name: str) -> Path | None:
    places = [with_other_policies(folder / name) for folder in (Path(), Path(FOLDER), ROOT, ROOT / FOLDER)]
    return next((folder for folder in places if os.path.isdir(folder)), None)  # noqa: PTH112 - Path raises if it may not look


def suffix_of(name: str) -> str:
    """Return what follows the folder in a trained policy's name: held levels, and a quote."""
    return name.removeprefix(HELD.sub("", split_quote(name)[0]))


def names_path(name: str) -> bool:
    """Whether a policy's name begins with the path of its folder."""
    return folder_of(name) == Path(name.removesuffix(suffix_of(name)))


def member_folder(lineup: Path, index: int) -> Path:
    return lineup / f"provider_{index}"


def members_of(folder: Path) -> list[Path]:
    """List the policies of a lineup, which has one for each provider of its training; none for a single policy."""
    if not member_folder(folder, 0).is_dir():
        return []
    count = read_card(folder).get("members", 0)
    if not isinstance(count, int) or not 0 <= count <= 65_536:
        raise PolicyError(f"{folder / CARD_FILE}: members must be an integer up to 65536, got {count!r}; export the policy again")
    return [member_folder(folder, index) for index in range(count)]


def policy_of_provider(name: str, provider: int) -> str:
    """Name what one provider plays: its member of a lineup, or else the policy itself."""
    folder = folder_of(name)
    members = members_of(folder) if folder else []
    if not members:
        return name
    return f"{members[provider % len(members)].resolve()}{suffix_of(name)}"


def policy_files(folder: Path) -> list[Path]:
    """List the files of a policy or a lineup that exist, its card last."""
    return [
        file for place in ("provider_*/", "") for name in (POLICY_FILE, CARD_FILE) for file in sorted(folder.glob(place + name))
    ]


def trained() -> dict[str, Path]:
    """List the folders of trained policies by name: those in FOLDER here, and the shipped ones."""
    found = [path.parent for folder in (*SHIPPED, Path(FOLDER)) for path in folder.glob(f"[!.]*/{CARD_FILE}")]
    return {folder.name: folder for folder in sorted(found, key=lambda folder: folder.name)}


def _is_constant(name: str) -> bool:
    return name.partition(":")[0] == "constant"


def _levels(text: str) -> tuple[int, ...]:
    """Read constant:ACCEPT,FORWARD,COMMIT, or with dashes, which lists of names leave whole."""
    parts = text.removeprefix("constant:").replace("-", ",").split(",")
    whole = text.startswith("constant:") and len(parts) in (3, 4) and all(part.strip().isdecimal() for part in parts)
    if not whole or any(int(part) >= LEVELS for part in parts[:3]):
        raise PolicyError(
            f"policies: {text} must be constant:ACCEPT-FORWARD-COMMIT with levels in [0, {LEVELS - 1}], such as constant:3-2-2"
        )
    return tuple(int(part) for part in parts)


def never_forwards(name: str) -> bool:
    """Whether a name states the forward level `never`, as constant:4-0-4 and ppo_router:x-0-x do. It need not be a valid name."""
    if held := HELD.search(split_quote(name)[0]):
        return held[1].split("-")[FORWARD] == "0"
    return re.match(r"constant:\s*\d+\s*[-,]\s*0+\s*[-,]", name) is not None


def _why_hidden(text: str) -> str:
    """Explain a path in a folder that systemd has hidden from this service; empty for any other."""
    for home in _HOMES:
        if "INVOCATION_ID" in os.environ and Path(os.path.realpath(text)).is_relative_to(home) and not any(Path(home).glob("*")):
            return f"the unit's ProtectHome hides {home}; copy the policy to /etc/wwwserve, or set ProtectHome=read-only"
    return ""


def _did_you_mean(text: str) -> str:
    """Suggest the closest policy name, or list all."""
    known = [*_BUILT_IN, "constant:3-2-2", *trained()]
    close = difflib.get_close_matches(Path(text).name, known, n=1, cutoff=0.5)
    return f"did you mean {close[0]}?" if close else f"choose from {', '.join(known)}, or give a folder or package.module:Class"


def advice_of(card: Mapping[str, Any]) -> CardAdvice:
    """Read what a card says about the limits of its own policy. Only a named reserve counts."""
    advice = CardAdvice()
    match card:
        case {"advice": {"policy": policy, **limits}} if policy == THIS_POLICY:
            reserve, make_or_buy = limits.get("reserve"), limits.get("make_or_buy")
            advice = CardAdvice(
                reserve if reserve in NAMED_RESERVES else None, make_or_buy if isinstance(make_or_buy, bool) else None
            )
    match card:
        case {"config": {"env": {"limits": {"target_attainment": float() | int(), **limits}}}}:
            return advice._replace(was_trained_under_limits=not limits.get("as_trained"))
    return advice


def sets_prices(name: str) -> bool:
    """Whether a built-in or trained policy has a price head; a user's class is not imported to find out."""
    named = find(name)
    if named.folder:
        return bool(read_card(named.folder)["observation"]["version"] == OPEN_VERSION)
    rule = split_quote(name)[0].partition(":")[0]
    return rule in {*OPEN.rules, *TUNED_OPEN_RULES, *STRANGER_NAMES} or len(named.levels or ()) > len(ACTION_LEVELS)


def action_levels(observation_version: int, markups: Sequence[float] = PRICE_LEVELS) -> dict[str, Any]:
    """The values of each head's levels, as a card lists them."""
    return ACTION_LEVELS | {"price": markups} if observation_version == OPEN_VERSION else ACTION_LEVELS


def read_card(folder: Path) -> dict[str, Any]:
    """Read a policy's card and check that this build can serve the policy.

    errors  PolicyError for a missing or damaged card and for another observation or action layout
    """
    path = folder / CARD_FILE
    if not path.is_file():
        if inside := _policies_inside(folder):
            more = f" and {len(inside) - _MAX_LISTED} more" if len(inside) > _MAX_LISTED else ""
            listed = ", ".join(map(str, inside[:_MAX_LISTED]))
            which = "the policy" if len(inside) == 1 else "one of the policies"
            raise PolicyError(f"{folder}: is not a policy, since it has no {CARD_FILE}; name {which} inside it: {listed}{more}")
        raise PolicyError(f"{path}: does not exist; a policy is a folder with {POLICY_FILE} and {CARD_FILE}, from wwwserve train")
    try:
        card = parse_cached(path.read_bytes(), str(path))
    except ConfigError as error:
        raise PolicyError(str(error)) from None
    except (yaml.YAMLError, UnicodeDecodeError) as error:
        raise PolicyError(f"{path}: is not YAML ({str(error).splitlines()[0]}); export the policy again") from error
    way_out = f"retrain it with the card's `reproduce` or check out {entry_of(path, card, 'commit')}"
    _check_format(path, card, way_out)
    _check_steps(path, card)
    version = entry_of(path, card, "observation.version")
    if version not in list(NAMES_BY_VERSION):
        raise PolicyError(f"{path}: observation.version is {version}, this build needs 2, 3, 4 or 5; {way_out}")
    _expect(path, card, "observation.names", _expected_names(version, entry_of(path, card, "observation.names")), way_out)
    _expect(path, card, "action.version", ACTION_VERSION, way_out)
    for head, levels in ACTION_LEVELS.items():
        _expect(path, card, f"action.levels.{head}", list(levels), way_out)
    if version == OPEN_VERSION:
        require_markups(f"{path}: action.levels.price", entry_of(path, card, "action.levels.price"))
    _check_flat_actions(path, card, action_levels(version, markups_of(card)))
    if "memory" in card:
        size, interval_s = (entry_of(path, card, f"memory.{key}") for key in ("size", "interval_s"))
        if not (isinstance(size, int) and 0 < size <= 65_536 and isinstance(interval_s, int | float) and 0 <= interval_s <= 1e7):
            raise PolicyError(f"{path}: memory needs a size in [1, 65536] and interval_s >= 0, got {card['memory']}; {way_out}")
    weights = card.get("quote_weights", {})
    for name, weight in weights.items() if isinstance(weights, dict) else [("", weights)]:
        if name not in ALL_WEIGHT_NAMES or not isinstance(weight, int | float) or not -20 <= weight <= 20:
            raise PolicyError(f"{path}: quote_weights must map known names to [-20, 20], got {name}: {weight}; {way_out}")
    _check_ranges(path, card["observation"].get("ranges", {}))
    return dict(card)


def _check_format(path: Path, card: Any, way_out: str) -> None:
    if entry_of(path, card, "format") not in (CARD_VERSION, FLAT_CARD_VERSION):
        raise PolicyError(f"{path}: format is {card['format']}, this build needs {CARD_VERSION} or {FLAT_CARD_VERSION}; {way_out}")


def _check_flat_actions(path: Path, card: Mapping[str, Any], levels: Mapping[str, Sequence[Any]]) -> None:
    if card["format"] == CARD_VERSION and "flat" not in card["action"]:
        return
    way_out = "export the policy again"
    _expect(path, card, "format", FLAT_CARD_VERSION, way_out)
    kind, heads, fixed = (entry_of(path, card, f"action.{key}") for key in ("flat", "heads", "fixed_levels"))
    if kind not in (LOGITS, Q_VALUES):
        raise PolicyError(f"{path}: action.flat must be {LOGITS} or {Q_VALUES}, got {kind}; {way_out}")
    if not isinstance(fixed, dict) or not all(
        isinstance(level, int) and 0 <= level < len(levels.get(head, ())) for head, level in fixed.items()
    ):
        raise PolicyError(f"{path}: action.fixed_levels must map heads to one of their levels, got {fixed}; {way_out}")
    if not heads or heads != [head for head in levels if head not in fixed]:
        raise PolicyError(f"{path}: action.heads must list the heads without a fixed level, in order, got {heads}; {way_out}")


def _policies_inside(folder: Path) -> list[Path]:
    """List the policies in a run's folder, or else those in a folder of runs, the latest first."""
    cards = [*folder.glob(f"[!.]*/{CARD_FILE}")] or folder.glob(f"[!.]*/[!.]*/{CARD_FILE}")
    return sorted((card.parent for card in cards), reverse=True)


def _check_steps(path: Path, card: Mapping[str, Any]) -> None:
    entry_of(path, card, "training.agent_steps")
    for stage in STAGES:
        steps = card["training"].get(stage, 0)
        if isinstance(steps, bool) or not isinstance(steps, int) or steps < 0:
            raise PolicyError(f"{path}: training.{stage} must be an integer >= 0, got {steps!r}; export the policy again")


def quote_on(card: Mapping[str, Any]) -> QuoteFunction:
    weights = card.get("quote_weights", {})
    names = WEIGHT_NAMES if weights.keys() <= set(WEIGHT_NAMES) else ALL_WEIGHT_NAMES
    return QuoteFunction(tuple(float(weights.get(name, 0.0)) for name in names))


def has_quote_weights(name: str) -> bool:
    """Whether a name or path leads to a readable policy with a learned quote."""
    try:
        folder = folder_of(name)
        return folder is not None and not split_quote(name)[1] and quote_on(read_card(folder)).kind.has_weights
    except PolicyError:
        return False


def stage_steps(card: Mapping[str, Any]) -> dict[str, int]:
    """Return the agent-steps of each of STAGES. Cards up to 0.12.0 state those of a search only as a setting."""
    steps = {stage: card["training"].get(stage, 0) for stage in STAGES}
    if "quote_weights" in card and "quote_steps" not in card["training"]:
        search = (card.get("config") or {}).get("quote_search") or {}
        steps["quote_steps"] = round((search.get("share") or 0) * steps["agent_steps"])
    return steps


def total_steps(card: Mapping[str, Any]) -> int:
    return sum(stage_steps(card).values())


def _check_ranges(path: Path, ranges: object) -> None:
    for name, ends in ranges.items() if isinstance(ranges, dict) else [("ranges", None)]:
        match ends:
            case [int() | float() as low, int() | float() as high] if 0 <= low <= high <= 1:
                continue
        got = f"{name}: {ends}" if isinstance(ranges, dict) else ranges
        raise PolicyError(f"{path}: observation.ranges must map entries to [low, high] in [0, 1], got {got}; correct or remove it")


def _expected_names(version: int, listed: object) -> list[str]:
    """A policy of the open market need not read the entries that were appended to the released ones."""
    names = list(NAMES_BY_VERSION[version])
    if version == OPEN_VERSION and isinstance(listed, list):
        return names[: max(len(listed), names.index("runway") + 1)]
    return names


def require_markups(key: str, levels: object) -> None:
    try:
        check_price_levels(key, levels)
    except ValueError as error:
        raise PolicyError(str(error)) from None


def markups_of(card: Mapping[str, Any]) -> tuple[float, ...]:
    """The levels of a trained policy's price head; empty if it has none."""
    return tuple(card["action"]["levels"].get("price", ()))


def check_markups(name: str, card: Mapping[str, Any], terms: MarketConfig) -> None:
    """Refuse a market in which a policy's levels of price would mean other markups than in its training."""
    if terms.payment and markups_of(card) not in ((), terms.markups):
        trained, here = (",".join(map(str, levels)) for levels in (markups_of(card), terms.markups))
        raise PolicyError(
            f"{name}: was trained with market.price_levels=[{trained}], and this market has [{here}]; "
            "use the market of its training, or train it for this one"
        )


def task_difference(card: Mapping[str, Any], scenario: str, *, low_effort: bool) -> str | None:
    """Say what the actions of a trained policy mean in a scenario, where they meant something else in its training."""
    learned = card.get("config", {}).get("env")
    if not isinstance(learned, Mapping) or bool(learned.get("low_effort")) == low_effort:
        return None
    meanings = ("host the default tier and all tiers", "answer with little effort")
    return (
        f"was trained in {learned.get('name')}, where levels 2 and 4 of accept {meanings[not low_effort]}; "
        f"in {scenario} they {meanings[low_effort]} (env.low_effort). Train it for this task"
    )


def market_difference(card: Mapping[str, Any], terms: MarketConfig) -> str | None:
    """Say what a trained policy loses in a market of another kind than that of its training."""
    if card.get("observation", {}).get("version") == OPEN_VERSION and not terms.payment:
        return "was trained for market=open; in this market it neither sees nor sets prices"
    if "observation" not in card or (card["observation"]["version"] > 2) == (terms.observation_version > 2):
        return None
    if terms.observation_version > 2:
        trained = card.get("config", {}).get("market")
        name = "quotes" if isinstance(trained, Mapping) and trained.get("quote_peers") else "wwwserve"
        return f"was trained for market={name}; in this market it never releases a GPU, as ppo_elastic does"
    return "was trained for market=elastic; in this market it sees neither costs nor goodput, and cannot release a GPU"


def entry_of(path: Path, card: Any, key: str) -> Any:
    """Look up key.key in a card; PolicyError where it is not there."""
    value = card
    for part in key.split("."):
        if not isinstance(value, Mapping) or part not in value:
            raise PolicyError(f"{path}: has no {key}; export the policy again")
        value = value[part]
    return value


def _expect(path: Path, card: Any, key: str, expected: Any, way_out: str) -> None:
    """Refuse a card with an entry that differs from this build's."""
    found = entry_of(path, card, key)
    if isinstance(expected, list) and isinstance(found, list) and len(found) == len(expected):
        for index, (a, b) in enumerate(zip(found, expected, strict=True)):
            if a != b:
                raise PolicyError(f"{path}: {key}[{index}] is {a}, this build needs {b}; {way_out}")
    elif isinstance(expected, list):
        count = len(found) if isinstance(found, list) else 0
        raise PolicyError(f"{path}: {key} has {count} entries, this build needs {len(expected)}; {way_out}")
    elif found != expected:
        raise PolicyError(f"{path}: {key} is {found}, this build needs {expected}; {way_out}")
