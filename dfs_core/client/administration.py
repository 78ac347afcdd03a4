"""The calls of `Client` that control a cluster: layout, links, background workers, repair and recovery."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import upload
from dfs_core.client.connection import ALERTS, COPIES, LIMITS, LOCKS, SPACE, Calls, naming_loss
from dfs_core.encoding import admin_messages as messages
from dfs_core.encoding import alert_messages
from dfs_core.encoding.control_messages import ConfirmRecovery, KeyDetail, KeyEntry, KeyPage, ListKeys, StatKey
from dfs_core.encoding.message import Done
from dfs_core.encoding.space_messages import ChooseCopies, CopiesListed, FreeableFound, FreeSpace, ListCopies
from dfs_core.errors import Refused
from dfs_core.limits import BAN_S_DEFAULT, CLIENT_REPLY_TIMEOUT_S, REQUEST_TIMEOUT_S
from dfs_core.model.ids import several

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.encoding.admin_messages import (
        AccessEntry,
        AccessKey,
        FileMended,
        HealthFound,
        HealthItem,
        HeldFound,
        KeyVerified,
        LayoutFound,
        LayoutPreviewed,
        LockFound,
        MemberChange,
        MemberExamined,
        RepairStarted,
        ScrubStatus,
        SecretEpochsListed,
        SecretRotated,
        SnapshotsListed,
        WorkerStatus,
    )
    from dfs_core.encoding.alert_messages import AlertsListed, AlertTried, Receiver

FREE_TIMEOUT_S = 600.0  # all old versions are read, and perhaps deleted
SNAPSHOT_TIMEOUT_S = 3600.0  # storing a large catalog takes as long as storing a large file


def all_readable(report: messages.HealthReport) -> bool:
    """Whether every chunk has a copy that can be reached, as far as the leader has counted them."""
    return bool(report.state) and not (report.absent_chunks or report.lost_chunks or report.uncounted_buckets)


class AdministrationCalls(Calls):
    """Calls for administrators."""

    # -- names of nodes, and links between all of them

    async def rename_node(self, node: str, name: str) -> None:
        """Give a running node another name. `node`: its present name, its id or the beginning of it.

        InvalidInput: there is no such node, or the name is invalid. Refused: another member has this name.
        PeerUnreachable: the node does not run.
        """
        await self._call(messages.RenameNode(node, name), Done)

    async def examine(self) -> list[MemberExamined]:
        """How this node and the others reach each other, and by how much their clocks differ. Takes some seconds."""
        reply = await self._call(messages.ExamineCluster(), messages.ClusterExamined)
        return reply.members

    async def held(self, deleted_after_ms: int = 0, arrived_after_ms: int = 0, *, release: bool = False) -> HeldFound:
        """What this machine's vault still has although it was ordered to delete it. `release`: delete that now.

        Only what was ordered away, and had arrived, after these times by the vault's wall clock.
        """
        request = messages.FindHeld(deleted_after_ms, arrived_after_ms, release)
        return await self._call(request, messages.HeldFound)

    async def free(self, kinds: str | Iterable[str] = ()) -> FreeableFound:
        """What can be deleted to make room. With `kinds` (`Freeable.kind`), these are deleted, in the background.

        InvalidInput: there is no such kind. Refused: a lock, or a member that runs an older dfs.
        """
        request = FreeSpace(several(kinds, str))
        return await self._call(request, FreeableFound, timeout_s=FREE_TIMEOUT_S, protocol=SPACE)

    async def copies(self, path: str = "", *, sizes: bool = True) -> CopiesListed:
        """How many copies of its files a folder has, or a single file, and how much space they take.

        Without `path`: all folders with a number of their own, after one entry for all other files. Without `sizes`,
        which takes a while for millions of files, these are 0.
        """
        return await self._call(ListCopies(path, sizes), CopiesListed, protocol=COPIES)

    async def set_copies(self, path: str, copies: int) -> None:
        """Give a folder, or a single file, a number of copies; 0: as the folder above it has.

        The nearest folder counts. Copies are made and deleted in the background. InvalidInput: the number is not
        possible. Refused: a node runs an older dfs.
        """
        await self._call(ChooseCopies(path, copies), Done, protocol=COPIES)

    # -- layout

    async def layout(self) -> LayoutFound:
        """The nodes with their zones, capacities, states and stored bytes, and how much more the cluster can store."""
        return await self._call(messages.GetLayout(), messages.LayoutFound)

    async def preview_layout(self, changes: MemberChange | Iterable[MemberChange], copies: int = 0) -> LayoutPreviewed:
        """What these changes would move and risk, without making them. `copies`: another number of wanted copies."""
        request = messages.PreviewLayout(several(changes, messages.MemberChange), copies)
        return await self._call(request, messages.LayoutPreviewed)

    async def change_layout(self, changes: MemberChange | Iterable[MemberChange], revision: int = 0) -> None:
        """Change the layout. With the `revision` of a preview, StaleLayout: the layout has changed since then."""
        request = messages.ChangeLayout(several(changes, messages.MemberChange), revision)
        await self._call(request, Done)

    # -- access keys for object storage

    async def create_access(
        self,
        name: str,
        read_only: bool = False,
        bucket: str = "",
        *,
        deletes: bool = True,
        prefix: str = "",
        public: str = "",
        key_id: str = "",
        secret: str = "",
    ) -> AccessKey:
        """Create an access key for object storage, optionally for one `bucket` only. The secret is returned only here.

        Without `deletes`, the key stores new objects and versions, but removes none. `prefix`: only objects of the
        bucket that begin with it. `public`: for gateways. `key_id` and `secret`: those that programs have already, from
        another service. Refused: the name or the id is taken, or a node runs an older dfs.
        """
        can = "" if deletes else "add"
        request = messages.CreateAccess(name, read_only, bucket, can, prefix, public, key_id, secret)
        limited = not deletes or prefix
        made = await self._call(request, messages.AccessKey, protocol=LIMITS if limited else 1)
        if key_id and made.access_key_id != key_id:  # the node does not know these fields
            await self.revoke_access(made.access_key_id)
            raise Refused("version", "this node runs an older dfs, which cannot take over access keys: upgrade it")
        return made

    async def list_access(self) -> list[AccessEntry]:
        """All access keys by name, without their secrets."""
        listed = await self._call(messages.ListAccess(), messages.AccessListed)
        return listed.keys

    async def revoke_access(self, key: str) -> None:
        """Delete an access key by its name or id. Every node refuses it within a second. NotFound."""
        await self._call(messages.DeleteAccess(key), Done)

    async def find_access(self, access_key_id: str) -> AccessKey:
        """The secret and permissions of an access key, for programs on the node's machine. KeyNotFound."""
        request = messages.FindAccess(access_key_id, limits=True)
        return await self._call(request, messages.AccessKey, timeout_s=REQUEST_TIMEOUT_S)

    # -- alerts

    async def alerts(self) -> AlertsListed:
        """Who is told of problems, and the newest messages, the last one at the end."""
        return await self._call(alert_messages.ListAlerts(), alert_messages.AlertsListed, protocol=ALERTS)

    async def add_alert(self, kind: str, address: str) -> Receiver:
        """Tell somebody of problems: a `webhook` or `ntfy` topic by its URL, or by `mail` to an address.

        Mail goes through the mail server of the node's machine. Instead of an address, a command can send it.

        Only on the machine of a full node. InvalidInput: the address cannot work.
        """
        return await self._call(alert_messages.AddAlert(kind, address), alert_messages.Receiver, protocol=ALERTS)

    async def remove_alert(self, receiver: str) -> None:
        """Tell the receiver with this id nothing more. Only on the machine of a full node. NotFound."""
        await self._call(alert_messages.RemoveAlert(receiver), Done, protocol=ALERTS)

    async def try_alerts(self, receiver: str = "") -> list[AlertTried]:
        """Send a test message to the receiver with this id, or to all. Only on the machine of a full node. NotFound."""
        tried = await self._call(alert_messages.TryAlerts(receiver), alert_messages.AlertsTried, protocol=ALERTS)
        return tried.tried

    # -- versions that are locked or deleted for ever

    async def mark_removed(self, key: str, expects: int = -1) -> None:
        """Add a removal to the history of a key, also if it is removed already or never existed.

        VersionChanged: the current version is not `expects`. Refused: a node runs an older dfs.
        """
        await self._call(messages.MarkKeyRemoved(key, expects), Done, protocol=LOCKS)

    async def find_lock(self, version: int) -> LockFound:
        """The lock of a version."""
        return await self._call(messages.FindLock(version), messages.LockFound, protocol=LOCKS)

    async def lock(
        self,
        key: str,
        version: int,
        mode: str = "-",
        until: datetime | None = None,
        *,
        hold: int = -1,
        bypass: bool = False,
    ) -> None:
        """Lock a version of a key until a moment, so that no node deletes it, or change its lock.

        `mode`: "governance", "compliance" (it can only be made longer), empty for none, or "-" to leave it as it is.
        `hold`: 1 locks the version until 0 is given. `bypass` allows shortening a lock in governance mode. Refused: the
        lock does not allow it, or a node runs an older dfs.
        """
        until_ms = round(until.timestamp() * 1000) if until else 0
        request = messages.LockKeyVersion(key, version, mode, until_ms, hold, bypass)
        await self._call(request, Done, protocol=LOCKS)

    async def forget(self, key: str, version: int, *, bypass: bool = False) -> None:
        """Delete one version or removal of a key for ever. If it was current, the newest remaining one becomes current.

        `bypass`: also if it is locked in governance mode. VersionNotFound. Refused: the version is locked, a node runs
        an older dfs, or nothing may be deleted after a forced recovery.
        """
        await self._call(messages.ForgetVersion(key, version, bypass), Done, protocol=LOCKS if bypass else 1)

    # -- links between nodes; `node` is the full id of another member, else NotFound

    async def disconnect_peer(self, node: str) -> None:
        """Close the node's links to `node`. Both dial again at once. NotFound: there is no link."""
        await self._call(messages.DisconnectPeer(node), Done, timeout_s=REQUEST_TIMEOUT_S)

    async def ban_peer(self, node: str, for_s: float = BAN_S_DEFAULT) -> None:
        """Let the node refuse links with `node` for `for_s` seconds, or until it restarts.

        InvalidInput: not 1 … BAN_S_MAX. Refused: too few voters would remain reachable.
        """
        await self._call(messages.BanPeer(node, for_s), Done, timeout_s=REQUEST_TIMEOUT_S)

    async def allow_peer(self, node: str) -> None:
        """End the ban of `node` and dial it at once. NotFound: it is not banned."""
        await self._call(messages.AllowPeer(node), Done, timeout_s=REQUEST_TIMEOUT_S)

    # -- background work and repair

    async def workers(self) -> list[WorkerStatus]:
        """The node's background workers with their work, queues and last errors."""
        return (await self._call(messages.GetWorkers(), messages.WorkersListed, timeout_s=REQUEST_TIMEOUT_S)).workers

    async def set_worker(self, name: str, action: str, pace: float = 0.0, hours: str = "any") -> WorkerStatus:
        """`pause` or `resume` a worker of this node, or set its `pace` or its `hours` (like 1-6, or any).

        This survives restarts. NotFound, InvalidInput.
        """
        request = messages.SetWorker(name, action, pace, hours)
        return await self._call(request, messages.WorkerStatus, timeout_s=REQUEST_TIMEOUT_S)

    async def health(self) -> HealthFound:
        """The state of all chunks in the cluster, as the leader counted them last. Every node returns the same."""
        return await self._call(messages.GetHealth(), messages.HealthFound, timeout_s=REQUEST_TIMEOUT_S)

    async def short_files(self) -> AsyncIterator[HealthItem]:
        """The versions with chunks that have too few copies, in key order. NoMajority: there is no leader to ask."""
        key, version = "", 0
        while True:
            page = await self._call(messages.ListItems(key, version), messages.ItemsListed)
            for item in page.items:
                yield item
            if not page.key:
                return
            key, version = page.key, page.version

    async def unreadable_keys(self, prefix: str = "") -> AsyncIterator[KeyEntry]:
        """The current versions below `prefix` with a chunk that no reachable node has, in UTF-8 order of their keys.

        The chunk is lost, or on an absent node. To restore it, store an intact original under the same key. This is one
        request while `health` counts no such chunk; otherwise all holders are asked for every chunk below `prefix`.
        """
        if all_readable((await self.health()).report):
            return
        after = ""
        while True:
            page = await self._call(ListKeys(prefix, after, copies=True), KeyPage)
            for entry in page.entries:
                copies = entry.copies
                if copies < 0:  # a listing does not count the chunks of very large files
                    asked = StatKey(entry.key, entry.version)
                    copies = (await self._call(asked, KeyDetail)).entry.copies
                if copies == 0:
                    yield entry
            if not page.after:
                return
            after = page.after

    async def mend(self, key: str, path: Path | str, version: int = 0) -> FileMended:
        """Restore lost chunks of a stored version from the file at `path`, a copy of that version.

        Where the file differs or is shorter, chunks stay missing. No new version is created. KeyNotFound,
        VersionNotFound; FileUnusable: the file cannot be read; FileChanged: it was changed meanwhile.
        """
        source = await upload.open_file(Path(path))
        try:
            link = await self._open_link()
            with naming_loss(link):
                async with await link.open(messages.MendFile(key, version), timeout_s=REQUEST_TIMEOUT_S) as exchange:
                    async for block in source.blocks():
                        await exchange.send(block)
                    await exchange.send(b"", last=True)
                    reply = await exchange.reply(timeout_s=CLIENT_REPLY_TIMEOUT_S)
        finally:
            await source.close()
        assert isinstance(reply, messages.FileMended)
        return reply

    async def give_up_versions(self, key: str, versions: int | Sequence[int]) -> list[int]:
        """Delete these older versions of a key for ever, regardless of the retention. Returns the deleted ones.

        This is for versions with lost chunks. The current version stays: restore another one or remove the key first.
        """
        request = messages.GiveUpVersions(key, several(versions, int))
        return (await self._call(request, messages.VersionsGivenUp)).versions

    async def scrub(self) -> ScrubStatus:
        """The progress of the node's check of its chunks."""
        return await self._call(messages.GetScrub(), messages.ScrubStatus, timeout_s=REQUEST_TIMEOUT_S)

    async def start_scrub(self) -> ScrubStatus:
        """Let the node check all its chunks now. `scrub` returns the progress."""
        return await self._call(messages.StartScrub(), messages.ScrubStatus, timeout_s=REQUEST_TIMEOUT_S)

    async def repair(self) -> RepairStarted:
        """Let all nodes repair at once what is queued, and the leader compare all inventories with the catalog."""
        return await self._call(messages.StartRepair(), messages.RepairStarted)

    async def verify(
        self, key: str, version: int = 0, *, progress: Callable[[int, int], None] | None = None
    ) -> KeyVerified:
        """Let all holders read their copies of a key's chunks again. Damaged and missing copies are replaced.

        `progress` is called with the number of checked chunks and their total. KeyNotFound, VersionNotFound.
        """
        link = await self._open_link()
        with naming_loss(link):
            async with await link.open(messages.VerifyKey(key, version), timeout_s=REQUEST_TIMEOUT_S) as exchange:
                while (event := await exchange.interim()) is not None:
                    if progress is not None and isinstance(event, messages.VerifyProgressed):
                        progress(event.done, event.total)
                reply = await exchange.replied()
        assert isinstance(reply, messages.KeyVerified)
        return reply

    # -- recovery

    async def confirm_recovery(self) -> None:
        """Confirm that the recovery sheet is in a safe place. `status` then stops asking, on all nodes."""
        await self._call(ConfirmRecovery(), Done)

    async def lift_hold(self) -> None:
        """Allow garbage collection and expiry again after a forced recovery."""
        await self._call(messages.LiftForcedHold(), Done)

    async def secret_epochs(self) -> SecretEpochsListed:
        """The secret epochs with the hashes of their secrets; the current one is last."""
        return await self._call(messages.GetSecretEpochs(), messages.SecretEpochsListed)

    async def rotate_secret(self) -> SecretRotated:
        """Start a new secret epoch. NoMajority: too few voters could store the secret, and nothing was changed."""
        return await self._call(messages.RotateSecret(), messages.SecretRotated)

    async def snapshots(self) -> SnapshotsListed:
        """The stored catalog snapshots, and how many nodes have a pointer to each."""
        return await self._call(messages.GetSnapshots(), messages.SnapshotsListed)

    async def take_snapshot(self) -> SnapshotsListed:
        """Store a snapshot of the catalog now. Returns when the log refers to it; errors as for a store."""
        return await self._call(messages.TakeSnapshot(), messages.SnapshotsListed, timeout_s=SNAPSHOT_TIMEOUT_S)
