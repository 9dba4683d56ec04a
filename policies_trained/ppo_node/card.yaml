format: 1
name: ppo_node
reproduce: wwwserve train preset=node seed=0 tracking=none
commit: 2c4a979765d12c6f6e1410663e203db3c97d9114
dirty: false
policy_sha256: 6193907f30b420953fb07054b8916de9ad47ab09a78c5228c561f06b1bceb5d3
training: {warm_start_steps: 41641574, agent_steps: 14031360, quote_steps: 2806272, wall_s: 1204.1}
run: 2027-01-08_19-19-39_s0
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 32]
scores:
  waves:
    slo_attainment:
      ppo_node: [0.981717, 0.972373, 0.991061]
      pricing_rule: [0.984223, 0.972333, 0.996113]
      tuned_autoscaler: [0.979779, 0.970076, 0.989481]
      merit_order: [0.984126, 0.973309, 0.994943]
      hpa: [0.85989, 0.817391, 0.902388]
      knative: [0.841699, 0.800881, 0.882518]
      idle_timeout: [0.918694, 0.874881, 0.962506]
      always_on: [0.987303, 0.976151, 0.998455]
      least_requests: [0.898853, 0.848548, 0.949158]
      constant:4-1-4: [0.987354, 0.978233, 0.996475]
      paper: [0.821774, 0.774408, 0.86914]
      random: [0.972157, 0.955518, 0.988796]
      pricing_autoscaler: [0.980432, 0.970362, 0.990501]
      tuned_pricing_rule: [0.983078, 0.972501, 0.993655]
    latency_s_mean:
      ppo_node: [52.3266, 45.5017, 59.1514]
      pricing_rule: [56.0257, 48.6761, 63.3753]
      tuned_autoscaler: [56.8042, 49.507, 64.1015]
      merit_order: [55.1475, 48.3291, 61.9659]
      hpa: [47.7844, 42.1214, 53.4474]
      knative: [48.9522, 43.4395, 54.4649]
      idle_timeout: [49.7396, 43.8342, 55.645]
      always_on: [54.4192, 47.805, 61.0334]
      least_requests: [45.5274, 39.3006, 51.7542]
      constant:4-1-4: [52.5647, 45.1867, 59.9426]
      paper: [55.4024, 44.93, 65.8747]
      random: [55.0857, 47.7025, 62.4688]
      pricing_autoscaler: [51.6377, 44.2173, 59.058]
      tuned_pricing_rule: [55.1617, 48.3045, 62.0189]
    latency_s_p50:
      ppo_node: [27.4513, 25.2918, 29.6107]
      pricing_rule: [27.1992, 24.7497, 29.6487]
      tuned_autoscaler: [27.6878, 25.3695, 30.0061]
      merit_order: [27.2801, 24.8523, 29.708]
      hpa: [33.4956, 30.9124, 36.0787]
      knative: [34.4646, 31.9858, 36.9434]
      idle_timeout: [32.0965, 28.8653, 35.3276]
      always_on: [26.5237, 24.4105, 28.637]
      least_requests: [31.609, 28.6782, 34.5399]
      constant:4-1-4: [26.2307, 23.9976, 28.4637]
      paper: [35.7637, 32.1871, 39.3404]
      random: [28.8474, 26.4137, 31.281]
      pricing_autoscaler: [27.1644, 25.1171, 29.2117]
      tuned_pricing_rule: [27.3055, 24.9296, 29.6814]
    latency_s_p95:
      ppo_node: [112.713, 93.9705, 131.456]
      pricing_rule: [129.165, 110.006, 148.323]
      tuned_autoscaler: [131.527, 113.198, 149.856]
      merit_order: [125.979, 107.558, 144.401]
      hpa: [80.7904, 71.0596, 90.5213]
      knative: [82.2728, 72.7416, 91.8041]
      idle_timeout: [84.8614, 77.1004, 92.6224]
      always_on: [122.459, 101.181, 143.736]
      least_requests: [77.1208, 65.8637, 88.3778]
      constant:4-1-4: [116.87, 95.7916, 137.948]
      paper: [108.624, 91.5122, 125.735]
      random: [126.21, 107.087, 145.332]
      pricing_autoscaler: [110.625, 90.3969, 130.853]
      tuned_pricing_rule: [124.906, 106.706, 143.105]
    ttft_s_mean:
      ppo_node: [9.27184, 5.12788, 13.4158]
      pricing_rule: [10.0326, 5.65647, 14.4087]
      tuned_autoscaler: [10.2086, 5.62026, 14.7969]
      merit_order: [9.73152, 5.68597, 13.7771]
      hpa: [8.44698, 4.99119, 11.9028]
      knative: [8.86554, 5.26358, 12.4675]
      idle_timeout: [8.97947, 5.25056, 12.7084]
      always_on: [10.4253, 6.53037, 14.3201]
      least_requests: [8.04951, 4.63583, 11.4632]
      constant:4-1-4: [10.6664, 6.86223, 14.4705]
      paper: [10.2888, 3.6507, 16.927]
      random: [11.2079, 6.90204, 15.5137]
      pricing_autoscaler: [9.90827, 5.58924, 14.2273]
      tuned_pricing_rule: [9.86663, 5.24912, 14.4841]
    goodput_rps:
      ppo_node: [3.46097, 2.74123, 4.18071]
      pricing_rule: [3.46146, 2.74432, 4.17861]
      tuned_autoscaler: [3.46753, 2.75789, 4.17718]
      merit_order: [3.46157, 2.74341, 4.17974]
      hpa: [3.08485, 2.52182, 3.64789]
      knative: [3.01216, 2.4741, 3.55021]
      idle_timeout: [3.21651, 2.61092, 3.82211]
      always_on: [3.49284, 2.77993, 4.20574]
      least_requests: [3.18827, 2.60911, 3.76743]
      constant:4-1-4: [3.48296, 2.76101, 4.20491]
      paper: [2.9879, 2.48444, 3.49136]
      random: [3.41579, 2.7239, 4.10768]
      pricing_autoscaler: [3.46303, 2.75199, 4.17407]
      tuned_pricing_rule: [3.4613, 2.75012, 4.17248]
    delegated_share:
      ppo_node: [0.767968, 0.741542, 0.794394]
      pricing_rule: [0.729926, 0.697816, 0.762037]
      tuned_autoscaler: [0.742322, 0.709741, 0.774903]
      merit_order: [0.717349, 0.682997, 0.7517]
      hpa: [0.871343, 0.8564, 0.886285]
      knative: [0.869496, 0.854939, 0.884054]
      idle_timeout: [0.867079, 0.847712, 0.886446]
      always_on: [0.6753, 0.649777, 0.700823]
      least_requests: [0.869369, 0.855201, 0.883537]
      constant:4-1-4: [0.647265, 0.626643, 0.667887]
      paper: [0.0109993, 0.000151056, 0.0218476]
      random: [0.794682, 0.758721, 0.830643]
      pricing_autoscaler: [0.725461, 0.69513, 0.755792]
      tuned_pricing_rule: [0.728566, 0.695419, 0.761712]
    unfinished_share:
      ppo_node: [0.0, 0.0, 1.04004e-05]
      pricing_rule: [0.0, 0.0, 1.53141e-05]
      tuned_autoscaler: [0.0, 0.0, 3.69542e-05]
      merit_order: [0.0, 0.0, 2.08888e-05]
      hpa: [8.75888e-05, 0.0, 0.000211507]
      knative: [0.000136272, 0.0, 0.000324112]
      idle_timeout: [0.0, 0.0, 4.72733e-05]
      always_on: [0.0, 0.0, 1.06682e-05]
      least_requests: [4.10446e-05, 0.0, 0.000173017]
      constant:4-1-4: [0.0, 0.0, 1.50846e-05]
      paper: [0.000395399, 0.0, 0.000793772]
      random: [0.0, 0.0, 2.88481e-05]
      pricing_autoscaler: [0.0, 0.0, 2.61999e-05]
      tuned_pricing_rule: [0.0, 0.0, 1.95339e-05]
    welfare:
      ppo_node: [4418.83, 3184.46, 5653.2]
      pricing_rule: [4088.76, 2732.52, 5445.0]
      tuned_autoscaler: [4371.26, 3058.25, 5684.27]
      merit_order: [3998.66, 2701.41, 5295.92]
      hpa: [2278.28, 1584.11, 2972.44]
      knative: [2241.09, 1598.45, 2883.73]
      idle_timeout: [2967.33, 2046.69, 3887.97]
      always_on: [3239.53, 1781.9, 4697.15]
      least_requests: [1502.44, 652.785, 2352.09]
      constant:4-1-4: [3310.21, 1821.69, 4798.74]
      paper: [802.771, 242.492, 1363.05]
      random: [3214.78, 1936.04, 4493.52]
      pricing_autoscaler: [4236.93, 2936.83, 5537.03]
      tuned_pricing_rule: [4373.06, 3081.47, 5664.64]
    latency_s_p99:
      ppo_node: [210.428, -30.7358, 451.591]
      pricing_rule: [213.533, 1.62987, 425.436]
      tuned_autoscaler: [222.266, -15.8895, 460.421]
      merit_order: [188.456, 35.6223, 341.289]
      hpa: [152.255, 20.2874, 284.222]
      knative: [138.618, 37.6624, 239.573]
      idle_timeout: [153.928, -4.17065, 312.027]
      always_on: [217.943, 69.1267, 366.76]
      least_requests: [129.214, 23.8534, 234.574]
      constant:4-1-4: [193.318, -51.4547, 438.091]
      paper: [325.971, -37.7015, 689.644]
      random: [275.983, 21.8474, 530.118]
      pricing_autoscaler: [190.209, 1.9901, 378.427]
      tuned_pricing_rule: [214.253, -26.0048, 454.511]
    score: {ppo_node: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null, idle_timeout: null,
      always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null, pricing_autoscaler: null,
      tuned_pricing_rule: null}
    price_of_anarchy: {ppo_node: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null,
      idle_timeout: null, always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null, pricing_autoscaler: null,
      tuned_pricing_rule: null}
    gpu_cost:
      ppo_node: [0.759222, 0.695948, 0.822497]
      pricing_rule: [0.82195, 0.759586, 0.884313]
      tuned_autoscaler: [0.769673, 0.705624, 0.833722]
      merit_order: [0.843771, 0.788577, 0.898965]
      hpa: [0.773361, 0.704123, 0.842599]
      knative: [0.722964, 0.649556, 0.796372]
      idle_timeout: [0.757078, 0.684723, 0.829433]
      always_on: [1.0, 1.0, 1.0]
      least_requests: [1.0, 1.0, 1.0]
      constant:4-1-4: [1.0, 1.0, 1.0]
      paper: [1.0, 1.0, 1.0]
      random: [0.946439, 0.927799, 0.965078]
      pricing_autoscaler: [0.790801, 0.726722, 0.85488]
      tuned_pricing_rule: [0.771436, 0.704725, 0.838146]
observation:
  version: 5
  names: [kv_usage, batch_fill, queue, wait, completion, oldest, work_ahead, kv_forecast, pace, prefill_rate, decode_step,
    kv_capacity, capacity, load_fast, load_slow, prompt, output, slo, credit, stake_share, stake_of_wealth, unbonding_of_wealth,
    duel_record, offer_success, delegated_latency, income, spend, delegated_out, delegated_in, places_delegated_in, peers_alive,
    peers_wait_mean, peers_wait_min, peers_wait_max, peers_accept, market_load, capacity_rank, faster, urgent_place, news_age,
    commit_now, decision_gap, online, hosts_priority, keeps_priority, running_priority, queue_priority, completion_priority,
    load_priority, mix_priority, free_priority, pace_priority, room_priority, hosts_default, keeps_default, running_default,
    queue_default, completion_default, load_default, mix_default, free_default, pace_default, room_default, hosts_flex, keeps_flex,
    running_flex, queue_flex, completion_flex, load_flex, mix_flex, free_flex, pace_flex, room_flex, committed, powered, starting,
    releasable, since_switch, start_time, start_over_slo, miss_worth, request_cost, cost_rank, peers_withdrawn, peers_usage,
    load_alone, load_with, load_without, slow_load_without, load_cheaper, slow_load_cheaper, load_cheaper_committed, load_faster,
    trend, shared_prompt, markup, peers_markup, cost_advantage, margin, purchases, expected_margin, own_demand_value, own_demand_risk,
    own_demand_share, sellers, runway]
  ranges:
    kv_usage: [0.0, 1.0]
    batch_fill: [0.0, 0.9]
    queue: [0.0, 0.94]
    wait: [0.0, 0.605]
    completion: [0.005, 0.855]
    oldest: [0.0, 0.725]
    work_ahead: [0.0, 0.815]
    kv_forecast: [0.0, 0.915]
    pace: [0.185, 0.79]
    prefill_rate: [0.22, 0.875]
    decode_step: [0.185, 0.77]
    kv_capacity: [0.12, 0.785]
    capacity: [0.065, 0.93]
    load_fast: [0.0, 0.66]
    load_slow: [0.0, 0.555]
    prompt: [0.055, 0.99]
    output: [0.02, 0.805]
    slo: [0.08, 0.88]
    credit: [0.81, 1.0]
    stake_share: [0.005, 1.0]
    stake_of_wealth: [0.0, 0.1]
    unbonding_of_wealth: [0.0, 0.065]
    duel_record: [0.5, 0.5]
    offer_success: [0.0, 1.0]
    delegated_latency: [0.005, 0.5]
    income: [0.0, 0.985]
    spend: [0.0, 0.975]
    delegated_out: [0.0, 0.965]
    delegated_in: [0.0, 0.96]
    places_delegated_in: [0.0, 1.0]
    peers_alive: [0.0, 0.6]
    peers_wait_mean: [0.0, 0.78]
    peers_wait_min: [0.0, 0.33]
    peers_wait_max: [0.0, 0.89]
    peers_accept: [0.0, 1.0]
    market_load: [0.0, 0.54]
    capacity_rank: [0.085, 1.0]
    faster: [0.0, 1.0]
    urgent_place: [0.0, 1.0]
    news_age: [0.0, 0.435]
    commit_now: [0.1, 1.0]
    decision_gap: [0.0, 0.95]
    online: [1.0, 1.0]
    hosts_priority: [0.0, 1.0]
    keeps_priority: [0.0, 1.0]
    running_priority: [0.0, 0.73]
    queue_priority: [0.0, 0.58]
    completion_priority: [0.0, 0.8]
    load_priority: [0.0, 0.725]
    mix_priority: [0.0, 1.0]
    free_priority: [0.0, 0.975]
    pace_priority: [0.0, 0.8]
    room_priority: [0.0, 0.995]
    hosts_default: [0.0, 1.0]
    keeps_default: [0.0, 1.0]
    running_default: [0.0, 0.855]
    queue_default: [0.0, 0.2]
    completion_default: [0.0, 0.42]
    load_default: [0.0, 0.8]
    mix_default: [0.0, 1.0]
    free_default: [0.0, 0.975]
    pace_default: [0.0, 0.435]
    room_default: [0.0, 0.995]
    hosts_flex: [0.0, 1.0]
    keeps_flex: [0.0, 1.0]
    running_flex: [0.0, 0.905]
    queue_flex: [0.0, 0.895]
    completion_flex: [0.0, 0.445]
    load_flex: [0.0, 0.84]
    mix_flex: [0.0, 1.0]
    free_flex: [0.0, 0.975]
    pace_flex: [0.0, 0.44]
    room_flex: [0.0, 0.995]
    committed: [0.0, 1.0]
    powered: [0.0, 1.0]
    starting: [0.0, 1.0]
    releasable: [1.0, 1.0]
    since_switch: [0.0, 0.99]
    start_time: [0.245, 0.92]
    start_over_slo: [0.035, 0.97]
    miss_worth: [0.085, 0.995]
    request_cost: [0.0, 0.78]
    cost_rank: [0.0, 1.0]
    peers_withdrawn: [0.0, 0.69]
    peers_usage: [0.0, 0.975]
    load_alone: [0.0, 0.955]
    load_with: [0.0, 0.805]
    load_without: [0.0, 1.0]
    slow_load_without: [0.0, 1.0]
    load_cheaper: [0.0, 1.0]
    slow_load_cheaper: [0.0, 1.0]
    load_cheaper_committed: [0.0, 1.0]
    load_faster: [0.0, 1.0]
    trend: [0.0, 0.73]
    shared_prompt: [0.0, 0.98]
    markup: [0.23, 0.5]
    peers_markup: [0.0, 0.5]
    cost_advantage: [0.165, 0.78]
    margin: [0.0, 0.82]
    purchases: [0.0, 0.79]
    expected_margin: [0.0, 0.88]
    own_demand_value: [0.0, 0.945]
    own_demand_risk: [0.0, 0.0]
    own_demand_share: [0.0, 0.94]
    sellers: [1.0, 1.0]
    runway: [0.99, 1.0]
    demand_variation: [0.145, 0.735]
action:
  version: 2
  levels:
    accept: [none, priority, default, flex, all]
    forward: [1000000000.0, 1.0, 0.7, 0.4, 0.0]
    commit: [0.1, 0.2, 0.4, 0.7, 1.0]
    price: [0.6, 1.1, 2.0, 3.6, 6.5]
  interval_s: 20.0
quote_weights: {miss_chance: 0.4127, other_misses: 1.3996, added_delay: 0.223, latency: -0.1831, own: -0.1411, credit: -0.4904,
  fill: 0.1575, waiting: 0.0917, kv_usage: -0.214, size_by_speed: -0.346, too_fast: 0.0826, too_slow: 0.1559, patient_by_speed: 0.3359,
  urgent_by_speed: 0.1185, patient_by_fill: 0.7806, urgent_by_fill: 0.2587, beside_urgent: -0.1918, beside_patient: 0.2692,
  patient: -0.1626, urgent: 0.0026, size_beside_urgent: -0.3603, size_by_rank: -0.6078, market_load: -0.3842, at_risk: 0.3147,
  tight: 0.0008, cached: -0.7372, priority_miss_sharpness: 0.2696, priority_miss_margin: 0.3452, priority_harm_sharpness: 0.1519,
  priority_harm_margin: 0.2344, priority_decline_risk: 0.7909, priority_room: 0.1938, priority_room_by_fill: 0.4564, priority_room_by_slowness: 0.7316,
  priority_room_by_cost: 0.9706, priority_room_by_other_tiers: 0.7639, priority_room_if_own: 0.1258, priority_room_by_kv_usage: 0.2818,
  default_miss_sharpness: 0.0, default_miss_margin: 0.0, default_harm_sharpness: 0.0, default_harm_margin: 0.0, default_decline_risk: 0.0,
  default_room: 0.0, default_room_by_fill: 0.0, default_room_by_slowness: 0.0, default_room_by_cost: 0.0, default_room_by_other_tiers: 0.0,
  default_room_if_own: 0.0, default_room_by_kv_usage: 0.0, flex_miss_sharpness: -0.3751, flex_miss_margin: 0.0232, flex_harm_sharpness: -0.8342,
  flex_harm_margin: -0.1561, flex_decline_risk: 0.0118, flex_room: -0.1496, flex_room_by_fill: 0.206, flex_room_by_slowness: -0.6655,
  flex_room_by_cost: -0.2027, flex_room_by_other_tiers: -0.1783, flex_room_if_own: -0.393, flex_room_by_kv_usage: 0.29}
config:
  env:
    name: waves
    horizon_s: 2400.0
    arrivals_until_s: 2400.0
    decision_interval_s: 20.0
    min_providers: 4
    mix_s: 900.0
    tick_s: 1.0
    max_requests: 1024
    max_duels: 8
    length_forecast_sigma: 0.5
    engine_jitter: 0.1
    reward: {slo_met: 1.0, slo_missed: 1.0, credit: 1.0, token_cost: 0.0, team_share: 0.0, function: null, latency: null,
      gpu_cost: 400.0, gpu_cost_spread: 1.0}
    delay_s:
      europe: {europe: 0.005, america: 0.045, asia: 0.09}
      america: {europe: 0.045, america: 0.015, asia: 0.075}
      asia: {europe: 0.09, america: 0.075, asia: 0.025}
    workloads:
      interactive: {lengths: reasoning, slo_s: 35.0, max_tokens: 2048, service_tier: priority, ttft_s: null, tpot_s: null,
        sessions: null, weight: 1.0, sends_max_tokens: true, truncate: false}
      batch: {lengths: reasoning, slo_s: 300.0, max_tokens: 4096, service_tier: flex, ttft_s: null, tpot_s: null, sessions: null,
        weight: 1.0, sends_max_tokens: true, truncate: false}
    providers:
    - count: 12
      profiles: [a100_qwen3_8b, a100_qwen3_4b, l40s_qwen3_4b, rtx6000ada_qwen3_4b, rtxpro6000_qwen3_8b, rtx4090_qwen3_4b,
        rtx3090_qwen3_4b]
      regions: [europe, america, asia]
      workloads: [batch, interactive]
      demand:
        unit: share_of_capacity
        schedule:
        - [300.0, 0.75, 2.75]
        - [600.0, 0.75, 2.75]
        - [900.0, 0.75, 2.75]
        - [1200.0, 0.75, 2.75]
        - [1500.0, 0.75, 2.75]
        - [1800.0, 0.75, 2.75]
        - [2100.0, 0.75, 2.75]
        - [2400.0, 0.75, 2.75]
        shift_s: 300.0
        interarrival_cv: 1.0
        burst: {factor: 3.0, burst_s: 60.0, calm_s: 180.0}
        trace: null
        sessions: false
        trace_format: null
        model: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: 6000.0, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [38.0, 98.0]
      releasable: 1.0
      models: null
    low_effort: null
    request_slots: 1024
    duel_slots: 8
    pool_shares: {priority: 0.35, flex: 0.65}
    wave:
      level: [0.25, 0.75]
      depth: [0.3, 0.9]
      period_s: [1500.0, 4500.0]
      curves: null
    length_predictor: null
    superseded_by: null
    front_door: null
    draw: null
    limits: {min_attainment: 0.8, all_on_s: 300.0, max_starts_per_hour: 6, target_attainment: 0.99, headroom: 1.1, min_running: 0,
      learn_profile: true, admission: null, reject_set_back: false, reserve: learned, make_or_buy: true, as_trained: false,
      check_prices: true}
    engine_slowdown: 1.0
    engine_slowdown_spread: 1.0
    max_in_flight: null
    buyers: null
    recorded: null
    size_estimator: true
    max_idle_s: null
  market: {initial_credit: 50000.0, initial_stake: 20.0, price_priority: 0.5, price_default: 0.5, price_flex: 0.5, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 2, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 100,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7, engine_model: 2, quote_peers: 4, quote_timeout_s: 0.25,
    latency_cost: 0.1, elastic: 1, observation_version: 5, payment: asks, miss_price: 2.0, wait_for_start: 1, price_levels: null,
    markup_s: 70.0, standby: 1}
  seed: 0
  name: ppo_node
  resume: null
  output: null
  eval_seeds: 32
  eval_first_seed: 4000000
  agents:
    name: maskable_ppo
    warm_start: ppo_waves
    networks: 96
    steps: 14000000
    decision_interval_s: 20.0
    rollout: 24
    minibatch: 5000
    epochs: 2
    learning_rate: 0.0025
    schedule: linear
    gamma: 0.97
    gae_lambda: 0.9
    clip: 0.2
    ent_coef: 0.0005
    max_grad_norm: 0.5
    hidden: [64, 64]
    torch_threads: 1
    checkpoint_every: 1000000
    time_limit_s: null
    observation: null
    heads: null
    fixed_levels: null
    entries: null
    copies: null
    whiten: true
    peer_weight: 0.2
    balance: false
    most_losses: 0.0
    activation: tanh
    target_kl: null
    reward_scale: 0.03
    vf_coef: 0.5
    imitation:
      teachers: [specialist]
      episodes: 1
      epochs: 20
      noise: 0.15
      enabled: null
      masked: false
    balance_scenarios: false
    policy_class: null
    independent: false
    league:
      networks: 0.8
      opponent_fraction: 0.75
      self_play_prob: 0.5
      pool: [tuned_pricing_rule, tuned_pricing_rule, tuned_pricing_rule, tuned_pricing_rule, tuned_pricing_rule, cartel]
      weights: null
      snapshots: 0
      snapshot_every: 200000
    node_limits: never
  tracking: {name: none}
  mixture: []
  quote_search: {share: 0.2, pairs: 12, sigma: 0.3, learning_rate: 0.05, mixture: null, start: ppo_router}
  curve_seeds: 0
  sweep_metric: null
  table_episodes: 0
  drawn_markets:
    scenario: pools
    reserve: learned
    demand: bundled
    synthetic_share: 0.0
    opponents: ['constant:4-1-4-4']
    opponent_share: 0.6
    short_share: 0.0
    short_hours: 3.0
    short_premium: 0.0
    fair_markup: 1.15
    expensive_markup: 1000000.0
    gpu_weight: 3.0
    miss_weight: 1.0
    start_weight: 0.0
    release_weight: 0.0
    overcharge_weight: 1.2
    env_share: 0.44
    env_opponents: []
    demand_format: null
  finetune: null
served:
- {policy: this policy, reserve: learned, attainment: 0.927817741424616, gpu_cost: 0.7761241355008498, welfare: 3721.0859722221567,
  gain: 0.017291225693497676, gain_error: 0.043716484355149014}
- {policy: ppo_node, reserve: learned, attainment: 0.9324529473339239, gpu_cost: 0.7746353667063899, welfare: 3814.1372916666046,
  gain: 0.045692727844937, gain_error: 0.036566066373834846}
- {policy: 'constant:4-1-0-1', reserve: learned, attainment: 0.9290506029823568, gpu_cost: 0.8218076905682135, welfare: 3655.4043749999337,
  gain: 0.0, gain_error: 0.0}
advice: {policy: this policy, reserve: learned, target_attainment: 0.99, reason: it was trained under it}
