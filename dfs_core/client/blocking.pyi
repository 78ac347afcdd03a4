"""The types of `SyncClient`. Made by docs/make_sync.py from `Client`."""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from datetime import datetime
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar

from dfs_core.client.client import Client, NamePage
from dfs_core.client.destination import IfExists
from dfs_core.client.download import Retrieved
from dfs_core.client.local_writer import Afterwards
from dfs_core.client.upload import Progress, Source
from dfs_core.encoding.admin_messages import (
    AccessEntry,
    AccessKey,
    ChangesListed,
    FileMended,
    FoldersSummed,
    HealthFound,
    HealthItem,
    HeldFound,
    KeyChange,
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
from dfs_core.encoding.control_messages import (
    CollectReported,
    FileStored,
    FileVersion,
    Invited,
    KeyDetail,
    KeyEntry,
    KeyPage,
    KeysRemoved,
    LevelPage,
    NodeStatus,
    OperatorStatus,
    PeerStatus,
    SettingsListed,
    SmallContent,
    SmallFile,
    StoreSettled,
    VersionPage,
    WatchedFolder,
)
from dfs_core.encoding.message import Message
from dfs_core.encoding.space_messages import CopiesListed, FreeableFound
from dfs_core.errors import DfsError
from dfs_core.limits import BAN_S_DEFAULT, INVITATION_EXPIRES_S_DEFAULT, LIST_PAGE_MAX

Result = TypeVar("Result")

class SyncRetrieval:
    entry: KeyEntry
    stale: bool
    start: int
    length: int
    def __iter__(self) -> Iterator[bytes]: ...
    def read_into(self, buffer: memoryview) -> int: ...

def run(work: Coroutine[Any, Any, Result]) -> Result: ...

class SyncClient:
    @property
    def client(self) -> Client: ...
    def __enter__(self) -> Self: ...
    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...
    @classmethod
    def connect(
        cls, control: Path | str | None = None, *, data_dir: Path | str | None = None, timeout_s: float = 5.0
    ) -> Self: ...
    @classmethod
    def connect_tls(
        cls, operator_dir: Path | str, address: str = "", *, timeout_s: float = 5.0, moves: bool = False
    ) -> Self: ...
    def close(self) -> None: ...
    def share_memory(self) -> None: ...
    def gather(self) -> None: ...
    def node_version(self) -> str: ...
    def status(self) -> NodeStatus: ...
    def peers(self) -> list[PeerStatus]: ...
    def operators(self) -> list[OperatorStatus]: ...
    def invite(
        self, role: str = "full", expires_s: float = INVITATION_EXPIRES_S_DEFAULT, addresses: bool = True, can: str = ""
    ) -> Invited: ...
    def remove_member(self, node: str, force: bool = False) -> None: ...
    def settings(self) -> SettingsListed: ...
    def change_setting(self, name: str, value: int) -> None: ...
    def collect(self, *, dry_run: bool = False) -> CollectReported: ...
    def cancel_transfer(self, transfer: str) -> None: ...
    def watch(
        self, interval_s: float = 1.0, quiet_s: float = 0.0, since: int = 0, *, recorded: bool = False
    ) -> Iterator[Message]: ...
    def announce_gateway(self, address: str) -> None: ...
    def announce_folder(self, folder: WatchedFolder) -> None: ...
    def store(
        self,
        key: str,
        data: bytes,
        *,
        mode: int = 0,
        mtime_ns: int | None = None,
        min_copies: int = 0,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
    ) -> FileStored: ...
    def store_stream(
        self,
        stream: Iterable[bytes],
        key: str,
        *,
        size: int = -1,
        mode: int = 0,
        mtime_ns: int | None = None,
        min_copies: int = 0,
        progress: Progress | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
    ) -> FileStored: ...
    def store_path(
        self,
        path: Path | str,
        key: str,
        *,
        min_copies: int = 0,
        progress: Progress | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
    ) -> FileStored: ...
    def store_source(
        self,
        source: Source,
        key: str,
        *,
        min_copies: int = 0,
        progress: Progress | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
    ) -> FileStored: ...
    def compose(
        self,
        key: str,
        parts: FileVersion | Sequence[FileVersion],
        *,
        mode: int = 0,
        mtime_ns: int | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
        content_hash: str = "",
    ) -> FileStored: ...
    def store_files(self, files: SmallFile | Sequence[SmallFile]) -> list[FileStored | DfsError]: ...
    def settle(self, store_id: bytes) -> StoreSettled: ...
    def retrieve(
        self, name: str, *, version: int = 0, start: int = 0, end: int = -1, at: datetime | None = None
    ) -> bytes: ...
    def retrieve_stream(
        self, name: str, *, version: int = 0, start: int = 0, end: int = -1, at: datetime | None = None
    ) -> AbstractContextManager[SyncRetrieval]: ...
    def retrieve_path(
        self,
        name: str,
        path: Path | str,
        *,
        version: int = 0,
        start: int = 0,
        end: int = -1,
        progress: Progress | None = None,
        if_exists: IfExists = IfExists.REPLACE,
        follow: bool = True,
        afterwards: Afterwards | None = None,
        at: datetime | None = None,
        replaces: os.stat_result | None = None,
    ) -> Retrieved: ...
    def retrieve_into(
        self,
        name: str,
        write: Callable[[memoryview], int],
        *,
        version: int = 0,
        start: int = 0,
        end: int = -1,
        progress: Progress | None = None,
        at: datetime | None = None,
    ) -> Retrieved: ...
    def find(self, key: str, *, small: bool = False) -> tuple[KeyEntry, bytes]: ...
    def find_files(
        self, keys: str | Sequence[str], *, small: bool = False
    ) -> list[tuple[KeyEntry, bytes] | DfsError]: ...
    def retrieve_files(self, entries: KeyEntry | Sequence[KeyEntry], *, views: bool = False) -> list[SmallContent]: ...
    def grouped_bytes_max(self) -> int: ...
    def page_keys(
        self,
        prefix: str = "",
        after: str = "",
        limit: int = 1000,
        copies: bool = False,
        removed: bool = False,
        folders: bool = False,
        hashes: bool = False,
        at: datetime | None = None,
        patient: bool = False,
    ) -> KeyPage: ...
    def keys(self, prefix: str = "", copies: bool = False, *, at: datetime | None = None) -> Iterator[KeyEntry]: ...
    def page_names(
        self, prefix: str = "", after: str = "", limit: int = LIST_PAGE_MAX, *, at: datetime | None = None
    ) -> NamePage: ...
    def list_level(
        self,
        prefix: str = "",
        delimiter: str = "/",
        after: str = "",
        limit: int = 1000,
        removed: bool = False,
        folders: bool = False,
        hashes: bool = False,
        at: datetime | None = None,
        above: bool = False,
    ) -> LevelPage: ...
    def folder_totals(self, folder: str = "", *, at: datetime | None = None) -> FoldersSummed: ...
    def stat(self, key: str, version: int = 0, chunk_list: bool = False, holders: bool = True) -> KeyDetail: ...
    def page_found(
        self, text: str, after: str = "", limit: int = 1000, folders: bool = False, *, at: datetime | None = None
    ) -> KeyPage: ...
    def remove(self, keys: str | Iterable[str], prefix: bool = False, purge: bool = False) -> KeysRemoved: ...
    def copy(self, source: str, target: str, version: int = 0, *, expects: int = -1) -> FileStored: ...
    def move(self, source: str, target: str, version: int = 0, *, expects: int = -1) -> FileStored: ...
    def page_history(self, key: str, before: int = 0, limit: int = 1000, hashes: bool = False) -> VersionPage: ...
    def history(self, key: str) -> Iterator[KeyEntry]: ...
    def version_at(self, key: str, at: datetime) -> KeyEntry: ...
    def page_changes(
        self,
        prefix: str,
        since: datetime,
        until: datetime | None = None,
        after: str = "",
        limit: int = 1000,
        folders: bool = False,
    ) -> ChangesListed: ...
    def changes(
        self, prefix: str, since: datetime, until: datetime | None = None, *, folders: bool = False
    ) -> Iterator[KeyChange]: ...
    def kept_since(self) -> datetime: ...
    def restore(self, key: str, version: int = 0, *, at: datetime | None = None) -> FileStored: ...
    def rename_node(self, node: str, name: str) -> None: ...
    def examine(self) -> list[MemberExamined]: ...
    def held(self, deleted_after_ms: int = 0, arrived_after_ms: int = 0, *, release: bool = False) -> HeldFound: ...
    def free(self, kinds: str | Iterable[str] = ()) -> FreeableFound: ...
    def copies(self, path: str = "", *, sizes: bool = True) -> CopiesListed: ...
    def set_copies(self, path: str, copies: int) -> None: ...
    def layout(self) -> LayoutFound: ...
    def preview_layout(self, changes: MemberChange | Iterable[MemberChange], copies: int = 0) -> LayoutPreviewed: ...
    def change_layout(self, changes: MemberChange | Iterable[MemberChange], revision: int = 0) -> None: ...
    def create_access(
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
    ) -> AccessKey: ...
    def list_access(self) -> list[AccessEntry]: ...
    def revoke_access(self, key: str) -> None: ...
    def find_access(self, access_key_id: str) -> AccessKey: ...
    def alerts(self) -> AlertsListed: ...
    def add_alert(self, kind: str, address: str) -> Receiver: ...
    def remove_alert(self, receiver: str) -> None: ...
    def try_alerts(self, receiver: str = "") -> list[AlertTried]: ...
    def mark_removed(self, key: str, expects: int = -1) -> None: ...
    def find_lock(self, version: int) -> LockFound: ...
    def lock(
        self,
        key: str,
        version: int,
        mode: str = "-",
        until: datetime | None = None,
        *,
        hold: int = -1,
        bypass: bool = False,
    ) -> None: ...
    def forget(self, key: str, version: int, *, bypass: bool = False) -> None: ...
    def disconnect_peer(self, node: str) -> None: ...
    def ban_peer(self, node: str, for_s: float = BAN_S_DEFAULT) -> None: ...
    def allow_peer(self, node: str) -> None: ...
    def workers(self) -> list[WorkerStatus]: ...
    def set_worker(self, name: str, action: str, pace: float = 0.0, hours: str = "any") -> WorkerStatus: ...
    def health(self) -> HealthFound: ...
    def short_files(self) -> Iterator[HealthItem]: ...
    def unreadable_keys(self, prefix: str = "") -> Iterator[KeyEntry]: ...
    def mend(self, key: str, path: Path | str, version: int = 0) -> FileMended: ...
    def give_up_versions(self, key: str, versions: int | Sequence[int]) -> list[int]: ...
    def scrub(self) -> ScrubStatus: ...
    def start_scrub(self) -> ScrubStatus: ...
    def repair(self) -> RepairStarted: ...
    def verify(
        self, key: str, version: int = 0, *, progress: Callable[[int, int], None] | None = None
    ) -> KeyVerified: ...
    def confirm_recovery(self) -> None: ...
    def lift_hold(self) -> None: ...
    def secret_epochs(self) -> SecretEpochsListed: ...
    def rotate_secret(self) -> SecretRotated: ...
    def snapshots(self) -> SnapshotsListed: ...
    def take_snapshot(self) -> SnapshotsListed: ...
