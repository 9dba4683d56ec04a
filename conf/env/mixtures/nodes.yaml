# The markets of preset=node up to 0.18.0, which its stored runs name
defaults: [reserve]
name: nodes
size_estimator: true
limits: {make_or_buy: true, check_prices: true}
workloads:
  batch: {lengths: reasoning, slo_s: 300, max_tokens: 4096, service_tier: flex}
  interactive: {lengths: reasoning, slo_s: 35, max_tokens: 2048, service_tier: priority}
providers:
  - &chat
    count: 10
    profiles: [rtx3090_llama31_8b, rtx4090_qwen3_8b, l40s_qwen3_8b, a100_qwen3_8b, a100_qwen3_32b, h100_qwen3_32b, rtxpro6000_qwen3_32b]
    regions: [europe, america]
    workloads: [streamed_chat]
    start_s: [25, 600]
    demand: {unit: share_of_goodput, schedule: [[2400, 0.45, 0.75]]}
  - {<<: *chat, count: 6}
  - {<<: *chat, count: 6, workloads: [conversation]}
  - {<<: *chat, count: 5, workloads: [code]}
  - &summary
    <<: *chat
    count: 14
    profiles: [rtx4090_llama31_8b, l40s_qwen3_8b, a100_qwen3_8b, h100_qwen3_8b, a100_qwen3_32b, h200_qwen3_32b, rtxpro6000_qwen3_32b]
    workloads: [summary]
    demand: {unit: share_of_goodput, schedule: [[2400, 0.7, 1]]}
  - {<<: *summary, workloads: [patient_summary, urgent_chat], demand: {unit: share_of_goodput, schedule: [[2400, 0.8, 1.3]]}}
  - {<<: *summary, workloads: [reasoning], demand: {unit: share_of_goodput, schedule: [[2400, 1.1, 1.7]]}}
  - <<: *summary
    profiles: [h100_qwen3_8b, h200_qwen3_8b, rtxpro6000_qwen3_8b]
    workloads: [agent]
    demand: {unit: requests_per_s, schedule: [[2400, 0.003, 0.006]]}  # new sessions
  - &tiers
    count: 12
    profiles: [a100_qwen3_8b, a100_qwen3_4b, l40s_qwen3_4b, rtx6000ada_qwen3_4b, rtxpro6000_qwen3_8b, rtx4090_qwen3_4b, rtx3090_qwen3_4b]
    regions: [europe, america]
    workloads: [batch, interactive]
    start_s: [25, 300]
    demand: {unit: share_of_capacity, schedule: [[2400, 1, 1.8]]}
  - *tiers
  - &chat_and_batch {<<: *summary, count: 10, workloads: [batch, streamed_chat], demand: {unit: share_of_goodput, schedule: [[2400, 0.9, 1.5]]}}
  - {<<: *chat_and_batch, workloads: [reasoning, urgent_chat]}
  - {<<: *chat_and_batch, workloads: [batch, urgent_chat]}
