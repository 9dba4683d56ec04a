# The pricing game: equal providers sell to paying users, who buy from one of them or leave; docs/environment.md
defaults: [_base, _lab]
name: buyers
arrivals_until_s: 1200
decision_interval_s: 20
tick_s: 5
engine_jitter: 0
request_slots: 256
duel_slots: 8
buyers:
  share: 1                # of all requests; providers have no users of their own
  value: [0.33, 0.33]     # credits
  differentiation: 0.09   # credits
  latency_cost: 0.002     # credits per s
workloads:
  summary: {lengths: summary, slo_s: 60, max_tokens: 128, service_tier: default}
providers:
  - count: 4
    profiles: [l4_qwen3_4b]
    regions: [lab]
    workloads: [summary]
    releasable: 0
    demand: {unit: requests_per_s, schedule: [[1200, 0.6, 0.6]]}
