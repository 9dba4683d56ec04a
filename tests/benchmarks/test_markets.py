"""`python -m benchmarks.markets` on a user's folder."""

import json

import pytest

from benchmarks.markets.__main__ import main


@pytest.mark.long
def test_any_folder_is_scored_against_the_retuned_rule(tmp_path, capsys):
    (tmp_path / "mine.yaml").write_text("defaults: [tiny]\n")
    main([str(tmp_path), "--episodes=3", "--trials=2", "--policies=pricing_rule", f"--output={tmp_path / 'out'}"])
    rows = json.loads((tmp_path / "out/markets.json").read_text())["markets"]["mine"]["policies"]
    gain = rows["pricing_rule"]["welfare"] - rows["retuned rule"]["welfare"]
    assert rows["pricing_rule"]["over"]["retuned rule"][0] == pytest.approx(gain, abs=0.01)
    assert "mine (3)" in capsys.readouterr().out


@pytest.mark.parametrize("arguments", [["fleets"], ["tiny", "--policies=target_rule"]])
def test_fleets_are_referred_to_their_own_benchmark(arguments, tmp_path, capsys):
    with pytest.raises(SystemExit):
        main([*arguments, f"--output={tmp_path}"])
    assert "python -m benchmarks.fleets" in capsys.readouterr().err
