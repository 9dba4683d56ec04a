# Scores policies like the rows of benchmarks/algorithms/README.md, "Competing": market-v4 without a node's limits
name: competing
report: rival
seeds: 3
learners: {}
policies: [random]
tasks:
  market:
    question: What is the welfare if all providers play the policy?
    set: &open [env=waves, market=open]
    episodes: 256
  owner:
    question: What does one provider earn with the policy, while all others play the rival?
    set: *open
    others: tuned_pricing_rule
    episodes: 256
