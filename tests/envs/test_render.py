"""Pictures and tables of the market."""

import copy
import re
import sys

import gymnasium
import numpy as np
import pytest
import rich
from rich.console import Console

import wwwserve
from tests.envs.play import Players, make
from wwwserve.agents.evaluation.metrics import met_objectives
from wwwserve.envs.env import parallel_env
from wwwserve.envs.render import Renderer, Snapshot, text
from wwwserve.envs.render.image import BAD, GOOD, PAPER, draw


def played(name: str, steps: int) -> Renderer:
    batch = make(name, networks=2, seed=3, autoreset=False)
    renderer, players = Renderer(batch, "ansi"), Players(2)
    for _ in range(steps):
        batch.step(players.act(batch.masks))
        renderer.note()
    return renderer


def test_a_scene_is_the_truth_of_the_first_network() -> None:
    renderer = played("wwwserve", 60)
    scene, batch = renderer.scene(), renderer.batch
    assert scene.now_s == 300.0 and scene.horizon_s == 1200.0 and scene.title == "wwwserve"
    assert (scene.credits["wealth"] == batch.accounts()["wealth"][0]).all()
    assert scene.flows.sum() > 0 and not scene.flows.diagonal().any()
    assert scene.running.sum() + scene.waiting.sum() > 0 and (scene.load <= 1).all()
    due = scene.attainment[~np.isnan(scene.attainment)]
    assert ((due >= 0) & (due <= 1)).all() and due.min() <= scene.market_attainment <= due.max()


def test_flows_count_requests_at_peers() -> None:
    scene = played("wwwserve", 60).scene()
    assert (scene.flows.sum(axis=1) <= scene.delegated_out).all() and (scene.flows.sum(axis=0) <= scene.delegated_in).all()


def test_an_episode_that_starts_anew_is_shown_from_its_start() -> None:
    batch = make("tiny", networks=1, seed=3)
    renderer, players = Renderer(batch, "ansi"), Players(1)
    for _ in range(60):
        batch.step(players.act(batch.masks))
        renderer.note()
    scene = renderer.scene()
    assert scene.now_s == 0.0 and np.isnan(scene.attainment).all() and np.isnan(scene.market_attainment)


def test_the_text_has_a_row_a_provider_and_fits_a_terminal() -> None:
    words = text(played("wwwserve", 30).scene())
    assert all(f"provider_{p}  " in words for p in range(16)) and "wwwserve: 150 of 1200 s" in words
    assert max(len(line) for line in words.splitlines()) <= 80 and "\x1b" not in words and "\u2026" not in words
    assert text(played("join", 1).scene()).count("offline") == 3


def colour_at(picture: np.ndarray, x: int, y: int) -> tuple[int, ...]:
    return tuple(picture[y, x].tolist())


def scene_of(attainment: list[float], **changes: object) -> Snapshot:
    scene = played("paper-2", 1).scene()
    return scene._replace(attainment=np.array(attainment), load=np.full(4, 0.5, np.float32), **changes)


def test_colour_is_attainment_and_size_is_load() -> None:
    picture = draw(scene_of([0.0, 1.0, 1.0, 1.0]))
    above, right = (300, 352 - 205 + 18), (300 + 205 + 18, 352)
    assert colour_at(picture, *above) == BAD and colour_at(picture, *right) == GOOD
    small = draw(scene_of([0.0, 1.0, 1.0, 1.0])._replace(load=np.zeros(4, np.float32), credits=no_stake()))
    assert colour_at(small, *above) == PAPER


def no_stake() -> dict[str, np.ndarray]:
    return played("paper-2", 1).scene().credits | {"stake": np.zeros(4)}


def test_an_arrow_is_drawn_for_a_flow_only() -> None:
    quiet = scene_of([1.0] * 4, flows=np.zeros((4, 4), int))
    busy = scene_of([1.0] * 4, flows=np.eye(4, k=1, dtype=int) * 9)
    changed = (draw(quiet) != draw(busy)).any(axis=2)
    assert 500 < changed.sum() < 20_000


@pytest.mark.parametrize("count", [1, 3, 60])
def test_markets_of_any_size_are_drawn(count: int) -> None:
    scene = played("paper-2", 1).scene()
    pick = np.arange(count) % 4
    scene = scene._replace(
        **{
            name: getattr(scene, name)[pick]
            for name in ("online", "load", "kv_usage", "running", "waiting", "delegated_in", "delegated_out", "attainment")
        },
        credits={name: values[pick] for name, values in scene.credits.items()},
        flows=np.zeros((count, count), int),
    )
    picture = draw(scene)
    assert picture.shape == (640, 960, 3) and picture.dtype == np.uint8 and picture.std() > 5
    assert len(text(scene).splitlines()) >= count


def test_the_picture_has_the_earnings_of_present_providers_only() -> None:
    batch = parallel_env(scenario="waves", market="open").batch
    batch.reset(19)
    renderer = Renderer(batch, "rgb_array")
    for _ in range(3):
        actions = np.full((batch.providers, 4), 4)
        batch.replace_masked(actions)
        batch.step(actions)
        renderer.note()
    scene, earnings = renderer.scene(), renderer.earnings()
    assert len(earnings.profit) == batch.present()[0] < batch.providers
    assert earnings.profit.sum() == pytest.approx(-400 * earnings.dollars_per_hour.sum() / 60), "trade cancels"
    assert earnings.reward.sum() > earnings.profit.sum() and (earnings.markup > 2).all()
    scene.online[-1] = True
    assert np.array_equal(draw(scene, earnings), renderer.render())


def test_the_terminal_shows_the_table_and_is_left_in_order(capsys: pytest.CaptureFixture[str]) -> None:
    renderer = Renderer(make("tiny"), "human")
    assert renderer.render() is None
    renderer.note()
    renderer.render()
    assert copy.deepcopy(renderer)._live is None, "a copy does not draw into the same terminal"
    renderer.close()
    renderer.close()
    assert "provider_2" in capsys.readouterr().out


def times_shown(capsys: pytest.CaptureFixture[str]) -> list[int]:
    return [int(time_s) for time_s in re.findall(r"tiny: (\d+) of", capsys.readouterr().out)]


@pytest.mark.parametrize("calls_render", [False, True])
@pytest.mark.parametrize("interface", ["parallel", "aec", "provider", "vector", "sb3"])
def test_human_mode_shows_each_step_once(interface: str, calls_render: bool, capsys: pytest.CaptureFixture[str]) -> None:
    levels = np.array([4, 2, 4])
    arguments = {"scenario": "tiny", "market": "wwwserve", "render_mode": "human"}
    env, actions = {
        "parallel": lambda: (parallel_env(**arguments), [{f"provider_{p}": levels for p in range(3)}]),
        "aec": lambda: (wwwserve.env(**arguments), [levels] * 3),
        "provider": lambda: (gymnasium.make("wwwserve/provider-v0", **arguments), [levels]),
        "vector": lambda: (wwwserve.MarketVectorEnv(make("tiny"), render_mode="human"), [np.tile(levels, (3, 1))]),
        "sb3": lambda: (wwwserve.MarketVecEnv(make("tiny"), render_mode="human"), [np.tile(levels, (3, 1))]),
    }[interface]()
    env.reset()
    assert times_shown(capsys) == ([] if interface in {"parallel", "aec"} else [0])  # as in PettingZoo and Gymnasium
    for step in (1, 2):
        for action in actions:
            env.step(action)
        if calls_render:
            env.render()
        assert times_shown(capsys) == [step * wwwserve.scenario("tiny").decision_interval_s]
    env.close()


def test_a_subclass_with_its_own_render_shows_nothing_else(capsys: pytest.CaptureFixture[str]) -> None:
    class OwnPicture(wwwserve.MarketParallelEnv):
        def render(self) -> None:
            print("own picture")

    env = OwnPicture("tiny", market="wwwserve", render_mode="human")
    env.reset()
    env.step(dict.fromkeys(env.agents, np.array([4, 2, 4])))
    env.render()
    assert capsys.readouterr().out == "own picture\n"


def test_two_markets_share_a_terminal_and_restore_it_without_close(monkeypatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(rich, "_console", Console(force_terminal=True))
    stdout = sys.stdout
    renderers = [Renderer(make(name), "human") for name in ("tiny", "wwwserve")]
    assert [renderer.render() for renderer in renderers] == [None, None]
    renderers.clear()
    shown = capsys.readouterr().out
    assert "tiny: 0 of" in shown and "wwwserve: 0 of" in shown
    assert sys.stdout is stdout and shown.count("\x1b[?25l") == shown.count("\x1b[?25h") == 1  # hides and shows the cursor


def test_an_unknown_mode_is_refused() -> None:
    with pytest.raises(ValueError, match="render_mode must be one of ansi, human, rgb_array or None, got 'depth'"):
        Renderer(make("tiny"), "depth")


def test_attainment_counts_paying_users_who_did_not_leave() -> None:
    env = parallel_env(scenario="buyers", market="open", render_mode="ansi", overrides={"env.buyers.share": 1.0})
    env.reset(seed=0)
    for _ in range(10):
        actions = np.full((env.batch.providers, 4), 2)
        env.batch.replace_masked(actions)
        env.batch.step(actions)
    rows = env.batch.outcomes()
    ended = rows[(rows["executor"] >= 0) & (rows["status"] > 0)]
    assert Renderer(env.batch, "ansi").scene().market_attainment == pytest.approx(met_objectives(ended).mean(), abs=0.05)
