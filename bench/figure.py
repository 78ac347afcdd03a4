"""Format measured values as lines or tables of a benchmark report, and read the memory use of a process."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Figure:
    """A measured value, which prints as one line of a report.

    `target` is the highest acceptable value, or 0 if there is none. `cpu_ms` is the CPU time used, or 0 if not
    measured.
    """

    name: str
    value: float
    unit: str = "ms"
    target: float = 0.0
    cpu_ms: float = 0.0

    @property
    def is_missed(self) -> bool:
        return 0 < self.target < self.value

    def __str__(self) -> str:
        line = f"{self.name:<52} {self.value:8.1f} {self.unit:<6}"
        line += f" (CPU {self.cpu_ms:6.1f} ms)" if self.cpu_ms else " " * 16
        if self.target:
            line += f" target {self.target:g}, {'MISSED' if self.is_missed else 'met'}"
        return line.rstrip()


def report(figures: Iterable[Figure]) -> int:
    """Print each figure as soon as it is measured. Return the exit code, which is 1 if a target is missed."""
    missed = False
    for figure in figures:
        print(figure, flush=True)
        missed |= figure.is_missed
    return int(missed)


def table(columns: Sequence[str], rows: Mapping[str, Sequence[str]]) -> str:
    """Format a Markdown table. `rows` maps the title of each row to its cells."""
    lines = [("", *columns), ["---"] * (len(columns) + 1), *((name, *cells) for name, cells in rows.items())]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines).replace("|  ", "| ")


def resident_mib(process: int | str = "self") -> float:
    """Return the current resident memory of a process in MiB. Linux only."""
    return _status_mib(process, "VmRSS")


def peak_mib(process: int) -> float:
    """Return the highest resident memory that a process has had, in MiB. Linux only."""
    return _status_mib(process, "VmHWM")


def _status_mib(process: int | str, field: str) -> float:
    found = re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{process}/status").read_text())
    assert found is not None
    return int(found[1]) / 1024
