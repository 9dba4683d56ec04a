# Four learners on six tasks, from five seeds each, at equal agent-steps
name: learners
report: learners
seeds: 5
learners:
  ppo: [agents=ppo, agents.steps=1_000_000]
  maskable_ppo: [agents=maskable_ppo, agents.steps=1_000_000]
  mappo: [agents=mappo, agents.steps=1_000_000]
  league: [agents=league, agents.steps=1_000_000]
policies: [ppo_general, ppo_wwwserve, central, paper, random, local_only, round_robin, least_requests, power_of_two, cache_aware]
tasks:
  wwwserve:
    question: Which providers should specialise in which service tier?
    set: [env=wwwserve, market=wwwserve]
    best_constant: "constant:4-2-4"
    episodes: 96
  trust:
    question: Do providers stay honest when they can cheat, and nobody checks?
    set: [env=trust, market=wwwserve]
    best_constant: "constant:1-2-4"
    episodes: 48
  paper-2:
    question: How do four unlike providers share a load that changes?
    set: [env=paper-2, market=wwwserve, &lengths env.workloads.reasoning.lengths=reasoning]  # the lengths for which best_constant was found
    best_constant: "constant:3-3-4"
    train: [env=paper-2, market=wwwserve, *lengths, agents.networks=128]  # as many providers as in the other tasks
    episodes: 192
  three-tiers:
    question: Does a division of labour emerge for three service tiers?
    set: [env=three-tiers, market=wwwserve]
    best_constant: "constant:4-2-4"
    episodes: 48
  crowd:
    question: Does what was learned in env=wwwserve hold for 64 providers on other hardware?
    set: [env=crowd, market=wwwserve]
    best_constant: "constant:4-4-4"
    train: [env=wwwserve, market=wwwserve]
    episodes: 12
  coding-agents:
    question: Do providers keep long conversations on warm caches?
    set: [env=coding-agents, market=quotes, "env.providers.0.profiles=[h200_qwen3_8b,h100_qwen3_8b,a100_qwen3_8b,rtxpro6000_qwen3_8b]"]
    train: [env=mix-sessions, market=quotes, agents.steps=100_000, quote_search.share=0.25]
    episodes: 8
