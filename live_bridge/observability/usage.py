"""`live_bridge usage`: who has used a node, by API key and model, since its start."""

import argparse
import asyncio
from collections import Counter, defaultdict

from prometheus_client.parser import text_string_to_metric_families

from live_bridge.config import NodeSettings
from live_bridge.errors import UserError
from live_bridge.http.types import HttpError
from live_bridge.node.command_client import KEY_VARIABLE, command_client, node_url
from live_bridge.node.control import add_node_arguments
from live_bridge.node.stored_settings import command_settings
from live_bridge.tables import attainment_text, print_table, printable

MOST_BYTES = 64 << 20
HEAD = ("key", "model", "requests", "in time", "by peers", "prompt tokens", "answer tokens")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "url", nargs="?", metavar="URL", help=f"of a node, which gets the API key in {KEY_VARIABLE} (default: the own node)"
    )
    add_node_arguments(parser)


def run(args: argparse.Namespace) -> int:
    settings = command_settings(args.config, args.data_dir)
    rows = table(asyncio.run(_read(settings, (args.url or node_url(settings)).rstrip("/"))))
    print_table([HEAD, *rows], text_columns=2)
    return 0


async def _read(settings: NodeSettings, url: str) -> str:
    """Read the metrics of a node.

    errors   UserError
    """
    async with command_client(settings, url) as client:
        try:
            with await client.request("GET", f"{url}/metrics", first_byte_timeout_s=10.0) as reply:
                text = (await reply.body(MOST_BYTES)).decode()
                if reply.status == 403:
                    raise UserError(f"{url}/metrics: refuses the request: {printable(text[:300])}")
        except HttpError as error:
            raise UserError(f"{error}; is the node running? Pass its URL as the argument") from None
    if "wwwserve_key_requests" not in text:
        raise UserError(f"{url}/metrics: has no usage; is this a node of this version?")
    return text


def table(metrics: str) -> list[tuple[str, ...]]:
    """Return a row for each key and model, the greatest use first. Abandoned requests are neither in time nor late."""
    found: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    for family in text_string_to_metric_families(metrics):
        if family.name in {"wwwserve_key_requests", "wwwserve_key_tokens"}:
            for sample in family.samples:
                used = found[sample.labels["key"], sample.labels["model"]]
                for name in ("result", "provider", "type"):
                    used[sample.labels.get(name, "")] += round(sample.value)
    rows = []
    for (key, model), used in sorted(found.items(), key=lambda item: -item[1]["prompt"] - item[1]["completion"]):
        ended = used["attained"] + used["missed"]
        in_time = attainment_text(used["attained"] / ended) if ended else "-"
        counts = used["self"] + used["peer"], in_time, used["peer"], used["prompt"], used["completion"]
        rows.append((key or "-", model, *map(str, counts)))
    return rows
