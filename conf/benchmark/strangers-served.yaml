# As strangers.yaml, but all providers have the limits of a default node, and their markups have no cap
name: strangers-served
report: populations
seeds: 5
learners: {}
policies: [ppo_provider_v4, ppo_provider_v3, ppo_provider_v2, ppo_provider]
tasks:  # the constants are those of strangers.yaml, but the common one is the best of 18 under the learned reserve
  undercutters:
    question: Rivals ask less than the going price
    others: undercutter
    set: &served
      - env=waves
      - market=open
      - market.standby=0  # with its cap, the cartel and the retaliators could ask no markup above 2
      - env.limits.target_attainment=0.99
      - env.limits.reserve=learned
      - env.limits.make_or_buy=true
      - env.limits.check_prices=true
    episodes: 32
    best_constant: "constant:4-1-4-1"
    common_constant: &common "constant:4-1-3-4"
  cartel:
    question: Rivals ask the highest price
    others: cartel
    set: *served
    episodes: 32
    best_constant: "constant:4-1-2-3"
    common_constant: *common
  retaliators:
    question: Rivals ask the highest price until they are undercut
    others: retaliator
    set: *served
    episodes: 32
    best_constant: "constant:4-1-4-4"
    common_constant: *common
  always-on:
    question: Rivals never release a GPU
    others: always_on
    set: *served
    episodes: 32
    best_constant: "constant:4-1-4-1"
    common_constant: *common
  free-riders:
    question: Rivals buy and never sell
    others: free_rider
    set: *served
    episodes: 32
    best_constant: "constant:4-4-1-4"
    common_constant: *common
  mix:
    question: Rivals take these five rules in turn
    others: [undercutter, cartel, free_rider, always_on, retaliator]
    set: *served
    episodes: 32
    best_constant: "constant:4-1-2-3"
    common_constant: *common
