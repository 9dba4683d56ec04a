# Selfish PPO at several prices of a request, and with a shared reward
# python -m benchmarks.mechanisms prices also draws the welfare over the price
name: prices
report: elastic
seeds: 3
learners:
  ppo:
    - agents=ppo
    - agents.steps=1_000_000
    - agents.peer_weight=0
    - agents.balance=false
    - agents.networks=32
    - agents.minibatch=2048
    - agents.epochs=3
    - agents.learning_rate=0.003
    - agents.gamma=0.94
    - agents.gae_lambda=0.8
    - agents.ent_coef=0.001
policies: []
tasks:
  price-0.2:
    question: &question Does competition find the right number of GPUs at this price?
    set: [market=elastic, market.price_priority=0.2, market.price_default=0.2, market.price_flex=0.2]
    episodes: 64
  price-0.5: {question: *question, set: [market=elastic], episodes: 64}
  price-1:
    question: *question
    set: [market=elastic, market.price_priority=1, market.price_default=1, market.price_flex=1]
    episodes: 64
  shared:
    question: What do providers reach who share all rewards?
    set: [market=elastic]
    train: [market=elastic, env.reward.team_share=1]
    episodes: 64
