# wwwserve evaluate GROUP=OPTION KEY=VALUE ...
defaults:  # a trained policy brings the scenario and the terms of its training instead
  - env: wwwserve
  - market: open
  - _self_

policies: null                                              # null = the market's baselines; a list of tuned_autoscaler, hpa, always_on, paper, omniscient, specialist, random, constant:ACCEPT-FORWARD-COMMIT, a name in policies_trained, a folder, or package.module:Class
seeds: 20                                                   # episodes of each policy, the same for all
first_seed: 4_000_000                                       # of the episodes; training uses small seeds
output: null                                                # folder for evaluation.json, marl_eval.json and report.png; null = runs/ENV/evaluate/TIME
gif: null                                                   # FILE.gif, for pictures of the first episode under the first policy
table_episodes: 0                                           # episodes of each policy to write as steps.csv and requests.csv
deterministic: false                                        # true: trained policies take their most probable levels instead of sampling
limits: scenario                                            # scenario: only those of env.limits, by default none; card: each policy is served under the limits of its card, as in crossplay
alone: false                                                # true: print a table by owner, and compare each with staying alone on the same demand
