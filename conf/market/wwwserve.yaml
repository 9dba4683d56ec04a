# The dispatch game: the paper's protocol, in which policies decide what is accepted and forwarded
defaults: [paper]
initial_credit: 1000     # credits
initial_stake: 20        # credits
duel_rate: 0             # share of delegated requests
collateral: 1            # credits staked for each place committed to others
stake_rate: 50           # credits per s
late_fee_per_mille: 500  # thousandths of the price
give_up: 1               # 1 = yes
most_losses: 0.7         # deadlines
