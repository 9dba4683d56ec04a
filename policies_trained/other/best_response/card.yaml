format: 1
name: best_response
reproduce: wwwserve train agents=league agents.warm_start=ppo_wwwserve agents.warmup=200_000 agents.steps=2_000_000 agents.learning_rate=0.001
  agents.minibatch=4096 agents.league.networks=1 agents.league.opponent_fraction=0.875 agents.league.self_play_prob=0 'agents.league.pool=[ppo_wwwserve]'
  name=best_response eval_seeds=8 tracking=none output=policies_trained
commit: 3b0833ba37d04f9543c7738d20e5dd33c3233fd6
dirty: true
policy_sha256: 8a2c31339e2f7f5f96d5a83a2f2d562ceaaa20fabed31b2090819980c3aede5e
training: {warm_start_steps: 10010624, agent_steps: 2007040, wall_s: 79.8}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 8]
scores:
  wwwserve:
    slo_attainment:
      best_response: [0.923491, 0.787654, 0.955436]
      local_only: [0.602244, 0.540203, 0.672928]
      paper: [0.652567, 0.566943, 0.715305]
      paper_central: [0.651724, 0.565382, 0.710461]
      central: [0.895607, 0.742337, 0.956362]
      omniscient: [0.932548, 0.80031, 0.960484]
      random: [0.682567, 0.597325, 0.769123]
      specialist: [0.914708, 0.772959, 0.94278]
      time_only: [0.769694, 0.652904, 0.833606]
    latency_s_mean:
      best_response: [85.0752, 58.9396, 114.58]
      local_only: [95.15, 67.4004, 121.151]
      paper: [80.4866, 61.6062, 104.206]
      paper_central: [78.8232, 59.4649, 104.984]
      central: [75.3985, 56.3573, 112.069]
      omniscient: [85.6575, 60.3647, 129.964]
      random: [78.7051, 56.957, 108.936]
      specialist: [79.4956, 57.595, 111.073]
      time_only: [79.0975, 56.6371, 106.322]
    latency_s_p99:
      best_response: [726.34, 328.9, 1047.71]
      local_only: [801.142, 445.365, 1064.15]
      paper: [774.681, 314.93, 1064.15]
      paper_central: [659.729, 261.629, 1064.93]
      central: [609.036, 345.273, 894.79]
      omniscient: [709.373, 385.553, 962.501]
      random: [685.039, 328.741, 957.4]
      specialist: [720.044, 320.921, 958.001]
      time_only: [795.524, 382.893, 1063.25]
    ttft_s_mean:
      best_response: [19.0511, 7.86673, 34.7802]
      local_only: [27.4913, 17.3209, 47.9851]
      paper: [22.5344, 7.785, 32.0779]
      paper_central: [20.7074, 7.60626, 34.9421]
      central: [17.7371, 9.19613, 25.8214]
      omniscient: [21.7871, 11.6767, 39.6673]
      random: [18.2448, 9.18011, 32.5965]
      specialist: [17.6988, 8.76801, 33.1319]
      time_only: [20.5443, 12.7483, 35.1346]
    goodput_rps:
      best_response: [5.30911, 3.08279, 7.21626]
      local_only: [3.72217, 2.36721, 4.8714]
      paper: [3.7837, 2.53605, 5.34925]
      paper_central: [3.81809, 2.49981, 5.1791]
      central: [5.18671, 3.04127, 7.12231]
      omniscient: [5.33098, 3.05206, 7.31329]
      random: [4.12063, 2.59859, 5.62088]
      specialist: [5.2766, 2.98695, 7.16453]
      time_only: [4.6007, 2.76564, 6.09141]
    delegated_share:
      best_response: [0.348869, 0.260806, 0.393357]
      local_only: [0.0, 0.0, 0.0]
      paper: [0.0572579, 0.0275937, 0.131342]
      paper_central: [0.0886199, 0.0363336, 0.226415]
      central: [0.796421, 0.665316, 0.841713]
      omniscient: [0.7986, 0.594592, 0.859146]
      random: [0.230405, 0.146501, 0.297296]
      specialist: [0.493756, 0.329578, 0.550543]
      time_only: [0.200599, 0.159173, 0.224674]
    unfinished_share:
      best_response: [0.0, 0.0, 0.00104786]
      local_only: [0.0, 0.0, 0.0112223]
      paper: [0.0, 0.0, 0.0]
      paper_central: [0.0, 0.0, 0.00743645]
      central: [0.0, 0.0, 0.00455748]
      omniscient: [0.0, 0.0, 0.00257434]
      random: [0.0, 0.0, 0.0016225]
      specialist: [0.0, 0.0, 0.000912655]
      time_only: [0.0, 0.0, 0.00138588]
    welfare:
      best_response: [5184.5, 2491.5, 7131.61]
      local_only: [1392.5, 562.719, 2111.25]
      paper: [1752.0, 728.75, 2820.5]
      paper_central: [1856.5, 693.25, 2872.0]
      central: [4813.0, 2444.23, 6754.55]
      omniscient: [5173.5, 2450.5, 7312.28]
      random: [2355.5, 1189.25, 3537.25]
      specialist: [5113.5, 2283.5, 7026.16]
      time_only: [3604.5, 1717.0, 4837.5]
    score:
      best_response: [0.54155, 0.268025, 0.943693]
      local_only: [-12.8301, -36.1074, -7.07367]
      paper: [-11.3137, -30.6117, -6.15753]
      paper_central: [-11.394, -31.6709, -6.20865]
      central: [-0.475257, -3.5133, 0.513594]
      omniscient: [1.0, 1.0, 1.0]
      random: [-9.43324, -24.4199, -5.43783]
      specialist: [0.0, 0.0, 0.0]
      time_only: [-5.92997, -14.74, -3.51836]
    price_of_anarchy:
      best_response: [0.944971, 0.882623, 0.9908]
      local_only: [3.41968, 2.54219, 4.91559]
      paper: [2.63666, 1.91243, 3.80576]
      paper_central: [2.66902, 2.04299, 3.69927]
      central: [1.0, 1.0, 1.0]
      omniscient: [0.922093, 0.854404, 0.974233]
      random: [2.05353, 1.58575, 2.71083]
      specialist: [0.973503, 0.900147, 1.03857]
      time_only: [1.45433, 1.2695, 1.69099]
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
    reward: {slo_met: 1.0, slo_missed: 1.0, credit: 1.0, token_cost: 0.0, team_share: 0.0, function: null}
    delay_s:
      europe: {europe: 0.005, america: 0.045, asia: 0.09}
      america: {europe: 0.045, america: 0.015, asia: 0.075}
      asia: {europe: 0.09, america: 0.075, asia: 0.025}
    workloads:
      interactive: {lengths: reasoning, slo_s: 35.0, max_tokens: 2048, service_tier: priority}
      batch: {lengths: reasoning, slo_s: 300.0, max_tokens: 4096, service_tier: flex}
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
      availability: {join_s: 0.0, leave_s: null, mtbf_s: 6000.0, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null}
    low_effort: null
  market: {initial_credit: 1000.0, initial_stake: 20.0, price_priority: 1.0, price_default: 1.0, price_flex: 1.0, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 1, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 500,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7}
  seed: 0
  name: best_response
  resume: null
  output: policies_trained
  eval_seeds: 8
  eval_first_seed: 4000000
  agents:
    name: league
    warm_start: ppo_wwwserve
    networks: 32
    steps: 2000000
    decision_interval_s: 20.0
    rollout: 16
    minibatch: 4096
    epochs: 3
    learning_rate: 0.001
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
    critic_hidden: [64, 64]
    critic_learning_rate: 0.003
    warmup: 200000
    league:
      networks: 1.0
      opponent_fraction: 0.875
      self_play_prob: 0.0
      pool: [ppo_wwwserve]
      snapshots: 8
      snapshot_every: 200000
  tracking: {name: none}
