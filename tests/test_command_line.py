"""--help leads with the current options, and still names every option."""

import re

from wwwserve.conf import names
from wwwserve.conf.command_line import parser

GROUPS = ("env", "market", "agents", "tracking")


def sections() -> dict[str, list[str]]:
    """The paragraphs of train.py's help, by their first line."""
    paragraphs = [text.strip().splitlines() for text in parser("train", "", {"": ""}).format_help().split("\n\n")]
    return {lines[0]: lines[1:] for lines in paragraphs if lines}


def test_each_group_begins_with_its_default_and_describes_its_options() -> None:
    options = {group: [line.split() for line in sections()[f"{group}=..."]] for group in GROUPS}
    assert [lines[0][0] for lines in options.values()] == ["wwwserve", "open", "ppo", "wandb"]
    assert [words[0] for words in options["market"]] == ["open", "quotes", "elastic", "fine-prices", "pool", "wwwserve"]
    assert all(len(words) > 1 for lines in options.values() for words in lines)


def test_learners_come_before_baselines() -> None:
    learners, _, baselines = "\n".join(sections()["agents=..."]).partition("baselines, which")
    assert [line.split()[0] for line in learners.strip().splitlines()] == [
        "ppo",
        "maskable_ppo",
        "ppo_fleet",
        "recurrent_ppo",
        "mappo",
        "exported",
        "league",
        "ppo_reserve",
    ]
    assert "tuned_autoscaler" in baselines


def test_older_options_come_last_and_no_option_is_missing() -> None:
    shown = sections()
    title, legacy = shown.popitem()
    assert "docs/scenarios.md" in title
    legacy_names = set(re.findall(r"[\w-]+", " ".join(legacy)))
    assert {"mix-chat", "waves-agents", "paper-1", "reference_code"} <= legacy_names
    for group in GROUPS:
        assert set(names(group)) <= legacy_names | set(re.findall(r"[\w-]+", " ".join(shown[f"{group}=..."])))
