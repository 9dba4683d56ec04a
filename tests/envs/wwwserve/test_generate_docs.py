"""The page of the environment is what the tables say."""

import inspect

from wwwserve.envs import env, generate_docs


def test_the_docstring_has_the_table_of_actions_as_it_is() -> None:
    assert generate_docs.action_table() in (env.__doc__ or "")


def test_every_argument_is_told() -> None:
    arguments = [name for name in inspect.signature(env.MarketParallelEnv).parameters if name != "self"]
    assert [name for name in arguments if f"\n`{name}`: " not in (env.__doc__ or "")] == []
