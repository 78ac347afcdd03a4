"""Store the same real files with dfs and with other programs, edit them, and count the bytes.

    sudo python -m bench.stored_bytes DATA [PROGRAM …] [--rounds 3] [--saves 100] [--only SET …]

DATA is a directory for the files (210 MB). It is filled on the first run, which needs Debian. Each PROGRAM must be in
PATH: restic, borg, syncthing (version 2, with curl), garage or minio (both with rclone). The default is dfs alone.

The figures are the MB that each step adds to one copy including metadata (`disk`), that the clients send (`up`) and
that the nodes send to each other (`between`). They do not depend on the machine's speed or load. They are medians,
because restic and borg cut chunks at other places in each round.
"""

from __future__ import annotations

import argparse
import json
import signal
import sys
import tempfile
from pathlib import Path
from statistics import median
from typing import Any

from bench.stored_bytes import workload
from bench.stored_bytes.lab import Lab
from bench.stored_bytes.measure import measure
from bench.stored_bytes.programs import PROGRAMS

Results = dict[str, dict[str, Any]]  # by step


def run(name: str, options: argparse.Namespace) -> Results:
    """Measure one program. Each step's figures also go to standard error as a line of JSON."""
    results = {}
    with tempfile.TemporaryDirectory(prefix="bytes-") as directory:
        lab = Lab(Path(directory))
        try:
            for result in measure(lab, PROGRAMS[name](lab), options.data, options.saves, options.only):
                print(json.dumps({"program": name, **result}), file=sys.stderr, flush=True)
                results[result["step"]] = result
        except BaseException:
            print((lab.folder / "programs.log").read_text()[-3000:], file=sys.stderr)
            raise
        finally:
            lab.close()
    return results


def megabytes(size: float) -> str:
    value = max(size, 0) / 1e6
    return f"{value:.{0 if value >= 100 else 1 if value >= 1 else 2 if value >= 0.1 else 3}f}"


def print_table(figure: str, runs: dict[str, list[Results]]) -> None:
    print(f"\n| {figure}, MB | files | {' | '.join(runs)} |\n|---|{'--:|' * (len(runs) + 1)}")
    for step, first in next(iter(runs.values()))[0].items():
        medians = [median(results[step][figure] for results in rounds) for rounds in runs.values()]
        cells = " | ".join(map(megabytes, medians))
        print(f"| {step} | {megabytes(first['size'])} | {cells} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("data", type=lambda text: Path(text).resolve())
    parser.add_argument("programs", nargs="*", metavar="PROGRAM", choices=PROGRAMS, default="dfs")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--saves", type=int, default=100)
    parser.add_argument("--only", nargs="+", metavar="SET", choices=workload.SETS, default=())
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))  # so that the namespaces are deleted
    if not options.data.exists():
        workload.make(options.data)
    names = [options.programs] if isinstance(options.programs, str) else options.programs
    runs = {name: [run(name, options) for _ in range(options.rounds)] for name in names}
    for figure in ("disk", "up", "between"):
        print_table(figure, runs)


if __name__ == "__main__":
    main()
