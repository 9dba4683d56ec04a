# `python train.py` from five seeds; workers=1 would give each training all cores
name: speed
report: speed
seeds: 5
learners:
  default: [agents=ppo]
policies: []
tasks:
  wwwserve:
    question: How soon is a learner above the best rule?
    set: [env=wwwserve, market=quotes]
    episodes: 64
