reserve_version: 1
sha256: bc131b19e08b0449b57338191fd29beccd1e11f052bfa99580e07dca95d9ca7e
name: ppo_reserve
command: wwwserve train preset=reserve seed=1 eval_seeds=2
training:
  seed: 1
  cpu_s: 499
  name: ppo_reserve
  demand: bundled
  providers: ppo_provider_v2
  markets: 32
  synthetic_share: 0.25
  synthetic_weight: 0.12
  targets: [0.95, 0.999]
  miss_weight: 7.0
  synthetic_miss_weight: 24.0
  start_weight: 3.0
  steps: 240000
  rollout: 24
  epochs: 4
  learning_rate: 0.0003
  gamma: 0.96
  gae_lambda: 0.9
  noise: [0.5, 0.25]
  hidden: [64, 64]
  rule:
    load: {bias: -0.4, spread: 0.1, trend_4m: -0.15, new_history: 0.3, utilization: -0.3,
      missed_2h: 0.25, output: -0.45, shared_prompt: -0.1, has_admission: 0.4}
    formula: {bias: -0.9, new_history: 1.1, trend_4m: 0.3, output: -0.2}
    hysteresis: {bias: 0.2}
  margin:
    load: {bias: -0.85, output: 0.3, shared_prompt: 0.5, missed_2h: 0.35, new_history: 0.35}
days: ['azure2024_code, day 0', 'azure2024_code, day 1', 'azure2024_code, day 2',
  'azure2024_code, day 3', 'azure2024_conv, day 0', 'azure2024_conv, day 1', 'azure2024_conv,
    day 2', 'servegen_m_large, day 1', 'servegen_m_large, day 2', 'servegen_m_large,
    day 3', 'servegen_m_mid, day 0', 'servegen_m_mid, day 1', 'servegen_m_mid, day
    2', 'servegen_m_small, day 0', 'servegen_m_small, day 1', 'servegen_m_small, day
    2', 'servegen_m_small, day 3']
results: docs/leaderboard.md#the-reserve
inputs: [load, trend_1m, trend_4m, trend_15m, growth, spread, rise, peak_30m, peak_4h,
  new_history, utilization, running, engines, kv_usage, wait, peer_latency, load_over_demand,
  missed_2m, missed_15m, missed_2h, utilization_over_missed, caution, requests, target,
  start_time, slo, output, prompt, shared_prompt, minor_tiers, has_admission, goodput_over_capacity,
  load_scale, formula_scale, hysteresis_scale]
outputs: [load, formula, hysteresis]
