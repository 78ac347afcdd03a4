"""Keep a running cluster recoverable by managing its secrets, recovery sheets, and catalog snapshots on vaults.

The catalog is the source of truth for all of these. When it changes, this module updates:

- the keyring, which has one secret per epoch (each rotation starts a new epoch);
- `status`, which shows a reminder until the user confirms that the recovery sheet is in a safe place;
- the snapshot pointers, signed records that tell a recovery where each catalog snapshot starts;
- the peers whose reports show that they lack the newest pointer or epoch.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.apply_context import ApplyResult, RecoveryChanged
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import GenerationRecord, SecretEpochRecord
from dfs_core.crypto.identity import Identity
from dfs_core.crypto.recovery import recovery_authority
from dfs_core.encoding.admin_messages import (
    GetSecretEpochs,
    GetSnapshots,
    LiftForcedHold,
    RotateSecret,
    SecretEpochEntry,
    SecretEpochsListed,
    SnapshotEntry,
    SnapshotsListed,
    TakeSnapshot,
)
from dfs_core.encoding.commands import ConfirmSheet, LiftHold
from dfs_core.encoding.control_messages import ConfirmRecovery
from dfs_core.encoding.peer_messages import (
    AskMembers,
    AskRecovery,
    AskSecret,
    HoldSecret,
    Introduce,
    RecoveryKept,
    SecretTold,
)
from dfs_core.errors import DfsError, InvalidInput, NotAllowed, Refused
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.problems import cluster_kinds
from dfs_core.problems.advice import LIFT
from dfs_core.problems.problem import Problem
from dfs_core.problems.released_texts import decode_refusal
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.changes import LogChanges
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.member_list import is_restored, is_shut_out
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.replication.restore_point_offer import RestorePointOffers
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.replication.vault_backup import VaultBackup
from dfs_core.replication.vault_receipts import VaultReceipts
from dfs_core.replication.workers.catalog_snapshots import SnapshotMaker, SnapshotWorker
from dfs_core.replication.workers.snapshot_base import SegmentMaker
from dfs_core.server.dispatch import answers
from dfs_core.server.recovery.abandoned_files import AbandonedFiles
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.running_full_nodes import connected_full_nodes
from dfs_core.server.recovery.secret_rotation import Rotation
from dfs_core.server.recovery.vault_comparison import VaultComparison
from dfs_core.store.disks.node_disks import NodeDisks
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link import Link, connect_tls
from dfs_core.transport.tls import joiner_context, recovery_context


class PointersApi:
    """Handle requests from the owner of the recovery sheet: list pointers to catalog snapshots, or accept a member
    list.

    The TLS handshake has already proved that the sender has the key that is derived from the recovery sheet.
    """

    def __init__(
        self, context: NodeContext, pointers: PointerRegistry, *, arrivals: bool, disks: NodeDisks | None
    ) -> None:
        """`arrivals` is true on a vault with a deletion hold, which records when each snapshot arrived."""
        self._members, self._events, self._pointers, self._arrivals = (
            context.members,
            context.events,
            pointers,
            arrivals,
        )
        self._context, self._disks = context, disks
        self._follows_log = isinstance(context, FullContext)  # a full node takes members only from its catalog

    @answers(AskRecovery)
    async def _ask(self, exchange: Exchange, request: AskRecovery) -> None:
        full_nodes = await connected_full_nodes(self._context) if request.with_full_nodes else []
        pointers = [pointer.encode() for pointer in self._pointers.pointers]
        disks = self._disks.reports() if self._disks else []
        lost_disks = [disk.path for disk in disks if disk.is_lost]
        await exchange.respond(RecoveryKept(pointers, self._arrivals, lost_disks, full_nodes))

    @answers(Introduce)
    async def _introduce(self, exchange: Exchange, request: Introduce) -> None:
        if self._follows_log:
            raise NotAllowed("the member list was refused: a full node accepts member lists only from its log")
        if self._members.refuses(request.members):
            raise Refused("rival", "the member list was refused: this node belongs to another restore")
        if request.members.revision < self._members.revision:
            raise Refused(
                "stale", f"the member list was refused: this node has a newer one, of revision {self._members.revision}"
            )
        if self._members.offer(request.members):
            self._events.record(
                "warning", ("this node accepted a new member list from a holder of the recovery sheet's key")
            )
        self._pointers.set_authority(request.epoch, request.authority)


CHECK_INTERVAL_S = 3.0  # between attempts to reach disconnected vaults


DIAL_TIMEOUT_S = 5.0


class Introducer:
    """Send the member list to vaults that know none of the current full nodes.

    A vault accepts connections only from members on its list. If all full nodes on that list were lost or replaced
    while the vault was offline, no member can send it the new list. But a vault also accepts the recovery authority, a
    key pair derived from the cluster secret. A full node therefore connects with that key and sends the list.

    It sends none to a vault that follows a rival of its generation of the log, because one of 0.15.0 would accept it.
    """

    def __init__(self, context: FullContext, keyring: Keyring, bootstrap: Sequence[str]) -> None:
        """`bootstrap` lists further addresses at which to look for vaults, besides those known for each vault."""
        self._context, self._members, self._peers = context, context.members, context.peers
        self._keyring, self._bootstrap = keyring, tuple(bootstrap)
        self._tls_contexts: dict[int, tuple[NodeId, ssl.SSLContext]] = {}  # by epoch; a vault may be offline for weeks
        self._found_at: dict[str, NodeId] = {}  # who has responded at each address during the current search
        self.refusing: set[NodeId] = set()  # the vaults that were found to belong to another restore
        self._has_asked = False

    async def ask_once(self) -> None:
        """Offer the member list to the disconnected vaults now, unless this node has done so since its start."""
        if not self._has_asked:
            await self.step()

    async def run(self) -> None:
        """Try to reach disconnected vaults until cancelled. Sleep first, because most connect by themselves."""
        watch = self._context.watch(CHECK_INTERVAL_S)
        while True:
            await watch.wait()  # a disconnected vault is a silent member, so it counts as a change
            await self.step()

    def unlinked_vaults(self) -> list[NodeId]:
        """Return the vaults on the member list that are not connected to this node."""
        alive = self._peers.alive()
        return [
            member.node
            for member in self._members.layout.members
            if member.role == "vault" and member.listed and member.node not in alive
        ]

    async def step(self) -> int:
        """Offer the member list at every address where a disconnected vault may be. Return how many accepted it."""
        vaults = self.unlinked_vaults()
        self.refusing.intersection_update(vaults)
        if not vaults or not self._keyring.authority[1]:
            self._found_at.clear()
            return 0
        members = {member.node: member for member in self._members.layout.members}
        # Each vault's latest known addresses, and those that it had when it joined.
        addresses = [each for node in vaults for each in (*self._peers.addresses(node), *members[node].addresses)]
        # A bootstrap address is usually that of the inviter, which logs a warning for each attempt.
        connected = self._peers.alive() | {self._context.node}
        addresses += [each for each in self._bootstrap if self._found_at.get(each) not in connected]
        accepted = await asyncio.gather(*(self._introduce(address, vaults) for address in dict.fromkeys(addresses)))
        self._has_asked = True
        return sum(accepted)

    async def _introduce(self, address: str, vaults: Sequence[NodeId]) -> bool:
        epoch, authority = self._keyring.authority
        voters = list(self._context.consensus.configuration.voters)
        known = msgspec.structs.replace(self._members.known, voters=voters)
        reached: set[NodeId] = set()

        def role(node: NodeId) -> str | None:
            reached.add(node)
            self._found_at[address] = node
            return "nobody" if node in vaults else None

        # A vault knows only the authority from when it was last online, which may be any number of rotations ago.
        for number in sorted(self._keyring.secrets.epochs, reverse=True):
            try:
                is_accepted = await self._send(address, number, role, Introduce(known, epoch, authority))
            except DfsError as error:
                _log.debug("the vault at %s did not accept the new member list: %s", address, error)
                if reached.isdisjoint(vaults):  # no vault is there, so another key cannot help
                    return False
                continue
            if is_accepted:
                _log.info("the vault at %s accepted the new member list", address)
            return is_accepted
        for vault in reached.intersection(vaults):
            await self._greet_without_key(address, vault)
        return False

    async def _greet_without_key(self, address: str, vault: NodeId) -> None:
        """Find out which generation a vault follows that accepts no key of this node: a restore may have rotated."""
        host, port = split_host_port(address)
        hello = Hello.of(HelloFields(), purpose="join")
        with suppress(DfsError):
            link = await connect_tls(
                host, port, context=joiner_context(), expected=vault, hello=hello, timeout_s=DIAL_TIMEOUT_S
            )
            is_still_member = decode_refusal(self._peers.why_down(vault)).rejoin is not None
            if is_shut_out(self._members.known, by=link.hello) and not is_still_member:
                self._note_other_restore(link)
            await link.close("greeted")

    async def _follows_forced_recovery(self, link: Link) -> bool:
        """Return whether the vault has followed a forced recovery of this very cluster. Its own refusal says so."""
        known = self._members.known
        if is_restored(known) or link.hello.generation == known.generation:
            return False
        known_to_vault = await link.call(AskMembers(0), timeout_s=DIAL_TIMEOUT_S)
        return not is_restored(known_to_vault)

    def _note_other_restore(self, link: Link) -> None:
        assert link.peer is not None
        if link.peer not in self.refusing:
            self.refusing.add(link.peer)
            self._context.changes.notify()

    async def _send(self, address: str, epoch: int, role: Callable[[NodeId], str | None], message: Introduce) -> bool:
        """Send `message` with the key of `epoch`. Returns False instead if the vault has left this log."""
        host, port = split_host_port(address)
        authority, context = await self._credentials(epoch)
        hello = Hello.of(HelloFields(), cluster=self._context.cluster.digest, node=authority.digest, purpose="control")
        link = await connect_tls(
            host,
            port,
            context=context,
            expected=None,
            hello=hello,
            role=role,
            timeout_s=DIAL_TIMEOUT_S,
        )
        try:
            if is_shut_out(self._members.known, by=link.hello):
                if not await self._follows_forced_recovery(link):
                    self._note_other_restore(link)
                return False
            await link.call(message, timeout_s=DIAL_TIMEOUT_S)
            return True
        finally:
            await link.close("introduced")

    async def _credentials(self, epoch: int) -> tuple[NodeId, ssl.SSLContext]:
        """Return the id and a TLS context for connecting as the holder of the recovery sheet.

        `epoch` is the version of the cluster secret from which they are derived.
        """
        if epoch not in self._tls_contexts:
            identity = recovery_authority(self._keyring.secrets, epoch)
            self._tls_contexts[epoch] = identity.node_id, await asyncio.to_thread(recovery_context, identity)
        return self._tls_contexts[epoch]


OPERATORS_PAUSE_S = 60.0  # between an operator's snapshots, because each one evicts an older snapshot pointer


_log = logging.getLogger(__name__)


_NOTHING_DELETED = "nothing is deleted until you have checked your files"

GC_PAUSED = "since the recovery, the cluster deletes no old versions and no unused data"

GC_PAUSED_AFTER_ROLLBACK = (
    "the newest changes may be missing, because the log was copied, restored from a backup or damaged. The cluster"
    " deletes nothing, since other nodes may still have those files"
)


SHARE_PAUSE_S = 1.0  # matches the interval of the peers' reports


class RecoveryService:
    """Own a full node's recovery components, and handle requests about secrets, recovery sheets and snapshots.

    `tasks` returns the coroutines that run the components. Before a secret is sent to a peer, the member list is
    checked again, because the peer may have been removed since it connected.
    """

    def __init__(
        self,
        context: FullContext,
        *,
        data_dir: Path,
        identity: Identity,
        keyring: Keyring,
        pointers: PointerRegistry,
        writer: FileWriter,
        bootstrap: Sequence[str],
        abandoned_files: AbandonedFiles,
        vault_comparison: VaultComparison,
        log: LogStore,
        applier: Applier,
        levels: FeatureLevels,
        has_all: Callable[[NodeId], bool],
        lost_chunks: Callable[[], frozenset[bytes]],
        on_snapshot_dropped: Callable[[Mapping[bytes, int]], Awaitable[None]],
        introduces: bool,
    ) -> None:
        """Build the components and load the secret epochs from the catalog. Does blocking I/O.

        `has_all` and `lost_chunks` come from the audit. If `introduces` is set, the member list is sent over TLS to
        vaults that know no current full node. Raises StoreError if this node's secrets belong to another cluster.
        """
        self.keyring, self.pointers, self.abandoned_files = keyring, pointers, abandoned_files
        self.vault_comparison = vault_comparison
        self._context, self._catalog, self._writer = context, context.catalog, writer
        self._members, self._peers = context.members, context.peers
        self._introduces = introduces
        self.rotation = Rotation(context, keyring, self.refresh)
        segments, changes = SegmentMaker(context, writer, log, applier, levels), LogChanges(log, applier)
        maker = SnapshotMaker(context, data_dir=data_dir, secrets=keyring.for_sealing, writer=writer, segments=segments)
        offers = RestorePointOffers(context, lambda: applier.collected_ms)
        receipts = VaultReceipts(context, offers, levels, changes)
        self.snapshot_worker = SnapshotWorker(
            context,
            identity=identity,
            maker=maker,
            pointers=pointers,
            known=self.newest_snapshot_on,
            receipts=receipts,
            changes=changes,
            has_all=has_all,
            on_dropped=on_snapshot_dropped,
            has_lost_chunks=lambda: not lost_chunks().isdisjoint(self.backup.latest.chunks),
        )
        self._receipts, self.backup = receipts, VaultBackup(context, receipts, self.newest_snapshot_on)
        self.introducer = Introducer(context, keyring, bootstrap)
        self._taken_at = -OPERATORS_PAUSE_S  # when an operator last took a snapshot
        self._changed = asyncio.Event()
        self._pause: Problem | None = None  # the GC pause that the log records
        self._load()

    def problems(self) -> list[Problem]:
        """Return the files that a recovery has lost, and its pause of garbage collection."""
        found = self.abandoned_files.problems()
        if self._pause is not None:
            unchecked = self.vault_comparison.unchecked().items()
            notes = (f"The vault {vault.short} is not checked for missing files: {why}" for vault, why in unchecked)
            found.append(msgspec.structs.replace(self._pause, details=". ".join((self._pause.details, *notes))))
        return found

    @property
    def gc_pause_reason(self) -> str:
        """Why garbage collection is paused, or "" if it is not."""
        return self.abandoned_files.gc_pause_reason or (self._pause.text if self._pause else "")

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Schedule a refresh if the applied entries changed the recovery state. Runs in the event loop."""
        if any(isinstance(change, RecoveryChanged) for result in results for change in result.changes):
            self._changed.set()

    def reload_soon(self) -> None:
        """Schedule a refresh after a snapshot has replaced the catalog."""
        self._changed.set()
        self.abandoned_files.reload_soon()

    def tasks(self) -> list[Coroutine[Any, Any, None]]:
        """Return the coroutines that run as long as the node does."""
        own = [self._run(), self._share(), self.rotation.run(), self.abandoned_files.run(), self._receipts.run()]
        own.append(self.vault_comparison.run())
        return [*own, self.introducer.run()] if self._introduces else own

    async def ask_vaults(self) -> None:
        """Return once this node has tried to reach its disconnected vaults."""
        if self._introduces:
            await self.introducer.ask_once()

    async def refresh(self) -> None:
        """Reload from the catalog which cluster secrets exist, and whether garbage collection is paused."""
        epochs, log = await asyncio.to_thread(lambda: (self._catalog.secret_epochs(), self._catalog.generation()))
        self._update(epochs, log)

    async def fetch_secrets(self) -> bool:
        """Fetch the secrets that the catalog lists and this node lacks. Return False if one may still arrive later."""
        await self.refresh()
        lost = await self.rotation.fetch_missing()
        return self.keyring.missing_epochs == lost

    def _load(self) -> None:
        self._update(self._catalog.secret_epochs(), self._catalog.generation())

    def _update(self, epochs: Sequence[SecretEpochRecord], log: GenerationRecord) -> None:
        paused = GC_PAUSED_AFTER_ROLLBACK if log.is_rolled_back else GC_PAUSED
        self._pause = cluster_kinds.GC_PAUSED(_NOTHING_DELETED, LIFT(), details=paused) if log.held else None
        self.vault_comparison.follow(log)
        before = self.keyring.current
        self.keyring.follow(epochs)
        if self.keyring.current != before:
            _log.info("version %d of the cluster secret (epoch) is now active", self.keyring.current)
        epoch, authority = self.keyring.authority
        if authority:
            self.pointers.set_authority(epoch, authority)
        self._context.changes.notify()

    async def _run(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            await self.refresh()

    async def _share(self) -> None:
        notified: set[tuple[NodeId, int]] = set()
        watch = self._context.watch(SHARE_PAUSE_S)
        while True:
            message, newest = self.pointers.to_share(), self.pointers.newest
            behind = {*self.behind()}
            if self._members.known.generation:  # vaults of older releases still report an earlier generation's numbers
                behind |= {node for node in self._peers.alive() if (node, newest) not in notified}
                notified = {(node, newest) for node in self._peers.alive()}
            for node in sorted(behind):
                self._peers.notify(node, message)
                watch.check_soon()
            await self.backup.update()
            await watch.wait()

    def newest_snapshot_on(self, node: NodeId) -> int:
        """Return the number of the newest catalog snapshot that `node` knows of, according to its last report.

        Returns 0 if it has saved no snapshot pointer or is unreachable.
        """
        if node == self._context.node:
            return self.pointers.saved().snapshot
        report = self._context.reports.get(node)
        return report.snapshot if report is not None and node in self._peers.alive() else 0

    def behind(self) -> list[NodeId]:
        """Return the reachable peers that lack this node's newest catalog snapshot pointer or cluster secret
        version.
        """
        alive, reports = self._peers.alive(), self._context.reports
        return [
            node
            for node in sorted(alive & reports.keys())
            if reports[node].snapshot < self.pointers.newest or reports[node].secret_epoch < self.pointers.epoch
        ]

    # -- requests

    @answers(ConfirmRecovery)
    async def _confirm(self, exchange: Exchange, request: ConfirmRecovery) -> None:
        """Record in the log that a recovery sheet is in a safe place, which ends the reminder on all nodes."""
        await self._context.consensus.catch_up()
        await self.refresh()
        await self._writer.propose(ConfirmSheet(self._writer.command_id(), request.epoch or self.keyring.current))
        await self.refresh()
        self._context.events.record("info", "the recovery sheet was confirmed to be in a safe place")

    @answers(LiftForcedHold)
    async def _lift(self, exchange: Exchange, _: LiftForcedHold) -> None:
        if exchange.link.role == "full":  # the node that the user asked does the rest
            await self.abandoned_files.dismiss_here()
        else:
            await self.lift()

    async def lift(self) -> None:
        """End the GC pause that follows a forced recovery, and the alarms about files that it has lost.

        Raises InvalidInput if there is neither.
        """
        await self._context.consensus.catch_up()
        log = await asyncio.to_thread(self._catalog.generation)
        if not log.held and not self.abandoned_files.awaits_lift:
            raise InvalidInput("there is nothing to lift: deleting is not paused")
        if log.held:
            self.vault_comparison.follow(log)
            await self.vault_comparison.begin()
            await self._writer.propose(LiftHold(self._writer.command_id(), log.number))
        await self.abandoned_files.dismiss()
        await self.refresh()
        self._context.events.record("warning", "deleting old versions and unused data was resumed")

    @answers(GetSecretEpochs)
    async def _epochs(self, exchange: Exchange, _: GetSecretEpochs) -> None:
        stale = not await self._context.consensus.catch_up()
        epochs = await asyncio.to_thread(self._catalog.secret_epochs)
        lost = []
        if not all(self.keyring.get(epoch.number, epoch.hash) for epoch in epochs):  # the client may print a sheet
            await self.refresh()
            lost = await self.rotation.fetch_missing()
        listed = [
            SecretEpochEntry(
                number=epoch.number,
                hash=epoch.hash.hex(),
                confirmed=epoch.confirmed,
                held=self.keyring.get(epoch.number, epoch.hash) is not None,
                lost=epoch in lost,
            )
            for epoch in epochs
        ]
        await exchange.respond(SecretEpochsListed(listed, stale))

    @answers(RotateSecret)
    async def _rotate(self, exchange: Exchange, _: RotateSecret) -> None:
        rotated = await self.rotation.rotate()
        self._context.events.record(
            "warning", f"the cluster secret was rotated to version {rotated.epoch}: print the new recovery sheet"
        )
        await exchange.respond(rotated)

    @answers(TakeSnapshot)
    async def _take(self, exchange: Exchange, _: TakeSnapshot) -> None:
        await self._context.consensus.catch_up()
        if exchange.link.role == "operator" and self._context.clock.now() < self._taken_at + OPERATORS_PAUSE_S:
            raise Refused("soon", "an operator took a snapshot less than a minute ago: try again in a minute")
        await self.snapshot_worker.take()
        if exchange.link.role == "operator":
            self._taken_at = self._context.clock.now()
        self._context.events.record("info", "a catalog snapshot was encrypted and stored")
        await exchange.respond(await self._snapshots())

    @answers(GetSnapshots)
    async def _get_snapshots(self, exchange: Exchange, _: GetSnapshots) -> None:
        await exchange.respond(await self._snapshots())

    async def _snapshots(self) -> SnapshotsListed:
        stale = not await self._context.consensus.catch_up()
        snapshots = await asyncio.to_thread(self._catalog.snapshots)
        nodes = [member.node for member in self._members.layout.members if member.is_node]
        listed = [
            SnapshotEntry(
                number=each.number,
                taken_at=each.taken_at,
                epoch=each.epoch,
                size=each.size,
                age_s=max(0.0, self._context.clock.wall() - await asyncio.to_thread(self.backup.taken_ms, each) / 1000),
                known=sum(self.newest_snapshot_on(node) >= each.number for node in nodes),
            )
            for each in snapshots
        ]
        return SnapshotsListed(listed, len(nodes), stale)

    @answers(HoldSecret)
    async def _hold(self, exchange: Exchange, request: HoldSecret) -> None:
        self._check_full(exchange)
        if request.number <= self.keyring.current:
            raise Refused(
                "epoch",
                f"the proposed cluster secret is outdated: this node already uses version {self.keyring.current}",
            )
        await asyncio.to_thread(self.keyring.save, request.number, request.secret)

    @answers(AskSecret)
    async def _ask(self, exchange: Exchange, request: AskSecret) -> None:
        self._check_full(exchange)
        secret = self.keyring.get(request.number, request.hash)
        if secret is None:
            raise Refused("epoch", f"this node does not have version {request.number} of the cluster secret (epoch)")
        await exchange.respond(SecretTold(secret))

    def _check_full(self, exchange: Exchange) -> None:
        peer = exchange.link.peer
        member = self._members.member(peer) if peer is not None else None
        if member is None or not member.holds_secrets:
            raise NotAllowed("request refused: cluster secrets are exchanged only with full nodes on the member list")
