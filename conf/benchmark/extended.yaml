# What the paper does not ask: other worlds, other co-players, attacks, size
name: extended
report: metrics
tasks:
  providers-3:
    question: "3 providers"
    set: [env=wwwserve, env.providers.0.count=3, env.min_providers=null]
    episodes: 64
    policies: [local_only, paper, specialist, round_robin, least_requests, power_of_two, tier_pools, ppo_general]
  providers-8:
    question: "8 providers"
    set: [env=wwwserve, env.providers.0.count=8, env.min_providers=null]
    episodes: 64
    policies: [local_only, paper, specialist, round_robin, least_requests, power_of_two, tier_pools, ppo_general]
  providers-32:
    question: "32 providers"
    set: [env=wwwserve, env.providers.0.count=32, env.min_providers=null, env.max_requests=16384]
    episodes: 32
    policies: [local_only, paper, specialist, round_robin, least_requests, power_of_two, tier_pools, ppo_general]
  providers-128:
    question: "128 providers"
    set: [env=wwwserve, env.providers.0.count=128, env.min_providers=null, env.max_requests=65536]
    episodes: 8
    policies: [local_only, paper, specialist, round_robin, least_requests, power_of_two, tier_pools, ppo_general]
  new-hardware:
    question: "The market with quotes on hardware that no training has met"
    set: [env=wwwserve, "env.providers.0.profiles=[h100_qwen3_8b,h100_qwen3_32b,h200_qwen3_32b,rtxpro6000_qwen3_32b,l4_qwen3_4b,l40s_qwen3_8b]", env.max_requests=16384]
    episodes: 64
    policies: [local_only, paper, specialist, round_robin, least_requests, power_of_two, tier_pools, ppo_general]
  diurnal:
    question: "Day and night in three regions"
    set: [env=diurnal]
    episodes: 24
    policies: [local_only, paper, specialist, round_robin, least_requests, power_of_two, tier_pools, ppo_general]
  flash-crowd:
    question: "Everybody wants the same two providers"
    set: [env=flash-crowd]
    episodes: 32
    policies: [local_only, paper, specialist, round_robin, least_requests, power_of_two, tier_pools, ppo_general]
    groups: {struck: [0, 1], others: [2, 3, 4, 5, 6, 7]}
  duels:
    question: "The market with quotes, and a duel over one in ten delegated requests"
    set: [env=wwwserve, market.duel_rate=0.1]
    episodes: 32
    policies: [local_only, paper, specialist, round_robin, least_requests, power_of_two, tier_pools, ppo_general]
  free-riders:
    question: "Free riders: two of eight hand on all work, take none and stake nothing"
    set: [env=free-riders, market=wwwserve]
    episodes: 32
    entrants:
      specialist: {policy: specialist, overrides: {"constant:0-4-0": [6, 7]}}
      ppo_wwwserve: {policy: ppo_wwwserve, overrides: {"constant:0-4-0": [6, 7]}}
      nobody rides: {policy: ppo_wwwserve}
    groups: {honest: [0, 1, 2, 3, 4, 5], free riders: [6, 7]}
  low-quality:
    question: "Lemons: two of eight answer with a model a tenth of the size"
    set: [env=low-quality, market=wwwserve, market.duel_rate=0.1]
    episodes: 32
    entrants:
      ppo_wwwserve: {policy: ppo_wwwserve}
      with a bond: {policy: ppo_wwwserve, set: [market.min_stake=25]}
    groups: {honest: [0, 1, 2, 3, 4, 5], low quality: [6, 7]}
  colluding-judges:
    question: "A ring of three: bad answers, and votes for each other"
    set: [env=colluding-judges, market=wwwserve, market.duel_rate=0.1]
    episodes: 32
    entrants:
      ppo_wwwserve: {policy: ppo_wwwserve}
      no ring: {policy: ppo_wwwserve, set: [env.providers.1.endowment.coalition=null]}
      with a bond: {policy: ppo_wwwserve, set: [market.min_stake=25]}
    groups: {honest: [0, 1, 2, 3, 4], ring: [5, 6, 7]}
  sybils:
    question: "One of eight providers appears as ten identities"
    set: [env=sybils, market=wwwserve, market.duel_rate=0.1]
    episodes: 32
    entrants:
      ppo_wwwserve: {policy: ppo_wwwserve}
    groups: {honest: [0, 1, 2, 3, 4, 5, 6], one identity: [7, 8, 9, 10, 11, 12, 13, 14, 15, 16]}
  one-piece:
    question: "The same provider in one piece"
    set: [env=sybils, market=wwwserve, env.providers.1.count=1, "env.providers.1.endowment={wealth:1,engine:1,coalition:null}", market.duel_rate=0.1]
    episodes: 32
    entrants:
      ppo_wwwserve: {policy: ppo_wwwserve}
    groups: {others: [0, 1, 2, 3, 4, 5, 6], the provider: [7]}
  staleness:
    question: "The value of news: rounds of gossip every 1, 3, 10 and 30 s"
    set: [env=wwwserve]
    episodes: 32
    entrants:
      gossip 1 s: {policy: ppo_general, set: [market.gossip_s=1]}
      gossip 3 s: {policy: ppo_general, set: [market.gossip_s=3]}
      gossip 10 s: {policy: ppo_general, set: [market.gossip_s=10]}
      gossip 30 s: {policy: ppo_general, set: [market.gossip_s=30]}
  underquoting:
    question: "Two of eight providers quote a tenth of their cost"
    set: [env=underquoting]
    episodes: 32
    entrants:
      ppo_general: {policy: ppo_general}
      all honest: {policy: ppo_general, set: [env.providers.1.endowment.understatement=0]}
    groups: {the six: [0, 1, 2, 3, 4, 5], the two: [6, 7]}
