"""Run full nodes and a vault with everything on, and restore them from the vault. Exits with 1 if a check fails."""

import argparse
import asyncio
import os
import shutil
import sys
import tempfile
from pathlib import Path

from tests.soak.thrash.long.cluster import FULL_NODES
from tests.soak.thrash.long.life import Plan
from tests.soak.thrash.long.report import say
from tests.soak.thrash.long.run import LongRun


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak.thrash.long", description=__doc__)
    parser.add_argument("sources", nargs="+", type=Path, help="directories with real files; they are only read")
    parser.add_argument("--minutes", type=float, default=60, help="how long the workloads run at least")
    parser.add_argument("--gigabytes", type=float, default=12, help="store sources until they have this much")
    parser.add_argument("--nodes", type=int, choices=FULL_NODES, default=10, help="the number of full nodes")
    parser.add_argument("--directory", type=Path, help="keep the data here, or resume the run that has left it")
    options = parser.parse_args()
    if sys.platform != "linux" or not all(map(shutil.which, ("git", "restic"))):
        parser.error("the long run needs Linux, git and restic")
    for name in [name for name in os.environ if name.startswith(("DFS_", "XDG_"))]:
        del os.environ[name]  # the dashboard would inherit them

    root = options.directory or Path(tempfile.mkdtemp(prefix="dfs-long-", dir="/var/tmp"))
    root.mkdir(exist_ok=True)
    say(f"data and logs are in {root}")
    sources = [source.resolve() for source in options.sources]
    plan = Plan(60 * options.minutes, 1e9 * options.gigabytes, sources, options.nodes)
    failures = asyncio.run(LongRun(root.resolve(), plan).run())
    if failures:
        say("\n".join([f"these checks have failed; see {root}", *failures]))
        return 1
    if not options.directory:
        shutil.rmtree(root)
    say("all checks have passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
