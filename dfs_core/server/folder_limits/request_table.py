"""The requests that an operator which is limited to folders may send, with their path fields."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from typing import TypeAlias

import msgspec

from dfs_core.encoding.admin_messages import GetHealth, ListChanges, MarkKeyRemoved, MendFile, SumFolders, VerifyKey
from dfs_core.encoding.batch_lookup_messages import FindFiles
from dfs_core.encoding.control_messages import (
    ComposeFile,
    CopyKey,
    DescribeStore,
    FindKeys,
    GetHistory,
    GetSettings,
    GetStatus,
    ListKeys,
    ListLevel,
    ListNewest,
    ListPeers,
    RemoveKeys,
    RetrieveFile,
    RetrieveFiles,
    SettleStore,
    StatKey,
    StoreFile,
    StoreFiles,
    StoreFileWith,
    Watch,
)
from dfs_core.encoding.delta_messages import FindBases, SignVersions, StoreDelta, StoreFilesDelta
from dfs_core.encoding.folder_move_messages import AnnounceFolderMove, CopyKeys, EndFolderMove, PrepareFolderCopy
from dfs_core.encoding.job_messages import ReportJobs
from dfs_core.encoding.link_messages import EndLink, ListLinks, ListPausedLinks, PauseLinks, SharePath
from dfs_core.encoding.peer_messages import AskMembers
from dfs_core.encoding.quota_messages import CheckQuota, ListQuotas
from dfs_core.encoding.space_messages import ListCopies, MeasureFolders
from dfs_core.encoding.sync_checkpoint_messages import GetSyncCheckpoint
from dfs_core.encoding.synced_folder_messages import ReportFolder, ReportFolderRemoved
from dfs_core.encoding.trash_messages import ListDeleted, PlanRemoval


class Use(Enum):
    """What a field of a request may contain. A field with a list may contain only such values."""

    INSIDE = auto()  # a key, or the beginning of keys, inside the folders
    # The same, or a version note. The name of one of the folders, or of a folder above it, is no file for the operator.
    LOOKUP = auto()
    # As INSIDE, or the beginning of version notes. The name of one of the folders stands for the keys in it.
    PREFIX = auto()
    FOLDER = auto()  # one of the folders, or a folder inside
    FOLDER_OR_ALL = auto()  # the same, or nothing unless the request asks for `sizes`; the reply is narrowed
    REMOVED = auto()  # FOLDER if the request has `prefix`, and otherwise INSIDE
    VERSION = auto()  # 0, or a version that the operator may read, of the key in the first field of the row
    UNSET = auto()  # only the default


# A field that has a row of its own contains a struct, or a list of structs.
Row: TypeAlias = Mapping[str, "Use | Row"]

_NO_PATHS: Row = {}
_KEY: Row = {"key": Use.INSIDE}
_READ: Row = {"key": Use.LOOKUP, "version": Use.VERSION}
_SOURCE: Row = {"key": Use.INSIDE, "version": Use.VERSION}
_COPY: Row = {"source": Use.INSIDE, "version": Use.VERSION, "target": Use.INSIDE}
_FOLDERS: Row = {"source": Use.FOLDER, "target": Use.FOLDER}
_REMOVAL: Row = {"keys": Use.REMOVED, "purge": Use.UNSET}

REQUESTS: Mapping[type[msgspec.Struct], Row] = {
    # The cluster. The replies are narrowed.
    AskMembers: _NO_PATHS,
    GetStatus: _NO_PATHS,
    GetHealth: _NO_PATHS,
    GetSettings: _NO_PATHS,
    ListPeers: _NO_PATHS,
    ListQuotas: _NO_PATHS,
    ListCopies: {"path": Use.FOLDER_OR_ALL},
    Watch: {"recorded": Use.UNSET, "jobs": Use.UNSET},
    # The operator's own jobs and synced folders.
    ReportJobs: _NO_PATHS,
    ReportFolder: _NO_PATHS,
    ReportFolderRemoved: _NO_PATHS,
    GetSyncCheckpoint: _NO_PATHS,
    # Listings.
    ListKeys: {"prefix": Use.PREFIX},
    ListLevel: {"prefix": Use.INSIDE},
    ListDeleted: {"prefix": Use.PREFIX},
    ListChanges: {"prefix": Use.PREFIX},
    SumFolders: {"folder": Use.INSIDE},
    MeasureFolders: {"folder": Use.INSIDE},
    # Searches. Their handlers keep to the folders.
    FindKeys: _NO_PATHS,
    ListNewest: _NO_PATHS,
    # Reading.
    FindFiles: {"keys": Use.LOOKUP},
    StatKey: _READ,
    VerifyKey: _READ,
    GetHistory: {"key": Use.LOOKUP, "in_bucket": Use.UNSET},
    RetrieveFile: {**_READ, "hash": Use.UNSET},
    RetrieveFiles: {"files": _READ},
    # Storing. The id of an upload is random, and only its sender knows it.
    CheckQuota: {**_KEY, "part": Use.UNSET},
    StoreFile: _KEY,
    StoreFileWith: _KEY,
    StoreFiles: {"files": _KEY},
    DescribeStore: _NO_PATHS,
    SettleStore: _NO_PATHS,
    FindBases: {"files": _KEY},
    SignVersions: {"files": _SOURCE},
    StoreDelta: {**_KEY, "base": _SOURCE},
    StoreFilesDelta: {"files": _KEY, "bases": _SOURCE},
    ComposeFile: {**_KEY, "parts": _SOURCE, "hash": Use.UNSET},  # a false hash would pass for another file's content
    MendFile: _SOURCE,
    # Copying, moving and removing.
    CopyKey: _COPY,
    CopyKeys: {"copies": _COPY},
    PrepareFolderCopy: _FOLDERS,
    AnnounceFolderMove: _FOLDERS,
    EndFolderMove: _FOLDERS,
    PlanRemoval: _REMOVAL,
    RemoveKeys: _REMOVAL,
    MarkKeyRemoved: _KEY,
    # Links. The handlers let an operator list and end only its own.
    SharePath: {"path": Use.INSIDE},
    ListLinks: _NO_PATHS,
    EndLink: _NO_PATHS,
    ListPausedLinks: _NO_PATHS,
    PauseLinks: {"paths": Use.INSIDE},
}
