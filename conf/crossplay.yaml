# wwwserve crossplay GROUP=OPTION KEY=VALUE ...
defaults:  # a trained policy brings the scenario and the terms of its card instead, and its column has its limits
  - env: wwwserve
  - market: open
  - _self_

policies: [ppo_waves, ppo_router, random]    # as in wwwserve evaluate, without central schedulers
focal: [0]                                   # providers that play the row's policy; all others play the column's
seeds: 64                                    # episodes of each cell, the same for all
first_seed: 4_000_000                        # of the episodes; training uses small seeds
output: null                                 # folder for crossplay.json; null = runs/ENV/crossplay/TIME
