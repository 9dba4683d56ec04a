format: 1
name: ppo_provider
reproduce: bash benchmarks/markets/train.sh ppo_provider asks
commit: b35bdadb538f46c04f85a02604f7939005fc7748
dirty: false
policy_sha256: e841ff572bf210966ec2f21957fef849a50d850293492d91339c0431a2902e3c
training: {warm_start_steps: 36000000, agent_steps: 6062080, wall_s: 380.6}
wandb: null
seeds:
  train: 15
  evaluation: [4000000, 16]
scores:
  markets:
    slo_attainment:
      ppo_provider: [0.963679, 0.912026, 0.980731]
      pricing_rule: [0.969142, 0.907095, 0.980177]
      tuned_autoscaler: [0.960145, 0.912066, 0.980293]
      merit_order: [0.961448, 0.89711, 0.975163]
      hpa: [0.856997, 0.771856, 0.916298]
      knative: [0.836281, 0.755067, 0.904077]
      idle_timeout: [0.914144, 0.817385, 0.966544]
      always_on: [0.978812, 0.915296, 0.990431]
      least_requests: [0.89528, 0.800149, 0.956973]
      constant:4-1-4: [0.979183, 0.928837, 0.990267]
      paper: [0.819945, 0.737157, 0.893435]
      random: [0.78455, 0.702964, 0.859665]
    latency_s_mean:
      ppo_provider: [60.7168, 47.1062, 77.8648]
      pricing_rule: [61.5895, 48.4774, 81.1265]
      tuned_autoscaler: [64.3358, 46.6854, 83.5753]
      merit_order: [61.9485, 48.2961, 85.2694]
      hpa: [50.463, 42.238, 62.5482]
      knative: [52.5637, 43.8195, 64.2062]
      idle_timeout: [52.9409, 42.0025, 65.2564]
      always_on: [59.1081, 46.2956, 81.0763]
      least_requests: [49.3448, 40.6928, 61.1529]
      constant:4-1-4: [57.2446, 45.3522, 70.5289]
      paper: [61.2521, 46.9245, 75.0403]
      random: [73.3118, 53.4062, 98.5905]
    latency_s_p50:
      ppo_provider: [28.278, 27.0257, 37.797]
      pricing_rule: [28.883, 26.7895, 39.4122]
      tuned_autoscaler: [28.5235, 26.724, 39.2291]
      merit_order: [28.5343, 27.046, 38.4851]
      hpa: [33.0444, 30.0106, 38.8555]
      knative: [33.8975, 30.9219, 39.6355]
      idle_timeout: [31.6346, 28.8538, 39.7805]
      always_on: [27.0773, 25.638, 36.794]
      least_requests: [31.2997, 28.7331, 37.4395]
      constant:4-1-4: [26.3437, 25.1578, 34.519]
      paper: [35.4323, 31.1711, 41.7465]
      random: [37.6307, 33.9699, 46.7451]
    latency_s_p95:
      ppo_provider: [140.304, 101.692, 179.649]
      pricing_rule: [143.692, 111.499, 199.922]
      tuned_autoscaler: [158.505, 115.871, 198.968]
      merit_order: [145.769, 108.797, 295.395]
      hpa: [79.4748, 69.4522, 105.827]
      knative: [80.7087, 71.2993, 108.245]
      idle_timeout: [84.9731, 73.6722, 108.583]
      always_on: [138.307, 100.378, 204.9]
      least_requests: [76.7495, 65.9824, 104.954]
      constant:4-1-4: [123.956, 91.6408, 164.609]
      paper: [108.134, 83.4748, 127.731]
      random: [147.148, 110.898, 188.947]
    ttft_s_mean:
      ppo_provider: [16.8918, 9.57505, 28.6948]
      pricing_rule: [16.9583, 8.89778, 32.8314]
      tuned_autoscaler: [17.1666, 8.80508, 30.0532]
      merit_order: [18.6102, 9.35345, 35.8542]
      hpa: [13.6089, 7.89512, 20.0178]
      knative: [14.8179, 8.56029, 22.605]
      idle_timeout: [14.3637, 7.66384, 21.6851]
      always_on: [15.9129, 8.19915, 33.9154]
      least_requests: [13.7661, 7.87815, 20.6291]
      constant:4-1-4: [15.3588, 8.53202, 23.0087]
      paper: [14.7288, 8.31054, 28.1435]
      random: [25.0591, 12.3978, 44.5242]
    goodput_rps:
      ppo_provider: [2.80898, 1.66139, 3.80366]
      pricing_rule: [2.8131, 1.65176, 3.78748]
      tuned_autoscaler: [2.78851, 1.67187, 3.71957]
      merit_order: [2.80877, 1.65193, 3.76164]
      hpa: [2.52285, 1.52026, 3.28805]
      knative: [2.48597, 1.49148, 3.21484]
      idle_timeout: [2.64371, 1.60378, 3.47242]
      always_on: [2.83526, 1.66209, 3.83363]
      least_requests: [2.59768, 1.59058, 3.37536]
      constant:4-1-4: [2.84248, 1.68362, 3.84039]
      paper: [2.40407, 1.51177, 3.09957]
      random: [2.27719, 1.46541, 2.91441]
    delegated_share:
      ppo_provider: [0.633067, 0.548725, 0.686322]
      pricing_rule: [0.569676, 0.472661, 0.63112]
      tuned_autoscaler: [0.674879, 0.553621, 0.73533]
      merit_order: [0.540059, 0.432886, 0.605212]
      hpa: [0.822919, 0.73857, 0.850353]
      knative: [0.827325, 0.739893, 0.849956]
      idle_timeout: [0.816905, 0.725972, 0.845809]
      always_on: [0.489264, 0.374805, 0.555283]
      least_requests: [0.823248, 0.7467, 0.85048]
      constant:4-1-4: [0.42565, 0.33274, 0.494888]
      paper: [0.00681929, 0.00102262, 0.0191175]
      random: [0.456388, 0.387658, 0.514407]
    unfinished_share:
      ppo_provider: [0.0, 0.0, 3.90685e-05]
      pricing_rule: [5.12614e-05, 0.0, 0.000310585]
      tuned_autoscaler: [0.0, 0.0, 3.75676e-05]
      merit_order: [0.0, 0.0, 0.000236862]
      hpa: [2.12152e-05, 0.0, 0.000151913]
      knative: [0.0, 0.0, 8.41391e-05]
      idle_timeout: [0.0, 0.0, 3.14619e-05]
      always_on: [0.0, 0.0, 0.0]
      least_requests: [0.0, 0.0, 9.51867e-05]
      constant:4-1-4: [0.0, 0.0, 0.0]
      paper: [0.000185185, 0.0, 0.000865952]
      random: [0.000385551, 9.93276e-05, 0.00100668]
    welfare:
      ppo_provider: [3083.3, 166.201, 5309.41]
      pricing_rule: [2877.43, -521.997, 5314.43]
      tuned_autoscaler: [3009.23, 83.4974, 5196.96]
      merit_order: [2576.54, -546.002, 5028.28]
      hpa: [921.738, -903.403, 2982.63]
      knative: [907.415, -759.054, 2843.69]
      idle_timeout: [1713.55, -394.686, 3784.86]
      always_on: [1962.57, -1879.22, 4668.77]
      least_requests: [340.119, -2718.75, 2912.61]
      constant:4-1-4: [2017.32, -1821.53, 4661.4]
      paper: [-582.881, -3407.67, 1905.46]
      random: [-663.747, -2918.75, 1457.64]
    latency_s_p99:
      ppo_provider: [696.537, 174.397, 1363.2]
      pricing_rule: [699.636, 174.91, 1420.23]
      tuned_autoscaler: [660.164, 170.535, 1386.92]
      merit_order: [735.362, 185.907, 1459.26]
      hpa: [207.672, 102.152, 726.625]
      knative: [520.075, 103.173, 1171.69]
      idle_timeout: [521.788, 97.7906, 1196.36]
      always_on: [698.032, 152.528, 1417.71]
      least_requests: [429.451, 102.637, 1034.22]
      constant:4-1-4: [639.426, 166.618, 1290.74]
      paper: [743.302, 172.968, 1415.92]
      random: [705.142, 167.607, 1438.43]
    score: {ppo_provider: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null, idle_timeout: null,
      always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    price_of_anarchy: {ppo_provider: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null,
      idle_timeout: null, always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    gpu_cost:
      ppo_provider: [0.789728, 0.688712, 0.892978]
      pricing_rule: [0.829544, 0.745591, 0.910363]
      tuned_autoscaler: [0.727848, 0.635386, 0.858875]
      merit_order: [0.826658, 0.75428, 0.924498]
      hpa: [0.833028, 0.718702, 0.918977]
      knative: [0.781223, 0.660865, 0.88502]
      idle_timeout: [0.818404, 0.692297, 0.918043]
      always_on: [1.0, 1.0, 1.0]
      least_requests: [1.0, 1.0, 1.0]
      constant:4-1-4: [1.0, 1.0, 1.0]
      paper: [1.0, 1.0, 1.0]
      random: [0.931819, 0.893953, 0.959343]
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
action:
  version: 2
  levels:
    accept: [none, priority, default, flex, all]
    forward: [1000000000.0, 1.0, 0.7, 0.4, 0.0]
    commit: [0.1, 0.2, 0.4, 0.7, 1.0]
    price: [0.6, 1.1, 2.0, 3.6, 6.5]
  interval_s: 20.0
config:
  env:
    name: markets
    horizon_s: 2400.0
    arrivals_until_s: 2400.0
    decision_interval_s: 20.0
    min_providers: 2
    mix_s: 900.0
    tick_s: 1.0
    max_requests: 1024
    max_duels: 8
    length_forecast_sigma: 0.5
    engine_jitter: 0.1
    reward: {slo_met: 1.0, slo_missed: 1.0, credit: 1.0, token_cost: 0.0, team_share: 0.0, function: null, latency: null,
      gpu_cost: 380.0, gpu_cost_spread: 3.2}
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
      level: [0.15, 0.8]
      depth: [0.2, 1.0]
      period_s: [1500.0, 4500.0]
      curves: null
    length_predictor: null
    superseded_by: null
    front_door: null
    draw: null
  market: {initial_credit: 50000.0, initial_stake: 20.0, price_priority: 0.5, price_default: 0.5, price_flex: 0.5, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 2, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 100,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7, engine_model: 2, quote_peers: 4, quote_timeout_s: 0.25,
    latency_cost: 0.1, elastic: 1, observation_version: 5, payment: asks, miss_price: 2.0, wait_for_start: 1}
  seed: 15
  name: s5
  resume: null
  output: runs
  eval_seeds: 2
  eval_first_seed: 4000000
  agents:
    name: ppo
    warm_start: ppo_provider
    networks: 32
    steps: 6000000
    decision_interval_s: 20.0
    rollout: 40
    minibatch: 4096
    epochs: 2
    learning_rate: 0.0008
    schedule: linear
    gamma: 0.965
    gae_lambda: 1.0
    clip: 0.2
    ent_coef: 0.001
    max_grad_norm: 0.5
    hidden: [96, 96]
    torch_threads: 1
    checkpoint_every: 1000000
    time_limit_s: null
    observation: null
    copies: null
    whiten: true
    peer_weight: 0.0
    balance: false
    most_losses: 0.0
    reward_scale: 0.02
    vf_coef: 0.5
    imitation:
      teachers: [specialist]
      episodes: 1
      epochs: 20
      noise: 0.15
      enabled: null
    balance_scenarios: true
  tracking: {name: none}
  mixture: [markets-models, markets-traffic, markets-reasoning, markets-agents, markets-chat, waves-sessions]
  quote_search: {share: 0.0, pairs: 12, sigma: 0.3, learning_rate: 0.3, mixture: null, start: null}
  curve_seeds: 0
  sweep_metric: null
