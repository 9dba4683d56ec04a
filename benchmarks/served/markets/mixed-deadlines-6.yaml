defaults: [_base, _lab]
name: mixed-deadlines-6
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
tick_s: 5
mix_s: 7200
reward: {gpu_cost: 200}
recorded: {source: servegen_m_mid}
workloads:
  think: {lengths: reasoning, slo_s: 400, max_tokens: 4096, service_tier: flex}
  quick: {lengths: reasoning, slo_s: 30, max_tokens: 1024, service_tier: priority}
providers:
- count: 6
  profiles: [a100_qwen3_8b]
  regions: [lab]
  workloads: [think, quick]
  start_s: [40, 90]
  demand:
    unit: requests_per_s
    schedule:
    - [86400, 0.48, 1.12]
