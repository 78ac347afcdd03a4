"""Messages about disk space: free space, reservations, reclaiming space, and the number of copies per folder."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.message_base import CLIENTS, FULL, NODES, ClientRequest, Done, Message
from dfs_core.model.space.space_account import SpaceAccount


class HeldHere(msgspec.Struct, frozen=True):
    """The deleted chunks that a vault still keeps under its deletion hold.

    They use space, but are not included in the node's count `chunks`.
    """

    hold_s: float = -1.0  # how long each chunk is held; -1 if this node deletes immediately
    chunks: int = 0
    bytes: int = 0


class Room(msgspec.Struct, frozen=True):
    """The free space and capacity of the whole cluster.

    A shared disk is counted once, and space that other programs use is not counted.
    """

    free_bytes: int = -1  # bytes of files that can still be stored with all their copies; -1 if unknown
    offered_bytes: int = 0  # used plus free space of all nodes, for all copies
    full: list[str] = []  # hex ids of the nodes that will fill up first; empty if all fill up together
    left_bytes: int = 0  # space that the other nodes will then have left, but that cannot be used
    beyond_vaults_bytes: int = 0  # bytes of files that fit after `free_bytes`, but without a copy on a vault


class DataSize(msgspec.Struct, frozen=True):
    """The size of all retained versions, before and after compression and deduplication. All are -1 if unknown."""

    logical_bytes: int = -1  # the sum of their file sizes
    physical_bytes: int = -1  # one copy of their distinct chunks, and the small files that are in the catalog
    saved_bytes: int = -1  # the difference, or 0 if padding makes the physical size the larger one


class MeasuredFolder(msgspec.Struct, frozen=True):
    """The totals of a folder with all its subfolders. `level` is 0 for the folder that was asked for."""

    level: int
    name: str  # within its parent, with a slash at the end
    files: int
    bytes: int
    physical_bytes: int


class FoldersMeasured(Message, frozen=True, tag="folders_measured"):
    """The response to MeasureFolders: physical sizes by folder. Of very many subfolders, the smallest are left out.

    If the node has measured several levels, `tree` has them instead, each folder before its subfolders.
    """

    sizes: dict[str, int]
    tree: list[MeasuredFolder] = []


class MeasureFolders(ClientRequest, frozen=True, tag="measure_folders"):
    """A request for the physical size of `folder` and of each folder directly in it. Fields are as in `SumFolders`.

    With a `depth` above 1, the node measures that many levels, unless the folder is too large for one response.
    """

    folder: str = ""
    at_ms: int = 0
    depth: int = 1
    reply = FoldersMeasured
    right = "read"


class Reservation(msgspec.Struct, frozen=True):
    """The space that an upload in progress has reserved and not yet used."""

    key: str
    bytes: int  # for one copy
    node: str  # hex id of the node through which it is uploaded


class LeftOver(msgspec.Struct, frozen=True):
    """How many bytes the failed uploads of the reporting node have left on the node with the id `node`."""

    node: bytes
    size: int


class RoomPromised(Message, frozen=True, tag="room_promised"):
    """The response to PromiseRoom: space is reserved for `size` bytes of a file."""

    size: int


class PromiseRoom(Message, frozen=True, tag="promise_room"):
    """A request that the leader reserve space for `size` bytes of a file. It may grant as few as `least` bytes.

    `copies` is the upload's write quorum. `wanted` is its target number of copies, or 0 for the cluster's setting.
    `key` is set if the upload has a reservation already, so that a refusal does not blame that.
    """

    size: int
    least: int
    copies: int
    wanted: int = 0
    key: str = ""
    reply = RoomPromised
    senders = FULL


class ReliedTold(Message, frozen=True, tag="relied_told"):
    """The response to AskRelied: one byte per chunk, in order, which is 1 if the node allows the deletion."""

    free: bytes


class AskRelied(Message, frozen=True, tag="ask_relied"):
    """A query whether the receiver agrees to the deletion of these chunks. It objects if one of its uploads needs them.

    `addresses` are 32 bytes each. If `copies` is set (as in ConfirmChunks), only surplus copies are to be deleted, and
    the receiver checks that no chunk needs more than that number of copies.
    """

    addresses: bytes
    copies: bytes = b""
    reply = ReliedTold
    senders = NODES


class MakeRoom(Message, frozen=True, tag="make_room"):
    """A request to delete the chunks of failed uploads now, because their space is needed."""

    reply = Done
    senders = FULL


class CompactPacks(Message, frozen=True, tag="compact_packs"):
    """A request to carry out the deletions up to the log index `as_of`, and to free the space of all deleted chunks.

    The receiver sends a fresh report, and responds when it is done or after a few seconds. It then continues.
    """

    as_of: int
    reply = Done
    senders = FULL


class ErasureKnown(Message, frozen=True, tag="erasure_known"):
    """The response to ErasePurged."""

    is_pending: bool  # the node's files still have traces of purged files
    delay: str = ""  # what a requested erasure waits for
    kept: list[str] = msgspec.field(
        default_factory=list
    )  # old databases in its data directory, which only users delete
    is_advancing: bool = False  # the requested erasure has made progress during this request


class ErasePurged(Message, frozen=True, tag="erase_purged"):
    """A query whether the receiver has purged files to erase. With `now`, it is a request to erase them.

    The receiver then responds when it is done or after a few seconds. It then continues.
    """

    now: bool = False
    is_repeated: bool = False  # only wait for the erasure that was requested, and add no later purges to it
    reply = ErasureKnown
    senders = FULL


class RunningUploads(Message, frozen=True, tag="running_uploads"):
    """The response to ListRunningUploads: the version ids of the uploads."""

    uploads: list[bytes]


class ListRunningUploads(Message, frozen=True, tag="list_running_uploads"):
    """A request for the receiver's uploads and copies in progress that have recorded manifest pages in the log."""

    reply = RunningUploads
    senders = FULL


class Freeable(msgspec.Struct, frozen=True):
    """One category of data that can be deleted to free space. `bytes` is the space gained, for one copy of each chunk.

    `kind` is `deleted` (orphans, and dead bytes in packs), `unfinished` (multipart uploads), `copies`
    (surplus copies), `removed` (files that can still be restored) or `versions` (old versions).
    """

    kind: str
    count: int
    bytes: int
    disk_bytes: int = -1  # the space gained on all nodes, except vaults with a deletion hold
    expiry: str = ""  # when such data is deleted automatically, such as "within 1 d"
    unerased: bool = False  # freeing it also erases what purged files have left in the nodes' databases


class FreeableFolder(msgspec.Struct, frozen=True):
    """The bytes that freeing only `folder`, with its subfolders, gains for one copy. `sizes` has them by kind."""

    folder: str
    sizes: dict[str, int]


class HeldOn(msgspec.Struct, frozen=True):
    """How many bytes of deleted chunks the vault `node` still keeps under its deletion hold.

    They can only be freed from the vault's own machine.
    """

    node: str
    bytes: int


class FreeableFound(Message, frozen=True, tag="freeable_found"):
    """A report on the data that could be deleted to free space, and on how each node uses its space."""

    kinds: list[Freeable]
    held: list[HeldOn]
    accounts: list[SpaceAccount] = msgspec.field(default_factory=list)
    stale: bool = False
    as_of: int = -1  # the newest version number when the count began
    paused: str = ""  # why garbage collection is paused, so that nothing can be freed
    unerased: list[str] = msgspec.field(default_factory=list)  # after freeing: where purged files are left, and why
    folder: str = ""  # if set, `kinds` and `folders` cover only this folder
    folders: list[FreeableFolder] = msgspec.field(default_factory=list)  # the largest first
    moved_in: int = 0  # files in `folder` that keep the versions from their time in another folder


class WorkProgressed(Message, frozen=True, tag="work_progressed"):
    """A progress message during MeasureSpace or FreeSpace. `text` says how far the work has come."""

    text: str


class MeasureSpace(Message, frozen=True, tag="measure_space"):
    """A request for the space account of each node, and for the data that could be deleted.

    A full node forwards it to the leader if it can, and then sets `forwarded`. `folder` is as in FreeSpace.
    """

    forwarded: bool = False
    folder: str = ""
    reply = FreeableFound
    senders = CLIENTS | FULL
    right = "read"


class NodeSpaceKnown(Message, frozen=True, tag="node_space_known"):
    """The response to AskNodeSpace. In `account`, all stored chunks are `unlisted`."""

    account: SpaceAccount
    holds_deleted: bool  # it has a deletion hold, so deleting its chunks frees no space yet
    releasable: int = 0  # the bytes of its unused database pages that it can free without a restart


class AskNodeSpace(Message, frozen=True, tag="ask_node_space"):
    """A request that the receiver measure its data directory."""

    reply = NodeSpaceKnown
    senders = FULL


class PinnedKnown(Message, frozen=True, tag="pinned_known"):
    """The response to AskPinned: one byte per chunk, in order, which is 1 if an upload has pinned the chunk."""

    pinned: bytes


class AskPinned(Message, frozen=True, tag="ask_pinned"):
    """A query which of these chunks the receiver's uploads are using. `addresses` are 32 bytes each.

    Unlike AskRelied, it does not announce a deletion, so it delays no upload.
    """

    addresses: bytes
    reply = PinnedKnown
    senders = FULL


class FreeSpace(Message, frozen=True, tag="free_space"):
    """A request to delete these kinds of `Freeable` data now. With no kinds, it only reports what could be freed.

    Full nodes forward it to the leader. It spares each file that has changed since the version number `as_of`, unless
    that is -1. Without `report`, the response is empty. With `folder`, it covers only the removed files and old
    versions in that folder.
    """

    kinds: list[str] = msgspec.field(default_factory=list)
    as_of: int = -1
    report: bool = True
    folder: str = ""
    reply = FreeableFound
    senders = CLIENTS | FULL


class FolderCopies(msgspec.Struct, frozen=True):
    """A folder's target number of copies, and the files that it applies to.

    Files in subfolders that have a different number are not counted.
    """

    path: str  # a folder or a single file; empty for all files outside folders with their own number
    copies: int
    chosen: bool  # it has its own number; otherwise it inherits from its parent folder or the setting `copies`
    files: int
    bytes: int  # size of the current versions
    disk_bytes: int  # the target: disk space that they use with `copies` copies, as far as there are enough nodes
    actual_bytes: int = -1  # disk space that they use now, estimated from a sample; -1 if it was not measured
    surplus_bytes: int = 0  # the part of it that is waiting for deletion
    shared_bytes: int = 0  # the part of it that stays, because files with more copies have the same content
    blocked_bytes: int = 0  # missing copies that belong on nodes without space
    chunk_bytes: int = -1  # one copy of their distinct chunks; -1 if it was not measured
    possible_copies: int = 0  # `copies`, as far as there are enough nodes; 0 if it was not measured


class CopiesListed(Message, frozen=True, tag="copies_listed"):
    """The number of copies of each requested folder.

    `counting` is true while the cluster is still working out which chunks need more or fewer copies after a change.
    """

    folders: list[FolderCopies]
    counting: bool = False
    stale: bool = False
    surplus_wait: str = ""  # as in `HealthReport`
    uncounted: list[str] = msgspec.field(default_factory=list)  # names of the nodes that `actual_bytes` leaves out
    space_wait: list[str] = msgspec.field(default_factory=list)  # the nodes that `blocked_bytes` wait for, with advice


class ListCopies(ClientRequest, frozen=True, tag="list_copies"):
    """A request for the number of copies of the folder `path`.

    If `path` is empty, the response lists every folder with its own number, and all other files as one entry. If
    `sizes` is false, files are not counted, which is faster.
    """

    path: str = ""
    sizes: bool = True
    reply = CopiesListed
    right = "read"


class ChooseCopies(ClientRequest, frozen=True, tag="choose_copies"):
    """A request to set the number of copies of a folder or a single file. 0 makes it inherit from its parent folder."""

    path: str
    copies: int
    dry_run: bool = False  # only refuse it if it would be refused
    reply = Done


class AnswerForClient(Message, frozen=True, tag="answer_for_client"):
    """A client's request, in MessagePack, from a node that cannot follow the log because its disk is full.

    The response is that to `request`. `server/forwarding.py` lists the kinds of requests.
    """

    request: bytes
    operator: bytes = b""  # the id of the client, unless it is a program on the sending node
    senders = FULL
