# The leaderboard of market-v4: PPO with the formula from five seeds; python -m benchmarks.quote adds the learned quote
name: open
report: elastic
seeds: 5
learners:
  ppo: [agents=ppo, quote_search.share=0, agents.steps=3000000, agents.ent_coef=0.003, agents.league=null, agents.node_limits=never]  # self-play
policies: [ppo_provider, ppo_provider_v4, pricing_autoscaler, tuned_pricing_rule, pricing_rule, always_on, hpa, least_requests, paper, random, "constant:4-1-4"]  # the last is the best at the flat price
tasks:
  default:
    question: Which GPUs should run, and at what price, while demand rises and falls?
    set: [env=wwwserve, market=open]
    best_constant: "constant:4-1-2-0"  # python -m benchmarks.elastic tune open
    episodes: 128
