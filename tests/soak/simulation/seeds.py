"""Run many seeds of the cluster simulation on all CPU cores, and report the failures.

    python -m tests.soak.simulation.seeds 7                          run one seed and print its trace and statistics
    python -m tests.soak.simulation.seeds 1-20000 --log seeds.txt    run the seeds that `seeds.txt` does not list yet
    python -m tests.soak.simulation.seeds 1-2000 --recovery          simulate emergencies and their recovery instead
    python -m tests.soak.simulation.seeds 1-500 --vaults             restore from copies of the vaults instead
    python -m tests.soak.simulation.seeds 1-300 --alerts             check what the receivers of alerts are told instead

The exit code is 1 if a seed fails.
"""

import argparse
import gc
import logging
import multiprocessing
import os
import sys
import time
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from dfs_core.errors import DfsError
from tests.soak.simulation.alerts import simulate_alerts
from tests.soak.simulation.attacks import attack
from tests.soak.simulation.cluster import NodeDied
from tests.soak.simulation.emergencies import simulate_recovery
from tests.soak.simulation.fires import SITUATIONS
from tests.soak.simulation.simulation import simulate
from tests.soak.simulation.vault_copies import simulate_vaults

_FAILURES = (AssertionError, DfsError, ExceptionGroup, RuntimeError, LookupError, TypeError, ValueError, OSError)
_PROGRESS_EVERY = 100  # seeds between two progress lines
_SEEDS_PER_PROCESS = 50  # then the process is replaced, so that leaks do not accumulate


@dataclass(frozen=True, slots=True)
class SeedResult:
    """The result of running one seed."""

    seed: int
    error: str  # the traceback, or empty if the seed passed
    cpu_s: float
    details: str = ""
    situations: tuple[str, ...] = ()


def try_seed(seed: int, fault_phase_s: float | None = None, *, kind: str = "faults") -> SeedResult:
    """Run one seed and return a failure instead of raising it. `kind` is "faults", or an option of `main`."""
    began = time.process_time()
    try:
        if kind == "attack":
            trace = attack(seed)
            return SeedResult(seed, "", time.process_time() - began, trace[:16])
        others = {"recovery": simulate_recovery, "vaults": simulate_vaults, "alerts": simulate_alerts}
        stats, trace = others[kind](seed) if kind in others else simulate(seed, fault_phase_s=fault_phase_s)
    except (*_FAILURES, NodeDied):
        return SeedResult(seed, traceback.format_exc(), time.process_time() - began)
    situations = tuple(each for each in SITUATIONS if each in stats)
    return SeedResult(seed, "", time.process_time() - began, f"{trace[:16]} {stats}", situations)


def _init_worker() -> None:
    """Initialize a worker process: disable logging, and exempt imported modules from Python's garbage collector."""
    logging.disable()
    gc.freeze()


def run_in_processes(
    seeds: Iterable[int], *, fault_phase_s: float | None, cores: int, kind: str = "faults"
) -> Iterator[SeedResult]:
    """Run `seeds` in `cores` processes and yield the results in order of completion."""
    # Spawn instead of fork: a seed must give the same run in every process.
    context = multiprocessing.get_context("spawn")
    with context.Pool(cores, initializer=_init_worker, maxtasksperchild=_SEEDS_PER_PROCESS) as pool:
        yield from pool.imap_unordered(partial(try_seed, fault_phase_s=fault_phase_s, kind=kind), seeds)


def run(seeds, results, log=None):
    """Run the seeds that `log` does not list yet and print the results. Return all failed seeds, sorted.

    `results` is a function that runs a list of seeds and yields a `SeedResult` for each.
    """
    began = time.perf_counter()
    cpu_s = 0.0
    known = _read_log(log)
    seeds = list(seeds)
    failed = [seed for seed in seeds if known.get(seed) == "failed"]
    left = [seed for seed in seeds if seed not in known]
    count = 0
    situations = Counter[str]()
    with log.open("a", encoding="utf-8") if log is not None else nullcontext() as log_file:
        for count, result in enumerate(results(left), 1):
            cpu_s += result.cpu_s
            situations.update(result.situations)
            if log_file is not None:
                print(
                    result.seed,
                    "failed" if result.error else "passed",
                    f"{result.cpu_s:.3f}",
                    file=log_file,
                    flush=True,
                )
            if result.error:
                failed.append(result.seed)
                print(f"seed {result.seed} failed:\n{result.error}", flush=True)
            elif len(left) == 1:
                print(result.seed, result.details)
            if count % _PROGRESS_EVERY == 0:
                print(_summary(count, began, cpu_s, failed), flush=True)
    for situation, seeds_with_it in situations.most_common():
        print(f"{seeds_with_it} seeds had {situation}")
    print(_summary(count, began, cpu_s, failed))
    return sorted(failed)


def _read_log(log: Path | None) -> dict[int, str]:
    """Return "passed" or "failed" for each seed that an earlier run recorded in `log`."""
    if log is None or not log.exists():
        return {}
    lines = [line.split() for line in log.read_text(encoding="utf-8").splitlines()]
    return {int(words[0]): words[1] for words in lines if len(words) == 3}


def _summary(count: int, began: float, cpu_s: float, failed: list[int]) -> str:
    took_s = time.perf_counter() - began
    outcome = f"failed: {sorted(failed)}" if failed else "none failed"
    return f"{count} seeds in {took_s:.0f} s, {cpu_s:.0f} s of CPU time; {outcome}"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak.simulation.seeds")
    parser.add_argument("seeds", help="a seed, or a range such as 1-20000")
    parser.add_argument("--storm", type=float, metavar="SECONDS", help="duration of the faults, in virtual time")
    for kind, what in (
        ("attack", "an attacker's requests"),
        ("recovery", "emergencies and their recovery"),
        ("vaults", "restores from copies of the vaults"),
        ("alerts", "weeks of failures and their alerts"),
    ):
        parser.add_argument(f"--{kind}", dest="kind", action="store_const", const=kind, help=f"simulate {what}")
    parser.set_defaults(kind="faults")
    parser.add_argument("--cores", type=int, default=os.cpu_count() or 1)
    parser.add_argument("--log", type=Path, metavar="FILE", help="record results here and skip recorded seeds")
    arguments = parser.parse_args()
    first, _, last = arguments.seeds.partition("-")
    results = partial(run_in_processes, fault_phase_s=arguments.storm, cores=arguments.cores, kind=arguments.kind)
    return bool(run(range(int(first), int(last or first) + 1), results, arguments.log))


if __name__ == "__main__":
    sys.exit(main())
