# @package _global_
# The training of ppo_provider_v2: python train.py preset=provider
defaults:
  - override /env: markets
  - override /agents: maskable_ppo

name: ppo_provider_v2
mixture: [drawn-short, drawn-short-limits, drawn-long, drawn-long-limits, drawn-agents, drawn-agents-limits,
          markets-chat, markets-reasoning, markets-agents, markets-models, markets-large]
curve_seeds: 0
eval_seeds: 16
agents:
  warm_start: ppo_provider
  hidden: [96, 96]
  networks: 32
  steps: 20_000_000
  rollout: 40
  minibatch: 8192
  learning_rate: 0.001
  gamma: 0.98        # 17 minutes: a start may take 10
  gae_lambda: 0.95
  ent_coef: 0.001
  balance_scenarios: true
  checkpoint_every: 4_000_000
