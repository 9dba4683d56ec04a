# 4 to 12 unequal GPUs and two service tiers, under demand that rises and falls for all: `wwwserve` in an elastic market
defaults: [_base, _world, _tiers]
name: waves
horizon_s: 2400
arrivals_until_s: 2400
decision_interval_s: 20
mix_s: 900
min_providers: 4
request_slots: 1024
duel_slots: 8
pool_shares: {priority: 0.35, flex: 0.65}
wave: {level: [0.25, 0.75], depth: [0.3, 0.9], period_s: [1500, 4500]}
providers:
  - count: 12
    profiles: [a100_qwen3_8b, a100_qwen3_4b, l40s_qwen3_4b, rtx6000ada_qwen3_4b, rtxpro6000_qwen3_8b, rtx4090_qwen3_4b, rtx3090_qwen3_4b]
    regions: [europe, america, asia]
    workloads: [batch, interactive]                 # load is stated by the size of the first
    start_s: [38, 98]                               # s; source: cold starts in vLLM's blog on sleep mode
    demand:
      unit: share_of_capacity
      schedule: [[300, 0.75, 2.75], [600, 0.75, 2.75], [900, 0.75, 2.75], [1200, 0.75, 2.75], [1500, 0.75, 2.75], [1800, 0.75, 2.75], [2100, 0.75, 2.75], [2400, 0.75, 2.75]]
      shift_s: 300                                  # s, so that loads do not change at once
      burst: {factor: 3, burst_s: 60, calm_s: 180}
    availability: {mtbf_s: 6000}                    # s; crashes are rare and last two minutes
