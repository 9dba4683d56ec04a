# @package _global_
# The training of ppo_provider_v2: python train.py "hydra.searchpath=[pkg://benchmarks]" preset=provider
defaults:
  - override /env: markets
  - override /agents: maskable_ppo

name: ppo_provider_v2
mixture: [drawn-short, drawn-short-limits, drawn-long, drawn-long-limits, drawn-agents, drawn-agents-limits,
          markets-chat, markets-reasoning, markets-agents, markets-models, markets-large]
curve_seeds: 0
eval_seeds: 16
quote_search:
  share: 0
agents:
  imitation:
    enabled: true
    teachers: [wwwserve.agents.training.provider_teacher:ProviderTeacher]
    episodes: 3
    epochs: 14
    noise: 0.005
    masked: true
  hidden: [128, 128]
  networks: 32
  steps: 3_000_000
  rollout: 40
  minibatch: 8192
  learning_rate: 0.00004  # at four times the rate, selfish updates lose welfare with costly GPUs
  gamma: 0.98        # 17 minutes: a start may take 10
  gae_lambda: 1
  ent_coef: 0
  balance_scenarios: true
