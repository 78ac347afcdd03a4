"""A full node applies changes of secrets and recovery sheets from the log and reports which nodes lack them."""

import asyncio

import pytest
import pytest_asyncio

from dfs_core.catalog.query import SecretEpochRecord
from dfs_core.crypto.recovery import RecoverySheet, recovery_authority
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import AskSecret, HoldSecret, MemberRecord, MembersKnown, SecretTold
from dfs_core.errors import DfsError, NotAllowed, Refused, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.server.config import SECRETS_NAME
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.store.data_dir import DataDir, ReadOnlyDataDir
from tests.support.virtual_time import advance_until
from tests.unit.server.exchanges import FakeLink, ask


async def test_after_a_rotation_new_files_need_a_new_sheet_and_old_ones_stay_readable(own_world):
    client, node = own_world.client, own_world.node
    sheet = RecoverySheet.parse(own_world.founded.recovery_sheet)
    await client.store("old", b"old" * 40_000)
    assert node.full.recovery.pointers.authority == recovery_authority(sheet.secrets, 1).certificate
    await client.confirm_recovery()
    rotated = await client.rotate_secret()
    assert (rotated.epoch, rotated.holding) == (2, [str(node.node_id)])
    status = await client.status()
    assert (status.secret_epoch, status.recovery_confirmed) == (2, False)
    await client.store("new", b"new" * 40_000)
    version = await asyncio.to_thread(node.full.catalog.current, "new")
    assert version is not None and int.from_bytes(version.head[5:9], "big") == 2, "sealed under the new epoch"
    assert 2 not in sheet.secrets.epochs
    assert [await client.retrieve(key) for key in ("old", "new")] == [b"old" * 40_000, b"new" * 40_000]
    listed = [(epoch.number, epoch.confirmed, epoch.held) for epoch in (await client.secret_epochs()).epochs]
    assert listed == [(1, True, True), (2, False, True)]


FULL, VAULT, GONE, STRANGER = (NodeId(bytes([number]) * 32) for number in range(1, 5))


def record(node, role, state="joined"):
    return MemberRecord(node.digest, b"certificate", role, "", 10**9, state, [])


@pytest_asyncio.fixture(loop_scope="module")
async def api(own_world):
    await own_world.client.store("key", b"so that the founding is applied")
    members = own_world.node.full.context.members
    others = [record(FULL, "full"), record(VAULT, "vault"), record(GONE, "full", "removed")]
    members.offer(MembersKnown(10**6, 3, [*members.known.members, *others]))
    return own_world.node.full.recovery.secrets_api


async def test_listed_full_nodes_exchange_secrets(own_world, api):
    secrets = own_world.node.full.recovery.keyring.secrets
    asked, held = AskSecret(1, secrets.hash(1)), HoldSecret(2, b"n" * 32)
    for peer in (VAULT, GONE, STRANGER, None):
        for request in (asked, held):
            with pytest.raises(NotAllowed):
                await ask(api, request, FakeLink(peer))
    for unknown in (AskSecret(2, b"h" * 32), AskSecret(1, b"h" * 32), HoldSecret(1, b"n" * 32)):
        with pytest.raises(Refused):
            await ask(api, unknown, FakeLink(FULL))
    with pytest.raises(DfsError):
        await ask(api, HoldSecret(2, b"too short"), FakeLink(FULL))
    assert await ask(api, asked, FakeLink(FULL)) == SecretTold(secrets.epochs[1])
    assert await ask(api, held, FakeLink(FULL)) == Done()


ONE, TWO, OTHER = b"\x01" * 32, b"\x02" * 32, b"\x03" * 32


def decided(number, secret, *, confirmed=False):
    facts = ClusterSecrets({number: secret}, number)
    return SecretEpochRecord(number, facts.hash(number), b"certificate %d" % number, confirmed, number)


@pytest.fixture
def folder(tmp_path):
    folder = DataDir.create(tmp_path / "node")
    folder.write_secret("secrets", SECRETS_NAME, ClusterSecrets({1: ONE}, 1).encode())
    return folder


def test_a_secret_is_used_only_after_its_epoch_has_begun(folder):
    keyring = Keyring(folder)
    assert (keyring.current, keyring.missing_epochs, keyring.authority) == (1, [], (0, b"")), "before the log is read"
    assert [keyring.follow([decided(1, ONE)]) for _ in range(2)] == [True, False]
    keyring.save(2, TWO)
    assert keyring.for_sealing().current == 1
    assert keyring.follow([decided(1, ONE, confirmed=True)]) and keyring.confirmed
    assert keyring.follow([decided(1, ONE, confirmed=True), decided(2, TWO)])
    assert keyring.for_sealing().current == 2
    assert dict(keyring.secrets.epochs) == {1: ONE, 2: TWO}
    assert keyring.authority == (2, b"certificate 2")
    assert not keyring.confirmed, "a new sheet is required"


def test_the_log_decides_between_two_proposed_secrets(folder):
    keyring = Keyring(folder)
    keyring.save(2, OTHER)
    keyring.save(2, TWO)
    keyring.follow([decided(1, ONE), decided(2, TWO)])
    assert keyring.secrets.epochs[2] == TWO
    again = Keyring(folder)
    again.follow([decided(1, ONE), decided(2, TWO)])
    assert again.secrets.epochs[2] == TWO


def test_without_the_current_secret_a_node_reads_but_does_not_store(folder):
    keyring = Keyring(folder)
    keyring.follow([decided(1, ONE), decided(2, TWO)])
    assert (keyring.missing_epochs, keyring.current, dict(keyring.secrets.epochs)) == ([decided(2, TWO)], 2, {1: ONE})
    with pytest.raises(Refused, match="lacks version 2"):
        keyring.for_sealing()
    keyring.save(2, TWO)
    assert keyring.follow([decided(1, ONE), decided(2, TWO)])
    assert (keyring.missing_epochs, keyring.for_sealing().current) == ([], 2)


def test_a_joining_node_that_got_later_epochs_uses_them_immediately(tmp_path):
    folder = DataDir.create(tmp_path / "joiner")
    folder.write_secret("secrets", SECRETS_NAME, ClusterSecrets({1: ONE, 2: TWO}, 2).encode())
    keyring = Keyring(folder)
    keyring.follow([decided(1, ONE)])
    assert keyring.for_sealing().current == 2


def test_secrets_of_another_cluster_are_refused(folder):
    with pytest.raises(StoreError, match="recovery sheet"):
        Keyring(folder).follow([decided(1, OTHER)])


def test_the_secrets_of_a_running_node_can_be_read_but_not_written(folder):
    in_use = Keyring(ReadOnlyDataDir(folder.path))
    assert dict(in_use.secrets.epochs) == {1: ONE}
    with pytest.raises(StoreError, match="in use"):
        in_use.save(2, TWO)


async def test_an_idle_cluster_drops_the_snapshots_that_a_replaced_sheet_decrypts(own_world):
    client = own_world.client
    await client.change_setting("snapshot_ms", 60_000)
    await client.take_snapshot()
    await client.rotate_secret()
    await client.confirm_recovery()
    own_world.resume("snapshot", "collect")
    await advance_until(client.snapshots, lambda found: {each.epoch for each in found.snapshots} == {2}, within_s=900)
