# The learners at their own settings, from scratch, at equal agent-steps
title: "Learners from scratch, in the market without quotes"
train: [env=wwwserve, market=wwwserve]
evaluate: [env=wwwserve, market=wwwserve]
variants:
  ppo: [agents=ppo]
  mappo: [agents=mappo]
  league: [agents=league]
