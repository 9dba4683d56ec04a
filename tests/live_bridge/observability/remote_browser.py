"""Opens the dashboard of an invite-only node over a veth pair, and prints what it shows. Takes a folder.

Run it in network, mount and PID namespaces of its own. A browser cannot change its namespace, so this starts another one.
"""

import asyncio
import hashlib
import subprocess
import sys
from pathlib import Path

from live_bridge.http.client import HttpClient
from live_bridge.tools.cluster.local_cluster import LocalCluster, node
from tests.live_bridge.take_screenshot import PATIENCE_S, chromium, until

HOST, KEY = "10.77.0.2", "sesame"
NETWORK = f"""
mount -t tmpfs tmpfs /run
ip netns add far
ip link add near type veth peer name far netns far
ip address add 10.77.0.1/24 dev near
ip link set near up
ip -n far address add {HOST}/24 dev far
ip -n far link set far up
ip -n far link set lo up
"""


async def main(folder: Path) -> None:
    subprocess.run(["sh", "-ec", NETWORK], check=True)
    keys = folder / "keys"
    keys.write_text(f"{hashlib.sha256(KEY.encode()).hexdigest()} ann - - - - operator\n")
    settings = {"engine": {"kind": "fake"}, "policy": "paper", "listen": f"{HOST}:9000"}
    member = node("far", folder / "far", 9000, settings | {"members": {"address": f"{HOST}:9443"}, "api": {"keys_file": str(keys)}})
    member = member._replace(url=f"http://{HOST}:9000", words=("ip", "netns", "exec", "far", *member.words))
    async with HttpClient() as client, LocalCluster(client, ready_s=PATIENCE_S, stop_s=10.0) as cluster, chromium() as browser:
        await cluster.start([member])
        page = await browser.new_page()
        await page.goto(member.url)
        await until(page, "$('news').dataset.state !== 'waiting'")
        print("without a key:", await page.get_attribute("#news", "data-state"))
        await page.fill("#key", KEY)
        await page.keyboard.press("Enter")
        await until(page, "$('news').dataset.state === 'live'")
        print("with its key: live,", await page.text_content("#name"))


if __name__ == "__main__":
    assert subprocess.check_output(["ip", "-o", "link", "show", "up"]).count(b"\n") == 1, "needs a network namespace of its own"
    asyncio.run(main(Path(sys.argv[1])))
