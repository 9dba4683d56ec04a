# Part of ppo_provider's training: 20 to 32 very unequal providers
defaults: [markets-large]
name: markets-medium
min_providers: 20
providers:
  - count: 32
    profiles: [a100_qwen3_32b, a100_qwen3_8b, h100_qwen3_4b, l4_qwen3_8b, rtx6000ada_qwen3_32b_int4, rtx4090_qwen3_4b, rtx4090_qwen3_8b, rtx3090_qwen3_4b]
    regions: [europe, america, asia]
    workloads: [batch, interactive]
    start_s: [20, 120]
    demand: {unit: share_of_capacity, schedule: [[2400, 0.75, 2.75]], burst: {factor: 3, burst_s: 60, calm_s: 180}}
