"""Which observed entries differ between nodes and the simulator."""

import numpy as np

from live_bridge.tools.compare import behaviour_plot
from live_bridge.tools.compare.behaviour import INDEX, Observations, differences


def observations(noise, seed=0):
    """Ten replays and a live run from the same distribution."""
    runs = np.random.default_rng(seed).normal(0.5, noise, (11, 1, 1, len(INDEX))) + np.zeros((4, 2, 1))
    return Observations(np.arange(4.0), runs[1:], [runs[0]])


def test_noise_alone_flags_nothing_in_almost_all_runs():
    assert sum(bool(differences([observations(0.2, seed)])) for seed in range(200)) <= 4


def test_entries_are_ranked_by_their_difference_over_their_noise():
    episode = observations(0.0)
    episode.simulated[::2, ..., INDEX["markup"]] -= 0.3
    for name, shift in {"markup": 0.4, "pace": 0.1, "capacity": -0.2, "queue": 0.01}.items():
        episode.live[0][..., INDEX[name]] += shift
    assert [one.entry for one in differences([episode])] == ["capacity", "pace"]


def test_what_a_node_did_not_report_is_left_out_of_both_means():
    episode = observations(0.0)
    episode.simulated[:, 0] = 1.0
    episode.live[0][0] = episode.live[0][..., -1] = np.nan
    episode.live[0][..., INDEX["pace"]] += 0.25
    assert [(one.entry, one.simulated, one.live) for one in differences([episode])] == [("pace", 0.5, 0.75)]


def test_the_figure_shows_entries_in_their_units():
    figure = behaviour_plot.draw({"policy": [observations(0.0)]})
    assert [axes.lines[-1].get_ydata()[0] for axes in figure.axes] == [4.0, 1.0, 0.5, 2.0]
