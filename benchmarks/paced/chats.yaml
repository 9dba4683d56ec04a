# Conversations about long documents on three GPUs, whose users' demand is unequal
defaults: [_base, _lab]
name: chats
horizon_s: 360
arrivals_until_s: 300
decision_interval_s: 20
engine_jitter: 0
workloads:
  chat:
    lengths: conversation
    max_tokens: 1024
    service_tier: default
    slo_s: 60
    sessions: {turns: 8, pause_s: 20, pause_sigma: 0.7, new_tokens: 800, new_tokens_sigma: 1.2, max_context: 32768}
providers:
  - {count: 1, profiles: [a100_qwen3_8b], regions: [lab], workloads: [chat], demand: {unit: requests_per_s, schedule: [[300, 0.15, 0.15]]}}
  - {count: 2, profiles: [l40s_qwen3_4b], regions: [lab], workloads: [chat], demand: {unit: requests_per_s, schedule: [[300, 0.04, 0.04]]}}
