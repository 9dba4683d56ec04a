"""Takes the picture of the live page in docs/live.png: `python -m tests.live_bridge.take_screenshot [--seconds S]`."""

import argparse
import asyncio
import re
import signal
import subprocess
import sys
from pathlib import Path

from tests.live_bridge.chromium import MISSING, chromium, found, tab

ROOT = Path(__file__).parents[2]
FILE = ROOT / "docs" / "live.png"
WIDTH, HEIGHT = 1280, 800
MARKET = ("up", "--nodes", "5", "--time-scale", "8", "--load", "1", "market.duel_rate=0.5")
"""Busy enough for requests to travel, and with duels more often than usual."""
LIVELY = "document.querySelectorAll('#duels b').length >= 2 && document.querySelectorAll('#ways .flow').length >= 4"
"""What the picture is to show: it waits for it."""


async def take(browser: str, url: str, seconds: float) -> bytes:
    """Watch a page for a while and take its picture (PNG)."""
    async with tab(browser, WIDTH, HEIGHT) as page:
        await page.open(url)
        await asyncio.sleep(seconds)  # curves and counts grow with time
        await page.until(LIVELY)
        return await page.shot(whole=True)


def main() -> int:
    """Put a market up, watch it, take its picture, end it."""
    parser = argparse.ArgumentParser(description="Take a picture of the live page.")
    parser.add_argument("--seconds", type=float, default=20.0, help="on the wall that the market has run by then, at least")
    parser.add_argument("--out", type=Path, default=FILE)
    args = parser.parse_args()
    if found() is None:
        sys.stderr.write(f"{MISSING}\n")
        return 2
    words = [sys.executable, "-m", "live_bridge", *MARKET]
    with chromium() as browser, subprocess.Popen(words, cwd=ROOT, stdout=subprocess.PIPE, text=True) as market:
        assert market.stdout is not None
        try:
            url = next(match[1] for line in market.stdout if (match := re.search(r"dashboard: (\S+)", line)))
            args.out.write_bytes(asyncio.run(take(browser, url, args.seconds)))
        finally:
            market.send_signal(signal.SIGINT)
            market.communicate()
    return 0


if __name__ == "__main__":
    sys.exit(main())
