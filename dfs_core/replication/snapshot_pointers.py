"""The pointers to catalog snapshots that every node keeps."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence

import msgspec

from dfs_core.crypto.identity import node_id_of_certificate
from dfs_core.crypto.recovery import SnapshotPointer
from dfs_core.encoding.peer_messages import ShareRecovery
from dfs_core.errors import DfsError, InvalidInput
from dfs_core.limits import SNAPSHOTS_KEPT
from dfs_core.model.ids import ClusterId
from dfs_core.replication.log.members import MemberList
from dfs_core.store.node_state import NodeState

_log = logging.getLogger(__name__)

RECOVERY_NAME = "recovery"  # in state.sqlite


class _Kept(msgspec.Struct):
    epoch: int = 0
    authority: bytes = b""
    pointers: list[bytes] = []


class PointerBook:
    """What one node keeps in case all full nodes are lost: pointers to catalog snapshots, and the recovery authority.

    A vault has no secrets and no log. So that vaults alone can restore the cluster, each keeps the newest snapshot
    pointers, signed by full nodes, and the certificate of the recovery authority. Under that certificate, the owner of
    the recovery sheet may fetch chunks and send a new member list (`crypto/recovery.py`). The vault itself can decrypt
    none of it.

    A pointer is kept if its signer is a full node on the member list at that time. The authority of a later secret
    epoch replaces the earlier one, as does one that is sent under the current authority.

    The constructor blocks; `run` saves changes.
    """

    def __init__(
        self,
        state: NodeState,
        cluster: ClusterId,
        members: MemberList,
        *,
        authority_changed: Callable[[bytes], None],
        kept: Callable[[int, int], None],
    ) -> None:
        """Read what was saved.

        `authority_changed(certificate)` is called for each new authority. `kept(snapshot, epoch)` is called
        with the newest snapshot and the authority's epoch once they are saved.
        """
        self._state, self._cluster, self._members = state, cluster, members
        self._authority_changed, self._tell_kept = authority_changed, kept
        document = state.get(RECOVERY_NAME)
        found = msgspec.msgpack.decode(document, type=_Kept) if document is not None else _Kept()
        self.epoch, self.authority = found.epoch, found.authority
        self._pointers = [SnapshotPointer.decode(pointer) for pointer in found.pointers]
        self._saved = self.epoch, self.pointers
        self._dirty = asyncio.Event()
        if self.authority:
            authority_changed(self.authority)
        members.listen(lambda _: self._tell_saved())

    @property
    def pointers(self) -> list[SnapshotPointer]:
        """The known pointers, the newest last."""
        return list(self._pointers)

    @property
    def newest(self) -> int:
        """The number of the newest known snapshot; 0: none."""
        return self._newest_of(self._pointers)

    def _newest_of(self, pointers: Sequence[SnapshotPointer]) -> int:
        """After a recovery, snapshots get numbers that lost ones had, so only those of the log's generation count."""
        generation = self._members.known.generation
        return max((pointer.number for pointer in pointers if pointer.generation == generation), default=0)

    def to_share(self) -> ShareRecovery:
        """Everything, as a message to peers."""
        return ShareRecovery(self.epoch, self.authority, [pointer.encode() for pointer in self._pointers])

    def receive(self, message: ShareRecovery, *, own_catalog: bool) -> None:
        """Take over what is newer in a message of a full node. With `own_catalog`, the authority comes from the catalog
        instead.

        Malformed and forged pointers are logged and ignored.
        """
        if not own_catalog and message.epoch > self.epoch:
            self.set_authority(message.epoch, message.authority)
        known = {pointer.encode() for pointer in self._pointers}
        for data in message.pointers[: 2 * SNAPSHOTS_KEPT]:
            if data in known:
                continue
            try:
                self.add(SnapshotPointer.decode(data))
            except InvalidInput as error:
                _log.warning("ignored a pointer to a snapshot: %s", error)

    def add(self, pointer: SnapshotPointer) -> None:
        """Keep a pointer if it is among the newest. InvalidInput: it is of another cluster, or its signer is no full
        node.

        Of two pointers to the same snapshot, the first stays unless its signer was removed.
        """
        if pointer.cluster != self._cluster:
            raise InvalidInput("it belongs to another cluster")
        if not self._listed(pointer):
            raise InvalidInput(f"its signer {pointer.node.short} is not a full node of this cluster")
        others = [known for known in self._pointers if known.rank != pointer.rank]
        same = [known for known in self._pointers if known.rank == pointer.rank]
        if same and self._listed(same[0]):
            return
        kept = sorted([*others, pointer], key=lambda each: each.rank)[-SNAPSHOTS_KEPT:]
        if pointer in kept:
            self._pointers = kept
            self._dirty.set()

    def lacks(self, rank: tuple[int, int, int]) -> bool:
        """Whether no pointer of this rank by a current full node is known."""
        return not any(known.rank == rank and self._listed(known) for known in self._pointers)

    def _listed(self, pointer: SnapshotPointer) -> bool:
        member = self._members.member(pointer.node)
        return member is not None and member.holds_secrets

    def set_authority(self, epoch: int, certificate: bytes) -> None:
        """Replace the recovery authority. An invalid certificate is logged and ignored."""
        if (epoch, certificate) == (self.epoch, self.authority):
            return
        try:
            node_id_of_certificate(certificate)
        except InvalidInput as error:
            _log.warning("ignored a new recovery authority: %s", error)
            return
        self.epoch, self.authority = epoch, certificate
        self._authority_changed(certificate)
        self._dirty.set()

    async def run(self) -> None:
        """Save changes, until cancelled."""
        while True:
            await self._dirty.wait()
            self._dirty.clear()
            try:
                await self.keep()
            except DfsError as error:  # after a full disk, peers send again what was not saved
                _log.warning("pointers to snapshots were not saved: %s", error)

    async def keep(self) -> None:
        """Save everything durably. StoreFull, StoreError."""
        epoch, authority, pointers = self.epoch, self.authority, self.pointers
        kept = _Kept(epoch, authority, [pointer.encode() for pointer in pointers])
        await asyncio.to_thread(self._state.put, RECOVERY_NAME, msgspec.msgpack.encode(kept))
        self._saved = epoch, pointers
        self._tell_saved()

    def _tell_saved(self) -> None:
        epoch, pointers = self._saved
        self._tell_kept(self._newest_of(pointers), epoch)
