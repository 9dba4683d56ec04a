defaults: [_base, _lab]
name: mixed-chat-reasoning-8
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
tick_s: 5
mix_s: 7200
reward: {gpu_cost: 40}
recorded: {source: azure2024_conv}
workloads:
  think: {lengths: reasoning, slo_s: 400, max_tokens: 4096, service_tier: flex}
  chat: {lengths: chat, slo_s: 60, ttft_s: 2, tpot_s: 0.04, max_tokens: 1024, service_tier: priority}
providers:
- count: 4
  profiles: [h100_qwen3_32b]
  regions: [lab]
  workloads: [think, chat]
  start_s: [90, 180]
  demand:
    unit: requests_per_s
    schedule:
    - [86400, 0.102, 0.238]
- count: 4
  profiles: [a100_qwen3_32b]
  regions: [lab]
  workloads: [think, chat]
  start_s: [90, 180]
  demand:
    unit: requests_per_s
    schedule:
    - [86400, 0.102, 0.238]
