# What one provider earns while the others play rules that its training has never met
name: strangers
report: populations
seeds: 5
learners: {}
policies: [ppo_provider_v2, ppo_provider, "ppo_provider:x-x-4"]  # the last never releases its GPU
tasks:  # the constants are from `python -m benchmarks.elastic tune strangers`
  undercutters:
    question: Rivals ask less than the going price
    others: undercutter
    set: &open [env=waves, market=open]
    episodes: 64
    best_constant: "constant:4-1-4-1"
    common_constant: &common "constant:4-1-4-4"
  cartel:
    question: Rivals ask the highest price
    others: cartel
    set: *open
    episodes: 64
    best_constant: "constant:4-1-2-3"
    common_constant: *common
  retaliators:
    question: Rivals ask the highest price until they are undercut
    others: retaliator
    set: *open
    episodes: 64
    best_constant: "constant:4-1-4-4"
    common_constant: *common
  always-on:
    question: Rivals never release a GPU
    others: always_on
    set: *open
    episodes: 64
    best_constant: "constant:4-1-4-1"
    common_constant: *common
  free-riders:
    question: Rivals buy and never sell
    others: free_rider
    set: *open
    episodes: 64
    best_constant: "constant:4-4-1-4"
    common_constant: *common
  mix:
    question: Rivals take these five rules in turn
    others: [undercutter, cartel, free_rider, always_on, retaliator]
    set: *open
    episodes: 64
    best_constant: "constant:4-1-2-3"
    common_constant: *common
