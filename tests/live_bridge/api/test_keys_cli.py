"""`live_bridge keys` adds and removes a key, whatever an editor or a full disk has done."""

import errno
import os
import re
import resource
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from threading import Event
from unittest.mock import Mock

import pytest

from live_bridge.api import keys_cli
from live_bridge.api.auth import ApiKey, ApiKeys, AuthFailure, read
from live_bridge.cli import main as command
from live_bridge.http.types import Headers

NOW = datetime(2026, 5, 10, 12, 0, tzinfo=UTC).timestamp()


def digest(key: str) -> str:
    return sha256(key.encode()).hexdigest()


def bearer(key: str) -> Headers:
    return [(b"authorization", b"Bearer " + key.encode())]


def keys(file: Path, *words: str) -> int:
    return command(["keys", *words, "--file", str(file)])


def test_a_key_that_is_made_is_accepted_with_its_limits(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "new" / "keys"
    made = []
    for words in (["alice"], ["bob", "--requests", "2", "--tokens", "500", "--until", "2026-05-10", "--tier", "flex"]):
        assert command(["keys", "add", *words, "--file", str(file)]) == 0
        made.append(capsys.readouterr().out.strip())
        file.write_text(file.read_text().rstrip())  # as some editors do
    assert not any(key in file.read_text() for key in made)
    alice, bob = (ApiKeys(file).authenticate(bearer(key), 0.0, NOW) for key in made)
    assert isinstance(alice, ApiKey) and isinstance(bob, ApiKey)
    assert (alice.name, alice.per_minute, alice.tokens, alice.ends) == ("alice", 0, None, None)
    assert (bob.name, bob.per_minute, bob.tokens and bob.tokens.per_minute, str(bob.ends)) == ("bob", 2, 500, "2026-05-10")


@pytest.mark.parametrize(
    ("words", "rule"),
    [
        (["a b"], "the name must be 1 to 64 letters, digits"),
        (["a", "--requests", "many"], "requests per minute must be 1 to 1000000, or - for no limit, got 'many'"),
        (["a", "--tier", "default"], r"service tier must be one that slo_s offers \(priority, flex\)"),
    ],
)
def test_a_key_with_wrong_words_is_not_made(tmp_path: Path, capsys, words: list[str], rule: str) -> None:
    assert command(["keys", "add", *words, "--file", str(tmp_path / "keys")]) == 2
    out, err = capsys.readouterr()
    assert not out and re.search(f"command line: {rule}", err)
    assert not (tmp_path / "keys").exists()


def test_keys_are_listed_and_removed_by_name_or_id_and_other_lines_stay(tmp_path: Path, capsys) -> None:
    file = tmp_path / "keys"
    other = f"# team\r\n{digest('c')} bob 60 2030-01-01 500 flex\r\n"
    file.write_bytes(f"\N{BYTE ORDER MARK}{digest('a')} ann - -\r\n{other}{digest('b')} ann - revoked".encode())
    file.chmod(0o640)
    assert command(["keys", "list", "--file", str(file)]) == 0
    rows = [line.split() for line in capsys.readouterr().out.splitlines()[1:]]
    assert rows[1] == ["bob", digest("c")[:8], "user", "2030-01-01", "flex", "60", "500", "-", "-"]
    assert [row[3] for row in rows] == ["-", "2030-01-01", "revoked"]
    assert command(["keys", "remove", "ann", "--file", str(file)]) == 0
    assert (file.read_bytes().decode(), file.stat().st_mode & 0o777) == (other, 0o640)
    assert command(["keys", "remove", "ann", "--file", str(file)]) == 2
    assert command(["keys", "remove", digest("c")[:8], "--file", str(file)]) == 0
    assert file.read_bytes() == b"# team\r\n"


def test_a_users_next_key_keeps_limits_tier_and_last_day_but_not_the_role(tmp_path: Path) -> None:
    file = tmp_path / "keys"
    assert (
        keys(file, "add", "ann", "--requests", "2", "--tokens", "9", "--until", "2999-01-01", "--tier", "flex", "--operator") == 0
    )
    assert keys(file, "add", "ann") == keys(file, "add", "ann", "--requests", "2", "--until", "-") == 0
    assert [line.split()[2:] for line in file.read_text().splitlines()] == [
        ["2", "2999-01-01", "9", "flex", "operator"],
        ["2", "2999-01-01", "9", "flex"],
        ["2", "-", "9", "flex"],
    ]
    assert [key.is_operator for key in read(file.read_text(), "keys")] == [True, False, False]


@pytest.mark.parametrize("ends", ["revoked", "2020-01-01"])
def test_a_key_that_has_ended_passes_its_limits_on_but_does_not_bind(tmp_path: Path, ends: str) -> None:
    file = tmp_path / "keys"
    file.write_text(f"{digest('a')} ann 2 {ends} 9\n")
    assert keys(file, "add", "ann", "--tokens", "50") == 0
    assert file.read_text().split()[-4:] == ["2", "-", "50", "-"]


@pytest.mark.parametrize(
    ("rest", "words", "rule"),
    [
        ("", ["--requests", "3"], "--requests must be 2, got 3"),
        ("", ["--requests", "-"], "--requests must be 2, got -"),
        ("", ["--tokens", "5"], "--tokens must be - (no limit), got 5"),
        ("half a line", [], "line 2: must be"),
    ],
)
def test_no_key_is_printed_that_would_not_work_as_asked(tmp_path: Path, capsys, rest: str, words: list[str], rule: str) -> None:
    file = tmp_path / "keys"
    file.write_text(before := f"{digest('a')} ann 2 -\n{rest}")
    assert keys(file, "add", "ann", *words) == 2
    out, err = capsys.readouterr()
    assert not out and rule in err and file.read_text() == before


@pytest.mark.parametrize(
    ("encoding", "comment"),
    [("cp1252", "J\xfcrgen"), ("shift_jis", "\u8868"), ("utf-16", "\u010a"), ("utf-8-sig", "a\u2028b\x0cc\x85d")],
)
def test_keys_work_and_are_added_and_removed_in_any_encoding(tmp_path: Path, capsys, encoding: str, comment: str) -> None:
    file = tmp_path / "keys"
    file.write_bytes(f"{digest('a')} ann - -\r\n{digest('b')} bob - - # {comment}\r\n".encode(encoding))
    known = ApiKeys(file)
    assert keys(file, "list") == keys(file, "add", "eve") == keys(file, "remove", "ann") == 0
    assert known.reload()
    found = [known.identify(bearer(key), NOW) for key in ("a", "b", capsys.readouterr().out.split()[-1])]
    assert [one.name for one in found] == ["", "bob", "eve"]
    assert comment.encode("utf-8" if encoding.startswith("utf") else encoding) in file.read_bytes()


def test_an_add_on_a_full_disk_leaves_the_file_as_it_was(tmp_path: Path, capsys) -> None:
    file = tmp_path / "keys"
    file.write_text(before := f"{digest('a')} ann - -\n")
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (len(before) + 30, limits[1]))
    try:
        status = keys(file, "add", "bob")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    out, err = capsys.readouterr()
    assert (status, out, file.read_text()) == (2, "", before) and "make room" in err


def test_a_key_is_removed_on_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "keys"
    file.write_bytes(f"{digest('a')} ann - -\n{digest('b')} bob - -\n {digest('c')} ann - -".encode("utf-8-sig"))
    monkeypatch.setattr(keys_cli, "replace_file", Mock(side_effect=OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))))
    assert keys(file, "remove", "ann") == 0
    assert [isinstance(ApiKeys(file).identify(bearer(key), NOW), AuthFailure) for key in "abc"] == [True, False, True]


def test_a_key_is_removed_from_a_named_file_despite_invalid_settings(tmp_path: Path) -> None:
    (tmp_path / "keys").write_text(f"{digest('a')} ann - -\n")
    (tmp_path / "node.yaml").write_text("[")
    assert keys(tmp_path / "keys", "remove", "ann", "--config", str(tmp_path / "node.yaml")) == 0


def test_a_removal_waits_for_another_command_and_keeps_its_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "keys"
    file.write_text(f"{digest('a')} ann - -\n{digest('b')} bob - -\n")
    flock, waits = keys_cli.fcntl.flock, Event()
    with ThreadPoolExecutor() as pool, keys_cli._editing(file):
        monkeypatch.setattr(keys_cli.fcntl, "flock", lambda *args: (waits.set(), flock(*args)))
        removal = pool.submit(keys_cli._remove, file, "ann")
        assert waits.wait(60)
        file.write_text(f"{digest('a')} ann - -\n")
    removal.result()
    assert not file.read_text()
