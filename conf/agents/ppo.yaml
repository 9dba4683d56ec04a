# Stable-Baselines3 PPO: one policy, shared by all providers
name: ppo

# The defaults that depend on the kind of training. One row fills the keys below that are null, or auto where null is a value.
#   among_rivals  selfish ppo or maskable_ppo learns from scratch in one scenario of the open market: without warm_start, mixture,
#                 a preset, recorded demand, paying users, a fleet, a team_share or independent learners
#   selfish       any other training with a peer_weight of 0 in an elastic market
#   cooperative   a peer_weight above 0 in an elastic market
#   inelastic     a market whose GPUs always run
by_kind:
  among_rivals: {steps: 11_000_000, networks: 64, minibatch: 3072, epochs: 2, learning_rate: 0.004, gamma: 0.965, gae_lambda: 0.88, ent_coef: 0.001, balance: false, league: {},   node_limits: half}
  selfish:      {steps:  3_000_000, networks: 64, minibatch: 3072, epochs: 2, learning_rate: 0.004, gamma: 0.965, gae_lambda: 0.88, ent_coef: 0.003, balance: false, league: null, node_limits: never}
  cooperative:  {steps:  7_000_000, networks: 64, minibatch: 3072, epochs: 2, learning_rate: 0.004, gamma: 0.94,  gae_lambda: 0.5,  ent_coef: 0.002, balance: true,  league: null, node_limits: never}
  inelastic:    {steps:  2_000_000, networks: 32, minibatch: 2048, epochs: 3, learning_rate: 0.003, gamma: 0.94,  gae_lambda: 0.8,  ent_coef: 0.001, balance: false, league: null, node_limits: never}

independent: false           # true: each provider has its own actor, critic and optimiser, and learns only from its own steps
warm_start: null             # policy to start from: a folder, or its name in policies_trained; null = untrained
imitation:                   # without warm_start, begin as a clone; null = untrained
  enabled: null              # null = in a market with quotes that is not elastic
  teachers: [specialist]     # each scenario is demonstrated by the one that earns most in it
  episodes: 1                # of each network
  epochs: 20                 # passes over the demonstrations
  noise: 0.15                # share of random levels, in them and in the clone, which still has to explore
  masked: false              # true: the clone learns only the choice among allowed levels, and gets no noise
networks: null               # markets simulated side by side
league: auto                 # opponents, with the keys of league.yaml; null = self-play. Keys that you leave out have these values:
                             # networks 0.8, opponent_fraction 0.6, snapshots 0, and a pool of tuned_pricing_rule five times and cartel once,
                             # without weights
node_limits: null            # never, half or always: markets with the limits of a node that serves the policy as trained. Unless never,
                             # the quote is searched under them. Its default is never if env.limits has a target or as_trained, or if networks cannot be halved
copies: null                 # networks that meet the same users: what one gains above the others is its own doing; null = 4, or fewer where 4 does not divide networks
steps: null                  # agent-steps in total (networks x providers x decisions), those of absent providers and of opponents included
decision_interval_s: 20      # s between decisions in training: a decision takes effect over minutes, and at 5 s its signal is lost in noise;
                             # the evaluation uses the scenario's interval. null = train with that interval, too
most_losses: 0               # market.most_losses while learning without quotes: 0 is faster, and learns as well; null = the market's
rollout: 16                  # decisions of each provider between updates
minibatch: null              # least rows of a gradient step, of which those of absent providers are left out  differs: SB3's 64 drowns in noise
epochs: null                 # passes over a rollout     differs: SB3 takes 10
learning_rate: null          # of Adam, at the start; high, for minibatches are large
whiten: true                 # take gradient steps as if the inputs of each layer were uncorrelated and of equal spread
peer_weight: 0               # weight of each peer's advantage beside a provider's own: 0 = selfish, 0.6 learns to cooperate, 1 = the welfare of all
balance: null                # divide advantages by their spread in each episode, so that overloads don't drown all else
balance_scenarios: false     # the same for each scenario of a mixture, within which overloads keep their weight
schedule: linear             # learning rate over the run: constant, or linear to 0
reward_scale: 0.02           # rewards are learned times this, so that returns are of order 1; logged rewards are unscaled
gamma: null                  # discount per decision of 20 s: it looks 6 to 10 minutes ahead, past a request's deadline
gae_lambda: null             # source: Schulman et al. 2016 (arXiv 1506.02438) for what it is
clip: 0.2                    # source: Schulman et al. 2017 (arXiv 1707.06347) for what it is
target_kl: null              # an update ends early once its KL divergence exceeds 1.5 times this; null = never
ent_coef: null               # weight of the entropy bonus: without one the policy collapses to a constant
vf_coef: 0.5                 # weight of the value loss  source: as clip
max_grad_norm: 0.5           # norm that gradients are cut to
hidden: [64, 64]             # units of each hidden layer, for policy and value each; [] = those of warm_start, or none
activation: tanh             # after each hidden layer: tanh, relu, leaky_relu, elu, gelu or silu
torch_threads: 1             # more threads are slower on a busy machine
checkpoint_every: 1_000_000  # agent-steps between checkpoints
heads: auto                  # those that learn, such as [price]; null = all that fixed_levels does not name. auto = null,
                             # but without price if providers that trade cooperate, since they would learn a cartel
fixed_levels: null           # of the other heads, such as {forward: 0}; null = accept 4, forward 1, commit 4 and the middle price
entries: null                # names of the observed entries, such as [markup, peers_markup]; null = all
observation: null            # my_module:view, what the network sees of an observation; docs/training.md
policy_class: null           # my_module:MyPolicy, a subclass of the algorithm's policy; null = its MlpPolicy
time_limit_s: null           # stop PPO after this many seconds, and size the quote search by its steps; null = no limit
