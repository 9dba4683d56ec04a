# What a provider is rewarded for: itself (0), the mean of all (1), and between
title: "Rewards from selfish to social, in the market with quotes"
train: [env=wwwserve, market=quotes]
evaluate: [env=wwwserve, market=quotes, env.reward.team_share=0]          # welfare in one unit, whatever was learned from
variants:
  social-0: [agents=ppo, env.reward.team_share=0]
  social-0.25: [agents=ppo, env.reward.team_share=0.25]
  social-0.5: [agents=ppo, env.reward.team_share=0.5]
  social-0.75: [agents=ppo, env.reward.team_share=0.75]
  social-1: [agents=ppo, env.reward.team_share=1]
  social-1-mappo: [agents=mappo, env.reward.team_share=1]  # a critic that sees all providers, for a reward that all share
