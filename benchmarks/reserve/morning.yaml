# Six GPUs with long answers, during two hours of a test day's morning rise
defaults: [_base, _lab]
name: morning
horizon_s: 7200
arrivals_until_s: 7200
decision_interval_s: 20
reward: {gpu_cost: 110}
recorded: {source: azure2024_code, start_s: 43200}
workloads:
  reasoning: {lengths: reasoning, slo_s: 400, max_tokens: 4096, service_tier: default}
providers:
  - count: 6
    profiles: [rtx4090_qwen3_8b]
    regions: [lab]
    workloads: [reasoning]
    start_s: [90, 180]
    demand: {unit: share_of_goodput, schedule: [[7200, 1.3, 1.7]]}
