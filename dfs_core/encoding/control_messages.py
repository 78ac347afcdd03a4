"""Requests of clients to a node, and events for watchers.

Clients connect through the Unix socket (role `local`, same user) or over TLS as operators. Times are `wall_ms`
(milliseconds since 1970, for display) or elapsed seconds.

Every command line verb imports this module. What short commands do not need is in `upkeep_messages`.
"""

from __future__ import annotations

from typing import Any

import msgspec

from dfs_core.encoding.message import CLIENTS, LOCAL, RECOVERY, ClientRequest, Done, Message
from dfs_core.encoding.space_messages import HeldHere, Room
from dfs_core.model.version import VersionsLost

# -- keys and files


class KeyEntry(msgspec.Struct, frozen=True):
    """A version as listings show it. `hash`: BLAKE3 of the file in hex, only where it is requested."""

    key: str
    version: int
    size: int
    mtime_ns: int
    mode: int
    stored_ms: int
    chunks: int
    removed: bool = False
    hash: str = ""
    stored_by: str = ""  # node id in hex
    copies: int = 0  # of its least replicated chunk; -1: unknown
    attributes: dict[str, str] = {}  # only where `hash` is
    log_ms: int = -1  # log time at which it was stored; -1: unknown


class FileStored(Message, frozen=True, tag="file_stored"):
    """The version is committed and applied on this node. `sent_bytes`: encrypted, in chunks or in the log."""

    key: str
    version: int
    size: int
    hash: str
    chunks: int
    new_chunks: int
    sent_bytes: int
    copies: int  # durable copies of its least replicated chunk


class StoreFile(ClientRequest, frozen=True, tag="store_file"):
    """Store the bytes on the request's stream under `key`. The end of the stream says that the file is complete.

    `id`: 16 random bytes from the client, used for the version and the command, so that `SettleStore` can ask for
    the outcome. `size`: -1 for a stream of unknown length. `min_copies`: 0 for the cluster's default. A reset
    stream stores nothing.

    `lent`: the token of a lent file (`transport/fd_passing.py`), of which the node reads the first `size` bytes itself
    and reports progress with `FileMoved`. The stream is empty; its end says that the file did not change meanwhile.
    """

    key: str
    id: bytes
    size: int
    mtime_ns: int
    mode: int
    min_copies: int = 0
    lent: bytes = b""
    reply = FileStored
    right = "store"


class StoreFileWith(StoreFile, frozen=True, tag="store_file_with"):
    """As `StoreFile`, under a condition or with attributes. A separate message, because older nodes ignore new fields.

    `expects`: the version that must be current when the log decides; 0: none; -1: any.
    """

    expects: int = -1
    attributes: dict[str, str] = msgspec.field(default_factory=dict)


class DescribeStore(ClientRequest, frozen=True, tag="describe_store"):
    """Other attributes for the store under way with this id: some are known only at the end of the stream.

    It is sent before the last block, and only for a `StoreFileWith`.
    """

    id: bytes
    attributes: dict[str, str]
    reply = Done
    right = "store"


class FileMoved(Message, frozen=True, tag="file_moved"):
    """An interim message: `done` bytes of a lent file were read or written. `hash`: of the whole file, at the end."""

    done: int
    hash: str = ""


class SmallFile(msgspec.Struct, frozen=True):
    """A file with its content. `id` as in `StoreFile`, `expects` as in `StoreFileWith`.

    Early nodes of 0.2.0 ignore `expects`: the version that is replaced is then only in the history. `attributes` exist
    since version 6 of the protocol.
    """

    key: str
    id: bytes
    mtime_ns: int
    mode: int
    content: bytes
    expects: int = -1
    attributes: dict[str, str] = {}


class SmallFileOutcome(msgspec.Struct, frozen=True):
    """The version of a stored file, or an error with its `code` (`errors.from_wire`).

    If it has `chunks`, the fields behind them mean the same as in `FileStored`.
    """

    version: int = 0
    hash: str = ""
    code: str = ""
    text: str = ""
    facts: dict[str, Any] = {}
    chunks: int = 0
    new_chunks: int = 0
    sent_bytes: int = 0
    copies: int = 0


class FilesStored(Message, frozen=True, tag="files_stored"):
    """The results in the order of the request. `copies`: durable copies of each stored file."""

    outcomes: list[SmallFileOutcome]
    copies: int


class StoreFiles(ClientRequest, frozen=True, tag="store_files"):
    """Store many files, each completely or not at all, as a version of its own.

    Without `sizes`, each has at most INLINE_BYTES_MAX bytes. With `sizes`, their contents have these sizes and follow
    one after the other on the request's stream, at most GROUP_BYTES_MAX in all. After a lost link, the same request
    stores nothing twice and gets the same answer.
    """

    files: list[SmallFile]
    sizes: list[int] = msgspec.field(default_factory=list)
    reply = FilesStored
    right = "store"


class StoreSettled(Message, frozen=True, tag="store_settled"):
    """`stored` false: the file was not stored and never will be."""

    stored: bool
    version: int = 0


class SettleStore(ClientRequest, frozen=True, tag="settle_store"):
    """What became of the store with this id? The answer is final."""

    id: bytes
    reply = StoreSettled
    right = "store"


class FileFollows(Message, frozen=True, tag="file_follows"):
    """Bytes `start` to `start + length` follow on the stream. `stale`: no leader confirmed the catalog.

    `waits`: the node first reads from the client's stream where the bytes go. If that stream is empty, they follow
    here. Otherwise it contains the token of a lent file and, in 8 bytes, the position from which the node writes.

    `content`: all these bytes, if they are few and the request allows it; then nothing follows.
    """

    entry: KeyEntry
    start: int
    length: int
    stale: bool
    waits: bool = False
    content: bytes = b""


class RetrieveFile(ClientRequest, frozen=True, tag="retrieve_file"):
    """Send a file, named by `key` (with `version`, 0: current) or by `hash` (64 hex digits of its BLAKE3).

    `start`, `end`: a byte range, end exclusive, -1: to the end. `lends`: for a large file, the client can lend a
    file that the node writes to (`FileFollows.waits`). `at_once`: the answer may contain a short content.
    """

    key: str = ""
    hash: str = ""
    version: int = 0
    start: int = 0
    end: int = -1
    lends: bool = False
    at_once: bool = False
    reply = FileFollows
    right = "read"


class FileVersion(msgspec.Struct, frozen=True):
    """One version of a key."""

    key: str
    version: int


class SmallContent(msgspec.Struct, frozen=True):
    """The content and hash of a file. Not `known`: request it with RetrieveFile; it is gone, damaged or too large."""

    content: bytes = b""
    hash: str = ""
    known: bool = False


class ComposeFile(ClientRequest, frozen=True, tag="compose_file"):
    """Make a version of `key` out of the contents of `parts`, one behind the other; no chunk is sent.

    `id`, `expects` and `attributes` as in `StoreFileWith`. `hash`: the BLAKE3 of the complete content, if the client
    knows it; otherwise the node reads all parts before it answers. The node trusts it, and so do those who retrieve the
    file completely: with a wrong hash they get an error.
    """

    key: str
    id: bytes
    parts: list[FileVersion]
    mtime_ns: int
    mode: int = 0
    expects: int = -1
    attributes: dict[str, str] = msgspec.field(default_factory=dict)
    hash: bytes = b""
    reply = FileStored
    right = "store"


class FilesRetrieved(Message, frozen=True, tag="files_retrieved"):
    """The contents, in the order of the request. With `sizes`, they follow on the request's stream."""

    contents: list[SmallContent]
    sizes: list[int] = msgspec.field(default_factory=list)


class RetrieveFiles(ClientRequest, frozen=True, tag="retrieve_files"):
    """Send many files, named by listed versions.

    `size_max`: the number of bytes in all, at most GROUP_BYTES_MAX, that the client takes on the request's stream. 0:
    the reply contains the files of at most INLINE_BYTES_MAX.
    """

    files: list[FileVersion]
    size_max: int = 0
    reply = FilesRetrieved
    right = "read"


class KeyPage(Message, frozen=True, tag="key_page"):
    """`entries` sorted by key (UTF-8 bytes). `after`: where the next page begins; empty on the last page.

    `names`: the keys, separated by NUL, if only they were requested.
    """

    entries: list[KeyEntry]
    after: str
    stale: bool
    names: str = ""


class ListKeys(ClientRequest, frozen=True, tag="list_keys"):
    """Current keys that begin with `prefix`, behind `after`, at most `limit`. With `copies`, also count copies.

    With `removed`: the tombstones of removed keys instead. With `hashes`: also the hashes of their contents. With
    `names`: only the keys, as `names` of the page; older nodes send entries instead. With `at_ms`: as they were at this
    moment, by the clocks of the nodes that stored them. With `patient`: wait for a leader as long as a change would.
    """

    prefix: str = ""
    after: str = ""
    limit: int = 1000
    copies: bool = False
    removed: bool = False
    hashes: bool = False
    names: bool = False
    at_ms: int = 0
    patient: bool = False
    reply = KeyPage
    right = "read"


class LevelPage(Message, frozen=True, tag="level_page"):
    """Keys of one level, and the folders on it with the delimiter at their end, both sorted. See `KeyPage`.

    `above`: what `ListLevel.above` asks for; none: it did not, or the node is too old for this.
    """

    entries: list[KeyEntry]
    folders: list[str]
    after: str
    stale: bool
    above: list[KeyEntry] | None = None


class ListLevel(ClientRequest, frozen=True, tag="list_level"):
    """Keys that begin with `prefix` and have no `delimiter` behind it; of the others, only the part up to the
    delimiter.

    At most `limit` of both together, behind `after`, which may be such a part. The rest is as in `ListKeys`. `above`:
    also the entries of the folders around the last one, if more follow.
    """

    prefix: str = ""
    delimiter: str = "/"
    after: str = ""
    limit: int = 1000
    removed: bool = False
    hashes: bool = False
    at_ms: int = 0
    above: bool = False
    reply = LevelPage
    right = "read"


class FindKeys(ClientRequest, frozen=True, tag="find_keys"):
    """Current keys that contain `text` (ASCII letters in either case), behind `after`, at most `limit`, sorted.

    `at_ms`: as in `ListKeys`.
    """

    text: str
    after: str = ""
    limit: int = 1000
    at_ms: int = 0
    reply = KeyPage
    right = "read"


class ChunkHolders(msgspec.Struct, frozen=True):
    """A chunk of a version: node ids (hex) that hold it now, and on which it is placed."""

    address: str
    length: int
    holders: list[str]
    placed: list[str]


class KeyDetail(Message, frozen=True, tag="key_detail"):
    """`holders`: node id → number of the version's chunks that the node holds now. `chunks`: only if requested."""

    entry: KeyEntry
    holders: dict[str, int]
    placed: dict[str, int]
    chunks: list[ChunkHolders]
    history: list[KeyEntry]
    stale: bool
    parts: list[int] = msgspec.field(default_factory=list)  # the sizes of the parts that it was composed of


class StatKey(ClientRequest, frozen=True, tag="stat_key"):
    """Everything about one key. `chunk_list`: list each chunk with its holders.

    Without `holders`, no other node is asked, and the answer contains only the entry.
    """

    key: str
    version: int = 0
    chunk_list: bool = False
    holders: bool = True
    reply = KeyDetail
    right = "read"


class VersionPage(Message, frozen=True, tag="version_page"):
    """Versions of one key, newest first, with removals. `before`: where the next page begins; 0 on the last one."""

    entries: list[KeyEntry]
    before: int
    stale: bool


class GetHistory(ClientRequest, frozen=True, tag="get_history"):
    """The kept versions of `key`, with `before` only older ones. `hashes`: also their hashes and attributes."""

    key: str
    before: int = 0
    limit: int = 1000
    hashes: bool = False
    reply = VersionPage
    right = "read"


class KeysRemoved(Message, frozen=True, tag="keys_removed"):
    """The keys that were removed. `missing`: those that did not exist."""

    removed: list[str]
    missing: list[str]


class RemoveKeys(ClientRequest, frozen=True, tag="remove_keys"):
    """Remove keys. With `prefix`, each one is a folder, and everything below it is removed.

    With `purge`, their history is deleted too, also of keys that were removed before.
    """

    keys: list[str]
    prefix: bool = False
    purge: bool = False
    reply = KeysRemoved
    right = "store"


class CopyKey(ClientRequest, frozen=True, tag="copy_key"):
    """A new version of `target` with the content of `source`. With `move`, `source` is removed in the same step.

    `expects`: as in `StoreFileWith`, for `target`. Nodes before 0.8.0 ignore it.
    """

    source: str
    target: str
    move: bool = False
    version: int = 0
    id: bytes = b""
    expects: int = -1
    reply = FileStored
    right = "store"


# -- the node and its cluster


class Repair(msgspec.Struct, frozen=True):
    """The copies that are being made or moved. All zero if there are none."""

    total: int = 0  # copies that were or are missing, since nothing was missing
    left: int = 0  # still missing
    left_bytes: int = 0
    rate: float = 0.0  # bytes per second over the last seconds
    eta_s: float = -1.0  # -1: unknown


class Drilled(msgspec.Struct, frozen=True):
    """The last test of a restore that the cluster made by itself. `at_ms` 0: there was none. `text`: what was wrong."""

    at_ms: int = 0
    ok: bool = False
    text: str = ""
    files: int = 0
    read: int = 0  # files that were read and compared


class VaultCover(msgspec.Struct, frozen=True):
    """Whether the vaults alone could restore everything, and the explanation in `text` (empty: not known yet)."""

    restorable: bool = False
    until_ms: int = 0  # time of the newest snapshot on vaults, by the leader's clock; 0: none
    newer: int = 0  # files stored or removed since then
    vaults: int = 0
    missing_chunks: int = 0  # on no reachable vault; -1: not counted yet
    text: str = ""
    drilled: Drilled = Drilled()


class PendingFree(msgspec.Struct, frozen=True):
    """Chunks without references that still use space. Each is counted once, whatever its number of copies."""

    chunks: int = 0
    bytes: int = 0
    condemned_chunks: int = 0  # of these, chunks that are being deleted
    condemned_bytes: int = 0
    next_s: float = -1.0  # log time until the next one is deleted; -1: none waits


class Load(msgspec.Struct, frozen=True):
    """How busy a node's machine is, in steps so coarse that an idle machine always reports the same.

    Percentages are -1 if they are unknown: sent by an older node, or not told by the system.
    """

    processor: int = -1  # percent of all cores
    memory: int = -1  # percent that programs use
    disk: int = -1  # percent of the time in which the disk with the data folder was busy
    read_bytes_s: int = 0  # by that disk
    written_bytes_s: int = 0
    received_bytes_s: int = 0  # by the machine's network
    sent_bytes_s: int = 0
    own_processor: int = 0  # the node's own part of `processor`
    own_memory_bytes: int = 0


class PeerStatus(msgspec.Struct, frozen=True):
    """A member as the answering node sees it. Ids are in hex."""

    node: str
    role: str
    zone: str
    member_state: str  # joined | draining | out | removed
    liveness: str  # self | up | suspect | down | unknown
    addresses: list[str]
    voter: bool
    leader: bool
    seen_s: float  # since the last message; -1: never heard
    rtt_ms: float  # -1: unknown
    chunks: int  # -1, as `bytes` and `free`: the answering node has not heard from it since its own start
    bytes: int
    capacity: int
    free: int
    applied: int
    version: str  # empty: not heard, too
    up_s: float
    sent_bytes: int = 0  # on the current link
    received_bytes: int = 0
    error: str = ""  # why there is no link
    unheard_by: list[str] = []  # reachable nodes that do not hear this one
    banned_s: float = 0.0  # for how long the answering node still refuses it on request; 0: not banned
    name: str = ""  # unique in the cluster; the beginning of the id if it has none; empty: sent by an older node
    gateways: list[str] = []  # addresses of the gateways that run beside it
    invited_by: str = ""  # the node or operator who asked for its invitation; empty: unknown
    via: str = ""  # the node that relays the link, since neither side can dial the other one; empty: it is direct
    load: Load = Load()


class Transfer(msgspec.Struct, frozen=True):
    """A store or retrieve on the answering node, running or just ended."""

    id: str
    direction: str  # store | retrieve | repair
    key: str
    state: str  # active | done | failed | cancelled
    bytes_done: int  # of a store: bytes with enough durable copies
    bytes_total: int  # -1: unknown (a stream)
    rate: float  # bytes per second over the last seconds
    elapsed_s: float
    copies: dict[str, int] = {}  # node id → confirmed chunks
    error: str = ""
    bytes_copied: int = 0  # of a store: bytes with all wanted copies


class WatchedFolder(msgspec.Struct, frozen=True):
    """A folder that `dfs-core sync --watch` keeps synchronised with the key folder `key`."""

    path: str = ""
    key: str = ""
    direction: str = "up"  # up | down | both
    since_ms: int = 0  # when it began, by the clock of its machine
    changed: str = ""  # the key of the last change
    changed_ms: int = 0
    problem: str = ""  # why something is not synchronised now
    waits_on: str = ""  # the name of its machine, if the folder waits there for an answer of the user


class NodeStatus(Message, frozen=True, tag="node_status"):
    """The answering node, and the cluster as it sees it."""

    node: str
    cluster: str
    name: str
    version: str
    state: str  # starting | ready | stopping
    role: str
    listen: str
    advertise: list[str]
    control: str
    data_dir: str
    pid: int
    up_s: float
    health: str  # HEALTHY | DEGRADED | AT RISK | LOST
    reasons: list[str]
    copies: int  # of each chunk, as far as there are enough nodes
    durable_copies: int
    leader: str
    term: int
    commit_index: int
    applied_index: int
    voters: list[str]
    keys: int
    versions: int
    logical_bytes: int
    chunks: int
    bytes: int
    capacity: int
    free: int
    durability: str
    recovery_confirmed: bool
    peers: list[PeerStatus]
    transfers: list[Transfer]
    stored_bytes: int = 0
    served_bytes: int = 0
    resync_length: int = 0
    damaged: int = 0
    secret_epoch: int = 0
    copies_found: list[int] = msgspec.field(default_factory=list)  # position: number of copies; value: number of chunks
    under_chunks: int = 0  # with fewer copies than wanted
    under_bytes: int = 0
    absent_chunks: int = 0  # no reachable copy, but an absent node may have one
    lost_chunks: int = 0  # without a copy anywhere
    repair: Repair = Repair()
    pending_free: PendingFree = PendingFree()
    health_age_s: float = -1.0  # since the leader's last report; -1: none was received
    gaps: list[str] = msgspec.field(default_factory=list)  # reachable nodes that do not hear each other, in words
    alarms: list[str] = msgspec.field(default_factory=list)  # problems of this node itself, in words
    repair_bytes_s: int = -1  # limit of each node for repair; 0: none; -1: sent by an older node
    wanted_copies: int = 0  # the setting `copies`; 0: sent by an older node
    vaults: VaultCover = VaultCover()  # whether they could restore everything
    folders: list[WatchedFolder] = msgspec.field(default_factory=list)  # that clients of this node keep synchronised
    held: HeldHere = HeldHere()
    versions_lost: list[VersionsLost] = msgspec.field(default_factory=list)  # in order
    room: Room = Room()


class GetStatus(ClientRequest, frozen=True, tag="get_status"):
    reply = NodeStatus
    right = "read"


class OperatorStatus(msgspec.Struct, frozen=True):
    """An operator. `seen_s`: since its last request; -1: none. `invited_by`: a node or operator; empty: unknown."""

    node: str
    name: str
    can: str
    invited_by: str
    seen_s: float


class PeersListed(Message, frozen=True, tag="peers_listed"):
    peers: list[PeerStatus]
    operators: list[OperatorStatus] = msgspec.field(default_factory=list)


class ListPeers(ClientRequest, frozen=True, tag="list_peers"):
    reply = PeersListed
    right = "read"


class CancelTransfer(ClientRequest, frozen=True, tag="cancel_transfer"):
    id: str
    reply = Done


# -- members, settings, collecting


class Invited(Message, frozen=True, tag="invited"):
    """An invitation. Whoever has its `line` can join until it is used or expires."""

    line: str
    role: str
    expires_s: float


class Invite(Message, frozen=True, tag="invite"):
    role: str = "full"
    expires_s: float = 3600.0
    addresses: bool = True  # False: a shorter line, for a joiner on the same local network
    can: str = ""  # the right of an operator: read, store or manage; empty: manage
    reply = Invited
    senders = CLIENTS | RECOVERY


class RemoveMember(ClientRequest, frozen=True, tag="remove_member"):
    """Remove a member permanently. Refused without `force` if files would lose their last copies."""

    node: str
    force: bool = False
    reply = Done


class ConfirmRecovery(Message, frozen=True, tag="confirm_recovery"):
    """The recovery sheet is in a safe place: `status` stops reminding of it."""

    reply = Done
    senders = LOCAL


class SettingEntry(msgspec.Struct, frozen=True):
    """A cluster setting: its value, default, bounds (both allowed) and meaning."""

    name: str
    value: int
    default: int
    least: int
    most: int
    means: str


class SettingsListed(Message, frozen=True, tag="settings_listed"):
    """All settings. `stale`: no leader confirmed them."""

    settings: list[SettingEntry]
    stale: bool


class GetSettings(ClientRequest, frozen=True, tag="get_settings"):
    """Request the cluster's settings."""

    reply = SettingsListed
    right = "read"


class ChangeSetting(ClientRequest, frozen=True, tag="change_setting"):
    """Change one setting of the whole cluster. Refused for an unknown name or a value out of bounds."""

    name: str
    value: int
    reply = Done


class CollectReported(Message, frozen=True, tag="collect_reported"):
    """What was condemned, or would be (`dry_run`), and what waits after that. `off`: why nothing may be deleted now."""

    chunks: int
    bytes: int
    pending: PendingFree
    off: str = ""


class CollectNow(ClientRequest, frozen=True, tag="collect_now"):
    """Delete chunks whose grace time has passed; with `dry_run`, only count them."""

    dry_run: bool = False
    reply = CollectReported


# -- watching


class WatchStarted(Message, frozen=True, tag="watch_started"):
    """Events follow as interim messages until the client cancels the request."""


class Watch(ClientRequest, frozen=True, tag="watch"):
    """Request events. `interval_s`: longest time between two StatusReported (0.1 to 60).

    `quiet_s`: leave out an unchanged StatusReported until this time has passed; 0: leave out none.
    `gateway`: the client is a gateway at this address. PeerStatus lists it while it watches, and it gets no events.
    `folder`: the client synchronises this folder. NodeStatus lists it in the same way.
    `since`: first a KeyChanged for each version with a greater number that is still stored; 0: only new ones.
    `recorded`: first the EventRecorded that the node has kept since it started.
    """

    interval_s: float = 1.0
    quiet_s: float = 0.0
    gateway: str = ""
    folder: WatchedFolder = WatchedFolder()
    since: int = 0
    recorded: bool = False
    reply = WatchStarted
    right = "read"


class StatusReported(Message, frozen=True, tag="status_reported"):
    """The state of the node, at first and after each change."""

    status: NodeStatus


class TransferReported(Message, frozen=True, tag="transfer_reported"):
    """A transfer has begun, moved on or ended."""

    transfer: Transfer


class KeyChanged(Message, frozen=True, tag="key_changed"):
    """A key has a new current version, or was removed (`entry.removed`)."""

    entry: KeyEntry


class PeerConnected(Message, frozen=True, tag="peer_connected"):
    """A link to `node` was opened."""

    node: str
    address: str


class PeerLost(Message, frozen=True, tag="peer_lost"):
    """The link to `node` has ended."""

    node: str
    reason: str


class ChunkDamaged(Message, frozen=True, tag="chunk_damaged"):
    """A damaged copy was found on `node`. It was set aside and is being replaced."""

    node: str
    address: str
    text: str


class EventRecorded(Message, frozen=True, tag="event_recorded"):
    """A line for the event log. `level`: info, warning or error."""

    wall_ms: int
    level: str
    text: str


class EventsDropped(Message, frozen=True, tag="events_dropped"):
    """This watcher was too slow and missed `count` events. The next StatusReported is complete again."""

    count: int
