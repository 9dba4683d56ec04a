# Part of ppo_provider's training: 13 to 64 very unequal providers
defaults: [_waves, _world, _tiers]
name: markets-large
min_providers: 13
wave: {level: [0.2, 0.7]}
reward: {gpu_cost: 350, gpu_cost_spread: 3.2}
providers:
  - count: 64
    profiles: [a100_qwen3_32b, a100_qwen3_8b, h100_qwen3_4b, l4_qwen3_8b, rtx6000ada_qwen3_32b_int4, rtx4090_qwen3_4b, rtx4090_qwen3_8b, rtx3090_qwen3_4b]
    regions: [europe, america, asia]
    workloads: [batch, interactive]
    start_s: [20, 120]
    demand: {unit: share_of_capacity, schedule: [[2400, 0.75, 2.75]], burst: {factor: 3, burst_s: 60, calm_s: 180}}
