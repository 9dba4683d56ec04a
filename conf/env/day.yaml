# 24 hours in true time: the GPUs of `waves` under the recorded daily curves of four services; never used for training or tuning
# source    half-hourly rates over their mean. Azure LLM inference dataset 2024 (Microsoft, CC-BY 4.0), digitised from its plots;
#           ServeGen (Alibaba, Apache-2.0)
defaults: [_base, _world, _tiers]
name: day
horizon_s: 86400
arrivals_until_s: 86400
decision_interval_s: 20
mix_s: 7200
request_slots: 1024
duel_slots: 8
wave:
  level: [0.5, 0.5]  # the mean of `waves`
  depth: [1, 1]
  period_s: [86400, 86400]
  curves:
    # Azure 2024, code, the Wednesday
    - [0.79, 0.70, 0.67, 0.69, 0.65, 0.58, 0.62, 0.52, 0.47, 0.37, 0.33, 0.33, 0.30, 0.30, 0.25, 0.23, 0.25, 0.22, 0.20, 0.22, 0.23, 0.30, 0.33, 0.40, 0.56, 0.79, 1.02, 1.40, 1.52, 1.64, 1.64, 1.84, 1.75, 1.84, 1.84, 2.07, 2.15, 2.26, 2.29, 2.25, 2.26, 2.10, 1.73, 1.42, 1.12, 0.93, 0.83, 0.78]
    # Azure 2024, conv, the Wednesday
    - [0.85, 0.91, 0.96, 0.95, 0.93, 0.89, 0.78, 0.74, 0.76, 0.84, 0.83, 0.88, 0.93, 1.02, 1.04, 1.07, 1.07, 1.08, 1.07, 1.11, 1.02, 0.97, 1.01, 1.09, 1.17, 1.22, 1.24, 1.36, 1.37, 1.30, 1.29, 1.24, 1.16, 1.14, 1.01, 1.16, 1.15, 1.10, 1.09, 1.05, 0.94, 0.91, 0.75, 0.67, 0.65, 0.69, 0.71, 0.81]
    # ServeGen, deepseek-r1, the first day
    - [1.11, 1.30, 1.36, 1.42, 2.05, 2.02, 1.87, 1.71, 1.06, 1.07, 0.96, 0.86, 0.79, 0.71, 0.60, 0.55, 0.58, 0.61, 0.61, 0.72, 0.78, 0.84, 0.86, 0.80, 0.58, 0.31, 0.40, 0.69, 0.71, 0.66, 0.57, 0.84, 1.06, 0.69, 0.56, 0.54, 0.76, 0.74, 0.58, 0.59, 1.28, 1.20, 1.21, 2.03, 2.50, 1.89, 1.06, 1.31]
    # ServeGen, m-large, the first day
    - [0.69, 0.78, 0.81, 0.84, 0.78, 0.81, 0.76, 0.70, 0.70, 0.72, 0.68, 0.76, 0.81, 0.80, 0.81, 0.81, 0.90, 0.98, 1.12, 1.15, 1.15, 1.23, 1.24, 1.02, 0.72, 0.70, 0.83, 1.08, 1.29, 1.32, 1.18, 1.24, 1.23, 1.27, 1.26, 1.28, 0.96, 1.17, 1.19, 1.23, 1.44, 0.83, 0.73, 1.08, 1.64, 0.68, 1.29, 1.32]
providers:
  - count: 8
    profiles: [a100_qwen3_8b, a100_qwen3_4b, l40s_qwen3_4b, rtx6000ada_qwen3_4b, rtxpro6000_qwen3_8b, rtx4090_qwen3_4b, rtx3090_qwen3_4b]
    regions: [europe, america, asia]
    workloads: [batch, interactive]
    start_s: [38, 98]
    demand:
      unit: share_of_capacity
      schedule: [[86400, 0.75, 2.75]]
      burst: {factor: 3, burst_s: 60, calm_s: 180}
    availability: {mtbf_s: 43200}  # s
