# Each of eight providers has two clients of a service, on a test day
defaults: [_base, _lab]
name: clients-large
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
recorded: {source: servegen_m_large_clients}
workloads:
  chat: {lengths: chat, slo_s: 90, ttft_s: 4, tpot_s: 0.1, max_tokens: 1024, service_tier: default}
providers:
  - count: 8
    profiles: [rtx4090_qwen3_8b]
    regions: [lab]
    workloads: [chat]
    start_s: [90, 180]
    demand: {unit: share_of_goodput, schedule: [[86400, 0.65, 0.65]]}
