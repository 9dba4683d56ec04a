"""The HTTP client of commands such as `doctor` and `usage`, which shows a key to a node that asks for one."""

import os
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from live_bridge.api.owner_key import owner_key
from live_bridge.config import NodeSettings, is_loopback, is_url
from live_bridge.errors import UserError
from live_bridge.http.client import ClientResponse, HttpClient
from live_bridge.http.types import Headers, parse_url
from live_bridge.identity import load
from live_bridge.node.factory import authorities

KEY_VARIABLE = "WWWSERVE_KEY"


class CommandClient(HttpClient):
    def __init__(self, folders: Mapping[str, Path], named_url: str | None = None, trust: ssl.SSLContext | None = None) -> None:
        """Keys go to no other server than these.

        folders     by the URL of a node: the data folder whose owner's key it gets
        named_url   gets the API key in the environment, if there is one
        """
        super().__init__(trust)
        self._folders = {parse_url(url).origin: folder for url, folder in folders.items()}
        self._named = parse_url(named_url).origin if named_url else None

    async def request(
        self, method: str, url: str, headers: Headers | None = None, body: bytes = b"", **options: Any
    ) -> ClientResponse:
        """Repeat a request that gets 401 with each key that applies. Raises UserError if the named node takes none."""
        origin = parse_url(url).origin
        reply = await super().request(method, url, headers, body, **options)
        if reply.status != 401 or urlsplit(url).path.startswith("/v1/"):  # the owner's key runs no request
            return reply
        for key in self._keys_for(origin):
            reply.close()
            reply = await super().request(method, url, [*(headers or ()), (b"authorization", b"Bearer " + key)], body, **options)
            if reply.status != 401:
                break
        if reply.status == 403 and origin == self._named:  # it has asked for a key, so this one is a user's, revoked or expired
            reply.close()
            raise UserError(f"{url}: refuses the key in {KEY_VARIABLE}; set it to a valid key of `live_bridge keys add --operator`")
        if reply.status == 401 and origin == self._named:
            reply.close()
            advice = f"run this as the node's user and name its data folder, or set {KEY_VARIABLE} to an operator's key"
            raise UserError(f"{url}: needs a key; {advice}")
        return reply

    def _keys_for(self, origin: str) -> list[bytes]:
        keys = []
        if origin in self._folders and os.access(self._folders[origin] / "node.key", os.R_OK):
            keys.append(owner_key(load(self._folders[origin] / "node.key")))
        if origin == self._named and (given := os.environ.get(KEY_VARIABLE, "").strip()):
            keys.append(os.fsencode(given))
        return keys


def command_client(settings: NodeSettings, url: str, trust: ssl.SSLContext | None = None) -> CommandClient:
    """Return a client for `url`. It needs tls.ca_file only for HTTPS, and never the node's own certificate."""
    own = [node_url(settings), settings.advertise, f"http://{settings.listen}", f"https://{settings.listen}"]
    own += [url] if is_url(url) and is_loopback(parse_url(url).host) else []
    folders = {one: Path(settings.data_dir) for one in own if one and is_url(one)}
    return CommandClient(
        folders, url if is_url(url) else None, trust or (authorities(settings) if url.startswith("https:") else None)
    )


def node_url(settings: NodeSettings) -> str:
    """Return the URL of a node for programs on its host."""
    host, port = settings.address()
    if settings.listens_everywhere:
        host = "::1" if ":" in host and "ffff" not in host.lower() else "127.0.0.1"
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    if settings.tls.cert_file:  # a certificate is for a name
        return settings.advertise or f"https://{address}"
    return f"http://{address}"
