# The market with quotes, in which a GPU costs money while it runs, and commit level 0 releases it
defaults: [quotes]
elastic: 1              # 1 = yes
observation_version: 3  # version
initial_credit: 50_000  # credits: enough to buy a day's work
price_priority: 0.5     # credits; a little above what the GPU time of a request costs in the default scenario
price_default: 0.5      # credits
price_flex: 0.5         # credits
