"""Second rows, which follow a command of the remedy where the kind's first row removes the cause in another way."""

from dfs_core.encoding.synced_folder_messages import ReportFolder
from dfs_core.problems import advice
from dfs_core.sync.service.connections import SharedClient
from tests.cluster.problems import cluster_rows, follow_up_rows, health_rows, task_rows
from tests.cluster.problems.cluster_setup import add_node, force_quorum, join_voters
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.problems.table import Caused, row, row_after
from tests.support.virtual_time import advance, advance_until


async def report_folder(world, result):
    await SharedClient(world.client).send(ReportFolder("1", "/letters", "letters", result=result, error="why"))


@row("no_majority")
async def one_of_two_voters_destroyed(world, monkeypatch):
    (other,) = await join_voters(world, "full")
    await world.end(other)
    yield Caused(about=other)
    async with world.stopped():
        await force_quorum(world, world.node, other)


@row_after(health_rows.unmounted_disk)
async def disk_removed(world, caused):
    await succeed(world, "disk", "remove", world.place / "disk", node=caused.about)


@row_after(health_rows.three_copies_of_a_file_on_two_nodes)
async def fewer_copies(world, caused):
    await succeed(world, "settings", "copies", 2)
    world.resume("resync")


@row_after(cluster_rows.stopped_vault, advice.REMOVE_REPLACED)
async def vault_replaced(world, caused):
    await add_node(world, "--role", "vault")
    await succeed(world, "remove", caused.about.node_id.short)


@row_after(cluster_rows.laptop_that_stays_off)
async def laptop_replaced(world, caused):
    await add_node(world)
    await succeed(world, "remove", caused.about.node_id.short)


@row_after(cluster_rows.snapshot_for_a_full_vault)
async def vault_for_the_snapshot(world, caused):
    await add_node(world, "--role", "vault")
    # The full vault keeps a share of the chunks. Beside one of 1 GiB, that would sometimes include the snapshot's.
    (new_vault,) = world.node.context.members.layout.vaults - {caused.about.node_id}
    await succeed(world, "layout", "set", new_vault, "--capacity", "100T")
    world.resume()
    # The new member leads to a second snapshot, which the full vault lacks for a moment too.
    await advance_until(caused.seen_on.status, lambda status: status.vaults.snapshot == 2, pause_s=0.25)


@row_after(cluster_rows.backup_that_has_stopped)
async def backup_ended(world, caused):
    await succeed(world, "expect", "--remove", "last-backup/laptop")


@row_after(cluster_rows.folder_at_nine_tenths_of_its_quota)
async def quota_raised(world, caused):
    await succeed(world, "quota", "phone", "1M")


@row_after(cluster_rows.replaced_file_in_a_nearly_full_cluster)
async def history_deleted(world, caused):
    world.resume("collect", "expire")
    await succeed(world, "free", "versions", "removed", "--folder=phone")


@row("folder_waiting")
async def waiting_folder_of_a_machine_that_is_gone(world, monkeypatch):
    await report_folder(world, "waiting")
    yield Caused()
    await succeed(world, "folder", "forget", world.node.node_id.short)


@row("folder_failing")
async def failing_folder_of_a_machine_that_is_gone(world, monkeypatch):
    await report_folder(world, "failing")
    yield Caused()
    await succeed(world, "folder", "forget", world.node.node_id.short)


@row_after(task_rows.missing_key_file)
async def another_key_file(world, caused):
    key_file = world.place / "another key"
    key_file.write_text("what the owner keeps on another share")
    sheet = world.founded.recovery_sheet
    await succeed(world, "autolock", "on", "--key-file", key_file, node=caused.about, given=sheet)
    await advance(180)  # the silence of a node that has just started proves nothing


@row_after(follow_up_rows.one_of_two_full_nodes_left)
async def node_invited(world, caused):
    await add_node(world)
