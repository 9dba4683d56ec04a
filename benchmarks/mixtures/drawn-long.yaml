# Part of ppo_provider_v2's training: as drawn-short, with long answers
defaults: [_waves, _lab]
name: drawn-long
draw: {slack: [0.7, 1.5]}
wave: {level: [0.5, 1.1], depth: [0.8, 1], period_s: [2400, 14400]}
engine_slowdown_spread: 1.3
reward: {gpu_cost: 110, gpu_cost_spread: 2.5}
workloads:
  reasoning: {lengths: reasoning, slo_s: 360, ttft_s: 12, max_tokens: 4096, service_tier: default}
providers:
  - &group
    count: 10
    profiles: [rtx4090_qwen3_8b, l40s_qwen3_8b, a100_qwen3_8b, h100_qwen3_8b, a100_qwen3_32b, h200_qwen3_32b, rtxpro6000_qwen3_32b]
    regions: [lab]
    workloads: [reasoning]
    start_s: [5, 600]
    demand: {unit: share_of_goodput, schedule: [[1200, 0.5, 1.7], [2400, 0.5, 1.7]], shift_s: 1200}
  - {<<: *group, start_s: [100, 600]}
