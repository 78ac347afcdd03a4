"""Live through the jobs of a household on three full nodes and a vault, from the first upload to a fire.

The files are small, so the costs are those of files and chunks, and not of bytes. The exit code is 1 if a job fails,
a file does not come back, a budget is exceeded, or with --beside if a cost has grown too much. Linux only.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import msgspec

from bench.figure import table
from bench.household import report
from bench.household.household import Cost, Household
from bench.household.jobs import FIRST_UPLOAD, JOBS, Job
from bench.household.report import Results

RESULTS_NAME = "results.json"
SMALL_ROUNDS = 3


def load(folder: Path) -> Results:
    return msgspec.json.decode((folder / RESULTS_NAME).read_bytes(), type=Results)


def save(folder: Path, results: Results) -> None:
    partial = folder / f"{RESULTS_NAME}.partial"
    partial.write_bytes(msgspec.json.encode(results))
    partial.replace(folder / RESULTS_NAME)


def measure(home: Household, job: Job) -> Cost:
    costs = [home.measure(job.work) for _ in range(SMALL_ROUNDS if job.small else 1)]
    costs.sort(key=lambda cost: cost.cpu_s)
    return costs[len(costs) // 2]


def run_job(home: Household, job: Job, results: Results) -> None:
    for step in job.before:
        step(home)
    is_repeated = results.unfinished == job.title
    results.unfinished = job.title
    save(home.folder, results)
    cost = measure(home, job)
    for step in job.after:
        step(home)
    if is_repeated:
        cost.note = f"{cost.note} (repeated after an interruption)".strip()
    results.costs[job.title] = cost
    results.unfinished = ""
    save(home.folder, results)


def run(home: Household, jobs: Sequence[Job], results: Results) -> None:
    """Run the jobs that `results` lacks, and print the costs of all."""
    print(f"{results.files:,} files\n\n{table(report.COLUMNS, {})}", flush=True)
    with ExitStack() as running:
        for machine in home.machines:
            running.callback(machine.stop)
            machine.resume()
        for job in jobs:
            if job.title not in results.costs:
                run_job(home, job, results)
            print(report.row(job.title, results.costs[job.title]), flush=True)
    print(f"\n{report.pace_table(results.costs[FIRST_UPLOAD.title].tenths)}")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.household", description=__doc__)
    parser.add_argument("files", type=int, nargs="?", default=30_000)
    parser.add_argument("--folder", type=Path, help="keep the run here; the same command resumes it")
    parser.add_argument("--beside", type=Path, metavar="FOLDER", help="compare with a finished run with fewer files")
    parser.add_argument("--port", type=int, default=21_000, help="the first of six ports")
    parser.add_argument("--python", type=Path, default=sys.executable, help="measure the dfs of this interpreter")
    parser.add_argument("--upload-only", action="store_true", help="stop after the first upload")
    return parser.parse_args()


def main() -> int:
    given = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the nodes are stopped
    smaller = load(given.beside) if given.beside else None
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as temporary:
        folder = (given.folder or Path(temporary)).absolute()
        folder.mkdir(parents=True, exist_ok=True)
        results = load(folder) if (folder / RESULTS_NAME).exists() else Results(given.files)
        if results.files != given.files:
            sys.exit(f"{folder} has a run with {results.files} files")
        home = Household(folder, given.files, given.port, given.python.absolute())
        run(home, [FIRST_UPLOAD] if given.upload_only else JOBS, results)
    failures = list(report.missed_budgets(results))
    if smaller is not None:
        print(f"\n{report.growth_table(smaller, results)}")
        failures += report.excessive_growth(smaller, results)
    for failure in failures:
        print(failure, file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
