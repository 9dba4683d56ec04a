format: 1
name: ppo_fleet_v2
reproduce: wwwserve train env=fleets agents=ppo_fleet name=ppo_fleet_v2 env.reward.slo_missed=4 env.reward.gpu_cost_spread=3
  'env.wave.level=[0.65,1]' tracking=none curve_seeds=0 eval_seeds=32 agents.steps=28_000_000 hydra.run.dir=runs/fleet &&
  wwwserve train resume=runs/fleet env.reward.slo_missed=1.5 agents.steps=38_000_000 hydra.run.dir=runs/fleet2 &&
  wwwserve train resume=runs/fleet2 agents.steps=48_000_000
commit: 34ac9804dcbd58cc0e5955aa24cb50126973934d
dirty: false
policy_sha256: a9f917eee156035b14d7cb07ab58e349ce20dd8a97f24fdb702bbed337299e55
training: {imitation_steps: 737280, agent_steps: 48168960, wall_s: 2901.8}
wandb: null
seeds:
  train: 0
  evaluation: [4000000, 32]
scores:
  fleets:
    slo_attainment:
      ppo_fleet_v2: [0.999992, 0.999868, 1.0]
      target_rule: [0.999937, 0.999133, 1.0]
      floor_only: [0.997501, 0.98838, 0.99931]
      tuned_autoscaler: [0.999827, 0.998736, 1.0]
      always_on: [1.0, 0.999906, 1.0]
      random: [0.999621, 0.99666, 1.0]
    latency_s_mean:
      ppo_fleet_v2: [11.9502, 7.60045, 36.0128]
      target_rule: [11.2761, 7.3771, 36.1515]
      floor_only: [18.4134, 10.2526, 42.2984]
      tuned_autoscaler: [12.8174, 8.10289, 36.7622]
      always_on: [10.3704, 7.07049, 34.7455]
      random: [13.1365, 9.16427, 37.5278]
    latency_s_p50:
      ppo_fleet_v2: [9.88357, 5.21722, 39.9731]
      target_rule: [9.37978, 5.1365, 39.5223]
      floor_only: [11.2696, 6.54835, 41.6295]
      tuned_autoscaler: [10.0907, 5.56782, 39.9279]
      always_on: [8.65359, 4.86353, 39.2207]
      random: [10.0707, 6.20044, 40.5967]
    latency_s_p95:
      ppo_fleet_v2: [30.3671, 20.0999, 62.1703]
      target_rule: [29.2785, 19.6179, 61.4549]
      floor_only: [47.9065, 26.5635, 83.9196]
      tuned_autoscaler: [35.1544, 21.5307, 66.8112]
      always_on: [26.6643, 18.5986, 57.8389]
      random: [35.6823, 23.7228, 66.8315]
    ttft_s_mean:
      ppo_fleet_v2: [0.312481, 0.18005, 0.530872]
      target_rule: [0.315461, 0.207393, 0.481706]
      floor_only: [0.702081, 0.386492, 1.464]
      tuned_autoscaler: [0.412152, 0.227471, 0.639386]
      always_on: [0.265212, 0.162256, 0.420941]
      random: [0.424442, 0.262475, 0.767834]
    goodput_rps:
      ppo_fleet_v2: [1.81781, 0.634527, 3.82023]
      target_rule: [1.81735, 0.633912, 3.8165]
      floor_only: [1.79854, 0.613914, 3.78737]
      tuned_autoscaler: [1.8062, 0.625799, 3.82025]
      always_on: [1.81779, 0.634475, 3.82131]
      random: [1.81366, 0.62811, 3.80948]
    delegated_share:
      ppo_fleet_v2: [0.821056, 0.710083, 0.886688]
      target_rule: [0.811004, 0.707216, 0.874877]
      floor_only: [0.811749, 0.701105, 0.883719]
      tuned_autoscaler: [0.813538, 0.701617, 0.882428]
      always_on: [0.815515, 0.707536, 0.881083]
      random: [0.823801, 0.718418, 0.886506]
    unfinished_share:
      ppo_fleet_v2: [0.0, 0.0, 0.0]
      target_rule: [0.0, 0.0, 0.0]
      floor_only: [0.0, 0.0, 0.0]
      tuned_autoscaler: [0.0, 0.0, 0.0]
      always_on: [0.0, 0.0, 0.0]
      random: [0.0, 0.0, 0.0]
    welfare:
      ppo_fleet_v2: [-539.521, -665.65, -390.929]
      target_rule: [-534.361, -709.969, -392.035]
      floor_only: [-688.512, -1398.34, -455.367]
      tuned_autoscaler: [-537.661, -712.761, -411.83]
      always_on: [-855.0, -1230.19, -570.0]
      random: [-1300.14, -1752.82, -863.829]
    latency_s_p99:
      ppo_fleet_v2: [52.532, 36.8645, 84.1301]
      target_rule: [50.6502, 35.4599, 91.074]
      floor_only: [80.5723, 48.9086, 125.917]
      tuned_autoscaler: [58.5476, 38.9124, 95.7777]
      always_on: [46.8113, 34.918, 77.0344]
      random: [62.0165, 44.2728, 98.5523]
    score: {ppo_fleet_v2: null, target_rule: null, floor_only: null, tuned_autoscaler: null, always_on: null, random: null}
    price_of_anarchy: {ppo_fleet_v2: null, target_rule: null, floor_only: null, tuned_autoscaler: null, always_on: null, random: null}
    gpu_cost:
      ppo_fleet_v2: [0.645794, 0.530537, 0.789698]
      target_rule: [0.686399, 0.558838, 0.823626]
      floor_only: [0.573482, 0.463383, 0.690642]
      tuned_autoscaler: [0.746281, 0.601464, 0.883858]
      always_on: [1.0, 1.0, 1.0]
      random: [0.898739, 0.87347, 0.925747]
observation:
  version: 4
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
    trend, shared_prompt, fleet_share, fleet_ahead, fleet_committed, fleet_starting, fleet_price, fleet_load, fleet_slow_load,
    fleet_recent_peak, fleet_long_peak, fleet_fill, fleet_fill_peak, fleet_context, fleet_waiting, fleet_request_cost, fleet_margin,
    fleet_misses, fleet_age, tightness, ttft_tightness, started_lately]
action:
  version: 2
  levels:
    accept: [none, priority, default, flex, all]
    forward: [1000000000.0, 1.0, 0.7, 0.4, 0.0]
    commit: [0.1, 0.2, 0.4, 0.7, 1.0]
  interval_s: 120.0
ceiling: {scale: 2.0, headroom: 0.9, slow_headroom: 0.6, half_start_s: 350.0, steepness: 1.6, long_share: 0.3, trend: 1.0,
  fill: 0.7, context: 0.5, tight: 0.6, reserve: 0.15, least: 0.5, band: 0.1}
config:
  env:
    name: fleets
    horizon_s: 7200.0
    arrivals_until_s: 7200.0
    decision_interval_s: 20.0
    min_providers: 1
    mix_s: 7200.0
    tick_s: 1.0
    max_requests: 8192
    max_duels: 8
    length_forecast_sigma: 0.5
    engine_jitter: 0.1
    reward: {slo_met: 1.0, slo_missed: 1.5, credit: 1.0, token_cost: 0.0, team_share: 0.0, function: null, latency: null,
      gpu_cost: 400.0, gpu_cost_spread: 3.0}
    delay_s:
      lab: {lab: 0.0005}
    workloads:
      chat: {lengths: chat, slo_s: 90.0, max_tokens: 1024, service_tier: default, ttft_s: 4.0, tpot_s: 0.1, sessions: null,
        weight: 1.0}
      plain_chat: {lengths: conversation, slo_s: 60.0, max_tokens: 1024, service_tier: default, ttft_s: null, tpot_s: null,
        sessions: null, weight: 1.0}
      urgent_chat: {lengths: chat, slo_s: 30.0, max_tokens: 400, service_tier: priority, ttft_s: null, tpot_s: null, sessions: null,
        weight: 1.0}
      code: {lengths: code, slo_s: 10.0, max_tokens: 128, service_tier: priority, ttft_s: null, tpot_s: null, sessions: null,
        weight: 1.0}
      summary: {lengths: summary, slo_s: 120.0, max_tokens: 1024, service_tier: flex, ttft_s: null, tpot_s: null, sessions: null,
        weight: 1.0}
      batch: {lengths: summary, slo_s: 300.0, max_tokens: 1024, service_tier: flex, ttft_s: null, tpot_s: null, sessions: null,
        weight: 1.0}
      reasoning: {lengths: reasoning, slo_s: 400.0, max_tokens: 4096, service_tier: default, ttft_s: 10.0, tpot_s: null, sessions: null,
        weight: 1.0}
      urgent_reasoning: {lengths: reasoning, slo_s: 80.0, max_tokens: 2048, service_tier: priority, ttft_s: null, tpot_s: null,
        sessions: null, weight: 1.0}
      agent:
        lengths: agent
        slo_s: 600.0
        max_tokens: 4096
        service_tier: default
        ttft_s: 30.0
        tpot_s: null
        sessions: {turns: 69.0, pause_s: 18.0, pause_sigma: 1.54, new_tokens: 705, new_tokens_sigma: 1.37, max_context: 131072}
        weight: 1.0
      urgent_agent:
        lengths: agent
        slo_s: 300.0
        max_tokens: 4096
        service_tier: default
        ttft_s: 12.0
        tpot_s: 0.08
        sessions: {turns: 69.0, pause_s: 18.0, pause_sigma: 1.54, new_tokens: 705, new_tokens_sigma: 1.37, max_context: 131072}
        weight: 1.0
    providers:
    - count: 10
      profiles: [h100_qwen3_8b, a100_qwen3_8b, l40s_qwen3_8b, rtx4090_qwen3_8b, rtx6000ada_qwen3_8b, rtx3090_qwen3_8b, rtxpro6000_qwen3_8b]
      regions: [lab]
      workloads: [chat]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.6, 0.6]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 16
      profiles: [h100_qwen3_32b, h200_qwen3_32b, rtxpro6000_qwen3_32b, a100_qwen3_32b]
      regions: [lab]
      workloads: [chat]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.5, 0.5]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 6
      profiles: [h100_qwen3_8b, a100_qwen3_8b, l40s_qwen3_8b, rtx4090_qwen3_8b, rtx6000ada_qwen3_8b, rtx3090_qwen3_8b, rtxpro6000_qwen3_8b]
      regions: [lab]
      workloads: [plain_chat]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.55, 0.55]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 8
      profiles: [h100_qwen3_8b, a100_qwen3_8b, l40s_qwen3_8b, rtx4090_qwen3_8b, rtx6000ada_qwen3_8b, rtx3090_qwen3_8b, rtxpro6000_qwen3_8b]
      regions: [lab]
      workloads: [code]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.62, 0.62]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 10
      profiles: [h100_qwen3_8b, a100_qwen3_8b, l40s_qwen3_8b, rtx4090_qwen3_8b, rtx6000ada_qwen3_8b, rtx3090_qwen3_8b, rtxpro6000_qwen3_8b]
      regions: [lab]
      workloads: [summary]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.95, 0.95]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 32
      profiles: [h100_qwen3_32b, h200_qwen3_32b, rtxpro6000_qwen3_32b, a100_qwen3_32b]
      regions: [lab]
      workloads: [summary]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.9, 0.9]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 16
      profiles: [h100_qwen3_8b, a100_qwen3_8b, l40s_qwen3_8b, rtx4090_qwen3_8b, rtx6000ada_qwen3_8b, rtx3090_qwen3_8b, rtxpro6000_qwen3_8b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 1.7, 1.7]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 32
      profiles: [h100_qwen3_32b, h200_qwen3_32b, rtxpro6000_qwen3_32b, a100_qwen3_32b]
      regions: [lab]
      workloads: [reasoning]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 1.85, 1.85]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 12
      profiles: [h100_qwen3_8b, a100_qwen3_8b, l40s_qwen3_8b, rtx4090_qwen3_8b, rtx6000ada_qwen3_8b, rtx3090_qwen3_8b, rtxpro6000_qwen3_8b]
      regions: [lab]
      workloads: [urgent_reasoning, batch]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 1.35, 1.35]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 10
      profiles: [h100_qwen3_8b, a100_qwen3_8b, l40s_qwen3_8b, rtx4090_qwen3_8b, rtx6000ada_qwen3_8b, rtx3090_qwen3_8b, rtxpro6000_qwen3_8b]
      regions: [lab]
      workloads: [urgent_chat, batch]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.47, 0.47]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 16
      profiles: [h100_qwen3_32b, h200_qwen3_32b, rtxpro6000_qwen3_32b, a100_qwen3_32b]
      regions: [lab]
      workloads: [urgent_chat, batch]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.38, 0.38]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 12
      profiles: [h100_qwen3_8b, h200_qwen3_8b, rtxpro6000_qwen3_8b, a100_qwen3_8b]
      regions: [lab]
      workloads: [agent]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.015, 0.015]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 6
      profiles: [h100_qwen3_8b, h200_qwen3_8b, rtxpro6000_qwen3_8b, a100_qwen3_8b]
      regions: [lab]
      workloads: [agent]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.015, 0.015]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    - count: 12
      profiles: [h100_qwen3_8b, h200_qwen3_8b, rtxpro6000_qwen3_8b, a100_qwen3_8b]
      regions: [lab]
      workloads: [urgent_agent]
      demand:
        unit: share_of_goodput
        schedule:
        - [7200.0, 0.01, 0.01]
        shift_s: 0.0
        interarrival_cv: 1.0
        burst: {factor: 2.0, burst_s: 60.0, calm_s: 240.0}
        trace: null
        sessions: false
        trace_format: null
      availability: {join_s: 0.0, leave_s: null, mtbf_s: null, mttr_s: 120.0}
      endowment: {wealth: 1.0, engine: 1.0, coalition: null, understatement: 0.0}
      cost_per_hour: null
      start_s: [25.0, 750.0]
      releasable: 1.0
    low_effort: null
    request_slots: 8192
    duel_slots: 8
    pool_shares: null
    wave:
      level: [0.65, 1.0]
      depth: [0.9, 1.0]
      period_s: [7200.0, 86400.0]
      curves: null
    length_predictor: null
    superseded_by: null
    front_door: {target_attainment: null, miss_worth_s: null, floor_headroom: 1.2, min_running: 1, min_attainment: 0.8, all_on_s: 300.0,
      max_starts_per_hour: 6}
    draw:
      slack: [0.7, 1.5]
  market: {initial_credit: 50000.0, initial_stake: 20.0, price_priority: 0.5, price_default: 0.5, price_flex: 0.5, price_per_ktoken: 0.0,
    judge_fee: 1.0, max_offers: 3, offer_timeout_s: 2.0, redispatch_interval_s: 1.0, gossip_s: 3.0, suspect_rounds: 2.0, gone_rounds: 2.0,
    duel_rate: 0.0, duel_timeout_s: 600.0, judges: 3, judge_tokens: 16, judge_temperature: 1.0, slash_per_mille: 100, min_stake: 0.0,
    minority_slash_per_mille: 20, unbonding_period_s: 60.0, collateral: 1.0, stake_rate: 50.0, max_engine_queue: 2, paper_usage_target: 0.7,
    paper_offload: 0.8, paper_accept: 0.8, paper_queue: 0.2, central_usage_target: 0.6, dispatch_interval_s: 0.0, late_fee_per_mille: 500,
    give_up: 1, escrow: 1, duellists_judge: 0, min_judges: 1, most_losses: 0.7, engine_model: 2, quote_peers: 4, quote_timeout_s: 0.25,
    latency_cost: 0.1, elastic: 1, observation_version: 3}
  seed: 0
  name: ppo_fleet_v2
  resume: runs/fleets/ppo_fleet/2026-12-27_09-39-55_s0
  output: null
  eval_seeds: 32
  eval_first_seed: 4000000
  agents:
    name: ppo_fleet
    warm_start: null
    networks: 384
    steps: 48000000
    decision_interval_s: 120.0
    rollout: 20
    minibatch: 24576
    epochs: 3
    learning_rate: 0.002
    schedule: linear
    gamma: 0.92
    gae_lambda: 0.8
    clip: 0.2
    ent_coef: 0.025
    max_grad_norm: 0.5
    hidden: [64, 64]
    torch_threads: 1
    checkpoint_every: 2000000
    time_limit_s: null
    observation: wwwserve.agents.training.fleet_view:view
    copies: null
    whiten: true
    peer_weight: 1.0
    balance: false
    most_losses: 0.0
    reward_scale: 0.02
    vf_coef: 0.5
    imitation:
      teachers: [target_rule]
      episodes: 1
      epochs: 8
      noise: 0.2
      enabled: true
  tracking: {name: none}
  mixture: []
  quote_search: {share: 0.0, pairs: 12, sigma: 0.3, learning_rate: 0.3, mixture: null, start: null}
  curve_seeds: 0
