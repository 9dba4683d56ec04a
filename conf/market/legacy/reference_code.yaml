# WWW.Serve's released code, with those of its quirks that change outcomes (benchmarks/paper/README.md says which are left out, and why)
defaults: [paper]
initial_credit: 10000          # credits                           source: node_configs (the README says 1,000): credit never binds
initial_stake: 0               # credits                           source: node_configs
redispatch_interval_s: 0.5     # s between looks at waiting work source: sleep of the dispatch loop
duel_rate: 1                   # share of delegated requests       source: P_INSPECT
slash_per_mille: 1000          # thousandths of the loser's stake  source: gamma = 1
minority_slash_per_mille: 200  # thousandths of a minority judge's stake  source: credit_ledger.py
unbonding_period_s: 0          # s until released stake is free    source: credit_ledger.py, at once
dispatch_interval_s: 0.5       # s                                 source: the dispatch loop takes one request each 0.5 s, whatever the GPU
escrow: 0                      # 1 = yes                           source: credit_ledger.py: paid after the answer; refused silently when credit is short
duellists_judge: 1             # 1 = yes                           source: core_node.py draws judges with nobody excluded; the origin is not its own peer
min_judges: 3                  # judges a verdict needs            source: core_node.py drops a duel with fewer judges than K_JUDGES
