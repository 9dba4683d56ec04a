# One owner's machines: work is free, so nodes need no credit and no shared ledger
defaults: [quotes]
price_priority: 0      # credits
price_default: 0       # credits
price_flex: 0          # credits
price_per_ktoken: 0    # credits per 1,000 tokens
duel_rate: 0           # share of delegated requests
late_fee_per_mille: 0  # thousandths of the price
stake_rate: 0          # credits per s: all keep their initial stake, and so are drawn alike
