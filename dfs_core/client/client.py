"""`Client`: all calls to a running node, over its control socket or, for operators, over TLS.

A client has one link and dials again when a call finds it closed, so it survives a restart of its node. Unless one node
was named, it chooses among the nodes as `connect` did, so it also goes on when its node ends for good. A call that was
in progress when the link broke raises PeerUnreachable; what creates a version first asks any node for the outcome
(`storing`), and a retrieve into a pipe continues. Calls may run concurrently and can be cancelled. Errors are those of
`dfs_core.errors`, as the node raised them.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Mapping,
    Sequence,
)
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, NamedTuple, Self, TypeVar

import msgspec

from dfs_core.client import batch, download, upload
from dfs_core.client.administration import AdministrationCalls
from dfs_core.client.connection import (
    FINDS,
    LIMITS,
    LOCKS,
    MISSED,
    Connecting,
    Reply,
    check_texts,
    dial_first,
    lasting,
    naming_dial,
    naming_loss,
)
from dfs_core.client.destination import IfExists, Place
from dfs_core.client.filenames import FOLDER_PART, is_folder_key
from dfs_core.client.history import PAST, HistoryCalls, wall_ms
from dfs_core.encoding import admin_messages as messages
from dfs_core.encoding.control_messages import (
    CancelTransfer,
    ChangeSetting,
    CollectNow,
    CollectReported,
    ComposeFile,
    CopyKey,
    FileStored,
    FileVersion,
    FindKeys,
    GetSettings,
    GetStatus,
    Invite,
    Invited,
    KeyDetail,
    KeyEntry,
    KeyPage,
    KeysRemoved,
    LevelPage,
    ListKeys,
    ListLevel,
    ListPeers,
    NodeStatus,
    OperatorStatus,
    PeersListed,
    PeerStatus,
    RemoveKeys,
    RemoveMember,
    SettingsListed,
    SettleStore,
    SmallContent,
    SmallFile,
    SmallFileOutcome,
    StatKey,
    StoreFile,
    StoreFileWith,
    StoreSettled,
    Watch,
    WatchedFolder,
    WatchStarted,
)
from dfs_core.encoding.lookup_messages import FilesFound, FindFiles
from dfs_core.encoding.message import Done, Message
from dfs_core.errors import (
    Cancelled,
    DfsError,
    Refused,
    from_wire,
)
from dfs_core.limits import (
    CLIENT_REPLY_TIMEOUT_S,
    GROUP_BYTES_MAX,
    INLINE_BYTES_MAX,
    INVITATION_EXPIRES_S_DEFAULT,
    LIST_PAGE_MAX,
    REQUEST_TIMEOUT_S,
)
from dfs_core.model.ids import check_key, several, spellings
from dfs_core.paths import Meant, given_path, meant_node

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client.download import Retrieval, Retrieved
    from dfs_core.client.local_writer import Afterwards
    from dfs_core.client.upload import Progress, Source
    from dfs_core.encoding.admin_messages import FoldersSummed, FolderTotal
    from dfs_core.transport.link import Link

Result = TypeVar("Result")
WATCH_S_MAX = 60.0  # the longest interval that a node accepts


class NamePage(NamedTuple):
    """A page of keys. `after` is the next page's start, empty at the end. `stale`: no leader confirmed the list."""

    names: list[str]
    after: str
    stale: bool


class Client(HistoryCalls, AdministrationCalls):
    """A connection to a node. Use `async with Client.connect() as client:`, or await `connect` and call `close`."""

    def __init__(self, link: Link, dial: Callable[[], Awaitable[Link]]) -> None:
        """`dial` opens a new link when this one is closed."""
        self._link, self._dial = link, dial
        self._dialling = asyncio.Lock()
        self._gathered: batch.RequestBatchers | None = None
        self._closed = False

    @classmethod
    def connect(
        cls, control: Path | str | None = None, *, data_dir: Path | str | None = None, timeout_s: float = 5.0
    ) -> Connecting[Self]:
        """Connect to the node at the socket `control`, or to the node whose data is in `data_dir`.

        Without either, to the node that the command line uses: this machine's own, otherwise one of the local cluster,
        and to another one of it when that node ends. The result can be awaited or used in `async with`. NodeNotRunning:
        no node answers within `timeout_s`.
        """
        return Connecting(cls._connect(control, data_dir, timeout_s))

    @classmethod
    async def _connect(cls, control: Path | str | None, data_dir: Path | str | None, timeout_s: float) -> Self:
        if control is not None:
            named = Meant((given_path(control),), "")
            return await cls._reach(named, lambda: named, timeout_s)
        return await cls._reach(await asyncio.to_thread(meant_node, data_dir), partial(meant_node, data_dir), timeout_s)

    @classmethod
    async def _reach(cls, meant: Meant, find: Callable[[], Meant], timeout_s: float = 5.0) -> Self:
        """As `connect`. `find` blocks and returns the choice of nodes for later links; nodes come and go."""

        async def dial() -> Link:
            return await dial_first(await asyncio.to_thread(find), timeout_s)

        return cls(await dial_first(meant, timeout_s), dial)

    @classmethod
    def connect_tls(
        cls, operator_dir: Path | str, address: str = "", *, timeout_s: float = 5.0, moves: bool = False
    ) -> Connecting[Self]:
        """Connect to the node at `address` (HOST:PORT) with an operator's certificate.

        Of several addresses with commas, the first that answers; empty: any node of the cluster. This also applies when
        the node ends. `moves`: then any node will do, whatever `address` is. `dfs-core join` creates `operator_dir`
        with an operator's invitation. ConfigError: it is not an operator's folder. PeerUnreachable: nobody answers.
        NotAdmitted: the node is not in the folder's member list, or does not know this operator.
        """
        return Connecting(cls._connect_tls(operator_dir, address, timeout_s, moves))

    @classmethod
    async def _connect_tls(cls, operator_dir: Path | str, address: str, timeout_s: float, moves: bool) -> Self:
        from dfs_core.client.operator_connection import (
            Operator,  # imported here, since other clients need no cryptography
        )

        operator = await asyncio.to_thread(Operator.load, given_path(operator_dir))

        def dial(others: bool = moves) -> Awaitable[Link]:
            return operator.dial(address, timeout_s=timeout_s, others=others)

        return cls(await dial(others=False), dial)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the link. Calls in progress raise PeerUnreachable; committed changes stay."""
        self._closed = True
        await self._link.close()

    async def share_memory(self) -> None:
        """Does nothing. Earlier releases exchanged the bytes of large streams through shared memory then."""

    async def gather(self) -> None:
        """From now on, the calls of `find`, `store` and `remove` that wait at the same time share a message.

        For programs with many small calls at once. A store that is cancelled may then still happen.
        """
        self._gathered = self._gathered or batch.RequestBatchers(self.find_files, self.store_files, self._remove)

    async def _open_link(self) -> Link:
        async with self._dialling:
            if self._link.ended:
                with naming_dial():
                    self._link = await self._dial()
            return self._link

    async def node_version(self) -> str:
        """The release of the node."""
        link = await self._open_link()
        return link.hello.version or (await self.status()).version  # release 0.1.0 does not tell local clients

    async def _lasting(self, use: Callable[[Link], Awaitable[Result]]) -> Result:
        """Run `use`, and again with a new link if this one is lost, unless this client is closed."""

        async def once() -> Result:
            link = await self._open_link()
            with naming_loss(link):
                return await use(link)

        return await lasting(once, until=lambda: self._closed)

    async def _call(
        self, request: Message, kind: type[Reply], *, timeout_s: float = CLIENT_REPLY_TIMEOUT_S, protocol: int = 1
    ) -> Reply:
        """`protocol`: the first version that has this request. Refused: the node is older."""
        check_texts(request)
        link = await self._open_link()
        _check_version(link, protocol)
        with naming_loss(link):
            reply = await link.call(request, timeout_s=timeout_s)
        assert isinstance(reply, kind)
        return reply

    # -- node and cluster

    async def status(self) -> NodeStatus:
        """The state of the node, and of the cluster as this node sees it."""
        return await self._call(GetStatus(), NodeStatus, timeout_s=REQUEST_TIMEOUT_S)

    async def peers(self) -> list[PeerStatus]:
        """All members as this node sees them, including itself."""
        return (await self._call(ListPeers(), PeersListed, timeout_s=REQUEST_TIMEOUT_S)).peers

    async def operators(self) -> list[OperatorStatus]:
        """All operators, with their rights. Nodes of earlier releases list none."""
        return (await self._call(ListPeers(), PeersListed, timeout_s=REQUEST_TIMEOUT_S)).operators

    async def invite(
        self,
        role: str = "full",
        expires_s: float = INVITATION_EXPIRES_S_DEFAULT,
        addresses: bool = True,
        can: str = "",
    ) -> Invited:
        """Create an invitation, with which one node can join within `expires_s`. Keep it secret until it was used.

        Without `addresses` it is shorter, for a node on the same local network. `can`: what an operator may do: "read",
        "store" (new versions, without deleting old ones) or "manage" (the default). Refused: a node runs an older dfs.
        """
        return await self._call(
            Invite(role, expires_s, addresses, can),
            Invited,
            timeout_s=REQUEST_TIMEOUT_S,
            protocol=LIMITS if can else 1,
        )

    async def remove_member(self, node: str, force: bool = False) -> None:
        """Remove a node for ever. `node` is its id or the beginning of it. Refused: this would lose the last copies
        (use `force`).
        """
        await self._call(RemoveMember(node, force), Done)

    async def settings(self) -> SettingsListed:
        """The cluster's settings with their limits and meanings."""
        return await self._call(GetSettings(), SettingsListed)

    async def change_setting(self, name: str, value: int) -> None:
        """Change a setting of the cluster. InvalidInput: unknown name, or the value is out of range."""
        await self._call(ChangeSetting(name, value), Done)

    async def collect(self, *, dry_run: bool = False) -> CollectReported:
        """Delete unreferenced chunks whose grace time has passed. `dry_run`: only report them."""
        return await self._call(CollectNow(dry_run), CollectReported)

    async def cancel_transfer(self, transfer: str) -> None:
        """Cancel a store or retrieve of any client of this node by its id. A cancelled store stores nothing."""
        await self._call(CancelTransfer(transfer), Done, timeout_s=REQUEST_TIMEOUT_S)

    async def watch(
        self, interval_s: float = 1.0, quiet_s: float = 0.0, since: int = 0, *, recorded: bool = False
    ) -> AsyncGenerator[Message, None]:
        """Iterate events as they happen, with a StatusReported at least every `interval_s` seconds.

        Reports without changes are omitted until `quiet_s` after the last one; nodes of 0.1.0 omit none. A slow reader
        loses the oldest events and gets their number (EventsDropped). PeerUnreachable: the node is gone.

        `since`: the number of a version. First come the changes of keys after it, as far as their versions are stored.
        Refused: the node is too old for this. `recorded`: first come the last events that the node has recorded; older
        nodes tell none.
        """
        link = await self._open_link()
        _check_version(link, MISSED if since else 1)
        with naming_loss(link):
            exchange = await link.open(
                Watch(interval_s, quiet_s, since=since, recorded=recorded), timeout_s=REQUEST_TIMEOUT_S
            )
            try:
                while (event := await exchange.interim()) is not None:
                    if not isinstance(event, WatchStarted):
                        yield event
            finally:
                await exchange.reset(Cancelled("the client watches no longer"))

    async def announce_gateway(self, address: str) -> None:
        """Let the nodes list a gateway at this address as long as this call runs. PeerUnreachable: the node is gone."""
        await self._announce(Watch(WATCH_S_MAX, WATCH_S_MAX, gateway=address))

    async def announce_folder(self, folder: WatchedFolder) -> None:
        """Let the node list a folder that is kept synchronised, as `announce_gateway`."""
        await self._announce(Watch(WATCH_S_MAX, WATCH_S_MAX, folder=folder))

    async def _announce(self, request: Watch) -> None:
        link = await self._open_link()
        with naming_loss(link):
            exchange = await link.open(request, timeout_s=REQUEST_TIMEOUT_S)
            try:
                while await exchange.interim() is not None:
                    pass  # an older node sends events
            finally:
                await exchange.reset(Cancelled("it has ended or changed"))

    # -- storing

    async def store(
        self,
        key: str,
        data: bytes,
        *,
        mode: int = 0,
        mtime_ns: int | None = None,
        min_copies: int = 0,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
    ) -> FileStored:
        """Store `data` under `key`. Arguments and errors as for `store_path`."""
        if len(data) <= batch.SHORT_BYTES and not min_copies:
            link = await self._open_link()
            if link.hello.protocol_max >= LOCKS:
                now = time.time_ns() if mtime_ns is None else mtime_ns
                id_, said = upload.new_store_id(), dict(attributes or {})
                file = SmallFile(check_key(key), id_, now, mode, data, expects, said)
                if self._gathered is not None:
                    return await self._gathered.store(file)
                (stored,) = await self.store_files(file)
                if isinstance(stored, DfsError):
                    raise stored
                return stored
        return await self.store_stream(
            _one_block(data),
            key,
            size=len(data),
            mode=mode,
            mtime_ns=mtime_ns,
            min_copies=min_copies,
            expects=expects,
            attributes=attributes,
        )

    async def store_stream(
        self,
        stream: AsyncIterable[bytes],
        key: str,
        *,
        size: int = -1,
        mode: int = 0,
        mtime_ns: int | None = None,
        min_copies: int = 0,
        progress: Progress | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
    ) -> FileStored:
        """Store the blocks of an async iterable. If it raises, nothing is stored.

        `size` -1: unknown. `mode` 0: unknown. `mtime_ns` None: now. `attributes` may change until the stream ends.
        Other arguments and errors as for `store_path`.
        """
        stored_at = time.time_ns() if mtime_ns is None else mtime_ns
        source = upload.StreamSource(stream, size=size, mtime_ns=stored_at, mode=mode)
        return await self.store_source(
            source, key, min_copies=min_copies, progress=progress, expects=expects, attributes=attributes
        )

    async def store_path(
        self,
        path: Path | str,
        key: str,
        *,
        min_copies: int = 0,
        progress: Progress | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
    ) -> FileStored:
        """Store a regular file under `key`, with its modification time and permissions.

        Returns when the new version is committed and `min_copies` copies are synced to disk (0: the cluster's usual
        number). `progress` is called with the number of bytes sent. After a cancellation nothing is stored, and chunks
        that were sent need not be sent again. FileUnusable: the file cannot be read. FileChanged: it was changed
        meanwhile. NotEnoughCopies, NoMajority: nothing is stored. OutcomeUnknown: the node was lost at the end; storing
        again is safe.

        `expects` is the number of the version that must be current, or 0 if the key must not exist; VersionChanged: it
        is not so, and nothing is stored. `attributes` (at most 16 KiB) are encrypted and stored with the version
        (`KeyEntry.attributes`). Refused: a node runs an older dfs.
        """
        return await self.store_source(
            await upload.open_file(Path(path)),
            key,
            min_copies=min_copies,
            progress=progress,
            expects=expects,
            attributes=attributes,
        )

    async def store_source(
        self,
        source: Source,
        key: str,
        *,
        min_copies: int = 0,
        progress: Progress | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
    ) -> FileStored:
        """Store an open source (`client.storing.Source`) and close it. As `store_path`."""
        try:
            request = StoreFile(
                key=check_key(key),
                id=upload.new_store_id(),
                size=source.size,
                mtime_ns=source.mtime_ns,
                mode=source.mode,
                min_copies=min_copies,
            )
            if attributes is not None or expects != -1:
                plain = msgspec.structs.asdict(request)
                request = StoreFileWith(**plain, expects=expects, attributes=dict(attributes or {}))
            link = await self._open_link()
            return await upload.store(link, request, source, self, progress, attributes)
        finally:
            await source.close()

    async def compose(
        self,
        key: str,
        parts: FileVersion | Sequence[FileVersion],
        *,
        mode: int = 0,
        mtime_ns: int | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
        content_hash: str = "",
    ) -> FileStored:
        """Create a version of `key` from the contents of other versions, in this order. No chunk is sent.

        `content_hash` is the BLAKE3 of the result in hexadecimal, if it is known; with a wrong one, the file cannot be
        retrieved. Without it, the node reads several parts once to compute it. `expects` and `attributes` as for
        `store_path`. NotFound: a part does not exist. Refused: a part was deleted meanwhile, or a node runs an older
        dfs.
        """
        request = ComposeFile(
            key=check_key(key),
            id=upload.new_store_id(),
            parts=several(parts, FileVersion),
            mtime_ns=time.time_ns() if mtime_ns is None else mtime_ns,
            mode=mode,
            expects=expects,
            attributes=dict(attributes or {}),
            hash=bytes.fromhex(content_hash),
        )
        return await upload.derive(await self._open_link(), request, self)

    async def store_files(self, files: SmallFile | Sequence[SmallFile]) -> list[FileStored | DfsError]:
        """Store up to 512 files of at most 8 MiB in all with one log entry. Older nodes take files of at most 4 KiB.

        Returns the result or the error of each file. NoMajority, NotEnoughCopies: none is stored. OutcomeUnknown: the
        node was lost; storing again is safe.
        """
        wanted = several(files, SmallFile)
        stored = await batch.store_together(wanted, self._open_link)
        return [
            from_wire(outcome.code, outcome.text, outcome.facts)
            if outcome.code
            else _stored(file, outcome, stored.copies)
            for file, outcome in zip(wanted, stored.outcomes, strict=True)
        ]

    async def settle(self, store_id: bytes) -> StoreSettled:
        """The final outcome of the store with this id. If it was not committed yet, this prevents it for ever."""
        return await self._call(SettleStore(store_id), StoreSettled, timeout_s=REQUEST_TIMEOUT_S)

    # -- retrieving

    async def retrieve(
        self, name: str, *, version: int = 0, start: int = 0, end: int = -1, at: datetime | None = None
    ) -> bytes:
        """The content of a file, or its bytes from `start` to `end` (exclusive). `name`: a key, or "b3:" and a hash.

        `at`: the version that was current at that moment (`version_at`).
        """
        async with self.retrieve_stream(name, version=version, start=start, end=end, at=at) as retrieval:
            return b"".join([block async for block in retrieval])

    @contextlib.asynccontextmanager
    async def retrieve_stream(
        self, name: str, *, version: int = 0, start: int = 0, end: int = -1, at: datetime | None = None
    ) -> AsyncIterator[Retrieval]:
        """Retrieve a file in blocks: `async with client.retrieve_stream(name) as file:`, then `async for block in
        file`.

        `file.entry` is the version and `file.stale` says that no leader confirmed it. The iteration ends normally only
        if the complete file was right (`Retrieval`).
        """
        version = await self._version(name, version, at)
        request = download.request_for(name, version=version, start=start, end=end)
        link = await self._open_link()
        request = msgspec.structs.replace(request, at_once=link.hello.protocol_max >= LOCKS)
        with naming_loss(link):
            async with download.Retrieval(link, request) as retrieval:
                yield retrieval

    async def retrieve_path(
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
    ) -> Retrieved:
        """Retrieve a file (a key, or "b3:" and a hash) to `path`, which is replaced atomically at the end.

        An interrupted retrieve of a complete file is continued. Data is written into a device or fifo. `progress` is
        called with the number of bytes received. `if_exists` also applies to a file that is created meanwhile:
        FileThere. KeyNotFound, VersionNotFound. IntegrityError: the data is not what was stored, and nothing is
        written. FileUnusable: no permission, no space, or `path` is a folder. Without `follow`, a link at `path` is
        replaced instead of the file that it leads to. With `replaces`, only the file with these attributes is replaced;
        FileThere: it was changed meanwhile. Callers that retrieve many files share `afterwards`. `at`: as for
        `retrieve`.
        """
        version = await self._version(name, version, at)
        link = await self._open_link()
        request = download.request_for(name, version=version, start=start, end=end)
        with naming_loss(link):
            place = Place(Path(path), if_exists, replaces)
            return await download.retrieve_to(
                link, request, place, progress, lasting=self._lasting, follow=follow, afterwards=afterwards
            )

    async def retrieve_into(
        self,
        name: str,
        write: Callable[[memoryview], int],
        *,
        version: int = 0,
        start: int = 0,
        end: int = -1,
        progress: Progress | None = None,
        at: datetime | None = None,
    ) -> Retrieved:
        """Pass a file to `write` in order, in a thread. IntegrityError is raised only after all data was written.

        If the link to the node is lost, this dials for up to 15 s and continues with the next byte of the same version.
        `at`: as for `retrieve`.
        """
        version = await self._version(name, version, at)
        request = download.request_for(name, version=version, start=start, end=end)
        return await self._lasting(download.Delivery(request, write, progress).run)

    async def find(self, key: str, *, small: bool = False) -> tuple[KeyEntry, bytes]:
        """The current version of a key, and its content if it is short: up to 4 KiB, with `small` mostly up to 128 KiB.

        KeyNotFound. IntegrityError: the content is not what was stored.
        """
        if (await self._open_link()).hello.protocol_max < FINDS:
            return (await self.stat(key, holders=False)).entry, b""
        if self._gathered is not None:
            return await (self._gathered.reads if small else self._gathered.finds).ask(check_key(key))
        (found,) = await self.find_files(key, small=small)
        if isinstance(found, DfsError):
            raise found
        return found

    async def find_files(
        self, keys: str | Sequence[str], *, small: bool = False
    ) -> list[tuple[KeyEntry, bytes] | DfsError]:
        """As `find`, for up to 64 keys: the result or the error of each. Refused: the node is too old."""
        reply = await self._call(FindFiles(several(keys, str), small * batch.READ_BYTES), FilesFound, protocol=FINDS)
        return [*map(batch.checked, reply.files)]

    async def retrieve_files(
        self, entries: KeyEntry | Sequence[KeyEntry], *, views: bool = False
    ) -> list[SmallContent]:
        """The contents of up to 512 listed files of at most 8 MiB in all, from older nodes of at most 4 KiB each.

        Retrieve those that are not `known` one by one. `views`: contents may be `memoryview`s of what arrived.
        """
        link = await self._open_link()
        with naming_loss(link):
            return await batch.retrieve_together(link, several(entries, KeyEntry), views=views)

    async def grouped_bytes_max(self) -> int:
        """The size up to which the node takes and sends files together with others."""
        return GROUP_BYTES_MAX if batch.may_follow(await self._open_link()) else INLINE_BYTES_MAX

    # -- keys

    async def page_keys(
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
    ) -> KeyPage:
        """Up to `limit` current keys that start with `prefix` and follow `after`, in the order of their UTF-8 bytes.

        `removed`: removed keys instead. `copies`: count their copies. `folders`: include the entries of folders, which
        are no files. `hashes`: include hashes and attributes, unless the node is too old. `at`: the versions that were
        current at that moment (`version_at`), as far as they are kept (`kept_since`). Refused: the node is too old.
        `patient`: wait some seconds for a leader before the page is marked as stale.
        """
        request = ListKeys(prefix, after, limit, copies, removed, hashes, at_ms=wall_ms(at), patient=patient)
        page = await self._call(request, KeyPage, protocol=PAST if at else 1)
        return page if folders else _files_only(page)

    async def keys(
        self, prefix: str = "", copies: bool = False, *, at: datetime | None = None
    ) -> AsyncIterator[KeyEntry]:
        """All current keys that start with `prefix`. `at`: as for `page_keys`."""
        page = await self.page_keys(prefix, copies=copies, at=at)
        while True:
            for entry in page.entries:
                yield entry
            if not page.after:
                return
            page = await self.page_keys(prefix, page.after, copies=copies, at=at)

    async def page_names(
        self, prefix: str = "", after: str = "", limit: int = LIST_PAGE_MAX, *, at: datetime | None = None
    ) -> NamePage:
        """As `page_keys`, but only the keys, which is several times as fast."""
        request = ListKeys(prefix, after, limit, names=True, at_ms=wall_ms(at))
        page = await self._call(request, KeyPage, protocol=PAST if at else 1)
        names = [entry.key for entry in page.entries] or (page.names.split("\0") if page.names else [])
        if FOLDER_PART in page.names or page.entries:
            names = [name for name in names if not is_folder_key(name)]
        return NamePage(names, page.after, page.stale)

    async def list_level(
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
    ) -> LevelPage:
        """One level of the keys below `prefix`: the keys without another delimiter in `entries`, and the others'
        folders.

        At most `limit` of both, after `after`, which may be a folder that was returned. A folder costs the same however
        many keys are in it. `above`: with the entries of the folders around the last one, if more follow. The other
        arguments are as in `page_keys`.
        """
        request = ListLevel(prefix, delimiter, after, limit, removed, hashes, wall_ms(at), above)
        page = await self._call(request, LevelPage, protocol=PAST if at else 2)
        return page if folders else _files_only(page)

    async def folder_totals(self, folder: str = "", *, at: datetime | None = None) -> FoldersSummed:
        """The number and size of files in each folder directly below `folder`, including all that is further down.

        The files of `folder` itself are counted under its own name. A million keys take the node about two seconds.
        `at`: as for `page_keys`. Refused: the node is too old.
        """
        name = f"{folder.rstrip('/')}/" if folder.strip("/") else ""
        found: dict[str, FolderTotal] = {}
        after, stale = "", False
        while True:
            request = messages.SumFolders(name, after, wall_ms(at))
            part = await self._call(request, messages.FoldersSummed, protocol=PAST)
            for one in part.totals:
                before = found.get(one.folder)
                files, size = (before.files, before.bytes) if before else (0, 0)
                found[one.folder] = messages.FolderTotal(one.folder, files + one.files, size + one.bytes)
            after, stale = part.after, stale or part.stale
            if not after:
                return messages.FoldersSummed([*found.values()], "", stale)

    async def stat(self, key: str, version: int = 0, chunk_list: bool = False, holders: bool = True) -> KeyDetail:
        """All details of a key, with the current holders of its chunks. KeyNotFound, VersionNotFound.

        Without `holders`, only `entry` is filled, and no other node is asked.
        """
        request = StatKey(key, version, chunk_list, holders)
        return await self._call(request, KeyDetail)

    async def page_found(
        self, text: str, after: str = "", limit: int = 1000, folders: bool = False, *, at: datetime | None = None
    ) -> KeyPage:
        """Up to `limit` current keys that contain `text` and follow `after`. Case is ignored for ASCII letters.

        `folders`, `at`: as in `page_keys`.
        """
        request = FindKeys(text, after, limit, wall_ms(at))
        page = await self._call(request, KeyPage, protocol=PAST if at else 1)
        return page if folders else _files_only(page)

    async def remove(self, keys: str | Iterable[str], prefix: bool = False, purge: bool = False) -> KeysRemoved:
        """Remove one key or several. Their history stays, so `restore` can undo it.

        With `prefix`, each key means a folder with everything in it. With `purge`, the history is deleted, too, also of
        keys that were removed before. This cannot be undone.
        """
        gathered = None if prefix or purge else self._gathered
        if gathered is not None and isinstance(keys, str) and len(spellings(check_key(keys))) == 1:
            there = await gathered.removals.ask(keys)
            return KeysRemoved([keys] if there else [], [] if there else [keys])
        return await self._call(RemoveKeys(several(keys, str), prefix, purge), KeysRemoved)

    async def _remove(self, keys: Sequence[str]) -> Sequence[bool]:
        """Whether each of them was there."""
        missing = set((await self._call(RemoveKeys(list(keys)), KeysRemoved)).missing)
        return [key not in missing for key in keys]

    async def copy(self, source: str, target: str, version: int = 0, *, expects: int = -1) -> FileStored:
        """Create a version of `target` with the content of `source`. No chunk is sent. `expects`: as for `store_path`,
        of `target`.
        """
        return await self._copy(CopyKey(source, check_key(target), False, version, upload.new_store_id(), expects))

    async def move(self, source: str, target: str, version: int = 0, *, expects: int = -1) -> FileStored:
        """As `copy`, and remove `source` in the same step. Refused: `version` is no longer the current one."""
        return await self._copy(CopyKey(source, check_key(target), True, version, upload.new_store_id(), expects))

    async def _copy(self, request: CopyKey) -> FileStored:
        check_texts(request)
        return await upload.derive(await self._open_link(), request, self)


def _check_version(link: Link, protocol: int) -> None:
    if link.hello.protocol_max < protocol:
        raise Refused("version", "this node runs an older dfs, which cannot do this: upgrade it and start it again")


def _stored(file: SmallFile, outcome: SmallFileOutcome, copies: int) -> FileStored:
    size, in_log = len(file.content), not outcome.chunks
    return FileStored(
        key=file.key,
        version=outcome.version,
        size=size,
        hash=outcome.hash,
        chunks=outcome.chunks,
        new_chunks=outcome.new_chunks,
        sent_bytes=size if in_log else outcome.sent_bytes,
        copies=copies if in_log else outcome.copies,
    )


async def _one_block(data: bytes) -> AsyncIterator[bytes]:
    if data:
        yield data


Page = TypeVar("Page", KeyPage, LevelPage)


def _files_only(page: Page) -> Page:
    return msgspec.structs.replace(page, entries=[entry for entry in page.entries if not is_folder_key(entry.key)])
