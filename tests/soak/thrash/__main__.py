"""Run the thrasher on real nodes: `python -m tests.soak.thrash [--nodes N] [SECONDS [SEED…]]`.

The exit code is 1 if a check fails.
"""

import argparse
import asyncio
import logging
import sys
import tempfile
import time
import traceback
from pathlib import Path

from tests.soak.thrash.nodes import NODES, may_read_proc
from tests.soak.thrash.storm import Thrash


def main() -> int:
    if not may_read_proc():
        print("the thrasher needs Linux's /proc to find the process that opened a connection", file=sys.stderr)
        return 2
    parser = argparse.ArgumentParser(prog="python -m tests.soak.thrash")
    parser.add_argument("--nodes", type=int, default=NODES)
    parser.add_argument("seconds", type=float, nargs="?", default=300.0)
    parser.add_argument("seeds", type=int, nargs="*", default=[1])
    options = parser.parse_args()
    if options.nodes < NODES:
        parser.error(f"the thrasher needs at least {NODES} nodes")
    logging.getLogger("dfs.s3").setLevel(logging.ERROR)  # the gateways log every 503
    failed = []
    for seed in options.seeds:
        began = time.monotonic()

        def report(text: str, began: float = began) -> None:
            print(f"  {time.monotonic() - began:6.1f} s  {text}", flush=True)

        with tempfile.TemporaryDirectory(prefix="dfs-thrash-") as folder:
            try:
                stats = asyncio.run(Thrash(Path(folder), seed, report, options.nodes).run(options.seconds))
            except (AssertionError, ExceptionGroup):
                failed.append(seed)
                traceback.print_exc()
            else:
                print(f"seed {seed}: {stats}", flush=True)
    print(f"failed: {failed}" if failed else "nothing was lost")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
