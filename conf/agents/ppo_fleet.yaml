# MaskablePPO for a node with a target for attainment: python train.py env=fleets agents=ppo_fleet
# The masks leave only the choice whether an engine runs, and none where the node's floor or limits decide
defaults:
  - maskable_ppo
  - _self_

name: ppo_fleet
imitation: {enabled: true, teachers: [target_rule], episodes: 1, epochs: 8, noise: 0.2}
observation: wwwserve.agents.training.fleet_view:view
decision_interval_s: 120  # a random switch that is undone after 20 s shows only its cost, and the policy soon stops exploring
networks: 384
steps: 32_000_000         # five in six are those of absent engines
rollout: 20
minibatch: 24_576
epochs: 3
learning_rate: 0.002
peer_weight: 1            # one owner
balance: false            # it would mute the rare overloads, which are all that an operator fears
reward_scale: 0.02
gamma: 0.92               # 25 minutes: a start and a deadline may each take 10
gae_lambda: 0.8
ent_coef: 0.025
checkpoint_every: 2_000_000
