"""Identity of a node: an Ed25519 key in a file that only its owner can read, and the id derived from the key."""

import hashlib
import logging
import os
from functools import lru_cache
from pathlib import Path

from nacl.bindings import crypto_sign, crypto_sign_open, crypto_sign_seed_keypair
from nacl.exceptions import BadSignatureError

from live_bridge.encoding import canonical_bytes
from live_bridge.private_files import is_opened_by_mount, restore_private_modes

LOG = logging.getLogger(__name__)
ID_BYTES = 20
KEY_BYTES = 32
SIGNATURE_BYTES = 64


class IdentityError(ValueError):
    """An unusable key file; the text names the file, the rule and the way out."""


class Identity:
    """A key pair and the node id derived from it."""

    def __init__(self, seed: bytes) -> None:
        """Take the 32 secret bytes of an Ed25519 key."""
        self.public, self._secret = crypto_sign_seed_keypair(seed)
        self.id = node_id(self.public)

    @property
    def seed(self) -> bytes:
        """The private key."""
        return self._secret[:KEY_BYTES]

    def sign(self, domain: str, payload: bytes) -> bytes:
        """Sign `payload` for one domain; the signature is invalid in every other domain. Returns 64 bytes."""
        return crypto_sign(canonical_bytes(domain, payload), self._secret)[:SIGNATURE_BYTES]


@lru_cache(maxsize=1024)  # the same few peers send every message
def node_id(public: bytes) -> str:
    """Return the node id of a public key (32 bytes): the first 40 hexadecimal characters of its SHA-256."""
    return hashlib.sha256(public).digest()[:ID_BYTES].hex()


def verify(public: bytes, domain: str, payload: bytes, signature: bytes) -> bool:
    """Return whether `signature` is valid for `payload` and `domain`; False for malformed keys and signatures."""
    if len(public) != KEY_BYTES or len(signature) != SIGNATURE_BYTES:
        return False
    try:
        crypto_sign_open(signature + canonical_bytes(domain, payload), public)
    except BadSignatureError:
        return False
    return True


def load(path: Path) -> Identity:
    """Read a key file, or create it with mode 0600.

    errors   IdentityError when other users can read the file, it holds no key, or it cannot be written
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        return _read(path)
    seed = os.urandom(KEY_BYTES)
    try:
        with os.fdopen(handle, "w", encoding="ascii") as file:
            file.write(seed.hex() + "\n")
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        path.unlink()  # an empty file would stop the next start too
        raise IdentityError(f"{path}: cannot be written: {error.strerror}; make room on its disk") from None
    return Identity(seed)


def _read(path: Path) -> Identity:
    mode = path.stat().st_mode & 0o777
    if mode & 0o077 and is_opened_by_mount(path):
        restore_private_modes(path.parent)
        if path.stat().st_mode & 0o077:
            LOG.warning("%s: its group can read it, and this user cannot change that; give the fsGroup to this node alone", path)
        else:
            LOG.info("%s: its group could read it, as after a mount with fsGroup; the private files have mode 0600 again", path)
    elif mode & 0o077:
        raise IdentityError(
            f"{path}: a key must be readable by its owner alone, its mode is {mode:04o}; chmod 600 {path}. "
            "If Kubernetes' fsGroup changes it at each mount, also set fsGroupChangePolicy: OnRootMismatch"
        )
    text = path.read_text(encoding="ascii", errors="replace").strip()
    try:
        seed = bytes.fromhex(text)
    except ValueError:
        seed = b""
    if len(seed) != KEY_BYTES:
        raise IdentityError(
            f"{path}: must hold {2 * KEY_BYTES} hexadecimal characters, found {len(text)} other characters; restore the file"
        )
    return Identity(seed)
