"""The output of engines and commands."""

from live_bridge.engine import log_files


def test_a_log_is_private_keeps_earlier_runs_and_is_cut_under_its_writer(tmp_path, monkeypatch):
    monkeypatch.setattr(log_files, "MAX_BYTES", 1000)
    monkeypatch.setattr(log_files, "KEPT_BYTES", 100)
    log = tmp_path / "engine.log"
    log.write_bytes(b"out of memory\n")
    with log_files.open_log(log) as out:
        out.write(b"loading\n")
        assert log.stat().st_mode & 0o777 == 0o600
        assert log.read_bytes().startswith(b"out of memory\n") and log_files.last_lines(log, 5) == "loading"
        out.write(b"noise\n" * 200)
        assert log_files.is_too_large(log)
        log_files.trim(log)
        out.write(b"ready\n")
    assert (log.stat().st_size, log_files.last_lines(log, 2)) == (106, "noise\nready")
