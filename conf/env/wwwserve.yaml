# The default scenario, which is `waves` in the elastic market
# Markets with free GPUs, such as the dispatch game, play this file: 3 to 16 providers whose users ask in two service tiers.
# Each episode draws hardware, models, regions, loads and the mix of tiers. For the open market, edit waves.yaml
defaults: [_base, _world, _tiers]
name: wwwserve
superseded_by: waves                                # an elastic market warns if it plays this file, or one that extends it
min_providers: 3                                    # up to 16 in an episode, drawn anew each time
duel_slots: 64
pool_shares: {priority: 0.35, flex: 0.65}  # the best split for `tier_pools`
providers:
  - count: 16
    profiles: [a100_qwen3_8b, a100_qwen3_4b, l40s_qwen3_4b, rtx6000ada_qwen3_4b, rtxpro6000_qwen3_8b, rtx4090_qwen3_4b, rtx3090_qwen3_4b]
    regions: [europe, america, asia]
    workloads: [batch, interactive]                 # load is stated by the size of the first
    demand:
      unit: share_of_capacity                       # of the provider's own engine with a full batch, which is too slow for interactive work
      schedule: [[300, 0.5, 3], [600, 0.5, 3], [900, 0.5, 3]]  # until s, low, high
      shift_s: 300                                  # s, so that loads do not change at once
      burst: {factor: 3, burst_s: 60, calm_s: 180}  # a provider's users come in bursts, at three times the calm rate
    availability: {mtbf_s: 6000}                    # s; crashes are rare and last two minutes
