# How much welfare a policy of market-v4 leaves to a search that knows the episode
name: ceiling
report: elastic
seeds: 5
learners: {}
policies: [hindsight, ppo_provider, pricing_autoscaler, always_on]
tasks:
  default:
    question: What does knowing the demand in advance add?
    set: [env=waves, market=open]
    episodes: 16
