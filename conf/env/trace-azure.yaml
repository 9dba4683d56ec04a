# Recorded conversations: eight providers, each with its own ten minutes of one hour of a production service
# source    envs/demand/data/traces/azure-conversation.csv, which says where it is from and how it was cut
# inferred  the hardware, half of it too small for its own users, and what they expect
defaults: [_base, _lab]
name: trace-azure
horizon_s: 720
arrivals_until_s: 600
request_slots: 2048
reward: {credit: 0.5}
workloads: {chat: {lengths: chat, slo_s: 40, max_tokens: 1024, service_tier: default}}  # 1,000 tokens is the longest answer of the trace
providers:
  - count: 8
    profiles: [l4_qwen3_8b, rtx3090_qwen3_4b]
    regions: [lab]
    workloads: [chat]
    demand: {unit: requests_per_s, trace: azure-conversation}
