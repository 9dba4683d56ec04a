"""Paced vLLM that generates the token ids in `vllm_xargs.answer`, so that a test decides what its parsers see."""

import json
import os
import runpy
from pathlib import Path
from typing import Any

TAGS = ["<think>", "</think>", "<tool_call>", "</tool_call>"]


def main() -> None:
    launcher = runpy.run_path(str(Path(__file__).parents[3] / "live_bridge/engine/paced/__main__.py"))
    os.environ.update(launcher["ENVIRONMENT"])
    launcher["expose_packages"]()
    from tokenizers import Tokenizer

    from live_bridge.engine.paced import model, server

    answers: dict[str, list[int]] = {}
    execute = server.PacedExecutor.execute_model

    def write_model(folder: Path) -> None:
        model.write_model(folder)
        tokenizer = Tokenizer.from_file(str(folder / "tokenizer.json"))
        tokenizer.add_tokens(TAGS)
        tokenizer.save(str(folder / "tokenizer.json"))
        config = json.loads((folder / "config.json").read_text())
        (folder / "config.json").write_text(json.dumps(config | {"vocab_size": tokenizer.get_vocab_size()}))

    def execute_model(executor: Any, scheduled: Any, non_block: bool = False) -> Any:
        for new in scheduled.scheduled_new_reqs:
            answers[new.req_id] = [*new.sampling_params.extra_args["answer"]]
        step = execute(executor, scheduled, non_block=True)
        for request, sampled in zip(step._output.req_ids, step._output.sampled_token_ids, strict=True):
            if sampled:
                sampled[0] = answers[request].pop(0) if answers[request] else model.EOS
        return step if non_block else step.result()

    server.write_model = write_model
    server.PacedExecutor.execute_model = execute_model  # type: ignore[method-assign, assignment]
    launcher["main"]()


if __name__ == "__main__":
    main()
