# MAPPO: PPO with action masks and a critic that sees all providers; the actor sees only its own provider's observation
name: mappo

by_kind:  # one row fills the keys below that are null; ppo.yaml explains the kinds
  selfish:     {steps: 7_000_000, networks: 64, minibatch: 3072, epochs: 2, learning_rate: 0.004, gamma: 0.965, gae_lambda: 0.88, ent_coef: 0.003, balance: false}
  cooperative: {steps: 7_000_000, networks: 64, minibatch: 3072, epochs: 2, learning_rate: 0.004, gamma: 0.94,  gae_lambda: 0.5,  ent_coef: 0.002, balance: true}
  inelastic:   {steps: 3_000_000, networks: 32, minibatch: 2048, epochs: 3, learning_rate: 0.003, gamma: 0.94,  gae_lambda: 0.8,  ent_coef: 0.001, balance: false}

warm_start: null             # policy to start from: a folder, or its name in policies_trained; null = untrained
networks: null               # markets simulated side by side
copies: null                 # networks that meet the same users: what one gains above the others is its own doing; null = 4, or fewer where 4 does not divide networks
steps: null                  # agent-steps in total (networks x providers x decisions)
decision_interval_s: 20      # s between decisions while learning, as agents=ppo; null = the scenario's
most_losses: 0               # market.most_losses while learning: as agents=ppo; null = the market's
rollout: 16                  # decisions of each provider between updates
minibatch: null              # least rows of a gradient step; a rollout is cut into equal parts of whole networks
epochs: null                 # passes over a rollout        as agents=ppo
learning_rate: null          # of the actor's Adam, at the start
critic_learning_rate: 0.003  # of the critic's Adam, at the start
whiten: true                 # take gradient steps as if the inputs of each layer were uncorrelated and of equal spread
peer_weight: 0               # weight of each peer's advantage beside a provider's own: 0 = selfish, 0.6 learns to cooperate, 1 = the welfare of all
balance: null                # divide advantages by their spread in each episode, so that overloads don't drown all else
schedule: linear             # learning rates over the run: constant, or linear to 0
warmup: 0                    # agent-steps at the start in which only the critic learns, for use with warm_start
gamma: null                  # discount per decision of 20 s: it looks 6 to 10 minutes ahead, past a request's deadline
gae_lambda: null             # source: Schulman et al. 2016 (arXiv 1506.02438) for what it is
clip: 0.2                    # of the probability ratio; source: Yu et al. 2022 (arXiv 2103.01955) for what it is
target_kl: null              # an update ends early once its KL divergence exceeds 1.5 times this; null = never
ent_coef: null               # weight of the entropy bonus  as agents=ppo
max_grad_norm: 0.5           # norm that the gradients of actor and critic are cut to, each on its own
hidden: [64, 64]             # units of each hidden layer of the actor
critic_hidden: [64, 64]      # units of the critic's layer a provider, and of the layers above what they are pooled to
league: null                 # opponents in the training: see agents=league
activation: tanh             # after each hidden layer: tanh, relu, leaky_relu, elu, gelu or silu
torch_threads: 1             # more threads are slower on a busy machine
checkpoint_every: 1_000_000  # agent-steps between checkpoints
heads: auto                  # those that learn, such as [price]; null = all that fixed_levels does not name. auto = null,
                             # but without price if providers that trade cooperate, since they would learn a cartel
fixed_levels: null           # of the other heads, such as {forward: 0}; null = accept 4, forward 1, commit 4 and the middle price
entries: null                # names of the observed entries, such as [markup, peers_markup]; null = all
observation: null            # my_module:view, what the network sees of an observation; docs/training.md
time_limit_s: null           # stop after this many seconds of learning; null = no limit
