"""Count the calls that storing and retrieving files cost on three nodes, in this checkout and in the last release.

The counts hardly depend on the load of the machine, so they show a slowdown that is too small for a clock. For each row
that has grown, the report names the functions. The exit code does not depend on the figures.

    calls      that dfs makes, to Python and C functions
    OS calls   those of them that go to the module `os`
    SQL        calls that execute statements
    hand-offs  of work to a thread
    entries    of the log

The row "start of store" counts all calls while a new process imports what `store` needs first. The row
"form 12 nodes" counts those of all nodes while eleven join a new cluster, start and connect.
Data lanes, S3, uvloop and the time spent in C or in the kernel are not covered.
"""

from __future__ import annotations

import argparse
import io
import json
import os
import subprocess
import sys
import tarfile
import tempfile
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.figure import table
from tests.released.program import LAST_RELEASE, RELEASES, ROOT, extract

Rows = dict[str, Counter[str]]  # for each row, the calls by "caller > callee"

COUNTING = Path(__file__).with_name("counting.py")
NOISE = 0.01  # most rows differ by less between two runs of the same code
NAMED_MAX = 8
KINDS = {
    "OS calls": ("posix:",),
    "SQL": ("Connection.execute", "Cursor.execute"),
    "hand-offs": (":to_thread", ".run_in_executor"),
}


def unpack(release: str, folder: Path) -> None:
    """Write the source of `release` into `folder`, with its tests, since today's `World` may not fit its nodes."""
    command = ["git", "-c", f"safe.directory={ROOT}", "archive", RELEASES[release], "dfs_core", "dfs_tui", "tests"]
    packed = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if packed.returncode:
        raise SystemExit(f"cannot read {release} from the git history; use a full clone: {packed.stderr.decode()}")
    with tarfile.open(fileobj=io.BytesIO(packed.stdout)) as archive:
        extract(archive, folder)


def count(tree: Path) -> Rows:
    """Count the calls of the source in `tree`, in a new process."""
    variables = {name: value for name, value in os.environ.items() if not name.startswith("DFS_")}
    variables |= {"PYTHONPATH": str(tree), "PYTHONHASHSEED": "0", "DFS_MDNS": "off"}
    with tempfile.NamedTemporaryFile() as result:
        if subprocess.run([sys.executable, COUNTING, result.name], cwd=tree, env=variables, check=False).returncode:
            raise SystemExit(f"counting has failed in {tree}")
        return {row: Counter(calls) for row, calls in json.load(result).items()}


def medians(rounds: Sequence[Rows]) -> Rows:
    """Return each row from the round in which its total is the median."""
    middle = (len(rounds) - 1) // 2
    return {row: sorted((rows[row] for rows in rounds), key=Counter.total)[middle] for row in rounds[0]}


def by_kind(calls: Counter[str]) -> list[int]:
    """Return the number of calls of each of `KINDS`, and that of the log entries."""
    counts = []
    for marks in KINDS.values():
        matching = [name for name in calls if any(mark in name.partition(" > ")[2] for mark in marks)]
        counts.append(sum(calls[name] for name in matching))
    return [*counts, calls["entries"]]


def with_difference(now: int, before: int) -> str:
    return f"{now:,}" if now == before else f"{now:,} ({now - before:+,})"


def report(today: Rows, released: Rows, release: str) -> str:
    """Return the table, and the calls that have grown most in each row that has grown."""
    cells = {}
    grown = []
    for row, calls in today.items():
        before = released[row]
        ratio = calls.total() / before.total()
        kinds = map(with_difference, by_kind(calls), by_kind(before))
        cells[row] = [f"{before.total():,}", f"{calls.total():,}", f"{ratio:.3f}", *kinds]
        if ratio > 1 + NOISE:
            lines = [f"{added:+9,} {name}" for name, added in (calls - before).most_common(NAMED_MAX)]
            grown.append("\n".join([f"{row}:", *lines]))
    columns = [f"calls: {release}", "this checkout", "ratio", *KINDS, "entries"]
    return "\n\n".join([table(columns, cells), *grown])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--release", choices=list(RELEASES)[-2:], default=LAST_RELEASE, help="compare with this one")
    parser.add_argument("--rounds", type=int, default=1, help="report the medians of so many rounds")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    today = []
    released = []
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as folder, ThreadPoolExecutor() as pool:
        unpack(options.release, Path(folder))
        for number in range(1, options.rounds + 1):
            print(f"round {number} of {options.rounds}", file=sys.stderr)
            of_release = pool.submit(count, Path(folder))
            today.append(count(ROOT))
            released.append(of_release.result())
    print(report(medians(today), medians(released), options.release))


if __name__ == "__main__":
    main()
