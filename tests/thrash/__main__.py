"""Run the thrasher on real nodes: `python -m tests.thrash [SECONDS [SEED…]]`. The exit code is 1 if a check fails."""

import asyncio
import logging
import sys
import tempfile
import time
import traceback
from pathlib import Path

from tests.thrash.nodes import may_read_proc
from tests.thrash.storm import Thrash


def main() -> int:
    if not may_read_proc():
        print("the thrasher needs Linux's /proc to find the process that opened a connection", file=sys.stderr)
        return 2
    fault_phase_s = float(sys.argv[1]) if len(sys.argv) > 1 else 300.0
    logging.getLogger("dfs.s3").setLevel(logging.ERROR)  # the gateways log every 503
    failed = []
    for seed in [int(text) for text in sys.argv[2:]] or [1]:
        began = time.monotonic()

        def report(text: str, began: float = began) -> None:
            print(f"  {time.monotonic() - began:6.1f} s  {text}", flush=True)

        with tempfile.TemporaryDirectory(prefix="dfs-thrash-") as folder:
            try:
                stats = asyncio.run(Thrash(Path(folder), seed, report).run(fault_phase_s))
            except (AssertionError, ExceptionGroup):
                failed.append(seed)
                traceback.print_exc()
            else:
                print(f"seed {seed}: {stats}", flush=True)
    print(f"failed: {failed}" if failed else "nothing was lost")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
