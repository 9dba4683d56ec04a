# python train.py GROUP=OPTION KEY=VALUE ...
defaults:
  - env: wwwserve
  - market: open
  - agents: ppo
  - tracking: wandb
  - _self_
  - preset: null  # a whole training by name, such as node
  - override hydra/job_logging: none  # no train.log beside the results; what matters is printed and tracked
  - override hydra/hydra_logging: none

by_kind:                    # one row fills eval_seeds and curve_seeds, by the kind of demand; conf/agents/ppo.yaml has the learner's table
  generated: {eval_seeds: 64, curve_seeds: 16}
  recorded:  {eval_seeds: 8,  curve_seeds: 2}  # its episodes last a day

seed: 0                     # of networks, weights and exploration; the same seed gives the same run
name: null                  # of the run and the policy; null = AGENTS_ENV, such as ppo_tiny
resume: null                # checkpoint or run folder to continue from; auto = start a run, or continue the one that this command started
output: null                # folder that gets a copy of the exported policy; output=policies_trained ships what was learned
eval_seeds: null            # episodes of the evaluation, the same for the trained policy and every baseline; published results have more
eval_first_seed: 4_000_000  # seed of those episodes, which training must not use
table_episodes: 0           # of those, episodes to write as steps.csv and requests.csv, and to log to W&B
curve_seeds: null           # fixed episodes of the learning curve; 0 = no curve. The default is at most eval_seeds
sweep_metric: null          # metric that tune and sweepers optimise; null = welfare where GPUs cost money, else slo_attainment
mixture: []                 # further scenarios to train on beside env, by name or file; with agents=ppo, maskable_ppo or recurrent_ppo
drawn_markets: null         # train on markets drawn under recorded days instead of env; preset=node sets it
finetune: null              # adapt a provider to env, and advise whether to serve it; preset=finetune sets it
quote_search:               # in a market with quotes, evolution strategies then learn the quote function
  share: null               # their agent-steps over those of the learner; 0 = keep the quote function. null = 1 where ppo, maskable_ppo or exported
                            # trades in the open market, but at most 6,050,000 agent-steps among rivals; else 0 in an elastic market
                            # or with independent learners, and 0.5 in others
  pairs: 12                 # of episodes in a generation
  sigma: 0.3                # of the perturbations
  learning_rate: 0.3        # at the start; it falls to 0
  start: null               # policy whose quote function the training begins with; null = that of agents.warm_start
  mixture: null             # scenarios that take turns with env; null = those above

hydra:
  output_subdir: null  # the run writes .hydra itself, once it has locked its folder
  job:
    chdir: false
  run:
    dir: ${wwwserve.new_folder:runs/${env.name}/${agents.name},_s${seed}}  # named by the time
  sweep:
    dir: ${wwwserve.new_folder:runs/sweeps}
    subdir: ${hydra.job.num}_${wwwserve.folder_name:${hydra.job.override_dirname}}  # named by what differs between the runs
