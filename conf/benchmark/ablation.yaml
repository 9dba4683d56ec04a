# Our four additions to PPO, each left out once, beside Stable-Baselines3 without them
name: ablation
report: elastic
seeds: 3
learners:
  all_four: [agents.peer_weight=0.6]
  no_copies: [agents.peer_weight=0.6, agents.copies=1]
  no_peer_weight: [agents.peer_weight=0, agents.balance=true, agents.gamma=0.94, agents.gae_lambda=0.5, agents.ent_coef=0.002]
  no_balance: [agents.peer_weight=0.6, agents.balance=false]
  no_whitening: [agents.peer_weight=0.6, agents.whiten=false]
  plain_sb3:  # its default hyperparameters, except for the sizes of rollouts and minibatches
    - agents.peer_weight=0
    - agents.copies=1
    - agents.whiten=false
    - agents.learning_rate=0.0003
    - agents.schedule=constant
    - agents.epochs=10
    - agents.gamma=0.99
    - agents.gae_lambda=0.95
    - agents.ent_coef=0
policies: [always_on]
tasks:
  ablation:
    question: What does PPO reach in its first million agent-steps?
    set: [env=wwwserve, market=elastic]
    train: [env=wwwserve, market=elastic, agents=ppo, agents.steps=1_000_000]
    episodes: 64
