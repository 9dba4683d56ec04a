# Chats about long documents, on eight equal engines
# source    lengths, turns and pauses: Mooncake's conversation trace (envs/demand/data/lengths/conversation.csv); lognormals match its
#           medians and means
# inferred  the hardware, the load and the objectives
defaults: [_base, _lab]
name: conversations
workloads:
  chat:
    lengths: conversation
    max_tokens: 2048
    service_tier: default
    slo_s: 120
    ttft_s: 10
    tpot_s: 0.05
    sessions: {turns: 1.6, pause_s: 123, pause_sigma: 1.05, new_tokens: 833, new_tokens_sigma: 1.65, max_context: 131072}
providers:
  - count: 8
    profiles: [h100_qwen3_8b]
    regions: [lab]
    workloads: [chat]
    demand: {unit: requests_per_s, schedule: [[900, 0.45, 1.35]]}  # new sessions
