"""The machines of the household, and a meter for what they and their commands use."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import msgspec
import psutil

from bench.figure import peak_mib
from bench.household.files import HouseholdFiles
from bench.household.machines import CommandRun, Machine, read_bytes, wait_until
from bench.household.pace import Progress, Tenth, tenths

NAMES = ("desk", "nas", "old", "spare", "vault", "new")
QUIET_S = 3
QUIET_CPU_S = 0.3  # of all nodes in that time; idle ones need a third of it


class Cost(msgspec.Struct):
    """What a job has used. Memory is the highest peak of one process, and all else is a sum."""

    seconds: float
    command_cpu_s: float
    nodes_cpu_s: float
    command_mib: float
    node_mib: float
    command_read: int
    full_nodes_read: int
    vault_read: int
    note: str = ""
    tenths: list[Tenth] = []  # only of the first upload

    @property
    def cpu_s(self) -> float:
        return self.command_cpu_s + self.nodes_cpu_s

    @property
    def read(self) -> int:
        return self.command_read + self.full_nodes_read + self.vault_read


class Household:
    """Three full nodes and a vault. `spare` replaces the full node `old`, and `new` is restored after the fire."""

    def __init__(self, folder: Path, files: int, base_port: int, python: Path) -> None:
        self.folder = folder
        self.files = HouseholdFiles(files)
        self.source = folder / "source"
        self.output = folder / "output"  # each download replaces it with a new folder
        self.sheet = folder / "sheet.txt"
        self.progress: list[Progress] = []  # the samples of the job that is being measured
        self._commands: list[CommandRun] = []
        self.machines = [
            Machine(folder / name, base_port + number, python, self._commands.append)
            for number, name in enumerate(NAMES)
        ]
        self.desk, self.nas, self.old, self.spare, self.vault, self.new = self.machines

    def measure(self, work: Callable[[Household], str | None]) -> Cost:
        """Run `work`, which may return a note and may start nodes, but must not end any."""
        for process in self._processes().values():
            Path(f"/proc/{process}/clear_refs").write_text("5")  # resets the peak of memory
        self._commands.clear()
        self.progress.clear()
        cpu_before, read_before, began = self._nodes_cpu_s(), self._reads(), time.monotonic()
        note = work(self)
        reads = {machine: read - read_before.get(machine, 0) for machine, read in self._reads().items()}
        vault_read = reads.pop(self.vault, 0)
        return Cost(
            seconds=time.monotonic() - began,
            command_cpu_s=sum(run.cpu_s for run in self._commands),
            nodes_cpu_s=self._nodes_cpu_s() - cpu_before,
            command_mib=max((run.peak_mib for run in self._commands), default=0),
            node_mib=max(map(peak_mib, self._processes().values()), default=0),
            command_read=sum(run.read_bytes for run in self._commands),
            full_nodes_read=sum(reads.values()),
            vault_read=vault_read,
            note=note or "",
            tenths=tenths(self.progress) if self.progress else [],
        )

    def sample_progress(self) -> None:
        """Note how many files are stored, and what the nodes have used so far."""
        status = self.desk.status()
        written = sum(psutil.Process(process).io_counters().write_bytes for process in self._processes().values())
        self.progress.append(
            Progress(status.keys, status.logical_bytes, time.monotonic(), self._nodes_cpu_s(), written)
        )

    def print_sheet(self) -> None:
        self.sheet.write_text(self.desk.dfs("recovery", "show").output.read_text())
        self.desk.dfs("recovery", "confirm")

    def back_up(self) -> None:
        """Take a snapshot, and wait until the vault alone could restore it."""

        def has_restore_point() -> bool:
            cover = self.desk.status().vaults
            is_newest = cover.snapshot >= number and cover.snapshot in cover.snapshot_on.values()
            return cover.restorable and is_newest and not cover.newer

        self.desk.dfs("recovery", "snapshot")
        with self.desk.client() as client:
            number = client.snapshots().snapshots[-1].number
        wait_until(has_restore_point, "a restore point")

    def wait_until_healthy(self) -> None:
        """Wait until a count that is newer than this call finds all copies in place."""

        def is_healthy() -> bool:
            health = self.desk.health()
            is_new = 0 <= health.age_s < time.monotonic() - began
            return health.state == "HEALTHY" and is_new and not health.report.uncounted_buckets

        began = time.monotonic()
        wait_until(is_healthy, "HEALTHY")

    def wait_until_quiet(self) -> None:
        """Wait until the nodes have no background work that the next job would be charged with."""

        def is_quiet() -> bool:
            before = self._nodes_cpu_s()
            time.sleep(QUIET_S)
            return self._nodes_cpu_s() - before < QUIET_CPU_S

        wait_until(is_quiet, "idle nodes")

    def _processes(self) -> dict[Machine, int]:
        return {machine: machine.node.pid for machine in self.machines if machine.node is not None}

    def _reads(self) -> dict[Machine, int]:
        return {machine: read_bytes(process) for machine, process in self._processes().items()}

    def _nodes_cpu_s(self) -> float:
        return sum(sum(psutil.Process(process).cpu_times()[:2]) for process in self._processes().values())
