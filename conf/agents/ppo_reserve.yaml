# Stable-Baselines3 PPO sizes the market's reserve; use it through preset=reserve
name: ppo_reserve
demand: bundled             # recorded days: bundled, one bundled recording, or your CSV file of counts
eval_split: test            # days that score the run; a sweep needs train
providers: ppo_provider_v2  # policy that the providers play meanwhile
markets: 32                 # simulated side by side, each in four copies that meet the same requests
synthetic_share: 0.25       # of them under steep waves and sudden steps instead of recorded days
synthetic_weight: 0.12      # of their costs, which vary much more
targets: [0.95, 0.999]      # half of the markets draw their target between these
miss_weight: 7              # at a target of 0.99, missing 1 % of the requests costs as much as this many % of the GPUs
synthetic_miss_weight: 24   # the same in synthetic markets
start_weight: 3             # minutes of its GPU that a start costs, beside the time that it takes
steps: 240_000              # minutes of a market in total
checkpoint_every: 50_000    # of these between checkpoints
time_limit_s: null          # stop after this many seconds of learning; null = no limit
rollout: 24                 # minutes between updates
epochs: 4                   # passes over a rollout
learning_rate: 0.0003       # of Adam, at the start; it falls to 0
gamma: 0.96                 # discount per minute
gae_lambda: 0.9
noise: [0.5, 0.25]          # standard deviation of the exploration, at the start and at the end
hidden: [64, 64]            # units of each hidden layer
rule:                       # the network learns a correction to this; weights by output and input (market/autoscaler/learned.py)
  load: {bias: -0.4, spread: 0.1, trend_4m: -0.15, new_history: 0.3, utilization: -0.3, missed_2h: 0.25, output: -0.45, shared_prompt: -0.1, has_admission: 0.4}
  formula: {bias: -0.9, new_history: 1.1, trend_4m: 0.3, output: -0.2}
  hysteresis: {bias: 0.2}
margin:                     # added to the rule after the training; both were chosen by hand, on training days
  load: {bias: -0.85, output: 0.3, shared_prompt: 0.5, missed_2h: 0.35, new_history: 0.35}
