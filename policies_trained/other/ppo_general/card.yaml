format: 1
name: ppo_general
reproduce: wwwserve train name=ppo_general 'mixture=[three-tiers,mix-large,mix-chat,mix-chat-tiers,mix-short,mix-one-sided,mix-reasoning,mix-sessions,mix-slow]'
  'agents.imitation={teachers:[ppo_wwwserve,specialist,"constant:4-2-4"],episodes:4,epochs:20,noise:0.002}' 'agents.hidden=[128,64]'
  agents.networks=24 agents.copies=1 agents.minibatch=8192 agents.steps=38400 agents.learning_rate=1e-5 quote_search.share=250
  quote_search.sigma=0.4 'quote_search.mixture=[three-tiers,mix-chat-tiers,three-tiers,wwwserve,mix-reasoning,three-tiers,mix-sessions]'
  tracking=none eval_seeds=16
commit: a296765b4b34c02d0e3ba475cdad4b118121da05
dirty: false
policy_sha256: c4e347f007d99eb5021dcea72413ed25059bcf8388f36e6b040579933875f825
training: {warm_start_steps: 10010624, imitation_steps: 1048320, agent_steps: 39936, quote_steps: 9984000, wall_s: 493.8}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 16]
scores:
  wwwserve:
    slo_attainment:
      ppo_general: [0.948152, 0.895062, 0.967906]
      local_only: [0.619162, 0.571492, 0.650635]
      paper: [0.667181, 0.609805, 0.706891]
      paper_central: [0.664581, 0.608547, 0.703699]
      central: [0.921415, 0.853567, 0.953557]
      omniscient: [0.93916, 0.8961, 0.962998]
      round_robin: [0.655937, 0.6082, 0.694262]
      least_requests: [0.70713, 0.646128, 0.76656]
      power_of_two: [0.703816, 0.642785, 0.762328]
      tier_pools: [0.711935, 0.578006, 0.83899]
      random: [0.737153, 0.667642, 0.792013]
      specialist: [0.937513, 0.885879, 0.957597]
      time_only: [0.912961, 0.861041, 0.94087]
    latency_s_mean:
      ppo_general: [80.4892, 65.0521, 102.726]
      local_only: [99.1931, 80.4901, 120.809]
      paper: [76.5572, 65.4228, 92.4531]
      paper_central: [73.1574, 62.4069, 90.124]
      central: [74.3907, 60.5312, 94.6644]
      omniscient: [78.2678, 61.9819, 102.488]
      round_robin: [85.1672, 64.7362, 108.29]
      least_requests: [63.1543, 52.6322, 79.7264]
      power_of_two: [63.2451, 52.7743, 79.5761]
      tier_pools: [96.2309, 64.5442, 134.831]
      random: [69.3988, 57.7356, 88.3043]
      specialist: [74.5146, 60.1818, 99.4242]
      time_only: [70.9187, 56.4899, 90.1364]
    latency_s_p50:
      ppo_general: [33.2973, 29.619, 51.0239]
      local_only: [57.8828, 47.9803, 71.7633]
      paper: [51.8027, 43.9504, 64.926]
      paper_central: [50.6329, 42.7553, 62.218]
      central: [33.9292, 29.9774, 51.8184]
      omniscient: [33.3362, 29.5392, 55.5405]
      round_robin: [51.1505, 41.0619, 62.3059]
      least_requests: [45.1905, 37.5, 56.3384]
      power_of_two: [45.6765, 37.8222, 56.745]
      tier_pools: [50.704, 36.6586, 74.4882]
      random: [45.7115, 37.838, 58.0527]
      specialist: [34.1063, 29.7983, 52.4633]
      time_only: [35.8678, 30.8646, 51.0777]
    latency_s_p95:
      ppo_general: [220.088, 177.897, 279.644]
      local_only: [298.646, 217.305, 404.978]
      paper: [168.948, 143.889, 204.024]
      paper_central: [158.172, 132.075, 220.354]
      central: [206.291, 157.968, 259.581]
      omniscient: [209.445, 161.077, 267.986]
      round_robin: [258.704, 165.869, 354.77]
      least_requests: [122.82, 96.6926, 179.356]
      power_of_two: [123.965, 97.1882, 171.433]
      tier_pools: [275.626, 156.136, 428.691]
      random: [153.834, 120.315, 201.825]
      specialist: [188.416, 150.816, 245.718]
      time_only: [164.284, 128.253, 210.714]
    ttft_s_mean:
      ppo_general: [14.1878, 8.4147, 21.9427]
      local_only: [27.7459, 19.7558, 43.4071]
      paper: [14.3671, 7.27583, 21.7947]
      paper_central: [13.5565, 6.21594, 22.3895]
      central: [12.2896, 7.64259, 19.0333]
      omniscient: [14.9871, 10.1763, 23.5817]
      round_robin: [23.9772, 16.0675, 33.0616]
      least_requests: [11.4204, 6.70621, 16.263]
      power_of_two: [11.5244, 6.64518, 16.8428]
      tier_pools: [28.2696, 11.4044, 58.8259]
      random: [13.3279, 9.13225, 17.6724]
      specialist: [13.7503, 9.19578, 22.2279]
      time_only: [12.8408, 8.41108, 20.0882]
    goodput_rps:
      ppo_general: [6.53887, 4.88165, 8.01188]
      local_only: [4.5229, 3.41407, 5.5212]
      paper: [4.95393, 3.58111, 6.07549]
      paper_central: [4.89713, 3.58423, 5.99971]
      central: [6.30587, 4.66875, 7.8434]
      omniscient: [6.53288, 4.85158, 8.03549]
      round_robin: [4.83296, 3.58168, 5.8289]
      least_requests: [5.21872, 3.83702, 6.35308]
      power_of_two: [5.22021, 3.82301, 6.35767]
      tier_pools: [4.7932, 3.24078, 6.40026]
      random: [5.37408, 3.90046, 6.68156]
      specialist: [6.46572, 4.7686, 8.05491]
      time_only: [6.33044, 4.69128, 7.89665]
    delegated_share:
      ppo_general: [0.666396, 0.600036, 0.70361]
      local_only: [0.0, 0.0, 0.0]
      paper: [0.0831099, 0.0565818, 0.119289]
      paper_central: [0.116689, 0.077912, 0.187204]
      central: [0.840627, 0.787385, 0.852486]
      omniscient: [0.835772, 0.761011, 0.857964]
      round_robin: [0.847187, 0.795125, 0.872481]
      least_requests: [0.859105, 0.805618, 0.878832]
      power_of_two: [0.858753, 0.809884, 0.879191]
      tier_pools: [0.814965, 0.742813, 0.856109]
      random: [0.407334, 0.344348, 0.428292]
      specialist: [0.498556, 0.437335, 0.546008]
      time_only: [0.513833, 0.463451, 0.536654]
    unfinished_share:
      ppo_general: [0.0, 0.0, 0.0]
      local_only: [0.0, 0.0, 0.00200376]
      paper: [0.0, 0.0, 0.0]
      paper_central: [0.0, 0.0, 0.00165936]
      central: [0.0, 0.0, 0.000901709]
      omniscient: [0.0, 0.0, 0.000335121]
      round_robin: [0.0054383, 0.000450233, 0.019927]
      least_requests: [0.0, 0.0, 0.000134048]
      power_of_two: [0.0, 0.0, 0.000636729]
      tier_pools: [0.0, 0.0, 0.0378182]
      random: [0.0, 0.0, 0.0]
      specialist: [0.0, 0.0, 0.00073014]
      time_only: [0.0, 0.0, 0.0]
    welfare:
      ppo_general: [6287.88, 4650.53, 7691.38]
      local_only: [1568.12, 938.95, 2014.13]
      paper: [2124.5, 1394.16, 2931.23]
      paper_central: [2141.62, 1471.63, 2785.12]
      central: [5769.88, 4215.94, 7483.31]
      omniscient: [6267.38, 4563.12, 7842.69]
      round_robin: [2237.5, 1531.0, 2824.65]
      least_requests: [2949.25, 2035.02, 3857.16]
      power_of_two: [2862.38, 2007.37, 3771.06]
      tier_pools: [2682.75, 899.95, 4778.44]
      random: [3299.38, 2300.09, 4297.3]
      specialist: [6094.62, 4420.39, 7900.39]
      time_only: [5770.38, 4223.61, 7452.17]
    latency_s_p99:
      ppo_general: [496.626, 301.258, 772.861]
      local_only: [719.204, 508.602, 934.824]
      paper: [486.183, 268.377, 811.777]
      paper_central: [469.25, 243.387, 806.925]
      central: [410.352, 307.418, 588.445]
      omniscient: [535.441, 346.618, 761.48]
      round_robin: [560.989, 409.749, 698.422]
      least_requests: [424.655, 260.322, 601.725]
      power_of_two: [409.32, 228.113, 638.212]
      tier_pools: [619.211, 341.974, 847.762]
      random: [527.393, 333.586, 747.009]
      specialist: [445.901, 302.491, 668.968]
      time_only: [503.521, 271.836, 794.424]
    score: {ppo_general: null, local_only: null, paper: null, paper_central: null, central: null, omniscient: null, round_robin: null,
      least_requests: null, power_of_two: null, tier_pools: null, random: null, specialist: null, time_only: null}
    price_of_anarchy:
      ppo_general: [0.939132, 0.896447, 0.971594]
      local_only: [4.00131, 3.0132, 5.84663]
      paper: [2.73206, 2.12207, 3.65594]
      paper_central: [2.76875, 2.20357, 3.54839]
      central: [1.0, 1.0, 1.0]
      omniscient: [0.942661, 0.899151, 0.976075]
      round_robin: [2.65198, 2.19521, 3.24727]
      least_requests: [1.9837, 1.65389, 2.40225]
      power_of_two: [2.00773, 1.66514, 2.45968]
      tier_pools: [2.16396, 1.42736, 5.13769]
      random: [1.79308, 1.51696, 2.13238]
      specialist: [0.951438, 0.915979, 0.983481]
      time_only: [1.0092, 0.979383, 1.03538]
observation:
  version: 2
  names: [kv_usage, batch_fill, queue, wait, completion, oldest, work_ahead, kv_forecast, pace, prefill_rate, decode_step,
    kv_capacity, capacity, load_fast, load_slow, prompt, output, slo, credit, stake_share, stake_of_wealth, unbonding_of_wealth,
    duel_record, offer_success, delegated_latency, income, spend, delegated_out, delegated_in, places_delegated_in, peers_alive,
    peers_wait_mean, peers_wait_min, peers_wait_max, peers_accept, market_load, capacity_rank, faster, urgent_place, news_age,
    commit_now, decision_gap, online, hosts_priority, keeps_priority, running_priority, queue_priority, completion_priority,
    load_priority, mix_priority, free_priority, pace_priority, room_priority, hosts_default, keeps_default, running_default,
    queue_default, completion_default, load_default, mix_default, free_default, pace_default, room_default, hosts_flex, keeps_flex,
    running_flex, queue_flex, completion_flex, load_flex, mix_flex, free_flex, pace_flex, room_flex]
action:
  version: 2
  levels:
    accept: [none, priority, default, flex, all]
    forward: [1000000000.0, 1.0, 0.7, 0.4, 0.0]
    commit: [0.1, 0.2, 0.4, 0.7, 1.0]
quote_weights: {miss_chance: 0.3222, other_misses: 0.6312, added_delay: 0.5787, latency: -0.5278, own: 0.1655, credit: 1.0666,
  fill: 1.8466, waiting: 0.6347, kv_usage: 0.2692, size_by_speed: -0.0398, too_fast: 1.7074, too_slow: 0.3838, patient_by_speed: -0.368,
  urgent_by_speed: 0.2476, patient_by_fill: -0.3322, urgent_by_fill: 1.2755, beside_urgent: 0.4175, beside_patient: 0.6898,
  patient: 0.3449, urgent: 0.0337, size_beside_urgent: 0.2084, size_by_rank: -0.1551, market_load: -0.4491, at_risk: -1.4095,
  tight: -0.5384, cached: -0.2772}
config:
  env:
    name: wwwserve
    horizon_s: 1200.0
    arrivals_until_s: 900.0
    decision_interval_s: 5.0
    min_providers: 3
    mix_s: 450.0
    tick_s: 1.0
    max_requests: 8192
    max_duels: 64
    length_forecast_sigma: 0.5
    engine_jitter: 0.1
    reward: {slo_met: 1.0, slo_missed: 1.0, credit: 1.0, token_cost: 0.0, team_share: 0.0, function: null, latency: null}
    delay_s:
      europe: {europe: 0.005, america: 0.045, asia: 0.09}
      america: {europe: 0.045, america: 0.015, asia: 0.075}
      asia: {europe: 0.09, america: 0.075, asia: 0.025}
    workloads:
      interactive: {lengths: reasoning, slo_s: 35.0, max_tokens: 2048, service_tier: priority, ttft_s: null, tpot_s: null,
        sessions: null, weight: 1.0}
      batch: {lengths: reasoning, slo_s: 300.0, max_tokens: 4096, service_tier: flex, ttft_s: null, tpot_s: null, sessions: null,
        weight: 1.0}
    providers:
    - count: 16
      profiles: [a100_qwen3_8b, a100_qwen3_4b, l40s_qwen3_4b, rtx6000ada_qwen3_4b, rtxpro6000_qwen3_8b, rtx4090_qwen3_4b,
        rtx3090_qwen3_4b]
      regions: [europe, america, asia]
      workloads: [batch, interactive]
      demand:
        unit: share_of_capacity
        schedule:
        - [300.0, 0.5, 3.0]
        - [600.0, 0.5, 3.0]
        - [900.0, 0.5, 3.0]
        shift_s: 300.0
        interarrival_cv: 1.0
        burst: {factor: 3.0, burst_s: 60.0, calm_s: 180.0}
        trace: null
        sessions: false
      availability: {join_s: 0.0, leave_s: null, mtbf_s: 6000.0, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
    low_effort: null
    request_slots: 8192
    duel_slots: 64
    pool_shares: {priority: 0.35, flex: 0.65}
  market: {initial_credit: 1000.0, initial_stake: 20.0, price_priority: 1.0, price_default: 1.0, price_flex: 1.0, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 2, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 500,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7, engine_model: 2, quote_peers: 4, quote_timeout_s: 0.25,
    latency_cost: 0.1}
  seed: 0
  name: ppo_general
  resume: null
  output: null
  eval_seeds: 16
  eval_first_seed: 4000000
  agents:
    name: ppo
    warm_start: null
    networks: 24
    steps: 38400
    decision_interval_s: 20.0
    rollout: 16
    minibatch: 8192
    epochs: 3
    learning_rate: 1.0e-05
    schedule: linear
    gamma: 0.94
    gae_lambda: 0.8
    clip: 0.2
    ent_coef: 0.001
    max_grad_norm: 0.5
    hidden: [128, 64]
    torch_threads: 1
    checkpoint_every: 1000000
    time_limit_s: null
    observation: null
    copies: 1
    whiten: true
    most_losses: 0.0
    reward_scale: 0.02
    vf_coef: 0.5
    imitation:
      teachers: [ppo_wwwserve, specialist, 'constant:4-2-4']
      episodes: 4
      epochs: 20
      noise: 0.002
  tracking: {name: none}
  mixture: [three-tiers, mix-large, mix-chat, mix-chat-tiers, mix-short, mix-one-sided, mix-reasoning, mix-sessions, mix-slow]
  quote_search:
    share: 250.0
    pairs: 12
    sigma: 0.4
    learning_rate: 0.3
    mixture: [three-tiers, mix-chat-tiers, three-tiers, wwwserve, mix-reasoning, three-tiers, mix-sessions]
