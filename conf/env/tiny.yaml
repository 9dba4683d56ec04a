# Three small providers for a minute: for tests and for laptops, not for results
defaults: [_base, _lab]
name: tiny
horizon_s: 60
arrivals_until_s: 45
decision_interval_s: 1
request_slots: 256
duel_slots: 32
reward: {credit: 0.5}
workloads: {reasoning: {lengths: reasoning, slo_s: 10, max_tokens: 2048, service_tier: default}}
providers:
  - count: 2  # may be overloaded
    profiles: [cpu_tiny]
    regions: [lab]
    workloads: [reasoning]
    demand: {unit: share_of_capacity, schedule: [[45, 0.5, 2.0]]}
  - count: 1  # mostly idle
    profiles: [cpu_tiny]
    regions: [lab]
    workloads: [reasoning]
    demand: {unit: share_of_capacity, schedule: [[45, 0.1, 0.1]]}
