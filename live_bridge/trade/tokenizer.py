"""Counts tokens with a model's tokenizer.json. Each file gets a process, because loading one holds the GIL for up to a second."""

import asyncio
import json
import logging
import os
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

_LOG = logging.getLogger(__name__)
_FILE = "tokenizer.json"
_MODEL_NAME = re.compile(r"/?\w[\w.:@+-]*(?:/\w[\w.:@+-]*)*")
"""Peers choose the names, so none may lead out of a folder."""
_LOOK_AGAIN_S = 60.0
_MAX_PROCESSES, _MAX_NAMES = 8, 256


class Tokenizer:
    """A process that answers each line of JSON text with its count. It ends with its input, so also when the node is killed."""

    def __init__(self, file: Path) -> None:
        self.has_failed = False
        self._file = file
        self._thread = ThreadPoolExecutor(1)
        self._process: subprocess.Popen[bytes] | None = None

    async def count(self, text: str) -> int:
        """Return the tokens of a text, without special ones; 0 if the file is unusable."""
        return 0 if self.has_failed else await asyncio.wrap_future(self._thread.submit(self._count, text))

    def _count(self, text: str) -> int:
        reply = b""
        with suppress(OSError):
            command, pipe = [sys.executable, "-P", __file__, str(self._file)], subprocess.PIPE
            self._process = self._process or subprocess.Popen(command, stdin=pipe, stdout=pipe, start_new_session=True)
            assert self._process.stdin and self._process.stdout
            with suppress(BrokenPipeError):  # its output says why
                self._process.stdin.write(json.dumps(text).encode() + b"\n")
                self._process.stdin.flush()
            reply = self._process.stdout.readline().strip()
        if reply.isdigit():
            return int(reply)
        if not self.has_failed:
            reason = reply.decode(errors="replace") or "its process has ended"
            _LOG.warning("%s: cannot count tokens: %s; check the file and the package `tokenizers`", self._file, reason)
        self.has_failed = True
        return 0

    def close(self) -> None:
        self.has_failed = True
        if self._process:
            self._process.kill()
        self._thread.shutdown()
        if self._process:
            self._process.communicate()


class Tokenizers:
    """Finds tokenizers in a folder of the node and in Hugging Face's cache. It downloads nothing."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._files: dict[str, Path | None] = {}  # by model
        self._until_s = 0.0
        self._running: dict[Path, Tokenizer] = {}

    def of(self, model: str) -> Tokenizer | None:
        if time.monotonic() > self._until_s or len(self._files) > _MAX_NAMES:
            self._until_s = time.monotonic() + _LOOK_AGAIN_S
            self._files.clear()
            for failed in [file for file, tokenizer in self._running.items() if tokenizer.has_failed]:
                self._running.pop(failed).close()
        if model not in self._files:
            self._files[model] = self._find(model) if _MODEL_NAME.fullmatch(model) else None
        file = self._files[model]
        if file and file not in self._running and len(self._running) < _MAX_PROCESSES:
            self._running[file] = Tokenizer(file)
        return self._running.get(file) if file else None

    def _find(self, model: str) -> Path | None:
        with suppress(OSError, RuntimeError):  # the latter without a home folder
            if (own := self.folder / model.lstrip("/") / _FILE).is_file():
                return own.resolve()
            home = os.environ.get("HF_HOME") or Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache", "huggingface")
            cache = Path(
                os.environ.get("HF_HUB_CACHE") or os.environ.get("HUGGINGFACE_HUB_CACHE") or Path(home, "hub")
            ).expanduser()
            revisions = cache.glob(f"models--{model.replace('/', '--')}/snapshots/*/{_FILE}")
            return max(revisions, key=lambda file: file.stat().st_mtime, default=None)
        return None

    def close(self) -> None:
        for tokenizer in self._running.values():
            tokenizer.close()


def _serve(file: str) -> None:
    try:
        import tokenizers

        tokenizer = tokenizers.Tokenizer.from_file(file)
        tokenizer.no_truncation()
        tokenizer.no_padding()
        for line in sys.stdin:
            text = json.loads(line).encode(errors="replace").decode()  # without half a surrogate pair
            os.write(1, b"%d\n" % len(tokenizer.encode(text, add_special_tokens=False)))
    except Exception as error:  # noqa: BLE001 - the package raises no narrower type
        os.write(1, f"{error}\n".encode())


if __name__ == "__main__":
    _serve(sys.argv[1])
