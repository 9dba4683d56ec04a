"""Fixtures that spare the tests repeated work: parsing the same files, composing the same settings, and drawing figures."""

import io
import pickle
from functools import cache, wraps
from unittest.mock import Mock

import pytest
from hydra._internal.config_loader_impl import ConfigLoaderImpl
from hydra.core.config_store import ConfigStore
from omegaconf import OmegaConf

from wwwserve.conf import FOLDER, YAML
from wwwserve.envs import config_files


def memoize(function, key_of):
    """Return a copy of the first result for each key. Calls whose key is None are not stored."""
    results = {}

    @wraps(function)
    def call(*args, **kwargs):
        key = key_of(*args, **kwargs)
        if key is None:
            return function(*args, **kwargs)
        if key not in results:
            results[key] = pickle.dumps(function(*args, **kwargs))
        return pickle.loads(results[key])

    return call


def content_of(file):
    if not isinstance(file, io.TextIOBase):
        return None
    text = file.read()
    file.seek(0)
    return text


def files_in(_loader, defaults, repo):
    """Identify shipped files by their names, since no test edits them, and a user's files by their content too."""
    if not any(source.provider == "main" and source.path == str(FOLDER) for source in repo.get_sources()):
        return None
    own = [default.config_path for default in defaults if default.config_path.lower().endswith(YAML)]
    return repr((defaults, [repo.load_config(path).config for path in own]))


@pytest.fixture(scope="session", autouse=True)
def _read_each_config_once():
    merge = ConfigLoaderImpl._compose_config_from_defaults_list
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(OmegaConf, "load", staticmethod(memoize(OmegaConf.load, content_of)))
        patch.setattr(ConfigLoaderImpl, merge.__name__, memoize(merge, files_in))
        # each composition would copy the files of all earlier tests, and never changes the copy
        patch.setattr(ConfigStore, "__deepcopy__", lambda store, _memo: store, raising=False)
        all_profiles = memoize(config_files.profiles, lambda wanted=None: "all" if wanted is None else None)
        patch.setattr(config_files, "profiles", all_profiles)
        yield


@pytest.fixture(scope="session")
def one_table_of_operators():
    """Keep the table of operators that torch makes anew for each export to ONNX, which takes a second; nothing here changes it."""
    from torch.onnx._internal.exporter._registration import ONNXRegistry

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ONNXRegistry, "from_torchlib", staticmethod(cache(ONNXRegistry.from_torchlib)))
        yield


@pytest.fixture
def without_figures(monkeypatch):
    """Let runs and evaluations draw nothing. Their figures take longer than a small training does."""
    for draw in "evaluation.plots.draw", "evaluation.report.figure.draw_report", "training.learning.draw_curves":
        monkeypatch.setattr(f"wwwserve.agents.{draw}", Mock(return_value=None))


@pytest.fixture
def quick_training(without_figures, one_table_of_operators, monkeypatch):
    """Also compare a run with only one baseline."""
    monkeypatch.setattr("wwwserve.RunConfig.baselines", ["random"])
