# Coding agents, which send a long context again and again, on eight equal engines
# source    lengths, turns and pauses: a public trace of agent sessions (envs/demand/data/lengths/agent.csv); lognormals match its
#           medians and 90th percentiles
# inferred  the hardware, the load and the objectives. A session ends at 131,072 tokens; many recorded ones grow longer
defaults: [_base, _lab]
name: coding-agents
horizon_s: 3600
arrivals_until_s: 3300
workloads:
  agent:
    lengths: agent
    max_tokens: 8192
    service_tier: default
    slo_s: 300
    ttft_s: 5
    tpot_s: 0.05
    sessions: {turns: 69, pause_s: 18, pause_sigma: 1.54, new_tokens: 705, new_tokens_sigma: 1.37, max_context: 131072}
providers:
  - count: 8
    profiles: [h100_qwen3_8b]
    regions: [lab]
    workloads: [agent]
    demand: {unit: requests_per_s, schedule: [[3300, 0.003, 0.009]]}  # new sessions
