# wwwserve record GROUP=OPTION KEY=VALUE ...
defaults:  # a trained policy brings the scenario and the terms of its training instead
  - env: waves
  - market: open
  - _self_

policies: [paper]  # also local_only, random, constant:ACCEPT-FORWARD-COMMIT, a folder, or a name in policies_trained; [] = demand only
seed: 0            # of the episode: places, hardware, demand
replays: 20        # times that each policy plays the same demand, each with chance of its own in the market
providers: null    # how many; null = as many as the scenario has, else its places in turn
profiles: []       # serving profiles by name or file, in turn, instead of the scenario's and as exact as they are; [] = the scenario's
costs_per_hour: [] # dollars that each engine costs in an elastic market, in turn; [] = the scenario's, or else the profile's
load: 1            # times the scenario's rates of arrival
stay: false        # true: all providers are there from the first moment to the last
warm_up: false     # true: in an elastic market, each engine first runs for its own users until the second decision, as a node's does
history: false     # true: a learned reserve begins with the history of earlier episodes, in which all engines ran
pace: null         # JSON file [[1, 1.2], ...]: how many times longer than by its profile an iteration takes, a row a decision, a number a provider
observations: null # FILE.npz for what each policy observed, at up to 120 decisions; null = none
out: null          # FILE.json to write; null = runs/ENV/record_episode/TIME/episode.json
