defaults: [_base, _world]
name: summary-6-container
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
mix_s: 86400
reward: {gpu_cost: 1021.4}
workloads:
  summary: {lengths: summary, slo_s: 120, max_tokens: 1024, service_tier: flex}
providers:
- count: 6
  profiles: [rtx4090_llama31_8b]
  regions: [europe, america, asia]
  workloads: [summary]
  start_s: [90, 180]
  demand:
    unit: requests_per_s
    schedule:
    - [7200, 0.7124, 1.9995]
    - [14400, 0.7124, 1.9995]
    - [21600, 0.7124, 1.9995]
    - [28800, 0.7124, 1.9995]
    - [36000, 0.7124, 1.9995]
    - [43200, 0.7124, 1.9995]
    - [50400, 0.7124, 1.9995]
    - [57600, 0.7124, 1.9995]
    - [64800, 0.7124, 1.9995]
    - [72000, 0.7124, 1.9995]
    - [79200, 0.7124, 1.9995]
    - [86400, 0.7124, 1.9995]
    shift_s: 7200
recorded: {source: azure2024_conv}
tick_s: 5
