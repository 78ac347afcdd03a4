"""The things of each simulated machine that can fail by themselves: disks, synced folders, gateways, workers, a clock.

The disks are real directories. A sync service and a gateway are only the reports that they send to their node.
"""

from collections.abc import Iterator
from pathlib import Path

from dfs_core.encoding.synced_folder_messages import ReportFolder
from dfs_core.errors import NoMajority
from dfs_core.model.folder_records import WAITING as WAITING_RESULT
from dfs_core.problems.node_kinds import GATEWAY_CERTIFICATE
from dfs_core.sync.service.connections import SharedClient
from dfs_core.sync.service.pass_results import DIRECTORY_MISSING, SUCCESS, PassResult
from tests.soak.simulation.alert_cluster import AlertCluster
from tests.soak.simulation.alert_oracle import DAY_S
from tests.soak.simulation.alert_texts import (
    CLOCK,
    DISK,
    FOLDER_KINDS,
    FOLDERS,
    GATEWAY,
    MISSING,
    WAITING,
    WORKERS,
    Trouble,
)
from tests.soak.simulation.cluster import SimNode

DISKS = ("a", "b")  # besides the data directory
CLOCK_ERRORS_S = (600.0, -600.0, 1.1 * DAY_S, -1.1 * DAY_S, 365 * DAY_S, -365 * DAY_S)
_RESULTS = {MISSING: DIRECTORY_MISSING, WAITING: PassResult(WAITING_RESULT, "a change of 9 files needs confirmation")}


class Things:
    """Cause and end troubles. `failed` has those that exist."""

    def __init__(self, cluster: AlertCluster) -> None:
        self._cluster = cluster
        self.failed: set[Trouble] = set()

    async def sync_folders(self, node: SimNode) -> None:
        for folder in FOLDERS:
            await self._report_folder(node, folder, SUCCESS)

    def possible(self, node: SimNode) -> Iterator[Trouble]:
        """Yield the troubles that `node` could get now. At most one clock is wrong, and a folder has one error."""
        number = node.number
        troubles = [Trouble(kind, number) for kind in WORKERS]
        troubles += [Trouble(DISK, number, disk) for disk in DISKS if number in self._cluster.with_disks]
        troubles += [Trouble(GATEWAY, number, service) for service in self._cluster.gateways.get(number, ())]
        if all(each.kind != CLOCK for each in self.failed):
            troubles.append(Trouble(CLOCK, number))
        for folder in () if node.is_vault else FOLDERS:
            errors = [Trouble(kind, number, folder) for kind in FOLDER_KINDS]
            troubles += errors if self.failed.isdisjoint(errors) else []
        return (each for each in troubles if each not in self.failed)

    async def set(self, node: SimNode, trouble: Trouble, *, fails: bool) -> bool:
        """Cause or end `trouble` of the awake `node`. Returns False if that cannot be done now."""
        if trouble.kind in WORKERS:
            action = "pause" if fails else "resume"
            await self._cluster.command(node, lambda client: client.set_worker(WORKERS[trouble.kind], action))
        elif trouble.kind == DISK:
            mounted, unmounted = _disk_paths(node, trouble.thing)
            Path.rename(*((mounted, unmounted) if fails else (unmounted, mounted)))
        elif trouble.kind == GATEWAY:
            problems = [GATEWAY_CERTIFICATE("its certificate has expired")] if fails else []
            self._cluster.gateways[node.number][trouble.thing].set_problems(problems)
        elif trouble.kind == CLOCK:
            error_s = self._cluster.random.choice(CLOCK_ERRORS_S) if fails else 0.0
            node.clock.skew_s = self._cluster.skipped_s + error_s
        else:
            try:
                await self._report_folder(node, trouble.thing, _RESULTS[trouble.kind] if fails else SUCCESS)
            except NoMajority:
                return False
        (self.failed.add if fails else self.failed.remove)(trouble)
        return True

    async def _report_folder(self, node: SimNode, folder: str, found: PassResult) -> None:
        report = ReportFolder(folder, f"/{folder}", folder, f"host{node.number}", False, found.result, found.error)
        await self._cluster.command(node, lambda client: SharedClient(client).send(report))


def _disk_paths(node: SimNode, disk: str) -> tuple[Path, Path]:
    mounted = node.data_dir.with_name(f"{node.data_dir.name}-disk-{disk}")
    return mounted, mounted.with_suffix(".unmounted")
