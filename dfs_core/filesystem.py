"""The fsspec file system `dfs://`, for pandas, dask, pyarrow and others: `pandas.read_parquet("dfs://x.parquet")`.

Installing the package registers it. The storage options select the node: `control` or `data_dir` as for
`Client.connect`, or `operator_dir` and `address` as for `Client.connect_tls`. Without options, it uses the same node as
the command line.

Writes are atomic: a key changes only once the file has been written completely. If an exception ends the `with` block
or the transaction, the old version stays.

A read that no majority confirms issues a `StaleReadWarning`, or raises NoMajority with the storage option `confirmed`.
Methods that change files always need a confirmation for what they read, such as the listing of a recursive move.
"""

from __future__ import annotations

import asyncio
import io
import stat
import sys
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import nullcontext
from datetime import UTC, datetime
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Literal, Self, TypeVar

from fsspec import AbstractFileSystem
from fsspec.compression import compr
from fsspec.core import get_compression
from fsspec.spec import AbstractBufferedFile

from dfs_core.client import (
    Client,
    FileStored,
    InvalidInput,
    KeyEntry,
    KeyNotFound,
    PeerUnreachable,
    SyncClient,
    VersionChanged,
    confirmed_reads,
    track_reads,
)
from dfs_core.client.api.blocking_client import run
from dfs_core.client.connections.connection import is_node_unreachable, repeated_requests, with_reconnect
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_folder_key
from dfs_core.client.local_files.download_destination import IfExists
from dfs_core.client.operations.execution import Outcome
from dfs_core.client.operations.removal import RemovalPlan, plan_removal
from dfs_core.client.operations.transfer import Pair, TransferPlan, plan_transfer
from dfs_core.client.operations.warning_types import Overwrite
from dfs_core.client.tree import FOLDER_MODE
from dfs_core.sync.downloaded_rules import DownloadedRules

Result = TypeVar("Result")
_STALE = "dfs:// returned a result that may be stale: no leader has confirmed it; 'dfs-core health' shows why"
_BLOCKS_AHEAD = 2  # blocks that the program has written, but that are not yet sent to the node
_FSSPEC_OPTIONS = {  # options that every fsspec file system accepts
    "use_listings_cache",
    "listings_expiry_time",
    "max_paths",
    "asynchronous",
    "loop",
    "add_docs",
    "add_aliases",
}


class StaleReadWarning(UserWarning):
    """No leader confirmed the result of a read, so it may be out of date."""


class OperationWarning(UserWarning):
    """A move, copy or download has a side effect, such as a lower number of copies."""


class DfsFileSystem(AbstractFileSystem):  # type: ignore[misc]
    """An fsspec file system whose files are dfs keys. A folder exists if it contains keys or was created explicitly."""

    protocol = "dfs"

    def __init__(
        self,
        control: str = "",
        data_dir: str = "",
        operator_dir: str = "",
        address: str = "",
        confirmed: bool = False,
        **options: Any,
    ) -> None:
        if unknown := sorted(options.keys() - _FSSPEC_OPTIONS):
            raise TypeError(
                f"dfs:// has no storage option {unknown[0]!r}; the options that select a node are control, data_dir,"
                " operator_dir and address"
            )
        super().__init__(**options)
        self._control, self._data_dir = control or None, data_dir or None
        self._operator_dir, self._address = operator_dir, address
        self._confirmed = confirmed

    @cached_property
    def client(self) -> SyncClient:
        """The client connection, opened on first use."""
        if self._operator_dir:
            return SyncClient.connect_tls(self._operator_dir, self._address, moves=True)
        return SyncClient.connect(self._control, data_dir=self._data_dir)

    def _with_failover(self, call: Callable[[Client], Awaitable[Result]]) -> Result:
        """Run `call`, reconnecting and retrying if the connection is lost. `call` must be safe to repeat."""
        client = self.client.client
        with confirmed_reads() if self._confirmed else nullcontext(), track_reads() as reads, repeated_requests():
            try:
                result: Result = run(with_reconnect(lambda: call(client)))
            finally:
                if reads.stale:
                    warnings.warn(_STALE, StaleReadWarning, stacklevel=2)
        return result

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        """Convert a URL or path to a key: `dfs://a`, `dfs:///a` and `/a` all become `a`."""
        path = super()._strip_protocol(path)
        return path if isinstance(path, list) else path.lstrip("/")

    # -- listing and metadata

    def ls(self, path: str, detail: bool = True, **options: Any) -> list[Any]:
        path = self._strip_protocol(path)
        found, after, exists = [], "", not path
        below = f"{path}/" if path else ""
        while True:
            page = self._with_failover(partial(Client.list_level, prefix=below, after=after, folders=True))
            found += [_folder(name.rstrip("/")) for name in page.folders]
            found += [_file(entry) for entry in page.entries if not is_folder_key(entry.key)]
            exists = exists or bool(page.folders or page.entries)
            after = page.after
            if not after:
                break
        if not exists:
            found = [_file(self._entry(path))]
        found.sort(key=lambda one: str(one["name"]))
        return found if detail else [one["name"] for one in found]

    def find(
        self, path: str, maxdepth: int | None = None, withdirs: bool = False, detail: bool = False, **options: Any
    ) -> Any:
        if maxdepth is not None:  # list one folder at a time, to skip everything deeper
            return super().find(path, maxdepth, withdirs, detail=detail, **options)
        path = self._strip_protocol(path)
        below = f"{path}/" if path else ""
        found: dict[str, dict[str, Any]] = {}
        after = ""
        while True:
            page = self._with_failover(partial(Client.page_keys, prefix=below, after=after, folders=True))
            for entry in page.entries:
                parts = entry.key[len(below) :].split("/")
                if withdirs:
                    above = [path, *(below + "/".join(parts[:depth]) for depth in range(1, len(parts)))]
                    found.update({name: _folder(name) for name in above if name})
                if not is_folder_key(entry.key):
                    found[entry.key] = _file(entry)
            after = page.after
            if not after:
                break
        if not found and self.isfile(path):
            found[path] = self.info(path)
        names = sorted(found)
        return {name: found[name] for name in names} if detail else names

    def info(self, path: str, **options: Any) -> dict[str, Any]:
        path = self._strip_protocol(path)
        if not path:
            return _folder("")
        try:
            return _file(self._entry(path))
        except FileNotFoundError:
            if self._is_folder(path):
                return _folder(path)
            raise

    def _type(self, path: str) -> str:
        """Return "file" or "directory", or "" if `path` does not exist.

        Other errors are raised. fsspec's own `exists`, `isfile` and `isdir` would return False after any error, even if
        no node is reachable.
        """
        try:
            return str(self.info(path)["type"])
        except (FileNotFoundError, InvalidInput):
            return ""

    def exists(self, path: str, **options: Any) -> bool:
        return self._type(path) != ""

    def isfile(self, path: str) -> bool:
        return self._type(path) == "file"

    def isdir(self, path: str) -> bool:
        return self._type(path) == "directory"

    def _entry(self, path: str) -> KeyEntry:
        try:
            return self._with_failover(lambda client: client.stat(path, holders=False)).entry
        except KeyNotFound:
            raise FileNotFoundError(path) from None

    @confirmed_reads()
    def _version(self, path: str) -> int:
        """Return the number of the key's current version, or 0 if the key does not exist."""
        try:
            return self._entry(path).version
        except FileNotFoundError:
            return 0

    def _is_folder(self, path: str) -> bool:
        page = self._with_failover(lambda client: client.list_level(f"{path}/", limit=1, folders=True))
        return bool(page.entries or page.folders)

    def created(self, path: str) -> datetime:
        return datetime.fromtimestamp(self._entry(self._strip_protocol(path)).stored_ms / 1000, UTC)

    def modified(self, path: str) -> datetime:
        return datetime.fromtimestamp(self._entry(self._strip_protocol(path)).mtime_ns / 1e9, UTC)

    def ukey(self, path: str) -> str:
        """Return a token that changes with every new version of the file."""
        entry = self._entry(self._strip_protocol(path))
        return f"{entry.key}#{entry.version}"

    # -- files

    def open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | None = None,
        cache_options: dict[str, Any] | None = None,
        compression: str | None = None,
        **options: Any,
    ) -> Any:
        if "b" not in mode:
            as_text = {name: options.pop(name) for name in ("encoding", "errors", "newline") if name in options}
            binary = self.open(path, mode.replace("t", "") + "b", block_size, cache_options, compression, **options)
            return _Text(binary, **as_text)
        if compression is None or "r" in mode:
            return super().open(path, mode, block_size, cache_options, compression, **options)
        compress = compr[get_compression(path, compression)]
        file = super().open(path, mode, block_size, cache_options, **options)
        return _CompressingWriter(compress(file, mode=mode[0]), file)

    def _open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | None = None,
        autocommit: bool = True,
        cache_options: dict[str, Any] | None = None,
        **options: Any,
    ) -> DfsFile:
        with confirmed_reads():
            if "x" in mode and self.exists(path):
                raise FileExistsError(path)  # checked again at commit, in case another program creates it first
        file = DfsFile(self, path, mode, block_size, autocommit, cache_options=cache_options, **options)
        if mode == "rb" and file.details["type"] == "directory":
            raise IsADirectoryError(path)
        return file

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, **options: Any) -> bytes:
        path = self._strip_protocol(path)
        if (start or 0) >= 0 and (end is None or end >= 0):
            entry = self._entry(path)
            size = entry.size
            return self._read(path, min(start or 0, size), size if end is None else min(end, size), entry.version)
        return bytes(super().cat_file(path, start, end, **options))

    def _read(self, path: str, start: int, end: int, version: int) -> bytes:
        if start >= end:
            return b""
        try:
            return self._with_failover(lambda client: client.retrieve(path, version=version, start=start, end=end))
        except KeyNotFound:
            raise FileNotFoundError(path) from None

    def pipe_file(self, path: str, value: bytes, mode: Literal["create", "overwrite"] = "overwrite", **_: Any) -> None:
        path = self._strip_protocol(path)
        if self._intrans:
            with self.open(path, "xb" if mode == "create" else "wb") as file:
                file.write(value)
            return
        try:
            expects = 0 if mode == "create" else -1
            self._with_failover(lambda client: client.store(path, bytes(value), expects=expects))
        except VersionChanged:
            raise FileExistsError(path) from None

    def put_file(self, lpath: Any, rpath: str, *arguments: Any, **options: Any) -> None:
        key = self._strip_protocol(rpath)
        is_link = isinstance(lpath, str | Path) and Path(lpath).is_symlink()
        if is_link and stat.S_ISLNK(self._mode_of(key)):  # fsspec would store the target in place of the symlink
            self._with_failover(lambda client: client.store_path(lpath, key))
        else:
            super().put_file(lpath, rpath, *arguments, **options)

    def _mode_of(self, key: str) -> int:
        """Return the mode of the stored file, or 0 if there is none."""
        try:
            return self._entry(key).mode
        except OSError:
            return 0

    def get_file(self, rpath: str, lpath: Any, **options: Any) -> None:
        if isinstance(lpath, str) and not self.isdir(rpath):
            Path(lpath).parent.mkdir(parents=True, exist_ok=True)
            try:
                self._download(self._strip_protocol(rpath), Path(lpath))
            except KeyNotFound:
                raise FileNotFoundError(rpath) from None
        else:
            super().get_file(rpath, lpath, **options)

    def _download(self, key: str, path: Path) -> None:
        """Download a file. If it is an ignore file, the local files that it would uncover stay excluded."""
        notes: list[str] = []

        async def download(client: Client) -> None:
            async with DownloadedRules(IfExists.REPLACE, lambda _, text: notes.append(text)) as rules:
                await rules.protect(path)
                await client.retrieve_path(key, path)

        self._with_failover(download)
        for text in notes:
            warnings.warn(text, OperationWarning, stacklevel=2)

    # fsspec builds these methods from listings and `exists`.
    put = confirmed_reads()(AbstractFileSystem.put)
    touch = confirmed_reads()(AbstractFileSystem.touch)

    # -- copying, moving and removing

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **options: Any,
    ) -> None:
        ignores = on_error == "ignore" or (on_error is None and recursive)
        self._transfer(path1, path2, recursive, maxdepth, move=False, ignores_missing=ignores)

    def cp_file(self, path1: str, path2: str, **options: Any) -> None:
        self._transfer([path1], [path2], False, None, move=False)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **options: Any) -> None:
        if path1 != path2:
            self._transfer(path1, path2, recursive, maxdepth, move=True)

    @confirmed_reads()
    def _transfer(
        self,
        path1: Any,
        path2: Any,
        recursive: bool,
        maxdepth: int | None,
        *,
        move: bool,
        ignores_missing: bool = False,
    ) -> None:
        paths = _PathPairs(self)
        AbstractFileSystem.copy(paths, path1, path2, recursive, maxdepth)
        if move and not recursive and isinstance(path1, str) and self.isdir(path1):
            raise IsADirectoryError(f"{path1} is a folder, and needs recursive=True")
        is_listed = isinstance(path1, list) and isinstance(path2, list)  # fsspec then copies no folder's content
        takes_content = recursive and maxdepth is None and (move or not is_listed)
        pairs: list[Pair] = []
        directories: list[tuple[str, str]] = []
        whole: set[str] = set()
        for source, target in sorted(paths.pairs):
            if not whole.isdisjoint(folders_above(source)) or (move and source == target):
                continue
            kind = self._type(source)
            if kind == "directory" and takes_content and paths.keeps_structure(source, target):
                whole.add(source)
                pairs.append(Pair(source, target, recursive=True))
            elif kind == "directory":
                directories.append((source, target))
            elif kind or not ignores_missing:
                pairs.append(Pair(source, target))
        self._execute(partial(plan_transfer, pairs=pairs, move=move))
        for _, target in directories:
            self.makedirs(target, exist_ok=True)
        targets = {target for _, target in directories}
        for source, _ in reversed(directories if move else []):
            if source not in targets and self.isdir(source) and not self.ls(source):
                self.rmdir(source)

    def _execute(self, planning: Callable[[Client], Awaitable[TransferPlan | RemovalPlan]]) -> Outcome:
        """Execute the plan that `planning` returns, issue its warnings, and raise its first error."""
        client, outcome = self.client.client, Outcome()

        async def call(use: Callable[[Client], Awaitable[Result]], /) -> Result:
            return await use(client)

        try:
            plan = self._with_failover(planning)
            with repeated_requests():
                run(plan.execute(call, outcome))
            for warning in outcome.warnings:
                if not isinstance(warning, Overwrite):  # callers of fsspec expect that
                    warnings.warn(warning.text, OperationWarning, stacklevel=2)
            outcome.raise_first_error()
        except KeyNotFound as error:
            raise FileNotFoundError(error.key) from None
        return outcome

    def _remove(self, files: Sequence[str], folders: Sequence[str] = ()) -> None:
        async def planning(client: Client) -> RemovalPlan:
            plan = await plan_removal(client, files, folders)
            for name in plan.missing:
                if not is_folder_key(name):
                    raise KeyNotFound(name)
            return plan

        for name in {*self._execute(planning).missing}.intersection(files):
            raise FileNotFoundError(name)

    def rm_file(self, path: str) -> None:
        self._remove([self._strip_protocol(path)])

    @confirmed_reads()
    def rm(self, path: str | list[str], recursive: bool = False, maxdepth: int | None = None) -> None:
        paths = self.expand_path(path, recursive=recursive and maxdepth is not None, maxdepth=maxdepth)
        folders = [one for one in paths if self.isdir(one)]
        files = sorted(set(paths).difference(folders))
        if recursive and maxdepth is None:
            self._remove(files, [f"{folder}/" for folder in folders])
            return
        for folder in folders:
            if not set(self.ls(folder, detail=False)).issubset(paths):
                raise OSError(f"{folder} is not empty")
        self._remove([*files, *map(folder_key, folders)])

    # -- folders

    @confirmed_reads()
    def mkdir(self, path: str, create_parents: bool = True, **options: Any) -> None:
        path = self._strip_protocol(path)
        if self.exists(path):
            raise FileExistsError(path)
        self.client.store(folder_key(path), b"", mode=FOLDER_MODE)

    @confirmed_reads()
    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        path = self._strip_protocol(path)
        if not (exist_ok and self.isdir(path)):
            self.mkdir(path)

    @confirmed_reads()
    def rmdir(self, path: str) -> None:
        path = self._strip_protocol(path)
        if self.ls(path):
            raise OSError(f"{path} is not empty")
        self._remove([folder_key(path)])


class _PathPairs:
    """Stands in for a file system in fsspec's `copy`, and collects the source and target of each file and directory."""

    def __init__(self, files: DfsFileSystem) -> None:
        self.expand_path, self.isdir, self._key = files.expand_path, files.isdir, files._strip_protocol
        self.pairs: list[tuple[str, str]] = []

    def cp_file(self, source: str, target: str) -> None:
        self.pairs.append((self._key(source), self._key(target)))

    def keeps_structure(self, source: str, target: str) -> bool:
        """Return whether the directory `source` goes to `target` as a whole. fsspec flattens a list of directories."""
        if not source or not target or f"{source}/".startswith(f"{target}/") or target.startswith(f"{source}/"):
            return False
        return all(new == target + old.removeprefix(source) for old, new in self.pairs if old.startswith(f"{source}/"))


class DfsFile(AbstractBufferedFile):  # type: ignore[misc]
    """An open file: either one version that is read in blocks, or an upload that lasts until the file is closed."""

    DEFAULT_BLOCK_SIZE = 4 * 2**20

    # -- reading

    def _fetch_range(self, start: int, end: int) -> bytes:
        read: bytes = self.fs._read(self.path, start, end, self.details["version"])
        return read

    # -- writing

    _upload: _Upload | None = None
    _discarded = False

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._handled = sys.exception()
        super().__init__(*arguments, **options)

    def _initiate_upload(self) -> None:
        expects = 0 if "x" in self.mode else -1
        if "a" in self.mode:
            expects = self.fs._version(self.path)
        self._upload = run(_Upload.begin(self.fs.client.client, self.path, expects))

    def _upload_chunk(self, final: bool = False) -> bool:
        lost = False
        while True:
            assert self._upload is not None
            try:
                if block := self.buffer.getvalue():
                    self._run(self._upload.write(block))
                if final and self.autocommit:
                    self._run(self._upload.commit())
                return True
            except VersionChanged:  # another writer has appended to the file in the meantime
                if self.offset:
                    raise  # cannot retry: earlier blocks were sent and are no longer buffered
            except PeerUnreachable as error:  # nothing was stored
                if self.offset or lost or not is_node_unreachable(error):
                    raise
                lost = True
            self._initiate_upload()

    def close(self) -> None:
        if self.writable() and _is_unwinding_with_block(self._handled):
            self.discard()
        super().close()

    def commit(self) -> None:
        """Finish the upload of a file opened without `autocommit`. The new version is visible when this returns."""
        self.close()
        if self._upload is not None and not self._discarded:
            self._run(self._upload.commit())

    def discard(self) -> None:
        """Cancel the upload, so that nothing is stored."""
        self.closed = self._discarded = True
        if self._upload is not None:
            run(self._upload.discard())

    def _run(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            run(work)
        except VersionChanged as error:
            if "x" in self.mode:
                raise FileExistsError(str(error)) from None
            raise


def _is_unwinding_with_block(handled: BaseException | None) -> bool:
    """Return whether the caller is running because an exception is ending a `with` block further up the call stack.

    `fsspec.open`, pandas and the wrappers for text or compression simply close our file in that case, without telling
    it about the exception. A normal close would then store incomplete content.

    `handled` is the exception that was already being handled when the file was opened; it does not count. Nor does
    closing the file in an `except` block, since a program that does so wants to keep the file.
    """
    error, frame = sys.exception(), sys._getframe(1)
    while error is not None and error is not handled and frame is not None:
        if frame.f_code.co_name == "__exit__":
            for given in frame.f_locals.values():
                if any(one is error for one in (given if isinstance(given, tuple) else (given,))):
                    return True
        frame = frame.f_back  # type: ignore[assignment]
    return False


class _Text(io.TextIOWrapper):
    def __exit__(self, *raised: Any) -> None:  # defined in Python, so that `_is_unwinding_with_block` finds its frame
        self.close()


class _CompressingWriter(io.BufferedWriter):
    """A writer that compresses into `file` and also closes it, which most compressors do not."""

    def __init__(self, compressor: Any, file: DfsFile) -> None:
        super().__init__(compressor)
        self._file = file

    def close(self) -> None:
        try:
            super().close()
        except BaseException:
            self._file.discard()
            raise
        self._file.close()

    def __exit__(self, *raised: Any) -> None:
        self.close()


class _Upload:
    """An upload in progress that receives its content block by block."""

    def __init__(self) -> None:
        self._blocks: asyncio.Queue[bytes] = asyncio.Queue(_BLOCKS_AHEAD)

    @classmethod
    async def begin(cls, client: Client, key: str, expects: int) -> Self:
        """Start an upload to `key`.

        `expects` is the version to append to, 0 if the key must not exist yet, or -1 to replace any version.
        """
        upload = cls()
        blocks = upload._content(client, key, expects)
        upload._task = asyncio.create_task(client.store_stream(blocks, key, expects=expects))
        return upload

    _task: asyncio.Task[FileStored]

    async def _content(self, client: Client, key: str, version: int) -> AsyncIterator[bytes]:
        if version > 0:
            async with client.retrieve_stream(key, version=version) as before:
                async for block in before:
                    yield block
        while block := await self._blocks.get():
            yield block

    async def write(self, block: bytes) -> None:
        """Queue a block for upload, waiting while the queue is full. An empty block marks the end of the file.

        Raises the upload's error if it fails during the wait.
        """
        put = asyncio.create_task(self._blocks.put(block))
        await asyncio.wait((put, self._task), return_when=asyncio.FIRST_COMPLETED)
        if not put.done():
            put.cancel()
            await self._task

    async def commit(self) -> None:
        if not self._task.done():
            await self.write(b"")
        await self._task

    async def discard(self) -> None:
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)


def _file(entry: KeyEntry) -> dict[str, Any]:
    return {
        "name": entry.key,
        "size": entry.size,
        "type": "file",
        "version": entry.version,
        "mtime": entry.mtime_ns / 1e9,
    }


def _folder(name: str) -> dict[str, Any]:
    return {"name": name, "size": 0, "type": "directory"}
