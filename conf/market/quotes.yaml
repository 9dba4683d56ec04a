# The market of service tiers, in which an origin compares quotes and offers a request where it costs least
defaults: [wwwserve]
quote_peers: 4       # peers
latency_cost: 0.1    # deadlines
engine_model: 2      # version
max_engine_queue: 2  # requests: the engine plans one step ahead
