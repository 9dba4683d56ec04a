format: 1
name: ppo_general
reproduce: wwwserve train name=ppo_general 'mixture=[three-tiers,mix-large,mix-chat,mix-one-sided,mix-reasoning,mix-sessions]'
  agents.networks=12 agents.minibatch=4096 agents.steps=10_000_000 env.reward.team_share=0.5 quote_search.share=0.3 tracking=none
  eval_seeds=2
commit: b678a7a32199d749e9750f89a2f802bd1c5c3a9a
dirty: false
policy_sha256: 9aaf84f34b8f843b6da430b4362b8cc5a08e86760739ff67253914b7cefb3772
training: {agent_steps: 10005120, wall_s: 1571.2}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 2]
scores:
  wwwserve:
    slo_attainment:
      ppo_general: [0.756515, 0.626168, 0.886861]
      local_only: [0.536747, 0.53173, 0.541764]
      paper: [0.570712, 0.53862, 0.602804]
      paper_central: [0.565209, 0.546597, 0.58382]
      central: [0.754354, 0.670561, 0.838148]
      omniscient: [0.809552, 0.690421, 0.928684]
      round_robin: [0.590479, 0.513727, 0.667231]
      least_requests: [0.633328, 0.571262, 0.695395]
      power_of_two: [0.634294, 0.578271, 0.690318]
      tier_pools: [0.461883, 0.460572, 0.463194]
      random: [0.619433, 0.619122, 0.619743]
      specialist: [0.76104, 0.645736, 0.876345]
      time_only: [0.762506, 0.693633, 0.831379]
    latency_s_mean:
      ppo_general: [78.2266, 39.1006, 117.353]
      local_only: [86.1251, 46.3308, 125.919]
      paper: [77.0941, 45.0675, 109.121]
      paper_central: [74.6052, 44.0049, 105.206]
      central: [83.298, 38.9466, 127.649]
      omniscient: [86.3273, 41.9208, 130.734]
      round_robin: [87.515, 37.836, 137.194]
      least_requests: [68.9397, 35.4706, 102.409]
      power_of_two: [68.922, 36.2182, 101.626]
      tier_pools: [146.137, 37.8665, 254.408]
      random: [72.123, 39.9764, 104.27]
      specialist: [85.4068, 41.7347, 129.079]
      time_only: [70.154, 37.4661, 102.842]
    latency_s_p50:
      ppo_general: [55.3183, 31.7975, 78.8391]
      local_only: [69.2347, 36.0354, 102.434]
      paper: [61.8706, 35.8475, 87.8936]
      paper_central: [57.0607, 35.6587, 78.4627]
      central: [65.5312, 31.8441, 99.2182]
      omniscient: [68.6467, 31.4604, 105.833]
      round_robin: [57.1669, 32.4275, 81.9063]
      least_requests: [56.1079, 32.4552, 79.7606]
      power_of_two: [55.8658, 32.446, 79.2856]
      tier_pools: [37.6338, 36.4317, 38.8359]
      random: [60.0592, 34.1101, 86.0082]
      specialist: [60.802, 31.5771, 90.0268]
      time_only: [55.2632, 32.3699, 78.1564]
    latency_s_p95:
      ppo_general: [222.813, 99.2535, 346.373]
      local_only: [226.249, 94.3934, 358.104]
      paper: [173.717, 87.4792, 259.955]
      paper_central: [177.528, 84.0621, 270.993]
      central: [219.099, 115.325, 322.872]
      omniscient: [238.163, 133.149, 343.177]
      round_robin: [280.184, 59.1913, 501.176]
      least_requests: [181.755, 60.3293, 303.181]
      power_of_two: [154.108, 60.0649, 248.152]
      tier_pools: [374.248, 54.4315, 694.064]
      random: [158.579, 64.2133, 252.944]
      specialist: [252.19, 130.997, 373.382]
      time_only: [161.182, 67.2139, 255.151]
    ttft_s_mean:
      ppo_general: [14.7832, 4.11169, 25.4546]
      local_only: [11.9999, 2.55207, 21.4476]
      paper: [10.6209, 2.55373, 18.6881]
      paper_central: [7.47113, 2.54859, 12.3937]
      central: [12.9209, 2.93888, 22.903]
      omniscient: [17.4988, 5.31863, 29.6789]
      round_robin: [30.3941, 2.81171, 57.9765]
      least_requests: [7.83281, 2.62299, 13.0426]
      power_of_two: [9.06137, 3.30234, 14.8204]
      tier_pools: [103.558, 3.15905, 203.958]
      random: [7.96999, 6.00071, 9.93926]
      specialist: [16.5054, 4.33261, 28.6782]
      time_only: [7.80064, 4.01699, 11.5843]
    goodput_rps:
      ppo_general: [4.34294, 2.20884, 6.47705]
      local_only: [2.95203, 1.94915, 3.95491]
      paper: [3.09665, 2.18946, 4.00383]
      paper_central: [3.08823, 2.11597, 4.06049]
      central: [4.23231, 2.33375, 6.13087]
      omniscient: [4.59281, 2.41209, 6.77354]
      round_robin: [3.38044, 1.84349, 4.91739]
      least_requests: [3.59292, 2.06845, 5.11739]
      power_of_two: [3.58646, 2.09157, 5.08134]
      tier_pools: [2.43456, 1.40066, 3.46846]
      random: [3.40876, 2.24202, 4.57551]
      specialist: [4.32589, 2.24992, 6.40186]
      time_only: [4.2686, 2.45413, 6.08306]
    delegated_share:
      ppo_general: [0.360699, 0.276577, 0.444821]
      local_only: [0.0, 0.0, 0.0]
      paper: [0.079229, 0.0118458, 0.146612]
      paper_central: [0.161574, 0.0197026, 0.303446]
      central: [0.729037, 0.610981, 0.847093]
      omniscient: [0.686582, 0.490654, 0.882509]
      round_robin: [0.758062, 0.611857, 0.904267]
      least_requests: [0.765515, 0.624708, 0.906322]
      power_of_two: [0.764337, 0.622956, 0.905717]
      tier_pools: [0.65349, 0.412383, 0.894597]
      random: [0.30752, 0.216998, 0.398042]
      specialist: [0.339578, 0.300818, 0.378339]
      time_only: [0.367439, 0.311332, 0.423546]
    unfinished_share:
      ppo_general: [0.0, 0.0, 0.0]
      local_only: [0.0, 0.0, 0.0]
      paper: [0.0, 0.0, 0.0]
      paper_central: [0.0, 0.0, 0.0]
      central: [0.00292056, 0.0, 0.00584112]
      omniscient: [0.0026285, 0.0, 0.00525701]
      round_robin: [0.0344626, 0.0, 0.0689252]
      least_requests: [0.00846963, 0.0, 0.0169393]
      power_of_two: [0.00671729, 0.0, 0.0134346]
      tier_pools: [0.16837, 0.0, 0.336741]
      random: [0.0, 0.0, 0.0]
      specialist: [0.00292056, 0.0, 0.00584112]
      time_only: [0.0, 0.0, 0.0]
    welfare:
      ppo_general: [3632.5, 864.0, 6401.0]
      local_only: [405.5, 286.0, 525.0]
      paper: [671.5, 639.0, 704.0]
      paper_central: [672.5, 574.0, 771.0]
      central: [3381.5, 1168.0, 5595.0]
      omniscient: [4198.5, 1304.0, 7093.0]
      round_robin: [1430.5, 94.0, 2767.0]
      least_requests: [1860.5, 488.0, 3233.0]
      power_of_two: [1842.5, 536.0, 3149.0]
      tier_pools: [-439.5, -609.0, -270.0]
      random: [1395.5, 820.0, 1971.0]
      specialist: [3612.5, 998.0, 6227.0]
      time_only: [3404.5, 1326.0, 5483.0]
    latency_s_p99:
      ppo_general: [318.715, 162.432, 474.997]
      local_only: [278.277, 137.268, 419.286]
      paper: [269.906, 120.643, 419.17]
      paper_central: [226.381, 118.312, 334.449]
      central: [295.445, 182.246, 408.644]
      omniscient: [342.148, 208.285, 476.01]
      round_robin: [339.729, 99.499, 579.959]
      least_requests: [256.954, 85.8115, 428.096]
      power_of_two: [264.512, 87.3507, 441.674]
      tier_pools: [416.03, 87.3053, 744.754]
      random: [211.809, 96.5334, 327.084]
      specialist: [351.176, 209.219, 493.134]
      time_only: [251.612, 127.646, 375.577]
    score:
      ppo_general: [0.0341297, -0.437908, 0.200924]
      local_only: [-5.4727, -6.5843, -2.3268]
      paper: [-5.01877, -6.45266, -0.960784]
      paper_central: [-5.01706, -6.30023, -1.38562]
      central: [-0.394198, -0.729792, 0.555556]
      omniscient: [1.0, 1.0, 1.0]
      round_robin: [-3.72355, -3.99538, -2.95425]
      least_requests: [-2.98976, -3.45727, -1.66667]
      power_of_two: [-3.02048, -3.55427, -1.5098]
      tier_pools: [-6.91468, -7.89376, -4.14379]
      random: [-3.78328, -4.91455, -0.581699]
      specialist: [0.0, 0.0, 0.0]
      time_only: [-0.354949, -0.859122, 1.0719]
    price_of_anarchy:
      ppo_general: [0.930902, 0.874082, 1.35185]
      local_only: [8.33909, 4.08392, 10.6571]
      paper: [5.03574, 1.65909, 8.75587]
      paper_central: [5.02825, 2.03484, 7.25681]
      central: [1.0, 1.0, 1.0]
      omniscient: [0.805407, 0.788806, 0.895706]
      round_robin: [2.36386, 2.02205, 12.4255]
      least_requests: [1.81752, 1.73059, 2.39344]
      power_of_two: [1.83528, 1.77675, 2.1791]
      tier_pools: null
      random: [2.42315, 1.42439, 2.83866]
      specialist: [0.936055, 0.898507, 1.17034]
      time_only: [0.993244, 0.880845, 1.02043]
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
quote_weights: {miss_chance: -0.1231, other_misses: -0.0577, added_delay: -0.153, latency: 0.0171, own: -0.0365, credit: 0.3142,
  fill: 1.434, waiting: 0.3651, kv_usage: -0.1279, size_by_speed: -0.6534, too_fast: -0.6577, too_slow: -0.0023, patient_by_speed: -0.2021,
  urgent_by_speed: 0.0475, patient_by_fill: 0.2909, urgent_by_fill: 0.0843, beside_urgent: -0.3636, beside_patient: 0.3271,
  patient: 0.1111, urgent: 0.1793, size_beside_urgent: -0.7992, size_by_rank: -0.5029, market_load: -0.6086, at_risk: -0.7103,
  tight: -0.9947, cached: 0.0948}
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
    reward: {slo_met: 1.0, slo_missed: 1.0, credit: 1.0, token_cost: 0.0, team_share: 0.5, function: null, latency: null}
    delay_s:
      europe: {europe: 0.005, america: 0.045, asia: 0.09}
      america: {europe: 0.045, america: 0.015, asia: 0.075}
      asia: {europe: 0.09, america: 0.075, asia: 0.025}
    workloads:
      interactive: {lengths: reasoning, slo_s: 35.0, max_tokens: 2048, service_tier: priority, ttft_s: null, tpot_s: null,
        sessions: null}
      batch: {lengths: reasoning, slo_s: 300.0, max_tokens: 4096, service_tier: flex, ttft_s: null, tpot_s: null, sessions: null}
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
    pool_shares: null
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
  eval_seeds: 2
  eval_first_seed: 4000000
  agents:
    name: ppo
    warm_start: null
    networks: 12
    steps: 10000000
    decision_interval_s: 20.0
    rollout: 16
    minibatch: 4096
    epochs: 3
    learning_rate: 0.003
    schedule: linear
    gamma: 0.94
    gae_lambda: 0.8
    clip: 0.2
    ent_coef: 0.001
    max_grad_norm: 0.5
    hidden: [64, 64]
    torch_threads: 1
    checkpoint_every: 1000000
    time_limit_s: null
    observation: null
    copies: null
    whiten: true
    most_losses: 0.0
    reward_scale: 0.02
    vf_coef: 0.5
    imitate: specialist
  tracking: {name: none}
  mixture: [three-tiers, mix-large, mix-chat, mix-one-sided, mix-reasoning, mix-sessions]
  quote_search: {share: 0.3, pairs: 12, sigma: 0.3, learning_rate: 0.3}
