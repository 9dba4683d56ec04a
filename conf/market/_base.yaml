# Every term, with its unit and its value in WWW.Serve (arXiv 2603.20661); a market sets only what differs
initial_credit: 100           # credits                           differs: released code 1,000 to 10,000, where credit never binds
initial_stake: 2              # credits                           differs: released code starts at 0 and stakes within 2 s
price_priority: 1             # credits                           source: DEFAULT_CREDIT_REWARD of the released code
price_default: 1              # credits                           source: DEFAULT_CREDIT_REWARD of the released code
price_flex: 1                 # credits                           source: DEFAULT_CREDIT_REWARD of the released code
price_per_ktoken: 0           # credits per 1,000 tokens          the paper prices by request
judge_fee: 1                  # credits a vote                    source: DEFAULT_CREDIT_REWARD
max_offers: 3                 # peers asked for an offer          source: k + 2 candidates with k = 1
offer_timeout_s: 2            # s                                 source: COMM_RESPONSE_TIMEOUT
redispatch_interval_s: 1      # s between looks at waiting work   differs: the released loop looks at one request each 0.5 s
gossip_s: 3                   # s between rounds of a provider    source: GOSSIP_METRIC_INTERVAL
suspect_rounds: 2             # x gossip_s x log2(providers + 1)  source: SWIM (Das et al. 2002); released code: 10 s flat
gone_rounds: 2                # x gossip_s x log2(providers + 1)
duel_rate: 0.1                # share of delegated requests       differs: released code 1.0, the paper's ablation 5 / 10 / 25 %
duel_timeout_s: 600           # s                                 source: DEFAULT_REQUEST_TIMEOUT
judges: 3                     # judges of a duel, at most         source: K_JUDGES
judge_tokens: 16              # tokens of a judge's answer        the prompt asks for one letter
judge_temperature: 1          # quality difference that moves the odds by e (conf/serving states quality in log-odds)
slash_per_mille: 100          # thousandths of the loser's stake  differs: released code takes all of at most 4 credits; stakes here are shares of wealth
min_stake: 0                  # credits that must be at stake, and that a lost duel costs  source: the paper knows none; see market=min_stake
minority_slash_per_mille: 20  # thousandths of a minority judge's stake  differs: released code 200, of at most 4 credits
unbonding_period_s: 60        # s until released stake is free    differs: released code frees it at once
collateral: 0.1               # credits staked for each place committed to others
stake_rate: 2                 # credits per s                     source: released code moves at most 2 a second
max_engine_queue: 1           # requests waiting inside an engine before a provider holds back
paper_usage_target: 0.7       # share of KV blocks                source: the paper's appendix
paper_offload: 0.8            # probability                       source: the paper's appendix
paper_accept: 0.8             # probability                       source: the paper's appendix
paper_queue: 0.2              # probability                       source: node_configs of the released code
central_usage_target: 0.6     # share of KV blocks                source: simu_centralized.py
dispatch_interval_s: 0        # s, 0 = at once                    differs: released code one request each 0.5 s
late_fee_per_mille: 0         # thousandths of the price          the paper pays for every answer; here a late one is refunded
give_up: 0                    # 1 = yes                           the paper answers however late
escrow: 1                     # 1 = yes                           differs: released code pays after the answer, and not at all when credit is short
duellists_judge: 0            # 1 = yes                           differs: released code draws judges among all but the origin
min_judges: 1                 # judges a verdict needs            differs: released code drops a duel with fewer than 3
most_losses: 0                # expected misses that accepting a request may cause; 0 = no limit
engine_model: 1               # version                           2 applies the corrections of the serving profiles
quote_peers: 0                # peers asked for a quote at once   0 = none: offers go to drawn peers in turn, as in the paper
quote_timeout_s: 0.25         # s                                 longer than a round trip between continents
elastic: 0                    # 1 = engines cost money, and commit level 0 releases them
observation_version: 2        # version                           3 adds engine state, cost and goodput
latency_cost: 0               # cost, in misses, of a latency as long as the objective
payment: null                 # payment rule of market=open       null = the prices above, for the forecast tokens
miss_price: 2                 # credits that a miss costs a buyer; caps a simulated bill, and sets a node's default limit on prices
wait_for_start: 0             # 1 = a request that has waited for its engine's start is not given up
price_levels: null            # rising markups of the price head; null = 0.6, 1.1, 2, 3.6, 6.5
markup_s: 70                  # s, time constant with which a markup follows its level; 0 = at once
standby: 0                    # 1 = under a target, owners of released engines share the hosts' rent, and a policy's markup ends at 2
