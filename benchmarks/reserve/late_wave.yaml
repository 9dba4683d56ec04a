# After three calm hours, demand rises fivefold in 15 minutes. Starts take 5 to 10 minutes
defaults: [_base, _lab]
name: late-wave
horizon_s: 14400
arrivals_until_s: 14400
decision_interval_s: 20
wave: {level: [0.3, 0.3], depth: [1, 1], period_s: [14400, 14400], curves: [[1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 5, 5, 1]]}
workloads:
  summary: {lengths: summary, slo_s: 120, max_tokens: 1024, service_tier: flex}
providers:
  - count: 8
    profiles: [rtx4090_qwen3_8b]
    regions: [lab]
    workloads: [summary]
    start_s: [300, 600]
    demand: {unit: share_of_goodput, schedule: [[14400, 0.85, 0.85]]}
