"""Measure the startup time and the imports of the command line: `--version`, `--help`, `ls` and `status`.

    python -m bench.startup [ROUNDS]

The targets on an idle machine are 0.25 s for `--version` and 0.4 s for `ls` on a running node.
"""

from __future__ import annotations

import asyncio
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from dfs_core.local import LocalCluster
from tests.support.cli import Cli

ROUNDS = 20
TARGETS_S = {"--version": 0.25, "ls": 0.4}
BASE_PORT = 18_100
SLOWEST_IMPORTS = 12


def timed(command: Sequence[str], environment: Mapping[str, str] | None = None) -> float:
    """Run `command`, which must succeed, and return the seconds that it took.

    This starts a new interpreter, unlike `Cli.ok`, which forks a warm one.
    """
    started = time.perf_counter()
    subprocess.run(command, env=environment, capture_output=True, check=True)
    return time.perf_counter() - started


def imports(cli: Cli, *words: str) -> tuple[int, list[tuple[float, str]]]:
    """Return the number of modules that a command imports, and the slowest as (self time in milliseconds, name)."""
    command = cli.command(*words)
    command[1:1] = ["-X", "importtime"]
    shown = subprocess.run(command, env=cli.environment, capture_output=True, text=True, check=True).stderr
    rows = [line.removeprefix("import time:").split("|") for line in shown.splitlines() if "|" in line]
    found = [(int(own) / 1000, name.strip()) for own, _, name in rows if own.strip().isdigit()]
    return len(found), sorted(found, reverse=True)[:SLOWEST_IMPORTS]


def report(cli: Cli, rounds: int) -> list[str]:
    """Time each command `rounds` times, and return the lines of the report."""
    lines = [f"{'command':<22} {'median':>8} {'slowest':>8} {'target':>8} {'modules':>8}"]
    for words in (("--version",), ("--help",), ("ls",), ("ls", "--json"), ("status",)):
        times = [timed(cli.command(*words), cli.environment) for _ in range(rounds)]
        count, _ = imports(cli, *words)
        target = f"{TARGETS_S[words[0]]:.2f} s" if words[0] in TARGETS_S and len(words) == 1 else ""
        lines.append(
            f"{' '.join(words):<22} {statistics.median(times):6.3f} s {max(times):6.3f} s {target:>8} {count:8}"
        )
    bare = [timed([sys.executable, "-c", "pass"]) for _ in range(rounds)]  # the baseline: Python's own startup
    lines.append(f"{'python -c pass':<22} {statistics.median(bare):6.3f} s {max(bare):6.3f} s")
    lines.append("")
    lines.append("slowest imports of `ls` (self time, measured with -X importtime, which adds overhead)")
    lines += [f"  {own_ms:6.1f} ms  {name}" for own_ms, name in imports(cli, "ls")[1]]
    return lines


def main(rounds: int = ROUNDS) -> list[str]:
    """Run the benchmark against a temporary node. Print the report and return its lines."""
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as folder:
        cluster = LocalCluster(Path(folder) / "local")
        try:
            asyncio.run(cluster.up(1, base_port=BASE_PORT))
            cli = Cli(Path(folder))
            for number in range(5):
                cli.ok("store", "-", "--key", f"key {number}", given=b"x")
            lines = report(cli, rounds)
        finally:
            asyncio.run(cluster.down())
    print("\n".join(lines))
    return lines


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else ROUNDS)
