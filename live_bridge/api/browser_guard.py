"""Keeps websites away from a node without API keys: any page can post to it, and read from it after DNS rebinding."""

import re
import socket
from contextlib import suppress
from ipaddress import ip_address
from urllib.parse import urlsplit

from live_bridge.config import NodeSettings
from live_bridge.http.types import Request

_FIXED_ORIGIN = re.compile(r"https://.+|http://(localhost|[0-9.]+|\[[0-9a-f:]+\])(:[0-9]+)?")
"""Origins that DNS rebinding cannot lead to a node."""
_PRIVATE_SUFFIXES = (".localhost", ".local", ".internal", ".home.arpa", ".svc")
"""Nobody can register such a name in the public DNS."""


def is_foreign_page(origin: bytes, request: Request, settings: NodeSettings) -> bool:
    """Return whether any website could have sent a request: browsers post plain text without asking first.

    A page behind the same reverse proxy is no stranger, unless its name may have been rebound to this host.
    """
    text, allowed = origin.decode("latin-1"), settings.api.cors_origins
    is_website = text == "null" or text.startswith(("http:", "https:"))  # desktop apps and extensions have other schemes
    is_same = request.header(b"sec-fetch-site") == b"same-origin" or origin.partition(b"//")[2] == request.header(b"host")
    return is_website and text not in allowed and "*" not in allowed and not (is_same and _FIXED_ORIGIN.fullmatch(text))


def foreign_host(request: Request, settings: NodeSettings) -> str | None:
    """Return the `Host` of a GET that may come from a rebound name. Such a request has no `Origin`.

    Programs may use any name for the API, and for a node that its owner has opened to other hosts.
    """
    is_browser = (request.header(b"user-agent") or b"").startswith(b"Mozilla/")
    is_checked = is_browser or (settings.listens_on_loopback and not request.path.startswith("/v1/"))
    if not is_checked or settings.tls.cert_file or "*" in settings.api.cors_origins:  # no certificate fits a rebound name
        return None
    host = (request.header(b"host") or b"").decode("latin-1")
    name = _host_name(f"//{host}")
    with suppress(ValueError):
        ip_address(name)
        return None
    own = settings.advertise, f"//{settings.listen}", f"//{settings.members.address}", f"//{socket.gethostname()}"
    is_known = name in {_host_name(url) for url in (*own, *settings.api.cors_origins) if url}
    return None if is_known or "." not in name or name.endswith(_PRIVATE_SUFFIXES) else host


def _host_name(url: str) -> str:
    try:
        return (urlsplit(url).hostname or "").removesuffix(".")
    except ValueError:
        return url
