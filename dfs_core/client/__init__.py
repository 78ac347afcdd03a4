"""The public Python API of dfs (docs/client.md).

`Client` talks to a running node. The other names are its values, events and errors, and functions for folders and many
files. Each name is imported when it is first used, so that programs load only what they need.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # `as` exports a name for type checkers
    # isort: off
    from dfs_core.client.client import Client as Client, NamePage as NamePage
    from dfs_core.client.folders.restore import (
        RestoreWatcher as RestoreWatcher,
        removed_below as removed_below,
        restore_all as restore_all,
    )
    from dfs_core.client.folders.retrieve import RetrieveWatcher as RetrieveWatcher, retrieve_folder as retrieve_folder
    from dfs_core.client.folders.store import StoreWatcher as StoreWatcher, store_roots as store_roots
    from dfs_core.client.timespec import parse_moment as parse_moment
    from dfs_core.client.download import Retrieval as Retrieval, Retrieved as Retrieved
    from dfs_core.client.upload import hash_file as hash_file
    from dfs_core.client.blocking import SyncClient as SyncClient
    from dfs_core.client.tree import (
        Found as Found,
        Problem as Problem,
        Root as Root,
        check_distinct as check_distinct,
        is_unchanged as is_unchanged,
        path_below as path_below,
        root_of as root_of,
        walk as walk,
    )
    from dfs_core.client.destination import IfExists as IfExists, Place as Place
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
        NodeStatus as NodeStatus,
        PeerConnected as PeerConnected,
        Load as Load,
        PeerLost as PeerLost,
        OperatorStatus as OperatorStatus,
        PeerStatus as PeerStatus,
        PendingFree as PendingFree,
        Repair as Repair,
        SettingEntry as SettingEntry,
        SettingsListed as SettingsListed,
        SmallFile as SmallFile,
        StatusReported as StatusReported,
        StoreSettled as StoreSettled,
        Transfer as Transfer,
        TransferReported as TransferReported,
        VersionPage as VersionPage,
        WatchedFolder as WatchedFolder,
    )
    from dfs_core.encoding.space_messages import CopiesListed as CopiesListed
    from dfs_core.encoding.space_messages import FolderCopies as FolderCopies
    from dfs_core.encoding.space_messages import Freeable as Freeable
    from dfs_core.encoding.space_messages import FreeableFound as FreeableFound
    from dfs_core.encoding.admin_messages import (
        AccessEntry as AccessEntry,
        AccessKey as AccessKey,
        ChangesListed as ChangesListed,
        FileMended as FileMended,
        FoldersSummed as FoldersSummed,
        FolderTotal as FolderTotal,
        HealthChanged as HealthChanged,
        HealthFound as HealthFound,
        HealthItem as HealthItem,
        HeldFound as HeldFound,
        HealthReport as HealthReport,
        KeyChange as KeyChange,
        KeyVerified as KeyVerified,
        LayoutFound as LayoutFound,
        LayoutNode as LayoutNode,
        LayoutPreviewed as LayoutPreviewed,
        MemberChange as MemberChange,
        MemberExamined as MemberExamined,
        NodeBytes as NodeBytes,
        RepairStarted as RepairStarted,
        ScrubStatus as ScrubStatus,
        WorkerReported as WorkerReported,
        WorkerStatus as WorkerStatus,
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
        NodeNotRunning as NodeNotRunning,
        NoMajority as NoMajority,
        NotAdmitted as NotAdmitted,
        NotAllowed as NotAllowed,
        NotEnoughCopies as NotEnoughCopies,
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
    # isort: on

_HOMES = {  # module → its public names
    "dfs_core.client.client": "Client NamePage",
    "dfs_core.client.folders.restore": "RestoreWatcher removed_below restore_all",
    "dfs_core.client.folders.retrieve": "RetrieveWatcher retrieve_folder",
    "dfs_core.client.folders.store": "StoreWatcher store_roots",
    "dfs_core.client.timespec": "parse_moment",
    "dfs_core.client.destination": "IfExists Place",
    "dfs_core.client.download": "Retrieval Retrieved",
    "dfs_core.client.upload": "hash_file",
    "dfs_core.client.blocking": "SyncClient",
    "dfs_core.client.tree": "Found Problem Root check_distinct is_unchanged path_below root_of walk",
    "dfs_core.encoding.control_messages": (
        "ChunkDamaged ChunkHolders CollectReported EventRecorded EventsDropped FileStored FileVersion Invited "
        "KeyChanged KeyDetail KeyEntry KeyPage KeysRemoved LevelPage Load NodeStatus OperatorStatus PeerConnected "
        "PeerLost PeerStatus PendingFree SettingEntry SettingsListed SmallFile StatusReported StoreSettled Transfer "
        "TransferReported VersionPage WatchedFolder"
    ),
    "dfs_core.encoding.space_messages": "CopiesListed FolderCopies Freeable FreeableFound",
    "dfs_core.encoding.admin_messages": (
        "AccessEntry AccessKey ChangesListed FileMended FolderTotal FoldersSummed HealthChanged HealthFound HealthItem "
        "HealthReport HeldFound KeyChange KeyVerified LayoutFound LayoutNode LayoutPreviewed MemberChange "
        "MemberExamined NodeBytes Repair RepairStarted ScrubStatus WorkerReported WorkerStatus"
    ),
    "dfs_core.errors": (
        "Cancelled ChunkCorrupt ChunkNotFound ChunksCondemned ConfigError DfsError FileChanged FileThere "
        "FileUnusable IntegrityError InvalidInput KeyNotFound NodeNotRunning NoMajority NotAdmitted NotAllowed "
        "NotEnoughCopies NotFound OutcomeUnknown PeerError PeerTimeout PeerUnreachable ProtocolError Refused "
        "StoreError StoreFull VersionChanged VersionNotFound"
    ),
    "dfs_core.transport.control_socket": "find_control_socket",
}
_HOME_OF = {name: module for module, names in _HOMES.items() for name in names.split()}
__all__ = sorted(_HOME_OF)  # noqa: PLE0605 - type checkers read the imports above


if not TYPE_CHECKING:  # otherwise type checkers would accept every name

    def __getattr__(name: str) -> object:
        if name in _HOME_OF:
            found = getattr(import_module(_HOME_OF[name]), name)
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
