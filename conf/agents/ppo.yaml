# Stable-Baselines3 PPO: one policy, shared by all providers
# ${elastic:A,B} is A in an elastic market, and B in others
# ${goal:...} selects a value: selfish in an elastic market, cooperative there with a peer_weight above 0, and legacy in other markets
# ${among_rivals:A,B} is A where selfish ppo or maskable_ppo learns from scratch in one scenario of the open market, and B otherwise:
# beside warm_start, mixture, a preset, recorded demand, paying users, a fleet or independent learners
name: ppo
independent: false           # true: each provider has its own actor, critic and optimiser, and learns only from its own steps
warm_start: null             # policy to start from: a folder, or its name in policies_trained; null = untrained
imitation:                   # without warm_start, begin as a clone; null = untrained
  enabled: null              # null = in a market with quotes that is not elastic
  teachers: [specialist]     # each scenario is demonstrated by the one that earns most in it
  episodes: 1                # of each network
  epochs: 20                 # passes over the demonstrations
  noise: 0.15                # share of random levels, in them and in the clone, which still has to explore
  masked: false              # true: the clone learns only the choice among allowed levels, and gets no noise
networks: ${elastic:64,32}  # markets simulated side by side
league: ${among_rivals:{},null}  # opponents, with the keys of league.yaml; null = self-play. Keys that you leave out have these values:
                             # networks 0.8, opponent_fraction 0.6, snapshots 0, and a pool of tuned_pricing_rule five times and cartel once
node_limits: ${node_limits:}  # never, half or always: markets with the limits of a node that serves the policy as trained. Unless never,
                             # the quote is searched under them. By default half among rivals, if env.limits has no target
copies: null                 # networks that meet the same users: what one gains above the others is its own doing; null = 4, or fewer where 4 does not divide networks
steps: ${goal:{selfish:${among_rivals:11_000_000,3_000_000}, cooperative:7_000_000, legacy:2_000_000}}  # agent-steps in total (networks x providers x decisions), those of absent providers and of opponents included
decision_interval_s: 20      # s between decisions in training: a decision takes effect over minutes, and at 5 s its signal is lost in noise;
                             # the evaluation uses the scenario's interval. null = train with that interval, too
most_losses: 0               # market.most_losses while learning without quotes: 0 is faster, and learns as well; null = the market's
rollout: 16                  # decisions of each provider between updates
minibatch: ${elastic:3072,2048}  # least rows of a gradient step, of which those of absent providers are left out  differs: SB3's 64 drowns in noise
epochs: ${elastic:2,3}  # passes over a rollout     differs: SB3 takes 10
learning_rate: ${elastic:0.004,0.003}  # of Adam, at the start; high, for minibatches are large
whiten: true                 # take gradient steps as if the inputs of each layer were uncorrelated and of equal spread
peer_weight: 0               # weight of each peer's advantage beside a provider's own: 0 = selfish, 0.6 learns to cooperate, 1 = the welfare of all
balance: ${goal:{selfish:false, cooperative:true, legacy:false}}  # divide advantages by their spread in each episode, so that overloads don't drown all else
balance_scenarios: false     # the same for each scenario of a mixture, within which overloads keep their weight
schedule: linear             # learning rate over the run: constant, or linear to 0
reward_scale: 0.02           # rewards are learned times this, so that returns are of order 1; logged rewards are unscaled
gamma: ${goal:{selfish:0.965, cooperative:0.94, legacy:0.94}}  # discount per decision of 20 s: it looks 6 to 10 minutes ahead, past a request's deadline
gae_lambda: ${goal:{selfish:0.88, cooperative:0.5, legacy:0.8}}  # source: Schulman et al. 2016 (arXiv 1506.02438) for what it is
clip: 0.2                    # source: Schulman et al. 2017 (arXiv 1707.06347) for what it is
target_kl: null              # an update ends early once its KL divergence exceeds 1.5 times this; null = never
ent_coef: ${goal:{selfish:${among_rivals:0.001,0.003}, cooperative:0.002, legacy:0.001}}  # weight of the entropy bonus: without one the policy collapses to a constant
vf_coef: 0.5                 # weight of the value loss  source: as clip
max_grad_norm: 0.5           # norm that gradients are cut to
hidden: [64, 64]             # units of each hidden layer, for policy and value each; [] = those of warm_start, or none
activation: tanh             # after each hidden layer: tanh, relu, leaky_relu, elu, gelu or silu
torch_threads: 1             # more threads are slower on a busy machine
checkpoint_every: 1_000_000  # agent-steps between checkpoints
heads: ${learned_heads:}     # those that learn, such as [price]; null = all that fixed_levels does not name. By default null,
                             # but without price if providers that trade cooperate, since they would learn a cartel
fixed_levels: null           # of the other heads, such as {forward: 0}; null = accept 4, forward 1, commit 4 and the middle price
entries: null                # names of the observed entries, such as [markup, peers_markup]; null = all
observation: null            # my_module:view, what the network sees of an observation; docs/training_reference.md
policy_class: null           # my_module:MyPolicy, a subclass of the algorithm's policy; null = its MlpPolicy
time_limit_s: null           # stop PPO after this many seconds, and size the quote search by its steps; null = no limit
