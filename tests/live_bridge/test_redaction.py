"""Secrets stay out of reports, errors and W&B."""

import argparse
import shlex
import sys
from pathlib import Path

import pytest

from live_bridge import cli
from live_bridge.redaction import without_secrets
from live_bridge.tools.check import cli as check
from live_bridge.tools.compare import report

SECRET = "s3cr3t"


@pytest.mark.parametrize(
    "line",
    [
        "--hf-token s3cr3t",
        "--hf_token=s3cr3t",
        "--model-loader-extra-config.s3_secret_access_key s3cr3t",
        "--api-key first s3cr3t",
        "--password 'two s3cr3t'",
        "env HF_TOKEN=s3cr3t",
        "-e AWS_SECRET_ACCESS_KEY=s3cr3t",
        "sh -c 'vllm serve --api-key s3cr3t --dtype auto'",
        "node.engine.launch_args=[--hf-token,s3cr3t]",
        "node.ledger.dsn=postgresql://me:a@s3cr3t@db/market",
        "https://example.org/start?access_token=s3cr3t",
        "-H 'Authorization: Basic s3cr3t'",
        "-H 'X-Api-Key: s3cr3t'",
        """--config '{"hf_token": "s3cr3t"}'""",
        "--join wws1_s3cr3t",
    ],
)
def test_a_secret_is_withheld_from_text_arguments_and_settings(line: str) -> None:
    line += " --port 8123"
    for form in line, str(shlex.split(line)), {"engines": ({"launch_command": shlex.split(line)},)}:
        redacted = str(without_secrets(form))
        assert SECRET not in redacted and "8123" in redacted


def test_other_arguments_are_kept() -> None:
    line = "--max-num-batched-tokens 64 --tokenizer t market.price_per_ktoken=1 node.engine.api_key_file=key http://host:1/v1"
    assert without_secrets([line, line.split()]) == [line, line.split()]


def test_the_command_in_the_report_of_check_has_no_secret() -> None:
    parser = argparse.ArgumentParser()
    check.add_arguments(parser)
    args = parser.parse_args(["--model=m", f"--vllm-args=--hf-token {SECRET}", f"node.ledger.dsn=postgresql://me:{SECRET}@db"])
    command = check._command(args)
    assert SECRET not in command and "--hf-token" in command


def test_an_error_does_not_repeat_a_password(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["serve", f"--engine=http://me:{SECRET}@127.0.0.1:1"]) == 2
    assert "http://[withheld]@127.0.0.1:1" in capsys.readouterr().err


@pytest.mark.e2e
def test_wandb_does_not_get_the_command_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WANDB_MODE", "offline")
    monkeypatch.setattr(sys, "argv", ["live_bridge", "check", f"--vllm-args=--hf-token {SECRET}"])
    report.finish_wandb(report.start_wandb("check", "policy", {}, tmp_path), 0)
    assert list(tmp_path.rglob("*.wandb"))
    assert [file for file in tmp_path.rglob("*") if file.is_file() and SECRET.encode() in file.read_bytes()] == []
