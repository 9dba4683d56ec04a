# Prepares the export of any trainer for a node, and leaves its network as it is: agents=exported agents.policy=FOLDER
name: exported
by_kind:                 # one row fills steps; ppo.yaml explains the kinds
  selfish:   {steps: 3_000_000}
  inelastic: {steps: 2_000_000}
policy: null             # folder that wwwserve.export has written, or its name in policies_trained
steps: null              # budget in agent-steps: the quote search plays quote_search.share of it, and the input ranges a quarter
decision_interval_s: null  # s between decisions in those two stages; null = as in the network's training. The evaluation uses the scenario's interval
