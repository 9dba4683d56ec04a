"""What differs between kinds of engines. To add a kind, add a subclass of `Adapter` to this file.

An adapter names the engine's pages and parses them. The monitor, the model catalog and `live_bridge calibrate` fetch them.
"""

from typing import Any, NamedTuple

import orjson

from live_bridge.encoding import parse_json_or_none
from live_bridge.engine.prometheus import BadMetricError, MetricsPage
from live_bridge.execution.request import with_fields, with_new_field
from wwwserve.hardware.roofline import GPUS
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.profile import MAX_BATCH

ADAPTERS: dict[str, Adapter] = {}
"""By the value of `engine.kind`."""
CACHE, SGLANG_TOKENS = "vllm:cache_config_info", "sglang:max_total_num_tokens"
"""The metrics that tell the size of the KV cache."""


class EngineLoad(NamedTuple):
    """One reading of an engine. None stands for what the engine does not export."""

    running: int  # requests
    waiting: int
    usage: float | None  # used share of the KV cache; without it, the node estimates it from its own requests
    kv_blocks: int | None  # size of the KV cache in 16-token blocks; without it, the profile's size holds
    read_s: float  # market time of the scrape
    tokens: float | None = None  # processed since the engine's start: while it works, this grows
    asleep: bool = False  # it takes requests, and answers them when somebody wakes it
    max_num_seqs: int | None = None  # requests that it can run at once
    fails_when_full: bool = False  # it starts requests that its KV cache cannot hold, and then all running ones fail
    prompt_tokens: float = 0.0  # among `tokens`
    cache_queries: float | None = None  # tokens looked up in the prefix cache
    cache_hits: float = 0.0
    bypassed: int = 0  # waiting requests that a new one would overtake

    @property
    def blocking(self) -> int:
        """The waiting requests behind which a new one would have to wait."""
        return max(self.waiting - self.bypassed, 0)


class Adapter:
    """A kind of engine with OpenAI's API. A subclass sets `kind`, defines `load`, and overrides what else differs."""

    kind: str
    load_path: str | None = "/metrics"  # None: the engine reports no load, and is up while it lists its models
    health_path: str | None = "/health"  # decides whether the engine is up when `load_path` fails
    models_path = "/v1/models"
    version_path = "/version"
    counts_tokens = False  # of a stream, if `stream_options` of a request asks for it
    has_priorities = False  # it can schedule by the field `priority` of a request
    takes_other_names = False  # of models than those that it lists
    may_search_web = True  # for a request with the tool `web_search`
    load_wakes = False  # a request for `load_path` keeps an idle engine from sleeping
    role_follows_prefill = False  # a stream's role comes with the first token, even if that token is hidden
    has_cache_salt = False  # that field of a request partitions its prefix cache
    cache_risk = "the node knows no field that separates them, so turn off any prefix cache of this engine"
    """What `doctor` says to an operator with several users."""

    def __init_subclass__(cls) -> None:
        if "kind" not in vars(cls) or cls.kind in ADAPTERS:
            raise TypeError(f"{cls.__name__} must set `kind` to a new value for engine.kind; there are {', '.join(ADAPTERS)}")
        if cls.load_path is not None and cls.load is Adapter.load:
            raise TypeError(f"{cls.__name__} must define load(), or set load_path = None if the engine reports no load")
        ADAPTERS[cls.kind] = cls()

    def load(self, text: str, url: str, now_s: float) -> EngineLoad:
        """Parse the page at `load_path`.

        errors   MissingMetricError, BadMetricError
        """
        raise NotImplementedError

    def models(self, text: str | bytes) -> dict[str, dict[str, Any]]:
        """Parse the page at `models_path` into OpenAI's entries by name, with the context length, if known, as `max_model_len`.

        errors   ValueError, KeyError, TypeError for another page
        """
        return {str(entry["id"]): entry for entry in orjson.loads(text)["data"]}

    def version(self, page: Any) -> str:
        """Describe the engine by the JSON at `version_path`, for the source of a calibrated profile."""
        return f"version {page}"

    def with_private_cache(self, body: bytes, salt: str, *, lacks_salt: bool = False) -> bytes:
        """Keep a request from reusing the prompts of those with another salt.

        lacks_salt   the body is known to be an object with fields, and without `cache_salt`
        """
        if not self.has_cache_salt:
            return body
        field = b'"cache_salt":"%b"' % salt.encode()
        return with_new_field(body, field) if lacks_salt else with_fields(body, field)

    def batch_limits(self, card: str) -> tuple[int, int] | None:
        """Return the engine's default max_num_seqs and max_num_batched_tokens on a GPU, where they differ from conf/serving."""
        return None

    def calibration_request(self, prompt: list[int], output: int) -> dict[str, Any]:
        """Return the fields with which /v1/completions streams exactly `output` tokens after these token ids.

        It samples as clients do by default: greedy decoding skips the sampler, whose time grows with the batch.
        """
        fields = {"prompt": prompt, "max_tokens": output, "ignore_eos": True, "temperature": 1.0, "stream": True}
        if self.counts_tokens:  # a busy server may send several tokens per event
            fields["stream_options"] = {"include_usage": True, "continuous_usage_stats": True}
        return fields


class Vllm(Adapter):
    kind = "vllm"
    counts_tokens = has_priorities = role_follows_prefill = has_cache_salt = True
    cache_risk = ""
    may_search_web = False  # only for `web_search_preview`

    def load(self, text: str, url: str, now_s: float) -> EngineLoad:
        page = MetricsPage(text, url, "(vLLM 0.32 exports it); is this a vLLM server?")
        awake = [one.value for one in page.samples("vllm:engine_sleep_state") if one.labels.get("sleep_state") == "awake"]
        load = EngineLoad(
            running=page.count("vllm:num_requests_running"),
            waiting=page.count("vllm:num_requests_waiting"),
            usage=page.share("vllm:kv_cache_usage_perc", "vllm:gpu_cache_usage_perc"),
            kv_blocks=self._kv_blocks(page, url),
            read_s=now_s,
            tokens=page.total("vllm:generation_tokens_total"),
            asleep=bool(awake) and not any(awake),
            cache_queries=page.total("vllm:prefix_cache_queries_total"),
            cache_hits=sum(page.total(f"vllm:{cache}_cache_hits_total") or 0.0 for cache in ("prefix", "external_prefix")),
        )
        return load._replace(bypassed=self._bypassed(page, load.waiting)) if load.waiting else load

    def _bypassed(self, page: MetricsPage, waiting: int) -> int:
        """Count the requests that wait for something else than capacity.

        The scheduler defers a request that waits for a LoRA slot, its grammar, a KV transfer or more input, and takes the next.
        Among data-parallel engines, a new request goes to the least loaded, so a queue at the others does not hold it.
        """
        deferred = page.by_label("vllm:num_requests_waiting_by_reason", "engine", reason="deferred")
        running = page.by_label("vllm:num_requests_running", "engine")
        queues = page.by_label("vllm:num_requests_waiting", "engine")
        full = [running.get(rank, 0.0) for rank, count in queues.items() if count > deferred.get(rank, 0.0)]
        if full and any(not count and running.get(rank, 0.0) < min(full) for rank, count in queues.items()):
            return waiting
        return round(sum(deferred.values()))

    def _kv_blocks(self, page: MetricsPage, url: str) -> int | None:
        by_engine, infos = {}, page.samples(CACHE)
        for info in infos:
            engine, tokens = info.labels.get("engine", ""), info.labels.get("kv_cache_size_tokens", "")
            blocks, size = info.labels.get("num_gpu_blocks", "None"), info.labels.get("block_size", str(BLOCK_TOKENS))
            if tokens.isdecimal():  # num_gpu_blocks is wrong for models with layers of several kinds
                by_engine[engine] = int(tokens) // BLOCK_TOKENS
            elif blocks.isdecimal() and size.isdecimal():
                by_engine[engine] = int(blocks) * int(size) // BLOCK_TOKENS // len(infos)  # each engine exports the sum of all
            elif blocks not in {"", "None", "0"}:  # as while it starts
                rule = "must have whole numbers in num_gpu_blocks and block_size"
                raise BadMetricError(f"{url}: {info.name} {rule}, got {blocks} and {size}")
        return sum(by_engine.values()) or None

    def version(self, page: Any) -> str:
        return f"vLLM {page['version']}" if isinstance(page, dict) and "version" in page else super().version(page)

    def batch_limits(self, card: str) -> tuple[int, int] | None:
        gpu = GPUS.get(card)
        return (gpu.sequences, gpu.batched_tokens) if gpu and gpu.sequences > MAX_BATCH else None


class Sglang(Adapter):
    kind = "sglang"
    counts_tokens = has_cache_salt = True
    cache_risk = "SGLang may ignore cache_salt outside chat completions, completions and responses; --disable-radix-cache ends that"

    def load(self, text: str, url: str, now_s: float) -> EngineLoad:
        page = MetricsPage(text, url, "(SGLang exports it with --enable-metrics); is this an SGLang server?")
        sizes = page.by_engine(SGLANG_TOKENS).values()
        counter = "sglang:realtime_tokens_total"
        processed = page.total(counter)
        prefills = [one for one in page.samples(counter) if one.labels.get("mode", "").startswith("prefill")]
        prompt_tokens = sum(one.value for one in prefills)
        return EngineLoad(
            running=page.count("sglang:num_running_reqs"),
            waiting=page.count("sglang:num_queue_reqs"),
            usage=page.share("sglang:token_usage"),
            kv_blocks=sum(int(tokens) // BLOCK_TOKENS for tokens in sizes) or None,
            read_s=now_s,
            tokens=processed,
            prompt_tokens=prompt_tokens,
            cache_queries=None if processed is None else prompt_tokens,
            cache_hits=sum(one.value for one in prefills if one.labels["mode"] == "prefill_cache"),
        )

    def models(self, text: str | bytes) -> dict[str, dict[str, Any]]:
        """Add `BASE:ADAPTER` for each LoRA adapter: SGLang lists its bare name, but applies it only under this one."""
        models = super().models(text)
        for name, entry in list(models.items()):
            if (base := entry.get("parent")) in models:
                context = entry.get("max_model_len") or models[base].get("max_model_len")
                own = {"id": f"{base}:{name}", "root": entry.get("root", name), "max_model_len": context}
                models.setdefault(own["id"], entry | own)
        return models


class LlamaCpp(Adapter):
    """llama-server. It lists its slots by default, and exports metrics only on request."""

    kind = "llamacpp"
    load_path = "/slots"
    version_path = "/props"
    counts_tokens = takes_other_names = load_wakes = True
    may_search_web = False
    cache_risk = (
        "llama.cpp has no cache_salt, so the node turns off cache_prompt, and each turn of a conversation is computed again. "
        "That may miss /v1/messages, which llama-server's --no-cache-prompt covers"
    )

    def with_private_cache(self, body: bytes, salt: str, *, lacks_salt: bool = False) -> bytes:
        return with_fields(body, b'"cache_prompt":false')

    def load(self, text: str, url: str, now_s: float) -> EngineLoad:
        try:
            slots = orjson.loads(text)
            running, sizes = sum(bool(slot["is_processing"]) for slot in slots), [int(slot["n_ctx"]) for slot in slots]
        except ValueError, KeyError, TypeError:
            raise BadMetricError(f"{url}: must list slots with is_processing and n_ctx; is this a llama-server?") from None
        is_shared = len(slots) == 4  # as without --parallel: each slot then reports the whole cache, and no page says so
        blocks = (max(sizes) if is_shared else sum(sizes)) // BLOCK_TOKENS or None
        return EngineLoad(running, 0, None, blocks, now_s, max_num_seqs=len(slots), fails_when_full=is_shared)

    def models(self, text: str | bytes) -> dict[str, dict[str, Any]]:
        models = super().models(text)
        for entry in models.values():
            if isinstance(meta := entry.get("meta"), dict) and "n_ctx" in meta:
                entry.setdefault("max_model_len", meta["n_ctx"])
        return models

    def version(self, page: Any) -> str:
        return f"llama.cpp {page.get('build_info')}" if isinstance(page, dict) else super().version(page)


class OpenAi(Adapter):
    """Any other server: the node goes by its own requests in flight."""

    kind = "openai"
    load_path = health_path = None
    takes_other_names = True


class _Auto(Vllm):
    """Stands for an engine until it has told its kind."""

    kind = "auto"
    may_search_web = True


def detect_adapter(metrics: bytes, models: bytes) -> Adapter:
    """Tell the kind of an engine by the prefix of its metrics, or else by the owner of its models."""
    for kind, adapter in ADAPTERS.items():
        if f"\n{kind}:".encode() in b"\n" + metrics:
            return adapter
    match parse_json_or_none(models):
        case {"data": [{"owned_by": str(owner)}, *_]} if owner in ADAPTERS and owner != "vllm":  # a router has vLLM's models only
            return ADAPTERS[owner]
    return ADAPTERS["openai"]


class Paced(Vllm):
    """Real vLLM with the executor in engine/paced, which the node launches."""

    kind = "paced"


class Fake(Vllm):
    """The engine in engine/fake, which has vLLM's pages and exactly the limits of its profile."""

    kind = "fake"
    has_priorities = False

    def batch_limits(self, card: str) -> None:
        return None
