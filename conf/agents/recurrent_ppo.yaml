# sb3-contrib RecurrentPPO: as ppo, with an LSTM in front of the hidden layers, so that a provider remembers what it has seen
defaults:
  - ppo
  - _self_

name: recurrent_ppo
lstm_size: 64  # units of the LSTM, for policy and value each; gradients flow back through one rollout
hidden: [64]   # units of each layer behind it
imitation: null  # a recurrent network starts untrained
