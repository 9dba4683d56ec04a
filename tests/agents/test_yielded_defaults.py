"""In 0.12.0, derived defaults outlived `dataclasses.replace`. The same program continues the run that it has stored."""

import json
from dataclasses import asdict, replace

import pytest
import yaml

from wwwserve import RunConfig, configure, terms, train
from wwwserve.agents.training.run_state import auto_folder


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
