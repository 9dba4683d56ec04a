format: 1
name: ppo_provider_v3
reproduce: wwwserve train preset=provider_v3 seed=0 tracking=none output=runs/seed_0
commit: fdc40c1dba5422f0d04975110f0bf1dc86ef9d13
dirty: false
policy_sha256: fa080c1348efce1a66e11436ff2e27c30b450bf7ad83a14426597cf0530e8200
training: {warm_start_steps: 42062080, agent_steps: 6064128, wall_s: 1084.9}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 8]
scores:
  markets:
    slo_attainment:
      ppo_provider_v3: [0.9643, 0.874932, 0.990099]
      pricing_rule: [0.972339, 0.861775, 0.983525]
      tuned_autoscaler: [0.963669, 0.877268, 0.988673]
      merit_order: [0.958907, 0.845601, 0.982065]
      hpa: [0.868893, 0.743787, 0.919832]
      knative: [0.856789, 0.732471, 0.916357]
      idle_timeout: [0.927602, 0.797613, 0.973425]
      always_on: [0.978869, 0.861058, 0.993489]
      least_requests: [0.887629, 0.773183, 0.953134]
      constant:4-1-4: [0.980291, 0.886985, 0.99234]
      paper: [0.828451, 0.71193, 0.894891]
      random: [0.819388, 0.69745, 0.894245]
    latency_s_mean:
      ppo_provider_v3: [72.1415, 54.6349, 85.232]
      pricing_rule: [69.2338, 52.3011, 94.0753]
      tuned_autoscaler: [73.6226, 49.0739, 85.9896]
      merit_order: [71.7834, 51.2089, 100.76]
      hpa: [58.0612, 44.9582, 72.4897]
      knative: [59.7983, 46.3445, 73.3781]
      idle_timeout: [61.2732, 46.3861, 71.9151]
      always_on: [67.1605, 47.8388, 94.627]
      least_requests: [57.3928, 41.8749, 71.1097]
      constant:4-1-4: [67.2391, 47.8199, 79.815]
      paper: [75.3016, 52.5466, 82.7986]
      random: [82.2671, 57.2082, 99.3587]
    latency_s_p50:
      ppo_provider_v3: [29.2456, 26.5457, 43.7148]
      pricing_rule: [29.6881, 26.2461, 45.9667]
      tuned_autoscaler: [29.091, 26.8791, 42.4043]
      merit_order: [28.9083, 27.0475, 45.9778]
      hpa: [33.6993, 31.5094, 43.0147]
      knative: [34.604, 32.181, 43.8317]
      idle_timeout: [32.1894, 29.3878, 43.97]
      always_on: [27.1172, 25.2857, 43.2195]
      least_requests: [32.228, 29.4782, 42.2625]
      constant:4-1-4: [26.3, 25.2654, 39.5317]
      paper: [36.8127, 32.5909, 47.1552]
      random: [38.66, 34.7252, 50.6702]
    latency_s_p95:
      ppo_provider_v3: [170.521, 127.497, 204.908]
      pricing_rule: [157.653, 120.745, 230.961]
      tuned_autoscaler: [173.15, 112.28, 209.497]
      merit_order: [155.46, 112.207, 425.839]
      hpa: [82.8058, 74.5926, 126.756]
      knative: [83.6218, 76.0301, 132.311]
      idle_timeout: [87.1171, 78.0954, 129.361]
      always_on: [143.674, 99.1267, 232.263]
      least_requests: [80.3187, 70.7041, 125.422]
      constant:4-1-4: [138.591, 96.8557, 187.697]
      paper: [119.299, 94.2201, 143.722]
      random: [150.663, 114.944, 190.351]
    ttft_s_mean:
      ppo_provider_v3: [19.8327, 8.982, 30.868]
      pricing_rule: [19.7884, 9.43286, 42.4056]
      tuned_autoscaler: [19.5232, 9.52477, 30.5849]
      merit_order: [23.3636, 9.95008, 46.793]
      hpa: [17.3122, 8.67609, 26.5252]
      knative: [18.6838, 9.16149, 28.7861]
      idle_timeout: [18.0151, 8.68587, 26.3474]
      always_on: [19.3239, 8.392, 45.0363]
      least_requests: [17.2155, 7.57365, 26.6782]
      constant:4-1-4: [18.5804, 9.76331, 27.5734]
      paper: [21.0115, 7.94557, 39.3516]
      random: [27.3476, 12.9, 47.5809]
    goodput_rps:
      ppo_provider_v3: [2.00117, 1.09924, 3.66283]
      pricing_rule: [2.00445, 1.07096, 3.67013]
      tuned_autoscaler: [2.00865, 1.10626, 3.68778]
      merit_order: [2.00313, 1.05017, 3.6823]
      hpa: [1.87236, 1.00518, 3.18749]
      knative: [1.85547, 1.00529, 3.08376]
      idle_timeout: [1.99001, 1.063, 3.51283]
      always_on: [2.0171, 1.08029, 3.69619]
      least_requests: [1.93634, 1.06139, 3.25804]
      constant:4-1-4: [2.0228, 1.10217, 3.70713]
      paper: [1.78973, 1.0664, 3.04402]
      random: [1.77673, 1.01436, 3.03387]
    delegated_share:
      ppo_provider_v3: [0.621979, 0.432249, 0.672707]
      pricing_rule: [0.598258, 0.385312, 0.683835]
      tuned_autoscaler: [0.671557, 0.434673, 0.758483]
      merit_order: [0.56462, 0.306924, 0.670714]
      hpa: [0.780145, 0.582999, 0.850088]
      knative: [0.792205, 0.587342, 0.848526]
      idle_timeout: [0.778505, 0.5813, 0.853601]
      always_on: [0.522714, 0.298641, 0.584777]
      least_requests: [0.783684, 0.582114, 0.852572]
      constant:4-1-4: [0.419994, 0.296036, 0.521192]
      paper: [0.00751406, 0.000191168, 0.018209]
      random: [0.452188, 0.31485, 0.534738]
    unfinished_share:
      ppo_provider_v3: [0.0, 0.0, 5.5322e-05]
      pricing_rule: [0.0, 0.0, 0.000720492]
      tuned_autoscaler: [0.0, 0.0, 0.0]
      merit_order: [0.0, 0.0, 0.00029217]
      hpa: [4.24304e-05, 0.0, 0.000226264]
      knative: [0.0, 0.0, 0.000168278]
      idle_timeout: [0.0, 0.0, 6.29239e-05]
      always_on: [0.0, 0.0, 0.0]
      least_requests: [2.04935e-05, 0.0, 0.000196549]
      constant:4-1-4: [0.0, 0.0, 0.0]
      paper: [0.000305351, 0.0, 0.00135692]
      random: [0.000168091, 0.0, 0.00060465]
    welfare:
      ppo_provider_v3: [1842.73, -545.072, 3960.53]
      pricing_rule: [1947.09, -737.589, 4434.74]
      tuned_autoscaler: [2216.33, -173.553, 4253.54]
      merit_order: [1638.32, -622.494, 3732.3]
      hpa: [32.7026, -1636.52, 2333.29]
      knative: [176.791, -1309.74, 2192.47]
      idle_timeout: [993.396, -895.426, 3216.0]
      always_on: [1290.93, -2397.53, 3457.56]
      least_requests: [-530.567, -2799.46, 2047.76]
      constant:4-1-4: [1444.93, -2152.81, 3441.63]
      paper: [-1305.09, -3952.25, 1609.57]
      random: [-973.443, -3436.48, 1793.55]
    latency_s_p99:
      ppo_provider_v3: [865.792, 177.52, 1585.77]
      pricing_rule: [810.013, 154.528, 1627.43]
      tuned_autoscaler: [773.247, 151.984, 1544.45]
      merit_order: [887.243, 170.355, 1658.81]
      hpa: [471.959, 103.224, 1338.79]
      knative: [732.637, 95.7483, 1525.79]
      idle_timeout: [726.783, 95.064, 1525.63]
      always_on: [833.337, 121.208, 1624.43]
      least_requests: [726.656, 93.502, 1518.45]
      constant:4-1-4: [765.196, 147.037, 1523.55]
      paper: [917.621, 139.444, 1749.26]
      random: [872.04, 149.041, 1631.59]
    score: {ppo_provider_v3: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null,
      idle_timeout: null, always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    price_of_anarchy: {ppo_provider_v3: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null,
      idle_timeout: null, always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    gpu_cost:
      ppo_provider_v3: [0.925376, 0.726799, 0.991713]
      pricing_rule: [0.864779, 0.710589, 0.991852]
      tuned_autoscaler: [0.799378, 0.62694, 1.0]
      merit_order: [0.873461, 0.710438, 0.999732]
      hpa: [0.892906, 0.706943, 0.985597]
      knative: [0.844327, 0.643712, 0.966196]
      idle_timeout: [0.891231, 0.698197, 0.980385]
      always_on: [1.0, 1.0, 1.0]
      least_requests: [1.0, 1.0, 1.0]
      constant:4-1-4: [1.0, 1.0, 1.0]
      paper: [1.0, 1.0, 1.0]
      random: [0.949663, 0.890986, 0.975471]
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
    limits: {target_attainment: null, headroom: 1.1, min_running: 0, min_attainment: 0.8, all_on_s: 300.0, max_starts_per_hour: 6,
      learn_profile: true, admission: null, reject_set_back: false, reserve: formula}
    engine_slowdown: 1.0
    engine_slowdown_spread: 1.0
    max_in_flight: null
    buyers: null
    recorded: null
  market: {initial_credit: 50000.0, initial_stake: 20.0, price_priority: 0.5, price_default: 0.5, price_flex: 0.5, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 2, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 100,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7, engine_model: 2, quote_peers: 4, quote_timeout_s: 0.25,
    latency_cost: 0.1, elastic: 1, observation_version: 5, payment: asks, miss_price: 2.0, wait_for_start: 1, price_levels: null,
    markup_s: 70.0}
  seed: 0
  name: ppo_provider_v3
  resume: null
  output: runs/seed_0
  eval_seeds: 8
  eval_first_seed: 4000000
  agents:
    name: maskable_ppo
    warm_start: ppo_provider
    networks: 192
    steps: 6000000
    decision_interval_s: 20.0
    rollout: 24
    minibatch: 10000
    epochs: 2
    learning_rate: 0.0025
    schedule: linear
    gamma: 0.97
    gae_lambda: 0.9
    clip: 0.2
    ent_coef: 0.008
    max_grad_norm: 0.5
    hidden: [96, 96]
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
    balance: true
    most_losses: 0.0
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
  tracking: {name: none}
  mixture: []
  quote_search: {share: 0.0, pairs: 12, sigma: 0.3, learning_rate: 0.3, mixture: null, start: null}
  curve_seeds: 0
  sweep_metric: null
  table_episodes: 0
  drawn_markets:
    scenario: reserve
    reserve: learned
    demand: bundled
    synthetic_share: 0.12
    opponents: ['constant:4-1-4-4', 'constant:4-1-4-4', 'constant:4-1-4-4', 'constant:4-1-0-4', 'constant:4-1-4-1']
    opponent_share: 0.55
    short_share: 0.08
    short_hours: 3.0
    short_premium: 3.0
    fair_markup: 1.4
    expensive_markup: 2.0
    gpu_weight: 1.3
    miss_weight: 1.0
    start_weight: 3.0
    release_weight: 1.5
    overcharge_weight: 1.2
    env_share: 0.17
    env_opponents: ['constant:4-1-4-4', 'constant:4-1-4-4', 'constant:4-1-4-3', 'constant:4-1-4-2', pricing_rule]
