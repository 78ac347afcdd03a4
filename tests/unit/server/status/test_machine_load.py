"""The machine's load is computed from the system's counters and reported with hysteresis."""

import sys
from types import SimpleNamespace

import pytest

from dfs_core.encoding.control_messages import Load
from dfs_core.server.status import machine_load
from dfs_core.server.status.machine_load import LoadMeter, with_hysteresis
from tests.support.clock import ManualClock

MIB = 1 << 20


class System:
    """A fake psutil whose counters the test advances."""

    def __init__(self) -> None:
        self.cores = {"user": 5.0, "idle": 95.0, "iowait": 0.0, "guest": 3.0}
        self.disks = {"sda": SimpleNamespace(read_bytes=0, write_bytes=0, busy_time=0)}
        self.cards = {name: SimpleNamespace(bytes_recv=0, bytes_sent=0) for name in ("lo", "eth0", "br0")}

    def cpu_times(self) -> SimpleNamespace:
        return SimpleNamespace(_asdict=lambda: dict(self.cores))

    def disk_io_counters(self, perdisk: bool) -> dict[str, SimpleNamespace]:
        return {name: SimpleNamespace(**vars(disk)) for name, disk in self.disks.items()}

    def net_io_counters(self, pernic: bool) -> dict[str, SimpleNamespace]:
        return {name: SimpleNamespace(**vars(card)) for name, card in self.cards.items()}

    def virtual_memory(self) -> SimpleNamespace:
        return SimpleNamespace(percent=40.0)

    Error = LookupError

    def Process(self) -> SimpleNamespace:  # noqa: N802 - its name there
        return SimpleNamespace(memory_info=lambda: SimpleNamespace(rss=100 * MIB))


@pytest.mark.parametrize(("listen", "received"), [("0.0.0.0:7420", 3 * MIB), ("127.0.0.1:7420", 9 * MIB)])
def test_the_load_is_the_growth_of_the_counters_since_the_last_measurement(monkeypatch, tmp_path, listen, received):
    system, now = System(), 10.0
    monkeypatch.setitem(sys.modules, "psutil", system)
    monkeypatch.setattr(machine_load, "time", SimpleNamespace(process_time=lambda: now / 5))
    meter = LoadMeter(tmp_path, listen, ManualClock())
    assert meter.measure(now) == Load()  # nothing to compare with yet
    now += 2.0
    system.cores |= {"user": 8.0, "idle": 95.5, "iowait": 0.5, "guest": 6.0}
    system.disks["sda"] = SimpleNamespace(read_bytes=0, write_bytes=20 * MIB, busy_time=1800)
    system.cards["lo"].bytes_recv, system.cards["br0"].bytes_recv = 18 * MIB, 5 * MIB
    system.cards["eth0"].bytes_recv = 6 * MIB
    assert meter.measure(now) == Load(
        processor=75,
        memory=40,
        disk=90,
        written_bytes_s=10 * MIB,
        received_bytes_s=received,
        own_processor=10,
        own_memory_bytes=100 * MIB,
    )
    monkeypatch.setattr(System, "cpu_times", lambda self: {}[0])
    assert meter.measure(now) == Load()  # a system that does not tell ends no node


def test_small_fluctuations_do_not_change_the_reported_load():
    told, heard = -1, set()
    for measured in (4, 7, 3, 8, 5, 6, 3, 7):
        told = with_hysteresis(told, measured, 5)
        heard.add(told)
    assert heard == {4}
    assert with_hysteresis(told, 30, 5) == 30
    assert with_hysteresis(30, 1, 5) == 0
