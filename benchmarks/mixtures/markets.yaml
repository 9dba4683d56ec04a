# The default scenario with 2 to 12 providers and a tenfold range of GPU costs: the first part of ppo_provider's training
defaults: [waves]
name: markets
min_providers: 2
wave: {level: [0.15, 0.8], depth: [0.2, 1]}
reward: {gpu_cost: 380, gpu_cost_spread: 3.2}
