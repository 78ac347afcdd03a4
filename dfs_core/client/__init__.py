"""The public Python API of dfs (docs/reference/python.md).

`Client` connects to a running node. The other names are the values, events and errors that it uses, and functions that
work on whole folders. Each name is imported on first use, so that a program loads only the modules it needs.

Each part imports only from those below it, apart from types. `pyproject.toml` has the contracts.

    operations/             moves, copies, removals and restores within the cluster
    api/                    `Client` and `SyncClient`
    transfers/              the upload or download of one file or one batch
    progress/, texts/       jobs; what the command line and the dashboard both print or parse
    units/                  git directories and SQLite databases, whose files are valid only together
    tree.py, exclusions/    the walk through a directory; the patterns that leave files out
    local_files/            safe reads, writes and renames
    connections/            connecting, retrying, paging and confirmed reads

`--quiet` prints every note of a transfer, unless it is a `Routine` of `routine_notes.py`.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # `as` exports a name for type checkers
    # isort: off
    from dfs_core.client.api.blocking_client import SyncClient as SyncClient
    from dfs_core.client.api.client import Client as Client
    from dfs_core.client.api.key_calls import NamePage as NamePage
    from dfs_core.client.connections.connection import Connecting as Connecting, repeated_requests as repeated_requests
    from dfs_core.client.local_files.download_destination import IfExists as IfExists, Place as Place
    from dfs_core.client.transfers.download import Retrieval as Retrieval, Retrieved as Retrieved
    from dfs_core.client.exclusions.excludes import Excluded as Excluded, Rules as Rules
    from dfs_core.client.operations.folder_transfer import transfer_folder as transfer_folder
    from dfs_core.client.operations.restore import (
        RestoreWatcher as RestoreWatcher,
        removed_below as removed_below,
        restore_all as restore_all,
    )
    from dfs_core.sync.retrieve import retrieve_folder as retrieve_folder
    from dfs_core.sync.store import store_roots as store_roots
    from dfs_core.sync.watchers import RetrieveWatcher as RetrieveWatcher, StoreWatcher as StoreWatcher
    from dfs_core.client.local_files.partial_files import Afterwards as Afterwards
    from dfs_core.client.connections.read_scope import (
        TrackedReads as TrackedReads,
        confirmed_reads as confirmed_reads,
        track_reads as track_reads,
    )
    from dfs_core.client.texts.timespec import parse_moment as parse_moment
    from dfs_core.client.local_files.found_files import Found as Found
    from dfs_core.client.tree import (
        Problem as Problem,
        Root as Root,
        Walked as Walked,
        check_distinct as check_distinct,
        is_unchanged as is_unchanged,
        path_below as path_below,
        root_of as root_of,
        walk as walk,
    )
    from dfs_core.client.transfers.upload import Progress as Progress
    from dfs_core.client.local_files.upload_sources import Source as Source, hash_file as hash_file
    from dfs_core.model.s3.access_rules import (
        BucketScope as BucketScope,
        KeyPolicy as KeyPolicy,
        KeyStatement as KeyStatement,
    )
    from dfs_core.encoding.disk_messages import DiskChanged as DiskChanged
    from dfs_core.encoding.gateway_messages import S3Setting as S3Setting
    from dfs_core.encoding.link_messages import LinkEntry as LinkEntry, LinkFound as LinkFound
    from dfs_core.model.disk_report import DiskReport as DiskReport
    from dfs_core.model.shared_address import SharedAddress as SharedAddress
    from dfs_core.model.shared_address import SharedAuthority as SharedAuthority
    from dfs_core.encoding.admin_messages import (
        AccessEntry as AccessEntry,
        AccessKey as AccessKey,
        ChangesListed as ChangesListed,
        FileMended as FileMended,
        FolderTotal as FolderTotal,
        FoldersSummed as FoldersSummed,
        HealthChanged as HealthChanged,
        HealthFound as HealthFound,
        HealthItem as HealthItem,
        HealthReport as HealthReport,
        HeldFound as HeldFound,
        KeyChange as KeyChange,
        KeyVerified as KeyVerified,
        LayoutFound as LayoutFound,
        LayoutNode as LayoutNode,
        LayoutPreviewed as LayoutPreviewed,
        LockFound as LockFound,
        MemberChange as MemberChange,
        MemberExamined as MemberExamined,
        NodeBytes as NodeBytes,
        NodeInvitations as NodeInvitations,
        RepairStarted as RepairStarted,
        ScrubStatus as ScrubStatus,
        SecretEpochsListed as SecretEpochsListed,
        MissingFile as MissingFile,
        MissingFilesFound as MissingFilesFound,
        SecretRotated as SecretRotated,
        SnapshotsListed as SnapshotsListed,
        WorkerReported as WorkerReported,
        WorkerStatus as WorkerStatus,
    )
    from dfs_core.encoding.alert_messages import (
        AlertMute as AlertMute,
        AlertTried as AlertTried,
        AlertsListed as AlertsListed,
        Receiver as Receiver,
    )
    from dfs_core.encoding.choice_messages import ExpectedBackup as ExpectedBackup
    from dfs_core.encoding.synced_folder_messages import RememberedFolder as RememberedFolder
    from dfs_core.encoding.quota_messages import FolderQuota as FolderQuota
    from dfs_core.encoding.control_messages import (
        ChunkDamaged as ChunkDamaged,
        ChunkHolders as ChunkHolders,
        CollectReported as CollectReported,
        EventRecorded as EventRecorded,
        EventsDropped as EventsDropped,
        FileStored as FileStored,
        FileVersion as FileVersion,
        Invited as Invited,
        KeyChanged as KeyChanged,
        KeyDetail as KeyDetail,
        KeyEntry as KeyEntry,
        KeyPage as KeyPage,
        KeysRemoved as KeysRemoved,
        LevelPage as LevelPage,
        Load as Load,
        NodeStatus as NodeStatus,
        OperatorStatus as OperatorStatus,
        PeerConnected as PeerConnected,
        PeerLost as PeerLost,
        PeerStatus as PeerStatus,
        PendingFree as PendingFree,
        Repair as Repair,
        SettingEntry as SettingEntry,
        SettingsListed as SettingsListed,
        SmallContent as SmallContent,
        SmallFile as SmallFile,
        StatusReported as StatusReported,
        StoreSettled as StoreSettled,
        Transfer as Transfer,
        TransferReported as TransferReported,
        UnfinishedMove as UnfinishedMove,
        VersionLock as VersionLock,
        VersionPage as VersionPage,
        WatchedFolder as WatchedFolder,
        RunningDrive as RunningDrive,
    )
    from dfs_core.encoding.message_base import Message as Message
    from dfs_core.encoding.space_messages import (
        CopiesListed as CopiesListed,
        FolderCopies as FolderCopies,
        Freeable as Freeable,
        FreeableFolder as FreeableFolder,
        FreeableFound as FreeableFound,
    )
    from dfs_core.client.texts.problem_list import problems_of as problems_of
    from dfs_core.model.audit.health_finding import HealthFinding as HealthFinding, findings_of as findings_of
    from dfs_core.model.space.space_account import SpaceAccount as SpaceAccount
    from dfs_core.encoding.trash_messages import (
        DeletedEntry as DeletedEntry,
        DeletedPage as DeletedPage,
        PlannedRemoval as PlannedRemoval,
        RemovalPage as RemovalPage,
        SwapFile as SwapFile,
    )
    from dfs_core.errors import (
        Cancelled as Cancelled,
        ChunkCorrupt as ChunkCorrupt,
        ChunkNotFound as ChunkNotFound,
        ChunksCondemned as ChunksCondemned,
        ConfigError as ConfigError,
        DfsError as DfsError,
        FileChanged as FileChanged,
        FileThere as FileThere,
        FileUnusable as FileUnusable,
        IntegrityError as IntegrityError,
        InvalidInput as InvalidInput,
        KeyNotFound as KeyNotFound,
        NoCommonProtocol as NoCommonProtocol,
        NoMajority as NoMajority,
        NodeBusy as NodeBusy,
        NodeLocked as NodeLocked,
        NodeNotRunning as NodeNotRunning,
        NotAdmitted as NotAdmitted,
        NotAllowed as NotAllowed,
        NotEnoughCopies as NotEnoughCopies,
        QuotaExceeded as QuotaExceeded,
        NotFound as NotFound,
        OutcomeUnknown as OutcomeUnknown,
        PeerError as PeerError,
        PeerTimeout as PeerTimeout,
        PeerUnreachable as PeerUnreachable,
        ProtocolError as ProtocolError,
        Refused as Refused,
        StoreError as StoreError,
        StoreFull as StoreFull,
        VersionChanged as VersionChanged,
        VersionNotFound as VersionNotFound,
    )
    from dfs_core.transport.control_socket import find_control_socket as find_control_socket
    from dfs_core.transport.link import Link as Link
    # isort: on

_EXPORTS = {  # module → the public names that it defines
    "dfs_core.client.api.blocking_client": "SyncClient",
    "dfs_core.client.api.client": "Client",
    "dfs_core.client.api.key_calls": "NamePage",
    "dfs_core.client.connections.connection": "Connecting repeated_requests",
    "dfs_core.client.local_files.download_destination": "IfExists Place",
    "dfs_core.client.transfers.download": "Retrieval Retrieved",
    "dfs_core.client.exclusions.excludes": "Excluded Rules",
    "dfs_core.client.operations.folder_transfer": "transfer_folder",
    "dfs_core.client.operations.restore": "RestoreWatcher removed_below restore_all",
    "dfs_core.sync.retrieve": "retrieve_folder",
    "dfs_core.sync.store": "store_roots",
    "dfs_core.sync.watchers": "RetrieveWatcher StoreWatcher",
    "dfs_core.client.local_files.partial_files": "Afterwards",
    "dfs_core.client.connections.read_scope": "TrackedReads confirmed_reads track_reads",
    "dfs_core.client.texts.timespec": "parse_moment",
    "dfs_core.client.tree": "Problem Root Walked check_distinct is_unchanged path_below root_of walk",
    "dfs_core.client.transfers.upload": "Progress",
    "dfs_core.client.local_files.found_files": "Found",
    "dfs_core.client.local_files.upload_sources": "Source hash_file",
    "dfs_core.model.s3.access_rules": "BucketScope KeyPolicy KeyStatement",
    "dfs_core.model.shared_address": "SharedAddress SharedAuthority",
    "dfs_core.model.disk_report": "DiskReport",
    "dfs_core.encoding.disk_messages": "DiskChanged",
    "dfs_core.encoding.gateway_messages": "S3Setting",
    "dfs_core.encoding.link_messages": "LinkEntry LinkFound",
    "dfs_core.encoding.admin_messages": (
        "AccessEntry AccessKey ChangesListed FileMended FolderTotal FoldersSummed HealthChanged HealthFound "
        "HealthItem HealthReport HeldFound KeyChange KeyVerified LayoutFound LayoutNode LayoutPreviewed LockFound "
        "MemberChange MemberExamined MissingFile MissingFilesFound NodeBytes NodeInvitations "
        "RepairStarted ScrubStatus SecretEpochsListed SecretRotated "
        "SnapshotsListed WorkerReported WorkerStatus"
    ),
    "dfs_core.encoding.alert_messages": "AlertMute AlertTried AlertsListed Receiver",
    "dfs_core.encoding.choice_messages": "ExpectedBackup",
    "dfs_core.encoding.synced_folder_messages": "RememberedFolder",
    "dfs_core.encoding.quota_messages": "FolderQuota",
    "dfs_core.encoding.control_messages": (
        "ChunkDamaged ChunkHolders CollectReported EventRecorded EventsDropped FileStored FileVersion Invited "
        "KeyChanged KeyDetail KeyEntry KeyPage KeysRemoved LevelPage Load NodeStatus OperatorStatus PeerConnected "
        "PeerLost PeerStatus PendingFree Repair SettingEntry SettingsListed SmallContent SmallFile StatusReported "
        "RunningDrive StoreSettled Transfer TransferReported UnfinishedMove VersionLock VersionPage WatchedFolder"
    ),
    "dfs_core.encoding.message_base": "Message",
    "dfs_core.encoding.space_messages": "CopiesListed FolderCopies Freeable FreeableFolder FreeableFound",
    "dfs_core.model.audit.health_finding": "HealthFinding findings_of",
    "dfs_core.client.texts.problem_list": "problems_of",
    "dfs_core.model.space.space_account": "SpaceAccount",
    "dfs_core.encoding.trash_messages": "DeletedEntry DeletedPage PlannedRemoval RemovalPage SwapFile",
    "dfs_core.errors": (
        "Cancelled ChunkCorrupt ChunkNotFound ChunksCondemned ConfigError DfsError FileChanged FileThere FileUnusable "
        "IntegrityError InvalidInput KeyNotFound NoMajority NodeBusy NodeLocked NodeNotRunning NotAdmitted "
        "NotAllowed NotEnoughCopies NotFound OutcomeUnknown PeerError PeerTimeout PeerUnreachable ProtocolError "
        "NoCommonProtocol QuotaExceeded "
        "Refused StoreError StoreFull VersionChanged VersionNotFound"
    ),
    "dfs_core.transport.control_socket": "find_control_socket",
    "dfs_core.transport.link": "Link",
}
_MODULE_OF = {name: module for module, names in _EXPORTS.items() for name in names.split()}
__all__ = sorted(_MODULE_OF)  # noqa: PLE0605 - type checkers read the imports above


if not TYPE_CHECKING:  # otherwise type checkers would accept every name

    def __getattr__(name: str) -> object:
        if name in _MODULE_OF:
            found = getattr(import_module(_MODULE_OF[name]), name)
        elif name.startswith("_"):
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        else:
            try:
                found = import_module(f"{__name__}.{name}")
            except ModuleNotFoundError:
                raise AttributeError(f"module {__name__!r} has no attribute {name!r}") from None
        globals()[name] = found
        return found

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
