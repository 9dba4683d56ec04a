"""Generates files of counts, each with its true demand, and the clocks and dialects of all generated tables."""

import gzip
import json
import random
from datetime import UTC, datetime
from itertools import accumulate, product
from statistics import fmean

START_S = 1_747_094_400  # 2025-05-13 00:00 UTC
SPANS = {"2 hours": (120, 60), "6 hours": (360, 60), "1 day": (1440, 60), "4 days": (96, 3600)}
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
SERVICES = "search", "code"
"""The other columns that count requests."""


def date(time_s):
    return datetime.fromtimestamp(START_S + time_s, UTC)


def table(header, rows):
    return "\n".join([header, *(",".join(map(str, row)) for row in rows)]) + "\n"


def series(shape, span):
    """Return (time in s, value) for each bin, and the true requests per s by the name of each meaning."""
    bins, step_s = SPANS[span]
    counts = random.Random(bins).choices(range(20, 61), k=bins)
    totals = list(accumulate(counts))
    values = {
        "noise": counts,
        "ramp": range(10, 10 + bins),
        "high ramp": range(5000, 5000 + bins),
        "slowing ramp": [10 + 2 * index + 8 * min(index, bins // 2) for index in range(bins)],
        "counter": [500 + total for total in totals],
        "restarting counter": [total - totals[index - index % (bins // 4)] for index, total in enumerate(totals)],
    }[shape]
    truths = {"counts": fmean(values) / step_s, "a counter": (values[-1] - values[0]) / (bins - 1) / step_s}
    if "counter" in shape:
        truths = {"a counter": fmean(counts) / step_s, "counts": truths["counts"]}
    return [(step_s * index, value) for index, value in enumerate(values)], truths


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


def files():
    """Yield a name, a file's content, the settings under env.recorded, and its true requests per s as `series` does."""
    for shape, span in product(("noise", "ramp", "high ramp", "slowing ramp", "counter", "restarting counter"), SPANS):
        points, truths = series(shape, span)
        for tool, text in exports(points).items():
            if tool == "column rps":
                meant = {"rates": fmean(value for _, value in points)}
            else:  # whatever rises in such a series is a counter
                is_counter = shape != "noise" and tool.startswith(("column requests_total", "Prometheus", "Datadog"))
                meant = {"a counter": truths["a counter"]} if is_counter else truths
            if " " not in shape or "counter" in shape or tool.startswith("column"):
                yield f"{shape} over {span}, {tool}", text, {}, meant
    yield from with_gaps(series("noise", "1 day")[0])

    points, truths = series("counter", "4 days")
    mean = fmean(value for _, value in points)
    for values, rate in {
        "counts": mean / 3600,
        "counters": truths["a counter"],
        "rates": mean,
        "rates_per_minute": mean / 60,
    }.items():
        yield "rising values", table("t_s,chat", points), {"values": values}, {values: rate}
    for settings in {"split": "train"}, {"split": "test"}, {"normalize": True}, {"start_s": 7200}, {"any_hour": True}:
        yield "4 days", table("t_s,chat", series("noise", "4 days")[0]), settings, {}
    points, truths = series("noise", "2 hours")
    yield from with_other_columns(points, truths["counts"])
    for name, content, rate in layouts(points, truths["counts"]):
        yield name, content, {}, {"counts": rate}


def with_gaps(points):
    gaps = {"short gap": range(2, 58), "long gap": range(300, 420), "both gaps": [3, *range(300, 420)], "sparse": range(3, 1400, 4)}
    for (gap, missing), settings in product(gaps.items(), ({}, {"zero_gaps": True}, {"gaps": "zero"}, {"gaps": "previous"})):
        kept = [point for index, point in enumerate(points) if index not in missing]
        filled = accumulate((None if index in missing else value for index, (_, value) in enumerate(points)), lambda a, b: b or a)
        missed, empty = {"missed samples": sum(filled) / 86_400}, {"empty bins": sum(value for _, value in kept) / 86_400}
        for tool in "column requests", "Prometheus sum()", "CloudWatch":
            if "gaps" in settings:
                truths = empty if settings["gaps"] == "zero" else missed
            else:
                truths = empty if tool == "CloudWatch" or 300 in missing else missed | empty
            yield f"{gap}, {tool}", exports(kept)[tool], settings, truths


def with_other_columns(points, rate):
    other = fmean(10 + value % 7 for _, value in points) / 60
    for first, second in product(("chat", "requests"), OTHER_COLUMNS):
        text = table(f"t_s,{first},{second}", [(time_s, value, 10 + value % 7) for time_s, value in points])
        truths = {"a service": rate + other} if second in SERVICES else {"a quantity": rate, "a service": rate + other}
        yield f"{second} beside {first}", text, {}, truths
        yield f"{second} beside {first}", text, {"columns": [second]}, {"a service": other}
    text = table("t_s,chat,price_lookup", [(time_s, value, 9 * value) for time_s, value in points])
    yield "a large price_lookup beside chat", text, {}, {"a service": 10 * rate}
    yield "only connections", table("t_s,connections", points), {}, {"a service": rate}
    for label, names in {"model": ("small", "large"), "code": (200, 500), "metric": ("requests", "running")}.items():
        rows = [(time_s, name, value + 9 * index) for time_s, value in points for index, name in enumerate(names)]
        yield (
            f"rows by {label}",
            table(f"t_s,{label},value", rows),
            {},
            {"counts": rate if label == "metric" else 2 * rate + 9 / 60},
        )


def layouts(points, rate):
    for name, clock in CLOCKS.items():
        yield name, table("Time,requests", [(clock(time_s), value) for time_s, value in points]), rate
    for name, encode in DIALECTS.items():
        yield name, encode(table("t_s,requests", points)), rate
    cells = {"{}.5": rate + 0.5 / 60, "{} req/s": 60 * rate, "{} req/m": rate, "{}K": 1000 * rate, '"1,0{}"': rate + 1000 / 60}
    for cell, meant in (cells | {"{} ms": None}).items():
        yield f"cells like {cell.format(40)}", table("t_s,chat", [(time_s, cell.format(value)) for time_s, value in points]), meant
    for cell, meant in {"": rate, "NaN": rate, "-1": None, "many": None}.items():
        yield f"one cell {cell!r}", table("t_s,requests", [points[0], (60, cell), *points[2:]]), meant
    yield "nameless fractions", table("t_s,value", [(time_s, 1.01 * value) for time_s, value in points]), 1.01 * rate
    yield "newest first", table("t_s,requests", points[::-1]), rate
    yield "a row of totals", table("t_s,requests", [*points, ("Total", sum(value for _, value in points))]), rate
