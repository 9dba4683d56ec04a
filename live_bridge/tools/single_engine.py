"""Tools that measure or simulate engines need a fixed address for each, and must not scale anybody's replicas."""

from live_bridge.config import DNS_PREFIX
from live_bridge.redaction import without_secrets
from wwwserve.conf import ConfigError


def refuse_replica_sets(place: str, *urls: object) -> None:
    for url in map(str, urls):
        if url.startswith(DNS_PREFIX):
            raise ConfigError(
                f"{place} must name a single engine, got {without_secrets(url)}, which stands for several; "
                f"give a replica's own address, without {DNS_PREFIX}"
            )
