"""Takes the picture of the live page in docs/live.png: `python -m tests.live_bridge.take_screenshot [--seconds S]`."""

import argparse
import asyncio
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from playwright.async_api import Browser, Page, async_playwright

CHROMIUM = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome-stable", "google-chrome"))), None)
MISSING = "needs a Chromium: apt-get install chromium"
PATIENCE_S = 120.0
"""A limit for faults: however busy the machine is, nothing here takes that long."""
ROOT = Path(__file__).parents[2]
FILE = ROOT / "docs" / "live.png"
WIDTH, HEIGHT = 1280, 800
MARKET = ("up", "--time-scale", "5", "--load", "0.6")
"""At the full load, a GPU is seldom released."""
LIVELY = "now.nodes.some((node) => node.released && !node.usage) && document.querySelectorAll('#ways .flow').length >= 4"
"""What the picture waits for: a released GPU, and requests that travel."""
UNUSED_FEATURES = "WebUIOmniboxPopup", "WebUIOmniboxAimPopup", "InitialWebUI", "SpareRendererForSitePerProcess"
"""For these, Chromium starts further processes with each window, which take 40% of the tests' CPU time."""


@asynccontextmanager
async def chromium() -> AsyncIterator[Browser]:
    """Run the Chromium that is on PATH; Playwright downloads none."""
    args = [f"--disable-features={','.join(UNUSED_FEATURES)}"]
    async with async_playwright() as playwright, await playwright.chromium.launch(executable_path=CHROMIUM, args=args) as browser:
        yield browser


async def until(page: Page, expression: str) -> None:
    """Wait until an expression is true. Unlike `wait_for_function`, this needs no `eval`, which the page's policy forbids."""
    async with asyncio.timeout(PATIENCE_S):
        while not await page.evaluate(f"Boolean({expression})"):
            await asyncio.sleep(0.02)


async def take(browser: Browser, url: str, seconds: float) -> bytes:
    """Watch a page for a while and take its picture (PNG)."""
    async with await browser.new_page(viewport={"width": WIDTH, "height": HEIGHT}) as page:
        await page.goto(url)
        await asyncio.sleep(seconds)  # curves and counts grow with time
        await until(page, f"now && {LIVELY}")
        return await page.screenshot(full_page=True)


async def main() -> int:
    """Put a market up, watch it, take its picture, end it."""
    parser = argparse.ArgumentParser(description="Take a picture of the live page.")
    parser.add_argument("--seconds", type=float, default=60.0, help="on the wall that the market has run by then, at least")
    parser.add_argument("--out", type=Path, default=FILE)
    args = parser.parse_args()
    if CHROMIUM is None:
        sys.stderr.write(f"{MISSING}\n")
        return 2
    words = [sys.executable, "-m", "live_bridge", *MARKET]
    with subprocess.Popen(words, cwd=ROOT, stdout=subprocess.PIPE, text=True) as market:
        assert market.stdout is not None
        try:
            url = next(match[1] for line in market.stdout if (match := re.search(r"dashboard: (\S+)", line)))
            async with chromium() as browser:
                args.out.write_bytes(await take(browser, url, args.seconds))
        finally:
            market.send_signal(signal.SIGINT)
            market.communicate()
    return 0


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
