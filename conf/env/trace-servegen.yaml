# A day of eight customers in half an hour, one a provider: when one is busy, the others hardly ever are
# source    envs/demand/data/traces/servegen-reasoning.csv, which says where it is from and what was drawn
# bound     pooling: the 99th percentile of the load over its mean falls from 6.0 for one customer to 3.2 for all eight
# inferred  the hardware, the mean load (450 tokens/s), and what users expect
defaults: [_base, _lab]
name: trace-servegen
horizon_s: 2000
arrivals_until_s: 1800
request_slots: 4096
duel_slots: 512
reward: {credit: 0.5}
workloads: {reasoning: {lengths: reasoning, slo_s: 60, max_tokens: 8192, service_tier: default}}  # lengths come from the trace
providers:
  - count: 8
    profiles: [rtx6000ada_qwen3_8b, l40s_qwen3_8b, rtx4090_qwen3_4b]
    regions: [lab]
    workloads: [reasoning]
    demand: {unit: requests_per_s, trace: servegen-reasoning}
