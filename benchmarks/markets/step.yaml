# Chats on eight GPUs that start in two minutes. After 20 minutes, demand triples at once, to 0.8 of what they can serve
defaults: [_base, _lab]
name: step
horizon_s: 2400
arrivals_until_s: 2400
decision_interval_s: 20
workloads:
  chat: {lengths: chat, slo_s: 90, ttft_s: 4, tpot_s: 0.1, max_tokens: 1024, service_tier: default}
providers:
  - count: 8
    profiles: [a100_qwen3_8b]
    regions: [lab]
    workloads: [chat]
    start_s: [120, 120]
    demand: {unit: requests_per_s, schedule: [[1200, 2, 2], [2400, 6, 6]]}
