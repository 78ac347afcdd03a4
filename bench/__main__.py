"""`python -m bench [NAME ...]`: run benchmarks one after another, each in its own process.

The results are printed and saved in bench/results/.
"""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

BENCHMARKS = (
    "startup",
    "cost",
    "transfers",
    "endpoint",
    "drive",
    "mount",
    "household",
    "unchanged_sync",
    "dashboard",
    "placement",
    "idle_traffic",
    "repair",
)
RESULTS = Path(__file__).parent / "results"


def main() -> int:
    """Run the benchmarks named on the command line, or all of `BENCHMARKS`. Return the first nonzero exit code, or
    0.
    """
    wanted = sys.argv[1:] or BENCHMARKS
    unknown = [name for name in wanted if name not in BENCHMARKS]
    if unknown:
        print(f"no such benchmark: {', '.join(unknown)}; choose from {', '.join(BENCHMARKS)}", file=sys.stderr)
        return 2
    RESULTS.mkdir(exist_ok=True)
    worst = 0
    for name in wanted:
        print(f"== {name}", flush=True)
        done = subprocess.run([sys.executable, "-m", f"bench.{name}"], stdout=subprocess.PIPE, text=True, check=False)
        print(done.stdout, flush=True)
        (RESULTS / f"{time.strftime('%Y%m%d-%H%M%S')}-{name}.txt").write_text(done.stdout)
        worst = worst or done.returncode
    return worst


if __name__ == "__main__":
    sys.exit(main())
