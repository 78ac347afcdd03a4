"""Narrow the replies, events and errors for a limited operator. A message that has no case here is not sent."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.admin_messages import (
    ChangesListed,
    FileMended,
    FoldersSummed,
    HealthFound,
    KeyChange,
    KeyVerified,
    VerifyProgressed,
)
from dfs_core.encoding.batch_lookup_messages import FilesFound, FindFiles, FoundFile
from dfs_core.encoding.control_messages import (
    EventsDropped,
    FileFollows,
    FileMoved,
    FilesRetrieved,
    FilesStored,
    FileStored,
    GetHistory,
    KeyChanged,
    KeyDetail,
    KeyEntry,
    KeyPage,
    KeysRemoved,
    LevelPage,
    ListKeys,
    ListNewest,
    NodeStatus,
    PeersListed,
    SettingsListed,
    SmallFileOutcome,
    StatusReported,
    StoreSettled,
    VersionPage,
    WatchStarted,
)
from dfs_core.encoding.delta_messages import BaseQuery, BasesFound, BaseVersion, FindBases, SectionStored
from dfs_core.encoding.folder_move_messages import KeysCopied
from dfs_core.encoding.job_messages import JobsNoted
from dfs_core.encoding.link_messages import LinkFound, LinksListed, PausedLinksListed
from dfs_core.encoding.message_base import Done, Message
from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.encoding.quota_messages import QuotaChecked, QuotasListed
from dfs_core.encoding.space_messages import CopiesListed, FoldersMeasured
from dfs_core.encoding.sync_checkpoint_messages import SyncCheckpointFound
from dfs_core.encoding.trash_messages import DeletedPage, RemovalPage
from dfs_core.errors import DfsError, KeyNotFound, from_wire
from dfs_core.model.history.version_note import is_note
from dfs_core.model.ids import NodeId
from dfs_core.model.members.folder_limit import ELSEWHERE, FolderLimit
from dfs_core.model.s3.bucket_settings import is_setting
from dfs_core.server.folder_limits.status_fields import narrowed_health, narrowed_peer, narrowed_status
from dfs_core.server.folder_limits.versions import ReadableVersions

FileResult = TypeVar("FileResult", FoundFile, SmallFileOutcome)

# These have no paths, or only those that follow from the checked request.
_UNCHANGED = frozenset(
    {
        *(Done, WatchStarted, EventsDropped, JobsNoted, MembersKnown, SettingsListed, SyncCheckpointFound),
        *(FileMoved, SectionStored, FileStored, StoreSettled, QuotaChecked, FilesRetrieved, FileMended, KeyVerified),
        VerifyProgressed,
        *(KeysCopied, KeysRemoved, RemovalPage, DeletedPage, FoldersSummed, FoldersMeasured, LinkFound, LinksListed),
    }
)


def narrow_error(error: DfsError) -> DfsError:
    """Take the names of other uploads out of `error`, as for the users of a gateway, and return it."""
    return error if getattr(error, "folder", "") else error.reword(error.explanation.public)


class Replies:
    """Narrows what a node sends in response to one `request`, as the operator has sent it."""

    def __init__(
        self, request: msgspec.Struct, operator: NodeId, limit: FolderLimit, catalog: CatalogReader | None
    ) -> None:
        self._request, self._operator, self._limit, self._catalog = request, operator, limit, catalog

    async def narrowed(self, message: Message) -> Message | None:
        """Return `message` as the operator may get it, or None if it must not be sent."""
        if type(message) in _UNCHANGED:
            return message
        if isinstance(message, KeyPage | LevelPage | VersionPage | KeyDetail | ChangesListed | BasesFound):
            return await asyncio.to_thread(self._with_readable_versions, message)
        return self._about_files(message) or self._about_cluster(message)

    def _about_cluster(self, message: Message) -> Message | None:
        limit = self._limit
        match message:
            case NodeStatus():
                return narrowed_status(message, limit)
            case StatusReported():
                return StatusReported(narrowed_status(message.status, limit))
            case HealthFound():
                return narrowed_health(message)
            case PeersListed():
                own = [each for each in message.operators if each.node == str(self._operator)]
                return PeersListed([narrowed_peer(peer) for peer in message.peers], own)
            case QuotasListed():
                return QuotasListed([quota for quota in message.quotas if limit.overlaps(quota.path)])
            case CopiesListed():
                folders = [each for each in message.folders if not each.path or limit.overlaps(each.path)]
                return CopiesListed(folders, message.counting, message.stale)
            case PausedLinksListed():
                links = (link for link in message.links if limit.contains(link.path))
                return PausedLinksListed([replace(link, issuer="", issuer_id="") for link in links])
        return None

    def _about_files(self, message: Message) -> Message | None:
        match message, self._request:
            case KeyChanged(entry=entry), _ if self._limit.contains(entry.key):
                return KeyChanged(self._entry(entry))
            case FileFollows(entry=entry) as follows, _:
                return replace(follows, entry=self._entry(entry))
            case FilesFound(files=files) as found, FindFiles(keys=keys):
                return replace(found, files=[self._found(key, file) for key, file in zip(keys, files, strict=True)])
            case FilesStored(outcomes=outcomes) as stored, _:
                return replace(stored, outcomes=[_with_narrowed_error(outcome) for outcome in outcomes])
        return None

    def _found(self, key: str, file: FoundFile) -> FoundFile:
        if not self._may_see(key):  # a file that has the name of one of its folders
            error = KeyNotFound(key)
            return FoundFile(code=error.code, text=str(error), facts=error.facts())
        return replace(file, entry=self._entry(file.entry)) if file.entry else _with_narrowed_error(file)

    def _may_see(self, key: str) -> bool:
        return self._limit.contains(key) or is_note(key)

    def _entry(self, entry: KeyEntry) -> KeyEntry:
        """Hide the other names of a version, and a bucket's settings, which have its former names and access keys."""
        if not (entry.renamed_from or entry.renamed_to or entry.attributes):
            return entry
        return replace(
            entry,
            renamed_from=self._limit.masked(entry.renamed_from),
            renamed_to=self._limit.masked(entry.renamed_to),
            attributes={name: text for name, text in entry.attributes.items() if not is_setting(name)},
        )

    # -- messages that may have earlier versions; these methods do blocking I/O

    def _with_readable_versions(self, message: Message) -> Message | None:
        match message, self._request:
            case KeyPage(entries=entries) as page, ListKeys(names=True, at_ms=at_ms) if at_ms:
                # The gate has asked for entries, because names alone do not show whether a file has left.
                return replace(page, entries=[], names="\0".join(entry.key for entry in self._listed(entries)))
            case KeyPage(entries=entries) as page, _:
                return replace(page, entries=self._listed(entries))
            case LevelPage(entries=entries, above=above) as level, _:
                return replace(level, entries=self._listed(entries), above=above and self._listed(above))
            case VersionPage(entries=rows) as history, GetHistory(follow=False):
                # Without its row, a sync would conclude that the cluster has lost the version, and upload it again.
                readable = self._readable(rows)
                return replace(history, entries=[self._entry_or_trace(row, readable) for row in rows])
            case VersionPage(entries=rows) as newest, ListNewest(current=False):
                return replace(newest, entries=self._history([self._as_departure(row) for row in rows]))
            case VersionPage(entries=rows) as history, _:
                return replace(history, entries=self._history(rows))
            case KeyDetail(entry=entry, history=rows) as detail, _:
                return replace(detail, entry=self._entry(entry), history=self._history(rows))
            case ChangesListed(changes=changes) as listed, _:
                return replace(listed, changes=[self._change(change) for change in changes])
            case BasesFound(bases=bases), FindBases(files=files):
                return BasesFound([self._base(file, base) for file, base in zip(files, bases, strict=True)])
        return None

    def _versions(self) -> ReadableVersions:
        assert self._catalog is not None, "only a node with a catalog sends versions"
        return ReadableVersions(self._catalog, self._limit)

    def _readable(self, entries: Iterable[KeyEntry]) -> set[int]:
        return self._versions().among((entry.key, entry.version) for entry in entries)

    def _listed(self, entries: list[KeyEntry]) -> list[KeyEntry]:
        if getattr(self._request, "at_ms", 0):  # a current version has not left
            return self._history(entries)
        return [self._entry(entry) for entry in entries if self._may_see(entry.key)]

    def _history(self, rows: list[KeyEntry]) -> list[KeyEntry]:
        """Return the readable versions, and the deletions and departures of the operator's own keys."""
        readable = self._readable(rows)
        own = (row for row in rows if self._limit.contains(row.key))
        return [self._entry(row) for row in own if row.removed or row.version in readable]

    def _as_departure(self, change: KeyEntry) -> KeyEntry:
        """Return a rename to another folder as the removal of the old key, and any other change as it is."""
        if self._limit.contains(change.key) or not change.renamed_from:
            return change
        return replace(change, key=change.renamed_from, removed=True, size=0, renamed_from="", renamed_to=ELSEWHERE)

    def _entry_or_trace(self, entry: KeyEntry, readable: Collection[int]) -> KeyEntry:
        """Return a readable entry, and of any other only that it exists, and whether its content is lost."""
        if entry.version in readable:
            return self._entry(entry)
        if self._may_see(entry.key):
            return self._entry(replace(entry, hash="", attributes={}, copies=min(entry.copies, 1)))
        return _elsewhere(entry)

    def _change(self, change: KeyChange) -> KeyChange:
        entries = (change.before, change.now, change.origin, change.destination)
        readable = self._readable(filter(None, entries))
        narrowed = KeyChange(*(entry and self._entry_or_trace(entry, readable) for entry in entries))
        if change.before and change.before.version not in readable and not getattr(self._request, "to_ms", 0):
            return replace(narrowed, destination=_elsewhere(change.before))  # also if it was deleted there since
        return narrowed

    def _base(self, file: BaseQuery, base: BaseVersion) -> BaseVersion:
        """Return `base` if it is readable, and otherwise the current version of the file's own key."""
        if not base.version or self._versions().among([(base.key, base.version)]):
            return base
        assert self._catalog is not None
        current = self._catalog.current(file.key)
        return BaseVersion(current.key, current.number, current.size) if current else BaseVersion()


def _elsewhere(entry: KeyEntry) -> KeyEntry:
    return KeyEntry(ELSEWHERE, entry.version, size=0, mtime_ns=0, mode=0, stored_ms=0, chunks=0)


def _with_narrowed_error(result: FileResult) -> FileResult:
    if not result.code:
        return result
    error = narrow_error(from_wire(result.code, result.text, result.facts))
    return replace(result, text=str(error), facts=error.facts()) if "public_problem" in result.facts else result
