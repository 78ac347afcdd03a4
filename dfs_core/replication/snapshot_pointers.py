"""Keep pointers to catalog snapshots on every node, so that the cluster can be restored after losing all full nodes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import NamedTuple

import msgspec

from dfs_core.crypto.identity import node_id_of_certificate
from dfs_core.crypto.recovery import SnapshotPointer
from dfs_core.encoding.peer_messages import ShareRecovery
from dfs_core.errors import InvalidInput
from dfs_core.limits import SNAPSHOTS_KEPT
from dfs_core.model.ids import ClusterId
from dfs_core.replication.log.member_list import MemberList
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.util.task_record import TaskRecord

_log = logging.getLogger(__name__)

RECOVERY_NAME = "recovery"  # in state.sqlite


class _PointersDocument(msgspec.Struct):
    epoch: int = 0
    authority: bytes = b""
    pointers: list[bytes] = []


class SavedPointers(NamedTuple):
    """What a node has on its disk for a disaster recovery."""

    snapshot: int  # the number of the newest catalog snapshot to which it has a pointer
    epoch: int  # the version of the cluster secret whose recovery sheet it accepts


class PointerRegistry:
    """The data that a node keeps so that the cluster can be restored from vaults alone, which have no secrets or log.

    There are two kinds (`crypto/recovery.py`), and neither lets a vault decrypt anything:

    - *Snapshot pointers* are signed records that say where to find the newest catalog snapshots. A pointer is accepted
      if its signer is a full node in the member list when it arrives.
    - The *recovery authority* is a certificate with which the owner of the recovery sheet may fetch chunks and send a
      new member list. It is replaced when the cluster secret is rotated, or when the current authority sends a
      successor.

    The constructor does blocking I/O. `run` saves changes in the background.
    """

    def __init__(
        self,
        state: NodeState,
        cluster: ClusterId,
        members: MemberList,
        *,
        on_authority_changed: Callable[[bytes], None],
    ) -> None:
        """Load the saved pointers and recovery authority from `state`.

        `on_authority_changed(certificate)` is called for each new authority.
        """
        self._cluster, self._members = cluster, members
        self._on_authority_changed = on_authority_changed
        self._document = SavedDocument(state, RECOVERY_NAME, _PointersDocument, refuse_empty=True)
        saved = self._document.load() or _PointersDocument()
        self.epoch, self.authority = saved.epoch, saved.authority
        self._pointers = [SnapshotPointer.decode(pointer) for pointer in saved.pointers]
        self._saved = self.epoch, self.pointers
        self._dirty = asyncio.Event()
        if self.authority:
            on_authority_changed(self.authority)
        self.task = TaskRecord("pointers", "save the pointers to catalog snapshots", retry=self._dirty.set)

    @property
    def pointers(self) -> list[SnapshotPointer]:
        """The known snapshot pointers, oldest first."""
        return list(self._pointers)

    @property
    def newest(self) -> int:
        """The number of the newest known snapshot, or 0 if there is none."""
        return self._newest_of(self._pointers)

    def newest_size(self) -> int:
        """Return the size of the catalog in the newest known snapshot, or 0 if there is none."""
        return self._pointers[-1].size if self._pointers else 0

    def _newest_of(self, pointers: Sequence[SnapshotPointer]) -> int:
        """Return the highest snapshot number among `pointers`, or 0 if there is none.

        Only pointers of the log's current generation count. A recovery starts a new generation, which reuses snapshot
        numbers.
        """
        generation = self._members.known.generation
        return max((pointer.number for pointer in pointers if pointer.generation == generation), default=0)

    def to_share(self) -> ShareRecovery:
        """Return a message for peers with all known snapshot pointers and the certificate for disaster recovery."""
        return ShareRecovery(self.epoch, self.authority, [pointer.encode() for pointer in self._pointers])

    def receive(self, message: ShareRecovery, *, own_catalog: bool) -> None:
        """Take any newer snapshot pointers and disaster recovery certificate (authority) from a full node's `message`.

        With `own_catalog`, the certificate is ignored, because this node reads it from its own catalog. Malformed and
        forged pointers are logged and ignored.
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
                _log.warning("ignored an invalid pointer to a catalog snapshot: %s", error)

    def add(self, pointer: SnapshotPointer) -> None:
        """Add `pointer` if it is among the newest `SNAPSHOTS_KEPT` pointers.

        Of two pointers to the same snapshot, the first is kept unless its signer has been removed from the cluster.
        Raises InvalidInput if the pointer belongs to another cluster or its signer is not a full node.
        """
        if pointer.cluster != self._cluster:
            raise InvalidInput("the snapshot pointer belongs to another cluster")
        if not self._signer_is_full_node(pointer):
            raise InvalidInput(f"the snapshot pointer's signer {pointer.node.short} is not a full node of this cluster")
        others = [known for known in self._pointers if known.rank != pointer.rank]
        same = [known for known in self._pointers if known.rank == pointer.rank]
        if same and self._signer_is_full_node(same[0]):
            return
        kept = sorted([*others, pointer], key=lambda each: each.rank)[-SNAPSHOTS_KEPT:]
        if pointer in kept:
            self._pointers = kept
            self._dirty.set()

    def lacks(self, rank: tuple[int, int, int]) -> bool:
        """Return whether the snapshot with this `rank` still needs a pointer that is signed by a current full node."""
        return not any(known.rank == rank and self._signer_is_full_node(known) for known in self._pointers)

    def _signer_is_full_node(self, pointer: SnapshotPointer) -> bool:
        member = self._members.member(pointer.node)
        return member is not None and member.holds_secrets

    def set_authority(self, epoch: int, certificate: bytes) -> None:
        """Replace the certificate that authorises disaster recovery. An invalid certificate is logged and ignored."""
        if (epoch, certificate) == (self.epoch, self.authority):
            return
        try:
            node_id_of_certificate(certificate)
        except InvalidInput as error:
            _log.warning("ignored an invalid certificate for disaster recovery: %s", error)
            return
        self.epoch, self.authority = epoch, certificate
        self._on_authority_changed(certificate)
        self._dirty.set()

    async def run(self) -> None:
        """Save the snapshot pointers and the disaster recovery certificate whenever they change, until cancelled."""
        while True:
            await self._dirty.wait()
            self._dirty.clear()
            with self.task.attempt():  # for example a full disk; peers resend whatever was not saved
                await self.save()

    async def save(self) -> None:
        """Durably save the snapshot pointers and the disaster recovery certificate.

        Raises StoreFull if the disk is full, or another StoreError.
        """
        epoch, authority, pointers = self.epoch, self.authority, self.pointers
        saved = _PointersDocument(epoch, authority, [pointer.encode() for pointer in pointers])
        await self._document.save_using_reserve(saved)
        self._saved = epoch, pointers

    def saved(self) -> SavedPointers:
        epoch, pointers = self._saved
        return SavedPointers(self._newest_of(pointers), epoch)
