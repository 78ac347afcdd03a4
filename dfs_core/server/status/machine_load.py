"""Measure this machine's CPU, memory, disk and network load, to help users find out why a cluster is slow.

A reported value changes only when the measurement differs clearly from it (hysteresis), so small fluctuations do not
make a dashboard redraw.
"""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dfs_core.clock import Clock
from dfs_core.encoding.control_messages import Load
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.api.jobs import Jobs

if TYPE_CHECKING:
    from collections.abc import Mapping

MEASURE_INTERVAL_S = 2.0
IDLE_INTERVAL_S = 10.0  # while the cluster does not change, and no dashboard shows the load
PERCENT_STEP = 5
BYTES_STEP = 32 << 10
MEMORY_STEP = 16 << 20

_IDLE = ("idle", "iowait")
_COUNTED_TWICE = ("guest", "guest_nice")  # already included in `user` and `nice`


class LoadMeter:
    """Periodically measures the load of the machine, of the disk that holds the data directory, and of this process."""

    def __init__(self, data_dir: Path, listen: str, clock: Clock) -> None:
        """`listen` is the host and port on which the node listens."""
        self._data_dir, self._listen, self._clock = data_dir, listen, clock
        self.load = Load()
        self._counts: dict[str, float] = {}  # the counters at the previous measurement

    async def run(self, context: NodeContext, jobs: Jobs) -> None:
        """Measure the load periodically and keep it in `load`, until cancelled."""
        watch = context.watch(0.0)
        while True:
            self.load = await asyncio.to_thread(self.measure, self._clock.now())
            if not jobs.is_watched:
                await watch.wait(self._clock.now() + IDLE_INTERVAL_S - MEASURE_INTERVAL_S / 2)
            await context.next_beat(MEASURE_INTERVAL_S)

    def measure(self, now: float) -> Load:
        """Return the average load between the previous call and the time `now`. Does blocking I/O.

        The load is unknown at the first call, and on systems that do not provide the counters.
        """
        import psutil  # imported late, so that it does not delay the node's start

        try:
            return self._measured({"seconds": now, **_counts(psutil)}, psutil)
        except (OSError, RuntimeError, psutil.Error):  # the counters are unavailable, which must not stop the node
            return Load()

    def _measured(self, counts: dict[str, float], psutil: Any) -> Load:
        before, self._counts = self._counts, counts
        deltas = {name: max(count - before.get(name, count), 0.0) for name, count in counts.items()}
        seconds, reported = deltas["seconds"], self.load
        cores = deltas["busy"] + deltas["idle"]
        if not seconds or not cores:
            return reported
        disk, network = self._disk(deltas), self._network(deltas)

        def rate(before: int, count: str) -> int:
            return with_hysteresis(before, round(deltas.get(count, 0.0) / seconds), BYTES_STEP)

        return Load(
            processor=_percent(reported.processor, deltas["busy"] / cores),
            memory=_percent(reported.memory, psutil.virtual_memory().percent / 100),
            disk=_percent(reported.disk, deltas[f"{disk} busy"] / seconds) if f"{disk} busy" in deltas else -1,
            read_bytes_s=rate(reported.read_bytes_s, f"{disk} read"),
            written_bytes_s=rate(reported.written_bytes_s, f"{disk} written"),
            received_bytes_s=rate(reported.received_bytes_s, f"{network} received"),
            sent_bytes_s=rate(reported.sent_bytes_s, f"{network} sent"),
            own_processor=_percent(reported.own_processor, deltas["own"] / cores),
            own_memory_bytes=with_hysteresis(
                reported.own_memory_bytes, psutil.Process().memory_info().rss, MEMORY_STEP
            ),
        )

    def _disk(self, deltas: Mapping[str, float]) -> str:
        """Return the name of the disk that holds the data directory.

        Falls back to the busiest disk, because some file systems have no block device of their own.
        """
        device = self._data_dir.stat().st_dev
        name = f"disk {os.path.realpath(f'/sys/dev/block/{os.major(device)}:{os.minor(device)}').rpartition('/')[2]}"
        return name if f"{name} read" in deltas else _busiest("disk", deltas)

    def _network(self, deltas: Mapping[str, float]) -> str:
        """Return the name of the busiest network interface, or of loopback if the node listens only there.

        Interfaces are not summed, because a bridge counts the same bytes a second time.
        """
        on_loopback = self._listen.startswith(("127.", "[::1]"))
        return _busiest(
            "network", {name: count for name, count in deltas.items() if name.startswith("network lo") == on_loopback}
        )


def _counts(psutil: Any) -> dict[str, float]:
    """Return the cumulative CPU, disk and network counters of the system, and the CPU time of this process."""
    cores: Mapping[str, float] = psutil.cpu_times()._asdict()
    found = {
        "own": time.process_time(),
        "idle": sum(cores.get(name, 0.0) for name in _IDLE),
        "busy": sum(spent for name, spent in cores.items() if name not in (*_IDLE, *_COUNTED_TWICE)),
    }
    for name, disk in (psutil.disk_io_counters(perdisk=True) or {}).items():
        found |= {f"disk {name} read": disk.read_bytes, f"disk {name} written": disk.write_bytes}
        if hasattr(disk, "busy_time"):  # not available on macOS
            found[f"disk {name} busy"] = disk.busy_time / 1000
    for name, card in (psutil.net_io_counters(pernic=True) or {}).items():
        found |= {f"network {name} received": card.bytes_recv, f"network {name} sent": card.bytes_sent}
    return found


def _busiest(kind: str, deltas: Mapping[str, float]) -> str:
    """Return the name of the device of this `kind` ("disk" or "network") that read or wrote the most bytes."""
    moved = {name: count for name, count in deltas.items() if name.startswith(kind) and not name.endswith(" busy")}
    return max(moved, key=moved.__getitem__, default="").rpartition(" ")[0]


def _percent(reported: int, share: float) -> int:
    return with_hysteresis(reported, round(100 * min(share, 1.0)), PERCENT_STEP)


def with_hysteresis(reported: int, measured: int, step: int) -> int:
    """Return the value to report: `reported` again, unless `measured` differs from it by more than `step` and 20%.

    Measurements below half a step are reported as 0.
    """
    if measured < step // 2:
        return 0
    return reported if reported >= 0 and abs(measured - reported) <= max(step, reported // 5) else measured
