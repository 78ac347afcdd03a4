"""Messages between nodes.

Raft's messages are defined with its state machine (`model/raft_types.py`), those about the cluster's health in
`upkeep_messages`, because clients read the same reports. Cluster secrets are only sent between full nodes on the member
list, in `HoldSecret` and `SecretTold`; their reprs hide them.
"""

from __future__ import annotations

import struct

import msgspec

from dfs_core.encoding.control_messages import Load
from dfs_core.encoding.message import FULL, JOINER, NODES, OPERATOR, RECOVERY, Done, Message

RawId = bytes  # for classes with a field called `bytes`
BUCKET_SUM = struct.Struct(">H16sI")  # bucket, digest of its addresses, their number
CHUNK_HELD = struct.Struct(">32sI")  # address, bytes
MISSING, GOOD, BAD = 0, 1, 2  # values in ChunksConfirmed
TELLS_TERM = 10  # the first version of the protocol with AskTerm and the term in ReadIndex


# -- chunks


class Stored(Message, frozen=True, tag="stored"):
    """The holder has the chunk. `had`: it was there before. Not `durable`: not synced yet, as requested by `later`."""

    had: bool
    durable: bool = True


class StoreChunk(Message, frozen=True, tag="store_chunk"):
    """Store an encrypted chunk of `size` bytes, which follow on the request's stream.

    `as_of`: a log index; the holder first carries out all deletions up to it. `later`: nobody waits for this copy,
    so the holder may answer first and sync it within ten seconds. `pass_on`: the receiver sends the chunk to the other
    nodes that should hold it, after its answer. `copies`: how many these are in all; 0: the setting.
    """

    address: bytes
    size: int
    as_of: int = 0
    later: bool = False
    pass_on: bool = False
    copies: int = 0
    reply = Stored
    senders = NODES


class StoreChunks(Message, frozen=True, tag="store_chunks"):
    """Store several encrypted chunks, whose bytes follow one after the other on the request's stream: `size` in all.

    `addresses`: 32 bytes each, concatenated; `sizes`: of each. `as_of`, `pass_on` and `copies` as in StoreChunk. The
    reply comes when all are durable. Failed: some may be stored nevertheless.
    """

    addresses: bytes
    sizes: list[int]
    size: int
    as_of: int = 0
    pass_on: bool = False
    copies: int = 0
    reply = Done
    senders = NODES


class ChunkFollows(Message, frozen=True, tag="chunk_follows"):
    """The chunk's `size` bytes follow on the request's stream."""

    size: int


class FetchChunk(Message, frozen=True, tag="fetch_chunk"):
    """Request a chunk. The reply is ChunkFollows and its bytes, or Failed(chunk_not_found or chunk_corrupt)."""

    address: bytes
    reply = ChunkFollows
    senders = NODES | RECOVERY


class ChunksFollow(Message, frozen=True, tag="chunks_follow"):
    """The chunks follow one after the other on the request's stream: `size` bytes in all, `sizes` of each.

    0: this node does not provide the chunk in this way; `fetch_chunk` does, or tells why not.
    """

    sizes: list[int]
    size: int


class FetchChunks(Message, frozen=True, tag="fetch_chunks"):
    """Request several chunks of at most `size_max` bytes in all. `addresses`: 32 bytes each, concatenated."""

    addresses: bytes
    size_max: int
    reply = ChunksFollow
    senders = NODES


class ChunksHeld(Message, frozen=True, tag="chunks_held"):
    """One byte for each requested address, in order: 1 held, 0 not held."""

    held: bytes


class AskChunks(Message, frozen=True, tag="ask_chunks"):
    """Which of these chunks does the node hold? `addresses`: 32 bytes each, concatenated. `as_of` as in StoreChunk.

    `settle`: first sync those that were stored with `later`.
    """

    addresses: bytes
    as_of: int = 0
    settle: bool = False
    reply = ChunksHeld
    senders = NODES | RECOVERY


class ChunkChecked(Message, frozen=True, tag="chunk_checked"):
    """`held`: the node has a good copy. `damaged`: a damaged copy was found and set aside."""

    held: bool
    damaged: bool


class CheckChunk(Message, frozen=True, tag="check_chunk"):
    """A reader got damaged bytes or none: read the copy again, set it aside if it is damaged, and fetch a good one."""

    address: bytes
    reply = ChunkChecked
    senders = NODES


class ChunksConfirmed(Message, frozen=True, tag="chunks_confirmed"):
    """One byte for each requested address, in order: 0 not held, 1 read completely and good, 2 damaged and set
    aside.
    """

    found: bytes


class ConfirmChunks(Message, frozen=True, tag="confirm_chunks"):
    """Does the node have good copies of these chunks, and must it keep them under the layout of this revision?

    The sender wants to delete its own copies. Each copy is read from disk and hashed. Failed(stale_layout): the
    node has another revision. `as_of` as in StoreChunk. `addresses`: 32 bytes each, at most CONFIRM_CHUNKS_MAX.
    `copies`: as in ReleaseChunks.
    """

    addresses: bytes
    revision: int
    as_of: int = 0
    copies: bytes = b""
    reply = ChunksConfirmed
    senders = NODES


class HurryRepair(Message, frozen=True, tag="hurry_repair"):
    """Start all waiting repairs now; on the leader, also audit everything."""

    reply = Done
    senders = NODES


class LaneOffered(Message, frozen=True, tag="lane_offered"):
    """Open another connection and send `token` first. Everything else on it is encrypted with `secret`.

    Both are valid for one connection and a few seconds.
    """

    token: bytes
    secret: bytes

    def __repr__(self) -> str:
        return "LaneOffered()"


class AskLane(Message, frozen=True, tag="ask_lane"):
    """Request a lane. Failed(not_allowed): there are as many lanes as allowed, or this node offers none."""

    reply = LaneOffered
    senders = NODES


class Relay(Message, frozen=True, tag="relay"):
    """Pass the bytes of the request's stream to `node`, and its bytes back; if `node` is the receiver, take them as a
    new connection. No bytes follow before the reply. Failed(peer_unreachable): there is no link to `node`.
    """

    node: bytes
    reply = Done
    senders = NODES


# -- the log


class Proposed(Message, frozen=True, tag="proposed"):
    """The leader has appended the commands at `index` in `term`. They are not committed yet."""

    term: int
    index: int


class Propose(Message, frozen=True, tag="propose"):
    """Append these encoded commands to the log. Failed(not_leader) names the leader if it is known."""

    commands: list[bytes]
    reply = Proposed
    senders = FULL


class CommitIndex(Message, frozen=True, tag="commit_index"):
    """Everything acknowledged before the request is at or below `index`."""

    index: int


class LogPlace(Message, frozen=True, tag="log_place"):
    """The newest log entry that every full voter has on disk, and who votes there. `index` 0: there is none.

    `leader_index`: the newest committed one that the leader has on disk.
    """

    index: int
    term: int = 0
    voters: list[RawId] = msgspec.field(default_factory=list)
    learners: list[RawId] = msgspec.field(default_factory=list)
    configuration_index: int = 0
    leader_index: int = 0


class AskLogPlace(Message, frozen=True, tag="ask_log_place"):
    """What may a witness forget? Answered by the leader."""

    reply = LogPlace
    senders = NODES


class TermTold(Message, frozen=True, tag="term_told"):
    """The node was in this term after it was asked. 0: it does not vote, or has lost some of what it knew."""

    term: int


class AskTerm(Message, frozen=True, tag="ask_term"):
    """In which term is a voter? A leader asks this for reads: a majority in its term has elected nobody else."""

    reply = TermTold
    senders = FULL


class ReadIndex(Message, frozen=True, tag="read_index"):
    """Up to which index must a node apply the log to see every acknowledged write? The leader first confirms that it
    leads. `term`: as in `TermTold`, of the node that asks.
    """

    term: int = 0
    reply = CommitIndex
    senders = FULL


class SnapshotPage(Message, frozen=True, tag="snapshot_page"):
    """`size` bytes of the snapshot file from `offset` follow on the request's stream.

    `snapshot`: BLAKE3 of the whole file, which has `total` bytes and contains the catalog at log index `index`.
    """

    snapshot: bytes
    index: int
    total: int
    offset: int
    size: int


class FetchSnapshot(Message, frozen=True, tag="fetch_snapshot"):
    """Request a page of a catalog snapshot for log index `index` or later.

    `snapshot` and `offset`: continue there. If that snapshot is gone, the reply is the first page of another one.
    `term`: that of the entry at `index`, which is committed. 0: unknown.
    """

    index: int
    snapshot: bytes = b""
    offset: int = 0
    term: int = 0
    reply = SnapshotPage
    senders = FULL


# -- members


class MemberRecord(msgspec.Struct, frozen=True):
    """A member in messages and in the catalog. `certificate`: DER. `capacity`: bytes.

    `can`: the right of an operator; empty: everything. `invited_by`: the member who asked for its invitation; empty:
    unknown.
    """

    node: bytes
    certificate: bytes
    role: str
    zone: str
    capacity: int
    state: str
    addresses: list[str]
    joined_at: int = 0
    can: str = ""
    invited_by: bytes = b""
    away_ms: int = 0  # for how long it may be away without being missed
    witness: bool = False


class MembersKnown(Message, frozen=True, tag="members_known"):
    """The member list at log index `revision`, the wanted copies, and the voters as the sender knows them."""

    revision: int
    copies: int
    members: list[MemberRecord]
    voters: list[bytes] = msgspec.field(default_factory=list)
    generation: int = 0  # of the log, with its id
    generation_id: bytes = b""
    vault_copies: int = 0  # copies of each chunk that belong on vaults; 0: no rule


class AskMembers(Message, frozen=True, tag="ask_members"):
    """Request the member list if it is newer than `revision`; otherwise the reply has no members."""

    revision: int
    reply = MembersKnown
    right = "read"
    senders = NODES | OPERATOR | RECOVERY


class Admitted(Message, frozen=True, tag="admitted"):
    """The joiner is a member. `secrets`: the encoded cluster secrets for a full node, else empty."""

    cluster: bytes
    role: str
    revision: int
    copies: int
    members: list[MemberRecord]
    secrets: bytes
    generation: int = 0  # of the log, with its id
    generation_id: bytes = b""
    vault_copies: int = 0  # as in MembersKnown


class TakeName(Message, frozen=True, tag="take_name"):
    """Use this name from now on, and tell all others. Only for nodes that have announced a name."""

    name: str
    reply = Done
    senders = FULL


class Redeem(Message, frozen=True, tag="redeem"):
    """Redeem an invitation. This is the only message of a joiner, on a link that is pinned to the inviter's key.

    `proof`: the joiner's signature of the transcript (`crypto/invitation.py`). The same key gets the same answer
    again; other keys are refused. `level`: the newest level that the joiner's program knows (`model/layout.py`).
    `name`: its signed name record, or empty.
    """

    secret: bytes
    certificate: bytes
    proof: bytes
    zone: str
    capacity: int
    addresses: list[str]
    level: int = 0
    name: bytes = b""
    away_ms: int = 0  # as in MemberRecord
    reply = Admitted
    senders = JOINER


class Visited(Message, frozen=True, tag="visited"):
    """The sender's clock, and why it could not open another link to the receiver; empty if it could, at `address`."""

    wall_ms: int
    error: str = ""
    address: str = ""  # always empty before 0.7.0


class AskVisit(Message, frozen=True, tag="ask_visit"):
    """Dial me at the addresses that I have announced. Only for nodes that have announced a name."""

    reply = Visited
    senders = NODES


class ShareAddresses(Message, frozen=True, tag="share_addresses"):
    """Signed address records (`crypto.identity.AddressRecord`) and name records (`crypto.names.NameRecord`). One-way.

    Each is verified by its own signature.
    """

    records: list[bytes]
    names: list[bytes] = msgspec.field(default_factory=list)
    senders = NODES


# -- what a node tells about itself


class Silence(msgspec.Struct, frozen=True):
    """The sender has not heard `node` for `silent_s` seconds, or has lost its link to it."""

    node: RawId
    silent_s: float


class Met(msgspec.Struct, frozen=True):
    """The latest start of a voter that the sender has met."""

    node: RawId
    boot: int
    nonce: bytes


class OperatorSeen(msgspec.Struct, frozen=True):
    """When an operator last asked this node for something, by this node's clock."""

    node: RawId
    wall_s: float


class CatalogDigest(msgspec.Struct, frozen=True):
    """The digest of a catalog's rows after log entry `index`. It is the same on all nodes."""

    index: int
    digest: bytes


class NodeReport(msgspec.Struct, frozen=True):
    """The state of a node, sent by `server/members/heartbeat.py` and shown by `status`, `peers` and the dashboard."""

    node: RawId
    boot: int  # raised at every start
    version: str
    started_s: float  # seconds since this process became ready
    role: str
    state: str  # starting | ready | stopping
    applied: int  # log index
    leader: RawId  # empty: unknown
    term: int
    chunks: int
    bytes: int
    capacity: int
    free: int
    stored_bytes: int = 0  # from stores, since the start
    served_bytes: int = 0  # to readers and peers, since the start
    durable: bool = True
    resync_length: int = 0
    damaged: int = 0  # damaged copies found since the start
    silences: list[Silence] = []  # members that the sender does not see as up
    fence: int = 0  # deletions up to this log index are carried out, durably
    snapshot: int = 0  # number of the newest catalog snapshot to which it has saved a pointer
    secret_epoch: int = 0  # epoch of the recovery authority that it has saved
    repair_bytes_s: int = 0  # cluster settings for vaults, as far as a full node has read the log
    scrub_ms: int = 0
    log_term: int = 0  # the highest durable term in its log; 0: no log
    met: list[Met] = []
    level: int = 0  # the newest that its program knows (`model/layout.py`)
    gateways: list[str] = []  # addresses of the gateways that run beside it
    operators: list[OperatorSeen] = []
    digests: list[CatalogDigest] = []  # of its catalog, at its newest entries and at the last regular one
    past_ms: int = 0  # when the oldest catalog snapshot that this vault still has arrived there; 0: not recorded
    alerts: str = ""  # a sum of its `AlertBook`; empty: it has none
    detours: list[RawId] = []  # members that the sender reaches only through another one
    load: Load = Load()
    disk: str = ""  # the same for all nodes that share free space (`mounts.disk_of`); empty: unknown
    disk_free: int = 0  # space for chunks on this disk, also beyond the capacity
    coming: int = 0  # bytes of files that were promised room and are still to come (`server/api/reservations.py`)
    # Bytes of its failed stores that are deleted when somebody needs the room, one copy; 1: the last are being deleted.
    left_over: int = 0
    held: int = 0  # bytes that this vault holds although it was ordered to delete them
    waiting: list[str] = []  # names of its clients' machines where a synchronised folder waits for an answer


class ReportNode(Message, frozen=True, tag="report_node"):
    """The sender's state. One-way."""

    report: NodeReport
    senders = NODES


class PassEntries(Message, frozen=True, tag="pass_entries"):
    """Log entries that far members pass on to each other, so that a slow line carries them once. One-way.

    `packed` is an AppendEntries in MessagePack, compressed with zlib. The receiver takes it as if `leader` had sent it,
    and then sends it to the first member in `then`, with the others left there. Answers go to the leader.
    """

    leader: bytes
    then: list[bytes]
    packed: bytes
    senders = FULL


# -- inventories


class InventoryKnown(Message, frozen=True, tag="inventory_known"):
    """The buckets that changed after `since`, each a BUCKET_SUM. Once `counted`, buckets that were never sent are
    empty.

    `nonce` is drawn when the node starts; if it differs from the requested one, all buckets are sent. Not
    `counted`: the node is still reading its chunks and sends only the buckets that it has read.
    """

    nonce: bytes
    sequence: int
    counted: bool
    buckets: bytes


class AskInventory(Message, frozen=True, tag="ask_inventory"):
    """Request changes of the inventory. `nonce` and `since`: from the last reply; empty and 0: everything."""

    nonce: bytes = b""
    since: int = 0
    reply = InventoryKnown
    senders = FULL


class BucketListed(Message, frozen=True, tag="bucket_listed"):
    """Chunks in address order, each a CHUNK_HELD. `more`: continue after the last one."""

    chunks: bytes
    more: bool


class AskBucket(Message, frozen=True, tag="ask_bucket"):
    """Request the chunks of this bucket behind `after` (empty: from the beginning)."""

    bucket: int
    after: bytes = b""
    reply = BucketListed
    senders = FULL


class OweChunks(Message, frozen=True, tag="owe_chunks"):
    """The receiver should hold these chunks and does not. `copies`: one byte for each chunk, how many other copies
    exist.

    Valid for the layout of this revision. The reply is sent once they are noted durably. `addresses`: 32 bytes
    each, at most OWE_CHUNKS_MAX.
    """

    addresses: bytes
    copies: bytes
    revision: int = 0
    reply = Done
    senders = FULL


class ReleaseChunks(Message, frozen=True, tag="release_chunks"):
    """The receiver holds these chunks, but under the layout of this revision they belong to other nodes, which have
    them.

    This is a hint: before it deletes a copy, the node asks every placed holder for a confirmation. `as_of`: the
    newest deletion that the sender has applied. Limits as for OweChunks. `copies`: one byte for each chunk, how many it
    needs, or 0 for the setting; empty: no folder has a number of its own.
    """

    addresses: bytes
    revision: int
    as_of: int = 0
    copies: bytes = b""
    reply = Done
    senders = FULL


class VerdictTold(Message, frozen=True, tag="verdict_told"):
    """The chunks that the entry `index` condemned and that are still without references, 32 bytes each.

    Without addresses: there are no deletions up to `index`.
    """

    index: int
    addresses: bytes


class AskVerdicts(Message, frozen=True, tag="ask_verdicts"):
    """Request the next deletions behind log index `since`. Vaults ask every voter."""

    since: int
    reply = VerdictTold
    senders = NODES


# -- secrets and recovery


class HoldSecret(Message, frozen=True, tag="hold_secret"):
    """Save this secret for the next epoch. Sent between full nodes; the reply is sent once it is saved durably."""

    number: int
    secret: bytes
    reply = Done
    senders = FULL

    def __repr__(self) -> str:
        return f"HoldSecret(number={self.number})"


class SecretTold(Message, frozen=True, tag="secret_told"):
    """The requested secret."""

    secret: bytes

    def __repr__(self) -> str:
        return "SecretTold()"


class AskSecret(Message, frozen=True, tag="ask_secret"):
    """Request the secret of an epoch that began while this full node was away. Failed: the other node does not have
    it.
    """

    number: int
    hash: bytes
    reply = SecretTold
    senders = FULL


class ShareRecovery(Message, frozen=True, tag="share_recovery"):
    """What every node keeps in case all full nodes are lost. One-way, from a full node to nodes that lack it.

    `authority`: the certificate of the recovery authority of secret epoch `epoch`. `pointers`: signed, newest last
    (`crypto.recovery.SnapshotPointer`).
    """

    epoch: int
    authority: bytes
    pointers: list[bytes]
    senders = FULL


class RecoveryKept(Message, frozen=True, tag="recovery_kept"):
    """The saved pointers to snapshots, newest last. `arrivals`: this vault has a hold, and answers AskArrivals."""

    pointers: list[bytes]
    arrivals: bool = False


class AskRecovery(Message, frozen=True, tag="ask_recovery"):
    """Request the known snapshots, under the recovery authority."""

    reply = RecoveryKept
    senders = RECOVERY


class Arrival(msgspec.Struct, frozen=True):
    """The root of a catalog snapshot, and when it arrived at this vault: the vault's running time since then, and its
    wall clock at that time.
    """

    address: bytes
    size: int
    age_s: float
    wall_ms: int


class ArrivalsTold(Message, frozen=True, tag="arrivals_told"):
    """The newest first, at most ARRIVALS_MAX."""

    arrivals: list[Arrival]


class AskArrivals(Message, frozen=True, tag="ask_arrivals"):
    """Request the roots of all catalog snapshots that this vault has, without the first `skip`.

    Unlike pointers, nobody can push them out or date them back.
    """

    skip: int = 0
    reply = ArrivalsTold
    senders = RECOVERY


class Introduce(Message, frozen=True, tag="introduce"):
    """The new member list, under the recovery authority, for a node that only knows lost full nodes.

    `epoch` and `authority` as in ShareRecovery.
    """

    members: MembersKnown
    epoch: int
    authority: bytes
    reply = Done
    senders = RECOVERY
