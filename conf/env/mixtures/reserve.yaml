# The markets of preset=reserve. Each episode draws one group: up to `count` providers with one or two of its profiles, and one
# start time. The peak demand of a provider is drawn from the range of the schedule
defaults: [_waves, _world]
name: reserve
min_providers: 2
draw: {slack: [0.7, 1.5]}
wave: null
engine_slowdown_spread: 1.4
limits: {target_attainment: 0.99}
workloads:
  streamed_chat: {lengths: chat, slo_s: 75, ttft_s: 3.5, tpot_s: 0.1, max_tokens: 1024, service_tier: default}
  conversation: {lengths: conversation, slo_s: 60, max_tokens: 1024, service_tier: default}
  urgent_chat: {lengths: chat, slo_s: 30, max_tokens: 400, service_tier: priority}
  code: {lengths: code, slo_s: 12, max_tokens: 128, service_tier: priority}
  summary: {lengths: summary, slo_s: 150, max_tokens: 1024, service_tier: flex}
  patient_summary: {lengths: summary, slo_s: 250, max_tokens: 1024, service_tier: flex}
  reasoning: {lengths: reasoning, slo_s: 380, ttft_s: 12, max_tokens: 4096, service_tier: default}
  agent:
    lengths: agent
    max_tokens: 4096
    service_tier: default
    slo_s: 500
    ttft_s: 25
    sessions: {turns: 60, pause_s: 17, pause_sigma: 1.5, new_tokens: 700, new_tokens_sigma: 1.3, max_context: 128000}
providers:
  - &chat
    count: 10
    profiles: [rtx3090_llama31_8b, rtx4090_qwen3_8b, l40s_qwen3_8b, a100_qwen3_8b, a100_qwen3_32b, h100_qwen3_32b, rtxpro6000_qwen3_32b]
    regions: [europe, america]
    workloads: [streamed_chat]
    start_s: [25, 600]
    demand: {unit: share_of_goodput, schedule: [[2400, 0.45, 0.75]]}
  - {<<: *chat, count: 6}
  - {<<: *chat, count: 6, workloads: [conversation]}
  - {<<: *chat, count: 5, workloads: [code]}
  - &summary
    <<: *chat
    count: 14
    profiles: [rtx4090_llama31_8b, l40s_qwen3_8b, a100_qwen3_8b, h100_qwen3_8b, a100_qwen3_32b, h200_qwen3_32b, rtxpro6000_qwen3_32b]
    workloads: [summary]
    demand: {unit: share_of_goodput, schedule: [[2400, 0.7, 1]]}
  - {<<: *summary, workloads: [patient_summary, urgent_chat], demand: {unit: share_of_goodput, schedule: [[2400, 0.8, 1.3]]}}
  - {<<: *summary, workloads: [reasoning], demand: {unit: share_of_goodput, schedule: [[2400, 1.1, 1.7]]}}
  - <<: *summary
    profiles: [h100_qwen3_8b, h200_qwen3_8b, rtxpro6000_qwen3_8b]
    workloads: [agent]
    demand: {unit: requests_per_s, schedule: [[2400, 0.003, 0.006]]}  # new sessions
