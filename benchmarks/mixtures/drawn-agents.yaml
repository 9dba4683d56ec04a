# Part of ppo_provider_v2's training: as drawn-short, with sessions of agents
defaults: [_waves, _lab]
name: drawn-agents
request_slots: 2048
draw: {slack: [0.5, 2]}
wave: {level: [0.5, 1.1], depth: [0.8, 1], period_s: [2400, 14400]}
engine_slowdown_spread: 1.3
reward: {gpu_cost: 20, gpu_cost_spread: 2.5}
workloads:
  agent:
    lengths: agent
    max_tokens: 4096
    service_tier: default
    slo_s: 400
    ttft_s: 20
    sessions: {turns: 50, pause_s: 16, pause_sigma: 1.4, new_tokens: 700, new_tokens_sigma: 1.3, max_context: 120000}
providers:
  - count: 8
    profiles: [h100_qwen3_8b, h200_qwen3_8b, rtxpro6000_qwen3_8b]
    regions: [lab]
    workloads: [agent]
    start_s: [20, 600]
    demand: {unit: requests_per_s, schedule: [[2400, 0.003, 0.018]]}  # new sessions
