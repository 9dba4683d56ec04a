format: 1
name: ppo_paper-3
reproduce: python train.py agents.copies=1 env=paper-3 agents.warm_start=ppo_wwwserve agents.steps=1_500_000 agents.learning_rate=0.001 output=policies_trained
  tracking=none
commit: 5d6bd874f7b59678f8602b934fbe2c0213548c6a
dirty: false
policy_sha256: 7277dfc6372bcc652496fea34a00af184e3341c73df8139f7254b9e7214da24f
training: {warm_start_steps: 10010624, agent_steps: 1511424, wall_s: 123.0}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 64]
scores:
  paper-3:
    slo_attainment:
      ppo_paper-3: [0.981742, 0.97805, 0.985172]
      local_only: [0.976646, 0.968576, 0.984805]
      paper: [0.976646, 0.968576, 0.984805]
      paper_central: [0.976646, 0.968576, 0.984805]
      central: [1.0, 1.0, 1.0]
      random: [0.979448, 0.975273, 0.983968]
      specialist: [0.942403, 0.934736, 0.95011]
      time_only: [0.9782, 0.974458, 0.981933]
    latency_s_mean:
      ppo_paper-3: [103.94, 102.425, 105.4]
      local_only: [112.146, 110.015, 114.129]
      paper: [112.146, 110.015, 114.129]
      paper_central: [112.146, 110.015, 114.129]
      central: [96.2212, 95.0081, 97.5639]
      random: [106.256, 104.616, 107.792]
      specialist: [106.641, 104.873, 108.393]
      time_only: [106.709, 105.191, 108.346]
    latency_s_p99:
      ppo_paper-3: [260.641, 255.762, 266.2]
      local_only: [256.39, 252.235, 261.082]
      paper: [256.39, 252.235, 261.082]
      paper_central: [256.39, 252.235, 261.082]
      central: [198.488, 195.5, 201.618]
      random: [261.349, 256.549, 266.265]
      specialist: [298.802, 291.929, 306.626]
      time_only: [262.121, 257.904, 267.057]
    ttft_s_mean:
      ppo_paper-3: [0.0433101, 0.0430172, 0.0436094]
      local_only: [0.0452095, 0.0448303, 0.0455451]
      paper: [0.0452095, 0.0448303, 0.0455451]
      paper_central: [0.0452095, 0.0448303, 0.0455451]
      central: [0.0411307, 0.0409141, 0.041352]
      random: [0.0441719, 0.0438781, 0.0444167]
      specialist: [0.043455, 0.0431899, 0.0437729]
      time_only: [0.0437875, 0.0435447, 0.0440756]
    goodput_rps:
      ppo_paper-3: [0.403553, 0.398816, 0.408456]
      local_only: [0.398487, 0.394176, 0.403093]
      paper: [0.398487, 0.394176, 0.403093]
      paper_central: [0.398487, 0.394176, 0.403093]
      central: [0.410724, 0.405921, 0.416613]
      random: [0.402204, 0.396974, 0.408092]
      specialist: [0.387632, 0.382006, 0.393292]
      time_only: [0.401711, 0.396677, 0.406777]
    delegated_share:
      ppo_paper-3: [0.174279, 0.165849, 0.182543]
      local_only: [0.0, 0.0, 0.0]
      paper: [0.0, 0.0, 0.0]
      paper_central: [0.0, 0.0, 0.0]
      central: [0.651736, 0.646139, 0.65695]
      random: [0.23729, 0.227772, 0.246907]
      specialist: [0.426665, 0.421331, 0.432322]
      time_only: [0.105247, 0.0989931, 0.111713]
    unfinished_share:
      ppo_paper-3: [0.0, 0.0, 0.0]
      local_only: [0.0, 0.0, 0.0]
      paper: [0.0, 0.0, 0.0]
      paper_central: [0.0, 0.0, 0.0]
      central: [0.0, 0.0, 0.0]
      random: [0.0, 0.0, 0.0]
      specialist: [0.0, 0.0, 0.0]
      time_only: [0.0, 0.0, 0.0]
    welfare:
      ppo_paper-3: [376.125, 371.375, 380.814]
      local_only: [368.844, 362.998, 374.5]
      paper: [368.844, 362.998, 374.5]
      paper_central: [368.844, 362.998, 374.5]
      central: [390.188, 385.625, 395.781]
      random: [374.688, 368.53, 380.782]
      specialist: [345.781, 338.999, 352.657]
      time_only: [372.75, 367.719, 377.783]
    price_of_anarchy:
      ppo_paper-3: [1.03968, 1.03252, 1.04716]
      local_only: [1.06135, 1.04564, 1.07734]
      paper: [1.06135, 1.04564, 1.07734]
      paper_central: [1.06135, 1.04564, 1.07734]
      central: [1.0, 1.0, 1.0]
      random: [1.04514, 1.03611, 1.05513]
      specialist: [1.13584, 1.11881, 1.15381]
      time_only: [1.04759, 1.04001, 1.05583]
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
    name: paper-3
    horizon_s: 1200
    arrivals_until_s: 750
    decision_interval_s: 5
    min_providers: null
    mix_s: 450
    tick_s: 1
    max_requests: 1024
    max_duels: 128
    length_forecast_sigma: 0.5
    engine_jitter: 0
    reward: {slo_met: 1, slo_missed: 1, credit: 0.5, token_cost: 0, team_share: 0}
    delay_s:
      lab: {lab: 0.0005}
    workloads:
      reasoning: {lengths: reasoning, slo_s: 250, max_tokens: 8192, service_tier: flex}
    providers:
    - count: 1
      profiles: [4xa100_qwen3_32b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: requests_per_s
        schedule:
        - [300, 0.5, 0.5]
        - [750, 0.1667, 0.1667]
        shift_s: 0
        interarrival_cv: 1
        burst: null
        trace: null
      availability: {join_s: 0, leave_s: null, mtbf_s: null, mttr_s: 120}
      endowment: {wealth: 1, engine: 1, coalition: null}
    - count: 1
      profiles: [l40s_qwen3_8b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: requests_per_s
        schedule:
        - [750, 0.0667, 0.0667]
        shift_s: 0
        interarrival_cv: 1
        burst: null
        trace: null
      availability: {join_s: 0, leave_s: null, mtbf_s: null, mttr_s: 120}
      endowment: {wealth: 1, engine: 1, coalition: null}
    - count: 1
      profiles: [rtx3090_deepseek_qwen_7b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: requests_per_s
        schedule:
        - [750, 0.0333, 0.0333]
        shift_s: 0
        interarrival_cv: 1
        burst: null
        trace: null
      availability: {join_s: 0, leave_s: null, mtbf_s: null, mttr_s: 120}
      endowment: {wealth: 1, engine: 1, coalition: null}
    - count: 1
      profiles: [rtx6000ada_llama31_8b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: requests_per_s
        schedule:
        - [450, 0.0667, 0.0667]
        - [750, 0.2, 0.2]
        shift_s: 0
        interarrival_cv: 1
        burst: null
        trace: null
      availability: {join_s: 0, leave_s: null, mtbf_s: null, mttr_s: 120}
      endowment: {wealth: 1, engine: 1, coalition: null}
  market: {initial_credit: 1000, initial_stake: 20, price_priority: 1, price_default: 1, price_flex: 1, price_per_ktoken: 0,
    judge_fee: 1, max_offers: 3, offer_timeout_s: 2, redispatch_interval_s: 1, gossip_s: 3, suspect_rounds: 2, gone_rounds: 2, duel_rate: 0,
    duel_timeout_s: 600, judges: 3, judge_tokens: 16, judge_temperature: 1, slash_per_mille: 100, min_stake: 0, minority_slash_per_mille: 20, unbonding_period_s: 60,
    collateral: 1, stake_rate: 50, max_engine_queue: 1, paper_usage_target: 0.7, paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2,
    central_usage_target: 0.6, dispatch_interval_s: 0, late_fee_per_mille: 500, give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1}
  agents:
    name: ppo
    warm_start: ppo_wwwserve
    networks: 96
    steps: 1500000
    decision_interval_s: 20
    rollout: 32
    minibatch: 8192
    epochs: 6
    learning_rate: 0.001
    schedule: linear
    reward_scale: 0.02
    gamma: 0.94
    gae_lambda: 0.95
    clip: 0.2
    ent_coef: 0.001
    vf_coef: 0.5
    max_grad_norm: 0.5
    hidden: [64, 64]
    torch_threads: 1
    checkpoint_every: 1000000
    time_limit_s: null
  tracking: {name: none}
  seed: 0
  name: null
  resume: null
  output: policies_trained
  eval_seeds: 64
  eval_first_seed: 4000000
