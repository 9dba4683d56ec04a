# Part of ppo_provider's training: three tiers, two named models, very unequal GPUs, and providers with little credit or no users
defaults: [_waves, _world, _tiers]
name: markets-models
min_providers: 5
wave: {level: [0.15, 0.7], depth: [0.2, 1]}
reward: {gpu_cost: 300, gpu_cost_spread: 3.2}
workloads: {standard: {lengths: reasoning, slo_s: 100, max_tokens: 3072, service_tier: default}}
providers:
  - &group
    count: 3
    models: [popular, popular, popular, rare]
    profiles: [a100_qwen3_8b, a100_qwen3_32b, l40s_qwen3_4b, l4_qwen3_8b, rtx6000ada_qwen3_8b, rtxpro6000_qwen3_8b, rtx4090_qwen3_4b]
    regions: [europe, america, asia]
    workloads: [batch, standard, interactive]
    start_s: [15, 240]
    releasable: 0.9
    demand: {unit: share_of_capacity, schedule: [[2400, 0.5, 2.75]], burst: {factor: 3, burst_s: 60, calm_s: 180}}
  - {<<: *group, count: 1, endowment: {wealth: 0.003}}
  - {<<: *group, count: 1, demand: {unit: share_of_capacity, schedule: [[2400, 0, 0]]}}
  - {<<: *group, count: 7}
