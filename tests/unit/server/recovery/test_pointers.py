"""The snapshot pointers that every node saves, and how a vault is introduced to full nodes that it does not know."""

import asyncio
from dataclasses import dataclass, field
from unittest.mock import patch

import pytest
from msgspec import structs

from dfs_core.crypto.identity import Identity
from dfs_core.crypto.recovery import SnapshotPointer
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import Introduce, MemberRecord, MembersKnown, ShareRecovery
from dfs_core.errors import InvalidInput, NotAllowed, Refused, StoreFull
from dfs_core.limits import SNAPSHOTS_KEPT
from dfs_core.model.ids import Address, ClusterId
from dfs_core.replication.log.member_list import MemberList
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.server.node_names import NameRegistry
from dfs_core.server.recovery.pointers_api import PointersApi
from dfs_core.store.node_state import NodeState
from tests.support.context import context
from tests.support.lost_cluster import LostCluster
from tests.support.virtual_time import advance_until, settle
from tests.unit.server.exchanges import ask

CLUSTER = ClusterId(b"c" * 16)
FULL, LATER, VAULT, STRANGER = (Identity.from_seed(bytes([number]) * 32) for number in range(1, 5))
AUTHORITIES = [Identity.from_seed(bytes([number]) * 32).certificate for number in (11, 12, 13)]


def pointer(number: int, signer: Identity = FULL, cluster: ClusterId = CLUSTER) -> SnapshotPointer:
    made = SnapshotPointer(cluster, 1, 0, number, 10 * number, Address(bytes([number]) * 32), 300, 70_000, b"")
    return made.signed(signer)


def shared(*pointers: SnapshotPointer, epoch: int = 1) -> ShareRecovery:
    return ShareRecovery(epoch, AUTHORITIES[epoch - 1], [each.encode() for each in pointers])


def known(revision: int, *members: tuple[Identity, str, str]) -> MembersKnown:
    records = [
        MemberRecord(each.node_id.digest, each.certificate, role, "", 10**9, state, []) for each, role, state in members
    ]
    return MembersKnown(revision, 3, records)


@dataclass
class Kept:
    """Where a node keeps its pointers; `book()` is one after a start."""

    state: NodeState
    members: MemberList = field(
        default_factory=lambda: MemberList(known(1, (FULL, "full", "joined"), (VAULT, "vault", "joined")))
    )
    authorities: list[bytes] = field(default_factory=list)

    def book(self) -> PointerRegistry:
        return PointerRegistry(
            self.state,
            CLUSTER,
            self.members,
            on_authority_changed=self.authorities.append,
        )


@pytest.fixture
def kept(state: NodeState) -> Kept:
    return Kept(state)


async def test_the_newest_pointers_survive_a_restart_and_are_reported_once_saved(kept):
    book = kept.book()
    with patch.object(kept.state, "put", side_effect=StoreFull("no room")):
        running = asyncio.create_task(book.run())
        book.receive(shared(pointer(1)), own_catalog=False)
        await settle()
    assert book.saved() == (0, 0)
    for number in range(2, SNAPSHOTS_KEPT + 4):
        book.receive(shared(pointer(number)), own_catalog=False)
    book.receive(shared(pointer(1)), own_catalog=False)
    newest = [pointer(number) for number in range(4, SNAPSHOTS_KEPT + 4)]
    assert (book.pointers, book.to_share()) == (newest, shared(*newest))
    await advance_until(lambda: book.saved() == (SNAPSHOTS_KEPT + 3, 1))
    running.cancel()
    again = kept.book()
    assert (again.pointers, again.epoch, again.authority) == (newest, 1, AUTHORITIES[0])
    assert kept.authorities == [AUTHORITIES[0]] * 2


def test_only_whole_pointers_that_a_listed_full_node_signed_are_kept(kept):
    book = kept.book()
    wrong = {"not a full node": [pointer(1, signer) for signer in (VAULT, STRANGER, LATER)]}
    for why, pointers in (wrong | {"another cluster": [pointer(1, cluster=ClusterId(b"o" * 16))]}).items():
        for each in pointers:
            with pytest.raises(InvalidInput, match=why):
                book.add(each)
            book.receive(shared(each), own_catalog=False)
    book.receive(ShareRecovery(1, AUTHORITIES[0], [b"", b"x" * 100, pointer(1).encode()[:-1]]), own_catalog=False)
    assert (book.pointers, book.epoch) == ([], 1)


def test_pointers_of_a_removed_full_node_are_replaced_and_otherwise_the_first_stays(kept):
    book = kept.book()
    kept.members.offer(known(2, (FULL, "full", "joined"), (LATER, "full", "joined")))
    for signer in (FULL, LATER):
        book.add(pointer(1, signer))
    assert book.pointers == [pointer(1)] and not book.lacks(pointer(1).rank)
    kept.members.offer(known(3, (FULL, "full", "removed"), (LATER, "full", "joined")))
    with pytest.raises(InvalidInput):
        book.add(pointer(2))
    assert book.lacks(pointer(1).rank)
    book.add(pointer(1, LATER))
    assert [each.node for each in book.pointers] == [LATER.node_id] and not book.lacks(pointer(1).rank)


def test_the_authority_of_the_latest_epoch_counts_and_that_of_the_own_catalog_most(kept):
    book = kept.book()
    book.receive(ShareRecovery(1, b"no certificate", []), own_catalog=False)
    assert (book.epoch, book.authority) == (0, b"")
    for epoch in (1, 3, 2, 1):
        book.receive(shared(epoch=epoch), own_catalog=False)
    assert (book.epoch, book.authority) == (3, AUTHORITIES[2])
    assert kept.authorities == [AUTHORITIES[0], AUTHORITIES[2]]
    own = Kept(kept.state).book()
    own.set_authority(1, AUTHORITIES[0])
    own.receive(shared(pointer(1), epoch=2), own_catalog=True)
    assert (own.epoch, own.newest) == (1, 1)


async def test_only_a_vault_follows_the_members_that_are_introduced_unless_it_knows_newer_ones(kept):
    async def introduce(revision: int, **log: None) -> object:
        api = PointersApi(context(members=kept.members, **log), book, NameRegistry(), arrivals=True, disks=None)
        return await ask(api, Introduce(known(revision, (LATER, "full", "joined")), 2, AUTHORITIES[1]))

    book = kept.book()
    with pytest.raises(NotAllowed):
        await introduce(9, consensus=None)  # a full node, which takes members from its log only
    assert (kept.members.revision, kept.authorities) == (1, [])
    for _ in range(2):
        assert await introduce(9) == Done()
    assert kept.members.revision == 9 and kept.members.member(LATER.node_id) is not None
    assert (book.epoch, kept.authorities) == (2, [AUTHORITIES[1]])
    with pytest.raises(Refused, match="revision 9"):
        await introduce(4)


async def test_a_vault_is_introduced_at_its_current_address_until_it_has_a_newer_list(tmp_path, monkeypatch):
    async with LostCluster(tmp_path) as cluster:
        introducer, members = cluster.full.full.recovery.introducer, cluster.full.full.context.members
        peers, vault = cluster.full.full.context.peers, cluster.vault.node_id
        moved = [
            structs.replace(each, addresses=["127.0.0.1:1"] if each.node == vault.digest else each.addresses)
            for each in members.known.members
        ]
        monkeypatch.setattr(introducer, "unlinked_vaults", lambda: [vault])

        async def introduce_moved_list():
            revision = max(members.revision, cluster.vault.context.members.revision) + 1
            members.offer(structs.replace(members.known, revision=revision, members=moved))
            assert peers.addresses(vault) == (cluster.vault_address,), "it has signed this one"
            return await introducer.step()

        # The vault is really linked, so it can get a newer list at the same time, and then refuses this one.
        await advance_until(introduce_moved_list, lambda accepted: accepted == 1)
        cluster.vault.context.members.offer(structs.replace(cluster.vault.context.members.known, revision=10**6))
        assert await introducer.step() == 0
        assert cluster.vault.context.members.revision == 10**6
        monkeypatch.undo()
        await cluster.vault.context.peers.close()
        await advance_until(lambda: introducer.unlinked_vaults() == [vault])
        assert await introducer.step() == 0, "it is tried again later"


async def test_the_search_for_an_offline_vault_does_not_flood_the_log_of_the_inviter(own_world, caplog):
    vault = await own_world.join("vault")
    recovery = (await own_world.join("full")).full.recovery
    await own_world.end(vault)
    await advance_until(lambda: recovery.keyring.authority[1] and recovery.introducer.unlinked_vaults())
    await recovery.introducer.step()
    await settle()
    caplog.clear()
    await recovery.introducer.step()
    await settle()
    assert "dropped" not in caplog.text
