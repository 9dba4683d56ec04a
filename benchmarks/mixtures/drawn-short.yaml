# Part of ppo_provider_v2's training: each episode draws short requests of one kind, 2 to 12 GPUs, their start time and true
# speed, and a demand curve: a random walk, sudden steps or a day
defaults: [_waves, _lab]
name: drawn-short
request_slots: 2048
draw: {slack: [0.7, 1.5]}
wave: {level: [0.5, 1.1], depth: [0.8, 1], period_s: [2400, 14400]}
engine_slowdown_spread: 1.3
reward: {gpu_cost: 700, gpu_cost_spread: 2.5}
workloads:
  streamed_chat: {lengths: chat, slo_s: 60, ttft_s: 3, tpot_s: 0.1, max_tokens: 1024, service_tier: default}
  conversation: {lengths: conversation, slo_s: 60, max_tokens: 1024, service_tier: default}
  urgent_chat: {lengths: chat, slo_s: 25, max_tokens: 400, service_tier: priority}
  code: {lengths: code, slo_s: 8, max_tokens: 128, service_tier: priority}
  summary: {lengths: summary, slo_s: 150, max_tokens: 1024, service_tier: flex}
providers:
  - &group
    count: 12
    profiles: [rtx3090_qwen3_8b, rtx4090_qwen3_8b, l40s_qwen3_8b, a100_qwen3_8b, a100_qwen3_32b, h100_qwen3_32b, rtxpro6000_qwen3_32b]
    regions: [lab]
    workloads: [streamed_chat]
    start_s: [5, 600]
    demand: {unit: share_of_goodput, schedule: [[1200, 0.3, 1.1], [2400, 0.3, 1.1]], shift_s: 1200, burst: {factor: 1.5, burst_s: 60, calm_s: 180}}
  - {<<: *group, start_s: [150, 600]}
  - {<<: *group, workloads: [conversation]}
  - {<<: *group, count: 4, workloads: [code]}
  - {<<: *group, start_s: [30, 600], workloads: [summary]}
  - {<<: *group, start_s: [150, 600], workloads: [summary]}
  - {<<: *group, start_s: [30, 600], workloads: [summary, urgent_chat]}
