"""The meaning of each field that `--json` prints, for json_page.py."""

from __future__ import annotations

import msgspec

from dfs_core.cli.commands.autolock_status import AutolockNode, AutolockStatus
from dfs_core.cli.commands.dismiss import SuggestionEntry
from dfs_core.cli.commands.du_diff import Difference
from dfs_core.doctor.finding import Finding
from dfs_core.doctor.mount_report import MountStatus
from dfs_core.encoding.admin_messages import (
    AccessEntry,
    AccessKey,
    FileMended,
    FolderTotal,
    HealthFound,
    HealthItem,
    HealthReport,
    HeldDay,
    HeldFound,
    KeyVerified,
    LayoutFound,
    LayoutNode,
    LayoutPreviewed,
    RepairStarted,
    ScrubStatus,
    SecretRotated,
    SnapshotEntry,
    WorkerStatus,
)
from dfs_core.encoding.alert_messages import AlertMute, AlertSent, AlertsListed, AlertTried, Receiver
from dfs_core.encoding.choice_messages import ExpectedBackup
from dfs_core.encoding.control_messages import (
    ChunkHolders,
    CollectReported,
    FileStored,
    Invited,
    KeyDetail,
    KeyEntry,
    Load,
    NodeStatus,
    OperatorStatus,
    PeerStatus,
    PendingFree,
    Repair,
    RunningDrive,
    SettingEntry,
    Transfer,
    UnfinishedMove,
    VaultCover,
)
from dfs_core.encoding.link_messages import LinkEntry
from dfs_core.encoding.quota_messages import FolderQuota
from dfs_core.encoding.space_messages import DataSize, FolderCopies, Freeable, FreeableFound, Room
from dfs_core.encoding.synced_folder_messages import RememberedFolder
from dfs_core.encoding.trash_messages import DeletedEntry
from dfs_core.local import LocalNode
from dfs_core.local.queued_jobs import Job
from dfs_core.model.autolock_assessment import Exposure, PowerCut
from dfs_core.model.autolock_report import AutolockSetup, UnlockRefusal
from dfs_core.model.cluster_lock import ClusterLock
from dfs_core.model.cluster_lock_offer import LockObstacle
from dfs_core.model.disk_report import DiskReport
from dfs_core.model.history.file_version import VersionsLost
from dfs_core.model.shared_address import SharedAddress, SharedAuthority
from dfs_core.model.space.space_account import CATEGORIES, SpaceAccount
from dfs_core.problems.problem import Problem, Remedy
from dfs_core.s3_import.minio_users import AccountOutcome
from dfs_core.sync.check import Mismatch
from dfs_core.sync.service.state import FolderState, Question
from dfs_core.sync.sync_reports import SyncOutcome

COMMON: dict[str, str] = {  # fields that have the same meaning in several objects
    "key": "the file's key",
    "surplus_copies": "number of surplus copies, which are copies on nodes that do not need to hold them",
    "surplus_wait": "a text that says why the surplus copies are still kept, and until when; empty if there are none",
    "most_copies": ("the highest target number of copies that any file has; 0 if there are no files"),
    "version": "the version number",
    "size": "size of the file in bytes",
    "chunks": "number of chunks in the file",
    "name": "name of the access key",
    "role": "the member's role: `full`, `vault` or `operator`",
    "listen": "address on which the node listens for other nodes",
    "control": "path of the node's control socket",
    "data_dir": "the node's data directory",
    "up_s": "seconds since the node became ready",
    "reasons": "texts that explain the health state",
    "problems": "the [problems](problems.md) of the cluster, the gravest first",
    "findings": (
        "the `reasons` as objects with `problem`, `advice`, `kind` (`unreachable`, `too_old`, `storage_failed`,"
        " `disk_lost`, `locked`, `copies`, `counting`, `earlier`, `few_nodes`, `single_copies` or empty) and"
        " `nodes` (short ids)"
    ),
    "capacity": "storage space that the node makes available to the cluster",
    "free": "free space of the node in bytes",
    "copies_found": "a list whose item N is the number of chunks with N reachable copies",
    "under_chunks": "number of under-replicated chunks, which have fewer copies than they should",
    "under_bytes": "size of the under-replicated chunks, counting one copy of each",
    "absent_chunks": "number of chunks that no reachable node has; an offline node may still have a copy",
    "lost_chunks": "number of lost chunks: no reachable node has a copy, and no offline node could have one",
    "repair": "progress of the cluster's repair (fields in a separate table)",
    "vaults": "whether the vaults alone could restore the cluster (fields in a separate table)",
    "zone": "the node's zone: a group of nodes that can fail together",
    "invited_by": "id of the node or operator that invited this member; empty if unknown",
    "can": (
        "how the access key is restricted: `objects` (it cannot change settings or delete history), `add` (it cannot"
        " delete), `write-only`, `policy` (see `policies`), or empty if none of these applies"
    ),
    "access_key_id": "id of the access key",
    "read_only": "whether the access key is read-only",
    "bucket": (
        "the only bucket that the access key may use; empty if it may use all buckets. If the access key has several"
        " buckets, this field is a description that contains a `/`, and `buckets` lists them"
    ),
    "buckets": "if the access key has several buckets, the name (`bucket`) and the `prefix` of each; otherwise empty",
    "policies": (
        "the policies of a user that was imported from MinIO, each as a list of statements; otherwise empty. A"
        " request is allowed only if every policy allows it"
    ),
    "prefix": "the access key may use only objects whose keys begin with this prefix",
    "kind": "how the receiver gets alerts: `mail`, `webhook`, `ntfy` or `heartbeat`",
    "shown": "the address to which alerts are sent, with passwords and tokens left out",
}
MEANINGS_OF_FIELDS: dict[type[msgspec.Struct], dict[str, str]] = {
    KeyEntry: {
        "version": "the version number; all keys share one sequence, in which later versions have higher numbers",
        "mtime_ns": "modification time of the file, in nanoseconds since 1970",
        "mode": "the file's permissions; 0 if not set",
        "stored_ms": "when the version was stored, in milliseconds since 1970 by the storing node's clock",
        "chunks": (
            "number of chunks that the file needs, including older chunks that its deltas refer to; 0 for a file that"
            " is so small that the catalog stores it"
        ),
        "removed": "whether this version is a tombstone, which marks the key as removed",
        "hash": "BLAKE3 hash of the file in hex; empty for `find` and `history`",
        "stored_by": (
            "id of the author: an operator, an access key, or the node of a local program; empty for a tombstone that"
            " is older than the upgrade to 0.18.0"
        ),
        "copies": "the lowest number of copies that any chunk of the file has; -1 if the copies were not counted",
        "attributes": "names and values that a program stored with the version; empty in listings",
        "log_ms": (
            "when the version was stored, in log time (a clock that stops while the cluster is off); -1 if unknown"
        ),
        "renamed_from": (
            "in `history`, the file's previous key if this version was created by a rename; otherwise empty"
        ),
        "renamed_to": "in `history`, the file's current key if the file was renamed away from `key`; otherwise empty",
        "author": "name of the author; empty if it is not known",
    },
    FolderTotal: {
        "folder": "the folder, ending in a slash; empty for the whole cluster",
        "files": "number of files in the folder, including subfolders",
        "bytes": "total size of the files counted in `files`",
    },
    FolderCopies: {
        "path": "a folder or a single file; an empty path stands for all files that no other object covers",
        "copies": "target number of copies",
        "chosen": "true if `copies` was set for this path, and false if the path inherits the number",
        "files": "number of files, not counting subfolders that have a different number of copies",
        "bytes": "total size of the files counted in `files`",
        "disk_bytes": "disk space that the files need on all nodes with the target number of copies",
        "actual_bytes": "estimated disk space that the files use now on reachable nodes",
        "surplus_bytes": "the part of `actual_bytes` that is waiting for deletion",
        "shared_bytes": (
            "the part of `actual_bytes` that cannot be freed, because other files have the same content and need more"
            " copies"
        ),
        "blocked_bytes": (
            "size of the copies that cannot be made yet, because the node that should hold them has no free space"
        ),
        "chunk_bytes": "size of one copy of the files' chunks, counting a shared chunk once",
        "possible_copies": "`copies`, or the number of nodes if that is lower",
    },
    Difference: {
        "before": "the key's version at the time `--from` (fields as for `ls`); null if the key did not exist then",
        "now": "the key's version at the time `--to`; null if the key did not exist then",
        "kind": "`added`, `changed`, `removed` or `renamed`",
        "key": "the file's key",
        "old_key": "the previous key of a renamed file; otherwise empty",
        "replaced": "if a rename replaced another file, that file's version (fields as for `ls`); otherwise null",
    },
    DeletedEntry: {
        "key": "the key of a file, or a folder that ends in a slash",
        "deleted_ms": "when the file, or the last file of the folder, was deleted, in milliseconds since 1970",
        "size": "size of the file, or total size of the folder's deleted files",
        "files": "number of deleted files in the folder; 1 for a file",
        "last": "the file's last version (fields as for `ls`); null for a folder",
        "deleted_by": "id of the author of that deletion, like `stored_by`",
        "author": "name of the author of that deletion; empty if it is not known",
    },
    KeyDetail: {
        "entry": "the version (fields as for `ls`)",
        "holders": "for each node id, the number of the version's chunks that the node holds",
        "placed": "for each node id, the number of the version's chunks that the node should hold",
        "chunks": "with `--chunks`, each chunk in order (see below); otherwise empty",
        "history": "versions of the key, newest first (fields as for `ls`)",
        "stale": "true if no leader has confirmed the result, so it may be out of date",
        "parts": (
            "if the file was assembled from parts, as in an S3 multipart upload, the size of each part; otherwise empty"
        ),
    },
    ChunkHolders: {
        "address": "BLAKE3 hash of the encrypted chunk",
        "length": (
            "number of the file's bytes in this chunk; 0 for an older chunk that is needed only to decode a delta"
        ),
        "holders": "ids of the nodes that hold the chunk",
        "placed": "ids of the nodes that should hold the chunk",
    },
    FileStored: {
        "key": "the key under which the file was stored",
        "version": "number of the new version",
        "hash": "BLAKE3 hash of the file in hex; empty if the file was skipped",
        "new_chunks": "number of the file's chunks that the cluster did not have yet",
        "sent_bytes": "number of encrypted bytes that the upload had to send or write, whether as chunks or in the log",
        "copies": "number of copies that every chunk had safely on disk when the upload finished",
    },
    NodeStatus: {
        "lock_obstacles": "why the cluster lock is not offered (fields in a separate table); null on a vault",
        "shared_address": "as printed by `shared-address --json`; empty on a vault",
        "cluster_lock": "the state of the cluster lock; `none` on a vault",
        "limited_to": "for an operator that is limited to folders, these folders; it gets most other fields empty",
        "node": "id of the responding node",
        "cluster": "id of the node's cluster",
        "name": "name of the node",
        "version": "the release of dfs that the node runs",
        "state": "the node's state: `starting`, `ready` or `stopping`",
        "advertise": "addresses at which the node asks other nodes to reach it",
        "pid": "the node's process id",
        "health": "health of the cluster: `HEALTHY`, `DEGRADED`, `AT RISK` or `LOST`",
        "copies": "the target number of copies, or the number of nodes if that is lower",
        "durable_copies": "the write quorum: how many copies must be on disk before an upload succeeds",
        "leader": "id of the leader; empty if none is known",
        "term": "the current Raft term, a number that grows with each election of a leader",
        "commit_index": "index of the newest log entry that the cluster has committed",
        "applied_index": "index of the newest log entry that this node has applied to its catalog",
        "voters": "ids of the nodes that vote in elections of the leader",
        "keys": "number of files",
        "versions": "number of stored versions",
        "logical_bytes": "total size of all current files",
        "chunks": "number of chunks on this node",
        "bytes": "total size of the chunks on this node",
        "capacity": "storage space that this node makes available to the cluster",
        "durability": "the node's [setting](settings.md#one-node) `durability`: `durable` or `relaxed`",
        "recovery_confirmed": "whether the recovery sheet was confirmed to be in a safe place",
        "peers": "the members (fields as for `peers`)",
        "transfers": "uploads and downloads that are running or have just ended (see below)",
        "stored_bytes": "bytes of files stored through this node since it started",
        "served_bytes": "bytes of files retrieved through this node since it started",
        "resync_length": "number of copies that this node still has to make or move",
        "damaged": "number of damaged copies found on this node since it started",
        "secret_epoch": "number of the current cluster secret; `rotate` increases it",
        "pending_free": "chunks that no version needs and that await garbage collection (fields in a separate table)",
        "health_age_s": "seconds since the leader's last health report; -1 if none was received",
        "gaps": "texts that name running nodes which cannot reach each other",
        "alarms": "texts that describe problems of this node",
        "repair_bytes_s": "repair rate limit of each node in bytes per second; 0 if unlimited, -1 if unknown",
        "wanted_copies": (
            "the value of the setting `copies`, even if the cluster has too few nodes for it; 0 if unknown"
        ),
        "folders": "folders that `dfs-core sync --watch` keeps in sync through this node",
        "held": (
            "the `chunks` and `bytes` that this vault keeps although the cluster has deleted them, and for how many"
            " seconds it keeps them (`hold_s`; -1 if this node deletes immediately)"
        ),
        "dead": "space that deleted chunks still occupy in this node's pack files",
        "metadata": "disk space of this node's log and catalog",
        "reserve": "disk space that this node keeps free and does not use for chunks",
        "abandoned_files": (
            "files that the cluster lost in a recovery or a rollback may still be listed in a node's old catalog or a"
            " vault's snapshot. This field has their number for each node id, until they are stored again or you run"
            " `recovery lift`"
        ),
        "reservations": (
            "the three running uploads that have reserved the most space, each with `key`, `bytes` and `node`"
        ),
        "unfinished_moves": (
            "the newest 32 moves of folders that have begun but not finished (fields in a separate table)"
        ),
        "versions_lost": "ranges of version numbers that the cluster lost in recoveries (fields in a separate table)",
        "room": "free space of the whole cluster (fields in a separate table)",
        "data": "size of all stored versions together (fields in a separate table)",
    },
    FreeableFound: {
        "kinds": "the kinds of data that can be deleted to free space (fields in a separate table)",
        "held": (
            "the vaults that still keep deleted chunks, each with its id (`node`) and the size of those chunks"
            " (`bytes`)"
        ),
        "accounts": "how each node uses its space (see below)",
        "paused": "if garbage collection is paused and nothing can be freed, the reason; otherwise empty",
        "unerased": "with `--yes`, texts that say on which nodes purged files are not erased yet, and why",
        "folder": "with `--folder`, the folder to which `kinds` and `folders` are limited; otherwise empty",
        "folders": (
            "the folders with the most removed files and old versions, each with its path (`folder`) and the bytes of"
            " one copy by kind (`sizes`)"
        ),
        "moved_in": "with `--folder`, the number of files that keep the versions from their time in another folder",
        "as_of": "the newest version number when the figures were counted",
        "stale": "true if the figures may be out of date, because no majority of the voters has confirmed them",
    },
    SpaceAccount: {
        "node": "id of the node",
        "name": "name of the node",
        "role": "`full`, `vault` or `witness`",
        "used": (
            "bytes used for each [category](disk-space.md#what-uses-the-space) whose size is known and not 0: "
            + ", ".join(f"`{category}`" for category in CATEGORIES)
        ),
        "capacity": "space that the node makes available for chunks",
        "free": "bytes that are free for chunks; -1 if the node has not reported",
        "reserve": "disk space that the node keeps free and does not use for chunks; -1 if unknown",
        "reservations": "bytes that uploads through this node have reserved and not yet written",
        "reachable": "false if the node is unreachable; the figures then come from the node's last report",
        "complete": "true if the node has measured its data directory; false for an unreachable node",
        "object_storage": "true if the node keeps its chunks in object storage",
    },
    DiskReport: {
        "path": "the directory that was added as a disk, or the data directory",
        "state": "`working`, `slow`, `full`, `failed` or `missing`",
        "reason": "why the disk is not working, or why its chunks cannot be moved; otherwise empty",
        "chunks": "number of chunks on the disk; -1 if it has failed or is missing",
        "bytes": "total size of these chunks; -1 if the disk has failed or is missing",
        "capacity": "bytes that the node may use on this disk",
        "free": "bytes of chunks that the disk can still take",
        "leaving": "true while the disk is being removed",
        "moving_bytes": "an estimate of the bytes that are still to be moved from this disk to the node's others",
        "is_data_dir": "true for the node's data directory",
        "needs_restart": "true if the disk is lost, and the system service must be restarted to use it again",
    },
    HeldFound: {
        "kept_chunks": "number of these chunks that a restore point needs, whose hold has not begun yet",
        "hold_s": "seconds for which the vault keeps chunks after the cluster has deleted them (the deletion hold)",
        "chunks": "number of deleted chunks that the vault still holds and that match the command's options",
        "bytes": "total size of the chunks counted in `chunks`",
        "days": "all held chunks, grouped by the day on which the cluster deleted them (fields in a separate table)",
    },
    SnapshotEntry: {
        "number": "the snapshot number; later snapshots have higher numbers",
        "taken_at": "index of the last log entry that the snapshot includes",
        "epoch": "number of the cluster secret with which the snapshot is encrypted",
        "size": "size of the catalog in the snapshot",
        "age_s": "age of the snapshot in seconds, not counting time in which the whole cluster was off",
        "known": "number of nodes that know where to find this snapshot or a newer one",
    },
    SecretRotated: {
        "epoch": "number of the new cluster secret",
        "holding": "ids of the full nodes that have the new secret",
        "waiting": "ids of the full nodes that will fetch the new secret when they are back online",
    },
    Transfer: {
        "id": "id of the transfer",
        "direction": "the kind of transfer: `store`, `retrieve` or `repair`",
        "state": "the transfer's state: `active`, `done`, `failed` or `cancelled`",
        "bytes_done": "bytes transferred so far; an upload counts only bytes that are on the disks of enough nodes",
        "bytes_total": "bytes to transfer; -1 for a stream of unknown length",
        "rate": "bytes per second over the last few seconds",
        "elapsed_s": "seconds since the transfer began",
        "copies": "for each node id, the number of chunks that the node has acknowledged",
        "error": "why the transfer failed",
        "bytes_copied": "for an upload, the number of the file's bytes that already have all their copies",
        "source": "the program or machine that has requested the transfer",
        "job": "the id of the command, drop or sync pass that it is part of; `-` if that is unknown, empty if none",
        "files": "the number of files, which is higher than 1 for a batch of small files",
    },
    PeerStatus: {
        "node": "id of the member",
        "member_state": "the member's state in the layout: `joined`, `draining`, `out` or `removed`",
        "liveness": "how the responding node sees the member: `self`, `up`, `suspect`, `down` or `unknown`",
        "addresses": "addresses at which the member can be reached",
        "voter": "whether the member votes in elections of the leader",
        "leader": "whether the member is the leader",
        "seen_s": "seconds since the member's last message; -1 if there was none",
        "rtt_ms": "round-trip time in milliseconds; -1 if unknown",
        "chunks": "number of chunks that the node holds; -1 if unknown",
        "bytes": "total size of the chunks that the node holds",
        "applied": "index of the newest log entry that the member has applied to its catalog",
        "version": "the release of dfs that the node runs",
        "sent_bytes": "bytes sent to the member on the current connection",
        "received_bytes": "bytes received from the member on the current connection",
        "error": "why there is no connection to the member",
        "unheard_by": "ids of the running nodes that currently get no messages from this member",
        "banned_s": "if the member was banned with `peers ban`, the seconds until the ban ends; otherwise 0",
        "full": "whether the member has no room for another chunk",
        "joining": "whether the member has just been admitted, and has not connected yet",
        "too_old": "whether the member's release is too old to connect",
        "address_state": "`holder` if the member's machine has the shared address, `standby` if it can take it over;"
        " otherwise empty",
        "crowded": "whether data that does not belong to dfs has filled the member's disk or quota",
        "storage": "state of the member's storage: `working`, `slow`, `full` or `failed`; empty if it is unknown",
        "storage_reason": "why the member's storage is not `working`",
        "proposed_zone": "the zone that `doctor` proposes because the member shares a machine; usually empty",
        "disks": "the node's disks, as in `disk list --json`; empty if it uses only its data directory",
        "autolock": "the node's autolock (fields in a separate table); null if it is offline or a vault responds",
        "locked": "null, unless the node waits for its key and a keeper refuses it (fields in a separate table)",
        "same_machine": "the ids of the other nodes on that machine; empty without `proposed_zone`",
        "name": "the member's name, which is unique in the cluster; the start of its id if it has none",
        "gateways": "addresses of the S3 gateways that use this member (`dfs-core serve s3`)",
        "drives": "the drives that use this member (fields in a separate table)",
        "via": "id of the node that relays the connection, if neither side can connect to the other directly",
        "load": "the load on the member's machine, rounded coarsely (fields in a separate table)",
    },
    AutolockSetup: {
        "on": "whether the node has autolock",
        "passphrase": "whether a passphrase unlocks it",
        "key_file": "whether a key file unlocks it",
        "keepers": "the nodes that have handed out its key in a rehearsal: short ids, or names in `autolock status`",
        "unrehearsed": "other nodes that may hold a key for it",
        "sheet_epoch": "the recovery sheets from this secret epoch on unlock it; 0 without autolock",
        "is_keeper": "whether it keeps a key for another node",
        "is_cluster_lock": "whether it is under the cluster lock; `on` is then true too",
        "reached_keepers": "those of `keepers` to which it is connected",
    },
    UnlockRefusal: {
        "node": "short id of the locked node",
        "reason": "a text that says which keeper refuses it, and why",
        "address": "the IP address from which it asks",
    },
    LockObstacle: {
        "kind": "`practice`, `few_machines`, `intermittent`, `other_network`, `cannot_encrypt`, `autolock`, `offline`"
        " or `no_vote_yet`",
        "name": "name of the node; empty if the obstacle concerns the whole cluster",
        "reason": "a text that continues a sentence about that node, or about the cluster",
    },
    AutolockStatus: {
        "nodes": "the full nodes (fields in a separate table)",
        "exposure": "the nodes that would give away the files (fields in a separate table)",
        "power_cut": "what a power cut requires (fields in a separate table)",
        "thief_gets": "for the name of each node, a text that says what a thief of its machine would get",
        "cluster_lock": "`state` of `cluster_lock` in `status --json`",
        "lock_obstacles": "as in `status --json`",
    },
    AutolockNode: {
        "node": "id of the node",
        "name": "name of the node",
        "state": "`on`, `off`, `locked`, or `unknown` if it is offline",
        "autolock": "as in `peers --json`",
        "locked": "as in `peers --json`",
    },
    Exposure: {
        "without_autolock": "names of the full nodes without autolock",
        "with_key_file": "names of the full nodes that a key file unlocks",
        "with_keeper": "for the name of each vault or witness, the full nodes whose keys it keeps",
        "with_any_keeper": "names of the full nodes under the cluster lock, which any of their keepers opens",
        "unknown": "names of the full nodes that are offline or locked",
        "sheet_file": "the file with a recovery sheet that lies beside the nodes of a local cluster; otherwise empty",
        "with_replaced_sheet": "names of the full nodes that a sheet from before the last `rotate` still unlocks",
        "replaced_sheets": "number of rotations; with a disk, a replaced sheet may decrypt the files of its time",
    },
    PowerCut: {
        "needs": "`itself` (no person), `passphrase` (on one machine), `passphrases`, `sheet` or `unknown`",
        "running_nodes_need": "the same without the nodes that are offline or locked; never `unknown`",
        "passphrase_on": "where to enter a passphrase: on any of these nodes for `passphrase`, otherwise on each",
        "sheet_on": "the nodes on which the recovery sheet must be entered",
        "unknown": "the offline or locked nodes on which `needs` depends",
    },
    RunningDrive: {
        "url": "the address for browsers and WebDAV clients",
        "fingerprint": "SHA-256 of the drive's generated certificate authority; empty if it has none",
        "by_node": "whether the node runs the drive because of its setting `drive`",
        "public_url": "the address in its links, from `drive_url` or `--url`; empty if it has none",
        "own_url": "the address on its own machine, if `url` has the shared address; else empty",
        "own_fingerprint": "like `fingerprint`, for `own_url`",
    },
    ClusterLock: {
        "state": "`none`, `locking` (begun, but not finished), `locked`, or `declined` (turned off)",
        "epoch": "the newest secret epoch on the recovery sheet that the owner has proved to have",
        "hash": "the hash of that secret",
        "proved_ms": "when the owner last proved that",
    },
    SharedAddress: {
        "address": "the cluster's shared IPv4 address; empty if it has none",
        "name": "its host name, which links use; empty if it has none",
        "authorities": "the certificate authorities that the cluster keeps, also for former addresses and names",
    },
    SharedAuthority: {
        "hosts": "the addresses and names that gateways serve with this authority",
        "fingerprint": "SHA-256 of its certificate",
        "taken_from": "the node that has used it for these hosts before they were shared; empty for a new authority",
    },
    MountStatus: {
        "directory": "the mount point",
        "source": "the mounted folder, written as `dfs:FOLDER`, or as `dfs:FOLDER@TIME` if it was mounted with `--at`",
        "state": (
            "`mounted`, `unresponsive`, or `stale` if the mount's process has ended. A folder that a service mounts"
            " at login or boot can also be `starting`, `failing` or `unmounted`"
        ),
        "at_login": "whether a service mounts the folder at login",
        "detail": "why the mount's service is failing",
        "system": "whether a system service mounts the folder at boot",
    },
    OperatorStatus: {
        "node": "id of the operator",
        "name": "the operator's name, or the start of its id if it has no name",
        "can": "the operator's permission: `read`, `store` or `manage`",
        "seen_s": "seconds since the operator's last request to any node; -1 if none is known",
        "too_old": "whether the operator's release was too old when it last tried to connect",
        "folders": "the folders to which the operator is limited; empty if it may use all, and on a vault",
    },
    Invited: {
        "line": "the invitation; keep it secret until it is used",
        "role": "the role of the new member",
        "expires_s": "seconds for which the invitation is valid",
        "warnings": "sentences that name the files which the new node would make less safe, because they have one copy",
    },
    LayoutFound: {
        "most_copies": (
            "the highest target number of copies, whether of the cluster or of a folder that contains files"
        ),
        "revision": "log index of the last change to the layout",
        "copies": "the target number of copies, or the number of nodes if that is lower",
        "nodes": "the nodes (see below)",
        "usable_bytes": "total size of the files that the cluster can hold if each file has `copies` copies",
        "stored_bytes": "size of one copy of everything that is stored",
        "stale": "true if no leader is reachable, so the result may be out of date",
        "room": "the same as `room` of `status`",
        "placement_groups": "whether chunks are placed in groups; see `layout groups`",
    },
    LayoutNode: {
        "node": "id of the node",
        "role": "`full` or `vault`",
        "state": "`joined`, `draining` or `out`",
        "up": "whether the responding node can reach this node",
        "chunks": "number of chunks that the node holds, as last reported; -1 if unknown",
        "bytes": "bytes that the node holds, as last reported; -1 if unknown",
        "placed_bytes": "bytes that the node should hold",
        "held_chunks": "number of the node's chunks that the cluster still needs; -1 if unknown",
        "name": "the node's name, as in `peers --json`",
        "away_s": (
            "for a node that is expected to be offline at times, the seconds for which it may be offline; otherwise 0"
        ),
        "witness": "whether the node is a witness: a vault that votes if there are only two full nodes",
    },
    LayoutPreviewed: {
        "revision": "the `revision` of the current layout, on which this preview is based",
        "copies_before": "target number of copies before the change",
        "copies_after": "target number of copies after the change",
        "moved_chunks": "number of chunk copies that have to be made",
        "moved_bytes": "total size of the copies that have to be made",
        "usable_before": "usable capacity in bytes before the change",
        "usable_after": "usable capacity in bytes after the change",
        "at_risk_chunks": "number of chunks that would have too few copies until new ones are made",
        "lost_chunks": "number of chunks that would lose their last copy",
        "nodes": "for each node, its id (`node`) and the bytes that it should hold `before` and `after`",
        "exact": "true if the numbers were calculated from all chunks; otherwise they are estimates",
        "refused": "why the change is not possible; empty if the change is possible",
        "storing_after": "number of nodes that would store chunks",
        "lost_files": (
            "if a node is to be removed, up to 100 versions that would then have no reachable copy (fields as for"
            " `health --items`)"
        ),
        "more_lost": "true if there may be more versions than `lost_files` lists",
        "lost_unknown": "if the list `lost_files` could not be made, the reason; otherwise empty",
        "folder_copies": (
            "the highest number of copies that is set for any folder with files, but at most the number of nodes; 0"
            " if there is no such folder"
        ),
        "lacking_bytes": "for `layout groups`, by node id: the space that it lacks for new copies beside the old ones",
        "removal_refusal_kind": "a keyword for `removal_refused`, such as `majority` or `last_copies`",
        "removal_refused": "if `remove` would refuse to remove the node without `--force`, the reason; otherwise empty",
    },
    SettingEntry: {
        "name": "name of the setting",
        "value": "current value",
        "default": "default value",
        "least": "minimum value",
        "most": "maximum value",
        "means": "description of the setting",
    },
    CollectReported: {
        "chunks": "number of chunks that are now being deleted; with `--dry-run`, the number that would be deleted",
        "bytes": "size of the chunks counted in `chunks`, with one copy of each",
        "pending": "the garbage that remains afterwards (fields as for `pending_free` of `status`)",
        "off": "if garbage collection cannot run now, the reason; otherwise empty",
    },
    HealthFound: {
        "report": "the leader's newest health report (see below)",
        "state": "health as the responding node sees it now: `HEALTHY`, `DEGRADED`, `AT RISK` or `LOST`",
        "age_s": "seconds since the report was received; -1 if there is none",
    },
    HealthReport: {
        "problems": "the `reasons` as problems; one that only explains the state has the severity `remark`",
        "state": "health at the time of the report: `HEALTHY`, `DEGRADED`, `AT RISK` or `LOST`",
        "term": "Raft term (election number) in which the leader made the report",
        "number": "the report number; within one `term`, later reports have higher numbers",
        "chunks": "number of chunks that the cluster needs, because the catalog refers to them",
        "bytes": "size of the chunks counted in `chunks`, with one copy of each",
        "unknown_chunks": "number of orphans: stored chunks that nothing refers to",
        "unknown_bytes": "size of the orphans, counting one copy of each",
        "behind_s": "seconds by which the oldest counts are older than the report",
        "basis": "what the counts include: `copies`, losses of copies (`lost_disks`), and the log up to `log_index`",
        "uncounted_buckets": (
            "the leader counts the chunks in 4,096 groups (partitions); this is the number of groups that it has not"
            " counted yet"
        ),
    },
    HealthItem: {
        "size": "size of the file in bytes",
        "short": "number of the file's chunks that are under-replicated",
        "copies": "the lowest number of copies that any chunk of the file has",
        "lost": "number of chunks that no node has any more",
    },
    FileMended: {
        "mended": "number of chunks that had no reachable copy and were restored from FILE",
        "missing": "number of chunks that are still missing, because FILE has other content or they cannot be rebuilt",
    },
    ScrubStatus: {
        "checked": "number of chunks checked in the current scrub pass",
        "total": "number of chunks on this node",
        "damaged": "number of damaged chunks found in the current pass",
        "missing": "number of chunk files that were missing at the end of the last pass",
        "elapsed_s": "seconds since the last pass ended or one was requested, without most of the node's downtime",
        "period_s": "seconds after which the next pass should have ended (the setting `scrub_ms`)",
        "late": "whether `elapsed_s` is much more than `period_s`",
        "hurried": "true if a user has requested this scrub pass",
        "tours": "number of scrub passes that the node has completed",
        "last_checked": "number of chunks checked in the last pass",
        "last_skipped": "number of chunks that the last pass should have read, but did not",
        "last_damaged": "number of damaged chunks found in the last pass",
        "catalog": "a problem with one of the node's databases, found at the end of the last pass; empty if none",
        "begins_in_s": "seconds until the next pass begins; 0 while a pass is running or due",
    },
    RepairStarted: {
        "hurried": "ids of the nodes that have started their repairs",
        "silent": "ids of the nodes that did not respond",
        "workers": "the repair workers of the responding node (fields as for `workers`)",
    },
    KeyVerified: {
        "good": "number of copies that were read and are intact",
        "damaged": "number of damaged copies; they are quarantined and replaced",
        "missing": "number of copies that are missing on nodes that should hold them; they are replaced",
        "unreachable": "number of copies on nodes that did not respond",
        "lost": "number of chunks for which no intact copy was found",
    },
    WorkerStatus: {
        "name": "name of the worker, as used in commands",
        "state": "the worker's state: `busy`, `resting`, `idle`, `paused` or `stopped`",
        "paused": "whether a user has paused the worker; the current step still finishes",
        "pace": "how strongly the worker is slowed down: the time that it pauses, divided by the time that it works",
        "waiting": "number of items that are known to be queued for the worker",
        "oldest_s": "age of the oldest queued item in seconds; -1 if there is none or it is unknown",
        "done": "number of items processed since the node started",
        "done_bytes": "total size of the processed items",
        "rate": "items per second over the last few seconds",
        "rate_bytes": "bytes per second over the last few seconds",
        "last_error": "the worker's last error; empty if there was none",
        "last_error_s": "seconds since the last error; -1 if there was none",
        "detail": "a text that describes what the worker is doing",
    },
    AccessKey: {
        "secret_access_key": "the secret of the access key",
    },
    Receiver: {
        "id": "id of the receiver, for `alerts remove` and `alerts test`",
        "address": "unused",
        "node": (
            "if the receiver is a mail command, the id (in Base64) of the one node that knows the command; otherwise"
            " empty"
        ),
        "changed": "a number that increases whenever the receiver is changed",
        "removed": "unused",
    },
    AlertsListed: {
        "receivers": "the receivers of alerts (fields as for `alerts add`)",
        "delivered_to": "for each item of `sent`, the ids of the receivers that have got it; 0.14.0 stored none",
        "sent": "the most recent alerts, newest last (fields in a separate table)",
        "muted": "the kinds of problem whose alerts are muted (fields as for `alerts mute`)",
    },
    AlertMute: {
        "kind": "the kind of problem whose alerts are muted",
        "until_ms": "when the mute ends",
    },
    Job: {
        "id": "id of the queued command, for `queue remove`",
        "words": "the arguments of the command",
        "folder": "the working directory of the command",
        "queued_ms": "when the command was queued, in milliseconds since 1970",
        "state": "the command's state: `waits`, `stored` or `failed`",
        "at_ms": "time of the last attempt; 0 if there was none",
        "text": "the message of the last attempt, or what the command is waiting for",
        "environment": "unused",
        "sources": (
            "the files and directories that the command uploads, each with `path` and `key`. `disks` has the UUIDs of"
            " the file systems that held the path when the command was queued"
        ),
        "refused": (
            "number of consecutive attempts in which too few nodes accepted the files; retries then become less"
            " frequent"
        ),
    },
    FolderQuota: {
        "path": "the folder",
        "quota_bytes": "its quota",
        "used_bytes": "the size of the current files in it and its subfolders",
    },
    ExpectedBackup: {
        "key": "the key that must get new versions",
        "every_ms": "the longest allowed time between two versions",
        "stored_ms": "when the current version was stored; 0 if the key does not exist",
        "due_ms": "when the next version is due",
        "overdue": "true if that time has passed",
    },
    RememberedFolder: {
        "machine": "the name of the node or operator whose machine syncs the folder",
        "node": "its id",
        "path": "the directory on that machine",
        "key": "the folder in the cluster",
        "state": "`new`, `synced`, `failing`, `waiting`, `silent` or `paused`",
        "success_ms": "the last success, which is saved once a day; 0 for none",
        "error": "the last error, which may have ended; empty for none",
        "error_ms": "when that error began",
    },
    SuggestionEntry: {
        "kind": "the kind of suggestion",
        "dismissed": "true if suggestions of this kind are hidden",
        "summary": "the text of a current suggestion in the list; otherwise empty",
    },
    AlertTried: {
        "id": "id of the receiver",
        "error": "why the delivery failed; empty if any node has sent the alert",
        "nodes": "for the name of each node that has tried, why its delivery failed; empty if it has sent the alert",
    },
    AccountOutcome: {
        "id": "id of the user or service account",
        "result": (
            "what the import did with the account: `created`, `would be created`, `unchanged`, `exists`, `differs`,"
            " `skipped`, `left out`, or `only here` (the access key is in dfs but not in the export)"
        ),
        "notes": (
            "texts that explain the result, and that name any parts of the account's policies which dfs cannot express"
        ),
        "complete": (
            "false if the account was not fully imported, or if it differs from the access key that already exists"
        ),
    },
    LinkEntry: {
        "id": "id of the link, for `access revoke` and `access resume`",
        "path": "the shared file, or the shared folder with a slash at its end",
        "issuer": "name of the access key that has shared it",
        "issuer_id": "id of that access key",
        "created_ms": "when the link was created, in milliseconds since 1970",
        "expires_ms": "when the link expires, in milliseconds since 1970",
        "paused": "whether the link shows nothing, because the shared file or folder has left its path",
        "resumable": "whether the link is paused and something else is at its path, which `access resume` would share",
    },
    AccessEntry: {
        "created_ms": "when the access key was created, in milliseconds since 1970",
        "made_by": "id of the operator that created the access key; empty if unknown or created on a node's machine",
        "ended": "whether the entry is a public permission that has ended, because its bucket was removed or renamed",
    },
    Mismatch: {
        "kind": "`added` (only in the local directory), `removed` (only in the cluster) or `changed`",
        "key": "the file's key",
        "path": "the file's local path; empty if it is only in the cluster",
        "newer": (
            "for a changed file, the side with the later modification time: `folder` (the local directory) or `store`"
            " (the cluster); empty if neither is later"
        ),
    },
    SyncOutcome: {
        "act": (
            "the action: `store`, `retrieve`, `rename`, `touch` (only the local mtime and permissions were set),"
            " `remove` (from the cluster), `delete` (locally) or `conflict` (the local file became a conflict copy)"
        ),
        "path": "the local path; empty for `remove`",
        "other": "the old key or path of a renamed file, or the path of a conflict copy",
    },
    FolderState: {
        "id": "id of the synced folder",
        "state": (
            "`starting`, `same` (in sync), `working` (comparing or transferring changes), `waits` (for your"
            " confirmation), `trouble` (the folder or some files failed; they are retried automatically), `paused` or"
            " `stopped` (the sync service is not running)"
        ),
        "since_ms": "when the folder entered its state, in milliseconds since 1970",
        "run_ms": "when the folder's last sync ended; 0 if there was none",
        "compared_ms": "when the whole folder was last compared; 0 if never",
        "files": "number of files that exist both locally and in the cluster",
        "pending_files": "number of files that are not in sync yet",
        "pending_bytes": "bytes that still have to be uploaded or downloaded for the pending files",
        "pending": (
            "the first few pending files: `act` (as for `sync`, or `held` until you answer), `name` (relative to the"
            " folder), `size`, and for an upload `stored_ms`, when the cluster got its current version, or 0"
        ),
        "excluded": "number of files and directories that patterns exclude",
        "conflicts": "paths of conflict copies, which are made when both sides have changed a file",
        "questions": "the changes that wait for your confirmation (fields in a separate table)",
        "problem": "why the folder cannot be synced now",
        "problems": "the first 200 files that cannot be synced now, with the reasons",
        "failed_files": "number of files that cannot be synced now",
        "left_out_files": "number of files that are never synced although no pattern excludes them, such as sockets",
        "left_out": "the first 200 of those files, with the reasons",
        "kept_copies": "the path of each kept copy of a `.dfsignore`, with its note; delete it to sync its files",
        "notes": "remarks about the whole folder, such as directories that cannot be watched for changes",
        "recent": "the most recent sync actions, each with its time (`at_ms`), its kind (`act`) and the file's `name`",
        "wish_ms": "when you made the last request that the sync service has carried out, such as a confirmation",
        "cause": "`problem` without its advice; may be empty although there is a `problem`",
        "advice": "what to do about `cause`, or empty",
        "unwatched": (
            "number of directories that cannot be watched, and are instead checked for changes at intervals of 30 s"
            " or more"
        ),
    },
    LocalNode: {
        "name": "name of the node: `n1`, `n2` and so on",
        "node_id": "id of the node; empty before its first start",
        "pid": "the node's process id; null if it is not running",
        "state": "the node's state: `running`, `stopped`, `crashed` or `starting`",
        "rejection": "why the cluster has rejected or removed the node; otherwise empty",
        "locked": "whether the node waits to be unlocked; its state is then `starting`",
    },
    VaultCover: {
        "restorable": "true if the cluster could be restored from its vaults alone",
        "until_ms": "time of the vaults' newest restore point; 0 if there is none",
        "newer": "number of files that were stored or removed after that restore point",
        "vaults": "number of vaults",
        "missing_chunks": "number of chunks that no reachable vault has; -1 if they are not counted yet",
        "text": "a text that explains whether a restore would work; empty while that is unknown",
        "drilled": (
            "the last restore drill (a trial restore): its time (`at_ms`; 0 if none has run), its result (`ok`,"
            " `text`), and how many `files` it found and `read`"
        ),
        "snapshot": "number of the cluster's newest catalog snapshot",
        "snapshot_on": (
            "for each reachable vault's id, the number of the snapshot in its restore point; 0 if that is damaged or"
            " only in the deletion hold"
        ),
        "deleted": "number of versions that were purged or expired after the snapshot; `newer` includes them",
        "summary": "the part of `text` that says what the vaults could restore, or why they could not",
        "receipts": (
            "for each vault's id, its newest restore point: the snapshot's `number` and time (`taken_ms`), when the"
            " vault completed it (`completed_ms`), its `chunks` there, whether they all still exist (`is_intact`), and"
            " the `vaults` that have everything together (empty if this one alone does)"
        ),
        "fills": (
            "for the id of each reachable vault that lacks chunks: the size of those that it has (`done_bytes`) and"
            " lacks (`left_bytes`), and the estimated seconds until it has all (`eta_s`; -1 if unknown, or if they do"
            " not fit)"
        ),
    },
    Repair: {
        "total": "number of copies that have been missing since the cluster last had all its copies",
        "left": "number of copies that are still missing",
        "left_bytes": "total size of the copies that are still missing",
        "rate": "speed of the repair in bytes per second",
        "eta_s": "estimated seconds until the repair is done; -1 if unknown, or if there is no space for the copies",
        "waits_for": "names of the nodes that need more free space before the repair can finish",
    },
    PendingFree: {
        "chunks": "number of chunks that await garbage collection",
        "bytes": "total size of the chunks that await garbage collection, counting one copy of each",
        "condemned_chunks": "how many of the waiting chunks are being deleted now",
        "condemned_bytes": "total size of the chunks that are being deleted now, counting one copy of each",
        "next_s": "seconds of log time until the next chunk is deleted; -1 if no chunk is waiting",
    },
    VersionsLost: {
        "first": "the first version number that was lost",
        "last": "the last version number that was lost",
        "kept": (
            "the highest version number that a sync treats as older than the lost versions; 0 if the owner"
            " deliberately restored an earlier state, whose versions then all count as newer"
        ),
    },
    Room: {
        "free_bytes": "total size of the files that can still be stored with all their copies; -1 if unknown",
        "offered_bytes": (
            "used plus free space of all nodes that have reported since the responding node started; a disk that"
            " several nodes share counts once"
        ),
        "full": "ids of the nodes that will fill up before the others",
        "left_bytes": "space that stays unused on the other nodes when the nodes in `full` have filled up",
        "beyond_vaults_bytes": (
            "total size of the files that fit in addition to `free_bytes`, but would get no copy on a vault"
        ),
    },
    Problem: {
        "kind": "one of the [kinds](problems.md); later releases may add more",
        "severity": "`error`, `warning` or `suggestion`",
        "summary": "the problem in plain words",
        "details": "the same with counts and causes; empty if the summary says everything",
        "nodes": "short ids of the nodes that it is about",
        "subject": "tells apart problems of one kind on the same nodes, such as the name of a worker",
        "remedy": "what to do (fields in a separate table)",
        "in_health": "true if `reasons` mentions it too",
        "since_ms": "when the problem started; 0 for a suggestion, and if that is not known",
    },
    Remedy: {
        "text": "the advice; may be empty",
        "command": "the arguments of `dfs-core`, if one command is the remedy or its first step; never from a vault",
        "node": "short id of the node on whose machine the remedy applies; empty if any full node will do",
        "upgrade": "short ids of the machines that are too old to connect, if upgrading them is the first step",
    },
    Finding: {
        "check": "what was checked",
        "state": "`ok`, `note` or `wrong`",
        "text": "the result",
        "advice": "the suggested fix; may be empty",
        "problems": "the problems that the line states",
    },
    UnfinishedMove: {
        "source": "the folder that is being moved",
        "target": "the folder to which the files are being moved",
        "started_by": "name of the node or operator that started the move",
        "started_ms": "when the move began, in milliseconds since 1970",
        "running": "true if the move is running, and false if it was interrupted",
    },
    DataSize: {
        "logical_bytes": ("sum of the file sizes of all versions; -1 on a vault, and until the sizes are counted"),
        "physical_bytes": "size of one copy of all versions after compression and deduplication; -1 if unknown",
        "saved_bytes": "space that compression and deduplication save for each copy; -1 if unknown",
    },
    Load: {
        "processor": "CPU usage of the machine in percent; -1 if unknown",
        "memory": "memory usage of the machine in percent; -1 if unknown",
        "disk": "percentage of the time in which the node's disk was busy; -1 if unknown",
        "read_bytes_s": "bytes per second that are read from the node's disk",
        "written_bytes_s": "bytes per second that are written to the node's disk",
        "received_bytes_s": "bytes per second that the machine receives over the network",
        "sent_bytes_s": "bytes per second that the machine sends over the network",
        "own_processor": "the part of `processor` that the node itself uses",
        "own_memory_bytes": "memory that the node itself uses",
    },
    HeldDay: {
        "ago_s": "seconds for which the vault has run since the cluster deleted these chunks",
        "left_s": "seconds that the vault must still run until it has freed all these chunks",
        "chunks": "number of held chunks that the cluster deleted on this day",
        "bytes": "total size of the chunks counted in `chunks`",
    },
    Question: {
        "path": "the directory or mount point that the question is about",
        "text": "why the sync service needs your confirmation",
        "wish": "a text that says what `folder resume --accept` would do; empty if that answer is not possible",
        "count": "number of files that the question is about",
        "about": "a hash that identifies the files that the question is about",
        "returned": "true if a new folder has files whose keys were deleted or renamed; `--accept` uploads them",
        "went_back": "true if files have gone back to older versions or lost their content, false if they are missing",
        "deletes": "false if the question is about a changed disk or a merge, and `--accept` would delete nothing",
        "unmounted": "true if the cause is a disk that is not mounted",
        "renamed_to": "the new name, if the folder was renamed in the cluster",
        "rename_id": "a text that identifies that rename",
        "merges": "true if the first sync would merge the directory with other files; `--accept` allows that",
    },
    AlertSent: {
        "number": "sequence number of the alert",
        "node": "id, in Base64, of the node that sent the alert",
        "at_ms": "when the alert was sent, by the clock of the node that sent it",
        "text": "the text of the alert, with one line for each problem",
        "is_good": "true if the alert reports that nothing is wrong any more",
        "told": "all problems that the receivers have been told about, in this alert or in earlier ones",
    },
    Freeable: {
        "kind": "the kind of data: `deleted`, `unfinished`, `copies`, `removed` or `versions`",
        "count": "number of items of this kind",
        "bytes": "space that deleting this data would free, counting one copy",
        "disk_bytes": "space that deleting this data would free on all nodes together; -1 if unknown",
        "expiry": "a text that says when dfs deletes this data automatically",
        "unerased": "true if freeing this kind also erases what purged files have left on the nodes",
    },
}
