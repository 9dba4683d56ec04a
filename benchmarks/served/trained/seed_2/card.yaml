format: 1
name: ppo_wwwserve
reproduce: wwwserve train env=wwwserve agents=ppo seed=2 curve_seeds=0 tracking=none
commit: 7e9f1229da195be5d2f14e5150321c411c012b8a
dirty: false
policy_sha256: a80954f2f61391102dfb64335fcb6d22065a959703bc3a2e9860f4d972611799
training: {agent_steps: 11010048, quote_steps: 6055526, wall_s: 924.1}
run: 2027-01-08_19-31-49_s2
wandb: null
seeds:
  train: 2
  evaluation: [4000000, 64]
scores:
  wwwserve:
    slo_attainment:
      ppo_wwwserve: [0.981402, 0.975358, 0.987446]
      pricing_rule: [0.97415, 0.968289, 0.980011]
      tuned_autoscaler: [0.966794, 0.959614, 0.973974]
      merit_order: [0.967171, 0.95993, 0.974412]
      hpa: [0.858261, 0.827157, 0.889365]
      knative: [0.841673, 0.812568, 0.870777]
      idle_timeout: [0.917311, 0.886325, 0.948297]
      always_on: [0.987358, 0.982594, 0.992121]
      least_requests: [0.900345, 0.86524, 0.93545]
      constant:4-1-4: [0.986609, 0.981919, 0.991298]
      paper: [0.830223, 0.796592, 0.863854]
      random: [0.79063, 0.761646, 0.819615]
      pricing_autoscaler: [0.970923, 0.965987, 0.975859]
      tuned_pricing_rule: [0.96851, 0.961366, 0.975654]
    latency_s_mean:
      ppo_wwwserve: [63.3166, 56.0711, 70.5621]
      pricing_rule: [66.2255, 59.2824, 73.1686]
      tuned_autoscaler: [65.7031, 58.6561, 72.7501]
      merit_order: [66.7898, 59.201, 74.3786]
      hpa: [48.7911, 44.6171, 52.9651]
      knative: [49.5539, 45.6568, 53.4511]
      idle_timeout: [50.2724, 46.0728, 54.472]
      always_on: [57.2322, 50.9013, 63.5631]
      least_requests: [46.3479, 42.0497, 50.6461]
      constant:4-1-4: [53.9963, 48.1181, 59.8745]
      paper: [54.2784, 47.8916, 60.6652]
      random: [76.6251, 65.7431, 87.5071]
      pricing_autoscaler: [59.5689, 53.1052, 66.0326]
      tuned_pricing_rule: [64.0363, 56.8176, 71.255]
    latency_s_p50:
      ppo_wwwserve: [28.0856, 25.8543, 30.3168]
      pricing_rule: [28.9014, 26.8367, 30.966]
      tuned_autoscaler: [29.5022, 27.3806, 31.6239]
      merit_order: [29.2222, 26.9102, 31.5342]
      hpa: [34.1361, 31.485, 36.7872]
      knative: [34.9064, 32.4245, 37.3884]
      idle_timeout: [32.6773, 29.5545, 35.8001]
      always_on: [26.8941, 25.0758, 28.7124]
      least_requests: [32.2582, 29.3426, 35.1737]
      constant:4-1-4: [26.5997, 24.6555, 28.5439]
      paper: [35.7582, 32.4328, 39.0837]
      random: [40.3471, 35.2646, 45.4296]
      pricing_autoscaler: [28.7818, 27.1013, 30.4624]
      tuned_pricing_rule: [29.1002, 27.1228, 31.0775]
    latency_s_p95:
      ppo_wwwserve: [158.899, 137.303, 180.494]
      pricing_rule: [173.105, 155.346, 190.864]
      tuned_autoscaler: [157.349, 141.417, 173.281]
      merit_order: [168.829, 150.62, 187.037]
      hpa: [82.7279, 75.8873, 89.5685]
      knative: [83.6934, 77.3441, 90.0426]
      idle_timeout: [85.1129, 80.0719, 90.1539]
      always_on: [131.99, 113.88, 150.101]
      least_requests: [78.1092, 69.9736, 86.2449]
      constant:4-1-4: [118.372, 102.908, 133.836]
      paper: [106.431, 93.3348, 119.528]
      random: [177.61, 151.368, 203.852]
      pricing_autoscaler: [138.547, 121.643, 155.452]
      tuned_pricing_rule: [156.554, 138.803, 174.305]
    ttft_s_mean:
      ppo_wwwserve: [10.2075, 7.19585, 13.2191]
      pricing_rule: [13.1546, 9.50592, 16.8033]
      tuned_autoscaler: [14.2887, 10.0217, 18.5558]
      merit_order: [14.2405, 10.0974, 18.3836]
      hpa: [8.76669, 6.39954, 11.1338]
      knative: [8.81697, 6.38842, 11.2455]
      idle_timeout: [8.87966, 6.42204, 11.3373]
      always_on: [10.8973, 7.45617, 14.3383]
      least_requests: [8.19069, 5.90819, 10.4732]
      constant:4-1-4: [10.7716, 7.44234, 14.1008]
      paper: [9.73565, 6.4433, 13.028]
      random: [20.0447, 14.5573, 25.5321]
      pricing_autoscaler: [11.4773, 8.19999, 14.7546]
      tuned_pricing_rule: [13.0182, 9.37866, 16.6578]
    goodput_rps:
      ppo_wwwserve: [3.33125, 2.79742, 3.86509]
      pricing_rule: [3.3428, 2.81098, 3.87461]
      tuned_autoscaler: [3.29144, 2.7786, 3.80428]
      merit_order: [3.31981, 2.79945, 3.84018]
      hpa: [2.93042, 2.52594, 3.33491]
      knative: [2.88408, 2.49132, 3.27684]
      idle_timeout: [3.0482, 2.5944, 3.502]
      always_on: [3.3938, 2.8539, 3.9337]
      least_requests: [3.02834, 2.60391, 3.45276]
      constant:4-1-4: [3.37071, 2.83647, 3.90495]
      paper: [2.86038, 2.4905, 3.23026]
      random: [2.72842, 2.36979, 3.08704]
      pricing_autoscaler: [3.33157, 2.7992, 3.86393]
      tuned_pricing_rule: [3.31682, 2.78964, 3.844]
    delegated_share:
      ppo_wwwserve: [0.711637, 0.686472, 0.736802]
      pricing_rule: [0.64924, 0.625392, 0.673088]
      tuned_autoscaler: [0.740141, 0.719118, 0.761164]
      merit_order: [0.619576, 0.596168, 0.642983]
      hpa: [0.867289, 0.8533, 0.881278]
      knative: [0.867342, 0.852637, 0.882048]
      idle_timeout: [0.863143, 0.848652, 0.877635]
      always_on: [0.535081, 0.515651, 0.554511]
      least_requests: [0.865082, 0.850529, 0.879636]
      constant:4-1-4: [0.485077, 0.467119, 0.503035]
      paper: [0.0116579, 0.00284801, 0.0204678]
      random: [0.514882, 0.487447, 0.542318]
      pricing_autoscaler: [0.612889, 0.587968, 0.63781]
      tuned_pricing_rule: [0.635157, 0.607726, 0.662589]
    unfinished_share:
      ppo_wwwserve: [0.0, 0.0, 8.80926e-07]
      pricing_rule: [0.0, 0.0, 4.94101e-06]
      tuned_autoscaler: [0.0, 0.0, 3.08196e-05]
      merit_order: [0.0, 0.0, 3.55814e-06]
      hpa: [6.34405e-05, 0.0, 0.000171797]
      knative: [0.000156532, 2.26759e-05, 0.000290389]
      idle_timeout: [0.0, 0.0, 1.26773e-05]
      always_on: [0.0, 0.0, 0.0]
      least_requests: [2.84022e-05, 0.0, 0.000105611]
      constant:4-1-4: [0.0, 0.0, 1.53617e-06]
      paper: [0.000364973, 7.3114e-05, 0.000656831]
      random: [0.00141655, 0.00077428, 0.00205881]
      pricing_autoscaler: [0.0, 0.0, 1.40335e-06]
      tuned_pricing_rule: [0.0, 0.0, 7.28224e-06]
    welfare:
      ppo_wwwserve: [4368.1, 3503.59, 5232.61]
      pricing_rule: [4081.48, 3206.61, 4956.34]
      tuned_autoscaler: [4383.91, 3560.32, 5207.5]
      merit_order: [4028.89, 3201.43, 4856.35]
      hpa: [2126.7, 1689.66, 2563.74]
      knative: [2123.77, 1686.45, 2561.09]
      idle_timeout: [2806.42, 2243.63, 3369.21]
      always_on: [3254.5, 2263.48, 4245.53]
      least_requests: [1400.03, 852.39, 1947.68]
      constant:4-1-4: [3189.41, 2223.57, 4155.25]
      paper: [706.552, 297.362, 1115.74]
      random: [467.452, 64.1345, 870.769]
      pricing_autoscaler: [4444.0, 3587.79, 5300.21]
      tuned_pricing_rule: [4333.57, 3470.82, 5196.33]
    latency_s_p99:
      ppo_wwwserve: [299.543, 156.234, 442.852]
      pricing_rule: [379.09, 177.178, 581.002]
      tuned_autoscaler: [426.595, 189.319, 663.872]
      merit_order: [416.881, 171.31, 662.451]
      hpa: [148.809, 75.5545, 222.063]
      knative: [152.978, 94.4888, 211.466]
      idle_timeout: [154.65, 83.8186, 225.482]
      always_on: [309.958, 115.133, 504.782]
      least_requests: [138.421, 77.1315, 199.711]
      constant:4-1-4: [282.376, 85.4626, 479.289]
      paper: [239.39, 85.7522, 393.027]
      random: [583.706, 317.338, 850.074]
      pricing_autoscaler: [259.635, 121.093, 398.177]
      tuned_pricing_rule: [364.837, 166.807, 562.867]
    score: {ppo_wwwserve: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null, idle_timeout: null,
      always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null, pricing_autoscaler: null,
      tuned_pricing_rule: null}
    price_of_anarchy: {ppo_wwwserve: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null,
      idle_timeout: null, always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null, pricing_autoscaler: null,
      tuned_pricing_rule: null}
    gpu_cost:
      ppo_wwwserve: [0.732437, 0.691068, 0.773805]
      pricing_rule: [0.785872, 0.746385, 0.82536]
      tuned_autoscaler: [0.687716, 0.636352, 0.739079]
      merit_order: [0.77942, 0.738433, 0.820408]
      hpa: [0.787671, 0.738117, 0.837225]
      knative: [0.737537, 0.684878, 0.790196]
      idle_timeout: [0.756086, 0.710194, 0.801978]
      always_on: [1.0, 1.0, 1.0]
      least_requests: [1.0, 1.0, 1.0]
      constant:4-1-4: [1.0, 1.0, 1.0]
      paper: [1.0, 1.0, 1.0]
      random: [0.916082, 0.90172, 0.930444]
      pricing_autoscaler: [0.708007, 0.659911, 0.756103]
      tuned_pricing_rule: [0.707791, 0.664041, 0.751542]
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
    batch_fill: [0.0, 1.0]
    queue: [0.0, 0.955]
    wait: [0.0, 0.69]
    completion: [0.27, 0.87]
    oldest: [0.0, 0.8]
    work_ahead: [0.0, 0.86]
    kv_forecast: [0.0, 0.93]
    pace: [0.245, 0.8]
    prefill_rate: [0.415, 0.765]
    decode_step: [0.24, 0.395]
    kv_capacity: [0.315, 0.715]
    capacity: [0.53, 0.875]
    load_fast: [0.0, 0.68]
    load_slow: [0.0, 0.58]
    prompt: [0.055, 0.13]
    output: [0.55, 0.805]
    slo: [0.26, 0.26]
    credit: [1.0, 1.0]
    stake_share: [0.025, 1.0]
    stake_of_wealth: [0.0, 0.005]
    unbonding_of_wealth: [0.0, 0.005]
    duel_record: [0.5, 0.5]
    offer_success: [0.0, 1.0]
    delegated_latency: [0.125, 0.52]
    income: [0.0, 0.965]
    spend: [0.0, 0.965]
    delegated_out: [0.0, 0.97]
    delegated_in: [0.0, 0.965]
    places_delegated_in: [0.0, 1.0]
    peers_alive: [0.0, 0.58]
    peers_wait_mean: [0.0, 0.57]
    peers_wait_min: [0.0, 0.145]
    peers_wait_max: [0.0, 0.77]
    peers_accept: [0.0, 1.0]
    market_load: [0.0, 0.57]
    capacity_rank: [0.28, 1.0]
    faster: [0.0, 1.0]
    urgent_place: [0.015, 0.995]
    news_age: [0.0, 0.455]
    commit_now: [0.1, 1.0]
    decision_gap: [0.0, 0.95]
    online: [1.0, 1.0]
    hosts_priority: [0.0, 1.0]
    keeps_priority: [0.0, 1.0]
    running_priority: [0.0, 0.765]
    queue_priority: [0.0, 0.69]
    completion_priority: [0.17, 0.83]
    load_priority: [0.0, 0.75]
    mix_priority: [0.0, 0.995]
    free_priority: [0.0, 0.97]
    pace_priority: [0.185, 0.825]
    room_priority: [0.29, 0.945]
    hosts_default: [0.0, 1.0]
    keeps_default: [0.0, 1.0]
    running_default: [0.0, 0.0]
    queue_default: [0.0, 0.0]
    completion_default: [0.0, 0.0]
    load_default: [0.0, 0.0]
    mix_default: [0.0, 0.0]
    free_default: [0.0, 0.965]
    pace_default: [0.0, 0.0]
    room_default: [0.0, 0.0]
    hosts_flex: [0.0, 1.0]
    keeps_flex: [0.0, 1.0]
    running_flex: [0.0, 0.92]
    queue_flex: [0.0, 0.935]
    completion_flex: [0.025, 0.495]
    load_flex: [0.0, 0.855]
    mix_flex: [0.0, 1.0]
    free_flex: [0.0, 0.965]
    pace_flex: [0.025, 0.475]
    room_flex: [0.705, 0.995]
    committed: [0.0, 1.0]
    powered: [0.0, 1.0]
    starting: [0.0, 1.0]
    releasable: [1.0, 1.0]
    since_switch: [0.0, 0.95]
    start_time: [0.39, 0.62]
    start_over_slo: [0.52, 0.735]
    miss_worth: [0.31, 0.725]
    request_cost: [0.12, 0.685]
    cost_rank: [0.0, 1.0]
    peers_withdrawn: [0.0, 0.69]
    peers_usage: [0.0, 0.98]
    load_alone: [0.0, 0.855]
    load_with: [0.0, 0.69]
    load_without: [0.0, 1.0]
    slow_load_without: [0.0, 1.0]
    load_cheaper: [0.0, 1.0]
    slow_load_cheaper: [0.0, 1.0]
    load_cheaper_committed: [0.0, 1.0]
    load_faster: [0.0, 1.0]
    trend: [0.0, 0.715]
    shared_prompt: [0.0, 0.0]
    markup: [0.23, 0.765]
    peers_markup: [0.0, 0.765]
    cost_advantage: [0.305, 0.76]
    margin: [0.0, 0.885]
    purchases: [0.0, 0.85]
    expected_margin: [0.0, 0.925]
    own_demand_value: [0.0, 0.94]
    own_demand_risk: [0.0, 0.625]
    own_demand_share: [0.0, 0.69]
    sellers: [0.0, 1.0]
    runway: [0.995, 1.0]
    demand_variation: [0.34, 0.71]
action:
  version: 2
  levels:
    accept: [none, priority, default, flex, all]
    forward: [1000000000.0, 1.0, 0.7, 0.4, 0.0]
    commit: [0.1, 0.2, 0.4, 0.7, 1.0]
    price: [0.6, 1.1, 2.0, 3.6, 6.5]
  interval_s: 20.0
quote_weights: {miss_chance: -0.4689, other_misses: 0.3438, added_delay: 0.6057, latency: -0.004, own: -0.3813, credit: 0.0643,
  fill: 0.8684, waiting: 0.2975, kv_usage: -0.2073, size_by_speed: 0.829, too_fast: 1.1006, too_slow: 0.097, patient_by_speed: -0.9534,
  urgent_by_speed: 1.2023, patient_by_fill: 0.101, urgent_by_fill: 0.1321, beside_urgent: 0.6706, beside_patient: -0.3815,
  patient: -0.0619, urgent: -0.6799, size_beside_urgent: 0.3235, size_by_rank: 0.3789, market_load: 0.5648, at_risk: 0.1945,
  tight: 0.0468, cached: 0.1206, priority_miss_sharpness: 0.5213, priority_miss_margin: 0.0483, priority_harm_sharpness: 0.3913,
  priority_harm_margin: 0.2549, priority_decline_risk: 0.523, priority_room: -0.2502, priority_room_by_fill: -0.105, priority_room_by_slowness: 0.0683,
  priority_room_by_cost: 1.1638, priority_room_by_other_tiers: 0.7347, priority_room_if_own: 0.4323, priority_room_by_kv_usage: 1.1154,
  default_miss_sharpness: 0.0, default_miss_margin: 0.0, default_harm_sharpness: 0.0, default_harm_margin: 0.0, default_decline_risk: 0.0,
  default_room: 0.0, default_room_by_fill: 0.0, default_room_by_slowness: 0.0, default_room_by_cost: 0.0, default_room_by_other_tiers: 0.0,
  default_room_if_own: 0.0, default_room_by_kv_usage: 0.0, flex_miss_sharpness: -0.1382, flex_miss_margin: 0.7286, flex_harm_sharpness: -0.0208,
  flex_harm_margin: -0.3714, flex_decline_risk: 0.281, flex_room: -0.6145, flex_room_by_fill: 0.0481, flex_room_by_slowness: 0.085,
  flex_room_by_cost: 0.2844, flex_room_by_other_tiers: -0.3217, flex_room_if_own: -0.8554, flex_room_by_kv_usage: -0.2423}
config:
  env:
    name: wwwserve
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
    limits: {min_attainment: 0.8, all_on_s: 300.0, max_starts_per_hour: 6, target_attainment: null, headroom: 1.1, min_running: 0,
      learn_profile: true, admission: null, reject_set_back: false, reserve: formula, make_or_buy: null, as_trained: false,
      check_prices: null}
    engine_slowdown: 1.0
    engine_slowdown_spread: 1.0
    max_in_flight: null
    buyers: null
    recorded: null
    size_estimator: null
    max_idle_s: null
  market: {initial_credit: 50000.0, initial_stake: 20.0, price_priority: 0.5, price_default: 0.5, price_flex: 0.5, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 2, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 100,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7, engine_model: 2, quote_peers: 4, quote_timeout_s: 0.25,
    latency_cost: 0.1, elastic: 1, observation_version: 5, payment: asks, miss_price: 2.0, wait_for_start: 1, price_levels: null,
    markup_s: 70.0, standby: 1}
  seed: 2
  name: null
  resume: null
  output: null
  eval_seeds: 64
  eval_first_seed: 4000000
  agents:
    name: ppo
    warm_start: null
    networks: 64
    steps: 11000000
    decision_interval_s: 20.0
    rollout: 16
    minibatch: 3072
    epochs: 2
    learning_rate: 0.004
    schedule: linear
    gamma: 0.965
    gae_lambda: 0.88
    clip: 0.2
    ent_coef: 0.001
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
    peer_weight: 0.0
    balance: false
    most_losses: 0.0
    activation: tanh
    target_kl: null
    reward_scale: 0.02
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
      opponent_fraction: 0.6
      self_play_prob: 0.5
      pool: [tuned_pricing_rule, tuned_pricing_rule, tuned_pricing_rule, tuned_pricing_rule, tuned_pricing_rule, cartel]
      weights: null
      snapshots: 0
      snapshot_every: 200000
    node_limits: half
  tracking: {name: none}
  mixture: []
  quote_search: {share: 0.55, pairs: 12, sigma: 0.3, learning_rate: 0.3, mixture: null, start: null}
  curve_seeds: 0
  sweep_metric: null
  table_episodes: 0
  drawn_markets: null
  finetune: null
served:
- {policy: this policy, reserve: fallback, attainment: 0.9461233293375986, gpu_cost: 0.6525402981304829, welfare: 4931.369756944379,
  gain: 0.11579329202394119, gain_error: 0.022461238054317084}
- {policy: this policy, reserve: learned, attainment: 0.9505852104459753, gpu_cost: 0.7550909488380054, welfare: 4568.039027777701,
  gain: 0.033370514497767, gain_error: 0.018831696623462294}
- {policy: ppo_node, reserve: learned, attainment: 0.9485348053594685, gpu_cost: 0.7438663961423476, welfare: 4547.512812499934,
  gain: 0.03484344999423867, gain_error: 0.022375471087728544}
- {policy: 'constant:4-1-0-1', reserve: learned, attainment: 0.9470590322138639, gpu_cost: 0.7824496062456123, welfare: 4406.471805555486,
  gain: 0.0, gain_error: 0.0}
advice: {policy: this policy, reserve: fallback, target_attainment: 0.99, reason: it has the highest welfare, make_or_buy: false,
  make_or_buy_reason: 'among peers at the highest markup, one owner does not clearly lose without it (+0 ±2 of its reward,
    in 64 validation episodes)'}
