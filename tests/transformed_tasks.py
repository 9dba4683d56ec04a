"""Tasks for BenchMARL whose environments change observations or actions. BenchMARL pickles them, so they need a module."""

from torchrl.envs import Compose, Transform, TransformedEnv, VecNorm

from wwwserve import MarketTask


class Normalised(MarketTask):
    def get_env_transforms(self, env):
        return [Compose(Compose(VecNorm([("providers", "observation")])))]


class Counter(Transform):
    steps = 0

    def _call(self, data):
        self.steps += 1
        return data


class Counted(MarketTask):
    def get_env_transforms(self, env):
        return [Counter()]


class HalveActions(Transform):
    def _inv_call(self, data):
        return data.set(("providers", "action"), data["providers", "action"] // 2)


class HalvedInTraining(MarketTask):
    def get_env_fun(self, num_envs, *args, **kwargs):
        make = super().get_env_fun(num_envs, *args, **kwargs)
        return make if num_envs == 1 else lambda: TransformedEnv(make(), HalveActions())
