format: 1
name: ppo_paper-2
reproduce: wwwserve train env=paper-2 agents.warm_start=ppo_wwwserve agents.networks=128 agents.steps=1_500_000 agents.gamma=0.97
  agents.gae_lambda=0.95 agents.learning_rate=0.002 tracking=none output=policies_trained
commit: 3b0833ba37d04f9543c7738d20e5dd33c3233fd6
dirty: true
policy_sha256: 7dc2df6bf4114b34f4544bcae88e97a1d75d50e4d8ebf69f93be0ef4be3f90fa
training: {warm_start_steps: 10010624, agent_steps: 1507328, wall_s: 47.4}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 64]
scores:
  paper-2:
    slo_attainment:
      ppo_paper-2: [0.967446, 0.962461, 0.972715]
      local_only: [0.686264, 0.666045, 0.709205]
      paper: [0.844993, 0.838097, 0.850927]
      paper_central: [0.845574, 0.837581, 0.853464]
      central: [0.996552, 0.994082, 0.998696]
      omniscient: [1.0, 1.0, 1.0]
      random: [0.840832, 0.831799, 0.85068]
      specialist: [0.994766, 0.989868, 0.998128]
      time_only: [0.942996, 0.936882, 0.948555]
    latency_s_mean:
      ppo_paper-2: [108.886, 107.49, 110.31]
      local_only: [192.091, 183.304, 200.36]
      paper: [128.694, 126.971, 130.32]
      paper_central: [123.86, 122.078, 125.634]
      central: [100.935, 98.7261, 103.042]
      omniscient: [98.8719, 97.1138, 100.492]
      random: [134.371, 130.501, 138.019]
      specialist: [103.478, 101.829, 105.006]
      time_only: [112.44, 110.874, 113.839]
    latency_s_p99:
      ppo_paper-2: [267.93, 263.359, 272.391]
      local_only: [542.623, 522.002, 564.292]
      paper: [354.779, 352.027, 358.076]
      paper_central: [329.342, 326.831, 332.143]
      central: [235.759, 230.587, 241.125]
      omniscient: [210.079, 207.223, 213.491]
      random: [387.031, 377.573, 396.62]
      specialist: [247.223, 244.409, 250.187]
      time_only: [283.218, 279.438, 286.965]
    ttft_s_mean:
      ppo_paper-2: [0.0440429, 0.0436643, 0.0445056]
      local_only: [7.09264, 5.18577, 8.87841]
      paper: [0.0758445, 0.071903, 0.0796]
      paper_central: [0.0446983, 0.0444415, 0.0449339]
      central: [0.0382304, 0.037876, 0.0386029]
      omniscient: [0.0404886, 0.040055, 0.0410474]
      random: [0.0945779, 0.052406, 0.215973]
      specialist: [0.042275, 0.0419177, 0.0426927]
      time_only: [0.0448289, 0.0445123, 0.0451541]
    goodput_rps:
      ppo_paper-2: [0.351118, 0.345658, 0.356513]
      local_only: [0.244901, 0.238584, 0.251382]
      paper: [0.304967, 0.300395, 0.309869]
      paper_central: [0.306053, 0.301282, 0.311316]
      central: [0.359408, 0.354967, 0.363849]
      omniscient: [0.361612, 0.356183, 0.367435]
      random: [0.305362, 0.300197, 0.310198]
      specialist: [0.357664, 0.352862, 0.362993]
      time_only: [0.34023, 0.335525, 0.345297]
    delegated_share:
      ppo_paper-2: [0.185834, 0.177702, 0.192704]
      local_only: [0.0, 0.0, 0.0]
      paper: [0.198287, 0.184975, 0.211132]
      paper_central: [0.227824, 0.211747, 0.244926]
      central: [0.822571, 0.817453, 0.827197]
      omniscient: [0.728074, 0.713974, 0.741021]
      random: [0.215313, 0.207807, 0.223077]
      specialist: [0.472322, 0.465861, 0.478255]
      time_only: [0.18921, 0.18331, 0.195048]
    unfinished_share:
      ppo_paper-2: [0.0, 0.0, 0.0]
      local_only: [0.0, 0.0, 0.0]
      paper: [0.0, 0.0, 0.0]
      paper_central: [0.0, 0.0, 0.0]
      central: [0.0, 0.0, 0.0]
      omniscient: [0.0, 0.0, 0.0]
      random: [0.0, 0.0, 0.0]
      specialist: [0.0, 0.0, 0.0]
      time_only: [0.0, 0.0, 0.0]
    welfare:
      ppo_paper-2: [322.156, 316.469, 327.626]
      local_only: [125.719, 112.844, 139.5]
      paper: [235.438, 230.594, 240.5]
      paper_central: [236.219, 230.311, 242.375]
      central: [337.781, 333.968, 341.719]
      omniscient: [343.531, 338.373, 349.033]
      random: [234.594, 228.593, 240.22]
      specialist: [335.469, 331.03, 340.438]
      time_only: [301.781, 297.531, 306.126]
    score:
      ppo_paper-2: [-1.88095, -3.02987, -1.14687]
      local_only: [-26.9206, -38.9166, -19.7669]
      paper: [-12.5913, -18.6076, -9.11966]
      paper_central: [-12.5198, -18.5245, -8.99708]
      central: [0.301587, -0.0389181, 0.523989]
      omniscient: [1.0, 1.0, 1.0]
      random: [-12.8413, -18.768, -9.28937]
      specialist: [0.0, 0.0, 0.0]
      time_only: [-4.17063, -6.25611, -2.8895]
    price_of_anarchy:
      ppo_paper-2: [1.05363, 1.0429, 1.06476]
      local_only: [2.73913, 2.50571, 2.99017]
      paper: [1.43002, 1.40565, 1.45503]
      paper_central: [1.42662, 1.40198, 1.45237]
      central: [1.0, 1.0, 1.0]
      omniscient: [0.983972, 0.977317, 0.989712]
      random: [1.44204, 1.41099, 1.4747]
      specialist: [1.00708, 0.999249, 1.01448]
      time_only: [1.11646, 1.10471, 1.12808]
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
    name: paper-2
    horizon_s: 1200.0
    arrivals_until_s: 750.0
    decision_interval_s: 5.0
    min_providers: null
    mix_s: 450.0
    tick_s: 1.0
    max_requests: 1024
    max_duels: 128
    length_forecast_sigma: 0.5
    engine_jitter: 0.0
    reward: {slo_met: 1.0, slo_missed: 1.0, credit: 0.5, token_cost: 0.0, team_share: 0.0, function: null}
    delay_s:
      lab: {lab: 0.0005}
    workloads:
      reasoning: {lengths: reasoning, slo_s: 250.0, max_tokens: 8192, service_tier: flex}
    providers:
    - count: 1
      profiles: [rtx6000ada_qwen3_8b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: requests_per_s
        schedule:
        - [450.0, 0.4, 0.4]
        - [750.0, 0.0667, 0.0667]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: null
        trace: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null}
    - count: 1
      profiles: [rtx6000ada_qwen3_8b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: requests_per_s
        schedule:
        - [450.0, 0.1667, 0.1667]
        - [750.0, 0.04, 0.04]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: null
        trace: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null}
    - count: 1
      profiles: [rtx3090_qwen3_4b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: requests_per_s
        schedule:
        - [750.0, 0.0333, 0.0333]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: null
        trace: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null}
    - count: 1
      profiles: [rtx3090_qwen3_4b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: requests_per_s
        schedule:
        - [750.0, 0.04, 0.04]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: null
        trace: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null}
    low_effort: null
  market: {initial_credit: 1000.0, initial_stake: 20.0, price_priority: 1.0, price_default: 1.0, price_flex: 1.0, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 1, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 500,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7}
  seed: 0
  name: null
  resume: null
  output: policies_trained
  eval_seeds: 64
  eval_first_seed: 4000000
  agents:
    name: ppo
    warm_start: ppo_wwwserve
    networks: 128
    steps: 1500000
    decision_interval_s: 20.0
    rollout: 16
    minibatch: 2048
    epochs: 3
    learning_rate: 0.002
    schedule: linear
    gamma: 0.97
    gae_lambda: 0.95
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
  tracking: {name: none}
