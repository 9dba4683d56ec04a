"""The inputs that both revisions read. A case is its name, a function of probe.py, and the arguments of that function."""

import re
from pathlib import Path
from statistics import median

from tests.upgrade import logs, outputs, tables

REFUSED = {"outcome": "refused"}
POLICIES_WITHOUT_FILES = ("constant:4-1-4", "undercutter", "cartel", "retaliator", "free_rider")
TRAINERS = ("constant", "exported", "league", "mappo", "maskable_ppo", "ppo", "ppo_reserve", "recurrent_ppo")
"""The files of conf/agents that name no policy."""
FORMER_READERS = {
    "0.11.0": {"read_requests": "format", "read_counts": "values"},
    "0.12.0": {"read_requests": "format"},
    "0.13.0": {"read_requests": "format"},
    "0.14.0": {"read_requests": "format"},
}
"""By release: the setting that makes each function of probe.py read as that release did."""


def true_result(reader, meaning, truth):
    """Return what probe.py reports if it reads a file correctly. Floats are approximate."""
    if truth is None or (meaning == "sums" and reader != "lengths"):
        return REFUSED
    if reader == "counts":
        return {"mean rate": truth / 2}  # of two providers
    _, prompts, outputs = zip(*truth, strict=True)
    if reader == "lengths":
        return {"requests": len(truth), "median prompt": float(median(prompts)), "longest answer": max(outputs)}
    return {"requests": len(truth), "prompt tokens": sum(prompts), "output tokens": sum(outputs)}


def generated_cases(folder):
    """Write the files of counts and requests into `folder`. Return their cases, and the true results of each case.

    The first true result is the one that is meant. Others are what the same bytes would mean for another user.
    """
    cases, truths = [], {}
    for readers, files in (["counts"], tables.files()), (["requests", "lengths", "plan"], logs.files()):
        for index, (name, content, settings, meanings) in enumerate(files):
            data = content.encode() if isinstance(content, str) else content
            suffix = {b"{": ".json", b"[": ".json", b"\x1f": ".csv.gz"}.get(data[:1], ".csv")
            file = folder / f"{readers[0]}-{index}{suffix}"
            file.write_bytes(data)
            label = ", ".join([name, *(f"{key}={value}" for key, value in settings.items())])
            for reader in readers[:1] if settings else readers:
                cases.append((f"{reader}: {label}", f"read_{reader}", [str(file), settings]))
                truths[f"{reader}: {label}"] = {meaning: true_result(reader, meaning, truth) for meaning, truth in meanings.items()}
    return cases, truths


def as_read_by(release, generated):
    """Repeat the cases with the setting that a stored run of this release gets. They must give that release's results."""
    keys = FORMER_READERS.get(release, {})
    for name, function, (file, settings) in generated:
        if function in keys:
            yield f"stored: a run of {release}, {name}", function, [file, {keys[function]: release} | settings]


def shipped_cases(files):
    """Read each shipped file by its name and by its path."""
    for name in POLICIES_WITHOUT_FILES:
        yield f"shipped: policy {name}", "policy", [name]
    for file in map(Path, files):
        names = [str(file)] if file.stem.startswith("_") else [file.stem, str(file)]
        match file.parts:
            case "conf", "preset", _:
                yield f"shipped: preset={file.stem}", "training_option", ["preset", file.stem]
            case "conf", group, *_, _ if file.suffix == ".yaml" and group != "hydra":
                yield from ((f"shipped: {group} {name}", "config_file", [group, name]) for name in names)
                if group == "agents" and file.stem not in TRAINERS:
                    yield f"shipped: policy {file.stem}", "policy", [file.stem]
            case "policies_trained", "reserves", _, "card.yaml":
                yield from ((f"shipped: reserve {name}", "reserve", [name]) for name in ("learned", str(file.parent)))
            case "policies_trained", folder, "card.yaml":
                yield from ((f"shipped: policy {name}", "policy", [name]) for name in (folder, str(file.parent)))
            case "envs", *_, "lengths", _:
                yield f"shipped: lengths {file.stem}", "lengths", [file.stem]
            case "envs", *_, folder, _ if file.suffix == ".csv":
                kind = "trace" if folder == "traces" else "recording"
                yield from ((f"shipped: {kind} {name}", kind, [name]) for name in names)
            case "deploy" | "examples", *_:
                yield f"shipped: {file}", "exists", [str(file)]


def command_line_cases(files, moved):
    """Hydra finds files by itself, but slowly. So it gets the markets, the files that have moved, and one file of each folder."""
    options = [Path(file) for file in files if re.fullmatch(r"conf/(env|market|agents|tracking)/(\w+/)?[a-z][^/]*", file)]
    samples = {file.parent: file for file in options}.values()
    for file in options:
        _, group, *subfolders, _ = file.parts
        if group == "market" or str(file) in moved or file in samples:
            for name in file.stem, "/".join([*subfolders, file.stem]), str(file):
                yield f"shipped: {group}={name}", "training_option", [group, name]


def flag_cases():
    for program, table in ("wwwserve", "COMMANDS"), ("live_bridge", "JOBS"):
        yield f"{outputs.PREFIX}flags of {program}", "flags", [program, table]
