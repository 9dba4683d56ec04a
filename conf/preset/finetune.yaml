# @package _global_
# Adapts a provider to one market, and says whether to serve it: python train.py preset=finetune env=MARKET.yaml
defaults:
  - override /agents: maskable_ppo

name: finetuned_${env.name}
curve_seeds: 0
by_kind:
  generated: {eval_seeds: 32, finetune.validation_episodes: 32}
  recorded:  {eval_seeds: 4,  finetune.validation_episodes: 16}
finetune:
  keep_limits: false       # true: train under env.limits. That suits cooperative providers; selfish ones raise their prices under a target
  episode_s: 14400         # s, the longest training episode under recorded demand; it begins at any hour
  validation_s: 28800      # s, the same for validation, which uses the training days with other seeds
  validation_episodes: null
  slowdown: 1.3            # factor on the engines' step time with which the advice is also tried
agents:
  warm_start: ppo_provider
  hidden: []               # as in warm_start
  reward_scale: 0.04       # here, rewards count in the cost of running an average GPU for one decision
  steps: 750_000
  learning_rate: 0.003
