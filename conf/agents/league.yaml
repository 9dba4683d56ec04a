# MAPPO in a league: past selves, named policies and baselines control some providers in the training
defaults:
  - mappo
  - _self_

name: league
league:
  networks: 0.5                                            # share of networks in which opponents play; drawn anew at each episode
  opponent_fraction: 0.5                                   # share of the providers in these networks that opponents control; at least one, and never all
  self_play_prob: 0.5                                      # probability that the opponents are a past self, not a policy of the pool
  pool: [paper, local_only, specialist, "constant:4-2-4"]  # as in wwwserve evaluate, schedulers left out
  weights: null                                            # how often each policy of the pool plays, such as [3, 1, 1, 1]; null = equally
  snapshots: 8                                             # past selves that are kept; a new one replaces a random one
  snapshot_every: 200_000                                  # agent-steps between two of them; the first is taken at the start
