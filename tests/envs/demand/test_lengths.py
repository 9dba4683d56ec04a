"""The length tables are sound."""

import numpy as np
import pytest

from wwwserve.envs.demand import lengths


@pytest.mark.parametrize("name", lengths.names())
def test_a_shipped_table_is_a_quantile_function_with_its_source(name: str) -> None:
    table = lengths.load(name)
    assert table.dtype == np.float64 and table.shape[1] == 3 and np.isfinite(table).all()
    assert table[0, 0] == 0.0 and table[-1, 0] == 1.0
    assert (np.diff(table[:, 0]) > 0).all() and (np.diff(table[:, 1:], axis=0) >= 0).all() and (table[:, 1:] >= 1).all()
    text = (lengths.FOLDER / f"{name}.csv").read_text(encoding="utf-8")
    head = text[: text.index("\np,prompt_tokens,output_tokens\n")]
    assert all(f"# {word}:" in head for word in ("source", "licence", "columns", "caveat"))


@pytest.mark.parametrize(
    ("name", "prompt", "output"),
    [("chat", 1155, 211), ("code", 2048, 28), ("reasoning", 90, 4497)],
    ids=["chat", "code", "reasoning"],
)
def test_a_table_keeps_the_means_of_its_source(name: str, prompt: float, output: float) -> None:
    table = lengths.load(name)
    u = (np.arange(100_000) + 0.5) / 100_000
    assert np.interp(u, table[:, 0], table[:, 1]).mean() == pytest.approx(prompt, rel=0.03)
    assert np.interp(u, table[:, 0], table[:, 2]).mean() == pytest.approx(output, rel=0.05)


def test_an_answer_to_a_reasoning_request_is_never_longer_than_its_limit() -> None:
    assert lengths.load("reasoning")[:, 2].max() == 8192
