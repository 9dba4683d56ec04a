# Part of ppo_provider's training: short chats with capacity to spare, where overloads do not drown the cost of a needless start
defaults: [waves-chat]
name: markets-chat
reward: {gpu_cost: 450, gpu_cost_spread: 3.2}
providers:
  - count: 10
    profiles: [rtx3090_qwen3_8b, rtx3090_qwen3_8b, rtx4090_qwen3_8b]
    regions: [lab]
    workloads: [chat]
    demand: {unit: requests_per_s, schedule: [[1200, 0.1, 1.5], [2400, 0.1, 1.5]], shift_s: 1200, burst: {factor: 2, burst_s: 60, calm_s: 180}}
