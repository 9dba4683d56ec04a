# The market in which GPUs cost money and can be released, and providers set their own prices
defaults: [_base]
elastic: 1               # 1 = yes
observation_version: 5   # version
engine_model: 2          # version

payment: asks            # flat, per_token, cost_plus, second_price, asks, or package.module:function
price_priority: 0.5      # credits, where the price is flat
price_default: 0.5       # credits
price_flex: 0.5          # credits
late_fee_per_mille: 100  # thousandths of the longest answer's price, or of miss_price if that is lower
initial_credit: 50_000   # credits: enough to buy a day's work
initial_stake: 20        # credits
collateral: 1            # credits staked for each place committed to others
stake_rate: 50           # credits per s
standby: 1               # 1 = yes
duel_rate: 0             # share of delegated requests

quote_peers: 4           # peers
latency_cost: 0.1        # deadlines
most_losses: 0.7         # deadlines
max_engine_queue: 2      # requests: the engine plans one step ahead
give_up: 1               # 1 = yes
wait_for_start: 1        # 1 = yes
