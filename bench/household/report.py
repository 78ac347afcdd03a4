"""The table of costs, the budgets, and the comparison of two sizes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from bench.figure import table
from bench.household.files import HouseholdFiles
from bench.household.household import Cost
from bench.household.jobs import JOBS, SAVE_WITH_SNAPSHOT
from bench.household.pace import Tenth

NODE_MIB_MAX = 400
COMMAND_MIB_MAX = 300
SAVE_READ_MAX = 20_000_000
SCAN_READ_MAX = 200  # for each chunk: the leader and the vault also scan their lists of chunks for a restore point
GROWTH_MAX = 1.5  # relative to the growth of the files: 15 times the CPU time for 10 times the files
SMALL_GROWTH_MAX = 2.0
NOISE_CPU_S = 0.5

COLUMNS = (
    "s",
    "CPU s: command",
    "nodes",
    "MiB: command",
    "a node",
    "MB read: command",
    "full nodes",
    "vault",
    "note",
)


class Results(msgspec.Struct):
    """The costs of the finished jobs of a run, by title."""

    files: int
    costs: dict[str, Cost] = {}
    unfinished: str = ""  # the job that is being measured


def row(title: str, cost: Cost) -> str:
    times = [f"{seconds:,.1f}" for seconds in (cost.seconds, cost.command_cpu_s, cost.nodes_cpu_s)]
    memory = [f"{mib:.0f}" for mib in (cost.command_mib, cost.node_mib)]
    reads = [f"{read / 1e6:,.0f}" for read in (cost.command_read, cost.full_nodes_read, cost.vault_read)]
    return f"| {' | '.join([title, *times, *memory, *reads, cost.note])} |"


def pace_table(tenths: Sequence[Tenth]) -> str:
    rows = {
        f"tenth {number}": [
            f"{tenth.photo_share:.0%}",
            f"{tenth.files_per_s:,.0f}",
            f"{tenth.nodes_cpu_s_per_file * 1e3:.2f}",
            f"{tenth.written_per_file / 1e3:.1f}",
        ]
        for number, tenth in enumerate(tenths, 1)
    }
    return table(("photos", "files a second", "for each file: CPU ms of the nodes", "KB that they wrote"), rows)


def missed_budgets(results: Results) -> Iterator[str]:
    for title, cost in results.costs.items():
        if cost.node_mib > NODE_MIB_MAX:
            yield f"{title}: a node needed {cost.node_mib:.0f} MiB, and may have {NODE_MIB_MAX}"
        if cost.command_mib > COMMAND_MIB_MAX:
            yield f"{title}: a command needed {cost.command_mib:.0f} MiB, and may have {COMMAND_MIB_MAX}"
    save = results.costs.get(SAVE_WITH_SNAPSHOT.title)
    if save is None:
        return
    read = save.full_nodes_read + save.vault_read
    read_max = SAVE_READ_MAX + SCAN_READ_MAX * HouseholdFiles(results.files).photo_count
    if read > read_max:
        yield f"{SAVE_WITH_SNAPSHOT.title}: the nodes read {read / 1e6:.0f} MB, and may read {read_max / 1e6:.0f}"


def growth_table(smaller: Results, larger: Results) -> str:
    rows = {}
    for title, cost in larger.costs.items():
        if (before := smaller.costs.get(title)) is not None:
            rows[title] = [f"{cost.cpu_s / max(before.cpu_s, 0.01):.1f}", f"{cost.read / max(before.read, 1):.1f}"]
    return table((f"{larger.files:,} to {smaller.files:,} files: CPU time", "bytes read"), rows)


def excessive_growth(smaller: Results, larger: Results) -> Iterator[str]:
    """Name the jobs whose CPU time has grown too much.

    Bytes read are not judged: they leap once the catalog no longer fits into SQLite's cache.
    """
    for job in JOBS:
        if job.title not in smaller.costs or job.title not in larger.costs:
            continue
        factor_max = SMALL_GROWTH_MAX if job.small else GROWTH_MAX * larger.files / smaller.files
        before, after = smaller.costs[job.title].cpu_s, larger.costs[job.title].cpu_s
        if after > before * factor_max + NOISE_CPU_S:
            yield f"{job.title}: the CPU time grew from {before:.1f} s to {after:.1f} s, over {factor_max:.0f} times"
