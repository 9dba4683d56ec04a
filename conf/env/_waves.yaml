# Episodes of 40 minutes under a wave of demand, for the mixture that ppo_elastic is trained on
defaults: [_base]
horizon_s: 2400
arrivals_until_s: 2400
decision_interval_s: 20
mix_s: 900
min_providers: 2
request_slots: 1024
duel_slots: 8
wave: {level: [0.3, 1.1], depth: [0, 0.9], period_s: [1000, 6000]}
