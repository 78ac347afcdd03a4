"""Write docs/cli.md and docs/json.md from the commands: `python docs/make_cli.py`. A test says when it is due.

Verbs, exit codes and JSON fields come from the code; only what a field means is said here.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import click
import msgspec

from dfs_core.cli.commands.queue import Job
from dfs_core.cli.main import ALIASES, SECTIONS, dfs_core_command
from dfs_core.cli.run import EXIT_CODES, MEANINGS
from dfs_core.client.folders.check import Mismatch
from dfs_core.client.folders.sync_run import SyncOutcome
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
    KeyChange,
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
from dfs_core.encoding.space_messages import FolderCopies
from dfs_core.local import LocalNode

PLACE = Path(__file__).with_name("cli.md")
JSON_PLACE = PLACE.with_name("json.md")
USUAL = 20  # an option of so many commands is described once

INTRODUCTION = """# The command line

<!-- Made by docs/make_cli.py from the code; edit it there. -->

`dfs-core COMMAND --help` describes a command in full. `python -m dfs_core` is the same program. [json.md](json.md) has
the fields of `--json`.

## Which node a command uses

The first of these that is given:

1. `--connect HOST:PORT` or `--operator-dir DIR`: a node on another machine (see below);
2. `--control SOCKET`: a node's control socket;
3. `--data-dir DIR`: a node's data folder;
4. the environment variable `DFS_CONNECT`, as `--connect`; else `DFS_DATA_DIR`;
5. this machine's own node, made by `dfs-core init` or `join` without `--data-dir`. It is in `node` below `DFS_HOME` or
   the platform's folder for user data (`~/.local/share/dfs` on Linux);
6. on a machine without its own node: the first node of the local cluster (`dfs-core local up`) that answers.

If that node does not run, the command says how to start it and does not try the next place, so a file never goes to the
wrong cluster. On a machine with both, name a node of the local cluster with `--data-dir`; `dfs-core local status` lists
the folders. `dfs_core.client.Client.connect()` uses the same order from 5 on.

`init`, `join` and `node` use `--data-dir`, else `DFS_DATA_DIR`, else `node` below `DFS_HOME`.

**From another machine.** `dfs-core invite --role operator` on a node prints an invitation. `dfs-core join INVITATION`
on any machine creates an operator directory (`--data-dir`, else `DFS_OPERATOR_DIR`, else `operator` below `DFS_HOME`).
With it, every command accepts `--connect HOST:PORT` and talks to that node over TLS, if it is a member.
Of several addresses (`--connect A:7000,B:7000`, also in `DFS_CONNECT`), and with `--operator-dir` alone, it uses the
first node that answers. An operator may do what its invitation allows (`--can`), except what needs the machine of a
full node: inviting full nodes, secrets, and who gets alerts. `dfs-core remove` ends the access.

**When a node ends or hangs,** `sync --watch`, `serve s3` and the dashboard go on with another one of the local cluster.
With an operator's folder, `sync` and the dashboard use the whole cluster. `--data-dir` and `--control` name one node,
for which they wait.

## Output

Results go to standard output. Errors and hints go to standard error, in lines that begin with `dfs-core: `.
`DFS_DEBUG=1` prints the traceback instead. Long transfers show a progress bar on a terminal, never in a pipe.

On a terminal, control characters and invisible characters in names are shown as escapes like `\\x1b`. Into a pipe,
names are written unchanged; use `ls -0` if they may contain newlines. JSON is ASCII with escapes.

An answer that no leader has confirmed is marked on standard error: `may be stale: no leader has confirmed it`.

## Paths and keys

- A file is stored under its name, with `--prefix P` under `P/` and its name, with `--key K` under `K`. Standard input
  (`-`) needs `--key`.
- `store -r FOLDER` stores every file below it under the folder's name and the file's path in it: `photos/2024/a.jpg`.
- A key has 1 to 4096 bytes of UTF-8 without NUL. None of its parts is empty, `.` or `..`. In a file name,
  a byte that is not UTF-8 is written as `‛x` and two hex digits, and restored when the file is retrieved.
- Symbolic links to files are followed. In a folder, links to folders, dangling links, sockets, pipes and devices are
  reported and not stored. `--links keep` stores all links as links.
- `store -r` skips files that are already stored with the same content. `store FILE` always makes a new version, but
  does not send chunks again that the cluster has.
- `sync FOLDER KEY` uses the same names as `store -r` and `retrieve -r`, but the folder's own name is not part of them:
  `FOLDER/a.jpg` is `KEY/a.jpg`.
- `retrieve KEY` writes to the last part of the key in the current folder, `-o PATH` to `PATH` or, if that is a folder,
  into it, `-o -` to standard output. `retrieve -r KEY -o PATH` writes everything below `KEY/` below `PATH`, never
  outside of it.
- A retrieved file appears complete or not at all: it is written under a hidden name (`.….dfs-partial`), compared with
  its BLAKE3, synced and renamed. The next run continues a partial file. Modification time and permissions are restored,
  except set-user-id and the like.
- `b3:` and 64 hex digits name the file with that BLAKE3, under whatever key.
- `--range A-B` includes both ends, as in HTTP: `0-0` is one byte. `A-` reads to the end, `-N` the last N bytes.
- Sizes: `500G` and `500GiB` are 500 × 2^30 bytes, `500GB` 500 × 10^9. Durations: `90s`, `30m`, `1h`, `7d`, `1h30m`.

## Local clusters

`dfs-core local up` creates and starts nodes that keep running: `n1`, `n2`, `n3` on ports 3000, 7000 and 5000 of this
machine, more on 5001, 5002, …; with `--base-port P` on P, P+1, …. If a port is in use, the node gets the next free one
and the command says so. Run again, it starts stopped nodes and creates missing ones. The cluster's folder contains
`cluster.json` (the nodes), `recovery-sheet.txt`, and for each node `data/`, `node.log` and `ready.json`. If a node's
data is lost, `dfs-core remove` it: the next `local up` makes a new one. To delete a local cluster, run `dfs-core local
down` and remove the folder.
"""

VAULTS = (
    "whether the vaults alone could restore everything: restorable, until_ms (time of their newest catalog snapshot),"
    " newer (files stored or removed since), vaults, missing_chunks (on no reachable vault; -1: not counted), text"
)
COMMON: dict[str, str] = {  # the same in several of them
    "key": "the key",
    "version": "number of the version",
    "size": "bytes of the file",
    "chunks": "chunks it consists of",
    "bytes": "their bytes",
    "name": "the name it was given",
    "role": "full, vault or operator",
    "listen": "address on which it accepts other nodes",
    "control": "its control socket",
    "data_dir": "its data folder",
    "up_s": "seconds since it became ready",
    "reasons": "why, in words",
    "capacity": "bytes it offers",
    "free": "bytes it still takes",
    "copies_found": "how many chunks have no copy, one, two, … that can be reached, by position",
    "under_chunks": "chunks with fewer copies than wanted",
    "under_bytes": "their bytes, one copy of each",
    "absent_chunks": "chunks without a copy that can be reached; a node that is away may have one",
    "lost_chunks": "chunks without a copy, while no node is away that could have one",
    "repair": "copies being restored: total, left, left_bytes, rate (bytes/s), eta_s (-1: unknown)",
    "vaults": VAULTS,
    "zone": "failure zone",
    "invited_by": "id of the node or operator who asked for its invitation; empty: unknown",
    "can": "`add`: it deletes nothing; empty: no such limit",
    "access_key_id": "its id",
    "read_only": "it allows no changes",
    "bucket": "the only bucket that it may use; empty: all",
    "prefix": "with which all objects begin that it may use",
    "kind": "mail, webhook or ntfy",
    "shown": "its address without secrets",
}
MEANINGS_OF_FIELDS: dict[type[msgspec.Struct], dict[str, str]] = {
    KeyEntry: {
        "version": "number of this version; a greater one is later, over all keys",
        "mtime_ns": "modification time of the stored file, nanoseconds since 1970",
        "mode": "its permissions; 0: not set",
        "stored_ms": "when it was stored, milliseconds since 1970 by the storing node's clock",
        "chunks": "number of its chunks; 0: kept in the catalog",
        "removed": "this version removes the key",
        "hash": "BLAKE3 of the file, hex; empty for `find` and `history`",
        "stored_by": "id of the node that stored it",
        "copies": "copies of its least replicated chunk; -1: not counted",
        "attributes": "names and values that a program stored with the version; empty in listings",
        "log_ms": "when it was stored, in the log's own time; -1: unknown",
    },
    FolderTotal: {
        "folder": "the folder with a slash at the end; empty: everything",
        "files": "number of files in it and in its folders",
        "bytes": "their size",
    },
    FolderCopies: {
        "path": "the folder, or a single file; empty: all files that are in none of the others",
        "copies": "how many copies of each chunk are wanted",
        "chosen": "it has a number of its own",
        "files": "number of files, without those in folders below it that have another number",
        "bytes": "their size",
        "disk_bytes": "what this takes on all disks, with all copies",
    },
    KeyChange: {
        "before": "its version at the first moment (fields as for `ls`); null: it did not exist",
        "now": "its version at the second moment, likewise",
    },
    KeyDetail: {
        "entry": "the version (fields as for `ls`)",
        "holders": "node id → how many of its chunks that node holds",
        "placed": "node id → how many of its chunks belong there",
        "chunks": "with `--chunks`: each chunk in order (see below); else empty",
        "history": "versions of the key, newest first (fields as for `ls`)",
        "stale": "no leader confirmed the answer",
        "parts": "sizes of the parts that the file was composed of; empty: it has none",
    },
    ChunkHolders: {
        "address": "BLAKE3 of the sealed chunk",
        "length": "bytes of the file in it",
        "holders": "ids of the nodes that hold it",
        "placed": "ids of the nodes it belongs on",
    },
    FileStored: {
        "key": "the key it was stored under",
        "version": "number of the new version",
        "hash": "BLAKE3 of the file, hex; empty if it was skipped",
        "new_chunks": "of these, chunks that the cluster did not have",
        "sent_bytes": "sealed bytes that had to be sent or written, in chunks or in the log",
        "copies": "durable copies of its least replicated chunk at the commit",
    },
    NodeStatus: {
        "node": "id of the answering node",
        "cluster": "id of its cluster",
        "name": "its name",
        "version": "of the program",
        "state": "starting, ready or stopping",
        "advertise": "addresses it gives to other nodes",
        "pid": "its process",
        "health": "HEALTHY, DEGRADED, AT RISK or LOST",
        "copies": "copies wanted of each chunk",
        "durable_copies": "durable copies a store waits for",
        "leader": "id of the leader it follows; empty: none known",
        "term": "of the log",
        "commit_index": "log index up to which entries are decided",
        "applied_index": "log index up to which they are applied here",
        "voters": "ids of the nodes that count for majorities",
        "keys": "files",
        "versions": "versions kept",
        "logical_bytes": "bytes of all current files",
        "chunks": "chunks held here",
        "capacity": "bytes this node offers",
        "durability": "durable or relaxed",
        "recovery_confirmed": "the recovery sheet was confirmed to be in a safe place",
        "peers": "the members (fields as for `peers`)",
        "transfers": "stores and retrieves under way and just ended (see below)",
        "stored_bytes": "bytes of files stored through this node since its start",
        "served_bytes": "bytes of files retrieved through it since its start",
        "resync_length": "copies that this node still has to make or move",
        "damaged": "bad copies found here since its start",
        "secret_epoch": "number of the secrets in force",
        "pending_free": "chunks to be deleted because nothing refers to them, one copy each: chunks, bytes,"
        " condemned_chunks, condemned_bytes (being deleted), next_s (log time until the next one; -1: none)",
        "health_age_s": "seconds since the leader's last report on the chunks; -1: none was heard",
        "gaps": "which running nodes do not hear each other, in words",
        "alarms": "problems of the answering node itself, in words",
        "repair_bytes_s": "limit of each node for repair, bytes per second; 0: none; -1: unknown",
        "wanted_copies": "the setting `copies`, however few nodes there are; 0: unknown",
        "folders": "folders that `dfs-core sync --watch` keeps synchronised through the answering node",
        "held": "what a vault still has although it was ordered to delete it: hold_s (for how long each chunk is held,"
        " in seconds; -1: this node deletes at once), chunks, bytes",
        "versions_lost": "numbers of versions that were lost before a recovery: first, last, kept (versions up to this"
        " number are older than these; 0: all count as newer, since the owner has chosen this state)",
        "room": "the space of all nodes that have reported since this one started, each disk counted once: free_bytes"
        " (of files that still fit, with all copies; -1: unknown), offered_bytes (what nodes hold and still take), full"
        " (ids of the nodes that are full then, if others are not), left_bytes (what these others have left)",
    },
    HeldFound: {
        "hold_s": "seconds for which chunks are held",
        "chunks": "held chunks, of those that were asked for",
        "days": "all that is held, by days of the vault's running time since it was ordered away: ago_s, left_s (until"
        " it is freed), chunks, bytes",
    },
    SnapshotEntry: {
        "number": "of the snapshot; a greater one is later",
        "taken_at": "log index up to which it goes",
        "epoch": "number of the secrets that it is sealed under",
        "size": "bytes of the catalog in it",
        "age_s": "seconds of log time since it was taken",
        "known": "nodes that keep a pointer to it, or to a newer one",
    },
    SecretRotated: {
        "epoch": "number of the secret epoch that is in force now",
        "holding": "ids of the full nodes that hold its secret",
        "waiting": "ids of those that fetch it when they are back",
    },
    Transfer: {
        "id": "id of the transfer",
        "direction": "store, retrieve or repair",
        "state": "active, done, failed or cancelled",
        "bytes_done": "of the file",
        "bytes_total": "-1: a stream of unknown length",
        "rate": "bytes a second over the last seconds",
        "elapsed_s": "seconds since it began",
        "copies": "node id → chunks it has acknowledged",
        "error": "why it failed",
        "bytes_copied": "when storing: bytes of the file that have all wanted copies",
    },
    PeerStatus: {
        "node": "id of the member",
        "member_state": "joined, draining, out or removed",
        "liveness": "self, up, suspect, down or unknown, as the answering node sees it",
        "addresses": "where it can be reached",
        "voter": "it counts for majorities",
        "leader": "it leads the log",
        "seen_s": "seconds since it was last heard; -1: never",
        "rtt_ms": "round trip; -1: unknown",
        "chunks": "chunks it holds",
        "applied": "log index it has applied",
        "version": "of its program",
        "sent_bytes": "to it, on the link that is open",
        "received_bytes": "from it, on the link that is open",
        "error": "why there is no link",
        "unheard_by": "running nodes that do not hear this one",
        "banned_s": "seconds for which the answering node still refuses it; 0: not banned",
        "name": "its name, unique in the cluster; the beginning of its id if it has none",
        "gateways": "addresses of the gateways that run beside it (`dfs-core serve`)",
        "via": "id of the node that relays the link, if neither side can dial the other one",
        "load": (
            "how busy its machine is, in coarse steps: `processor`, `memory` and `disk` in percent (-1: unknown), bytes"
            " a second of disk and network, and the node's own part (`own_processor`, `own_memory_bytes`)"
        ),
    },
    OperatorStatus: {
        "node": "id of the operator",
        "name": "its name, or the beginning of its id",
        "can": "`read`, `store` or `manage`",
        "seen_s": "seconds since its last request to any node; -1: none is known",
    },
    Invited: {
        "line": "the invitation; a secret until it is used",
        "role": "what the new node may do",
        "expires_s": "for how long it can be used",
    },
    LayoutFound: {
        "revision": "the log index of its last change",
        "copies": "how many copies of each chunk are wanted, as far as there are nodes for them",
        "nodes": "the nodes (below)",
        "usable_bytes": "how much fits, in so many copies",
        "stored_bytes": "one copy of everything that is stored",
        "stale": "no leader reachable: the node answers from what it last knew",
        "room": "as `room` of `status`",
    },
    LayoutNode: {
        "node": "its id",
        "role": "`full` or `vault`",
        "state": "`joined`, `draining` or `out`",
        "up": "the answering node hears it",
        "chunks": "chunks it holds, as last reported; -1: unknown",
        "bytes": "bytes it holds, as last reported; -1: unknown",
        "placed_bytes": "bytes it should hold",
        "held_chunks": "chunks that it holds and that are in use; -1: unknown",
        "name": "its name, as in `peers --json`",
        "away_s": "for how many seconds it may be away without being missed",
        "witness": "a vault that votes if there are only two full nodes",
    },
    LayoutPreviewed: {
        "revision": "of the layout that would be changed",
        "copies_before": "wanted copies now",
        "copies_after": "wanted copies afterwards",
        "moved_chunks": "copies of chunks that have to be made",
        "moved_bytes": "their bytes",
        "usable_before": "how much fits now",
        "usable_after": "how much fits afterwards",
        "at_risk_chunks": "chunks with too few copies until they are copied again",
        "lost_chunks": "chunks without any copy left",
        "nodes": "of each node `node`, and the bytes placed on it `before` and `after`",
        "exact": "calculated from all chunks; else the numbers are estimates",
        "refused": "why the change cannot be made; empty when it can",
        "storing_after": "number of nodes that would store chunks; -1: unknown (older node)",
    },
    SettingEntry: {
        "name": "of the setting",
        "value": "current value",
        "default": "default value",
        "least": "smallest value",
        "most": "largest value",
        "means": "its meaning",
    },
    CollectReported: {
        "chunks": "condemned now, or due with `--dry-run`",
        "bytes": "of these, one copy each",
        "pending": "as `pending_free` of `status`, after that",
        "off": "why nothing is collected; empty if it is",
    },
    HealthFound: {
        "report": "of the leader (see below)",
        "state": "HEALTHY, DEGRADED, AT RISK or LOST, as the answering node sees it now",
        "age_s": "seconds since the report was heard; -1: none was",
    },
    HealthReport: {
        "state": "HEALTHY, DEGRADED, AT RISK or LOST, as it was when this was counted",
        "term": "of the leader that counted",
        "number": "of the report; a later one has a greater one",
        "chunks": "that something refers to",
        "bytes": "of these, one copy each",
        "surplus_copies": "copies on nodes where they do not belong",
        "unknown_chunks": "stored chunks that nothing refers to",
        "unknown_bytes": "of these, one copy each",
        "uncounted_buckets": "of 4,096 parts of all chunks, those that this leader has not counted",
    },
    HealthItem: {
        "size": "of the file, in bytes",
        "short": "of these, how many have fewer copies than wanted",
        "copies": "copies of the chunk with the fewest",
        "lost": "chunks that no node has any more",
    },
    FileMended: {
        "mended": "chunks that had no reachable copy and were restored",
        "missing": "chunks without a copy: the given file has other bytes there",
    },
    ScrubStatus: {
        "checked": "chunks of this node checked in this tour",
        "total": "chunks it holds",
        "damaged": "of those checked, how many were damaged",
        "missing": "chunk files that were gone at the end of the last tour",
        "elapsed_s": "seconds the node was up since the tour began",
        "period_s": "seconds a tour may take (the setting scrub_ms)",
        "late": "the tour takes much longer than that",
        "hurried": "it runs without rests, as requested",
        "tours": "completed tours",
        "last_checked": "chunks checked in the tour before",
        "last_damaged": "of them, how many were damaged",
        "catalog": "what is wrong with the catalog, as found at the end of the last tour; empty: nothing",
    },
    RepairStarted: {
        "hurried": "ids of the nodes that repair at once",
        "silent": "ids of the nodes that did not answer",
        "workers": "the repair workers of the answering node (fields as for `workers`)",
    },
    KeyVerified: {
        "good": "copies that were read again and are intact",
        "damaged": "copies that were damaged; they are set aside and fetched again",
        "missing": "copies missing on the nodes where they belong; they are fetched",
        "unreachable": "copies on nodes that did not answer",
        "lost": "chunks of which no good copy was found",
    },
    WorkerStatus: {
        "name": "its name in commands",
        "state": "busy, resting, idle, paused or stopped",
        "paused": "paused by a user; a running step still ends",
        "pace": "rest divided by work",
        "waiting": "items waiting for it, as far as it knows",
        "oldest_s": "age of the oldest item in seconds; -1: none, or unknown",
        "done": "items done since the node's start",
        "done_bytes": "their bytes",
        "rate": "items per second over the last seconds",
        "rate_bytes": "bytes a second over the last seconds",
        "last_error": "the last error; empty: none",
        "last_error_s": "its age in seconds; -1: none",
        "detail": "its current state, in words",
    },
    AccessKey: {
        "secret_access_key": "its secret",
    },
    Receiver: {
        "id": "its id, for `alerts remove` and `alerts test`",
        "address": "unused",
        "node": "Base64 of the id of the only node that has this command; empty: all nodes know the address",
        "changed": "grows with each change",
        "removed": "unused",
    },
    AlertsListed: {
        "receivers": "who is told (fields as for `alerts add`)",
        "sent": "the newest messages, the last one at the end: number, node (Base64 of the sender's id), at_ms (by its"
        " clock), text, is_good (it tells only that problems ended), told (what is known after it)",
    },
    Job: {
        "id": "its id, for `queue remove`",
        "words": "the command",
        "folder": "in which it runs",
        "queued_ms": "when it was queued, milliseconds since 1970",
        "state": "waits, stored or failed",
        "at_ms": "when it was tried last; 0: not yet",
        "text": "what it said then, or what it waits for",
        "environment": "unused",
        "sources": "what it stores: path, key, and disks (mount point → UUID) as they were when it was queued",
        "refused": "how many times in a row too few nodes could take the files; it is then tried less often",
    },
    AlertTried: {
        "id": "id of the receiver",
        "error": "why it was not reached; empty: the message was sent",
    },
    AccessEntry: {
        "created_ms": "when it was created, milliseconds since 1970",
        "made_by": "id of the operator who created it; empty: created on a node's machine, or unknown",
    },
    Mismatch: {
        "kind": "`added` (only in the folder), `removed` (only in the store) or `changed`",
        "key": "its key",
        "path": "its path; empty if it is only in the store",
        "newer": "of a changed file: the side with the later date, `folder` or `store`; empty: neither",
    },
    SyncOutcome: {
        "act": (
            "`store` and `retrieve` (copied to the other side), `rename`, `touch` (only time and permissions were set"
            " on disk), `remove` (in the store), `delete` (on disk), `conflict` (the file on disk was set aside)"
        ),
        "path": "the file on disk; empty for `remove`",
        "other": "the old key or path of a renamed file; the new path of one that was set aside",
    },
    FolderState: {
        "id": "id of the folder",
        "state": (
            "`starting`, `same`, `working` (changes are compared or under way), `waits` (for an answer), `trouble`"
            " (tried again by itself), `paused` or `stopped` (nothing keeps it the same)"
        ),
        "since_ms": "since when it is in this state, milliseconds since 1970",
        "run_ms": "when it was last compared; 0: never",
        "compared_ms": "when all of it was last compared; 0: never",
        "files": "number of files on both sides",
        "pending_files": "number of files that are not the same yet",
        "pending_bytes": "what is still to be stored and retrieved for them",
        "pending": "the first ones: `act` (as for `sync`), `name` below the folder, and `size`",
        "excluded": "number of files and folders that patterns leave out",
        "conflicts": "paths of files that were set aside, since both sides had changed them",
        "questions": (
            "what it waits for: `path` of the folder or disk, `text`, `count` of files, what stands for exactly these"
            " files (`about`), and what `--delete` would do (`wish`; empty: nothing)"
        ),
        "problem": "why nothing is synchronised now",
        "problems": "files that cannot be synchronised now, with the reasons",
        "notes": "about the whole folder, such as what the system does not let it watch",
        "recent": "what was done last: `at_ms`, `act` and `name`",
        "wish_ms": "when the last answer was given that it has followed",
    },
    LocalNode: {
        "name": "n1, n2, …",
        "node_id": "its id; empty before its first start",
        "pid": "its process; null: none runs",
        "state": "running, stopped, crashed or starting",
    },
}

PRINTED: list[tuple[str, type[msgspec.Struct], dict[str, str]]] = [
    ("`ls --json`, `find --json`: one object a key; `history --json`: one object a version", KeyEntry, {}),
    ("`du --json`, folders in `ls --folders --json`: one object a folder", FolderTotal, {}),
    ("`copies --json`: one object a folder", FolderCopies, {}),
    (
        "`diff --json`: one object a key",
        KeyChange,
        {
            "kind": "`added`, `changed`, `removed` or `renamed`",
            "key": "the key",
            "old_key": "its name before it was renamed; else empty",
        },
    ),
    ("`stat --json`: one object", KeyDetail, {}),
    ("An item of `chunks` in `stat --json`", ChunkHolders, {}),
    (
        "`store --json`: one object a file",
        FileStored,
        {"path": "the path that was read", "unchanged": "it was already stored and skipped"},
    ),
    ("`check --json`: one object a file that is not the same", Mismatch, {}),
    ("`sync --json`: one object a file that was not the same, also with `--dry-run`", SyncOutcome, {}),
    ("`status --json`: one object", NodeStatus, {}),
    ("An item of `transfers` in `status --json`", Transfer, {}),
    ("`peers --json`: one object a member", PeerStatus, {}),
    ("`peers --operators --json`: one object an operator", OperatorStatus, {}),
    ("`invite --json`: one object", Invited, {}),
    ("`settings --json`: one object a setting", SettingEntry, {}),
    ("`access create --json`: one object", AccessKey, {}),
    ("`access list --json`: one object a key", AccessEntry, {}),
    ("`layout --json`: one object", LayoutFound, {}),
    ("`nodes` of `layout --json`", LayoutNode, {}),
    ("`layout set --json`: one object", LayoutPreviewed, {}),
    ("`health --json`: one object", HealthFound, {}),
    ("`report` of `health --json`", HealthReport, {}),
    ("`health --items --json`, `lost --json`: one object a version", HealthItem, {}),
    ("`lost KEY --from FILE --json`: one object", FileMended, {}),
    ("`held --json`: one object", HeldFound, {}),
    (
        "`folder list --json`, `folder add --json`: one object a folder",
        FolderState,
        {
            "path": "its path",
            "key": "the key folder",
            "direction": "`up`, `down` or `both`",
            "delete": "whether what is deleted on one side goes from the other",
        },
    ),
    ("`queue --json`: one object a command", Job, {}),
    ("`alerts add --json`: one object", Receiver, {}),
    ("`alerts list --json`: one object", AlertsListed, {}),
    ("`alerts test --json`: one object a receiver", AlertTried, {}),
    ("`scrub --json`: one object", ScrubStatus, {}),
    ("`repair --json`: one object", RepairStarted, {}),
    ("`verify --json`: one object a key", KeyVerified, {}),
    ("`workers --json`: one object a worker", WorkerStatus, {}),
    ("`rotate --json`: one object", SecretRotated, {}),
    ("`collect --json`: one object", CollectReported, {}),
    (
        "`recovery snapshot --json`: one object a snapshot",
        SnapshotEntry,
        {"nodes": "nodes that should know of it"},
    ),
    ("`local up --json`, `local status --json`: one object a node", LocalNode, {}),
]

PLAIN = """
## `init --json`: one object

`node_id`, `cluster_id`, `data_dir`, `recovery_sheet` (the sheet's text: whoever has it can read every file).

## `join --json`: one object

`node_id`, `cluster_id`, `role`, `data_dir`.

## `recovery restore --json`: one object

`node_id`, `cluster_id`, `data_dir`, `keys`, `taken_ms` (time of the restored state; 0: unknown), `lost`
(`key` and `version` of each version with lost chunks); or `join` (a line for `dfs-core join`) and `node`
when a full node is alive.

## `recovery drill --json`: one object

`ok`, `snapshot`, `taken_ms`, `keys`, `vaults` (who answered), `read` and `read_bytes` (files compared), `lost` (`key`,
`version`, `current`), `damaged` (`key`, `error`), `passed_over` (newer snapshots, and why they cannot be used).

## `recovery files --json`: one object a state, without `--at`

`number` (of the snapshot), `since_ms` (when it arrived), `files`, `bytes`, and compared with the state before: `added`,
`changed`, `removed`, and `cliff` (more than a tenth of the files was changed or removed).

## `node`: one object, when it is ready

`event` (`"ready"`), `node_id`, `listen`, `control`, `pid`.

## `serve s3`: one object, when it is ready

`event` (`"ready"`), `url`.
"""


def document() -> str:
    """The whole page."""
    parts = [
        INTRODUCTION,
        "\n## Verbs\n",
        *_verbs(),
        *_options(),
        "\n## Exit codes\n\n",
        *_exit_codes(),
    ]
    return "".join(parts)


def json_document() -> str:
    """The page on `--json`."""
    return "".join(
        ("# Fields of `--json`\n\n<!-- Made by docs/make_cli.py from the code; edit it there. -->\n", *_json(), PLAIN)
    )


def _commands(found: click.Command, name: str = "") -> Iterator[tuple[str, click.Command]]:
    """All commands with their whole names; those of a group after it."""
    if name:
        yield name, found
    if isinstance(found, click.Group):
        context = click.Context(found)
        for each in found.list_commands(context):
            below = found.get_command(context, each)
            assert below is not None
            yield from _commands(below, f"{name} {each}".strip())


def _rows(command: click.Command) -> list[tuple[str, str]]:
    """The options of a command, as they are typed, and what they do."""
    context = click.Context(command)
    found = (each.get_help_record(context) for each in command.params if isinstance(each, click.Option))
    return [record for record in found if record is not None]


def _options() -> Iterator[str]:
    commands = [(name, command, _rows(command)) for name, command in _commands(dfs_core_command) if name not in ALIASES]
    usual = {row for row, count in Counter(row for *_, rows in commands for row in rows).items() if count >= USUAL}
    yield "\n## Options\n\nMost commands have these:\n\n| Option | |\n|---|---|\n"
    yield from (f"| `{_cell(option)}` | {_cell(text)} |\n" for option, text in sorted(usual))
    for name, command, rows in commands:
        if own := [row for row in rows if row not in usual]:
            arguments = "".join(
                f" {each.make_metavar(click.Context(command))}"
                for each in command.params
                if isinstance(each, click.Argument)
            )
            yield f"\n### `{name}{arguments}`\n\n| Option | |\n|---|---|\n"
            yield from (f"| `{_cell(option)}` | {_cell(text)} |\n" for option, text in own)


def _cell(text: str) -> str:
    return text.replace("|", "\\|")


def _verbs() -> Iterator[str]:
    for title, verbs in SECTIONS.items():
        yield f"\n### {title}\n\n| Verb | |\n|---|---|\n"
        yield from (f"| `{name}` | {verb.help} |\n" for name, verb in verbs.items())
    yield "\nAliases: " + ", ".join(f"`{alias}` is `{verb}`" for alias, verb in ALIASES.items()) + ".\n"


def _exit_codes() -> Iterator[str]:
    yield "| Code | Meaning | Kinds of error |\n|---|---|---|\n"
    for code, meaning in MEANINGS.items():
        kinds = ", ".join(f"`{kind}`" for kind, its_code in EXIT_CODES.items() if its_code == code)
        yield f"| {code} | {meaning} | {kinds} |\n"


def _json() -> Iterator[str]:
    yield "\nLists are printed as one object per line. Fields are never renamed; new ones may be added.\n"
    for title, struct, more in PRINTED:
        yield f"\n## {title}\n\n| Field | Meaning |\n|---|---|\n"
        for name in (*struct.__struct_fields__, *more):
            yield f"| `{name}` | {more.get(name) or MEANINGS_OF_FIELDS[struct].get(name) or COMMON[name]} |\n"


if __name__ == "__main__":
    PLACE.write_text(document(), encoding="utf-8")
    JSON_PLACE.write_text(json_document(), encoding="utf-8")
