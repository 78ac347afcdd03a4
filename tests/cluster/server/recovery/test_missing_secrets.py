"""A node or a recovery sheet that lacks one of the cluster's secrets is never passed off as complete."""

import pytest

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.control_messages import ConfirmRecovery
from dfs_core.errors import Refused
from dfs_core.local.recovery_sheet_builder import read_recovery_sheet, recovery_sheet_of
from dfs_core.server import Node
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance


async def rotate_twice(node: Node) -> tuple[RecoverySheet, RecoverySheet]:
    """Store a file between two rotations. Return the new sheet, and one that lacks the secret of that file."""
    await node.full.recovery.rotation.rotate()
    await node.store("between", b"content")
    await node.full.recovery.rotation.rotate()
    secrets = node.full.replica.keyring.secrets
    with_gap = ClusterSecrets({1: secrets.epochs[1], 3: secrets.epochs[3]}, 3)
    return RecoverySheet(node.cluster, secrets), RecoverySheet(node.cluster, with_gap)


async def test_a_node_fetches_an_earlier_secret_and_prints_no_sheet_until_then(own_world):
    world, second = own_world, await own_world.join("full")
    complete, _ = await rotate_twice(world.node)
    await advance(3)
    await world.end(second)
    next(second.data_dir.glob("secrets/epoch-000002-*")).unlink()  # as 0.13.0 left a node that missed both rotations
    async with world.stopped():
        assert recovery_sheet_of(world.place / "n1") == complete.text()
        second = await world.start("n2")
        code, said = await world.run("recovery", "show", node=second)
        assert code == 2 and "lacks version 2" in said
        assert "version 2 of the cluster secret is missing" in (await world.run("doctor", node=second))[1]
        code, said = await world.run("recovery", "check", complete.code(), node=second)
        assert code == 0 and "valid" not in said, "without a leader, it may have missed a rotation"
        address = second.ready_line["listen"]
        with (world.place / "n1/node.toml").open("a") as config:
            config.write(f'bootstrap = ["{address}"]\n')
    await advance(10)
    assert await second.retrieve("between") == b"content"
    assert not second.alarms()
    assert await read_recovery_sheet(await world.client_of(second)) == complete


async def test_only_a_complete_sheet_is_accepted_and_only_its_epoch_is_confirmed(own_world):
    world = own_world
    complete, with_gap = await rotate_twice(world.node)
    for command in (("recovery", "check"), ("autolock", "on", "--yes")):
        code, said = await world.run(*command, given=with_gap.text())
        assert code == 2 and "lacks secret epoch 2" in said
    with pytest.raises(Refused, match="lacks secret epoch 2"):
        await world.client.confirm_recovery(with_gap.text())
    world.meanwhile[ConfirmRecovery] = world.client.rotate_secret
    await world.client.confirm_recovery(complete.text())
    assert [each.number for each in (await world.client.secret_epochs()).epochs if each.confirmed] == [3]


async def test_a_restore_names_the_files_of_a_missing_secret_and_another_sheet_brings_them_back(tmp_path):
    async with LostCluster(tmp_path) as cluster:
        complete, cluster.sheet = await rotate_twice(cluster.full)
        await cluster.take_snapshot()
        source = (cluster.sheet.code(), "--from", cluster.vault_address)
        code, said = await cluster.run("recovery", "drill", *source, "--files", "0")
        assert code == 4 and "lost: between" in said
        trial = ("--ignore-full-nodes", "--data-dir", str(tmp_path / "trial"))
        _, said = await cluster.run("recovery", "restore", *source, *trial)
        assert "lacks secret epoch 2" in said and "lost: between" in said and "lost: file" not in said

        await cluster.come_back()
        await cluster.run("rotate")
        code, said = await cluster.run("recovery", "show", "--confirm")
        assert code == 0 and "epoch 4, WITHOUT secret epoch 2" in said, "the new secret still needs a sheet"
        code, said = await cluster.run("recovery", "check", complete.code())
        assert code == 2 and "Keep it" in said
        assert "no full node has version 2" in (await cluster.run("doctor"))[1]

        await cluster.stop(cluster.full)
        assert "the secrets are restored" in (await cluster.run("recovery", "restore", complete.code()))[1]
        node = await cluster.start(cluster.place.name)
        assert await node.retrieve("between") == b"content"


async def test_a_cluster_goes_on_after_a_restore_from_before_the_missing_secret(tmp_path):
    async with LostCluster(tmp_path) as cluster:
        _, cluster.sheet = await rotate_twice(cluster.full)
        await cluster.come_back()
        for command in (("recovery", "snapshot"), ("rotate",)):
            code, said = await cluster.run(*command)
            assert code == 0, said
