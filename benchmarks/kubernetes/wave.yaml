# Three replicas under one wave of demand. The floor remembers a peak for 10 minutes, so the trough has to last longer.
# Profile, start time and objective are those of deploy/kubernetes/settings.yaml and a node's defaults.
defaults: [_base, _lab]
name: kubernetes-wave
horizon_s: 1240
arrivals_until_s: 1200
decision_interval_s: 20
engine_jitter: 0
size_estimator: true
front_door: {}
workloads:
  chat:
    lengths: {prompt_median: 800, prompt_p95: 1600, output_median: 100, output_p95: 200}
    slo_s: 35
    max_tokens: 256
    service_tier: priority
providers:
- count: 3
  profiles: [l4_qwen3_8b]
  regions: [lab]
  workloads: [chat]
  start_s: [47, 47]
  demand:
    unit: requests_per_s
    schedule:
    - [1200, 0.4, 0.4] # the mean of each; together 3.7 at the peak, about 70% of their goodput
wave:
  level: [1, 1]
  depth: [1, 1]
  period_s: [1200, 1200]
  curves: # one point a minute
  - [1, 1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.4, 0.7, 1, 1]
