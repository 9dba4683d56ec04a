defaults: [_base, _world]
name: reasoning-8-process
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
mix_s: 86400
reward: {gpu_cost: 17.1}
workloads:
  think: {lengths: reasoning, slo_s: 400, ttft_s: 10, max_tokens: 4096, service_tier: default}
providers:
- count: 8
  profiles: [h100_qwen3_32b, a100_qwen3_32b]
  regions: [europe, america, asia]
  workloads: [think]
  start_s: [30, 60]
  demand:
    unit: requests_per_s
    schedule:
    - [7200, 0.0633, 0.1685]
    - [14400, 0.0633, 0.1685]
    - [21600, 0.0633, 0.1685]
    - [28800, 0.0633, 0.1685]
    - [36000, 0.0633, 0.1685]
    - [43200, 0.0633, 0.1685]
    - [50400, 0.0633, 0.1685]
    - [57600, 0.0633, 0.1685]
    - [64800, 0.0633, 0.1685]
    - [72000, 0.0633, 0.1685]
    - [79200, 0.0633, 0.1685]
    - [86400, 0.0633, 0.1685]
    shift_s: 7200
recorded: {source: servegen_m_small}
tick_s: 5
