"""The rows for the locking of a cluster, and for the proofs of its sheet."""

import pytest
from msgspec.structs import replace

from dfs_core.encoding.commands import SetClusterLock
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet
from dfs_core.problems import advice
from dfs_core.server.cluster_lock import sheet_proof
from tests.cluster.problems.table import Caused, row
from tests.support.locking_owner import lock, lock_partly, three_machines

ENCRYPTS = (pytest.mark.needs("sqlite3mc"),)


@row("lock_unfinished", advice.FINISH_LOCKING, marks=ENCRYPTS)
async def interrupted_locking(world, monkeypatch):
    await three_machines(world)
    yield Caused(given=(await lock_partly(world)).text())


@row("sheet_unproved", advice.PROVE_NEW_SHEET, marks=ENCRYPTS)
async def rotation_under_the_lock(world, monkeypatch):
    await three_machines(world)
    await lock(world)
    await world.client.rotate_secret()
    sheet = (await read_recovery_sheet(world.client)).text()
    await world.client.confirm_recovery(sheet)
    yield Caused(given=sheet)


@row("sheet_proof_old", advice.PROVE_SHEET, marks=ENCRYPTS)
async def proof_of_last_year(world, monkeypatch):
    await three_machines(world)
    with monkeypatch.context() as last_year:
        last_year.setattr(sheet_proof, "SetClusterLock", dated_last_year)
        sheet = await lock(world)
    yield Caused(given=sheet.text())


def dated_last_year(*fields):
    command = SetClusterLock(*fields)
    return replace(command, wall_ms=command.wall_ms - 366 * 86_400_000)
