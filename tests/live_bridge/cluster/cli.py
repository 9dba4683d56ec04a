"""Run networks of real nodes in virtual time, with overlapping faults from a seed, and check their invariants."""

import argparse
import asyncio
import gc
import io
import multiprocessing
import os
import shlex
import shutil
import sys
import tempfile
import time
from contextlib import redirect_stdout
from datetime import UTC, datetime
from pathlib import Path

from . import accidents, accounts, bills, invariants  # noqa: F401 - importing the first registers its faults
from .cluster import POLICIES, SimulatedCluster
from .faults import FAULTS, long_outage
from .hooks import seed_randomness
from .planted_bugs import BUGS

DEFAULT_FAULTS = [*FAULTS, "burst", "burst", "crash"]
INVARIANTS = [*invariants.INVARIANTS, *accounts.INVARIANTS]
MAX_EXAMPLES = 3


def parse_arguments():
    """Return all options, and the words of those that describe a run apart from its seed."""
    seeds = argparse.ArgumentParser(add_help=False)
    seeds.add_argument("--seeds", type=int, nargs="+", default=[0], metavar="SEED")
    parser = argparse.ArgumentParser(f"python -m {__package__}", description=__doc__, parents=[seeds])
    parser.add_argument(
        "--bills", action="store_true", help="check a pool's bills over a month's end; ignores the next ten options"
    )
    parser.add_argument("--nodes", type=int, choices=range(3, 9), help="default: 3 or 4")
    parser.add_argument("--market", choices=("open", "quotes", "wwwserve"), help="default: wwwserve in every fifth seed, else open")
    parser.add_argument("--policy", choices=POLICIES, help="default: ppo_router in odd seeds of the open market, else the default")
    parser.add_argument("--as-trained", action="store_true", help="serve ppo_router as trained, with handovers within seconds")
    parser.add_argument("--escrow-sellers", type=int, help="those that take no vouchers (default: one in every third seed)")
    parser.add_argument("--keeper-away", type=float, metavar="MINUTES", help="end with an outage of the keeper, with few requests")
    parser.add_argument("--minutes", type=float, default=1.0, help="virtual time in which faults begin")
    parser.add_argument("--rate", type=float, default=0.5, help="requests per second, without bursts")
    parser.add_argument("--start", type=datetime.fromisoformat, default="2027-01-15T12:00", help="date and time in UTC")
    parser.add_argument("--faults", nargs="*", choices=FAULTS, default=DEFAULT_FAULTS, help="repeat one to make it likelier")
    parser.add_argument("--plant", choices=BUGS, help="add a bug to the nodes")
    parser.add_argument("--keep", action="store_true", help="keep the files of seeds that pass, too")
    return parser.parse_args(), seeds.parse_known_args()[1]


async def collect_garbage():
    """Finalizers must run at the same virtual times in each run."""
    gc.disable()
    while True:
        gc.collect()
        await asyncio.sleep(60)


async def simulate(kernel, seed, args):
    """Return a summary, and the violations by invariant."""
    collector = asyncio.create_task(collect_garbage())
    market = args.market or ("wwwserve" if seed % 5 == 4 and not args.as_trained else "open")
    escrow_sellers = int(seed % 3 == 0) if args.escrow_sellers is None else args.escrow_sellers
    policy = args.policy or ("ppo_router" if args.as_trained or (market == "open" and seed % 2) else "default")
    cluster = SimulatedCluster(kernel, seed, args.nodes or 3 + seed // 2 % 2, market, escrow_sellers, policy)
    if args.as_trained:
        cluster.serve_as_trained()
    await cluster.start()
    await cluster.run(args.minutes, [FAULTS[name] for name in args.faults], args.rate)
    if args.keeper_away:
        await long_outage(cluster, args.keeper_away)
    complete = sum(request.is_complete for request in cluster.requests)
    takeovers = len(cluster.keepers) - 1
    releases = sum(member.engine.releases for member in cluster.members)
    summary = f"{len(cluster.outages)} outages, {takeovers} takeovers, {releases} releases"
    if args.as_trained:
        summary += f", {cluster.log.handovers} handovers, {cluster.log.returns} returns"
    summary += f", {complete} of {len(cluster.requests)} requests complete"
    violations = {check.__name__: [text async for text in check(cluster)] for check in INVARIANTS}
    collector.cancel()
    return f"{summary}, digest {cluster.digest()}", violations


def run_seed(kernel, seed, args, folder):
    os.chdir(folder)
    kernel.now_s = 0.0
    kernel.epoch_s = args.start.replace(tzinfo=args.start.tzinfo or UTC).timestamp()
    seed_randomness(kernel, seed)
    with redirect_stdout(io.StringIO()):  # of operators' commands
        summary, violations = kernel.run((bills.simulate if args.bills else simulate)(kernel, seed, args))
    print(f"seed {seed}: {summary}, {kernel.now_s:.0f} s in {time.process_time():.1f} CPU s")
    for name, texts in violations.items():
        if texts:
            print(f"  {name}: {len(texts)} violations", *texts[:MAX_EXAMPLES], sep="\n    ")
    sys.exit(any(violations.values()))


def main(kernel):
    args, options = parse_arguments()
    if args.plant:
        BUGS[args.plant]()
    gc.freeze()
    failures = 0
    for seed in args.seeds:
        folder = Path(tempfile.mkdtemp(prefix=f"cluster-{seed}-"))
        child = multiprocessing.get_context("fork").Process(target=run_seed, args=(kernel, seed, args, folder))
        child.start()
        child.join()
        if child.exitcode:
            failures += 1
            command = shlex.join([sys.orig_argv[0], "-m", __package__, "--seeds", str(seed), *options])
            print(f"  FAILED; repeat with: {command}")
        if child.exitcode or args.keep:
            print(f"  files: {folder}")
        else:
            shutil.rmtree(folder)
    print(f"{len(args.seeds) - failures} of {len(args.seeds)} seeds passed")
    return 1 if failures else 0
