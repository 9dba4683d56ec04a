# Does learning pay? The learned policy beside the strongest simple opponents, on episodes that neither training nor tuning has used
name: learning
report: metrics
tasks:
  default:
    question: "The market with quotes: 3 to 16 selfish providers, two service tiers"
    set: [env=wwwserve]
    episodes: 256
    policies: [ppo_general, specialist, "constant:4-2-2", random, paper, local_only, omniscient, round_robin, least_requests, power_of_two, tier_pools, ppo_wwwserve]
    entrants: {ppo_wwwserve without quotes: {policy: ppo_wwwserve, set: [market=wwwserve]}}
  constants:
    question: "Every constant policy: one level each of accept, forward and commit, for all providers and all of the episode"
    set: [env=wwwserve]
    episodes: 8  # of 125 policies; the best of them plays all episodes above
    policies: [ppo_general, "constant:*-*-*"]
  decisions:
    question: "Each decision held fixed at one level, the others left to the learned policy"
    set: [env=wwwserve]
    episodes: 64
    policies: [ppo_general, "ppo_general:4-x-x", "ppo_general:x-1-x", "ppo_general:x-2-x", "ppo_general:x-x-3", "ppo_general:x-x-4"]
  deviation:
    question: "One provider leaves the others' policy"
    set: [env=wwwserve, market=wwwserve]
    episodes: 128
    entrants:
      specialist among specialists: {policy: specialist}
      learned among specialists: {policy: specialist, overrides: {ppo_wwwserve: [0]}}
      learned among learned: {policy: ppo_wwwserve}
      specialist among learned: {policy: ppo_wwwserve, overrides: {specialist: [0]}}
      free rider among learned: {policy: ppo_wwwserve, overrides: {"constant:0-4-0": [0]}}
      best response among learned: {policy: ppo_wwwserve, overrides: {best_response: [0]}}
    groups: {the one: [0]}
  three-tiers:
    question: "Three service tiers at once"
    set: [env=three-tiers]
    episodes: 64
    policies: [ppo_general, specialist, "constant:4-2-4", random, paper, local_only, omniscient, round_robin, least_requests, power_of_two, tier_pools]
  crowd:
    question: "64 providers on hardware that no training has met"
    set: [env=crowd]
    episodes: 12
    policies: [ppo_general, specialist, "constant:4-2-4", random, paper, local_only, omniscient, round_robin, least_requests, power_of_two, tier_pools]
  trace-azure:
    question: "Recorded chats of a production service"
    set: [env=trace-azure]
    episodes: 64
    policies: [ppo_general, specialist, "constant:4-2-4", random, paper, local_only, omniscient, round_robin, least_requests, power_of_two]
  trace-servegen:
    question: "Recorded reasoning requests of eight customers"
    set: [env=trace-servegen]
    episodes: 32
    policies: [ppo_general, specialist, "constant:4-2-4", random, paper, local_only, omniscient, round_robin, least_requests, power_of_two]
  conversations:
    question: "Chats about long documents"
    set: [env=conversations]
    episodes: 32
    policies: [ppo_general, specialist, "constant:4-2-4", random, paper, local_only, omniscient, round_robin, least_requests, power_of_two, cache_aware, sticky]
  coding-agents:
    question: "Coding agents"
    set: [env=coding-agents]
    episodes: 32
    policies: [ppo_general, specialist, "constant:4-2-4", random, paper, local_only, omniscient, round_robin, least_requests, power_of_two, cache_aware, sticky]
