# Part of ppo_provider's training: sessions of agents, at a tenfold range of GPU costs
defaults: [waves-agents]
name: markets-agents
wave: {level: [0.1, 1.1]}
reward: {gpu_cost: 50, gpu_cost_spread: 3.2}
