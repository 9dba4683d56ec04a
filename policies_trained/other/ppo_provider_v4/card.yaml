format: 1
name: ppo_provider_v4
reproduce: wwwserve train preset=provider_v4 tracking=none output=runs/D agents.peer_weight=0.5 drawn_markets.gpu_weight=1.5
  drawn_markets.start_weight=0 agents.balance=false
commit: 7ca6ae7b6747b115c5f495ccfac52f10d6411fff
dirty: false
policy_sha256: 268ffc0046e71cc1d81460aab8362cd87b9362578cec10ec415d218636ab74a3
training: {warm_start_steps: 42062080, agent_steps: 3032064, wall_s: 272.2}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 8]
scores:
  waves:
    slo_attainment:
      ppo_provider_v4: [0.924929, 0.81943, 0.945732]
      pricing_rule: [0.970021, 0.882952, 0.982184]
      tuned_autoscaler: [0.964261, 0.868141, 0.983622]
      merit_order: [0.966091, 0.880818, 0.979626]
      hpa: [0.867495, 0.757884, 0.909881]
      knative: [0.859214, 0.747346, 0.915575]
      idle_timeout: [0.934283, 0.816724, 0.953621]
      always_on: [0.982977, 0.90114, 0.991349]
      least_requests: [0.886117, 0.778935, 0.939652]
      constant:4-1-4: [0.984332, 0.900764, 0.991631]
      paper: [0.825503, 0.730027, 0.886895]
      random: [0.800218, 0.702388, 0.871507]
    latency_s_mean:
      ppo_provider_v4: [97.2545, 73.6141, 143.148]
      pricing_rule: [75.2028, 61.2522, 101.481]
      tuned_autoscaler: [74.3109, 58.3746, 100.525]
      merit_order: [80.7702, 58.8608, 105.801]
      hpa: [56.0143, 46.4508, 73.784]
      knative: [56.7972, 47.2068, 74.0797]
      idle_timeout: [57.4141, 48.3414, 75.6145]
      always_on: [67.2318, 53.4173, 97.6101]
      least_requests: [54.6782, 45.1079, 72.9149]
      constant:4-1-4: [66.9842, 53.0819, 90.7365]
      paper: [77.5015, 55.7243, 96.4449]
      random: [89.7364, 65.2037, 118.519]
    latency_s_p50:
      ppo_provider_v4: [41.3666, 29.9216, 72.4134]
      pricing_rule: [30.3045, 27.3125, 51.3419]
      tuned_autoscaler: [29.6332, 28.5065, 52.0707]
      merit_order: [29.8086, 26.3603, 52.2297]
      hpa: [33.9585, 31.3269, 47.4549]
      knative: [34.6314, 31.5979, 47.9197]
      idle_timeout: [32.0845, 29.6403, 48.621]
      always_on: [27.1961, 25.0622, 46.7353]
      least_requests: [32.7756, 28.7196, 46.7556]
      constant:4-1-4: [26.8902, 25.1099, 47.0364]
      paper: [37.4426, 33.0208, 51.283]
      random: [41.3604, 35.8984, 63.2812]
    latency_s_p95:
      ppo_provider_v4: [218.608, 172.089, 551.299]
      pricing_rule: [181.837, 147.833, 237.097]
      tuned_autoscaler: [162.618, 134.347, 195.824]
      merit_order: [180.051, 135.348, 243.876]
      hpa: [81.5319, 74.555, 125.152]
      knative: [82.1698, 75.3765, 125.205]
      idle_timeout: [87.6332, 80.2265, 132.349]
      always_on: [139.259, 116.471, 200.57]
      least_requests: [79.9632, 71.1279, 125.319]
      constant:4-1-4: [129.016, 108.279, 172.87]
      paper: [116.052, 97.6857, 150.611]
      random: [180.397, 135.115, 229.421]
    ttft_s_mean:
      ppo_provider_v4: [31.3175, 16.5529, 65.7727]
      pricing_rule: [21.5823, 10.4807, 40.3976]
      tuned_autoscaler: [26.2646, 13.8428, 37.8078]
      merit_order: [26.2149, 13.6729, 39.46]
      hpa: [16.0845, 9.11605, 24.5097]
      knative: [16.7363, 8.52294, 24.9479]
      idle_timeout: [15.7198, 9.13352, 24.7104]
      always_on: [20.8223, 9.49016, 43.7455]
      least_requests: [16.2118, 8.05716, 24.8061]
      constant:4-1-4: [22.6129, 12.7624, 36.8663]
      paper: [30.9089, 11.6515, 46.5512]
      random: [33.3125, 16.1379, 53.7083]
    goodput_rps:
      ppo_provider_v4: [2.42499, 2.13256, 3.87106]
      pricing_rule: [2.64392, 2.25304, 4.08914]
      tuned_autoscaler: [2.61513, 2.23883, 4.10085]
      merit_order: [2.65303, 2.266, 3.98184]
      hpa: [2.39533, 2.06501, 3.5093]
      knative: [2.38352, 2.08153, 3.41887]
      idle_timeout: [2.48458, 2.14108, 3.87736]
      always_on: [2.68429, 2.29074, 4.11555]
      least_requests: [2.41941, 2.13097, 3.61509]
      constant:4-1-4: [2.67959, 2.29947, 4.11379]
      paper: [2.30383, 2.02191, 3.35514]
      random: [2.26078, 1.99405, 3.24109]
    delegated_share:
      ppo_provider_v4: [0.703139, 0.583146, 0.747082]
      pricing_rule: [0.625508, 0.49017, 0.687875]
      tuned_autoscaler: [0.719281, 0.566586, 0.766221]
      merit_order: [0.596412, 0.459052, 0.665234]
      hpa: [0.820281, 0.749027, 0.863966]
      knative: [0.815215, 0.74931, 0.863584]
      idle_timeout: [0.812018, 0.74178, 0.860423]
      always_on: [0.51054, 0.423234, 0.564135]
      least_requests: [0.815657, 0.740024, 0.865676]
      constant:4-1-4: [0.443397, 0.389587, 0.504941]
      paper: [0.00876092, 0.00197631, 0.0525946]
      random: [0.481877, 0.422747, 0.555797]
    unfinished_share:
      ppo_provider_v4: [0.000223886, 0.0, 0.000594481]
      pricing_rule: [0.0, 0.0, 0.00014657]
      tuned_autoscaler: [0.0, 0.0, 0.00148081]
      merit_order: [0.0, 0.0, 6.09607e-05]
      hpa: [0.0, 0.0, 0.000469066]
      knative: [9.28302e-05, 0.0, 0.000418206]
      idle_timeout: [0.0, 0.0, 0.00012286]
      always_on: [0.0, 0.0, 0.0]
      least_requests: [0.0, 0.0, 0.000336098]
      constant:4-1-4: [0.0, 0.0, 0.0]
      paper: [0.000303462, 0.0, 0.000979623]
      random: [0.000325811, 9.77135e-05, 0.00217249]
    welfare:
      ppo_provider_v4: [2853.75, 1307.99, 5259.39]
      pricing_rule: [2970.27, 1697.41, 5134.52]
      tuned_autoscaler: [3391.56, 1873.46, 5556.19]
      merit_order: [3118.93, 1710.3, 4963.66]
      hpa: [1942.68, 692.122, 2747.62]
      knative: [1955.05, 853.672, 2699.91]
      idle_timeout: [2516.95, 1162.63, 4362.31]
      always_on: [2706.46, 1200.5, 4539.15]
      least_requests: [1619.07, -1.28, 2730.74]
      constant:4-1-4: [2735.96, 1147.59, 4553.71]
      paper: [719.682, -589.175, 1586.23]
      random: [479.608, -639.163, 1636.46]
    latency_s_p99:
      ppo_provider_v4: [1353.12, 261.595, 2003.86]
      pricing_rule: [1248.08, 238.254, 1791.61]
      tuned_autoscaler: [1274.76, 202.546, 1851.1]
      merit_order: [1252.4, 243.328, 1747.54]
      hpa: [319.642, 100.823, 1070.3]
      knative: [321.661, 100.032, 1086.67]
      idle_timeout: [328.082, 94.509, 1095.04]
      always_on: [873.695, 142.079, 1740.53]
      least_requests: [318.538, 95.1746, 1084.92]
      constant:4-1-4: [867.159, 140.288, 1692.53]
      paper: [1269.36, 138.534, 1820.34]
      random: [1655.11, 554.584, 1916.35]
    score: {ppo_provider_v4: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null,
      idle_timeout: null, always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    price_of_anarchy: {ppo_provider_v4: null, pricing_rule: null, tuned_autoscaler: null, merit_order: null, hpa: null, knative: null,
      idle_timeout: null, always_on: null, least_requests: null, 'constant:4-1-4': null, paper: null, random: null}
    gpu_cost:
      ppo_provider_v4: [0.671556, 0.581121, 0.80346]
      pricing_rule: [0.847338, 0.727428, 0.964941]
      tuned_autoscaler: [0.736554, 0.627464, 0.856515]
      merit_order: [0.840353, 0.733827, 0.941917]
      hpa: [0.881845, 0.724078, 0.967282]
      knative: [0.836967, 0.667754, 0.957354]
      idle_timeout: [0.868484, 0.709011, 0.957082]
      always_on: [1.0, 1.0, 1.0]
      least_requests: [1.0, 1.0, 1.0]
      constant:4-1-4: [1.0, 1.0, 1.0]
      paper: [1.0, 1.0, 1.0]
      random: [0.94384, 0.900224, 0.96649]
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
    batch_fill: [0.0, 0.605]
    queue: [0.0, 0.925]
    wait: [0.0, 0.365]
    completion: [0.005, 0.86]
    oldest: [0.0, 0.61]
    work_ahead: [0.0, 0.73]
    kv_forecast: [0.0, 0.885]
    pace: [0.19, 0.775]
    prefill_rate: [0.23, 0.875]
    decode_step: [0.19, 0.755]
    kv_capacity: [0.15, 0.785]
    capacity: [0.065, 0.91]
    load_fast: [0.0, 0.57]
    load_slow: [0.0, 0.515]
    prompt: [0.06, 0.99]
    output: [0.02, 0.805]
    slo: [0.08, 0.88]
    credit: [0.96, 1.0]
    stake_share: [0.01, 1.0]
    stake_of_wealth: [0.0, 0.03]
    unbonding_of_wealth: [0.0, 0.025]
    duel_record: [0.5, 0.5]
    offer_success: [0.0, 1.0]
    delegated_latency: [0.005, 0.485]
    income: [0.0, 0.975]
    spend: [0.0, 0.98]
    delegated_out: [0.0, 0.94]
    delegated_in: [0.0, 0.96]
    places_delegated_in: [0.0, 1.0]
    peers_alive: [0.0, 0.62]
    peers_wait_mean: [0.0, 0.9]
    peers_wait_min: [0.0, 0.215]
    peers_wait_max: [0.0, 0.96]
    peers_accept: [0.0, 1.0]
    market_load: [0.0, 0.485]
    capacity_rank: [0.085, 1.0]
    faster: [0.0, 1.0]
    urgent_place: [0.0, 1.0]
    news_age: [0.0, 0.425]
    commit_now: [0.1, 1.0]
    decision_gap: [0.0, 0.95]
    online: [1.0, 1.0]
    hosts_priority: [0.0, 1.0]
    keeps_priority: [0.0, 1.0]
    running_priority: [0.0, 0.715]
    queue_priority: [0.0, 0.335]
    completion_priority: [0.0, 0.73]
    load_priority: [0.0, 0.57]
    mix_priority: [0.0, 1.0]
    free_priority: [0.0, 0.97]
    pace_priority: [0.0, 0.745]
    room_priority: [0.0, 0.995]
    hosts_default: [0.0, 1.0]
    keeps_default: [0.0, 1.0]
    running_default: [0.0, 0.84]
    queue_default: [0.0, 0.385]
    completion_default: [0.0, 0.41]
    load_default: [0.0, 0.81]
    mix_default: [0.0, 1.0]
    free_default: [0.0, 0.97]
    pace_default: [0.0, 0.43]
    room_default: [0.0, 0.995]
    hosts_flex: [0.0, 1.0]
    keeps_flex: [0.0, 1.0]
    running_flex: [0.0, 0.875]
    queue_flex: [0.0, 0.925]
    completion_flex: [0.0, 0.41]
    load_flex: [0.0, 0.755]
    mix_flex: [0.0, 1.0]
    free_flex: [0.0, 0.97]
    pace_flex: [0.0, 0.425]
    room_flex: [0.0, 0.995]
    committed: [0.0, 1.0]
    powered: [0.0, 1.0]
    starting: [0.0, 1.0]
    releasable: [1.0, 1.0]
    since_switch: [0.0, 0.99]
    start_time: [0.225, 0.92]
    start_over_slo: [0.04, 0.985]
    miss_worth: [0.095, 0.985]
    request_cost: [0.01, 0.79]
    cost_rank: [0.0, 1.0]
    peers_withdrawn: [0.0, 0.765]
    peers_usage: [0.0, 0.98]
    load_alone: [0.0, 0.945]
    load_with: [0.0, 0.9]
    load_without: [0.0, 1.0]
    slow_load_without: [0.0, 1.0]
    load_cheaper: [0.0, 1.0]
    slow_load_cheaper: [0.0, 1.0]
    load_cheaper_committed: [0.0, 1.0]
    load_faster: [0.0, 1.0]
    trend: [0.0, 0.795]
    shared_prompt: [0.0, 0.985]
    markup: [0.355, 0.5]
    peers_markup: [0.0, 0.765]
    cost_advantage: [0.165, 0.835]
    margin: [0.0, 0.825]
    purchases: [0.0, 0.785]
    expected_margin: [0.0, 0.935]
    own_demand_value: [0.0, 0.945]
    own_demand_risk: [0.0, 0.0]
    own_demand_share: [0.0, 0.95]
    sellers: [1.0, 1.0]
    runway: [0.99, 1.0]
action:
  version: 2
  levels:
    accept: [none, priority, default, flex, all]
    forward: [1000000000.0, 1.0, 0.7, 0.4, 0.0]
    commit: [0.1, 0.2, 0.4, 0.7, 1.0]
    price: [0.6, 1.1, 2.0, 3.6, 6.5]
  interval_s: 20.0
  heads: [accept, forward, commit]
  fixed_levels: {price: 1}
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
      level: [0.25, 0.75]
      depth: [0.3, 0.9]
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
  name: ppo_provider_v4
  resume: null
  output: runs/D
  eval_seeds: 8
  eval_first_seed: 4000000
  agents:
    name: maskable_ppo
    warm_start: ppo_provider
    networks: 96
    steps: 3000000
    decision_interval_s: 20.0
    rollout: 24
    minibatch: 5000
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
    fixed_levels: {price: 1}
    entries: null
    copies: null
    whiten: true
    peer_weight: 0.5
    balance: false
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
    scenario: providers
    reserve: learned
    demand: bundled
    synthetic_share: 0.12
    opponents: ['constant:4-1-4-4']
    opponent_share: 0.6
    short_share: 0.0
    short_hours: 3.0
    short_premium: 0.0
    fair_markup: 1000000.0
    expensive_markup: 1000000.0
    gpu_weight: 1.5
    miss_weight: 1.0
    start_weight: 0.0
    release_weight: 0.0
    overcharge_weight: 0.0
    env_share: 0.0
    env_opponents: []
  finetune: null
served:
- {policy: this policy, reserve: learned, attainment: 0.9052440227261966, gpu_cost: 0.7861136289155419, welfare: 2419.678333333279,
  gain: 0.06956208119239476, gain_error: 0.040037610476234144}
- {policy: ppo_provider_v3, reserve: learned, attainment: 0.9108855631152344, gpu_cost: 0.8869240100562727, welfare: 2153.967222222173,
  gain: 0.004945543328076753, gain_error: 0.06812275535527913}
- {policy: 'constant:4-1-0-1', reserve: learned, attainment: 0.8995095873582017, gpu_cost: 0.8304035334828904, welfare: 2226.421111111058,
  gain: 0.0, gain_error: 0.0}
