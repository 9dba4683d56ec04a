# Part of ppo_provider's training: each episode draws short requests of one kind, 2 to 10 GPUs, and a demand curve, some with idle hours
defaults: [_waves, _lab]
name: markets-traffic
request_slots: 2048
draw: {slack: [0.8, 2]}
wave: {level: [0.35, 1], depth: [0.8, 1], period_s: [2400, 14400]}
reward: {gpu_cost: 450, gpu_cost_spread: 3.2}
workloads:
  chat: {lengths: chat, slo_s: 30, max_tokens: 1024, service_tier: default}
  streamed_chat: {lengths: conversation, slo_s: 60, ttft_s: 3, tpot_s: 0.08, max_tokens: 1024, service_tier: default}
  urgent_chat: {lengths: chat, slo_s: 20, max_tokens: 400, service_tier: priority}
  code: {lengths: code, slo_s: 8, max_tokens: 128, service_tier: priority}
  summary: {lengths: summary, slo_s: 60, max_tokens: 1024, service_tier: flex}
providers:
  - &group
    count: 10
    profiles: [rtx3090_qwen3_8b, rtx3090_qwen3_4b, rtx4090_qwen3_8b, rtx6000ada_qwen3_8b]
    regions: [lab]
    workloads: [chat]
    start_s: [20, 240]
    demand: &demand {unit: share_of_goodput, schedule: [[1200, 0.1, 0.9], [2400, 0.1, 0.9]], shift_s: 1200, burst: {factor: 2, burst_s: 60, calm_s: 180}}
  - {<<: *group, demand: {<<: *demand, unit: requests_per_s, schedule: [[1200, 0.1, 2.2], [2400, 0.1, 2.2]]}}
  - {<<: *group, workloads: [streamed_chat]}
  - {<<: *group, count: 6, workloads: [code]}
  - {<<: *group, workloads: [summary]}
  - {<<: *group, workloads: [summary, urgent_chat]}
