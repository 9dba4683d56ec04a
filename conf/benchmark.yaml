# wwwserve benchmark KEY=VALUE ... ; benchmarks/README.md says how a stored benchmark continues
defaults:
  - benchmark: learners
  - _self_

tasks: null             # of the benchmark; null = all
learners: null          # of the benchmark; null = all, [] = train nothing
policies: []            # to be scored, too: names, folders, or package.module:Class
seeds: null             # trainings of each learner on each task; null = the benchmark's
steps: null             # agent-steps of every training; null = the benchmark's
episodes: null          # of every task; null = the benchmark's
output: runs/benchmark  # folder of entries, tables and figures; the published ones are in benchmarks/results
workers: null           # processes, which share the cores; null = one a core, 8 at most
