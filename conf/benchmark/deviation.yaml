# What one provider gains by retraining for its own reward, while the others keep playing the shipped policy
name: deviation
report: elastic
seeds: 2
learners:
  best_response:
    - agents=league
    - agents.warm_start=ppo_elastic
    - agents.hidden=[96,64]
    - agents.peer_weight=0
    - agents.balance=true
    - agents.gamma=0.94
    - agents.gae_lambda=0.5
    - agents.ent_coef=0.002
    - agents.steps=600_000
    - agents.warmup=60_000
    - agents.learning_rate=0.001
    - agents.league={networks:1,opponent_fraction:0.875,self_play_prob:0,pool:[ppo_elastic]}
policies: []
tasks:
  deviation:
    question: What does one provider earn by retraining selfishly, while all others play `ppo_elastic`?
    set: [env=wwwserve, market=elastic]
    others: ppo_elastic
    episodes: 128
