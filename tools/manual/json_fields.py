"""The meaning of each field that `--json` prints, for json_page.py."""

from __future__ import annotations

import msgspec

from dfs_core.cli.commands.du_diff import Difference
from dfs_core.cli.commands.queue_uploads import Job
from dfs_core.cli.mount_report import MountStatus
from dfs_core.client.folders.check import Mismatch
from dfs_core.client.folders.sync_pass_state import SyncOutcome
from dfs_core.client.sync_service.state import FolderState
from dfs_core.encoding.admin_messages import (
    AccessEntry,
    AccessKey,
    FileMended,
    FolderTotal,
    HealthFound,
    HealthItem,
    HealthReport,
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
from dfs_core.encoding.alert_messages import AlertsListed, AlertTried, Receiver
from dfs_core.encoding.control_messages import (
    ChunkHolders,
    CollectReported,
    FileStored,
    Invited,
    KeyDetail,
    KeyEntry,
    NodeStatus,
    OperatorStatus,
    PeerStatus,
    SettingEntry,
    Transfer,
)
from dfs_core.encoding.space_messages import FolderCopies, FreeableFound
from dfs_core.encoding.trash_messages import DeletedEntry
from dfs_core.local import LocalNode
from dfs_core.model.space_account import CATEGORIES, SpaceAccount
from dfs_core.s3_import.minio_users import AccountOutcome

VAULTS = (
    "whether the cluster could be restored from the vaults: `restorable`, `until_ms` (time of their newest catalog"
    " snapshot), `newer` (files stored or removed since then), `vaults`, `missing_chunks` (chunks on no reachable"
    " vault; -1 if not counted), `text`, `deleted` (versions purged or expired since then, which count as `newer`),"
    " `snapshot` (number of the newest catalog snapshot) and `snapshot_on` (by id"
    " of each reachable vault, the number of its newest complete snapshot; 0 if it has none)"
)
COMMON: dict[str, str] = {  # fields that have the same meaning in several objects
    "key": "the file's key",
    "surplus_copies": "number of copies on nodes where they do not belong",
    "surplus_wait": "why the surplus copies still exist, and until when; empty if there are none",
    "most_copies": "the highest number of copies that applies to a file; 0 without files or from an older node",
    "version": "the version number",
    "size": "size of the file in bytes",
    "chunks": "number of chunks in the file",
    "bytes": "total size of the file's chunks",
    "name": "the name that it was given",
    "role": "the member's role: `full`, `vault` or `operator`",
    "listen": "address on which the node listens for other nodes",
    "control": "path of the node's control socket",
    "data_dir": "the node's data directory",
    "up_s": "seconds since the node became ready",
    "reasons": "texts that explain the health state",
    "capacity": "bytes that the node offers",
    "free": "free space of the node in bytes",
    "copies_found": "a list whose item N is the number of chunks with N reachable copies",
    "under_chunks": "number of under-replicated chunks",
    "under_bytes": "size of the under-replicated chunks, counting one copy of each",
    "absent_chunks": "number of chunks without a reachable copy; an offline node may have one",
    "lost_chunks": "number of chunks without any copy, which no offline node could have either",
    "repair": (
        "progress of the repair: `total` and `left` (copies), `left_bytes`, `rate` (bytes per second) and `eta_s` (-1"
        " if unknown, or if the copies do not fit); `waits_for` names the nodes that must get free space first"
    ),
    "vaults": VAULTS,
    "zone": "the node's zone: a group of nodes that can fail together",
    "invited_by": "id of the node or operator that invited this member; empty if unknown",
    "can": "the limit of the access key: `add` (no deletions), `write-only`, `policy` (see `policies`) or empty",
    "access_key_id": "id of the access key",
    "read_only": "whether the access key is read-only",
    "bucket": "the only bucket that the access key may use; empty for all buckets; for several, a text with a `/`",
    "buckets": "`bucket` and `prefix` of each bucket if the access key has several; otherwise empty",
    "policies": "for an imported MinIO user: lists of statements, each of which must allow a request; otherwise empty",
    "prefix": "the access key may use only objects whose keys begin with this prefix",
    "kind": "how the receiver gets alerts: `mail`, `webhook` or `ntfy`",
    "shown": "the receiver's address without secrets",
}
MEANINGS_OF_FIELDS: dict[type[msgspec.Struct], dict[str, str]] = {
    KeyEntry: {
        "version": "the version number; later versions have higher numbers, across all keys",
        "mtime_ns": "modification time of the file, in nanoseconds since 1970",
        "mode": "the file's permissions; 0 if not set",
        "stored_ms": "when the version was stored, in milliseconds since 1970 by the storing node's clock",
        "chunks": "number of chunks, including the bases of deltas; 0 if the file is stored inline in the catalog",
        "removed": "whether this version is a tombstone, which marks the key as removed",
        "hash": "BLAKE3 hash of the file in hex; empty for `find` and `history`",
        "stored_by": "id of the node that stored the version",
        "copies": "number of copies of the file's least replicated chunk; -1 if not counted",
        "attributes": "names and values that a program stored with the version; empty in listings",
        "log_ms": "when the version was stored, in log time; -1 if unknown",
        "renamed_from": "in a history, the key from which a rename brought this version; otherwise empty",
        "renamed_to": "in a history, the current key of the file if this tombstone is from a rename; otherwise empty",
    },
    FolderTotal: {
        "folder": "the folder, ending in a slash; empty for the whole cluster",
        "files": "number of files in the folder, including subfolders",
        "bytes": "total size of the files counted in `files`",
    },
    FolderCopies: {
        "path": "a folder or a single file; empty for all files that no other entry covers",
        "copies": "target number of copies",
        "chosen": "whether the number was set for this path, rather than inherited",
        "files": "number of files, not counting subfolders that have a different number of copies",
        "bytes": "total size of the files counted in `files`",
        "disk_bytes": "disk space that the files need on all nodes with the target number of copies",
        "actual_bytes": "estimated disk space that the files use now on reachable nodes; -1 from an older node",
        "surplus_bytes": "the part of `actual_bytes` that is waiting for deletion",
        "shared_bytes": "the part of `actual_bytes` that stays for files with the same content and more copies",
        "blocked_bytes": "size of the missing copies that wait for a node without free space",
        "chunk_bytes": "size of one copy of the files' distinct chunks; -1 from an older node",
        "possible_copies": "`copies`, limited by the number of nodes; 0 from an older node",
    },
    Difference: {
        "before": "the key's version at the start time (fields as for `ls`); null if it did not exist",
        "now": "the key's version at the end time; null if it did not exist",
        "kind": "`added`, `changed`, `removed` or `renamed`",
        "key": "the file's key",
        "old_key": "the previous key of a renamed file; otherwise empty",
        "replaced": "the file that a rename replaced, like `before`; otherwise null",
    },
    DeletedEntry: {
        "key": "the key of a file, or a folder that ends in a slash",
        "deleted_ms": "when the file, or the last file of the folder, was deleted, in milliseconds since 1970",
        "size": "size of the file, or total size of the folder's deleted files",
        "files": "number of deleted files in the folder; 1 for a file",
        "last": "the file's last version (fields as for `ls`); null for a folder",
    },
    KeyDetail: {
        "entry": "the version (fields as for `ls`)",
        "holders": "for each node id, the number of the version's chunks that the node holds",
        "placed": "for each node id, the number of the version's chunks that the node should hold",
        "chunks": "with `--chunks`, each chunk in order (see below); otherwise empty",
        "history": "versions of the key, newest first (fields as for `ls`)",
        "stale": "true if no leader has confirmed the result, so it may be out of date",
        "parts": "sizes of the parts that the file was composed of, as by a multipart upload; otherwise empty",
    },
    ChunkHolders: {
        "address": "BLAKE3 hash of the encrypted chunk",
        "length": "number of the file's bytes in this chunk; 0 for the base of a delta",
        "holders": "ids of the nodes that hold the chunk",
        "placed": "ids of the nodes that should hold the chunk",
    },
    FileStored: {
        "key": "the key under which the file was stored",
        "version": "number of the new version",
        "hash": "BLAKE3 hash of the file in hex; empty if the file was skipped",
        "new_chunks": "number of the file's chunks that the cluster did not have yet",
        "sent_bytes": "encrypted bytes that had to be sent or written, in chunks or in the log",
        "copies": "number of durable copies of the least replicated chunk when the version was committed",
    },
    NodeStatus: {
        "node": "id of the responding node",
        "cluster": "id of the node's cluster",
        "name": "name of the node",
        "version": "the release of dfs that the node runs",
        "state": "the node's state: `starting`, `ready` or `stopping`",
        "advertise": "addresses at which the node asks other nodes to reach it",
        "pid": "the node's process id",
        "health": "health of the cluster: `HEALTHY`, `DEGRADED`, `AT RISK` or `LOST`",
        "copies": "target number of copies, limited by the number of nodes",
        "durable_copies": "the write quorum: how many durable copies an upload waits for",
        "leader": "id of the leader; empty if none is known",
        "term": "the current Raft term",
        "commit_index": "log index up to which entries are committed",
        "applied_index": "log index up to which this node has applied entries",
        "voters": "ids of the voters",
        "keys": "number of files",
        "versions": "number of stored versions",
        "logical_bytes": "total size of all current files",
        "chunks": "number of chunks on this node",
        "capacity": "bytes that this node offers",
        "durability": "the node's [setting](settings.md#one-node) `durability`: `durable` or `relaxed`",
        "recovery_confirmed": "whether the recovery sheet was confirmed to be in a safe place",
        "peers": "the members (fields as for `peers`)",
        "transfers": "uploads and downloads that are running or have just ended (see below)",
        "stored_bytes": "bytes of files stored through this node since it started",
        "served_bytes": "bytes of files retrieved through this node since it started",
        "resync_length": "number of copies that this node still has to make or move",
        "damaged": "number of damaged copies found on this node since it started",
        "secret_epoch": "number of the current cluster secret; `rotate` increases it",
        "pending_free": (
            "unreferenced chunks that await garbage collection, counting one copy of each: `chunks`, `bytes`,"
            " `condemned_chunks` and `condemned_bytes` (being deleted now), `next_s` (seconds of log time until the"
            " next chunk is due; -1 if there is none)"
        ),
        "health_age_s": "seconds since the leader's last health report; -1 if none was received",
        "gaps": "texts that name running nodes which cannot reach each other",
        "alarms": "texts that describe problems of this node",
        "repair_bytes_s": "repair rate limit of each node in bytes per second; 0 if unlimited, -1 if unknown",
        "wanted_copies": "the setting `copies`, even if there are fewer nodes; 0 if unknown",
        "folders": "folders that `dfs-core sync --watch` keeps in sync through this node",
        "held": (
            "deleted chunks under this vault's deletion hold: `hold_s` (length of the hold in seconds; -1 if this node"
            " deletes immediately), `chunks`, `bytes`"
        ),
        "dead": "bytes of deleted chunks that are still inside this node's packs; -1 from an older node",
        "metadata": "disk space of this node's log and catalog; -1 from an older node",
        "reserve": "disk space that this node's chunks must leave free; -1 from an older node",
        "abandoned_files": (
            "for each node id, the number of files that only an old catalog of that node still lists, because the"
            " cluster lost them in a forced recovery or a rollback; `recovery lift` empties this field"
        ),
        "reservations": "the three largest reservations of uploads in progress: `key`, `bytes` and `node`",
        "unfinished_moves": (
            "the newest 32 folder moves that have not ended: `source`, `target`, `started_by` (a node's or operator's"
            " name), `started_ms` and `running` (false if the move was interrupted)"
        ),
        "versions_lost": (
            "ranges of version numbers that were lost before a recovery: `first`, `last` and `kept` (versions up to"
            " this number are older than the lost ones; 0 if the owner chose this snapshot, so that all count as newer)"
        ),
        "room": (
            "the space on all nodes that have reported since this node started, counting each disk once: `free_bytes`"
            " (size of the files that still fit, with all their copies; -1 if unknown), `offered_bytes` (used and free"
            " space of the nodes), `full` (ids of the nodes that will fill up before the others), `left_bytes` (space"
            " that is then left on the others), `beyond_vaults_bytes` (size of the files that fit after `free_bytes`,"
            " but without a copy on a vault)"
        ),
        "data": (
            "all versions together: `logical_bytes` (sum of their sizes), `physical_bytes` (one copy, after compression"
            " and deduplication) and `saved_bytes`; -1 from a vault, an older node, or while they are being counted"
        ),
    },
    FreeableFound: {
        "kinds": (
            "what can be deleted: `kind`, `count`, `bytes` (for one copy), `disk_bytes` (on all nodes; -1 if unknown)"
            " and `expiry` (when it is deleted automatically)"
        ),
        "held": "the vaults that hold deleted chunks: `node`, `bytes`",
        "accounts": "the space account of each node; empty if the responding node is older than 0.10.0",
        "paused": "why garbage collection is paused, so that nothing can be freed; otherwise empty",
        "as_of": "the newest version number when the figures were counted; -1 from a node older than 0.10.0",
        "stale": "true if no majority has confirmed the figures",
    },
    SpaceAccount: {
        "node": "id of the node",
        "name": "name of the node",
        "role": "`full`, `vault` or `witness`",
        "used": (
            "bytes by [category](../space.md#what-uses-the-space), without empty and unknown ones: "
            + ", ".join(f"`{category}`" for category in CATEGORIES)
        ),
        "capacity": "bytes that the node offers for chunks",
        "free": "bytes that are free for chunks; -1 if the node has not reported",
        "reserve": "disk space that chunks must leave free; -1 if unknown",
        "reservations": "bytes that uploads through this node have reserved and not yet written",
        "reachable": "false if the figures come from the node's last report",
        "complete": "true if the data directory was measured; false for an unreachable or older node",
        "object_storage": "true if the node keeps its chunks in object storage",
    },
    HeldFound: {
        "hold_s": "length of the deletion hold in seconds",
        "chunks": "number of held chunks that match the options",
        "days": (
            "all held chunks, grouped by days of the vault's running time since the cluster deleted them: `ago_s`,"
            " `left_s` (until they are freed), `chunks`, `bytes`"
        ),
    },
    SnapshotEntry: {
        "number": "the snapshot number; later snapshots have higher numbers",
        "taken_at": "index of the last log entry that the snapshot includes",
        "epoch": "number of the cluster secret with which the snapshot is encrypted",
        "size": "size of the catalog in the snapshot",
        "age_s": "seconds of log time since the snapshot was taken",
        "known": "number of nodes that have a pointer to this snapshot or to a newer one",
    },
    SecretRotated: {
        "epoch": "number of the new cluster secret",
        "holding": "ids of the full nodes that have the new secret",
        "waiting": "ids of the full nodes that will fetch it when they are back online",
    },
    Transfer: {
        "id": "id of the transfer",
        "direction": "the kind of transfer: `store`, `retrieve` or `repair`",
        "state": "the transfer's state: `active`, `done`, `failed` or `cancelled`",
        "bytes_done": "bytes of the file that are transferred; for an upload, bytes that have reached the write quorum",
        "bytes_total": "bytes to transfer; -1 for a stream of unknown length",
        "rate": "bytes per second over the last few seconds",
        "elapsed_s": "seconds since the transfer began",
        "copies": "for each node id, the number of chunks that the node has acknowledged",
        "error": "why the transfer failed",
        "bytes_copied": "for an upload, bytes of the file that have the target number of copies",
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
        "applied": "log index up to which the member has applied entries",
        "version": "the release of dfs that the node runs",
        "sent_bytes": "bytes sent to the member on the current connection",
        "received_bytes": "bytes received from the member on the current connection",
        "error": "why there is no connection to the member",
        "unheard_by": "ids of the running nodes that receive nothing from this member",
        "banned_s": "seconds until the responding node ends its ban of the member; 0 if there is no ban",
        "full": "whether the member has no room for another chunk",
        "crowded": "whether other data has filled the member's disk or quota",
        "name": "the member's name, which is unique in the cluster; the start of its id if it has none",
        "gateways": "addresses of the S3 gateways that use this member (`dfs-core serve s3`)",
        "via": "id of the node that relays the connection, if neither side can connect to the other directly",
        "load": (
            "the load on the member's machine, rounded coarsely: `processor` (CPU), `memory` and `disk` in percent"
            " (-1 if unknown), disk and network traffic in bytes per second, and the node's own share"
            " (`own_processor`, `own_memory_bytes`)"
        ),
    },
    MountStatus: {
        "directory": "the mount point",
        "source": "`dfs:`, the mounted folder, and `@TIME` after `--at`",
        "state": "`mounted`, `stale` (its process has ended) or `unresponsive`; or its service is `starting`, "
        "`failing` or `unmounted`",
        "at_login": "whether a service mounts the folder at login",
        "detail": "why the mount's service is failing",
    },
    OperatorStatus: {
        "node": "id of the operator",
        "name": "the operator's name, or the start of its id",
        "can": "the operator's permission: `read`, `store` or `manage`",
        "seen_s": "seconds since the operator's last request to any node; -1 if none is known",
    },
    Invited: {
        "line": "the invitation; keep it secret until it is used",
        "role": "the role of the new member",
        "expires_s": "seconds for which the invitation is valid",
    },
    LayoutFound: {
        "most_copies": "like `copies`, or higher if a folder with files has more; 0 from an older node",
        "revision": "log index of the last change to the layout",
        "copies": "target number of copies, limited by the number of nodes",
        "nodes": "the nodes (see below)",
        "usable_bytes": "total size of the files that fit, with this number of copies",
        "stored_bytes": "size of one copy of everything that is stored",
        "stale": "true if no leader is reachable, so the result may be out of date",
        "room": "the same as `room` of `status`",
    },
    LayoutNode: {
        "node": "id of the node",
        "role": "`full` or `vault`",
        "state": "`joined`, `draining` or `out`",
        "up": "whether the responding node can reach this node",
        "chunks": "number of chunks that the node holds, as last reported; -1 if unknown",
        "bytes": "bytes that the node holds, as last reported; -1 if unknown",
        "placed_bytes": "bytes that the node should hold",
        "held_chunks": "number of referenced chunks that the node holds; -1 if unknown",
        "name": "the node's name, as in `peers --json`",
        "away_s": "for an intermittent node, the seconds for which it may be offline; otherwise 0",
        "witness": "whether the node is a witness: a vault that votes if there are only two full nodes",
    },
    LayoutPreviewed: {
        "revision": "revision of the layout that would be changed",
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
        "refused": "why the change is not possible; empty if it is",
        "storing_after": "number of nodes that would store chunks; -1 from an older node",
        "lost_files": "for a removal, up to 100 versions that would have no reachable copy, as in `health --items`",
        "more_lost": "true if there may be more versions than `lost_files` lists",
        "lost_unknown": "why `lost_files` could not be determined; otherwise empty",
        "folder_copies": "the highest number of copies of a folder with files, as far as there are nodes for it, or 0",
        "removal_refused": "for a removal, why `remove` without `--force` would be refused; otherwise empty",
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
        "chunks": "number of chunks whose deletion was started, or would be with `--dry-run`",
        "bytes": "size of the chunks counted in `chunks`, with one copy of each",
        "pending": "the garbage that remains afterwards (fields as for `pending_free` of `status`)",
        "off": "why garbage collection is not possible now; empty if it is",
    },
    HealthFound: {
        "report": "the leader's newest health report (see below)",
        "state": "health as the responding node sees it now: `HEALTHY`, `DEGRADED`, `AT RISK` or `LOST`",
        "age_s": "seconds since the report was received; -1 if there is none",
    },
    HealthReport: {
        "state": "health at the time of the report: `HEALTHY`, `DEGRADED`, `AT RISK` or `LOST`",
        "term": "Raft term of the leader that made the report",
        "number": "the report number; later reports of a term have higher numbers",
        "chunks": "number of referenced chunks",
        "bytes": "size of the chunks counted in `chunks`, with one copy of each",
        "unknown_chunks": "number of orphans: stored chunks that nothing refers to",
        "unknown_bytes": "size of the orphans, counting one copy of each",
        "uncounted_buckets": "number of partitions (of 4,096) that this leader has not counted yet",
    },
    HealthItem: {
        "size": "size of the file in bytes",
        "short": "number of the file's chunks that are under-replicated",
        "copies": "number of copies of the file's least replicated chunk",
        "lost": "number of chunks that no node has any more",
    },
    FileMended: {
        "mended": "number of chunks that had no reachable copy and were restored",
        "missing": "number of chunks that are still missing, because the given file differs or they cannot be rebuilt",
    },
    ScrubStatus: {
        "checked": "number of chunks checked in the current scrub pass",
        "total": "number of chunks on this node",
        "damaged": "number of damaged chunks found in the current pass",
        "missing": "number of chunk files that were missing at the end of the last pass",
        "elapsed_s": "seconds that the node has been running since the pass began",
        "period_s": "seconds that a pass should take at most (the setting `scrub_ms`)",
        "late": "whether the pass is taking much longer than `period_s`",
        "hurried": "whether the pass runs without long pauses, because a user requested it",
        "tours": "number of completed passes",
        "last_checked": "number of chunks checked in the last pass",
        "last_damaged": "number of damaged chunks found in the last pass",
        "catalog": "a problem with one of the node's databases, found at the end of the last pass; empty if none",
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
        "pace": "the worker's throttle: idle time divided by work time",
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
            "for a mail command, the id (in Base64) of the only node that has it; empty if all nodes know the address"
        ),
        "changed": "a number that increases with each change",
        "removed": "unused",
    },
    AlertsListed: {
        "receivers": "the receivers of alerts (fields as for `alerts add`)",
        "sent": (
            "the most recent alerts, newest last: `number`, `node` (the sender's id in Base64), `at_ms` (by the"
            " sender's clock), `text`, `is_good` (true if it only reports that problems have ended), `told` (the"
            " problems that have been reported as of this alert)"
        ),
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
            "the files that it stores: `path`, `key`, and `disks` (the UUID for each mount point) as they were when it"
            " was queued"
        ),
        "refused": (
            "number of consecutive attempts in which too few nodes accepted the files; retries then become less"
            " frequent"
        ),
    },
    AlertTried: {
        "id": "id of the receiver",
        "error": "why the delivery failed; empty if the alert was sent",
    },
    AccountOutcome: {
        "id": "id of the user or service account",
        "result": "created, would be created, unchanged, exists, differs, skipped, left out, or only here",
        "notes": "the reasons, and the parts of its policies that dfs cannot express",
        "complete": "false if something was left out, or if the existing access key differs",
    },
    AccessEntry: {
        "created_ms": "when the access key was created, in milliseconds since 1970",
        "made_by": "id of the operator that created the access key; empty if unknown or created on a node's machine",
    },
    Mismatch: {
        "kind": "`added` (only in the local directory), `removed` (only in the cluster) or `changed`",
        "key": "the file's key",
        "path": "the file's local path; empty if it is only in the cluster",
        "newer": (
            "for a changed file, the side with the later mtime: `folder` (local) or `store` (the cluster); empty if"
            " neither is later"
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
        "run_ms": "when the last run ended; 0 if there was none",
        "compared_ms": "when the whole folder was last compared; 0 if never",
        "files": "number of files that both sides have",
        "pending_files": "number of files that are not in sync yet",
        "pending_bytes": "bytes that still have to be uploaded or downloaded for the pending files",
        "pending": "the first few pending files: `act` (as for `sync`), `name` (relative to the folder) and `size`",
        "excluded": "number of files and directories that patterns exclude",
        "conflicts": "paths of conflict copies, which are made when both sides have changed a file",
        "questions": (
            "what needs your confirmation: `path` (of the folder or disk), `text`, `count` (of files), `about` (a hash"
            " that identifies these files) and `wish` (what `--delete` would do; empty if nothing)"
        ),
        "problem": "why the folder cannot be synced now",
        "problems": "files that cannot be synced now, with the reasons",
        "notes": "remarks about the whole folder, such as directories that cannot be watched for changes",
        "recent": "the most recent actions: `at_ms`, `act` and `name`",
        "wish_ms": "time of the user's last request (such as a confirmation) that the sync service has carried out",
        "unwatched": "number of directories in which changes are noticed only by a check every 30 s or more",
    },
    LocalNode: {
        "name": "name of the node: `n1`, `n2` and so on",
        "node_id": "id of the node; empty before its first start",
        "pid": "the node's process id; null if it is not running",
        "state": "the node's state: `running`, `stopped`, `crashed` or `starting`",
        "rejection": "why the cluster has rejected or removed the node; otherwise empty",
    },
}
