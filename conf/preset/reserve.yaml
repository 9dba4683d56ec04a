# @package _global_
# The training of the learned reserve: python train.py preset=reserve [agents.demand=counts.csv]
defaults:
  - override /env: reserve
  - override /agents: ppo_reserve

name: ppo_reserve
eval_seeds: 8  # markets, each under one test day
market:
  initial_credit: 100_000_000  # no reserve helps a provider that cannot pay
