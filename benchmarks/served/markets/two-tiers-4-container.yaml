defaults: [_base, _lab]
name: two-tiers-4-container
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
mix_s: 86400
reward: {gpu_cost: 113.2}
workloads:
  chat: {lengths: chat, slo_s: 30, max_tokens: 400, service_tier: priority}
  summary: {lengths: summary, slo_s: 300, max_tokens: 1024, service_tier: flex}
providers:
- count: 4
  profiles: [h100_qwen3_32b]
  regions: [lab]
  workloads: [chat, summary]
  start_s: [90, 180]
  demand:
    unit: requests_per_s
    schedule:
    - [7200, 1.0396, 1.6723]
    - [14400, 1.0396, 1.6723]
    - [21600, 1.0396, 1.6723]
    - [28800, 1.0396, 1.6723]
    - [36000, 1.0396, 1.6723]
    - [43200, 1.0396, 1.6723]
    - [50400, 1.0396, 1.6723]
    - [57600, 1.0396, 1.6723]
    - [64800, 1.0396, 1.6723]
    - [72000, 1.0396, 1.6723]
    - [79200, 1.0396, 1.6723]
    - [86400, 1.0396, 1.6723]
    shift_s: 7200
recorded: {source: servegen_m_large}
tick_s: 5
