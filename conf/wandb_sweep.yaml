# wandb sweep conf/wandb_sweep.yaml, then wandb agent SWEEP: each run is a command of train.py. The space of conf/tune.yaml
# Under recorded demand, add env.recorded.split=train to the command (agents.eval_split=train for a reserve)
program: train.py
command: ["${env}", "${interpreter}", "${program}", "env=wwwserve", "agents=ppo", "tracking=wandb", "${args_no_hyphens}"]
method: bayes
metric: {name: eval/sweep_score, goal: maximize}  # the setting sweep_metric chooses it: welfare by default
parameters:
  eval_first_seed: {value: 2000000}  # episodes that the evaluation does not use, else the best would be the luckiest
  eval_seeds: {value: 100}
  agents.learning_rate: {distribution: log_uniform_values, min: 0.0001, max: 0.005}
  agents.ent_coef: {distribution: log_uniform_values, min: 0.0001, max: 0.02}
  agents.gamma: {distribution: uniform, min: 0.9, max: 0.997}
  agents.gae_lambda: {distribution: uniform, min: 0.6, max: 1.0}
  agents.clip: {distribution: uniform, min: 0.1, max: 0.3}
  agents.rollout: {values: [16, 32, 64]}
  agents.epochs: {values: [2, 4, 8]}
  agents.hidden: {values: ["[64,64]", "[128,128]"]}
