"""Folders of models, as the Hugging Face Hub holds them."""

import json

from benchmarks.plan.models import config

LLAMA_70B = config(80, 8192, 28672, 64, 8, 128256)


def write_model(folder, values, files=()):
    """A safetensors file is given as {tensor: (dtype, bytes)}, and gets only its header."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in {"config.json": values, **dict(files)}.items():
        data = json.dumps(content).encode()
        if name.endswith(".safetensors"):
            header = {key: {"dtype": dtype, "shape": [1], "data_offsets": [0, size]} for key, (dtype, size) in content.items()}
            data = json.dumps(header).encode()
            data = len(data).to_bytes(8, "little") + data
        (folder / name).write_bytes(data)
    return str(folder)
