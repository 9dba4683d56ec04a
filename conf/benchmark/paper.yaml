# Every experiment of WWW.Serve (arXiv 2603.20661), and what learning adds to it
# reported  figures of the paper, its appendix and project page; what of a scenario is inferred stands in its file
# tuned     the result of python -m benchmarks.paper tune
name: paper
report: metrics
tasks:
  setting-1:
    question: "Setting 1: four equal nodes, of which two switch between high and low load"
    set: [env=paper-1]
    policies: [local_only, paper, paper_central, central, specialist, round_robin, least_requests, power_of_two, ppo_general]
    entrants:
      paper, tuned:
        policy: paper
        set: [market.paper_usage_target=0.2, market.paper_offload=1, market.paper_accept=0.8, market.paper_queue=1]
    reported: {local_only: {latency_s_mean: 200.380}, paper_central: {latency_s_mean: 188.419}, paper: {latency_s_mean: 184.400}}
  setting-2:
    question: "Setting 2: two models on two sorts of GPU"
    set: [env=paper-2]
    policies: [local_only, paper, paper_central, central, specialist, round_robin, least_requests, power_of_two, ppo_general]
    entrants:
      paper, tuned:
        policy: paper
        set: [market.paper_usage_target=0.4, market.paper_offload=1, market.paper_accept=1, market.paper_queue=0.05]
      ppo_paper-2: {policy: ppo_paper-2, set: [market=wwwserve]}
    reported: {local_only: {latency_s_mean: 226.578}, paper_central: {latency_s_mean: 168.221}, paper: {latency_s_mean: 168.485}}
  setting-3:
    question: "Setting 3: four models on four sorts of GPU, two serving backends"
    set: [env=paper-3]
    policies: [local_only, paper, paper_central, central, specialist, round_robin, least_requests, power_of_two, ppo_general]
    entrants:
      paper, tuned:
        policy: paper
        set: [market.paper_usage_target=0.2, market.paper_offload=1, market.paper_accept=1, market.paper_queue=0.2]
      ppo_paper-3: {policy: ppo_paper-3, set: [market=wwwserve]}
    reported: {local_only: {latency_s_mean: 237.925}, paper_central: {latency_s_mean: 206.123}, paper: {latency_s_mean: 198.306}}
  setting-4:
    question: "Setting 4: eight mixed nodes"
    set: [env=paper-4]
    policies: [local_only, paper, paper_central, central, specialist, round_robin, least_requests, power_of_two, ppo_general]
    entrants:
      paper, tuned:
        policy: paper
        set: [market.paper_usage_target=0.3, market.paper_offload=1, market.paper_accept=1, market.paper_queue=0.05]
    # reported: not known
  model-size:
    question: "Duels by model size: Qwen3 8B, 4B and 0.6B, two providers each"
    set: [env=duel-quality, market=wwwserve]
    entrants:  # the experiments of the paper ran the released code; its rules are played beside ours
      paper: {policy: paper, set: [market=reference_code, market.duel_rate=0.2]}
      paper in our market: {policy: paper, set: [market.duel_rate=0.2]}
      ppo_wwwserve: {policy: ppo_wwwserve, set: [market.duel_rate=0.2]}
    groups: {Qwen3-8B: [1, 2], Qwen3-4B: [3, 4], Qwen3-0.6B: [5, 6]}
    reported: {Qwen3-8B: {duel_win_rate: 0.57}, Qwen3-4B: {duel_win_rate: 0.53}, Qwen3-0.6B: {duel_win_rate: 0.39}}
  quantisation:
    question: "Duels by quantisation: Qwen3-8B in fp8, int4 by 128 and int4 by 32, two providers each"
    set: [env=quantisation, market=wwwserve]
    entrants:  # the experiments of the paper ran the released code; its rules are played beside ours
      paper: {policy: paper, set: [market=reference_code, market.duel_rate=0.2]}
      paper in our market: {policy: paper, set: [market.duel_rate=0.2]}
      ppo_wwwserve: {policy: ppo_wwwserve, set: [market.duel_rate=0.2]}
    groups: {fp8wo: [1, 2], int4wo-128: [3, 4], int4wo-32: [5, 6]}
    reported: {fp8wo: {duel_win_rate: 0.54}, int4wo-128: {duel_win_rate: 0.49}, int4wo-32: {duel_win_rate: 0.47}}
  backends:
    question: "Work by attention backend: Qwen3-8B with FlashInfer, Triton and SDPA, two providers each"
    set: [env=backends, market=wwwserve]
    entrants:  # the experiments of the paper ran the released code; its rules are played beside ours
      paper: {policy: paper, set: [market=reference_code]}
      paper in our market: {policy: paper, set: [market.duel_rate=1]}
      ppo_wwwserve: {policy: ppo_wwwserve, set: [market.duel_rate=1]}
    groups: {FlashInfer: [1, 2], Triton: [3, 4], SDPA: [5, 6]}
    reported: {FlashInfer: {executions: 788}, Triton: {executions: 786}, SDPA: {executions: 426}}
  hardware:
    question: "Work by hardware: Qwen3-8B on A100, RTX 4090 and RTX 3090, two providers each"
    set: [env=hardware, market=wwwserve]
    entrants:  # the experiments of the paper ran the released code; its rules are played beside ours
      paper: {policy: paper, set: [market=reference_code]}
      paper in our market: {policy: paper, set: [market.duel_rate=1]}
      ppo_wwwserve: {policy: ppo_wwwserve, set: [market.duel_rate=1]}
    groups: {A100: [1, 2], RTX 4090: [3, 4], RTX 3090: [5, 6]}
    reported: {A100: {executions: 1717}, RTX 4090: {executions: 1195}, RTX 3090: {executions: 1088}}
  random-responders:
    question: "Credit by quality: good, middling and bad models, and providers that answer with random words"
    set: [env=random-responders, market=wwwserve]
    entrants:  # the experiments of the paper ran the released code; its rules are played beside ours
      paper: {policy: paper, set: [market=reference_code, market.duel_rate=0.2]}
      paper in our market: {policy: paper, set: [market.duel_rate=0.2]}
      ppo_wwwserve: {policy: ppo_wwwserve, set: [market.duel_rate=0.2]}
    groups: {good: [1, 2], middling: [3, 4], bad: [5, 6], random: [7, 8]}
    # reported: a picture of credits; random responders fall first
  join:
    question: "Newcomers: three providers join one that has too much to do, at 300, 450 and 600 s"
    set: [env=join]
    policies: [local_only, paper, central, round_robin, least_requests, power_of_two, ppo_general]
    entrants:
      paper, tuned:
        policy: paper
        set: [market.paper_usage_target=0.9, market.paper_offload=0.8, market.paper_accept=0.8, market.paper_queue=0.2]
    # reported: a picture of latency over time
  leave:
    question: "Departures: three of four providers leave, at 300, 450 and 600 s"
    set: [env=leave]
    policies: [paper, central, round_robin, least_requests, power_of_two, ppo_general]
    entrants:
      paper, tuned:
        policy: paper
        set: [market.paper_usage_target=0.2, market.paper_offload=1, market.paper_accept=1, market.paper_queue=0]
    # reported: a picture of latency over time
  stake:
    question: "Stake: workers that commit, and stake for, 20, 40, 70 and 100 % of their places; all accept everything"
    set: [env=ablation, market=wwwserve]
    entrants:
      four_levels: {policy: "constant:0-4-0", overrides: {"constant:4-0-1": [1], "constant:4-0-2": [2], "constant:4-0-3": [3], "constant:4-0-4": [4]}}
      equal: {policy: "constant:0-4-0", overrides: {"constant:4-0-2": [1, 2, 3, 4]}}
    groups: {20 %: [1], 40 %: [2], 70 %: [3], 100 %: [4]}
    # reported: more stake, more delegated requests running
  acceptance:
    question: "Acceptance: the chance of the paper's rules to take an offer"
    set: [env=ablation, market=wwwserve]
    entrants:
      accept 0.25: {policy: paper, set: [market.paper_accept=0.25]}
      accept 0.5: {policy: paper, set: [market.paper_accept=0.5]}
      accept 0.75: {policy: paper, set: [market.paper_accept=0.75]}
      accept 1: {policy: paper, set: [market.paper_accept=1]}
    groups: {workers: [1, 2, 3, 4]}
    # reported: a higher chance, more delegated requests running
  offload:
    question: "Offloading: the chance of the paper's rules to offer work above the target utilisation; the asker has an engine too"
    set: [env=ablation, market=wwwserve, env.providers.0.endowment.engine=1]
    entrants:
      offload 0: {policy: paper, set: [market.paper_offload=0]}
      offload 0.5: {policy: paper, set: [market.paper_offload=0.5]}
      offload 0.75: {policy: paper, set: [market.paper_offload=0.75]}
      offload 1: {policy: paper, set: [market.paper_offload=1]}
    groups: {asker: [0], workers: [1, 2, 3, 4]}
    # reported: from 0.5 on attainment gains no more, and credit is spent
  duel-rate:
    question: "Duel rate: 5, 10 and 25 % of delegated requests, two judges"
    set: [env=ablation, market=wwwserve, market.judges=2]
    entrants:
      duels 5 %: {policy: paper, set: [market.duel_rate=0.05]}
      duels 10 %: {policy: paper, set: [market.duel_rate=0.1]}
      duels 25 %: {policy: paper, set: [market.duel_rate=0.25]}
    groups: {workers: [1, 2, 3, 4]}
    # reported: latency and attainment about equal
