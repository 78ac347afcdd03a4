"""A vault's backup record of when each catalog snapshot arrived.

A snapshot is stored as chunks, and its *root* is the chunk that lists the others. Recovery starts from a root.

    snapshots/<64 hex>    a sparse file with the size of the root; its mtime is the time of arrival
    snapshots/order       a line with the 64 hex digits of each root, in the order of arrival
    snapshots/all         empty; exists once every root among the vault's chunks has such a file

The primary record is in `held.sqlite`. If that database is lost, the record is rebuilt from these files. Unless `all`
exists, the vault's chunks are also scanned for roots.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from dfs_core.disk import presence
from dfs_core.disk.file_replacement import Flush, replace_file
from dfs_core.disk.whole_files import read_whole_text
from dfs_core.model.ids import Address

_ROOT = re.compile(r"[0-9a-f]{64}")
TICK_S = 0.001  # the least running time between two arrivals, so that it also records their order


class RootArrival(NamedTuple):
    """The size of a snapshot's root chunk, and the wall clock time at which it arrived on the vault."""

    size_bytes: int
    wall_s: float


def ages_of(arrivals: Mapping[Address, RootArrival], now_s: float) -> dict[Address, float]:
    """Estimate the seconds since each of `arrivals`, which are oldest first. No clock can change their order."""
    ages: dict[Address, float] = {}
    least_s = 0.0
    for root in reversed(list(arrivals)):
        ages[root] = max(least_s, now_s - arrivals[root].wall_s)
        least_s = ages[root] + TICK_S
    return ages


class ArrivalFiles:
    """The files in a vault's snapshots/ directory, which record when each snapshot root arrived.

    All methods do blocking I/O. Write errors are ignored, since `held.sqlite` has the same information.
    """

    def __init__(self, data_dir: Path) -> None:
        self._directory = data_dir / "snapshots"
        self._all = self._directory / "all"
        self._order = self._directory / "order"

    @property
    def are_unfinished(self) -> bool:
        """Whether a scan of the vault's chunks for snapshot roots was begun but not finished.

        False if the vault was created by an older release and has not begun such a scan.
        """
        return presence.is_dir(self._directory) and not self.are_complete

    @property
    def are_complete(self) -> bool:
        """Whether the arrival of every catalog snapshot on this vault is recorded by a file in snapshots/."""
        return presence.is_file(self._all)

    def read(self) -> dict[Address, RootArrival]:
        """Return all recorded arrivals by the address of the root, oldest first."""
        found: dict[Address, RootArrival] = {}
        with suppress(OSError), os.scandir(self._directory) as entries:
            for entry in entries:
                if _ROOT.fullmatch(entry.name):
                    info = entry.stat()
                    found[Address.parse(entry.name)] = RootArrival(info.st_size, info.st_mtime)
        places: dict[str, int] = {}
        with suppress(OSError):
            places = {name: at for at, name in enumerate(_ROOT.findall(read_whole_text(self._order)))}
        return dict(sorted(found.items(), key=lambda item: (places.get(str(item[0]), -1), item[1].wall_s)))

    def append_to_order(self, root: Address) -> None:
        """Record that `root` has arrived after all others."""
        with suppress(OSError), self._order.open("a", encoding="ascii") as file:
            file.write(f"\n{root}")

    def replace_order(self, roots: Iterable[Address]) -> None:
        """Record the order of all `roots`, which are oldest first."""
        with suppress(OSError):
            lines = "\n".join(map(str, roots))
            replace_file(self._order, lines.encode("ascii"), Flush.NOTHING)

    def add(self, root: Address, arrival: RootArrival) -> None:
        """Record when the root chunk of a catalog snapshot arrived on this vault."""
        with suppress(OSError):
            path = self._directory / str(root)
            self.begin()
            path.touch(mode=0o600)
            os.truncate(path, arrival.size_bytes)
            os.utime(path, (arrival.wall_s, arrival.wall_s))

    def remove(self, root: Address) -> None:
        """Delete the file that records the arrival of a snapshot's root chunk, after that chunk was deleted."""
        with suppress(OSError):
            (self._directory / str(root)).unlink()

    def begin(self) -> None:
        """Create the snapshots/ directory. Its list of arrivals counts as unfinished until `finish` is called."""
        with suppress(OSError):
            self._directory.mkdir(mode=0o700, exist_ok=True)

    def mark_unfinished(self) -> None:
        """Record that the vault may have snapshots without a file in snapshots/, until `finish` is called."""
        self.begin()
        with suppress(OSError):
            self._all.unlink()

    def finish(self) -> None:
        """Record that snapshots/ is complete: it now has a file for every catalog snapshot on this vault."""
        with suppress(OSError):
            self._all.touch(mode=0o600)
