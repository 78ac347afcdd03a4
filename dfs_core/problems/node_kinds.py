"""The kinds of problem that only the affected node can notice. It sends them to the full nodes in its report."""

from dfs_core.problems.kind import Delay, Kind
from dfs_core.problems.problem import ERROR, WARNING

CATALOG_DIFFERS = Kind(
    "catalog_differs",
    ERROR,
    "node",
    "The node's catalog or log contradicts those of others. Unless that ends within minutes, keep all data"
    " directories and follow the procedure for [two histories](../emergencies.md#two-histories).",
)
LOG_SPLIT = Kind(
    "log_split",
    ERROR,
    "node",
    "Two forced recoveries have each continued the cluster. Choose one, and let the machines of the other join again."
    " Then restart the vaults that show this, which refuse all full nodes until then.",
)
CLONED = Kind(
    "cloned",
    ERROR,
    "node",
    "Another process runs on a copy of a node's data directory. Stop one of the two, and never start it again.",
)
REFUSED = Kind(
    "refused",
    ERROR,
    "node",
    "Other nodes refuse the node's connections, for the reason in the message.",
)
CLOCK_WRONG = Kind(
    "clock_wrong",
    ERROR,
    "clock",
    "The node's clock differs from those of others by more than five minutes, so files get wrong dates. Sync it with a"
    " time server. Meanwhile the node [deletes nothing by a date](../troubleshooting.md#a-wrong-clock).",
)
CATALOG_MISSING = Kind(
    "catalog_missing",
    ERROR,
    "node",
    "The node's catalog was damaged, and it is fetching one from another full node. Start such a node if none runs.",
)
CATCH_UP_FAILED = Kind(
    "catch_up_failed",
    ERROR,
    "node",
    "The node is far behind, and cannot download the catalog. The message gives the reason, which is usually a full"
    " disk.",
)
DATABASE_UNCHECKED = Kind(
    "database_unchecked",
    ERROR,
    "node",
    "The scrub has found a database damaged, or could not read it. The node rebuilds a damaged one by itself. Check"
    " the disk, and scrub again.",
    command="scrub --now",
)
SCRUB_INCOMPLETE = Kind(
    "scrub_incomplete",
    ERROR,
    "node",
    "The last scrub could not read some chunks. Check the disk and the permissions of its files, and scrub again.",
    command="scrub --now",
)
SCRUB_OVERDUE = Kind(
    "scrub_overdue",
    ERROR,
    "node",
    "The node has not checked all its chunks within the setting `scrub_ms`. `dfs-core workers` shows whether the"
    " scrub is paused or throttled.",
)
DAMAGED_COPIES = Kind(
    "damaged_copies",
    ERROR,
    "disk errors",
    "Copies on the node's disk were damaged or have vanished, and the cluster replaces them. If that happens again,"
    " replace the disk. The problem ends after a scrub that reports none.",
    command="scrub --now",
)
GATEWAY_DOWN = Kind(
    "gateway_down",
    ERROR,
    "node",
    "The node's drive or S3 gateway cannot start, for example because its port is taken. The node keeps trying.",
)
GATEWAY_FROZEN = Kind(
    "gateway_frozen",
    ERROR,
    "gateways",
    "The process of a drive or an S3 gateway has not responded for 30 seconds. Kill it, as the message says. The node"
    " starts its own gateway again, for which restarting the node works too. Start one of `dfs-core serve` yourself.",
)
ADDRESS_UNUSABLE = Kind(
    "address_unusable",
    WARNING,
    "shared address",
    "The machine cannot have the [shared address](../failover.md), because the interface that was set up for it is"
    " down, has another name, or is in another subnet. Connect it again. If another interface is in the address's"
    " subnet, run `sudo dfs-core shared-address install` on that machine.",
    alert=Delay.USUAL,
    shown_after_s=10.0,  # a cable is plugged in again, or a lease is renewed
)
GATEWAY_CERTIFICATE = Kind(
    "gateway_certificate",
    ERROR,
    "gateways",
    "The certificate of a drive or an S3 gateway, or one of its chain, has expired or is not valid yet."
    " [Renew it](../certificates.md#renewing-it). This is a warning in its last 14 days, or later for a short-lived"
    " one from an authority. For that of the shared address, run `dfs-core shared-address replace-authority`.",
    alert=Delay.USUAL,
)
WORKER_PAUSED = Kind(
    "worker_paused",
    ERROR,
    "node",
    "A background worker is paused, which lasts across restarts. For `scrub` and `snapshot`, this is only a warning.",
    command="workers resume {}",
)
TASK_FAILING = Kind(
    "task_failing",
    ERROR,
    "node",
    "Every attempt of a background task has failed for ten minutes, and no other problem explains it. Remove the cause"
    " that the message names; the node keeps trying. For a task that the node can do without, such as port forwarding,"
    " this is only a warning.",
    names_files=True,
)
TASK_OVERDUE = Kind(
    "task_overdue",
    WARNING,
    "node",
    "Due work of a background worker has not advanced for two days, and no other problem explains it. The message"
    " names the obstacle. If a step does not end, restart the node.",
    names_files=True,
)
SECRET_MISSING = Kind(
    "secret_missing",
    ERROR,
    "node",
    "A full node lacks a version of the cluster secret, and cannot fetch it. Start the other full nodes. If none has"
    " it, restore it from a recovery sheet; for an earlier version, that case is only a warning.",
)
KEY_FILE_UNUSABLE = Kind(
    "key_file_unusable",
    WARNING,
    "autolock",
    "The node's [key file](../security.md#key-files-and-scripts) could not be read, or had the wrong key, at two checks"
    " a minute apart. Bring it back or set another. To do without it, remove the setting `key_file` and restart the"
    " node.",
    names_files=True,
)
PEER_BANNED = Kind(
    "peer_banned",
    ERROR,
    "node",
    "`dfs-core peers ban` keeps the node from connecting to another.",
    command="peers allow {}",
)
WITNESS_STOPPED = Kind(
    "witness_stopped",
    ERROR,
    "node",
    "The witness cannot use its log, and has stopped voting. Its chunks are not affected. Let another witness vote,"
    " as the message says.",
)
WITNESS_FILLING = Kind(
    "witness_filling",
    ERROR,
    "node",
    "The witness is running out of room for the log, which grows while a full node is offline. Start that node, or"
    " make space on the witness's disk.",
)
MASS_DELETION = Kind(
    "mass_deletion",
    ERROR,
    "node",
    "Within a day, the cluster has deleted more than a tenth of a vault's data, plus 337 MiB for old snapshots. The"
    " problem ends a day later, and cannot be dismissed, because an attacker could do that too. If you did not order"
    " the deletion, [act](../emergencies.md#if-a-machine-is-stolen-or-taken-over) before the deletion hold ends.",
)
NO_SNAPSHOTS = Kind(
    "no_snapshots",
    ERROR,
    "node",
    "A vault has received no catalog snapshot for two days. Check the full nodes.",
)
VAULT_ISOLATED = Kind(
    "vault_isolated",
    ERROR,
    "node",
    "No full node has connected to a vault for an hour. Only the vault itself can show this.",
)
HOLD_FULL = Kind(
    "hold_full",
    ERROR,
    "node",
    "A vault is full, partly with deleted chunks. Add a vault, wait, or [release them"
    " early](../vaults.md#deleting-held-chunks-early).",
)
CAPACITY_EXCEEDED = Kind(
    "capacity_exceeded",
    ERROR,
    "node",
    "The layout gives a vault more capacity than its own configuration allows. Lower it with `dfs-core layout set`.",
)
