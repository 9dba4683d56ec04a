# @package _global_
# The training of ppo_provider_v3: python train.py "hydra.searchpath=[pkg://benchmarks]" preset=provider_v3
defaults:
  - override /env: markets
  - override /agents: maskable_ppo

name: ppo_provider_v3
curve_seeds: 0
eval_seeds: 8
drawn_markets:          # the final evaluation plays only env, and only it has env.limits
  scenario: reserve     # each episode draws one of its groups, and has its limits
  reserve: learned      # or formula, or the folder of a trained one
  demand: bundled       # recorded days: bundled, one bundled recording, or your CSV file of counts
  synthetic_share: 0.12 # of the markets, under steep waves and sudden steps instead
  opponents: ["constant:4-1-4-4", "constant:4-1-4-4", "constant:4-1-4-4", "constant:4-1-0-4", "constant:4-1-4-1"]
  opponent_share: 0.55  # of the markets, in which one of these expensive or cheap peers controls some providers
  short_share: 0.08     # of the providers, which begin short of credit
  short_hours: 3        # credit is short if it is worth less than this time of the own GPU
  short_premium: 3      # extra worth of the last credit
  fair_markup: 1.4      # asking more, unless peers do, adds no reward; without this, markups rise and idle GPUs keep running
  overcharge_weight: 1.2  # penalty, in running GPUs, on the logarithm of the markup over the fair one
  expensive_markup: 2   # sales and purchases count extra by the factor by which peers ask more
  release_weight: 1.5   # penalty, in running GPUs, on a released one, times the part of that factor above 2
  gpu_weight: 1.3       # factor on the cost of the own GPU
  miss_weight: 1        # factor on the cost of a local user's miss
  start_weight: 3       # minutes of its GPU that a start costs, beside the time that it takes
  env_share: 0.17       # of the markets, which are episodes of env under the same limits, with an unshaped reward
  env_opponents: ["constant:4-1-4-4", "constant:4-1-4-4", "constant:4-1-4-3", "constant:4-1-4-2", pricing_rule]
agents:
  warm_start: ppo_provider
  hidden: [96, 96]
  networks: 192
  steps: 6_000_000
  rollout: 24
  minibatch: 10_000
  learning_rate: 0.0025
  gamma: 0.97
  gae_lambda: 0.9
  ent_coef: 0.008
  reward_scale: 0.03
  balance: true
