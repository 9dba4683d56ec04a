"""Checks a buyer's limits for prompts against chat templates: `python -m benchmarks.chat_templates FOLDER TOKENIZER_JSON`.

FOLDER holds *.jinja files, such as llama.cpp's models/templates or TRL's chat_templates, each named after its model.
One tokenizer stands in for those of all models, and a marker such as <|end|> counts as one token.
Exits with status 1 if an honest count exceeds a limit.
"""

import argparse
import asyncio
import json
import re
import sys
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from jinja2 import Template, TemplateError
from jinja2.sandbox import SandboxedEnvironment

from live_bridge.execution.request import parse_request
from live_bridge.http.types import Request
from live_bridge.trade.bounds import bounds_of
from live_bridge.trade.counts import TokenMeter
from live_bridge.trade.tokenizer import Tokenizer

PATH = "/v1/chat/completions"
MARKER = re.compile(r"<[|\uff5c][^<>\s]+>|<\w+\|>|\[/?[A-Z_]+\]|</?(?:think|s|\w+_of_turn|seed:\w+|SPECIAL_\d+)>")
SYSTEM, USER, ANSWER = ({"role": role, "content": "so it is"} for role in ("system", "user", "assistant"))
THOUGHT = dict.fromkeys(("reasoning", "reasoning_content"), "let me think again " * 50)
ARGUMENTS = {f"option_{letter}": 1 for letter in "abcdef"}
CALL = {"id": "call12345", "type": "function", "function": {"name": "search", "arguments": ARGUMENTS}}
STEP = [ANSWER | {"tool_calls": [CALL]}, {"role": "tool", "tool_call_id": "call12345", "content": "ok"}]
SCHEMA = {"type": "object", "properties": {name: {"type": "integer", "description": "a limit"} for name in ARGUMENTS}}
TOOL = {"type": "function", "function": {"name": "search", "description": "find a page", "parameters": SCHEMA}}
CHATS: dict[str, dict[str, Any]] = {
    "one question": {"messages": [USER]},
    "system prompt": {"messages": [SYSTEM, USER]},
    "highest effort": {"messages": [SYSTEM, USER], "reasoning_effort": "max"},
    "100 turns": {"messages": [SYSTEM, *[USER, ANSWER] * 100, USER]},
    "earlier reasoning": {"messages": [SYSTEM, *[USER, ANSWER | THOUGHT] * 5, USER]},
    "one tool": {"messages": [USER], "tools": [TOOL]},
    "20 tools": {"messages": [SYSTEM, USER], "tools": [TOOL] * 20},
    "30 calls": {"messages": [SYSTEM, USER, *STEP * 30], "tools": [TOOL]},
    "30 calls, no tools": {"messages": [SYSTEM, USER, *STEP * 30]},
}


def load_templates(folder: Path) -> dict[str, Template]:
    environment = SandboxedEnvironment(trim_blocks=True, lstrip_blocks=True, extensions=["jinja2.ext.loopcontrols"])
    environment.filters["tojson"] = json.dumps
    environment.globals.update(strftime_now=time.strftime, bos_token="<s>", eos_token="</s>")  # noqa: S106
    templates = {}
    for file in sorted(folder.glob("*.jinja")):
        with suppress(TemplateError):
            text = re.sub(r"{%-?\s*(end)?generation\s*-?%}", "", file.read_text(encoding="utf-8"))
            templates[file.stem] = environment.from_string(text)
    return templates


async def buyers_limit(chat: dict[str, Any], tokenizer: Tokenizer) -> int:
    """Return the lower of the limits with and without a tokenizer. A client sends the arguments of a call as text."""
    text = json.dumps(chat).replace(json.dumps(ARGUMENTS), json.dumps(json.dumps(ARGUMENTS)))
    body = json.dumps(json.loads(text), separators=(",", ":")).encode()
    facts = parse_request(Request("POST", PATH, "", [], body), 1024, 1)
    bounds = bounds_of(PATH, body, facts, frozenset())
    meter = TokenMeter(PATH, facts, bounds, tokenizer=tokenizer)
    await meter.count_prompt(body)
    return min(bounds.prompt.limit, meter.prompt.limit)


async def check(templates: dict[str, Template], tokenizer: Tokenizer) -> bool:
    excesses = 0
    for name, chat in CHATS.items():
        counts = {}
        for model, template in templates.items():
            with suppress(TemplateError, TypeError):  # the model does not support such a chat
                text = template.render(json.loads(json.dumps(chat)), add_generation_prompt=True, enable_thinking=True)
                counts[model] = await tokenizer.count(MARKER.sub("0", text))
        limit = await buyers_limit(chat, tokenizer)
        above = {  # the names of some families raise the limit
            model: count
            for model, count in counts.items()
            if count > limit and count > await buyers_limit(chat | {"model": model}, tokenizer)
        }
        excesses += len(above)
        print(
            f"{name}: usual limit {limit}; {len(counts)} templates, up to {max(counts.values(), default=0)} tokens; above: {above}"
        )
    return not excesses


def main() -> int:
    parser = argparse.ArgumentParser("python -m benchmarks.chat_templates", description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("tokenizer_json", type=Path)
    args = parser.parse_args()
    templates = load_templates(args.folder)
    if not templates:
        parser.error(f"{args.folder}: has no *.jinja file; name a folder of chat templates")
    with closing(Tokenizer(args.tokenizer_json)) as tokenizer:
        return 0 if asyncio.run(check(templates, tokenizer)) and not tokenizer.has_failed else 1


if __name__ == "__main__":
    sys.exit(main())
