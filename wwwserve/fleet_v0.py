"""`wwwserve/fleet-v0` as a module: one operator's fleet; docs/environment.md lists the arguments."""

from functools import partial

from wwwserve.envs import env as _env
from wwwserve.games import FLEET

parallel_env = partial(_env.parallel_env, **FLEET.env_arguments)
raw_env = partial(_env.raw_env, **FLEET.env_arguments)
env = partial(_env.env, **FLEET.env_arguments)
