"""A power cut at any step of `dfs-core lock` leaves nodes that open, and the same sheet then finishes the locking.

In virtual time, one call at a time touches the disks. A copy of all data directories is therefore what a kill of all
nodes at that moment leaves. `WHOLE=1` starts the cluster from every copy, and CI from a sample.
"""

import shutil
from pathlib import Path
from unittest.mock import patch

import pytest

from dfs_core.autolock.slots import read_slots
from dfs_core.client import Client
from dfs_core.replication.log.stamp_file import STAMP_NAME
from dfs_core.server.cluster_lock.sheet_proof import SheetProof
from dfs_core.store.durable_io import Disk
from tests.support.locking_owner import NAMES, lock, opened_by, three_machines
from tests.support.virtual_time import advance, advance_until

pytestmark = [pytest.mark.needs("sqlite3mc"), pytest.mark.timeout(1800)]

SAMPLE = 4


async def lock_and_copy_each_step(world):
    """Return the sheet, and a copy of all nodes from before each replacement of a file and each entry of the lock."""
    copies, rename, record = [], Disk.rename, SheetProof.record

    def copy(step: str) -> None:
        copies.append(place := world.place / "kills" / f"{len(copies)} before {step}")
        for name in NAMES:  # with its stamp, a copy would count as a restored backup
            ignored = shutil.ignore_patterns("*.sock", "reserve", STAMP_NAME)
            shutil.copytree(world.place / name, place / name, ignore=ignored)

    def copy_and_rename(disk, source: str, target: str) -> None:
        # tests/unit/autolock/test_conversion.py kills a node between all files of a conversion.
        if "converting" not in source + target or target.endswith("catalog.sqlite"):
            copy(" ".join(Path(target).relative_to(world.place).parts))
        rename(disk, source, target)

    async def copy_and_record(proof, state: str, *rest) -> None:
        copy(f"the entry {state}")
        await record(proof, state, *rest)

    with patch.object(Disk, "rename", copy_and_rename), patch.object(SheetProof, "record", copy_and_record):
        sheet = await lock(world)
    copy("the first use")
    return sheet, copies


async def test_any_two_nodes_return_from_a_kill_at_any_step_and_the_same_sheet_continues(own_world, pytestconfig):
    world, machines = own_world, await three_machines(own_world)
    await world.client.store("file", b"content")
    sheet, copies = await lock_and_copy_each_step(world)
    secret = sheet.secrets.epochs[sheet.secrets.current]
    assert {sum(bool(read_slots(copy / name)) for name in NAMES) for copy in copies} == {0, 1, 2, 3}
    for copy in copies:
        assert not [path for path in copy.rglob("*") if path.is_file() and secret in path.read_bytes()]
    for number, copy in enumerate(copies if pytestconfig.option.whole else copies[:: -(len(copies) // SAMPLE)]):
        print(copy.name)  # for the report of a failure
        await machines.switch_off(*NAMES)
        for name in NAMES:
            shutil.rmtree(world.place / name)
            (copy / name).rename(world.place / name)
        late, *majority = NAMES[number % 3 :] + NAMES[: number % 3]
        for names in (majority, [late]):
            machines.switch_on(*names)
            await machines.returns(*names)
        assert opened_by(machines, sheet) == set(filter(machines.slots, NAMES))
        await advance(3)
        async with Client.connect(str(machines.node(late).ready_line["control"])) as client:
            await advance_until(client.status, lambda status: status.lock_obstacles == [], pause_s=0.25)
            await client.lock_cluster(sheet.text())
            assert (await client.status()).cluster_lock.state == "locked"
            assert await client.retrieve("file") == b"content"
        assert opened_by(machines, sheet) == set(NAMES)
