"""Watch the memory and the open files of processes, and judge whether they grow."""

import contextlib
from collections import defaultdict
from statistics import median
from typing import NamedTuple

import psutil

from dfs_core.limits import MIB
from tests.soak.thrash.long.report import say

# Caches, buffers and connections come and go, so a rise counts only beyond this share plus these amounts.
_TOLERATED_SHARE = 0.1
_TOLERATED_MIB = 8
_TOLERATED_FILES = 8


class Use(NamedTuple):
    memory_mib: float  # without mapped files
    open_files: float


class Resources:
    def __init__(self) -> None:
        self._samples = defaultdict[tuple[str, int], list[Use]](list)
        self._rounds = 0

    def sample(self, pids: dict[str, int]) -> None:
        """Measure these named processes, and their children, such as the gateways of a node."""
        self._rounds += 1
        for name, pid in pids.items():
            with contextlib.suppress(psutil.NoSuchProcess):
                process = psutil.Process(pid)
                self._measure(name, process)
                for child in process.children():
                    self._measure(f"child of {name}", child)

    def _measure(self, name: str, process: psutil.Process) -> None:
        memory = process.memory_info()
        self._samples[name, process.pid].append(Use((memory.rss - memory.shared) / MIB, process.num_fds()))

    def check(self) -> None:
        """Compare the earlier and the later half of the samples, for each process that ran all the time."""
        lasting = {process: uses for process, uses in self._samples.items() if len(uses) == self._rounds}
        assert lasting
        growing = []
        for (name, _), uses in lasting.items():
            early = _typical(uses[: self._rounds // 2])
            late = _typical(uses[self._rounds // 2 :])
            say(
                f"{name}: {early.memory_mib:.0f} -> {late.memory_mib:.0f} MiB,"
                f" {early.open_files:.0f} -> {late.open_files:.0f} open files"
            )
            if late.memory_mib > (1 + _TOLERATED_SHARE) * early.memory_mib + _TOLERATED_MIB:
                growing.append(f"the memory of {name}")
            if late.open_files > (1 + _TOLERATED_SHARE) * early.open_files + _TOLERATED_FILES:
                growing.append(f"the open files of {name}")
        assert not growing, growing


def _typical(uses: list[Use]) -> Use:
    return Use(median(use.memory_mib for use in uses), median(use.open_files for use in uses))
