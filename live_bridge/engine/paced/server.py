"""vLLM's server with an executor that has no worker. API, scheduler, KV blocks, prefix cache and metrics are vLLM's own."""

import os
import random
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Any, ClassVar, NamedTuple

from vllm.entrypoints.launchers.api_server import entry
from vllm.logger import init_logger
from vllm.utils import system_utils
from vllm.v1.core.sched.output import NewRequestData, SchedulerOutput
from vllm.v1.executor.abstract import Executor
from vllm.v1.kv_cache_interface import FullAttentionSpec
from vllm.v1.outputs import ModelRunnerOutput

from live_bridge.engine.paced.model import EOS, WORD_IDS, write_model
from live_bridge.engine.paced.pace import Chunk, Pace, StepClock, step_s
from live_bridge.engine.vllm_args import option, with_defaults
from wwwserve.market.engine_model import BLOCK_TOKENS

LOG = init_logger("vllm.paced")
MAX_CONTEXT = 131_072
ANSWER_TOKENS = 256
"""Mean length of an answer that nothing else limits."""
MAX_BIAS = 100


class Lengths(NamedTuple):
    prompt: int
    eos_at: float  # tokens of prompt and answer after which the answer ends

    @classmethod
    def draw(cls, request: NewRequestData) -> "Lengths":
        prompt, params = len(request.prompt_token_ids), request.sampling_params
        answer = float("inf") if params.ignore_eos else max(params.min_tokens, random.expovariate(1.0 / ANSWER_TOKENS))
        return cls(prompt, prompt + answer)


class Sampler:
    """Stands in for vLLM's, which is part of the worker. Of `logit_bias`, it knows only a stop token that is forced."""

    def __init__(self, request: NewRequestData) -> None:
        params = request.sampling_params
        stops = set(params.stop_token_ids or ())
        forced = [token for token, bias in (params.logit_bias or {}).items() if token in stops and bias >= MAX_BIAS]
        self.prompt, drawn_end = Lengths.draw(request)
        self._ends_at = self.prompt + params.min_tokens if forced else drawn_end
        self._last = forced[0] if forced else EOS
        self._words = [word for word in WORD_IDS if word not in stops] or [EOS]

    def sample(self, known: int) -> int:
        """Return the token that follows `known` tokens of prompt and answer."""
        return self._last if known >= self._ends_at else random.choice(self._words)  # noqa: S311 - no secret


class Step(Future[ModelRunnerOutput]):
    """The output of a step, which is withheld until it is due."""

    def __init__(self, output: ModelRunnerOutput, due_s: float) -> None:
        super().__init__()
        self._output, self._due_s = output, due_s

    def result(self, timeout: float | None = None) -> ModelRunnerOutput:
        _sleep_until(self._due_s)
        return self._output


class PacedExecutor(Executor):
    pace: ClassVar[Pace]
    launched_s: ClassVar[float]

    def _init_executor(self) -> None:
        self.scheduler_config.async_scheduling = bool(self.pace.profile.async_scheduling)  # vLLM turns it off on CPUs
        self._samplers: dict[str, Sampler] = {}
        self._clock = StepClock(LOG.warning)

    @classmethod
    def supports_async_scheduling(cls) -> bool:
        return True

    def check_health(self) -> None:
        """There is no worker that could fail."""

    def collective_rpc(self, method: str, *_args: Any, **_kwargs: Any) -> list[Any]:
        """Answer in place of a worker. Other calls manage the device, and need no answer."""
        match method:
            case "get_supported_tasks":
                return [("generate",)]
            case "get_supported_kv_cache_layouts":
                return [["LBNHC"]]
            case "get_kv_cache_spec":
                shape = {"block_size": self.cache_config.block_size, "num_kv_heads": 1, "head_size": 1}
                return [{"layers.0": FullAttentionSpec(**shape, dtype=self.model_config.dtype)}]
            case "determine_available_memory":
                return [2**40]  # --num-gpu-blocks-override sets the size
            case "compile_or_warm_up_model":
                _sleep_until(self.launched_s + self.pace.profile.start_s)
            case "wake_up":
                time.sleep(self.pace.profile.start_s)
        return []

    def execute_model(self, scheduler_output: SchedulerOutput, non_block: bool = False) -> Step | ModelRunnerOutput:
        for request in scheduler_output.finished_req_ids:
            self._samplers.pop(request, None)
        for new in scheduler_output.scheduled_new_reqs:
            self._samplers.setdefault(new.req_id, Sampler(new))
        chunks = []
        sampled: dict[str, list[int]] = {}
        for request, computed, known in self._progress(scheduler_output):
            tokens, sampler = scheduler_output.num_scheduled_tokens[request], self._samplers[request]
            chunks.append(Chunk(tokens, computed, is_decode=tokens == 1 and computed >= sampler.prompt))
            sampled[request] = [sampler.sample(known)] if computed + tokens >= known else []
        due_s = time.monotonic()
        if chunks:
            was_idle = not scheduler_output.scheduled_cached_reqs.req_ids
            due_s = self._clock.schedule(step_s(self.pace, chunks), due_s, was_idle=was_idle)
        indices = {request: index for index, request in enumerate(sampled)}
        self._step = Step(ModelRunnerOutput([*sampled], indices, [*sampled.values()]), due_s)
        return self.sample_tokens(None, non_block)

    def sample_tokens(self, grammar_output: object, non_block: bool = False) -> Step | ModelRunnerOutput:
        return self._step if non_block else self._step.result()

    def _progress(self, scheduled: SchedulerOutput) -> Iterator[tuple[str, int, int]]:
        """Yield each request of a step, its tokens in the KV cache, and those of its prompt and its answer so far."""
        for new in scheduled.scheduled_new_reqs:
            yield new.req_id, new.num_computed_tokens, len(new.prefill_token_ids or new.prompt_token_ids)
        cached = scheduled.scheduled_cached_reqs
        for request, computed, output in zip(cached.req_ids, cached.num_computed_tokens, cached.num_output_tokens, strict=True):
            yield request, computed, self._samplers[request].prompt + output


def _sleep_until(due_s: float) -> None:
    time.sleep(max(due_s - time.monotonic(), 0.0))


def _force_fork() -> None:
    """Fork the engine core, as vLLM does on GPUs. It inherits the pace and all imports, which are most of the cost of a start."""
    os.environ["VLLM_WORKER_MULTIPROC_METHOD"] = "fork"


def serve(pace: str, args: Sequence[str], launched_s: float) -> None:
    """Serve until a signal; `pace` is JSON, and `args` override the arguments that follow from it."""
    PacedExecutor.pace = Pace.from_json(pace)
    PacedExecutor.launched_s = launched_s
    system_utils._maybe_force_spawn = _force_fork  # noqa: SLF001 - vLLM overwrites the variable on CPUs
    profile = PacedExecutor.pace.profile
    with tempfile.TemporaryDirectory(prefix="paced_vllm_") as folder:
        write_model(Path(folder))
        required = [
            f"--model={folder}",
            f"--distributed-executor-backend={__name__}.{PacedExecutor.__name__}",
            f"--block-size={BLOCK_TOKENS}",
            f"--num-gpu-blocks-override={profile.kv_blocks + 1}",  # vLLM reserves a null block
            "--max-logprobs=0",
            "--enforce-eager",
        ]
        context = min(MAX_CONTEXT, BLOCK_TOKENS * profile.kv_blocks)
        if (option(args, "--max-model-len") or 0) > context:  # vLLM would refuse the --config of a larger engine
            LOG.warning("--max-model-len: the profile allows %d tokens, which overrides a larger value in --config", context)
            required.append(f"--max-model-len={context}")
        defaults = [
            "--served-model-name=paced",
            f"--max-model-len={context}",
            f"--max-num-seqs={profile.max_num_seqs}",
            f"--max-num-batched-tokens={profile.max_num_batched_tokens}",
            "--stream-interval=4",
            "--enable-prompt-tokens-details",
            "--disable-uvicorn-access-log",
        ]
        sys.argv[1:] = [*required, *with_defaults(defaults, args)]
        entry.main()
