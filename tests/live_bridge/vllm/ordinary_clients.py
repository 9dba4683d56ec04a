"""What real and paced vLLM must do for the clients of `compare`."""

import math
from itertools import product

import orjson

from live_bridge.clock import Clock
from live_bridge.http.client import HttpClient
from live_bridge.ledger.client import read_json
from live_bridge.tools.traffic.clients import CHAT, OrdinaryClients
from live_bridge.tools.traffic.load_generator import LoadGenerator, Target
from live_bridge.tools.traffic.scenario import ClientSpec, RequestSpec

PROMPT = 60
DEMAND = [
    RequestSpec(0.0, 0, PROMPT, output, 1, 60.0, tier=1, client=ClientSpec(1, limit))
    for output, limit in product((1, 2, 39, 40), (0, 40, 10**6))
]


async def assert_exact_lengths(client: HttpClient, target: Target, clients: OrdinaryClients) -> None:
    for stream in False, True:
        results = await LoadGenerator([target], client, Clock(), stream=stream, clients=clients).play(DEMAND, math.inf)
        assert [(one.tokens, one.why) for one in results] == [(one.output_tokens, "") for one in DEMAND], results
    chat = {"model": target.model, "messages": clients.messages_of(DEMAND[0], 0, {}), "max_tokens": 1}
    usage = (await read_json(client, "POST", target.url + CHAT, orjson.dumps(chat)))["usage"]
    assert abs(usage["prompt_tokens"] - PROMPT) <= 1, usage
