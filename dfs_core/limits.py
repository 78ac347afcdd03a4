"""All size limits and timeouts, each with its rationale. Relations between them are asserted at import time.

A "window" limits the bytes in flight. "Sealed" means encrypted and authenticated.
"""

from __future__ import annotations

KIB, MIB, GIB = 1024, 1024**2, 1024**3

# -- files and chunks
CHUNK_BYTES_DEFAULT = 4 * MIB  # for new clusters: per-chunk overhead is negligible, and a window holds several
CHUNK_BYTES_MIN = 64 * KIB
CHUNK_BYTES_MAX = 8 * MIB
SEAL_OVERHEAD_BYTES = 16  # the GCM tag; the nonce is fixed and not stored
SEALED_BYTES_DEFAULT = CHUNK_BYTES_DEFAULT + SEAL_OVERHEAD_BYTES  # windows hold a whole number of these
SEALED_BYTES_MAX = CHUNK_BYTES_MAX + SEAL_OVERHEAD_BYTES
TAIL_BYTES_MIN = 4 * KIB  # the last chunk is padded to at least this
INLINE_BYTES_MAX = 4 * KIB  # files up to this size are stored, encrypted, inside their version record
PAGE_CHUNKS_MAX = 1024  # chunk references in one manifest page: 68 KiB, one Refer
CHUNK_BASES_MAX = 3  # chunks of an older version against which one delta is made
PAGE_BASES_MAX = 1100  # different bases in one manifest page, so that it stays below the next limit
PAGE_SEALED_BYTES_MAX = 128 * KIB  # the sealed part of a page: secrets and lengths of its chunks, plus headroom
HEAD_BYTES_MAX = 16 * KIB  # a sealed manifest head: an inlined file and its metadata
ATTRIBUTES_BYTES_MAX = 16 * KIB  # names and values of a version's attributes
PARTS_MAX = 10_000  # parts of one version: the limit of an S3 multipart upload
CLOCK_DIFFERENCE_S_MAX = 300.0  # between two wall clocks that agree
PARTS_KEPT_MS = 7 * 86_400_000  # an unfinished multipart upload expires this long after its newest part
LARGE_HEAD_BYTES_MAX = 256 * KIB  # a sealed head with attributes and PARTS_MAX different parts
KEY_BYTES_MAX = 4096
FILE_BYTES_MAX = 64 * 1024 * GIB

# -- a node's local storage
PACKED_BYTES_MAX = MIB + SEAL_OVERHEAD_BYTES  # larger chunks gain nothing from sharing a pack file and its fsync
RESERVE_BYTES_MIN = 64 * MIB  # disk space that chunks may not use, so that the log can grow and deletion works
RESERVE_PERCENT = 1  # of the node's capacity, if that is more
RESERVE_FILE_BYTES = 16 * MIB  # released if other data fills the disk: log and catalog for about 10,000 uploads
REPORT_LAG_S = 2.5  # after this long, a node's report shows the space that was granted to it or used on it
FULL_WAIT_S = 1.0  # between attempts to write an entry to a full disk
UPTIME_SAVE_PERIOD_S = 10.0  # minimum interval for saving a node's uptime; each restart adds one interval
UPTIME_LOST_PART = 8  # a crash loses at most an eighth of the uptime; saving less often lets a disk spin down
RESYNC_BACKOFF_S_MIN = 1.0  # after the first failure of a queued item; doubles with each further failure
RESYNC_BACKOFF_S_MAX = 900.0
CONTROL_PATH_BYTES_MAX = 100  # a Unix socket's path is limited to 103 bytes (macOS) or 107 (Linux)

# -- replication
COPIES_DEFAULT = 3
COPIES_MAX = 10
VOTERS_MAX = 5
UPLOAD_WINDOW_BYTES = 12 * SEALED_BYTES_DEFAULT  # chunks in flight for one upload, at any step of their chains
UPLOADS_WINDOW_BYTES = 16 * SEALED_BYTES_DEFAULT  # the same for all uploads of a node together
DOWNLOAD_WINDOW_BYTES = 16 * MIB  # read-ahead of one download
DOWNLOADS_WINDOW_BYTES = 64 * MIB  # no download reads ahead while all together hold more
PEERS_WINDOW_BYTES = 16 * SEALED_BYTES_DEFAULT  # chunks that a node is receiving from or sending to its peers
PEER_WINDOW_BYTES = 4 * SEALED_BYTES_DEFAULT  # the same for one peer, so that a slow peer cannot starve the others
ASSUMED_CHUNK_BYTES = SEALED_BYTES_DEFAULT  # assumed size of a requested chunk until it is read
REPAIR_WINDOW_BYTES = 4 * SEALED_BYTES_DEFAULT  # chunks in flight for repair: enough to hide latency
ASK_CHUNKS_MAX = 1024  # addresses in one AskChunks
AUDITED_CHUNKS_MAX = 65_536  # chunks of each kind that the leader knows by address; it only counts further ones
LIST_PREFIXES_MAX = 4096  # parts of a restore point's list of chunks in one AskListSums or ReplaceListed
CONFIRM_CHUNKS_MAX = 64  # addresses in one ConfirmChunks: each is re-read from disk before the response
REPAIRS_LISTED_MAX = 4096  # addresses in one RepairsListed
PARTITION_PAGE_MAX = 4096  # chunks in one BucketListed (144 KiB): a whole partition on a node with 16 million

# -- a node's memory for its clients (`replication/files/client_memory.py`)
UPLOADS_HELD_BYTES = 80 * MIB  # enough for all that one client sends at a time, so that it is not spooled
UPLOADS_WORKING_BYTES = 16 * MIB
DOWNLOADS_HELD_BYTES = 96 * MIB  # the read-ahead, and the current chunks of the downloads that got none
DOWNLOADS_WORKING_BYTES = 32 * MIB
SPOOL_PIECE_BYTES = 256 * KIB  # a spooled transfer has about this much in memory
SPOOL_FREE_BYTES_MIN = 256 * MIB  # the last space of a disk is left to the log and the chunks
RECENT_CONTENT_BYTES = 32 * MIB
RECENT_CONTENT_S = 5.0
TRANSFERS_MAX = 400
TRANSFERS_WITHOUT_SPOOL_MAX = 32  # on a full disk, each one may keep a chunk or a batch in memory
STALLED_AFTER_S = 10.0  # then a transfer may lose its place; clients retry a refusal for 15 s

# -- the wire
FRAME_BYTES_MAX = 256 * KIB  # payload of one DATA frame: a heartbeat is delayed by at most one frame
LOCAL_FRAME_BYTES_MAX = MIB  # the same on the control socket, where a frame takes no noticeable time
MESSAGE_BYTES_MAX = 8 * MIB  # a log entry with its batch fits
HELLO_BYTES_MAX = 16 * KIB
STREAM_CREDIT_BYTES = 2 * MIB  # initial credit of each stream
LOCAL_CREDIT_BYTES = 128 * KIB  # the same towards a local client, which widens the window as it reads
SHORT_CREDIT_BYTES = 256 * KIB  # of an upload while memory is short, and of a local client until the node reads
STREAM_WINDOW_GROWTH_MAX = 4  # a fast stream gets this multiple of it, which fills 1 Gbit/s at a round trip of 50 ms
WINDOW_RECENT_S = 0.5  # a window grows by what was delivered in this time, which covers a round trip and a flush
REQUESTS_PER_LINK_MAX = 1024  # open requests from one peer
HELLO_TIMEOUT_S = 5.0  # to connect, and for the handshake of a client or a lane
HANDSHAKE_TIMEOUT_S = 20.0  # for TLS, and again for HELLO, between nodes: starting over makes a busy machine busier
FRAME_TIMEOUT_S = 20.0  # from a frame's first byte to its last
PING_INTERVAL_S = 1.0
# The report of an idle node waits at most this long for another message, whose packet it can share. This covers the
# interval between the heartbeats of an idle leader.
SHARE_PACKET_S = 0.4
LINK_SILENT_S = 10.0  # a link is closed after this long without data or pings (not before DOWN_AFTER_S)
SEND_QUEUE_BYTES_MAX = 16 * MIB  # queued on one link; beyond this, one-way messages are dropped and others wait
RECONNECT_WAIT_S = 10.0  # how long a disconnected node is expected back, as after a restart or network change
DIAL_BACKOFF_S_MIN = 0.2  # short, since a restarting peer is back soon
DIAL_BACKOFF_S_MAX = 10.0  # long, so that an offline peer costs only an occasional packet
STREAM_STALL_S = 60.0  # maximum time without progress on a peer's stream; local clients may pause indefinitely
JOINER_MESSAGE_BYTES_MAX = 64 * KIB  # from a joining node, whose messages are far smaller
JOINER_REQUESTS_MAX = 4
REQUEST_TIMEOUT_S = 10.0  # for requests without an explicit timeout
LINKS_MAX = 512  # open at the same time, including lanes
LANES_PER_LINK = 4  # in each direction: concurrent chunk transfers to one peer
LANES_MAX = 64  # in each direction, each with a thread; in larger clusters, links carry the rest
LANE_IDLE_S = 30.0  # a lane is closed after being idle for this long
LANE_BACKOFF_S = 60.0  # delay before opening another lane after one has failed
LANE_WAIT_S = 0.5  # wait for the first lane (up to three round trips) before sending the chunk over the link
RELAYS_MAX = 64  # connections between other members that a node relays at the same time
RELAYS_PER_MEMBER = 16  # the same for any one member, including lanes
RELAY_WINDOW_BYTES = 256 * KIB  # in each direction of a relayed connection: 32 MiB for all
RECORD_BYTES_MAX = 256 * KIB  # encrypted in one call: small enough to stay in the CPU cache until it is sent

# -- the log
ENTRY_BYTES_MAX = 4 * MIB  # one batch of commands
ENTRY_COMMANDS_MAX = 1024
WAN_ENTRY_BYTES = 128 * KIB  # entry size if voters are at several sites: a heartbeat may queue behind an entry
LOG_KEPT_BYTES = 64 * MIB  # applied entries kept by compaction, which runs when the log reaches twice this size
SNAPSHOT_CHUNK_BYTES = MIB  # the largest chunk size of a catalog snapshot, and so of its parity chunks
SNAPSHOT_PAGE_BYTES = 2 * MIB  # for sending a snapshot to another node: a page never delays a heartbeat for long
SMALL_FILES_MAX = 512  # files in one batch message; if all are inlined in the catalog, they fill half an entry
LOOKUP_KEYS_MAX = 64  # keys whose current versions one message may request
BATCH_BYTES_MAX = 8 * MIB  # total size of the file contents that follow a batch message
PROPOSALS_PENDING_MAX = 4096  # beyond that a proposer waits
EXPIRE_VERSIONS_MAX = 4096  # in one command; `catalog/deletion_costs.py` allows fewer if they have many chunks
EARLY_EXPIRE_VERSIONS_MAX = 64  # the same below LEVEL_LONG_HISTORIES
CONDEMN_CHUNKS_MAX = 1024  # in one command: every holder must delete them all before it reports progress
COMMIT_TIMEOUT_S = 8.0  # without a majority, an upload fails within the 10 s that a user is willing to wait
COMMIT_TIMEOUTS_MAX = 4  # with a majority, a request waits so many timeouts: enough for a disk to spin up
SLOW_WAIT_S_MAX = COMMIT_TIMEOUTS_MAX * COMMIT_TIMEOUT_S

# -- the control API
LIST_PAGE_MAX = 10_000
CHUNKS_LISTED_MAX = 4096  # the most chunks of one file that are listed with their holders; fits in one message
PURGE_NAMES_MAX = 1000  # other names of files in the reply to a purge
PASSED_FILES_MAX = 64  # descriptors passed by clients and not yet used; further files are sent as data
EVENTS_PENDING_MAX = 2048  # per watcher; the oldest are dropped first, and the watcher receives their count
EVENTS_KEPT_MAX = 500  # recent events kept for watchers that connect later

# -- the client
CLIENT_BLOCK_BYTES = MIB  # size of one read or write of a local file; a transfer holds two blocks
FILES_IN_FLIGHT = 16  # per directory tree: hides commit latency without crowding out other clients
METADATA_OPS_IN_FLIGHT = 256  # for commands that transfer no files: the leader batches them into one entry
DELTA_BYTES_MIN = 2 * KIB  # a remote client uploads less than this as it is, and uses no smaller file as a base
# The window of what a remote client sends of a file beyond its last receipt. An interruption wastes no more.
UNRECEIPTED_BYTES_MIN = 15 * MIB
UNRECEIPTED_BYTES_MAX = 47 * MIB
CLIENT_REPLY_TIMEOUT_S = 60.0  # from the last byte sent to the response: the node times out long before
BUSY_RETRY_S = 300.0  # how long a client repeats a transfer that a busy node refuses
NODE_SILENT_S = 5.0  # after this long without a sign of life from a local node, a client switches to another
DIAL_STAGGER_S = 1.0  # a client also dials the next node if the previous one has not responded by then
SETTLE_TIMEOUT_S = 20.0  # how long a client tries to reconnect to learn the outcome of an upload

# -- clusters on this machine
NODE_START_TIMEOUT_S = 90.0  # without progress of a starting node; a very busy machine needs half a minute
NODE_STOP_TIMEOUT_S = 10.0  # from SIGTERM to SIGKILL
LOCAL_LOCK_TIMEOUT_S = 60.0  # another `up` may take as long as its slowest node
LOCAL_DOWN_TIMEOUT_S = 30.0  # how long `down` waits for another process's lock before stopping nodes anyway
LOCAL_RETRY_TIMEOUT_S = 2.0  # the same for each later attempt, while that process starts more nodes
NODE_LOG_BYTES_MAX = 16 * MIB  # the log file is rotated at this size, and one old file is kept

# -- members
ADDRESSES_MAX = 8  # host:port addresses that one node may advertise
HOST_BYTES_MAX = 253  # a DNS name
ZONE_BYTES_MAX = 64
NODE_NAME_BYTES_MAX = 64
ACCESS_NAME_BYTES_MAX = 64  # name or id of an access key
AUTHOR_NAME_BYTES_MAX = 128  # the name of a member may be followed by digits of its id
CAPACITY_BYTES_MAX = 2**60  # one exbibyte: anything larger is a typo
CERTIFICATE_BYTES_MAX = 2 * KIB  # certificates created by dfs have about 400 bytes
SUSPECT_AFTER_S = 3.0  # three missed pings: reads then prefer other nodes
DOWN_AFTER_S = 10.0  # the node then counts as down; marking it out is decided separately, in the log
AWAY_S_MAX = 90 * 86400.0  # longest allowed offline period (`--away`): enough for a holiday
BAN_S_DEFAULT = 600.0
BAN_S_MAX = 86400.0  # to exclude a node for longer, remove it

# -- invitations
INVITATION_EXPIRES_S_DEFAULT = 3600.0
INVITATION_EXPIRES_S_MAX = 30 * 86400.0
ARRIVALS_MAX = 1000  # snapshot arrival records in one response from a vault
SNAPSHOTS_KEPT = 7  # catalog snapshots retained, with their chunks and a pointer on each node
INVITATIONS_OPEN_MAX = 1000

assert CHUNK_BYTES_MIN <= CHUNK_BYTES_DEFAULT <= CHUNK_BYTES_MAX
assert INLINE_BYTES_MAX <= TAIL_BYTES_MIN, "INLINE_BYTES_MAX is larger than the smallest padded chunk"
assert ENTRY_BYTES_MAX + 64 * KIB <= MESSAGE_BYTES_MAX, "MESSAGE_BYTES_MAX is too small for the largest log entry"
assert HEAD_BYTES_MAX >= 2 * INLINE_BYTES_MAX, "HEAD_BYTES_MAX is too small for a file that is stored inline"
assert LARGE_HEAD_BYTES_MAX >= HEAD_BYTES_MAX + 4 * ATTRIBUTES_BYTES_MAX + 14 * PARTS_MAX, (
    "LARGE_HEAD_BYTES_MAX is too small for a file with the most attributes and parts"
)
assert STREAM_CREDIT_BYTES >= 2 * FRAME_BYTES_MAX, "STREAM_CREDIT_BYTES is too small for two frames in flight"
assert RESERVE_BYTES_MIN >= 2 * SEALED_BYTES_MAX, "RESERVE_BYTES_MIN is too small for two of the largest chunks"
assert LOOKUP_KEYS_MAX * (KEY_BYTES_MAX + INLINE_BYTES_MAX + 4 * ATTRIBUTES_BYTES_MAX) <= MESSAGE_BYTES_MAX, (
    "MESSAGE_BYTES_MAX is too small for the reply to the largest lookup"
)
assert SEND_QUEUE_BYTES_MAX >= 2 * MESSAGE_BYTES_MAX, (
    "SEND_QUEUE_BYTES_MAX is too small for two of the largest messages"
)
assert LINK_SILENT_S >= DOWN_AFTER_S, (
    "LINK_SILENT_S is too short: a connection would close before its peer counts as down"
)
assert UPLOAD_WINDOW_BYTES >= 2 * SEALED_BYTES_MAX, "UPLOAD_WINDOW_BYTES is too small for two of the largest chunks"
assert PING_INTERVAL_S < SUSPECT_AFTER_S < DOWN_AFTER_S, (
    "SUSPECT_AFTER_S must lie between PING_INTERVAL_S and DOWN_AFTER_S"
)
