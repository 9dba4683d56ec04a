# Selfish providers learn in env=trust under duels of growing strength: do they stay honest, and at what cost?
# python -m benchmarks.mechanisms trust also reports their effort
name: trust
report: learners
seeds: 3
learners:
  ppo: [agents=ppo, agents.steps=1_000_000]
policies: []
tasks:  # the first is what the others are compared with; with slash_per_mille=0 a lost duel costs the bond, min_stake, exactly
  no-duels:
    question: no duels
    set: [env=trust, market=wwwserve]
    episodes: 48
  bond-20-share-1:
    question: 1 % duelled, bond of 20
    set: [env=trust, market=wwwserve, market.duel_rate=0.01, market.min_stake=20, market.slash_per_mille=0]
    episodes: 48
  bond-20-share-2:
    question: 2 % duelled, bond of 20
    set: [env=trust, market=wwwserve, market.duel_rate=0.02, market.min_stake=20, market.slash_per_mille=0]
    episodes: 48
  bond-20-share-5:
    question: 5 % duelled, bond of 20
    set: [env=trust, market=wwwserve, market.duel_rate=0.05, market.min_stake=20, market.slash_per_mille=0]
    episodes: 48
  bond-20-share-10:
    question: 10 % duelled, bond of 20
    set: [env=trust, market=wwwserve, market.duel_rate=0.1, market.min_stake=20, market.slash_per_mille=0]
    episodes: 48
  bond-100-share-1:
    question: 1 % duelled, bond of 100
    set: [env=trust, market=wwwserve, market.duel_rate=0.01, market.min_stake=100, market.slash_per_mille=0]
    episodes: 48
  bond-100-share-2:
    question: 2 % duelled, bond of 100
    set: [env=trust, market=wwwserve, market.duel_rate=0.02, market.min_stake=100, market.slash_per_mille=0]
    episodes: 48
  bond-100-share-5:
    question: 5 % duelled, bond of 100
    set: [env=trust, market=wwwserve, market.duel_rate=0.05, market.min_stake=100, market.slash_per_mille=0]
    episodes: 48
  bond-100-share-10:
    question: 10 % duelled, bond of 100
    set: [env=trust, market=wwwserve, market.duel_rate=0.1, market.min_stake=100, market.slash_per_mille=0]
    episodes: 48
  paper:
    question: the paper's experiment (20 % duelled, 4 at stake)
    set: [env=trust, market=paper_duels]
    episodes: 48
  released-code:
    question: the paper's code (all duelled, 4 at stake)
    set: [env=trust, market=paper_duels, market.duel_rate=1, env.max_duels=16384]
    episodes: 48
  no-duels-from-honest:
    question: from an honest policy, no duels
    set: [env=trust, market=wwwserve]
    train: [env=trust, market=wwwserve, agents.warm_start=ppo_wwwserve]
    episodes: 48
  bond-100-share-2-from-honest:
    question: from an honest policy, 2 % duelled, bond of 100
    set: [env=trust, market=wwwserve, market.duel_rate=0.02, market.min_stake=100, market.slash_per_mille=0]
    train: [env=trust, market=wwwserve, market.duel_rate=0.02, market.min_stake=100, market.slash_per_mille=0, agents.warm_start=ppo_wwwserve]
    episodes: 48
  paper-from-honest:
    question: from an honest policy, the paper's experiment
    set: [env=trust, market=paper_duels]
    train: [env=trust, market=paper_duels, agents.warm_start=ppo_wwwserve]
    episodes: 48
  no-duels-from-honest-long:
    question: from an honest policy, 3 million steps, no duels
    set: [env=trust, market=wwwserve]
    train: [env=trust, market=wwwserve, agents.warm_start=ppo_wwwserve, agents.steps=3_000_000]
    episodes: 48
  bond-100-share-2-from-honest-long:
    question: from an honest policy, 3 million steps, 2 % duelled, bond of 100
    set: [env=trust, market=wwwserve, market.duel_rate=0.02, market.min_stake=100, market.slash_per_mille=0]
    train: [env=trust, market=wwwserve, market.duel_rate=0.02, market.min_stake=100, market.slash_per_mille=0, agents.warm_start=ppo_wwwserve, agents.steps=3_000_000]
    episodes: 48
  paper-from-honest-long:
    question: from an honest policy, 3 million steps, the paper's experiment
    set: [env=trust, market=paper_duels]
    train: [env=trust, market=paper_duels, agents.warm_start=ppo_wwwserve, agents.steps=3_000_000]
    episodes: 48
