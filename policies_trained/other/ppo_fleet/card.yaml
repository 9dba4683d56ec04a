format: 1
name: ppo_fleet
reproduce: wwwserve train name=ppo_fleet 'mixture=[waves-chat,waves-prompts,waves-reasoning,waves-sessions,waves-agents,waves-slow,waves-large,waves-light,waves-spare]'
  env.reward.gpu_cost_spread=3 agents.warm_start=ppo_elastic agents.steps=5_000_000 agents.networks=24 'agents.hidden=[96,64]'
  agents.minibatch=4096 agents.learning_rate=0.001 curve_seeds=0 eval_seeds=16 tracking=none agents.peer_weight=0.6
commit: 31d85db00f5ab15dd1216bf8bc14f87918c591b8
dirty: false
policy_sha256: ae17b7395c83ea384b247482361a0531e893a51545fff09fcbcf2812033fd09e
training: {warm_start_steps: 32011008, agent_steps: 5013504, wall_s: 538.0}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 16]
scores:
  wwwserve:
    slo_attainment:
      ppo_fleet: [0.960341, 0.903001, 0.980719]
      tuned_autoscaler: [0.957938, 0.909093, 0.97608]
      merit_order: [0.959161, 0.912878, 0.973658]
      hpa: [0.857967, 0.773846, 0.905151]
      knative: [0.837896, 0.758666, 0.892198]
      idle_timeout: [0.922375, 0.82904, 0.957874]
      always_on: [0.985765, 0.937364, 0.992541]
      least_requests: [0.897499, 0.808101, 0.952354]
      constant:4-1-4: [0.984813, 0.93223, 0.99159]
      paper: [0.819078, 0.74889, 0.882656]
      random: [0.783141, 0.716246, 0.833393]
    latency_s_mean:
      ppo_fleet: [68.1248, 54.2688, 95.9482]
      tuned_autoscaler: [73.983, 60.1844, 91.5009]
      merit_order: [74.7545, 60.4826, 101.031]
      hpa: [51.0281, 44.4792, 62.5728]
      knative: [51.7545, 45.1522, 62.7437]
      idle_timeout: [53.0169, 44.8541, 64.9617]
      always_on: [53.8342, 44.3822, 73.957]
      least_requests: [48.8875, 41.2275, 60.6229]
      constant:4-1-4: [53.027, 42.6652, 71.695]
      paper: [62.2946, 48.6089, 79.6517]
      random: [99.9488, 87.8014, 128.931]
    latency_s_p50:
      ppo_fleet: [29.6116, 27.4227, 44.6697]
      tuned_autoscaler: [29.2287, 27.6211, 43.0913]
      merit_order: [29.6095, 27.106, 42.5731]
      hpa: [33.2905, 30.6598, 41.2727]
      knative: [34.0275, 31.78, 41.7734]
      idle_timeout: [31.8556, 29.38, 41.8339]
      always_on: [26.4705, 24.8548, 37.182]
      least_requests: [31.6363, 28.7995, 39.7338]
      constant:4-1-4: [27.0587, 25.7786, 38.0824]
      paper: [35.6223, 31.49, 43.8717]
      random: [37.757, 34.2609, 49.3226]
    latency_s_p95:
      ppo_fleet: [132.906, 103.08, 215.924]
      tuned_autoscaler: [156.703, 135.379, 196.928]
      merit_order: [153.862, 125.016, 231.045]
      hpa: [79.1775, 71.0106, 104.877]
      knative: [80.4273, 72.8147, 105.995]
      idle_timeout: [85.1653, 76.2254, 111.215]
      always_on: [109.489, 83.7099, 168.343]
      least_requests: [76.4863, 66.0322, 104.378]
      constant:4-1-4: [96.484, 73.8818, 148.682]
      paper: [108.324, 86.0205, 132.085]
      random: [198.006, 136.371, 517.285]
    ttft_s_mean:
      ppo_fleet: [24.7531, 12.7282, 43.8047]
      tuned_autoscaler: [28.4359, 18.74, 40.7284]
      merit_order: [31.0997, 21.2902, 48.7049]
      hpa: [13.0865, 8.47572, 19.1615]
      knative: [13.2214, 8.55131, 19.2968]
      idle_timeout: [13.0972, 8.31653, 19.4389]
      always_on: [13.7055, 7.51752, 28.602]
      least_requests: [12.0298, 7.53196, 18.4553]
      constant:4-1-4: [14.4443, 8.54986, 26.4392]
      paper: [17.6881, 9.4289, 33.4438]
      random: [57.7076, 42.0021, 82.3962]
    goodput_rps:
      ppo_fleet: [3.32164, 2.4653, 4.17417]
      tuned_autoscaler: [3.30716, 2.5139, 4.10525]
      merit_order: [3.30991, 2.50621, 4.13601]
      hpa: [2.96069, 2.24451, 3.65954]
      knative: [2.90341, 2.23124, 3.54147]
      idle_timeout: [3.0959, 2.32961, 3.86187]
      always_on: [3.38357, 2.55003, 4.23281]
      least_requests: [3.03701, 2.31642, 3.75936]
      constant:4-1-4: [3.36055, 2.54329, 4.19551]
      paper: [2.82092, 2.2119, 3.42296]
      random: [2.70274, 2.1234, 3.30049]
    delegated_share:
      ppo_fleet: [0.852498, 0.794686, 0.876958]
      tuned_autoscaler: [0.722224, 0.635778, 0.759772]
      merit_order: [0.563798, 0.501096, 0.597259]
      hpa: [0.851815, 0.802929, 0.872563]
      knative: [0.849043, 0.79996, 0.869996]
      idle_timeout: [0.845356, 0.797526, 0.866102]
      always_on: [0.456801, 0.394699, 0.494116]
      least_requests: [0.848577, 0.806649, 0.868688]
      constant:4-1-4: [0.370081, 0.309844, 0.413269]
      paper: [0.00780135, 0.00206491, 0.0342242]
      random: [0.351171, 0.308924, 0.384388]
    unfinished_share:
      ppo_fleet: [0.0, 0.0, 2.03087e-05]
      tuned_autoscaler: [0.0, 0.0, 0.000145373]
      merit_order: [0.0, 0.0, 0.0]
      hpa: [3.81118e-05, 0.0, 0.00020953]
      knative: [0.00011635, 2.05271e-05, 0.000364406]
      idle_timeout: [0.0, 0.0, 4.13468e-05]
      always_on: [0.0, 0.0, 0.0]
      least_requests: [0.0, 0.0, 8.33599e-05]
      constant:4-1-4: [0.0, 0.0, 0.0]
      paper: [0.000151731, 0.0, 0.000627103]
      random: [0.000320995, 0.000108262, 0.000756746]
    welfare:
      ppo_fleet: [3914.77, 1347.59, 5906.33]
      tuned_autoscaler: [3576.84, 993.956, 5683.0]
      merit_order: [3194.56, 362.024, 5379.36]
      hpa: [1140.44, -869.976, 3216.07]
      knative: [1075.19, -663.886, 3051.29]
      idle_timeout: [2277.75, 68.016, 4282.82]
      always_on: [2465.04, -1601.02, 4969.12]
      least_requests: [457.125, -2703.0, 3049.94]
      constant:4-1-4: [2394.54, -1636.32, 4881.91]
      paper: [-537.0, -3403.68, 1917.23]
      random: [-732.952, -3598.93, 1598.74]
    latency_s_p99:
      ppo_fleet: [1015.64, 354.242, 1687.01]
      tuned_autoscaler: [1432.22, 891.626, 1809.08]
      merit_order: [1473.58, 763.453, 1898.3]
      hpa: [229.99, 103.714, 694.279]
      knative: [170.148, 100.658, 586.659]
      idle_timeout: [229.416, 94.9145, 702.994]
      always_on: [472.545, 117.097, 1148.99]
      least_requests: [168.01, 89.342, 556.357]
      constant:4-1-4: [496.389, 111.367, 1200.7]
      paper: [675.713, 131.352, 1409.83]
      random: [1876.04, 1669.12, 2001.13]
    score: {ppo_fleet: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null, idle_timeout: null, always_on: null,
      least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    price_of_anarchy: {ppo_fleet: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null, idle_timeout: null,
      always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    gpu_cost:
      ppo_fleet: [0.757246, 0.595351, 0.85765]
      tuned_autoscaler: [0.679529, 0.588661, 0.778474]
      merit_order: [0.800573, 0.708044, 0.886349]
      hpa: [0.813365, 0.708372, 0.900159]
      knative: [0.760872, 0.650143, 0.855211]
      idle_timeout: [0.788995, 0.669734, 0.872288]
      always_on: [1.0, 1.0, 1.0]
      least_requests: [1.0, 1.0, 1.0]
      constant:4-1-4: [1.0, 1.0, 1.0]
      paper: [1.0, 1.0, 1.0]
      random: [0.962081, 0.940991, 0.977746]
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
quote_weights: {miss_chance: 0.3222, other_misses: 0.6312, added_delay: 0.5787, latency: -0.5278, own: 0.1655, credit: 1.0666,
  fill: 1.8466, waiting: 0.6347, kv_usage: 0.2692, size_by_speed: -0.0398, too_fast: 1.7074, too_slow: 0.3838, patient_by_speed: -0.368,
  urgent_by_speed: 0.2476, patient_by_fill: -0.3322, urgent_by_fill: 1.2755, beside_urgent: 0.4175, beside_patient: 0.6898,
  patient: 0.3449, urgent: 0.0337, size_beside_urgent: 0.2084, size_by_rank: -0.1551, market_load: -0.4491, at_risk: -1.4095,
  tight: -0.5384, cached: -0.2772}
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
      gpu_cost: 400.0, gpu_cost_spread: 3.0}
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
  market: {initial_credit: 50000.0, initial_stake: 20.0, price_priority: 0.5, price_default: 0.5, price_flex: 0.5, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 2, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 500,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7, engine_model: 2, quote_peers: 4, quote_timeout_s: 0.25,
    latency_cost: 0.1, elastic: 1, observation_version: 3}
  seed: 0
  name: ppo_fleet
  resume: null
  output: null
  eval_seeds: 16
  eval_first_seed: 4000000
  agents:
    name: ppo
    warm_start: ppo_elastic
    networks: 24
    steps: 5000000
    decision_interval_s: 20.0
    rollout: 16
    minibatch: 4096
    epochs: 2
    learning_rate: 0.001
    schedule: linear
    gamma: 0.94
    gae_lambda: 0.5
    clip: 0.2
    ent_coef: 0.002
    max_grad_norm: 0.5
    hidden: [96, 64]
    torch_threads: 1
    checkpoint_every: 1000000
    time_limit_s: null
    observation: null
    copies: null
    whiten: true
    peer_weight: 0.6
    balance: true
    most_losses: 0.0
    reward_scale: 0.02
    vf_coef: 0.5
    imitation:
      teachers: [specialist]
      episodes: 1
      epochs: 20
      noise: 0.15
      enabled: null
  tracking: {name: none}
  mixture: [waves-chat, waves-prompts, waves-reasoning, waves-sessions, waves-agents, waves-slow, waves-large, waves-light,
    waves-spare]
  quote_search: {share: 0.0, pairs: 12, sigma: 0.3, learning_rate: 0.3, mixture: null, start: null}
  curve_seeds: 0
