format: 1
name: ppo_node_v1
reproduce: wwwserve train preset=node seed=0 tracking=none
commit: d6d87ad325e119bba4c363a47fa4f0896c6d6a57
dirty: false
policy_sha256: e036bd00f0a3f1f0736aae7dcef36b4c1ad1e20629ea7eb33ef3a23bc7278c13
training: {warm_start_steps: 38613811, agent_steps: 14031360, quote_steps: 2806272, wall_s: 1606.5}
run: 2027-01-07_22-50-29_s0
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 32]
scores:
  waves:
    slo_attainment:
      ppo_node_v1: [0.981366, 0.969312, 0.99342]
      pricing_rule: [0.977552, 0.959392, 0.995712]
      tuned_autoscaler: [0.981987, 0.970433, 0.993541]
      merit_order: [0.983448, 0.971387, 0.995509]
      hpa: [0.85989, 0.817391, 0.902388]
      knative: [0.841699, 0.800881, 0.882518]
      idle_timeout: [0.918694, 0.874881, 0.962506]
      always_on: [0.98665, 0.974452, 0.998848]
      least_requests: [0.898853, 0.848548, 0.949158]
      constant:4-1-4: [0.987774, 0.97842, 0.997128]
      paper: [0.821774, 0.774408, 0.86914]
      random: [0.970686, 0.955632, 0.98574]
      pricing_autoscaler: [0.982038, 0.972194, 0.991882]
      tuned_pricing_rule: [0.982598, 0.97373, 0.991467]
    latency_s_mean:
      ppo_node_v1: [53.3323, 45.6285, 61.0361]
      pricing_rule: [59.5378, 52.0349, 67.0407]
      tuned_autoscaler: [56.0604, 48.9776, 63.1432]
      merit_order: [55.2641, 48.2747, 62.2535]
      hpa: [47.7844, 42.1214, 53.4474]
      knative: [48.9522, 43.4395, 54.4649]
      idle_timeout: [49.7396, 43.8342, 55.645]
      always_on: [54.4176, 47.6854, 61.1498]
      least_requests: [45.5274, 39.3006, 51.7542]
      constant:4-1-4: [52.6022, 45.2738, 59.9307]
      paper: [55.4024, 44.93, 65.8747]
      random: [56.8346, 48.4253, 65.2438]
      pricing_autoscaler: [51.5627, 43.9348, 59.1906]
      tuned_pricing_rule: [55.5841, 48.0138, 63.1544]
    latency_s_p50:
      ppo_node_v1: [27.4173, 25.2914, 29.5432]
      pricing_rule: [28.2699, 25.4557, 31.0841]
      tuned_autoscaler: [27.4928, 25.2907, 29.6949]
      merit_order: [27.3902, 24.9489, 29.8315]
      hpa: [33.4956, 30.9124, 36.0787]
      knative: [34.4646, 31.9858, 36.9434]
      idle_timeout: [32.0965, 28.8653, 35.3276]
      always_on: [26.7337, 24.4608, 29.0066]
      least_requests: [31.609, 28.6782, 34.5399]
      constant:4-1-4: [26.1656, 23.9734, 28.3577]
      paper: [35.7637, 32.1871, 39.3404]
      random: [29.3674, 26.8893, 31.8455]
      pricing_autoscaler: [27.198, 25.0019, 29.3941]
      tuned_pricing_rule: [27.101, 24.6803, 29.5216]
    latency_s_p95:
      ppo_node_v1: [119.213, 100.369, 138.057]
      pricing_rule: [155.769, 132.679, 178.858]
      tuned_autoscaler: [129.127, 110.2, 148.053]
      merit_order: [126.498, 106.451, 146.546]
      hpa: [80.7904, 71.0596, 90.5213]
      knative: [82.2728, 72.7416, 91.8041]
      idle_timeout: [84.8614, 77.1004, 92.6224]
      always_on: [122.383, 102.068, 142.698]
      least_requests: [77.1208, 65.8637, 88.3778]
      constant:4-1-4: [117.328, 96.2692, 138.387]
      paper: [108.624, 91.5122, 125.735]
      random: [141.846, 119.414, 164.277]
      pricing_autoscaler: [110.894, 89.1234, 132.665]
      tuned_pricing_rule: [132.65, 109.957, 155.342]
    ttft_s_mean:
      ppo_node_v1: [10.0798, 5.51547, 14.6441]
      pricing_rule: [12.0357, 7.21628, 16.855]
      tuned_autoscaler: [9.54728, 5.24984, 13.8447]
      merit_order: [9.35314, 4.96683, 13.7394]
      hpa: [8.44698, 4.99119, 11.9028]
      knative: [8.86554, 5.26358, 12.4675]
      idle_timeout: [8.97947, 5.25056, 12.7084]
      always_on: [10.4103, 6.36814, 14.4525]
      least_requests: [8.04951, 4.63583, 11.4632]
      constant:4-1-4: [10.8635, 6.99464, 14.7323]
      paper: [10.2888, 3.6507, 16.927]
      random: [11.9382, 7.93413, 15.9422]
      pricing_autoscaler: [9.08131, 4.9287, 13.2339]
      tuned_pricing_rule: [10.2328, 5.84426, 14.6213]
    goodput_rps:
      ppo_node_v1: [3.45456, 2.73535, 4.17378]
      pricing_rule: [3.43296, 2.72763, 4.13829]
      tuned_autoscaler: [3.47791, 2.77169, 4.18413]
      merit_order: [3.46358, 2.74629, 4.18087]
      hpa: [3.08485, 2.52182, 3.64789]
      knative: [3.01216, 2.4741, 3.55021]
      idle_timeout: [3.21651, 2.61092, 3.82211]
      always_on: [3.48477, 2.77434, 4.1952]
      least_requests: [3.18827, 2.60911, 3.76743]
      constant:4-1-4: [3.48711, 2.76487, 4.20935]
      paper: [2.9879, 2.48444, 3.49136]
      random: [3.42787, 2.73986, 4.11587]
      pricing_autoscaler: [3.47109, 2.75656, 4.18561]
      tuned_pricing_rule: [3.47533, 2.75754, 4.19313]
    delegated_share:
      ppo_node_v1: [0.703089, 0.669495, 0.736682]
      pricing_rule: [0.642505, 0.590542, 0.694468]
      tuned_autoscaler: [0.733888, 0.698747, 0.769029]
      merit_order: [0.710118, 0.67819, 0.742045]
      hpa: [0.864658, 0.84847, 0.880845]
      knative: [0.863874, 0.848295, 0.879452]
      idle_timeout: [0.861271, 0.841141, 0.881401]
      always_on: [0.672764, 0.646053, 0.699475]
      least_requests: [0.864405, 0.849141, 0.879669]
      constant:4-1-4: [0.643326, 0.622277, 0.664376]
      paper: [0.0109435, 0.000115883, 0.0217711]
      random: [0.777213, 0.746125, 0.8083]
      pricing_autoscaler: [0.725167, 0.696688, 0.753647]
      tuned_pricing_rule: [0.723075, 0.68792, 0.75823]
    unfinished_share:
      ppo_node_v1: [0.0, 0.0, 3.39635e-06]
      pricing_rule: [0.0, 0.0, 3.56805e-05]
      tuned_autoscaler: [0.0, 0.0, 2.64378e-06]
      merit_order: [0.0, 0.0, 1.30082e-05]
      hpa: [8.75888e-05, 0.0, 0.000211507]
      knative: [0.000136272, 0.0, 0.000324112]
      idle_timeout: [0.0, 0.0, 4.72733e-05]
      always_on: [0.0, 0.0, 6.74698e-06]
      least_requests: [4.10446e-05, 0.0, 0.000173017]
      constant:4-1-4: [0.0, 0.0, 7.14459e-06]
      paper: [0.000395399, 0.0, 0.000793772]
      random: [4.33817e-06, 0.0, 5.69543e-05]
      pricing_autoscaler: [0.0, 0.0, 5.95705e-05]
      tuned_pricing_rule: [0.0, 0.0, 0.0]
    welfare:
      ppo_node_v1: [4095.84, 2850.1, 5341.58]
      pricing_rule: [3680.43, 2446.9, 4913.97]
      tuned_autoscaler: [4388.56, 3078.44, 5698.68]
      merit_order: [3963.17, 2609.12, 5317.22]
      hpa: [2278.28, 1584.11, 2972.44]
      knative: [2241.09, 1598.45, 2883.73]
      idle_timeout: [2967.33, 2046.69, 3887.97]
      always_on: [3188.59, 1750.36, 4626.82]
      least_requests: [1502.44, 652.785, 2352.09]
      constant:4-1-4: [3321.28, 1826.27, 4816.28]
      paper: [802.771, 242.492, 1363.05]
      random: [3198.13, 1923.5, 4472.75]
      pricing_autoscaler: [4271.15, 2921.78, 5620.52]
      tuned_pricing_rule: [4311.1, 2956.41, 5665.79]
    latency_s_p99:
      ppo_node_v1: [210.293, -9.3037, 429.889]
      pricing_rule: [330.531, 82.0491, 579.012]
      tuned_autoscaler: [217.76, 6.00987, 429.509]
      merit_order: [183.486, -22.2362, 389.208]
      hpa: [152.255, 20.2874, 284.222]
      knative: [138.618, 37.6624, 239.573]
      idle_timeout: [153.928, -4.17065, 312.027]
      always_on: [203.857, -9.88131, 417.595]
      least_requests: [129.214, 23.8534, 234.574]
      constant:4-1-4: [192.07, -52.6961, 436.835]
      paper: [325.971, -37.7015, 689.644]
      random: [278.56, 103.449, 453.671]
      pricing_autoscaler: [195.758, 15.7746, 375.741]
      tuned_pricing_rule: [228.312, 11.2013, 445.423]
    score: {ppo_node: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null, idle_timeout: null,
      always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null, pricing_autoscaler: null,
      tuned_pricing_rule: null}
    price_of_anarchy: {ppo_node: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null,
      idle_timeout: null, always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null, pricing_autoscaler: null,
      tuned_pricing_rule: null}
    gpu_cost:
      ppo_node_v1: [0.778788, 0.712967, 0.84461]
      pricing_rule: [0.85925, 0.79069, 0.927809]
      tuned_autoscaler: [0.785516, 0.725929, 0.845102]
      merit_order: [0.859588, 0.795758, 0.923417]
      hpa: [0.773361, 0.704123, 0.842599]
      knative: [0.722964, 0.649556, 0.796372]
      idle_timeout: [0.757078, 0.684723, 0.829433]
      always_on: [1.0, 1.0, 1.0]
      least_requests: [1.0, 1.0, 1.0]
      constant:4-1-4: [1.0, 1.0, 1.0]
      paper: [1.0, 1.0, 1.0]
      random: [0.954756, 0.936352, 0.97316]
      pricing_autoscaler: [0.804454, 0.737376, 0.871531]
      tuned_pricing_rule: [0.804777, 0.739562, 0.869992]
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
    batch_fill: [0.0, 0.975]
    queue: [0.0, 0.93]
    wait: [0.0, 0.595]
    completion: [0.005, 0.875]
    oldest: [0.0, 0.73]
    work_ahead: [0.0, 0.82]
    kv_forecast: [0.0, 0.915]
    pace: [0.185, 0.79]
    prefill_rate: [0.26, 0.88]
    decode_step: [0.16, 0.735]
    kv_capacity: [0.15, 0.785]
    capacity: [0.055, 0.915]
    load_fast: [0.0, 0.655]
    load_slow: [0.0, 0.555]
    prompt: [0.055, 0.99]
    output: [0.02, 0.805]
    slo: [0.08, 0.88]
    credit: [0.95, 1.0]
    stake_share: [0.01, 1.0]
    stake_of_wealth: [0.0, 0.04]
    unbonding_of_wealth: [0.0, 0.015]
    duel_record: [0.5, 0.5]
    offer_success: [0.0, 1.0]
    delegated_latency: [0.005, 0.5]
    income: [0.0, 0.965]
    spend: [0.0, 0.96]
    delegated_out: [0.0, 0.965]
    delegated_in: [0.0, 0.96]
    places_delegated_in: [0.0, 1.0]
    peers_alive: [0.0, 0.62]
    peers_wait_mean: [0.0, 0.795]
    peers_wait_min: [0.0, 0.235]
    peers_wait_max: [0.0, 0.92]
    peers_accept: [0.0, 1.0]
    market_load: [0.0, 0.535]
    capacity_rank: [0.06, 1.0]
    faster: [0.0, 1.0]
    urgent_place: [0.0, 1.0]
    news_age: [0.0, 0.44]
    commit_now: [0.1, 1.0]
    decision_gap: [0.0, 0.95]
    online: [1.0, 1.0]
    hosts_priority: [0.0, 1.0]
    keeps_priority: [0.0, 1.0]
    running_priority: [0.0, 0.745]
    queue_priority: [0.0, 0.465]
    completion_priority: [0.0, 0.805]
    load_priority: [0.0, 0.715]
    mix_priority: [0.0, 1.0]
    free_priority: [0.0, 0.975]
    pace_priority: [0.0, 0.81]
    room_priority: [0.0, 0.995]
    hosts_default: [0.0, 1.0]
    keeps_default: [0.0, 1.0]
    running_default: [0.0, 0.835]
    queue_default: [0.0, 0.275]
    completion_default: [0.0, 0.415]
    load_default: [0.0, 0.795]
    mix_default: [0.0, 1.0]
    free_default: [0.0, 0.975]
    pace_default: [0.0, 0.405]
    room_default: [0.0, 0.995]
    hosts_flex: [0.0, 1.0]
    keeps_flex: [0.0, 1.0]
    running_flex: [0.0, 0.905]
    queue_flex: [0.0, 0.875]
    completion_flex: [0.0, 0.455]
    load_flex: [0.0, 0.835]
    mix_flex: [0.0, 1.0]
    free_flex: [0.0, 0.975]
    pace_flex: [0.0, 0.455]
    room_flex: [0.0, 0.995]
    committed: [0.0, 1.0]
    powered: [0.0, 1.0]
    starting: [0.0, 1.0]
    releasable: [1.0, 1.0]
    since_switch: [0.0, 0.99]
    start_time: [0.24, 0.92]
    start_over_slo: [0.04, 0.985]
    miss_worth: [0.075, 0.985]
    request_cost: [0.015, 0.745]
    cost_rank: [0.0, 1.0]
    peers_withdrawn: [0.0, 0.69]
    peers_usage: [0.0, 0.975]
    load_alone: [0.0, 0.89]
    load_with: [0.0, 0.685]
    load_without: [0.0, 1.0]
    slow_load_without: [0.0, 1.0]
    load_cheaper: [0.0, 1.0]
    slow_load_cheaper: [0.0, 1.0]
    load_cheaper_committed: [0.0, 1.0]
    load_faster: [0.0, 1.0]
    trend: [0.0, 0.725]
    shared_prompt: [0.0, 0.98]
    markup: [0.23, 0.765]
    peers_markup: [0.0, 0.765]
    cost_advantage: [0.165, 0.835]
    margin: [0.0, 0.89]
    purchases: [0.0, 0.845]
    expected_margin: [0.0, 0.91]
    own_demand_value: [0.0, 0.93]
    own_demand_risk: [0.0, 0.0]
    own_demand_share: [0.0, 0.93]
    sellers: [1.0, 1.0]
    runway: [0.98, 1.0]
    demand_variation: [0.14, 0.715]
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
    markup_s: 70.0}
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
    scenario: nodes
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
- {policy: this policy, reserve: learned, attainment: 0.927207981137237, gpu_cost: 0.8131127998465022, welfare: 3556.7888194443785,
  gain: -0.025374543491196624, gain_error: 0.04818474022782302}
- {policy: ppo_node, reserve: learned, attainment: 0.927207981137237, gpu_cost: 0.8131127998465022, welfare: 3556.7888194443785,
  gain: -0.025374543491196624, gain_error: 0.04818474022782302}
- {policy: 'constant:4-1-0-1', reserve: learned, attainment: 0.9318789951184903, gpu_cost: 0.8327014358568814, welfare: 3682.537430555488,
  gain: 0.0, gain_error: 0.0}
advice: {policy: this policy, reserve: learned, target_attainment: 0.99, reason: it was trained under it}
