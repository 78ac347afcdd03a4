"""The table of emergencies that the dashboard leads out of. The modules `*_rows.py` fill it.

A row causes its state with commands. From then on it uses only a `Screen`, and a machine's power switch.
"""

from collections.abc import Callable

from dfs_core.limits import CHUNK_BYTES_MIN
from tests.support.emergencies import FILM, Machine, Site
from tests.support.waiting import eventually_sync
from tests.system.emergencies.dashboard.screen import Screen

Dashboard = Callable[[Machine], Screen]  # opens one, which is closed after the test
Row = Callable[[Site, Dashboard], Screen]  # returns the open dashboard of a full node
ROWS: dict[str, Row] = {}


def row(*titles: str) -> Callable[[Row], Row]:
    """Declare the row for these states of a machine, or for these first cells of "What happened?"."""

    def add(function: Row) -> Row:
        ROWS.update(dict.fromkeys(titles, function))
        return function

    return add


def cluster(site: Site, *roles: str, copies: int = 0) -> list[Machine]:
    """Start desk, and attic, cellar and shed with as many `roles` as are given. They have FILM, and no problem.

    Each machine has the sheet in `sheet.txt`. By default, every full node has a copy, up to three.
    """
    desk = site.machine("desk")
    desk.run("dfs-core init --name desk --capacity 1G > /dev/null")
    desk.start()
    full_nodes = min(1 + roles.count("full"), 3)
    desk.run(f"dfs-core settings chunk_bytes {CHUNK_BYTES_MIN}")
    site.export_sheet(desk)
    desk.run("dfs-core recovery confirm")
    for name, role in zip(("attic", "cellar", "shed"), roles, strict=False):
        site.machine(name).join(desk.run(f"dfs-core invite --role {role} 2> /dev/null"))
        if name == "cellar":  # so that shed is the one that does not vote
            eventually_sync(lambda: len(desk.status()["voters"]) >= min(1 + roles[:2].count("full"), 3))
    desk.run(f"dfs-core settings copies {copies or full_nodes}")  # after the joins, which would raise a 1
    desk.store(FILM)
    desk.await_copies(files=1)
    return [*site.machines]
