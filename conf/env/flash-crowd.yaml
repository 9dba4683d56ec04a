# A flash crowd: everybody's load is light, but for two minutes in which two of eight are asked far more than they can do
defaults: [_base, _lab, _tiers]
name: flash-crowd
duel_slots: 128
providers:
  - count: 2  # struck by the crowd
    profiles: &hardware [a100_qwen3_8b, a100_qwen3_4b, l40s_qwen3_4b, rtx6000ada_qwen3_4b, rtxpro6000_qwen3_8b, rtx4090_qwen3_4b, rtx3090_qwen3_4b]
    regions: [lab]
    workloads: [batch, interactive]
    demand: {unit: share_of_capacity, schedule: [[300, 0.5, 1], [420, 10, 15], [900, 0.5, 1]]}
  - count: 6
    profiles: *hardware
    regions: [lab]
    workloads: [batch, interactive]
    demand: {unit: share_of_capacity, schedule: [[900, 0.5, 1.5]]}
