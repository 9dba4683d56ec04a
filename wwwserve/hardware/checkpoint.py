"""Reads a checkpoint's config and the sizes of its tensors, from a folder or the Hugging Face hub. Downloads no weights."""

import json
import os
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any

from wwwserve.errors import ConfigError

MALFORMED = (ValueError, TypeError, LookupError, AttributeError, RuntimeError, ArithmeticError, re.error)
"""What JSON of an unexpected form can raise."""
_HUB_NAME = re.compile(r"\w[\w.-]*/\w[\w.-]*", re.ASCII)
_TIMEOUT_S = 10.0
_QUANTIZATION_FILES = ("hf_quant_config.json", "quantize_config.json", "quant_config.json")
_LAYER = re.compile(r"\b(?:layers|h|blocks)\.(\d+)\.")
_ENCODER = re.compile(r"vision|visual|audio")
_NOT_LOADED = re.compile(r"\bmtp(_layers)?\.|\.inv_freq$|\.(attn|attention)\.(masked_)?bias$")
"""Layers for speculative decoding, and buffers that vLLM computes itself."""


@dataclass(frozen=True)
class Checkpoint:
    config: dict[str, Any]  # with the keys of text_config at the top, and quantization_config from whichever file has it
    total_bytes: float = 0.0  # that vLLM loads; 0 = unknown
    layer_bytes: float = 0.0  # of those, in the decoder's layers; 0 = unknown
    source: str = "config.json"  # of the weights' size


def read_checkpoint(model: str) -> Checkpoint:
    """`model` is a config.json, its folder, or ORGANISATION/NAME on the hub. Raises ConfigError."""
    try:
        path = Path(model).expanduser()
        if not path.exists() and path.suffix != ".json" and _HUB_NAME.fullmatch(model):
            return _from_cache_or_hub(model)
        return _from_file(path / "config.json" if path.is_dir() else path)
    except ConfigError:
        raise
    except OSError as error:
        advice = "give the path of a config.json, or a full name on the hub, such as Qwen/Qwen3-8B"
        raise ConfigError(f"{model}: {error.strerror}; {advice}") from None
    except MALFORMED as error:
        raise malformed(model, error) from None


def malformed(model: str, error: Exception) -> ConfigError:
    return ConfigError(f"{model}: is not a model's config.json: {error}; use the file beside the model's weights")


def _from_file(file: Path) -> Checkpoint:
    config = json.loads(file.read_bytes())
    if file.name != "config.json":  # the files beside it may belong to another model
        return Checkpoint(_flattened(config))
    return _read(config, partial(_local_json, file.parent), partial(_local_tensors, file.parent))


def _local_json(folder: Path, name: str) -> Any:
    try:
        return json.loads((folder / name).read_bytes())
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise ConfigError(f"{folder / name}: cannot be read as JSON: {error}; download it again") from None


def _local_tensors(folder: Path, name: str) -> dict[str, Any]:
    if not (folder / name).is_file():
        return {}
    from huggingface_hub import errors, parse_local_safetensors_file_metadata

    try:
        return parse_local_safetensors_file_metadata(folder / name).tensors
    except errors.SafetensorsParsingError:  # such as a pointer of Git LFS
        return {}


@cache
def _from_cache_or_hub(name: str) -> Checkpoint:
    """Prefer the copy that an engine has downloaded. The hub's answer is kept, so that a node restarts without the hub."""
    from huggingface_hub import constants, try_to_load_from_cache

    kept = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "wwwserve_models", name, "checkpoint.json")
    main = try_to_load_from_cache(name, "config.json")
    snapshots = Path(constants.HF_HUB_CACHE).glob(f"models--{name.replace('/', '--')}/snapshots/*/config.json")
    local = None
    for file in [Path(main)] if isinstance(main, str) else [*snapshots, kept.with_name("config.json")]:
        with suppress(OSError, ValueError):
            local = local or _from_file(file)
    if local and local.layer_bytes:
        return local
    with suppress(OSError, ValueError, TypeError):
        local = Checkpoint(**json.loads(kept.read_bytes()))
        if local.layer_bytes:  # otherwise the headers could not be read then
            return local
    try:
        checkpoint = _from_hub(name)
    except ConfigError:
        if local is None:
            raise
        return local
    with suppress(OSError):
        kept.parent.mkdir(parents=True, exist_ok=True)
        kept.write_text(json.dumps(asdict(checkpoint)), encoding="utf-8")
    return checkpoint


def _from_hub(name: str) -> Checkpoint:
    from huggingface_hub import errors

    try:
        if config := _hub_json(name, "config.json"):
            return _read(config, partial(_hub_json, name), partial(_hub_tensors, name))
        cause = "the hub has no config.json for it; check the name"
    except errors.OfflineModeIsEnabled:
        cause = "HF_HUB_OFFLINE is set; unset it"
    except ImportError:
        cause = "a SOCKS proxy needs the package socksio; install it, unset ALL_PROXY and HTTPS_PROXY"
    except errors.HfHubHTTPError as error:
        cause = f"the hub answers with status {error.response.status_code}; check the name, set HF_TOKEN for a gated model"
    except (OSError, errors.HTTPError) as error:
        cause = f"the hub does not answer ({type(error).__name__}); check the network"  # its text may quote the token
    raise ConfigError(f"{name}: is no file, and {cause}, or give the path of the model's config.json")


def _hub_json(model: str, name: str) -> Any:
    """Bypass the hub's cache: a download would point it at a revision whose weights an offline engine lacks."""
    from huggingface_hub import hf_hub_url, utils

    response = utils.get_session().get(hf_hub_url(model, name), headers=utils.build_hf_headers(), timeout=_TIMEOUT_S)
    if response.status_code == 404:
        return None
    utils.hf_raise_for_status(response)
    return response.json()


def _hub_tensors(model: str, name: str) -> dict[str, Any]:
    from huggingface_hub import HfApi, errors

    try:
        return HfApi().parse_safetensors_file_metadata(model, name, timeout=_TIMEOUT_S).tensors
    except OSError, errors.HTTPError, errors.SafetensorsParsingError:  # a firewall may block only the host of large files
        return {}


def _flattened(config: dict[str, Any]) -> dict[str, Any]:
    text = config.get("text_config") or config.get("llm_config") or {}
    return {key: value for part in (config, text) for key, value in part.items() if value is not None}


def _read(config: dict[str, Any], read_json: Callable[[str], Any], read_tensors: Callable[[str], dict[str, Any]]) -> Checkpoint:
    """As in vLLM, config.json overrides other files on quantisation, and only the shards that the index names count."""
    config = _flattened(config)
    settings = config.get("quantization_config") or config.get("compression_config")
    config["quantization_config"] = settings or next(filter(None, map(read_json, _QUANTIZATION_FILES)), {})
    index = read_json("model.safetensors.index.json") or {}
    first, *others = sorted(set(index.get("weight_map", {}).values())) or ["model.safetensors"]
    shards = [read_tensors(first)]
    if shards[0]:
        with ThreadPoolExecutor(8) as pool:
            shards += pool.map(read_tensors, others)
    if all(shards):
        return _from_tensors(config, {name: tensor for shard in shards for name, tensor in shard.items()})
    total_bytes = float((index.get("metadata") or {}).get("total_size", 0))
    if not 0.0 < total_bytes < 1e15:
        return Checkpoint(config)
    is_halved = config.get("dtype", config.get("torch_dtype")) == "float32" and not config["quantization_config"]
    return Checkpoint(config, total_bytes / 2 if is_halved else total_bytes, source="the safetensors index")


def _from_tensors(config: dict[str, Any], tensors: dict[str, Any]) -> Checkpoint:
    total_bytes = layer_bytes = 0.0
    has_embeddings = any(re.search("embed|wte", name) for name in tensors)
    for name, tensor in tensors.items():
        layer = None if _ENCODER.search(name) else _LAYER.search(name)
        is_draft = layer and int(layer[1]) >= config.get("num_hidden_layers", float("inf"))
        is_copy = "lm_head." in name and config.get("tie_word_embeddings") and has_embeddings
        if is_draft or is_copy or _NOT_LOADED.search(name):
            continue
        size = tensor.data_offsets[1] - tensor.data_offsets[0]
        if tensor.dtype == "F32" and "scale" not in name:  # vLLM loads it in 16 bits
            size /= 2
        total_bytes += size
        if layer:
            layer_bytes += size
    return Checkpoint(config, total_bytes, layer_bytes, "the safetensors headers")
