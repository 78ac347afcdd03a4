"""Backups with restic through the S3 gateway."""

import json
import tempfile
from pathlib import Path
from random import Random

from dfs_core.limits import MIB
from tests.soak.thrash.long.cluster import Cluster
from tests.soak.thrash.long.documents import digests_in, work_in
from tests.soak.thrash.long.report import repeated

_KEPT_SNAPSHOTS = 5


class Restic:
    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self._cluster = cluster
        self._machine = cluster.backing_up
        self._rng = rng
        self._directory = self._machine.directory / "pictures"
        self._snapshots = self._machine.directory / "snapshots"  # a file with the digests of each acknowledged one

    async def set_up(self) -> None:
        self._snapshots.mkdir()
        await repeated(lambda: self._restic("init"))

    async def round(self) -> None:
        work_in(self._directory, self._rng)
        (self._directory / "film").write_bytes(self._rng.randbytes(20 * MIB))
        output = await repeated(lambda: self._restic("backup", "--json", "--quiet", self._directory.name))
        summary = json.loads(output.splitlines()[-1])
        (self._snapshots / summary["snapshot_id"]).write_text(json.dumps(digests_in(self._directory)))

        snapshots = sorted(self._snapshots.iterdir())
        if len(snapshots) > _KEPT_SNAPSHOTS:
            forgotten = self._rng.choice(snapshots)
            forgotten.unlink()
            await repeated(lambda: self._forget(forgotten.name))

    async def _forget(self, snapshot: str) -> None:
        await self._restic("unlock")  # a command that lost the gateway has left its lock
        await self._restic("forget", "--prune", snapshot)

    async def verify(self) -> str:
        """Check the repository, and restore each snapshot, without writing to the cluster. Return a summary."""
        await self._restic("--no-lock", "--no-cache", "check", "--read-data")
        snapshots = list(self._snapshots.iterdir())
        assert snapshots
        for snapshot in snapshots:
            with tempfile.TemporaryDirectory(dir=self._machine.directory) as target:
                await self._restic("--no-lock", "--no-cache", "restore", snapshot.name, "--target", target)
                assert digests_in(Path(target, self._directory.name)) == json.loads(snapshot.read_text()), snapshot
        return f"restic check --read-data, and {len(snapshots)} restored snapshots"

    async def _restic(self, *arguments: str) -> str:
        access = self._cluster.access_key()
        return await self._machine.run(
            "restic",
            *arguments,
            RESTIC_REPOSITORY=f"s3:http://{self._cluster.s3_address}/restic",
            RESTIC_PASSWORD="secret",
            AWS_ACCESS_KEY_ID=access["access_key_id"],
            AWS_SECRET_ACCESS_KEY=access["secret_access_key"],
        )
