format: 1
name: ppo_selfish
reproduce: wwwserve train name=ppo_selfish agents.steps=7_000_000
commit: ff4f6c1ea31a9a982ec7180c28f28effd6a36a57
dirty: false
policy_sha256: 381949025b2a370083b336d5e5fb23a086c46ef2d20b06e2d36cc29a436bb19a
training: {agent_steps: 7004160, wall_s: 533.4}
wandb: 27uuad33
seeds:
  train: 0
  evaluation: [4000000, 64]
scores:
  wwwserve:
    slo_attainment:
      ppo_selfish: [0.970154, 0.955934, 0.977305]
      tuned_autoscaler: [0.964856, 0.954827, 0.972485]
      merit_order: [0.965425, 0.958279, 0.970725]
      hpa: [0.854205, 0.824311, 0.881872]
      knative: [0.829118, 0.802449, 0.857657]
      idle_timeout: [0.916102, 0.882555, 0.941602]
      always_on: [0.988749, 0.983318, 0.991614]
      least_requests: [0.900345, 0.86313, 0.930547]
      constant:4-1-4: [0.985917, 0.977534, 0.990006]
      paper: [0.830204, 0.798315, 0.864527]
      random: [0.798791, 0.770769, 0.824881]
    latency_s_mean:
      ppo_selfish: [68.374, 61.3974, 76.8044]
      tuned_autoscaler: [70.2334, 63.6533, 77.5799]
      merit_order: [72.7388, 66.075, 81.4139]
      hpa: [49.5382, 46.0283, 53.6035]
      knative: [50.5189, 46.9836, 54.4473]
      idle_timeout: [50.6108, 46.7923, 55.2482]
      always_on: [50.3016, 45.4929, 56.5531]
      least_requests: [46.3479, 42.3657, 50.6433]
      constant:4-1-4: [49.7933, 44.6354, 55.65]
      paper: [54.2562, 48.6024, 60.7062]
      random: [98.0065, 91.8961, 105.545]
    latency_s_p50:
      ppo_selfish: [29.289, 27.7429, 33.068]
      tuned_autoscaler: [29.4081, 28.3334, 32.2962]
      merit_order: [29.1111, 27.734, 32.1423]
      hpa: [34.2655, 32.4754, 37.5579]
      knative: [35.2846, 33.6138, 38.3285]
      idle_timeout: [32.6973, 30.6042, 36.7682]
      always_on: [26.5674, 25.3004, 28.6512]
      least_requests: [32.2582, 30.2376, 35.7959]
      constant:4-1-4: [27.4651, 26.3516, 29.465]
      paper: [35.7631, 33.3407, 39.7656]
      random: [38.2098, 35.7076, 43.3627]
    latency_s_p95:
      ppo_selfish: [161.087, 136.508, 188.165]
      tuned_autoscaler: [156.295, 141.561, 174.561]
      merit_order: [157.943, 138.992, 180.805]
      hpa: [84.8638, 78.7007, 92.6447]
      knative: [86.5685, 80.4323, 94.1961]
      idle_timeout: [85.1455, 81.0875, 90.7255]
      always_on: [104.138, 90.1466, 125.932]
      least_requests: [78.1092, 71.7802, 87.2457]
      constant:4-1-4: [101.228, 86.5733, 121.516]
      paper: [106.341, 94.2605, 119.523]
      random: [201.956, 171.577, 240.17]
    ttft_s_mean:
      ppo_selfish: [16.8902, 13.7028, 21.0018]
      tuned_autoscaler: [20.2895, 16.6129, 25.0982]
      merit_order: [23.8141, 20.4385, 28.5125]
      hpa: [9.12896, 7.046, 11.6775]
      knative: [9.05748, 6.90295, 11.4157]
      idle_timeout: [8.94961, 6.66809, 11.4816]
      always_on: [10.154, 7.73182, 13.4051]
      least_requests: [8.19069, 6.22832, 10.6308]
      constant:4-1-4: [10.3699, 7.89314, 13.7748]
      paper: [9.73139, 6.99887, 13.3055]
      random: [46.9463, 40.7879, 53.4116]
    goodput_rps:
      ppo_selfish: [3.27437, 2.83202, 3.84449]
      tuned_autoscaler: [3.30129, 2.85116, 3.85307]
      merit_order: [3.31603, 2.85219, 3.86835]
      hpa: [2.92256, 2.56657, 3.37193]
      knative: [2.86217, 2.52277, 3.3027]
      idle_timeout: [3.04628, 2.67444, 3.56275]
      always_on: [3.39614, 2.91317, 3.98082]
      least_requests: [3.02834, 2.66145, 3.51175]
      constant:4-1-4: [3.36322, 2.89114, 3.9425]
      paper: [2.86024, 2.53282, 3.25839]
      random: [2.74426, 2.41976, 3.13311]
    delegated_share:
      ppo_selfish: [0.770166, 0.741706, 0.796353]
      tuned_autoscaler: [0.729957, 0.706353, 0.746763]
      merit_order: [0.587696, 0.559058, 0.611644]
      hpa: [0.861294, 0.844314, 0.873187]
      knative: [0.861639, 0.844312, 0.873124]
      idle_timeout: [0.856701, 0.840285, 0.868463]
      always_on: [0.4748, 0.45598, 0.491188]
      least_requests: [0.859152, 0.843491, 0.871664]
      constant:4-1-4: [0.381257, 0.361764, 0.400905]
      paper: [0.0115891, 0.00595528, 0.0222848]
      random: [0.370109, 0.347404, 0.395407]
    unfinished_share:
      ppo_selfish: [0.0, 0.0, 0.0]
      tuned_autoscaler: [0.0, 0.0, 0.0]
      merit_order: [0.0, 0.0, 0.0]
      hpa: [8.61628e-05, 1.33968e-05, 0.000231066]
      knative: [0.000173986, 7.38307e-05, 0.000340942]
      idle_timeout: [0.0, 0.0, 1.77298e-05]
      always_on: [0.0, 0.0, 0.0]
      least_requests: [2.84022e-05, 0.0, 0.000143639]
      constant:4-1-4: [0.0, 0.0, 0.0]
      paper: [0.000377244, 0.000156727, 0.000735552]
      random: [0.00068875, 0.000378355, 0.00127912]
    welfare:
      ppo_selfish: [4422.51, 3731.55, 5257.87]
      tuned_autoscaler: [4532.85, 3783.25, 5363.35]
      merit_order: [4054.29, 3322.12, 4891.71]
      hpa: [2113.17, 1710.2, 2565.56]
      knative: [2066.59, 1659.0, 2532.39]
      idle_timeout: [2821.58, 2351.49, 3401.72]
      always_on: [3289.18, 2392.28, 4271.02]
      least_requests: [1400.03, 934.045, 2000.65]
      constant:4-1-4: [3130.41, 2259.81, 4085.42]
      paper: [708.395, 331.623, 1127.76]
      random: [421.413, 37.9507, 820.394]
    latency_s_p99:
      ppo_selfish: [631.005, 423.649, 878.376]
      tuned_autoscaler: [889.874, 594.148, 1197.16]
      merit_order: [928.194, 654.908, 1238.24]
      hpa: [169.885, 128.605, 286.245]
      knative: [160.558, 125.299, 246.129]
      idle_timeout: [162.039, 119.247, 284.881]
      always_on: [247.263, 157.304, 447.073]
      least_requests: [138.421, 108.347, 224.945]
      constant:4-1-4: [276.582, 154.39, 533.291]
      paper: [239.863, 155.706, 441.834]
      random: [1656.46, 1515.95, 1784.54]
    score: {ppo_selfish: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null, idle_timeout: null, always_on: null,
      least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    price_of_anarchy: {ppo_selfish: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null, idle_timeout: null,
      always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    gpu_cost:
      ppo_selfish: [0.654257, 0.604035, 0.703646]
      tuned_autoscaler: [0.669371, 0.621284, 0.718932]
      merit_order: [0.770823, 0.724694, 0.81311]
      hpa: [0.784965, 0.735279, 0.833754]
      knative: [0.729123, 0.675358, 0.778611]
      idle_timeout: [0.752292, 0.705026, 0.797505]
      always_on: [1.0, 1.0, 1.0]
      least_requests: [1.0, 1.0, 1.0]
      constant:4-1-4: [1.0, 1.0, 1.0]
      paper: [1.0, 1.0, 1.0]
      random: [0.957477, 0.948083, 0.965183]
observation:
  version: 3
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
    trend, shared_prompt]
action:
  version: 2
  levels:
    accept: [none, priority, default, flex, all]
    forward: [1000000000.0, 1.0, 0.7, 0.4, 0.0]
    commit: [0.1, 0.2, 0.4, 0.7, 1.0]
  interval_s: 20.0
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
      availability: {join_s: 0.0, leave_s: null, mtbf_s: 6000.0, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [38.0, 98.0]
      releasable: 1.0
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
  market: {initial_credit: 50000.0, initial_stake: 20.0, price_priority: 0.5, price_default: 0.5, price_flex: 0.5, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 2, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 500,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7, engine_model: 2, quote_peers: 4, quote_timeout_s: 0.25,
    latency_cost: 0.1, elastic: 1, observation_version: 3}
  seed: 0
  name: ppo_selfish
  resume: null
  output: null
  eval_seeds: 64
  eval_first_seed: 4000000
  agents:
    name: ppo
    warm_start: null
    networks: 64
    steps: 7000000
    decision_interval_s: 20.0
    rollout: 16
    minibatch: 3072
    epochs: 2
    learning_rate: 0.004
    schedule: linear
    gamma: 0.965
    gae_lambda: 0.88
    clip: 0.2
    ent_coef: 0.003
    max_grad_norm: 0.5
    hidden: [64, 64]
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
  tracking:
    name: wandb
    project: null
    entity: null
    mode: auto
    group: null
    tags: []
  mixture: []
  quote_search: {share: 0.0, pairs: 12, sigma: 0.3, learning_rate: 0.3, mixture: null, start: null}
  curve_seeds: 16
