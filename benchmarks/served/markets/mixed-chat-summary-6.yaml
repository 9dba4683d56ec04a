defaults: [_base, _lab]
name: mixed-chat-summary-6
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
tick_s: 5
mix_s: 7200
reward: {gpu_cost: 400}
recorded: {source: servegen_m_large}
workloads:
  summary: {lengths: summary, slo_s: 300, max_tokens: 1024, service_tier: flex}
  chat: {lengths: chat, slo_s: 60, ttft_s: 2, tpot_s: 0.04, max_tokens: 1024, service_tier: priority}
providers:
- count: 2
  profiles: [a100_qwen3_8b]
  regions: [lab]
  workloads: [summary, chat]
  start_s: [40, 90]
  demand:
    unit: requests_per_s
    schedule:
    - [86400, 1.08, 2.52]
- count: 4
  profiles: [rtx4090_qwen3_8b]
  regions: [lab]
  workloads: [summary, chat]
  start_s: [40, 90]
  demand:
    unit: requests_per_s
    schedule:
    - [86400, 1.08, 2.52]
