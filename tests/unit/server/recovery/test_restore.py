"""Restoring a full node from the recovery sheet and a vault, and the ways in which that can fail."""

import asyncio
import time
from random import Random
from typing import cast
from unittest.mock import AsyncMock, MagicMock

import msgspec
import pytest

from dfs_core.client import Client
from dfs_core.crypto.identity import Identity
from dfs_core.crypto.recovery import RecoverySheet, SnapshotPointer
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.admin_messages import HealthFound, HealthReport
from dfs_core.encoding.commands import DropSnapshot, SetMember
from dfs_core.encoding.control_messages import Drilled, VaultCover
from dfs_core.encoding.peer_messages import MemberRecord, MembersKnown
from dfs_core.errors import ChunkNotFound, DfsError, InvalidInput, NotFound, PeerUnreachable, StoreError
from dfs_core.limits import SNAPSHOTS_KEPT
from dfs_core.model.ids import Address, ClusterId, NodeId
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.replication.workers import snapshot_base
from dfs_core.server.config import IDENTITY_NAME
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.recovery import restore_drill
from dfs_core.server.recovery.arrival_order import Arrival
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.restore import ClusterAlive, drill, restore, restore_secrets
from dfs_core.server.recovery.surviving_nodes import Survivor, Survivors
from dfs_core.server.recovery.vault_snapshots import FETCH_CONCURRENCY, VaultSnapshots, VaultSources
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.link import Link
from dfs_core.transport.mesh import DialResult
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance_until

also_on_disks = pytest.mark.parametrize("cluster", ["in memory", "three disks"], indirect=True)


@pytest.fixture
async def cluster(tmp_path, request):
    async with LostCluster(tmp_path, three_disks=getattr(request, "param", "") == "three disks") as made:
        made.resume("snapshot", "collect")  # neither may take away what a restore needs
        yield made


async def restored(cluster, name="new", addresses=None, **how):
    """By default from the vault, and somebody agrees."""
    addresses = [cluster.vault_address] if addresses is None else addresses
    usual = {"agree": lambda _: True, "listen": "127.0.0.1:0", "capacity": 1 << 32}
    return await asyncio.to_thread(restore, cluster.sheet, cluster.folder / name, addresses, **(usual | how))


@also_on_disks
async def test_a_restored_cluster_continues_with_a_new_node_once_the_user_confirms(cluster):
    lost = str(cluster.full.node_id)
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        key = await client.create_access(
            "web", key_id="minioadmin", secret="minio secret", all_buckets=True, admin=True
        )
    await cluster.take_snapshot()
    await cluster.lose_full_node()
    with pytest.raises(InvalidInput, match="nothing was restored"):
        await restored(cluster, agree=lambda _: False)
    assert not (cluster.folder / "new").exists()
    asked = MagicMock(return_value=True)
    made = await restored(cluster, agree=asked)
    assert made.node_id != lost
    (found,) = asked.call_args.args
    assert (found.number, found.keys, found.lost, found.passed_over) == (2, 1, (lost,), ())
    assert found.newest_ms > 0
    node = await cluster.start("new")
    await advance_until(lambda: bool(node.context.peers.alive()))
    assert await node.retrieve("file") == cluster.data
    async with Client.connect(str(node.ready_line["control"])) as client:
        assert await client.find_access("minioadmin") == key
    assert [str(voter) for voter in node.voters] == [made.node_id]
    states = {str(member.node): member.state for member in node.full.catalog.layout().members}
    assert states[lost] == "removed"
    await advance_until(lambda: cluster.vault.context.members.revision == node.context.members.revision)


async def test_the_reason_for_skipping_the_newest_snapshot_is_reported(cluster, monkeypatch):
    """A vault is silent, earlier states cannot be listed, and the newest snapshot is nowhere."""
    known, silent = cluster.vault.context.members.known, Identity.from_seed(b"\x07" * 32)
    (vault,) = [each for each in known.members if each.role == "vault"]
    other = msgspec.structs.replace(
        vault, node=silent.node_id.digest, certificate=silent.certificate, addresses=["127.0.0.1:1"]
    )
    pointer = cluster.full.full.recovery.pointers.pointers[0]
    identity = Identity.from_pem((cluster.place / "identity" / IDENTITY_NAME).read_bytes())
    nowhere = SnapshotPointer(pointer.cluster, 1, 0, 2, pointer.taken_at + 5, Address(b"n" * 32), 100, 100, b"").signed(
        identity
    )
    cluster.vault.pointers.add(nowhere)
    await cluster.lose_full_node()
    longer = msgspec.structs.replace(known, revision=known.revision + 1, members=[*known.members, other])
    assert cluster.vault.context.members.offer(longer)

    async def cut_off(_):
        raise PeerUnreachable("the vault", "the link was lost")

    monkeypatch.setattr(Survivors, "arrivals", cut_off)
    made = await restored(cluster)
    assert (made.snapshot.number, made.snapshot.silent) == (1, (str(silent.node_id),))
    assert "snapshot 2" in made.snapshot.passed_over[0]
    monkeypatch.setattr(PointerRegistry, "pointers", ())
    with pytest.raises(NotFound, match="no catalog snapshot"):
        await restored(cluster, "again")


@pytest.mark.parametrize("named", ["full_address", "vault_address"])
async def test_nothing_is_restored_with_a_running_full_node_or_without_a_vault(cluster, named):
    asked = MagicMock()
    answer = await restored(cluster, addresses=[getattr(cluster, named)], agree=asked)
    assert isinstance(answer, ClusterAlive)
    assert (answer.node, asked.called) == (str(cluster.full.node_id), False)
    assert answer.line.startswith("dfs1-")
    with pytest.raises(InvalidInput, match="--from"):
        await restored(cluster, addresses=[])
    with pytest.raises(PeerUnreachable, match="127"):
        await restored(cluster, addresses=["127.0.0.1:1"])
    assert not (cluster.folder / "new").exists(), "its own files are deleted"
    with pytest.raises(StoreError):
        await restored(cluster, "n2")


async def test_surviving_nodes_accept_only_the_sheet_of_their_cluster(cluster):
    port = cluster.vault_address.rpartition(":")[2]
    async with Survivors(cluster.sheet) as survivors:
        await survivors.connect([cluster.vault_address, cluster.vault_address, cluster.full_address])
        await survivors.connect([f"localhost:{port}"])
        roles = {survivor.role: survivor.node for survivor in survivors.found}
        assert roles == {"vault": cluster.vault.node_id, "full": cluster.full.node_id}
        assert len(survivors.found) == len(survivors.members) == 2, "each counts once"
        assert [survivor.role for survivor in survivors.full_nodes] == ["full"]
        (pointer,) = survivors.pointers()
        assert pointer.number == 1
        assert Address.of(await survivors.fetch(pointer.root)) == pointer.root
        with pytest.raises(ChunkNotFound):
            await survivors.fetch(Address(b"n" * 32))
    other = RecoverySheet(cluster.sheet.cluster, ClusterSecrets({1: b"o" * 32}, 1))
    for sheet in (other, RecoverySheet(ClusterId(b"f" * 16), cluster.sheet.secrets)):
        async with Survivors(sheet) as survivors:
            await survivors.connect([cluster.vault_address, "127.0.0.1:1"])
            assert survivors.found == []
            assert set(survivors.silent) == {cluster.vault_address, "127.0.0.1:1"}
            with pytest.raises(PeerUnreachable, match=f"This sheet belongs to cluster {sheet.cluster}"):
                await survivors.connect_with_vaults([])


async def test_roots_of_a_high_latency_vault_are_fetched_concurrently(tmp_path):
    roots = [Arrival(Address(bytes([number]) * 32), 0) for number in range(FETCH_CONCURRENCY + 1)]
    under_way, all_asked, told = [], asyncio.Event(), []

    class FarVault:
        async def arrivals(self):
            return roots

        async def fetch(self, address, *, verify=True):
            under_way.append(address)
            if len(under_way) == FETCH_CONCURRENCY:
                all_asked.set()
            await all_asked.wait()
            raise ChunkNotFound(str(address))

    sheet = RecoverySheet(ClusterId(b"c" * 16), ClusterSecrets({1: b"s" * 32}, 1))
    async with asyncio.timeout(20):
        with pytest.raises(NotFound):
            past = VaultSnapshots(sheet, VaultSources([FarVault()]), tmp_path)
            await past.find_snapshots(lambda done, count: told.append((done, count)))
    assert told == [(0, len(roots)), (FETCH_CONCURRENCY, len(roots))]


async def test_an_old_sheet_is_refused_once_the_vaults_know_of_a_rotation(cluster):
    reports, vault = cluster.full.full.context.reports, cluster.vault.node_id
    async with await Client.connect(str(cluster.full.ready_line["control"])) as client:
        await client.rotate_secret()
    await advance_until(lambda: reports[vault].secret_epoch == 2)
    await cluster.lose_full_node()
    with pytest.raises(DfsError, match="accepts this recovery sheet"):
        await restored(cluster)
    with pytest.raises(PeerUnreachable, match="none of these nodes responds") as caught:
        await restored(cluster, addresses=[cluster.full_address])
    assert "sheet" not in str(caught.value), "no node has seen it"


async def test_a_vault_that_refuses_the_sheet_is_restored_from_its_directory(cluster):
    directory, vault = cluster.vault.data_dir, str(cluster.vault.node_id)
    cluster.write_vault_chunks()
    assert isinstance(await restored(cluster, addresses=[str(directory), cluster.vault_address]), ClusterAlive)
    async with await Client.connect(str(cluster.full.ready_line["control"])) as client:
        await client.remove("file", purge=True)
        await cluster.take_snapshot()
        await client.rotate_secret()
    await cluster.take_snapshot()
    cluster.write_vault_chunks()
    with pytest.raises(InvalidInput, match="belongs to a full node"):
        (cluster.place / "chunks").mkdir(exist_ok=True)
        await restored(cluster, addresses=[str(cluster.place)])
    await cluster.lose_full_node()
    found = (await restored(cluster, addresses=[str(directory)])).snapshot
    assert (found.number, found.keys, found.lost_files, found.silent) == (1, 1, (), ())
    assert (found.stored, found.vaults, found.undecrypted) == ((vault,), (), 1)
    assert (await cluster.start("new")).full.catalog.current("file")


async def test_a_newer_snapshot_with_a_damaged_root_is_named_when_a_directory_is_read(cluster):
    await cluster.full.store("newer", b"lost with its snapshot")
    await cluster.take_snapshot()
    root = Address(cluster.full.full.catalog.snapshots()[-1].root)
    await cluster.lose_full_node()
    cluster.vault_chunks[root] = cluster.vault_chunks[root][:-1]
    cluster.write_vault_chunks()
    for name, at_ms in (("newest", None), ("chosen", 2**50)):
        found = (await restored(cluster, name, [str(cluster.vault.data_dir)], at_ms=at_ms)).snapshot
        (reason,) = found.passed_over
        assert found.number == 1 and "root chunk is damaged" in reason


async def test_a_removed_vault_is_named_if_the_snapshot_lacks_chunks(cluster):
    other, catalog = await cluster.add_vault(), cluster.full.full.catalog
    await cluster.take_snapshot()
    await cluster.stop(other)
    await cluster.full.full.context.consensus.propose(SetMember(bytes(16), other.node_id.digest, state="removed"))
    await advance_until(lambda: other.node_id not in cluster.vault.context.members.layout.vaults)
    (lost, _), *_ = catalog.chunks_of(catalog.current("file").version_id)
    await cluster.lose_full_node()
    assert (await restored(cluster, "whole")).snapshot.silent == ()
    del cluster.vault_chunks[Address(lost)]
    assert (await restored(cluster)).snapshot.silent == (str(other.node_id),)


async def test_a_compromised_full_node_is_ignored_and_removed(cluster):
    """It answers, and would invite this machine to its own cluster."""
    full, vault, both = cluster.full, cluster.vault, [cluster.full_address, cluster.vault_address]
    made = await restored(cluster, addresses=both, ignores_full_nodes=True)
    assert made.snapshot.lost == (str(full.node_id),)
    node = await cluster.start("new")
    await advance_until(lambda: node.context.peers.alive() == {vault.node_id})
    assert await node.retrieve("file") == cluster.data
    await advance_until(lambda: full.node_id not in vault.context.peers.alive())


@pytest.mark.parametrize(("name", "is_missing"), [("cluster", True), ("cluster", False), ("epoch", False)])
def test_only_missing_or_damaged_secrets_are_restored_as_the_error_says(tmp_path, name, is_missing):
    home = tmp_path / "a node"
    sheet = RecoverySheet.parse(init(home, capacity=1 << 32).recovery_sheet)
    both = ClusterSecrets({**sheet.secrets.epochs, 2: bytes(32)}, 1)
    assert not restore_secrets(sheet, home)
    with DataDir.open(home) as folder:
        Keyring(folder).save(2, bytes(32))
    (path,) = (home / "secrets").glob(f"{name}*")
    if is_missing:
        path.unlink()
    else:
        path.write_bytes(path.read_bytes()[:-3])
    with DataDir.open(home) as folder, pytest.raises(StoreError) as raised:
        Keyring(folder)
    assert f"{path}: the list of cluster secrets is damaged" in str(raised.value) or is_missing
    assert f"dfs-core recovery restore SHEET --data-dir '{home}'" in str(raised.value)
    assert restore_secrets(RecoverySheet(sheet.cluster, both), home)
    with DataDir.open(home) as folder:
        assert {Keyring(folder).get(number, both.hash(number)) for number in (1, 2)} == set(both.epochs.values())
    assert len([*home.glob("quarantine/*")]) == (not is_missing), "a damaged file is kept"
    assert not restore_secrets(sheet, home)
    with pytest.raises(InvalidInput, match="of cluster"):
        restore_secrets(RecoverySheet(ClusterId(b"o" * 16), both), home)


def chunks_of(cluster, key):
    """The addresses of a file's chunks."""
    catalog = cluster.full.full.catalog
    version = catalog.current(key)
    addresses = b"".join(page.addresses for page in catalog.pages(version.version_id))
    return [addresses[at : at + 32].hex() for at in range(0, len(addresses), 32)]


async def rehearsed(cluster, sample=None):
    return await asyncio.to_thread(drill, cluster.sheet, [cluster.vault_address], sample=sample, rng=Random(1))


@also_on_disks
async def test_a_chunk_that_a_drill_misses_is_replaced(cluster):
    lost = Address.parse(chunks_of(cluster, "file")[-1])
    del cluster.vault_chunks[lost]
    assert not (await rehearsed(cluster, 0)).ok
    await advance_until(lambda: lost in cluster.vault_chunks)


async def test_a_drill_needs_a_running_vault(cluster):
    await cluster.stop(cluster.vault)
    with pytest.raises(NotFound, match="no vault responded"):
        await asyncio.to_thread(drill, cluster.sheet, [cluster.full_address], sample=None, rng=Random(1))


@also_on_disks
async def test_a_drill_reads_all_files_or_a_sample_from_vaults_only(cluster):
    found = await rehearsed(cluster)
    assert (found.ok, found.read, found.read_bytes, found.snapshot.keys) == (True, 1, len(cluster.data), 1)
    assert found.snapshot.taken_ms >= found.snapshot.newest_ms > 0
    assert (await rehearsed(cluster, 0)).read == 0
    found = await asyncio.to_thread(drill, cluster.sheet, [cluster.full_address], sample=None, rng=Random(1))
    assert found.snapshot.vaults == (str(cluster.vault.node_id),)
    with pytest.raises(PeerUnreachable):
        await asyncio.to_thread(drill, cluster.sheet, ["127.0.0.1:1"], sample=None, rng=Random(1))
    old = chunks_of(cluster, "file")
    await cluster.full.store("file", b"newer " + cluster.data)
    await cluster.take_snapshot()
    for addresses, lost in ((old, [("file", False)]), (chunks_of(cluster, "file"), [("file", True), ("file", False)])):
        for address in addresses:
            del cluster.vault_chunks[Address.parse(address)]
        found = await rehearsed(cluster, 0)
        assert not found.ok
        assert sorted((each.key, each.current) for each in found.snapshot.lost_files) == sorted(lost)


@also_on_disks
async def test_a_damaged_or_missing_chunk_affects_only_its_file(cluster):
    """The root of a snapshot is a single chunk; if it is damaged, the previous snapshot is used."""
    await cluster.take_snapshot()
    of_the_file, chunks = chunks_of(cluster, "file"), dict(cluster.vault_chunks)
    await cluster.lose_full_node()
    for address, chunk in chunks.items():
        for damage in (None, bytes(len(chunk))):
            del cluster.vault_chunks[address]
            cluster.vault_chunks |= {} if damage is None else {address: damage}
            found = await rehearsed(cluster)
            assert found.ok is (str(address) not in of_the_file), address
            assert {key for key, _ in found.failed} == (set() if found.ok else {"file"})
            cluster.vault_chunks[address] = chunk


async def test_files_that_were_purged_before_the_last_snapshot_come_back(cluster):
    for number in range(5):
        await cluster.full.store(f"folder/{number}", bytes([number]) * 5000)
    upkeep = cluster.full.full.recovery.snapshot_worker
    await upkeep.take()
    async with await Client.connect(str(cluster.full.ready_line["control"])) as client:
        await client.remove("folder", prefix=True, purge=True)
    last = 2 + SNAPSHOTS_KEPT  # so the vault has no pointer to the states before
    for _ in range(SNAPSHOTS_KEPT):
        await upkeep.take()
    await advance_until(lambda: cluster.full.full.recovery.sharing.newest_snapshot_on(cluster.vault.node_id) == last)
    await cluster.lose_full_node()
    made = await restored(cluster)
    assert (made.snapshot.number, made.snapshot.keys, made.snapshot.removed_later) == (2, 6, 5)
    newest = await restored(cluster, "newest", at_ms=int(time.time() * 1000))
    assert (newest.snapshot.number, newest.snapshot.keys) == (last, 1)
    with pytest.raises(NotFound, match="no snapshot as old as"):
        await restored(cluster, "oldest", at_ms=1)


async def test_purged_files_that_the_vault_has_released_are_later_changes_and_not_losses(cluster):
    await cluster.full.store("purged", b"purged " * 5_000)
    await cluster.take_snapshot()
    released = [Address.parse(address) for address in chunks_of(cluster, "purged")]
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        await client.remove("purged", purge=True)
        await advance_until(client.status, lambda it: (it.vaults.newer, it.vaults.deleted) == (1, 1))
        await advance_until(client.status, lambda it: it.vaults.text.startswith("yes, everything"))
        cluster.pause("snapshot")  # otherwise `free` replaces the snapshot
        await client.free("deleted")
    await advance_until(cluster.vault.status, lambda it: it.vaults.deleted and it.vaults.snapshot_on)
    await advance_until(cluster.vault.chunk_service.store.usage, lambda it: it.held_chunks == len(released))
    assert "'dfs-core recovery snapshot'" in (await cluster.run_on_vault("held", "--release", "--yes"))[1]
    await advance_until(cluster.full.status, lambda it: it.vaults.text.startswith("yes, the remaining files"))
    assert not (await rehearsed(cluster)).ok, "the vault alone cannot know of the purge"
    code, output = await cluster.run("recovery", "drill", *cluster.sheet.text().split())
    assert (code, "1 version not counted" in output, "can restore 1 file" in output) == (0, True, True), output
    await cluster.take_snapshot()
    await cluster.lose_full_node()
    found = (await restored(cluster)).snapshot
    assert (found.number, found.keys, found.lost_files, found.removed_later) == (3, 1, (), 0)


async def snapshots_that_the_vault_cannot_store(cluster):
    """Fill the vault, and take so many snapshots that it has no pointer to an earlier one."""
    recovery = cluster.full.full.recovery
    cluster.fill_vault()
    await cluster.full.store("later", b"later")
    for _ in range(SNAPSHOTS_KEPT + 1):
        await recovery.snapshot_worker.take()
    last = cluster.full.full.catalog.snapshots()[-1].number
    await advance_until(lambda: recovery.sharing.newest_snapshot_on(cluster.vault.node_id) >= last)


async def test_the_last_snapshot_of_a_full_vault_is_kept_named_and_restored(cluster):
    await snapshots_that_the_vault_cannot_store(cluster)
    worker, catalog = cluster.full.full.recovery.snapshot_worker, cluster.full.full.catalog
    while await worker.step():
        pass
    await advance_until(lambda: [each.number for each in catalog.snapshots()] == [1, *range(3, SNAPSHOTS_KEPT + 3)])
    async with Client.connect(str(cluster.vault.ready_line["control"])) as client:
        on_vault = {str(cluster.vault.node_id): 1}
        await advance_until(client.status, lambda it: (it.vaults.snapshot, it.vaults.snapshot_on) == (9, on_vault))
    await cluster.lose_full_node()
    assert all(await cluster.vault.chunk_service.store.delete_many(list(cluster.vault_chunks)))  # into the hold
    for found in (await rehearsed(cluster), await restored(cluster)):
        assert (found.snapshot.number, len(found.snapshot.passed_over)) == (1, SNAPSHOTS_KEPT)


async def old_snapshots_after_cleanup(node):
    """Drop the snapshots that are not needed, and return the numbers of the rest without the newest ones."""
    parts = node.full
    worker = parts.recovery.snapshot_worker
    await advance_until(lambda: worker.droppable(parts.catalog.snapshots()), lambda number: number is None)
    return [each.number for each in parts.catalog.snapshots()[:-SNAPSHOTS_KEPT]]


async def test_the_last_snapshot_of_a_full_vault_is_kept_after_losing_a_chunk_that_parity_replaces(cluster):
    catalog = cluster.full.full.catalog
    cluster.fill_vault()  # so that the chunk is not repaired
    lost, _ = next(catalog.chunks_of(catalog.snapshots()[0].snapshot_id))
    del cluster.vault_chunks[Address(lost)]
    await snapshots_that_the_vault_cannot_store(cluster)
    assert await old_snapshots_after_cleanup(cluster.full) == [1]
    found = await rehearsed(cluster)
    assert (found.ok, found.snapshot.number) == (True, 1)


@pytest.mark.parametrize("has_base", [False, True])
async def test_the_snapshot_of_a_restore_is_kept_for_a_full_vault_and_restored_again(cluster, monkeypatch, has_base):
    """A snapshot's catalog does not list the snapshot itself."""
    monkeypatch.setattr(snapshot_base, "WHOLE_BELOW_BYTES", 0 if has_base else 1 << 40)
    await cluster.full.store("last", b"last")
    await cluster.take_snapshot()
    catalog = cluster.full.full.catalog
    used = catalog.snapshots()[-1]
    chunks, note = list(catalog.chunks_of(used.snapshot_id)), catalog.snapshot_note(used)
    assert len(catalog.pages(used.snapshot_id)) == (5 if has_base else 3)
    cluster.fill_vault()
    await cluster.come_back()
    catalog = cluster.full.full.catalog
    (listed,) = [each for each in catalog.snapshots() if each.root == used.root]
    assert list(catalog.chunks_of(listed.snapshot_id)) == chunks
    assert catalog.snapshot_note(listed).taken_ms == note.taken_ms
    assert catalog.generation(listed.log_index).number == 0, "or its pointer would outrank those of newer snapshots"
    assert (await cluster.run("recovery", "lift", "--yes"))[0] == 0
    await snapshots_that_the_vault_cannot_store(cluster)
    assert await old_snapshots_after_cleanup(cluster.full) == [used.number]
    for address in [each for each in cluster.vault_chunks if not any(catalog.references([each.digest]).values())]:
        del cluster.vault_chunks[address]  # as garbage collection does once the deletion hold has ended
    await cluster.come_back()
    assert await cluster.full.retrieve("last") == b"last"


@pytest.mark.parametrize("has_snapshot", [True, False])
async def test_releasing_the_hold_needs_force_if_the_vault_has_no_other_snapshot(cluster, has_snapshot):
    store, catalog = cluster.vault.chunk_service.store, cluster.full.full.catalog
    await store.put(junk := Address.of(b"junk"), b"junk")
    await store.delete(junk)
    if not has_snapshot:
        await snapshots_that_the_vault_cannot_store(cluster)
        await cluster.full.full.consensus.propose(DropSnapshot(bytes(16), 1))  # as an older leader does
    on_vault = {str(cluster.vault.node_id): catalog.snapshots()[-1].number if has_snapshot else 0}
    await advance_until(cluster.vault.status, lambda status: status.vaults.snapshot_on == on_vault)
    code, output = await cluster.run_on_vault("held", "--release", "--yes")
    assert (code, await store.which_here([junk])) == ((0, [False]) if has_snapshot else (1, [True]))
    assert ("This vault has no complete catalog snapshot" in output) is not has_snapshot
    code, _ = await cluster.run_on_vault("held", "--release", "--yes", "--force")
    assert (code, await store.which_here([junk])) == (0, [False])


async def test_missing_snapshots_are_not_blamed_on_the_sheet(cluster, tmp_path):
    await cluster.lose_full_node()
    cluster.vault_chunks.clear()
    async with Survivors(cluster.sheet) as survivors:
        await survivors.connect_vaults_only([cluster.vault_address])
        with pytest.raises(NotFound, match="know of catalog snapshots, but none can be read"):
            await VaultSnapshots(cluster.sheet, VaultSources([survivors]), tmp_path).find_snapshots()


async def test_a_lost_chunk_of_an_old_snapshot_is_not_reported_as_lost_data(cluster):
    await cluster.take_snapshot()
    root = Address(cluster.full.full.catalog.snapshots()[0].root)
    cluster.fill_vault()  # so that the chunk is not repaired
    assert await cluster.vault.chunk_service.store.delete(root)
    del cluster.vault_chunks[root]
    await cluster.come_back()
    async with Client.connect(str(cluster.full.ready_line["control"])) as client:
        found = await advance_until(client.health, lambda it: "no file is affected" in "".join(it.reasons))
    assert (found.state != "LOST", found.report.lost_chunks) == (True, 1)


async def test_what_is_stored_after_a_restore_to_an_earlier_snapshot_survives_the_next_loss(cluster):
    moment = int(time.time() * 1000)
    for number in range(3):  # later states, whose numbers and versions are given out again
        await cluster.full.store("given up", b"%d" % number)
        await cluster.take_snapshot()
    for _ in range(2):  # the second time before there is another snapshot
        await cluster.come_back()
        assert await cluster.full.retrieve("given up") == b"2"
    versions = set()
    for content in (b"one", b"two"):
        await cluster.come_back(at_ms=moment)
        assert cluster.full.full.catalog.current("given up") is None
        versions.add((await cluster.full.store("later", content)).version)
        await cluster.take_snapshot()
    assert len(versions) == 2
    await cluster.come_back()
    assert await cluster.full.retrieve("later") == b"two"
    assert cluster.full.full.catalog.current("given up") is None, "its owner has chosen another state"


async def test_a_full_node_that_no_vault_knows_does_not_stop_a_restore():
    class Guest:
        def __init__(self, node):
            self.peer, self.closed = node, False

        async def close(self, reason):
            self.closed = True

    def survivor(number, *members):
        records = [MemberRecord(bytes([node]) * 32, b"", role, "", 0, "joined", []) for node, role in members]
        link = cast(Link, Guest(NodeId(bytes([number]) * 32)))
        return Survivor(f"address {number}", link, MembersKnown(number, 1, records), [])

    survivors = Survivors(RecoverySheet(ClusterId(b"c" * 16), ClusterSecrets({1: b"s" * 32}, 1)))
    member, stranger = survivor(2, (2, "full"), (3, "vault")), survivor(9, (9, "full"))
    survivors.found = [stranger]
    await survivors.drop_unlisted()
    assert survivors.full_nodes == [stranger], "without a vault, nobody knows better"
    survivors.found = [survivor(3, (2, "full"), (3, "vault")), member, stranger]
    await survivors.drop_unlisted()
    assert survivors.full_nodes == [member]
    assert "no vault knows it" in survivors.silent["address 9"]


async def test_the_leader_tests_the_vaults_by_itself_and_every_node_shows_the_result(cluster, monkeypatch):
    """Nobody is told that it failed before the vaults have everything, or because of a router."""
    monkeypatch.setattr(restore_drill, "STARTUP_DELAY_S", 0.0)
    worker = cluster.full.full.drill
    with monkeypatch.context() as patch:
        patch.setattr(
            cluster.full.chunk_service.health_board, "current", lambda: HealthFound(HealthReport(), "HEALTHY", [], 0.0)
        )
        assert not await worker.step(), "health does not promise anything yet"
    await advance_until(lambda: cluster.full.health.report.vaults.restorable)
    with monkeypatch.context() as patch:
        patch.setattr(restore_drill, "RETRY_AFTER_S", 0.0)
        patch.setattr(cluster.full.context.peers, "reach", AsyncMock(return_value=DialResult(failure="no answer")))
        assert not await worker.step()
    assert (worker.last, f"cannot connect to {cluster.vault.node_id.short}" in worker.stats.detail) == (Drilled(), True)
    assert await worker.step()
    assert (worker.last.ok, worker.last.files, worker.last.read) == (True, 1, 1), worker.last
    assert not await worker.step(), "the next one is due in a week"
    await advance_until(lambda: cluster.vault.health.report.vaults.drilled == worker.last)
    assert "could restore all 1 files" in cluster.vault.health.report.vaults.text
    monkeypatch.setattr("dfs_core.store.hold.deletion_hold_index.DeletionHoldIndex.oldest_root", lambda index: 86_400.0)
    await cluster.vault.hold.find_problems()
    await advance_until(lambda: "older snapshots back to" in cluster.vault.health.report.vaults.text)
    monkeypatch.setattr(restore_drill, "PERIOD_S", 0.0)
    intact = dict(cluster.vault_chunks)
    cluster.vault_chunks.clear()
    assert await worker.step()
    assert not worker.last.ok and worker.last.text
    monkeypatch.setattr(restore_drill, "PERIOD_S", 1e9)
    await advance_until(lambda: "failed" in cluster.vault.health.report.vaults.text)
    cluster.vault_chunks |= intact
    assert (await cluster.run("recovery", "drill", *cluster.sheet.text().split()))[0] == 0
    await advance_until(lambda: "could restore all 1 files" in cluster.vault.health.report.vaults.text)
    worker.last = msgspec.structs.replace(worker.last, at_ms=worker.last.at_ms + 10**9)
    assert await worker.step(), "a result from the future delays nothing"


@pytest.mark.parametrize("upload", ["ends", "goes on for a day"])
async def test_a_drill_waits_for_a_large_upload(cluster, monkeypatch, upload):
    worker = cluster.full.full.drill
    await advance_until(lambda: cluster.full.health.report.vaults.restorable)
    monkeypatch.setattr(restore_drill, "STARTUP_DELAY_S", 0.0)
    monkeypatch.setattr(restore_drill, "LARGE_UPLOAD_VERSIONS", 1)
    await cluster.full.store("first", b"first")
    assert not await worker.step()
    if upload == "goes on for a day":
        await cluster.full.store("second", b"second")
        monkeypatch.setattr(restore_drill, "UPLOAD_WAIT_S_MAX", 0.0)
    assert await worker.step()
    assert worker.last.ok


@pytest.mark.parametrize("vault", ["has no address", "was just removed"])
async def test_a_drill_without_a_vault_to_dial_keeps_the_last_result(cluster, monkeypatch, vault):
    monkeypatch.setattr(restore_drill, "STARTUP_DELAY_S", 0.0)
    worker, board = cluster.full.full.drill, cluster.full.chunk_service.health_board
    await advance_until(lambda: cluster.full.health.report.vaults.restorable)
    assert await worker.step()
    last, report = worker.last, board.current()
    monkeypatch.setattr(restore_drill, "PERIOD_S", 0.0)
    monkeypatch.setattr(board, "current", lambda: report)  # the next audit has not run yet
    if vault == "has no address":
        monkeypatch.setattr(cluster.full.context.peers, "addresses", lambda _: ())
    else:
        await cluster.full.full.admission.remove(cluster.vault.node_id)
    assert not await worker.step()
    assert worker.last == last and last.ok


async def test_a_drill_does_not_count_if_the_vaults_fall_behind_meanwhile(cluster, state, tmp_path, monkeypatch):
    monkeypatch.setattr(restore_drill, "STARTUP_DELAY_S", 0.0)
    covers = [VaultCover(restorable=True)]

    def fall_behind(vault):
        covers.append(VaultCover(restorable=False))
        return []

    worker = restore_drill.DrillWorker(
        cluster.full.context,
        data_dir=tmp_path,
        keyring=MagicMock(),
        addresses=fall_behind,
        state=state,
        vault_cover=lambda: covers[-1],
    )
    assert not await worker.step()
    assert worker.last == Drilled()
    assert worker.stats.obstacle == "the vaults did not have everything yet"
