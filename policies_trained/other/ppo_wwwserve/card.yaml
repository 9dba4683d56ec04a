format: 1
name: ppo_wwwserve
reproduce: wwwserve train agents.steps=10_000_000 env.providers.0.count=32 env.max_requests=16384 agents.minibatch=4096 agents.learning_rate=0.002
  agents.ent_coef=0.003 name=ppo_wwwserve eval_seeds=8 tracking=none output=policies_trained
commit: f8f11a4012b640fc4198bfde6ddaf56367b930cb
dirty: false
policy_sha256: 1608b9238a5560e4c7af87d61c7ebc97cd33b4856d82bed5adb79b09a1368336
training: {agent_steps: 10010624, wall_s: 679.1}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 8]
scores:
  wwwserve:
    slo_attainment:
      ppo_wwwserve: [0.867196, 0.766589, 0.942903]
      local_only: [0.635798, 0.54096, 0.708507]
      paper: [0.71487, 0.639768, 0.806396]
      paper_central: [0.712759, 0.629415, 0.780088]
      central: [0.875949, 0.737108, 0.943304]
      omniscient: [0.906316, 0.789453, 0.957919]
      random: [0.715008, 0.6304, 0.810319]
      specialist: [0.879046, 0.770933, 0.945719]
      time_only: [0.765531, 0.675837, 0.835745]
    latency_s_mean:
      ppo_wwwserve: [121.322, 102.861, 151.086]
      local_only: [146.959, 126.704, 193.266]
      paper: [112.992, 89.6854, 148.99]
      paper_central: [109.615, 87.3532, 148.573]
      central: [113.269, 92.5789, 143.054]
      omniscient: [112.971, 92.0041, 154.851]
      random: [115.001, 92.0014, 157.244]
      specialist: [114.428, 90.6453, 144.551]
      time_only: [119.369, 93.3695, 160.669]
    latency_s_p99:
      ppo_wwwserve: [723.12, 596.22, 916.875]
      local_only: [905.258, 753.89, 1003.27]
      paper: [813.702, 630.66, 991.785]
      paper_central: [761.989, 589.286, 991.729]
      central: [594.336, 438.358, 862.484]
      omniscient: [677.274, 441.616, 895.032]
      random: [760.944, 599.536, 920.348]
      specialist: [738.452, 487.052, 898.655]
      time_only: [807.87, 625.529, 988.931]
    ttft_s_mean:
      ppo_wwwserve: [22.7315, 17.338, 40.3691]
      local_only: [48.9158, 37.3877, 95.9743]
      paper: [21.3993, 14.5094, 46.4751]
      paper_central: [23.9805, 17.1845, 38.1655]
      central: [18.7562, 12.9574, 30.3682]
      omniscient: [22.1779, 13.5892, 45.1254]
      random: [22.1136, 15.0918, 52.58]
      specialist: [20.9497, 11.9612, 37.5913]
      time_only: [26.1581, 20.7861, 56.2162]
    goodput_rps:
      ppo_wwwserve: [9.62223, 4.91498, 14.5704]
      local_only: [7.34269, 4.08403, 10.4165]
      paper: [8.19434, 4.85914, 12.0205]
      paper_central: [8.0922, 4.52103, 11.9968]
      central: [9.38732, 4.75028, 14.7067]
      omniscient: [9.72694, 4.90767, 15.0784]
      random: [8.25635, 4.845, 12.0908]
      specialist: [9.62773, 4.9725, 14.7206]
      time_only: [8.58943, 4.71536, 12.77]
    delegated_share:
      ppo_wwwserve: [0.334641, 0.205477, 0.422003]
      local_only: [0.0, 0.0, 0.0]
      paper: [0.181095, 0.125538, 0.256358]
      paper_central: [0.257539, 0.157724, 0.402665]
      central: [0.873786, 0.760557, 0.913267]
      omniscient: [0.841569, 0.686746, 0.913326]
      random: [0.216057, 0.132207, 0.267152]
      specialist: [0.419632, 0.280869, 0.547829]
      time_only: [0.157129, 0.113867, 0.185486]
    unfinished_share:
      ppo_wwwserve: [0.0, 0.0, 0.0]
      local_only: [0.0022438, 0.0, 0.00978152]
      paper: [0.0, 0.0, 0.0]
      paper_central: [0.000494397, 0.0, 0.00906394]
      central: [0.0, 0.0, 0.00114092]
      omniscient: [0.0, 0.0, 0.00224014]
      random: [0.0, 0.0, 0.0]
      specialist: [0.0, 0.0, 0.0]
      time_only: [0.0, 0.0, 0.0]
    welfare:
      ppo_wwwserve: [8235.0, 3650.0, 12889.0]
      local_only: [2793.25, 961.0, 4391.66]
      paper: [4549.75, 2209.25, 7209.5]
      paper_central: [4339.25, 2155.0, 7181.5]
      central: [7733.0, 3440.75, 13427.5]
      omniscient: [8437.0, 3914.0, 13873.2]
      random: [4670.75, 2176.93, 7511.5]
      specialist: [8203.5, 3803.0, 12923.0]
      time_only: [5827.25, 2892.25, 8427.0]
    score: {ppo_wwwserve: null, local_only: null, paper: null, paper_central: null, central: null, omniscient: null, random: null,
      specialist: null, time_only: null}
    price_of_anarchy:
      ppo_wwwserve: [1.00067, 0.898262, 1.08428]
      local_only: null
      paper: [1.73417, 1.35306, 2.07844]
      paper_central: [1.79217, 1.45171, 2.10913]
      central: [1.0, 1.0, 1.0]
      omniscient: [0.933238, 0.866847, 0.968433]
      random: [1.7106, 1.34049, 2.04295]
      specialist: [0.992147, 0.895553, 1.06991]
      time_only: [1.45105, 1.23797, 1.61317]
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
    max_requests: 16384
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
    - count: 32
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
  name: ppo_wwwserve
  resume: runs/wwwserve/ppo/2026-12-24_23-47-18_s0
  output: policies_trained
  eval_seeds: 8
  eval_first_seed: 4000000
  agents:
    name: ppo
    warm_start: null
    networks: 32
    steps: 10000000
    decision_interval_s: 20.0
    rollout: 16
    minibatch: 4096
    epochs: 3
    learning_rate: 0.002
    schedule: linear
    gamma: 0.94
    gae_lambda: 0.8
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
    most_losses: 0.0
    reward_scale: 0.02
    vf_coef: 0.5
  tracking: {name: none}
