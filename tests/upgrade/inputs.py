"""The inputs that both revisions read. A case is its name, a function of probe.py, and the arguments of that function."""

import gzip
import json
import random
import re
from datetime import UTC, datetime
from itertools import accumulate, product
from pathlib import Path

START_S = 1_747_094_400  # 2025-05-13 00:00 UTC
SPANS = {"2 hours": (120, 60), "1 day": (1440, 60), "4 days": (96, 3600)}
"""The number of bins, and their length in seconds."""
CLOCKS = {
    "seconds": lambda time_s: time_s,
    "Unix s": lambda time_s: START_S + time_s,
    "Unix ms": lambda time_s: round(1000 * (START_S + time_s)),
    "ISO dates": lambda time_s: date(time_s).isoformat(),
    "US dates": lambda time_s: f"{date(time_s):%m/%d/%Y %I:%M:%S %p}",
    "German dates": lambda time_s: f"{date(time_s):%d.%m.%Y %H:%M:%S}",
}
DIALECTS = {
    "semicolons": lambda text: text.replace(",", ";").replace(".", ",").encode(),
    "tabs": lambda text: text.replace(",", "\t").encode(),
    "BOM and CRLF": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "UTF-16": lambda text: text.encode("utf-16"),
    "gzip": lambda text: gzip.compress(text.encode()),
    "a title": lambda text: f"Weekly export\n\n# comment\n{text}".encode(),
    "a repeated header": lambda text: (text + text.partition("\n")[0]).encode(),
}
OTHER_COLUMNS = (
    *("search", "code", "total", "errors", "input_tokens", "latency_ms", "p95"),
    *("running", "waiting", "memory", "cpu", "gpu_util", "queue_depth", "replicas", "users", "cost"),
)
REQUEST_HEADERS = (
    "arrival_s,prompt_tokens,output_tokens",
    "TIMESTAMP,ContextTokens,GeneratedTokens",
    "Timestamp,Request tokens,Response tokens",
    "arrived_at,num_prefill_tokens,num_decode_tokens",
    "created,input_tokens,completion_tokens",
    "arrival_ms,input_length,output_length",
)
POLICIES_WITHOUT_FILES = ("constant:4-1-4", "undercutter", "cartel", "retaliator", "free_rider")
TRAINERS = ("constant", "league", "mappo", "maskable_ppo", "ppo", "ppo_reserve", "recurrent_ppo")
"""The files of conf/agents that name no policy."""


def date(time_s):
    return datetime.fromtimestamp(START_S + time_s, UTC)


def table(header, rows):
    return "\n".join([header, *(",".join(map(str, row)) for row in rows)]) + "\n"


def series(shape, span):
    """Return (time in s, value) for each bin."""
    bins, step_s = SPANS[span]
    counts = random.Random(bins).choices(range(20, 61), k=bins)
    totals = list(accumulate(counts))
    values = {
        "noise": counts,
        "ramp": range(10, 10 + bins),
        "counter": [500 + total for total in totals],
        "restarting counter": [total - totals[index - index % (bins // 4)] for index, total in enumerate(totals)],
    }
    return [(step_s * index, value) for index, value in enumerate(values[shape])]


def prometheus(points, **labels):
    result = {"metric": labels, "values": [[START_S + time_s, str(value)] for time_s, value in points]}
    return json.dumps({"status": "success", "data": {"resultType": "matrix", "result": [result]}})


def exports(points):
    """Return one series as different tools write it."""
    datadog = {"expression": "sum:hits{*}", "pointlist": [[1000 * (START_S + time_s), value] for time_s, value in points]}
    cloudwatch = [{"Timestamp": date(time_s).isoformat(), "Sum": value} for time_s, value in points]
    names = "requests", "total_requests", "requests_total", "chat", "rps", "count(*)"
    return {f"column {name}": table(f"t_s,{name}", points) for name in names} | {
        "Prometheus metric": prometheus(points, __name__="vllm:request_success_total"),
        "Prometheus sum()": prometheus(points),
        "Datadog": json.dumps({"series": [datadog]}),
        "CloudWatch": json.dumps({"Label": "Invocations", "Datapoints": cloudwatch}),
    }


def count_files():
    """Yield a name, a file's content, and the settings under env.recorded."""
    for shape, span in product(("noise", "ramp", "counter", "restarting counter"), SPANS):
        for tool, text in exports(series(shape, span)).items():
            yield f"{shape} over {span}, {tool}", text, {}

    gaps = {"short gap": range(2, 8), "long gap": range(300, 420), "both gaps": [3, *range(300, 420)], "sparse": range(3, 1400, 4)}
    for (gap, missing), settings in product(gaps.items(), ({}, {"zero_gaps": True}, {"gaps": "zero"}, {"gaps": "previous"})):
        texts = exports([point for index, point in enumerate(series("noise", "1 day")) if index not in missing])
        for tool in "column requests", "Prometheus sum()", "CloudWatch":
            yield f"{gap}, {tool}", texts[tool], settings

    for values in "counts", "counters", "rates", "rates_per_minute":
        yield "rising values", table("t_s,chat", series("counter", "4 days")), {"values": values}
    for settings in {"split": "train"}, {"split": "test"}, {"normalize": True}, {"start_s": 7200}, {"any_hour": True}:
        yield "4 days", table("t_s,chat", series("noise", "4 days")), settings
    yield from count_layouts(series("noise", "2 hours"))


def count_layouts(points):
    for first, second in product(("chat", "requests"), OTHER_COLUMNS):
        text = table(f"t_s,{first},{second}", [(time_s, value, 10 + value % 7) for time_s, value in points])
        yield f"{second} beside {first}", text, {}
        yield f"{second} beside {first}", text, {"columns": [second]}
    for label, names in {"model": ("small", "large"), "code": (200, 500), "metric": ("requests", "running")}.items():
        rows = [(time_s, name, value + 9 * index) for time_s, value in points for index, name in enumerate(names)]
        yield f"rows by {label}", table(f"t_s,{label},value", rows), {}
    for name, clock in CLOCKS.items():
        yield name, table("Time,requests", [(clock(time_s), value) for time_s, value in points]), {}
    for name, encode in DIALECTS.items():
        yield name, encode(table("t_s,requests", points)), {}
    for cell in "{}.5", "{} req/s", "{} req/m", "{}K", '"1,0{}"', "{} ms":
        yield f"cells like {cell.format(40)}", table("t_s,chat", [(time_s, cell.format(value)) for time_s, value in points]), {}
    for cell in "", "NaN", "-1", "many":
        yield f"one cell {cell!r}", table("t_s,requests", [points[0], (60, cell), *points[2:]]), {}
    yield "newest first", table("t_s,requests", points[::-1]), {}
    yield "a row of totals", table("t_s,requests", [*points, ("Total", sum(value for _, value in points))]), {}


def request_files():
    """Yield a name, a file's content, and the settings under demand.trace_format."""
    draw = random.Random(0).randint
    rows = [(2 * index + draw(0, 7) / 4, draw(10, 3000), draw(1, 900)) for index in range(200)]
    for header, (name, clock) in product(REQUEST_HEADERS, CLOCKS.items()):
        yield f"{name} in {header}", table(header, [(clock(time_s), *tokens) for time_s, *tokens in rows]), {}

    header = REQUEST_HEADERS[0]
    for name, encode in DIALECTS.items():
        yield name, encode(table(header, rows)), {}
    for cell in "0", "", "-1", "2.5":
        yield f"one answer of {cell!r} tokens", table(header, [*rows, (401, 50, cell)]), {}
    yield "newest first", table(header, rows[::-1]), {}
    yield "after the episode", table(header, [(9000 + time_s, *tokens) for time_s, *tokens in rows]), {}
    for settings in {}, {"round_robin": True}:
        yield "providers", table(f"{header},provider", [(*row, f"site {draw(1, 2)}") for row in rows]), settings
    for unit in "s", "ms":
        columns = {"arrival_column": "at", "prompt_column": "in", "output_column": "out"}
        yield "own names", table("at,in,out", rows), columns | {"time_unit": unit}

    openai = [{"created": START_S + at, "usage": {"prompt_tokens": read, "completion_tokens": wrote}} for at, read, wrote in rows]
    mooncake = [
        {"timestamp": int(1000 * at), "input_length": read, "output_length": wrote, "hash_ids": [1]} for at, read, wrote in rows
    ]
    for name, records in ("OpenAI", openai), ("Mooncake", mooncake):
        yield f"{name} as JSON Lines", "\n".join(map(json.dumps, records)), {}
        yield f"{name} as a JSON array", json.dumps(records), {}
        yield f"{name} under a JSON key", json.dumps({"data": records}), {}


def generated_cases(folder):
    """Write the files of counts and requests into `folder`."""
    for kind, files in ("counts", count_files()), ("requests", request_files()):
        for index, (name, content, settings) in enumerate(files):
            data = content.encode() if isinstance(content, str) else content
            suffix = {b"{": ".json", b"[": ".json", b"\x1f": ".csv.gz"}.get(data[:1], ".csv")
            file = folder / f"{kind}-{index}{suffix}"
            file.write_bytes(data)
            label = ", ".join([name, *(f"{key}={value}" for key, value in settings.items())])
            yield f"{kind}: {label}", kind, [str(file), settings]
            if kind == "requests" and not settings:
                yield f"lengths: {label}", "logged_lengths", [str(file)]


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
