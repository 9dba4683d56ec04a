reserve_version: 1
sha256: 7004c6710d6c7a06608b0cec1a91ac6589a2d74ab285de718cf12ebd44cafc56
command: python -m benchmarks.reserve.tune FOLDER 420
trials: 28
weights:
  load: {bias: -0.3278537412062557, spread: 0.00556534556886186, trend_4m: -0.1964695996855062,
    new_history: 0.18672640086746017, utilization: -0.2905493037391471, missed_2h: 0.37719621075421284,
    output: -0.4983294872783915, shared_prompt: -0.09467004397570628, has_admission: 0.5272106472243651}
  formula: {bias: -0.8042915187263943, new_history: 0.7549660226527817, trend_4m: 0.4330127940406908,
    output: -0.08099245790303139}
  hysteresis: {bias: 0.18456483089491188}
inputs: [load, trend_1m, trend_4m, trend_15m, growth, spread, rise, peak_30m, peak_4h,
  new_history, utilization, running, engines, kv_usage, wait, peer_latency, load_over_demand,
  missed_2m, missed_15m, missed_2h, utilization_over_missed, caution, requests, target,
  start_time, slo, output, prompt, shared_prompt, minor_tiers, has_admission, goodput_over_capacity,
  load_scale, formula_scale, hysteresis_scale]
outputs: [load, formula, hysteresis]
