"""Prints what whole nodes report as their traffic shifts: `python -m tests.live_bridge.shifting_traffic FOLDER`.

They get the traffic of their policy's training, then short chats, then the first again.
They run in virtual time, which replaces the clocks of this process.
"""

import json
import os
import sys
from pathlib import Path

from benchmarks import virtual_nodes

POLICY, NODES, SEED = "ppo_router", 3, 0
CHATS_FROM_S, CHATS_UNTIL_S, HORIZON_S = 120, 840, 1560
CHAT = {"prompt_tokens": 60, "output_tokens": 150, "forecast_tokens": 150}
LOG_FILE_BYTES = 100_000


async def play(folder):
    from benchmarks.quote.nodes import config_of
    from live_bridge.scheduler import event_log
    from live_bridge.tools.traffic.replay import members_of, replay

    event_log.FILE_BYTES = LOG_FILE_BYTES
    config = config_of([POLICY], NODES, HORIZON_S, SEED, "--load=0.5")
    episode = config.simulate([]).without_clients()
    demand = [one._replace(**CHAT) if CHATS_FROM_S <= one.arrival_s < CHATS_UNTIL_S else one for one in episode.demand]
    episode = episode._replace(demand=demand)
    config = config._replace(overrides=config.overrides | {"capacity.as_trained": True})
    statuses = []

    async with virtual_nodes.in_virtual_time(members_of(config, episode, POLICY, folder)) as nodes:

        async def read(url):
            with await nodes.client.request("GET", f"{url}/status") as reply:
                status = json.loads(await reply.body(1 << 20))
            return {key: status[key] for key in ("handover", "totals")}

        async def watch(clock):
            for time_s in CHATS_FROM_S, CHATS_UNTIL_S, HORIZON_S:
                await clock.sleep(time_s - clock.now())
                statuses.append([await read(url) for url in nodes.urls])

        await replay(nodes, episode, meanwhile=watch)
    return dict(zip(("before", "during", "after"), statuses, strict=True))


if __name__ == "__main__":
    loop = virtual_nodes._Loop()
    virtual_nodes._patch(loop, keeps_event_logs=True)
    print(json.dumps(loop.run_until_complete(play(Path(sys.argv[1])))), flush=True)
    os._exit(0)
