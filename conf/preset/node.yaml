# @package _global_
# The training of ppo_node, the default of a node that trades: python train.py preset=node [drawn_markets.demand=counts.csv]
defaults:
  - override /env: waves
  - override /agents: maskable_ppo

name: ppo_node
curve_seeds: 0
eval_seeds: 32
env:                      # the run is evaluated here, as a default node
  size_estimator: true
  limits: {target_attainment: 0.99, reserve: learned, make_or_buy: true, check_prices: true}
drawn_markets:
  scenario: pools         # each episode draws one of its groups, and has its limits
  reserve: learned        # or formula, or the folder of a trained one
  demand: bundled         # recorded days: bundled, one bundled recording, or your CSV file of counts
  env_share: 0.44         # of the markets, which are episodes of env among agents.league, with an unshaped reward
  synthetic_share: 0      # of the markets, under steep waves and sudden steps. They resemble env, but would have the shaped reward
  opponents: ["constant:4-1-4-4"]
  opponent_share: 0.6     # of the drawn markets, in which these expensive peers control some providers
  gpu_weight: 3           # factor on the cost of the own GPU; with less, idle GPUs keep running where a market has two tiers
  fair_markup: 1.15       # asking more, unless peers do, adds no reward; without this, markups rise and idle GPUs keep running
  overcharge_weight: 1.2  # penalty, in running GPUs, on the logarithm of the markup over the fair one
quote_search:
  start: ppo_router       # its quote had the longest search
  share: 0.2
  learning_rate: 0.05     # small, since that quote is already tuned
agents:
  warm_start: ppo_waves
  hidden: []
  league: {networks: 0.8, opponent_fraction: 0.75}
  networks: 96
  steps: 14_000_000
  rollout: 24
  minibatch: 5000
  learning_rate: 0.0025
  gamma: 0.97
  gae_lambda: 0.9
  ent_coef: 0.0005
  reward_scale: 0.03
  peer_weight: 0.2        # payments to its own kind partly cancel, and those to opponents do not
  balance: false
