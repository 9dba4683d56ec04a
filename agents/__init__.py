"""Policies of providers: inference, training, evaluation.

policies     interface.py, loading.py, inference.py; registry.py: names and cards; rules.py: hand-written ones; export.py
training     run.py and stages.py do one run; ppo.py; mappo.py with league.py; loop.py, settings.py, tracking.py, tune.py
evaluation   evaluate.py, metrics.py, statistics.py, results.py, plots.py, suite.py; record_episode.py, for live nodes
"""

if __name__ == "agents":
    from wwwserve.former_names import FINDER

    FINDER.replace(__name__)
