# One operator's fleet of 1 to 32 GPUs behind one node
# Each episode draws a kind of traffic, GPUs of one or two kinds, objectives, a start time and a demand curve whose period is
# between two hours and a day
# inferred  all of it. A rate of 1 times the wave is about the highest steady load at which all engines together attain 99 %
defaults: [_base, _lab]
name: fleets
horizon_s: 7200
arrivals_until_s: 7200
decision_interval_s: 20
mix_s: 7200
min_providers: 1
duel_slots: 8
front_door: {target_attainment: null}  # a node's defaults
draw: {slack: [0.7, 1.5]}
wave: {level: [0.55, 1], depth: [0.9, 1], period_s: [7200, 86400]}
workloads:
  chat: {lengths: chat, slo_s: 90, ttft_s: 4, tpot_s: 0.1, max_tokens: 1024, service_tier: default}
  plain_chat: {lengths: conversation, slo_s: 60, max_tokens: 1024, service_tier: default}
  urgent_chat: {lengths: chat, slo_s: 30, max_tokens: 400, service_tier: priority}
  code: {lengths: code, slo_s: 10, max_tokens: 128, service_tier: priority}
  summary: {lengths: summary, slo_s: 120, max_tokens: 1024, service_tier: flex}
  batch: {lengths: summary, slo_s: 300, max_tokens: 1024, service_tier: flex}
  reasoning: {lengths: reasoning, slo_s: 400, ttft_s: 10, max_tokens: 4096, service_tier: default}
  urgent_reasoning: {lengths: reasoning, slo_s: 80, max_tokens: 2048, service_tier: priority}
  agent: &agent
    lengths: agent
    slo_s: 600
    ttft_s: 30
    max_tokens: 4096
    service_tier: default
    sessions: {turns: 69, pause_s: 18, pause_sigma: 1.54, new_tokens: 705, new_tokens_sigma: 1.37, max_context: 131072}
  urgent_agent: {<<: *agent, slo_s: 300, ttft_s: 12, tpot_s: 0.08}
providers:
  - &group
    count: 10
    profiles: [h100_qwen3_8b, a100_qwen3_8b, l40s_qwen3_8b, rtx4090_qwen3_8b, rtx6000ada_qwen3_8b, rtx3090_qwen3_8b, rtxpro6000_qwen3_8b]
    regions: [lab]
    workloads: [chat]
    start_s: [25, 750]
    demand: &demand {unit: share_of_goodput, schedule: [[7200, 0.6, 0.6]], burst: {factor: 2, burst_s: 60, calm_s: 240}}
  - <<: *group
    count: 16
    profiles: &large [h100_qwen3_32b, h200_qwen3_32b, rtxpro6000_qwen3_32b, a100_qwen3_32b]
    demand: {<<: *demand, schedule: [[7200, 0.5, 0.5]]}
  - <<: *group
    count: 6
    workloads: [plain_chat]
    demand: {<<: *demand, schedule: [[7200, 0.55, 0.55]]}
  - <<: *group
    count: 8
    workloads: [code]
    demand: {<<: *demand, schedule: [[7200, 0.62, 0.62]]}
  - <<: *group
    count: 10
    workloads: [summary]
    demand: {<<: *demand, schedule: [[7200, 0.95, 0.95]]}
  - <<: *group
    count: 32
    workloads: [summary]
    profiles: *large
    demand: {<<: *demand, schedule: [[7200, 0.9, 0.9]]}
  - <<: *group
    count: 16
    workloads: [reasoning]
    demand: {<<: *demand, schedule: [[7200, 1.7, 1.7]]}
  - <<: *group
    count: 32
    workloads: [reasoning]
    profiles: *large
    demand: {<<: *demand, schedule: [[7200, 1.85, 1.85]]}
  - <<: *group
    count: 12
    workloads: [urgent_reasoning, batch]
    demand: {<<: *demand, schedule: [[7200, 1.35, 1.35]]}
  - <<: *group
    count: 10
    workloads: [urgent_chat, batch]
    demand: {<<: *demand, schedule: [[7200, 0.47, 0.47]]}
  - <<: *group
    count: 16
    workloads: [urgent_chat, batch]
    profiles: *large
    demand: {<<: *demand, schedule: [[7200, 0.38, 0.38]]}
  - <<: *group
    count: 12
    workloads: [agent]
    profiles: &roomy [h100_qwen3_8b, h200_qwen3_8b, rtxpro6000_qwen3_8b, a100_qwen3_8b]
    demand: {<<: *demand, schedule: [[7200, 0.015, 0.015]]}
  - <<: *group
    count: 6
    workloads: [agent]
    profiles: *roomy
    demand: {<<: *demand, schedule: [[7200, 0.015, 0.015]]}
  - <<: *group
    count: 12
    workloads: [urgent_agent]
    profiles: *roomy
    demand: {<<: *demand, schedule: [[7200, 0.01, 0.01]]}
