# Part of ppo_provider's training: long answers in sharp bursts, at a tenfold range of GPU costs
defaults: [waves-reasoning]
name: markets-reasoning
wave: {level: [0.1, 0.9], depth: [0, 1]}
reward: {gpu_cost: 150, gpu_cost_spread: 3.2}
providers:
  - count: 8
    profiles: [a100_qwen3_8b, l40s_qwen3_4b, rtx6000ada_qwen3_4b, rtxpro6000_qwen3_8b, rtx4090_qwen3_4b, rtx3090_qwen3_4b]
    regions: [europe, america]
    workloads: [reasoning]
    start_s: [5, 120]
    releasable: 0.95
    demand: {unit: share_of_capacity, schedule: [[800, 0, 1.5], [1600, 0, 1.5], [2400, 0, 1.5]], shift_s: 2400, burst: {factor: 6, burst_s: 60, calm_s: 300}}
