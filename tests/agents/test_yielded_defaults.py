"""In 0.12.0, derived defaults outlived `dataclasses.replace`. The same program continues the run that it has stored."""

import json
import pickle
from dataclasses import asdict, replace

import pytest
import yaml

from wwwserve import RunConfig, configure, terms, train
from wwwserve.agents.training.config.derived_defaults import with_dropped_search
from wwwserve.agents.training.stored.run_state import auto_folder, store_settings


@pytest.mark.parametrize("is_of_0_12", [True, False])
def test_only_a_run_of_0_12_is_continued_with_defaults_that_now_yield(is_of_0_12, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("wwwserve.agents.training.run.train_in", lambda run, folder, *_: (run, folder))
    configured = configure(RunConfig, ["agents.peer_weight=1", "resume=auto"])
    run = replace(configured, market=terms("elastic"))
    stored = asdict(configured) | {"market": asdict(run.market)}
    if is_of_0_12:
        del stored["env"]["size_estimator"]
    folder = auto_folder(stored)
    folder.mkdir(parents=True)
    (folder / "config.yaml").write_text(yaml.safe_dump(json.loads(json.dumps(stored))))

    for _ in range(2):
        continued, chosen = train(run)
        assert (chosen == folder) == is_of_0_12
        expected = (1.0, ("accept", "forward", "commit")) if is_of_0_12 else (0.0, None)
        assert (continued.quote_search.share, continued.agents.heads) == expected
        (chosen / "config.yaml").write_text(yaml.safe_dump(json.loads(json.dumps(asdict(continued)))))


@pytest.fixture(scope="module")
def default_run():
    return configure(RunConfig, ["env=tiny"])


@pytest.mark.parametrize("market", ["quotes", "elastic"])
@pytest.mark.parametrize(
    "changes", [{}, {"pairs": 4}, {"sigma": 0.1}, {"learning_rate": 0.0}, {"mixture": ("tiny",)}, {"start": "ppo_router"}], ids=str
)
def test_a_search_with_own_settings_stays_on_in_another_market(default_run, market, changes):
    run = replace(default_run, market=terms(market), quote_search=replace(default_run.quote_search, **changes))
    for derived in run, replace(run, seed=7), pickle.loads(pickle.dumps(run)):
        assert derived.quote_search.share == (1 if changes else 0)


def test_a_configured_search_yields_only_to_independent_learners_and_to_a_stored_run_without_one():
    run = replace(configure(RunConfig, ["env=tiny", "quote_search.pairs=4"]), market=terms("quotes"))
    assert run.quote_search.share == 1
    assert replace(run, agents=replace(run.agents, independent=True)).quote_search.share == 0
    for share in 0.0, 1.0:
        assert with_dropped_search(run, {"quote_search": {"share": share}}).quote_search.share == share


def test_a_run_of_0_13_continues_without_the_search_that_it_dropped(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("wwwserve.agents.training.run.train_in", lambda run, folder, *_: (run, folder))
    run = replace(configure(RunConfig, ["quote_search.pairs=6", "resume=auto"]), market=terms("elastic"))
    stored = json.loads(json.dumps(asdict(replace(run, quote_search=replace(run.quote_search, share=0.0)))))
    folder = auto_folder(stored)
    folder.mkdir(parents=True)
    (folder / "config.yaml").write_text(yaml.safe_dump(stored))
    for _ in range(2):
        continued, chosen = train(run)
        assert (run.quote_search.share, continued.quote_search.share, chosen) == (1, 0, folder)
        store_settings(folder, stored, folder)
