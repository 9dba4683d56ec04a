# What one provider earns while the others play rules that its training has never met
name: strangers
report: populations
seeds: 5
learners: {}
policies: [ppo_provider_v2, ppo_provider, "ppo_provider:x-x-4"]  # the last never releases its GPU
tasks:
  undercutters: {question: Rivals ask less than the going price, others: undercutter, set: &open [env=waves, market=open], episodes: 64}
  cartel: {question: Rivals ask the highest price, others: cartel, set: *open, episodes: 64}
  retaliators: {question: Rivals ask the highest price until they are undercut, others: retaliator, set: *open, episodes: 64}
  always-on: {question: Rivals never release a GPU, others: always_on, set: *open, episodes: 64}
  free-riders: {question: Rivals buy and never sell, others: free_rider, set: *open, episodes: 64}
  mix:
    question: Rivals take these five rules in turn
    others: [undercutter, cartel, free_rider, always_on, retaliator]
    set: *open
    episodes: 64
