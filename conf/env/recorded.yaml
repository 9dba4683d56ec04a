# Eight unequal GPUs under recorded days of real services, in true time; training and evaluation use different days
# source    envs/demand/data/days, whose files say where they are from
# inferred  all but the course of the demand: its size, the requests' lengths, the hardware and what users expect
defaults: [_base, _world, _tiers]
name: recorded
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
tick_s: 5
mix_s: 7200
request_slots: 1024
duel_slots: 8
recorded: {source: bundled}  # or one of its recordings, or your own CSV file; docs/scenarios.md
providers:
  - count: 8
    profiles: [l40s_qwen3_4b, rtx6000ada_qwen3_4b, rtx4090_qwen3_4b, rtx3090_qwen3_4b]
    regions: [europe, america, asia]
    workloads: [batch, interactive]
    start_s: [38, 98]
    demand:
      unit: share_of_capacity
      schedule: [[86400, 1, 2]]  # in the busiest 10 minutes of a recording's training days
