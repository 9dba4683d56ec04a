# 64 providers under the waves of the default scenario, on hardware that no training has
defaults: [_waves, _world, _tiers]
name: waves-crowd
min_providers: null
wave: {level: [0.25, 0.75], depth: [0.3, 0.9], period_s: [1500, 4500]}
providers:
  - count: 64
    profiles: [h100_qwen3_8b, h100_qwen3_32b, h200_qwen3_32b, rtxpro6000_qwen3_32b, l4_qwen3_4b, l40s_qwen3_8b]
    regions: [europe, america, asia]
    workloads: [batch, interactive]
    start_s: [38, 98]
    demand: {unit: share_of_capacity, schedule: [[2400, 0.75, 2.75]], burst: {factor: 3, burst_s: 60, calm_s: 180}}
    availability: {mtbf_s: 6000}
