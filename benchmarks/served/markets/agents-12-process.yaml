defaults: [_base, _lab]
name: agents-12-process
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
mix_s: 86400
reward: {gpu_cost: 29.4}
workloads:
  agent:
    lengths: agent
    slo_s: 600
    ttft_s: 30
    max_tokens: 4096
    service_tier: default
    sessions: {turns: 69, pause_s: 18, pause_sigma: 1.54, new_tokens: 705, new_tokens_sigma: 1.37, max_context: 131072}
providers:
- count: 12
  profiles: [h200_qwen3_8b, rtxpro6000_qwen3_8b]
  regions: [lab]
  workloads: [agent]
  start_s: [30, 60]
  demand:
    unit: requests_per_s
    schedule:
    - [7200, 0.0022, 0.0061]
    - [14400, 0.0022, 0.0061]
    - [21600, 0.0022, 0.0061]
    - [28800, 0.0022, 0.0061]
    - [36000, 0.0022, 0.0061]
    - [43200, 0.0022, 0.0061]
    - [50400, 0.0022, 0.0061]
    - [57600, 0.0022, 0.0061]
    - [64800, 0.0022, 0.0061]
    - [72000, 0.0022, 0.0061]
    - [79200, 0.0022, 0.0061]
    - [86400, 0.0022, 0.0061]
    shift_s: 7200
recorded: {source: servegen_m_large}
tick_s: 5
