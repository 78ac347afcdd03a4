"""The steps of the long run, and the checks between them.

The run looks for faults between features. Ten full nodes and a vault, four of them with three disks, start on the last
release with default settings and a webhook. A synced folder with a git repository, backups, restic through S3, WebDAV,
purges and a dashboard run all the time.

1. In the first half, the sources are stored until their distinct contents have the given size. The nodes are upgraded
   one by one, and some are killed, among them the leader, the gateway's node and the vault. Then `free` runs, the
   secret is rotated, and the cluster is locked. Before and after that, links are shared, used and ended. Then the
   leader reboots, and then all machines at once. A reboot kills the node and empties its key memory, and no person
   unlocks it. Last, a disk is pulled. It is replaced once its alert has arrived, and the end must be reported too.
2. In the second half, two nodes crash and reboot, and chunks are damaged on every node, which must find and replace
   each by the end of a scrub. From the third to the last quarter, the median memory and open files of the other
   processes may rise by no more than 10 % plus 8 MiB or 8 files. Then `free` erases the purged files, while the other
   workloads continue and every full node receives uploads. None of these may fail, and some must complete while a node
   rewrites its files.
3. Once the vault's receipt is current, all full nodes are erased. The cluster is restored with the commands of
   docs/emergencies.md.

Before and after the restore, every acknowledged file is downloaded and compared, `restic check --read-data` must pass,
and exactly the links that were not ended must work. No purged name may be in the data directory or on a disk of a full
node, and that search must find names that were not purged (`name_search.py`). No log may have a traceback.

Both clusters must end with an empty list of problems on every full node. The owner only scrubs the damaged nodes again,
takes the steps after a recovery, and gives the new nodes autolock and the webhook. `alert_check.py` judges each message
that the webhook gets after the upgrade.
"""

import signal
from pathlib import Path

from tests.soak.thrash.long import alert_check, disaster, owner
from tests.soak.thrash.long.cluster import Cluster, until_healthy
from tests.soak.thrash.long.ledger import Ledger
from tests.soak.thrash.long.life import Life, Plan
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import Failures, say


class LongRun:
    """A run in the directory `root`. If an earlier one was interrupted there, its finished steps are skipped."""

    def __init__(self, root: Path, plan: Plan) -> None:
        self._root = root
        self._failures = Failures(root / "failures.txt")
        self._recorded = self._failures.recorded
        self._cluster = Cluster(root, plan.nodes)
        self._ledger = Ledger(root / "acknowledged.jsonl")
        self._life = Life(plan, self._cluster, self._ledger, self._failures)

    async def run(self) -> list[str]:
        """Return the failed checks."""
        try:
            with self._recorded("the run has ended early"):
                async with self._cluster.webhook.listening():
                    await self._cluster.start_existing()
                    await self._take_steps()
        finally:
            for machine in self._cluster.machines:
                with self._recorded(f"stopping {machine.name}"):
                    await machine.stop(signal.SIGTERM)
                machine.lose_memory()
        for log in [*self._root.glob("*/*.log"), *self._root.glob("*/dfs-error-*")]:  # the latter are the dashboard's
            with self._recorded(str(log)):
                assert b"Traceback" not in log.read_bytes(), "it has a traceback"
        return self._failures.all()

    async def _take_steps(self) -> None:
        cluster = self._cluster
        steps = {
            "create": cluster.create,
            "live": self._life.run,
            "check": self._check_old_cluster,
            "problems": self._clear_old_problems,
            "alerts": self._check_alerts,
            "destroy": self._destroy_full_nodes,
            "restore": lambda: disaster.restore(cluster),
            "check-again": lambda: self._check_files(cluster.spare[0]),
            "rebuild": lambda: disaster.rebuild(cluster, self._life.backups),
            "search-again": lambda: self._search_purged_names(cluster.spare),
            "problems-again": self._clear_new_problems,
            "alerts-again": self._check_alerts,
        }
        for name, step in steps.items():
            mark = self._root / f"{name}.done"
            if not mark.exists():
                say(f"step: {name}")
                await step()
                mark.touch()

    async def _check_old_cluster(self) -> None:
        with self._recorded("health at the end"):  # first, because reading repairs what it finds
            await until_healthy(self._cluster.desk)
        await self._search_purged_names(self._cluster.full)
        await self._check_files(self._cluster.desk)

    async def _search_purged_names(self, machines: list[Machine]) -> None:
        with self._recorded("the search for purged names"):
            say(f"right: {await self._life.purges.check_absent(machines)}")

    async def _check_files(self, machine: Machine) -> None:
        with self._recorded(f"the files, read through {machine.name}"):
            async with machine.connect() as client:
                say(f"right: {await self._ledger.verify(client)}")
        with self._recorded("the links"):
            say(f"right: {await self._life.links.verify()}")
        with self._recorded("restic's repository"):
            say(f"right: {await self._life.restic.verify()}")

    async def _clear_old_problems(self) -> None:
        with self._recorded("the problems before the disaster"):
            await owner.attend_to_old_cluster(self._cluster)
            say(f"right: {await owner.until_no_problems(self._cluster.full)}")

    async def _clear_new_problems(self) -> None:
        with self._recorded("the problems at the end"):
            await owner.attend_to_restored_cluster(self._cluster)
            say(f"right: {await owner.until_no_problems(self._cluster.spare)}")

    async def _check_alerts(self) -> None:
        webhook = self._cluster.webhook
        with self._recorded("the all-clear"):
            await owner.until_all_clear(webhook)
        with self._recorded("the alerts"):
            say(f"right: {alert_check.check(webhook.messages, self._cluster.diary.episodes)}")

    async def _destroy_full_nodes(self) -> None:
        await disaster.until_receipt_is_current(self._cluster.desk)
        for machine in self._cluster.full:
            with self._recorded(f"killing {machine.name}"):
                await machine.stop(signal.SIGKILL)
        for machine in self._cluster.full:
            machine.erase()
