# @package _global_
# The training of ppo_provider_v4: python train.py "hydra.searchpath=[pkg://benchmarks]" preset=provider_v4
# provider_v3.yaml explains drawn_markets
defaults:
  - override /env: waves
  - override /agents: maskable_ppo

name: ppo_provider_v4
curve_seeds: 0
eval_seeds: 8
drawn_markets:
  scenario: providers
  reserve: learned
  demand: bundled
  synthetic_share: 0.12
  opponents: ["constant:4-1-4-4"]
  opponent_share: 0.6
  gpu_weight: 1.5       # this and peer_weight are the only hand-set weights of the reward
agents:
  warm_start: ppo_provider
  hidden: []
  fixed_levels: {price: 1}  # a markup of 1.1: under a target, learned markups rise, and idle GPUs keep running
  networks: 96
  steps: 3_000_000
  rollout: 24
  minibatch: 5000
  learning_rate: 0.0025
  gamma: 0.97
  gae_lambda: 0.9
  ent_coef: 0.008
  reward_scale: 0.03
  peer_weight: 0.5      # payments to its own kind partly cancel, and those to opponents do not
  balance: false
