"""The same demand, as monitoring tools and spreadsheets export it."""

import gzip
import json
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import numpy as np
import pytest

from wwwserve.conf.count_format import CountFormat
from wwwserve.envs.demand import count_layout, recorded
from wwwserve.envs.demand.count_plot import plot_demand
from wwwserve.envs.demand.count_table import read_counts

COUNTS = [600] * 12 + [1800] * 24 + [300] * 12
"""Requests in bins of 5 minutes."""


def samples(start: str = "2025-06-20 00:00Z", zone: str = "Europe/Berlin") -> list[dict]:
    times = [datetime.fromisoformat(start) + timedelta(minutes=5 * index) for index in range(len(COUNTS))]
    return [
        {"t": f"{time:%F %T}", "iso": time.isoformat(), "local": time.astimezone(ZoneInfo(zone)), "unix": int(time.timestamp())}
        | {"n": count, "half": count // 2, "rps": count / 300, "rpm": count // 5, "sum": sum(COUNTS[:index])}
        for index, (time, count) in enumerate(zip(times, COUNTS, strict=True))
    ]


SAMPLES = samples()
AUTUMN = samples("2025-10-25 23:00Z")


def rows(pattern: str, chosen: list[dict] = SAMPLES) -> str:
    return "".join("\n" + pattern.format(**sample) for sample in chosen)


def points(*keys: str) -> list[list]:
    return [[sample[key] for key in keys] for sample in SAMPLES]


EXPORTS = {
    "grafana, pods in turn": "Time,a,b" + rows("{t},{n},", SAMPLES[:20]) + rows("{t},undefined,{n}", SAMPLES[20:]),
    "grafana, null": "Time,a" + rows("{t},{n}", SAMPLES[:5]) + rows("{t},null", SAMPLES[5:7]) + rows("{t},{n}", SAMPLES[7:]),
    "grafana, series as rows": "Series;Time;Value" + rows("a;{iso};{half}") + rows("b;{iso};{half}"),
    "grafana, a time per series": "Time,a,Time,b" + rows("{t},{half},{t},{half}"),
    "grafana, total column": "Time,a,b,Total" + rows("{t},{half},{half},{n}"),
    "grafana, other units": "Time,requests,p95 latency,GPU %" + rows("{t},{n},120 ms,45%"),
    "grafana, rate with unit": "Time,rate(a[5m])" + rows("{t},{rps} req/s"),
    "rate": "Time,sum(rate(vllm:request_success_total[5m]))" + rows("{unix}000,{rps}"),
    "rate per minute": "Time,sum(rate(a[5m])) * 60" + rows("{t},{rpm}"),
    "increase over another window": "Time,increase(a_total[1m])" + rows("{t},{rpm}"),
    "counter beside an idle one": "Time,pod-a,pod-b" + rows("{t},{sum},7000"),
    "counter with a restart": "Time,a_total" + rows("{t},9{sum:06}", SAMPLES[:20]) + rows("{t},{sum}", SAMPLES[20:]),
    "counter with a gap": "Time,vllm:e2e_request_latency_seconds_count" + rows("{t},{sum}", SAMPLES[:4] + SAMPLES[7:]),
    "metrics as rows": "__name__,timestamp,value" + rows("requests_total,{unix},{sum}\nprompt_tokens_total,{unix},{sum}0"),
    "numeric labels": "time,instance,code,value" + rows("{t},10.0.0.1:80,200,{half}\n{t},10.0.0.1:80,429,{half}"),
    "missed scrapes": "Time,a" + rows("{t},{n}", SAMPLES[:4] + SAMPLES[7:]),
    "overlapping exports": "Time,a" + rows("{t},{n}", SAMPLES[:22]) + "\nTime,a" + rows("{t},{n}", SAMPLES[20:]),
    "prometheus api": {"data": {"result": [{"metric": {"pod": "a"}, "values": points("unix", "sum")}]}},
    "datadog": "query,group,time,value" + rows("hits,team:a,{iso},{half}") + rows("hits,team:b,{iso},{half}"),
    "datadog, rate": "query,group,time,value" + rows("sum:hits.as_rate(),*,{iso},{rps}"),
    "datadog api": {"series": [{"expression": "sum:hits{*}.as_count()", "pointlist": points("unix", "n")}]},
    "cloudwatch console": "Id,m1,m2\nMessages,,\nLabel,Invocations,InputTokenCount" + rows("{local:%Y/%m/%d %T},{n},9000"),
    "cloudwatch logs": "bin(5m),count(*)" + rows("{t}.000,{n}", SAMPLES[::-1]),
    "cloudwatch data": {"MetricDataResults": [{"Label": "a", "Timestamps": [one["iso"] for one in SAMPLES], "Values": COUNTS}]},
    "cloudwatch statistics": {"Label": "a", "Datapoints": [{"Timestamp": time, "Sum": n} for time, n in points("iso", "n")]},
    "openai": "start_time,end_time,num_model_requests,model,input_tokens" + rows("{unix},1,{half},4o,9\n{unix},1,{half},o3,9"),
    "influxdb": "#group,false\n,result,table,_start,_time,_value" + rows(",,0,2025-01-01T00:00:00Z,{iso},{n}"),
    "kibana": "@timestamp per 5 minutes,Count of records" + rows('"{local:%b %d, %Y @ %T}.000","{n:,}"'),
    "pivot table": "Row Labels,a,b,Grand Total" + rows("{t},{half},{half},{n}") + "\nGrand Total,27000,27000,54000",
    "totals as a series": "time,team,requests" + rows("{t},a,{half}\n{t},b,{half}\n{t},Total,{n}"),
    "german spreadsheet": "Datum;Uhrzeit;Anfragen" + rows("{local:%d.%m.%Y;%H:%M};{n},0") + "\nSumme;;54000",
    "hours and minutes": "date,hour,minute,requests" + rows("{local:%F},{local.hour},{local.minute},{n}") + "\n,,,54000",
    "clock goes back": "Time,a" + rows("{local:%F %T},{n}", AUTUMN),
    "clock goes back, newest first": "Time,a_total" + rows("{local:%F %T},{sum}", AUTUMN[::-1]),
    "clock with offsets": "Time,a" + rows("{local},{n}", AUTUMN),
    "clock goes forward": "Time,a" + rows("{local:%m/%d/%Y %I:%M %p},{n}", samples("2021-03-14 05:00Z", "America/New_York")),
}


def write(folder: Path, content: str | dict) -> Path:
    path = folder / "counts.csv"
    path.write_text(content if isinstance(content, str) else json.dumps(content), encoding="utf-8")
    return path


@pytest.mark.parametrize("layout", EXPORTS)
def test_every_layout_gives_the_same_requests(tmp_path, layout):
    (day,) = recorded.days(str(write(tmp_path, EXPORTS[layout])), "test")
    assert (day.step_s, day.counts.sum(axis=1).tolist()) == (300, COUNTS)


@pytest.mark.parametrize(
    ("text", "setting", "value", "total"),
    [
        ("t_s,a\n0,3\n60,3\n7200,3", "zero_gaps", True, 9),
        ("t_s,output_tokens\n0,3\n3630,4", "columns", ("output_tokens",), 7),
    ],
)
def test_a_refusal_names_the_setting_that_plays_the_file(tmp_path, text, setting, value, total):
    source = str(write(tmp_path, text))
    with pytest.raises(ValueError, match=f"env.recorded.{setting}="):
        recorded.days(source, "test")
    demand = recorded.RecordedDemand(source, normalize=False, **{setting: value})
    assert recorded.factors(demand, 1, 7260).sum() * recorded.STEP_S == pytest.approx(total)


@pytest.mark.parametrize(
    ("text", "stated", "counts"),
    [
        ("minute,a_total\n0,1\n1,3\n2,6", {"values": "counts"}, [1, 3, 6]),
        ("minute,rps\n0,1\n1,3\n2,6", {"values": "counters"}, [2, 3, 3]),
        ("minute,requests\n0,1\n1,3", {"values": "rates"}, [60, 180]),
        ("minute,a\n0,1 req/s\n2,3 req/s", {"values": "rates_per_minute"}, [2, 6]),
        ("hour,count(*)\n0,1\n1,3\n4,6", {"gaps": "previous"}, [1, 3, 3, 3, 6]),
        ("minute,a\n0,0\n1,3\n3,6", {"gaps": "zero"}, [0, 3, 0, 6]),
        ("minute,a\n0,0\n1,3\n3,6", {"zero_gaps": True}, [0, 3, 0, 6]),
        ("minute,requests,code,day\n0,1,2,3\n1,?,4,5", {"columns": ("code", "day")}, [5, 9]),
        ("minute,team,a,b\n0,x,1,9\n0,y,2,9\n1,x,4,9", {"columns": ("a",)}, [3, 4]),
        ("minute,tenant,a\n0,7,1\n0,8,2\n1,7,4", {"label_columns": ("tenant",)}, [3, 4]),
        ("elapsed_s,a\n0,1\n60,3", {"time_column": "elapsed_s"}, [1, 3]),
    ],
)
def test_what_is_stated_wins(tmp_path, text, stated, counts):
    table = read_counts(write(tmp_path, text), recorded.RecordedDemand(**stated).format)
    assert table.counts.sum(axis=1).tolist() == counts


@pytest.mark.parametrize(("name", "bins"), [("requests", 48), ("search", 30)])
def test_a_short_counter_is_refused_with_the_setting_of_its_place(tmp_path, name, bins):
    with pytest.raises(ValueError, match=r"agents\.demand_format\.values"):
        read_counts(write(tmp_path, f"Time,{name}" + rows("{t},{sum}", SAMPLES[:bins])), CountFormat(), "agents.demand_format")


def test_services_play_and_other_quantities_do_not(tmp_path):
    services = "code", "ms_teams", "batch_queue", "price_bot", "back_end", "gpu", "token_service"
    names = *services, "latency_ms", "queue_depth", "InputTokenCount", "errors"
    assert read_counts(write(tmp_path, ",".join(["time", *names]) + rows("{t}" + ",{n}" * len(names)))).columns == services


def test_cloudwatch_omits_bins_without_requests(tmp_path):
    kept = SAMPLES[:4] + SAMPLES[5:20] + SAMPLES[40:]
    answer = {"Label": "a", "Datapoints": [{"Timestamp": sample["iso"], "Sum": 1} for sample in kept]}
    assert read_counts(write(tmp_path, answer)).counts[:, 0].tolist() == [sample in kept for sample in SAMPLES]


def test_a_series_that_omits_its_zeros_gets_zeros(tmp_path):
    table = read_counts(write(tmp_path, "time,team,requests" + rows("{t},a,{n}") + rows("{t},b,1", SAMPLES[::4])))
    assert table.counts[:, 1].tolist() == [1, 0, 0, 0] * 12


def test_filled_bins_are_reported_and_plotted(tmp_path):
    path = write(tmp_path, EXPORTS["missed scrapes"])
    table = read_counts(path)
    assert np.flatnonzero(table.is_filled).tolist() == [4, 5, 6] and "filled in 3 " in table.summary
    assert plot_demand(recorded.RecordedDemand(str(path)), tmp_path).read_bytes().startswith(b"\x89PNG")
    assert plot_demand(recorded.RecordedDemand(), tmp_path) is None


@pytest.mark.parametrize(
    "content", [b"0" * 2000, gzip.compress(b"0" * 2000), b"t_s,a\n0,1\n1,1\n999999999,1"], ids=["file", "gzip", "span"]
)
def test_an_export_beyond_the_limits_is_refused(tmp_path, monkeypatch, content):
    monkeypatch.setattr(count_layout, "MAX_BYTES", 1000)
    (tmp_path / "counts.csv").write_bytes(content)
    with pytest.raises(ValueError, match=r"at most .* export longer bins"):
        read_counts(tmp_path / "counts.csv")


def test_a_bundled_name_does_not_shadow_a_users_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write(tmp_path, EXPORTS["rate"]).rename("azure2024_code")
    assert [day.counts.sum() for day in recorded.days("azure2024_code", "test")] == [sum(COUNTS)]
