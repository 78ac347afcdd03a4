"""Run seeds of the model test for synced folders, and report the failures.

    python -m tests.soak.sync_model 7                         run one seed and print its diary
    python -m tests.soak.sync_model 1-2000 --log seeds.txt    run the seeds that `seeds.txt` does not list yet

The exit code is 1 if a seed fails.
"""

import argparse
import gc
import logging
import os
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from tests.soak.simulation.seeds import SeedResult, run
from tests.soak.sync_model.month import Month, months
from tests.support.memory_folder import memory_folder

_SEEDS_PER_NODE = 50  # a node with a long past is slower


def month_results(seeds: Sequence[int], kind: type[Month] = Month) -> Iterator[SeedResult]:
    for start in range(0, len(seeds), _SEEDS_PER_NODE):
        with memory_folder() as place, months(place, kind) as live:
            gc.freeze()
            for seed in seeds[start : start + _SEEDS_PER_NODE]:
                began, error, diary = time.process_time(), "", []
                try:
                    diary = live(seed)
                except AssertionError as broken:
                    error = str(broken)
                except Exception:  # noqa: BLE001 - reported like a broken law
                    error = traceback.format_exc()
                yield SeedResult(seed, error, time.process_time() - began, "\n".join(diary))
            gc.unfreeze()


def main(results: Callable[[Sequence[int]], Iterator[SeedResult]] = month_results) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak.sync_model")
    parser.add_argument("seeds", help="a seed, or a range such as 1-2000")
    parser.add_argument("--log", type=Path, metavar="FILE", help="record results here and skip recorded seeds")
    arguments = parser.parse_args()
    if os.environ.get("PYTHONHASHSEED") != "0":  # the order of a set must be the same in each run
        os.execve(sys.executable, sys.orig_argv, {**os.environ, "PYTHONHASHSEED": "0", "DFS_MDNS": "off"})
    logging.disable()
    first, _, last = arguments.seeds.partition("-")
    return bool(run(range(int(first), int(last or first) + 1), results, arguments.log))


if __name__ == "__main__":
    sys.exit(main())
