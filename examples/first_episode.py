"""A shipped policy runs four providers through 40 simulated minutes. One episode is too noisy to rank policies.

python examples/first_episode.py
"""

import os

import wwwserve

os.environ.setdefault("RULES", "python")  # one episode ends long before the simulator would have compiled

env = wwwserve.market_v4.parallel_env(providers=4)
episode = wwwserve.play("ppo_waves", env, seed=0)
print("minute  requests  missed  GPUs running")
attained = missed = 0
for step, actions in enumerate(episode, 1):
    observations, rewards, terminations, truncations, infos = env.step(actions)
    attained += sum(info["attained"] for info in infos.values())
    missed += sum(info["missed"] for info in infos.values())
    if step % 15 == 0:  # a step is 20 s
        gpus = " ".join("#" if info["dollars"] else "." for info in infos.values())
        print(f"{step // 3:6} {attained + missed:9.0f} {missed:7.0f}  {gpus}")
        attained = missed = 0

metrics = episode.metrics()
print(f"attainment {metrics['slo_attainment']:.1%}, at {metrics['gpu_cost']:.0%} of the cost of running every GPU")
