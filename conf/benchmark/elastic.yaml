# The leaderboard at fixed prices: learners from five seeds each, trained in the default scenario alone
name: elastic
report: elastic
seeds: 5
learners:
  ppo: [agents=ppo]
  ppo_long: [agents=ppo, agents.steps=7_000_000]
  ppo_cooperative: [agents=ppo, agents.peer_weight=0.6]
  mappo: [agents=mappo, agents.peer_weight=0.6, agents.steps=1_000_000]
  recurrent_ppo: [agents=recurrent_ppo, agents.peer_weight=0.6, agents.steps=1_000_000]
policies: [ppo_elastic, always_on, merit_order, hpa, knative, idle_timeout, least_requests, paper, random]
tasks:
  default:
    question: Which GPUs should run while demand rises and falls?
    set: &default [env=wwwserve, market=elastic]
    best_constant: "constant:4-1-4"
    episodes: 128
  day:
    question: Does what was learned in 40 minutes hold for a recorded day?
    set: [env=day, market=elastic]
    train: *default
    episodes: 8
  crowd:
    question: Does it hold for 64 providers on other hardware?
    set: [env=waves-crowd, market=elastic]
    train: *default
    episodes: 16
  strangers:
    question: What does one learner earn among providers that follow `merit_order`, which it has never met?
    set: *default
    others: merit_order
    episodes: 32
