# Six regions of the world: chat, where a round trip costs as much as many tokens
# inferred  all of it: the paper has no delay between its nodes. Answers of seconds make the way count: an offer that is declined twice
#           and an answer from the other side of the world take a second
defaults: [_base]
name: wan
horizon_s: 720
arrivals_until_s: 600
request_slots: 4096
reward: {credit: 0.5}
delay_s:  # s, one way: half of a round trip between cloud regions of these places, to about a tenth
  virginia: {virginia: 0.001, oregon: 0.0325, frankfurt: 0.045, singapore: 0.11, sydney: 0.1, saopaulo: 0.0575}
  oregon: {virginia: 0.0325, oregon: 0.001, frankfurt: 0.07, singapore: 0.0825, sydney: 0.07, saopaulo: 0.0875}
  frankfurt: {virginia: 0.045, oregon: 0.07, frankfurt: 0.001, singapore: 0.08, sydney: 0.125, saopaulo: 0.1025}
  singapore: {virginia: 0.11, oregon: 0.0825, frankfurt: 0.08, singapore: 0.001, sydney: 0.046, saopaulo: 0.1625}
  sydney: {virginia: 0.1, oregon: 0.07, frankfurt: 0.125, singapore: 0.046, sydney: 0.001, saopaulo: 0.155}
  saopaulo: {virginia: 0.0575, oregon: 0.0875, frankfurt: 0.1025, singapore: 0.1625, sydney: 0.155, saopaulo: 0.001}
workloads: {chat: {lengths: chat, slo_s: 40, max_tokens: 1024, service_tier: default}}
providers:
  - count: 2
    profiles: [l4_qwen3_8b]
    regions: [virginia]
    workloads: [chat]
    demand: &users
      unit: share_of_capacity
      schedule: [[150, 0.05, 0.9], [300, 0.05, 0.9], [450, 0.05, 0.9], [600, 0.05, 0.9]]
      shift_s: 150
      burst: {factor: 4, burst_s: 30, calm_s: 90}
  - count: 1
    profiles: [l4_qwen3_8b]
    regions: [oregon]
    workloads: [chat]
    demand: *users
  - count: 2
    profiles: [l4_qwen3_8b]
    regions: [frankfurt]
    workloads: [chat]
    demand: *users
  - count: 1
    profiles: [l4_qwen3_8b]
    regions: [singapore]
    workloads: [chat]
    demand: *users
  - count: 1
    profiles: [l4_qwen3_8b]
    regions: [sydney]
    workloads: [chat]
    demand: *users
  - count: 1
    profiles: [l4_qwen3_8b]
    regions: [saopaulo]
    workloads: [chat]
    demand: *users
