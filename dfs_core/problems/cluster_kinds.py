"""The kinds of problem that each full node derives from its links, its catalog and the reports of the others."""

from dfs_core.problems.kind import Delay, Kind
from dfs_core.problems.problem import ERROR, WARNING

UNREACHABLE = Kind(
    "unreachable",
    ERROR,
    "links",
    "A node does not respond. Run `dfs-core doctor` on its machine, and check that the firewall allows TCP port"
    " 7420. Nodes behind different routers need [an open port or a relay](../multi-site.md). If the machine is dead,"
    " [replace it](../machines.md#replacing-a-machine).",
)
TOO_OLD = Kind(
    "too_old",
    ERROR,
    "links",
    "A node, or an operator's machine, runs a release that is [too old to"
    " connect](../troubleshooting.md#a-machine-is-too-old). Upgrade dfs there, and restart it. The machine keeps all"
    " its data, so do not remove or replace it.",
)
REJECTED = Kind(
    "rejected",
    ERROR,
    "links",
    "A node ran on an outdated copy of its data directory. [Let it rejoin](../emergencies.md#a-rejected-node).",
)
OTHER_RESTORE = Kind(
    "other_restore",
    ERROR,
    "links",
    "A restored node has taken a vault from this cluster, [after a rehearsal or a real"
    " restore](recovery-cases.md#if-a-restore-has-taken-the-vault). If the cluster was [restored"
    " twice](recovery-cases.md#if-the-cluster-was-restored-twice), a restore that no vault has accepted refuses new"
    " files.",
)
LOG_FULL = Kind(
    "log_full",
    ERROR,
    "node",
    "No files can be added, because the remaining disk space is reserved for deleting. [Free"
    " space](../space.md#freeing-space).",
)
DISK_CROWDED = Kind(
    "disk_crowded",
    ERROR,
    "room",
    "Other data has filled a node's disk or quota. Delete some, and the node resumes by itself.",
)
NODE_FULL = Kind(
    "node_full",
    ERROR,
    "room",
    "A node has no room for more copies. [Free space](../space.md#freeing-space), or add a disk or a node. On a"
    " vault, you can [release deleted files early](../vaults.md#deleting-held-chunks-early).",
    command="free",
)
FILES_ABANDONED = Kind(
    "files_abandoned",
    ERROR,
    "node",
    "A full node or a vault knows files that the cluster lost in a recovery or a rollback, so deleting is"
    " paused. Get them back as the message says. The alarm ends when all are stored again, or with `recovery lift`.",
    names_files=True,
    public_remedy=True,
)
FILES_INCOMPLETE = Kind(
    "files_incomplete",
    WARNING,
    "node",
    "A recovery has lost files whose chunks are not all on reachable machines. Start the machines that are off, or"
    " store the files again from your own copies. Deleting is paused until `recovery lift`, after"
    " which they are not named again.",
    command="recovery lift",
    names_files=True,
    public_remedy=True,
)
GC_PAUSED = Kind(
    "gc_paused",
    ERROR,
    "node",
    "The cluster deletes no old versions and no unused data after a recovery or a rollback. Resume that last, once you"
    " have checked that no files are missing.",
    command="recovery lift",
)
SNAPSHOT_STUCK = Kind(
    "snapshot_stuck",
    ERROR,
    "snapshot",
    "A vault has no room for the current catalog snapshot. Make space on it, or add a vault.",
    alert=Delay.DAY,
)
DRILL_FAILED = Kind(
    "drill_failed",
    ERROR,
    "vault backup",
    "The weekly test has shown that the [vaults](../vaults.md) could not restore everything. Remove the cause that"
    " it names, and repeat it.",
    command="recovery drill",
    alert=Delay.NONE,
)
BACKUP_OVERDUE = Kind(
    "backup_overdue",
    ERROR,
    "backups",
    "A key that the cluster [expects](../home-backup.md#did-it-work) has not got a new version in time. Check the"
    " machine that makes this backup. The problem ends with the next version. Its alert names the key.",
    by_date=True,
)
SHEET_UNCONFIRMED = Kind(
    "sheet_unconfirmed",
    ERROR,
    "recovery sheet",
    "Nobody has confirmed that the recovery sheet is in a safe place. Print it with `dfs-core recovery show` first."
    " The practice cluster needs none.",
    command="recovery confirm",
    alert=Delay.DAY,
)
LOCK_UNFINISHED = Kind(
    "lock_unfinished",
    WARNING,
    "recovery sheet",
    "The locking of the cluster has begun, but has not ended. Some nodes may open only with the new sheet, and others"
    " still give away all files. `dfs-core lock` continues with the same sheet.",
    command="lock",
    alert=Delay.DAY,
)
SHEET_UNPROVED = Kind(
    "sheet_unproved",
    WARNING,
    "recovery sheet",
    "The secret of a locked cluster was rotated. The old sheet opens every node until you have typed or scanned the"
    " code of the new one.",
    command="lock",
    alert=Delay.DAY,
)
SHEET_PROOF_OLD = Kind(
    "sheet_proof_old",
    WARNING,
    "recovery sheet",
    "The last machine of a locked cluster opens only with the sheet, so dfs asks for its code once a year. While the"
    " cluster runs, a lost sheet can still be printed again.",
    command="lock",
    alert=Delay.DAY,
    by_date=True,
)
NO_KEEPER_REACHED = Kind(
    "no_keeper_reached",
    WARNING,
    "autolock",
    "A running node under the cluster lock reaches no machine that could unlock it, so its next reboot needs the"
    " recovery sheet. Check or print the sheet. Then start the other machines, or add new ones on its network.",
    alert=Delay.USUAL,
    shown_after_s=30.0,
)
ADDRESS_UNHELD = Kind(
    "address_unheld",
    ERROR,
    "shared address",
    "No machine has the [shared address](../failover.md), so devices reach neither the drive nor S3. Run `sudo dfs-core"
    " shared-address install` on each machine with a gateway, also after you have changed the address.",
    shown_after_s=10.0,
)
ADDRESS_CONFLICT = Kind(
    "address_conflict",
    ERROR,
    "shared address",
    "Several machines have the shared address at once, which breaks the connections of devices. Usually [a firewall"
    " drops VRRP](../failover.md#what-the-network-must-allow).",
    shown_after_s=15.0,  # a machine that has died counts as running for up to ten seconds
)
GATEWAY_OFFLINE = Kind(
    "gateway_offline",
    ERROR,
    "shared address",
    "A machine with a drive or an S3 gateway is down, and no other serves its address. Start it. With a [shared"
    " address](../failover.md), another machine would take over.",
)
AWAY_TOO_LONG = Kind(
    "away_too_long",
    WARNING,
    "links",
    "An [intermittent node](../setting-up.md#laptops) has been offline for longer than it may. Start it.",
    alert=Delay.NONE,
)
ADDRESS_MISMATCH = Kind(
    "address_mismatch",
    WARNING,
    "shared address",
    "The gateways at the [shared address](../failover.md) differ in their port, or only some drives have your own"
    " certificate. Devices would fail when the address moves. `dfs-core shared-address` lists the gateways.",
    shown_after_s=15.0,  # the gateways do not all get a new authority at the same moment
)
LINK_BROKEN = Kind(
    "link_broken",
    WARNING,
    "links",
    "Two running nodes cannot reach each other. Check the firewalls and routes between them.",
)
NEARLY_FULL = Kind(
    "nearly_full",
    WARNING,
    "room",
    "Less than 10 % of a node's capacity is free. Once it has lasted ten minutes, the problem ends only at 15 %.",
    command="free",
    alert=Delay.USUAL,
)
QUOTA_NEARLY_FULL = Kind(
    "quota_nearly_full",
    WARNING,
    "room",
    "A folder uses at least 90 % of its [quota](../space.md#quotas). Delete files there, or raise the quota.",
    alert=Delay.USUAL,
    names_files=True,
)
UPLOADS_REFUSED = Kind(
    "uploads_refused",
    WARNING,
    "room",
    "In the last day, a quota, a full node or a full cluster has [refused uploads](quotas.md#refused-uploads), which"
    " a mounted drive may not have told its user. Make room, and save the files again. The problem names those that are"
    " now empty or missing, with the command that restores each.",
    alert=Delay.USUAL,
    names_files=True,
)
QUOTA_HISTORY_LARGE = Kind(
    "quota_history_large",
    WARNING,
    "room",
    "Less than a fifth of the cluster is free, and the"
    " [history of a folder](quotas.md#history-in-a-nearly-full-cluster) exceeds its quota, so the folder takes no files"
    " above 1 MiB. Delete that history with `dfs-core free --folder`, raise the quota, or add space.",
    alert=Delay.USUAL,
    names_files=True,
)
VAULTS_INCOMPLETE = Kind(
    "vaults_incomplete",
    WARNING,
    "vault backup",
    "For ten minutes, the vaults alone could not have restored everything. That is normal while they fill."
    " Otherwise, check that they run and have space.",
    shown_after_s=600.0,
)
VAULTS_OUTDATED = Kind(
    "vaults_outdated",
    WARNING,
    "vault backup",
    "For a day, the vaults' restore point has lacked changes although it is over a day old. Check that the vaults"
    " run, and that the worker `snapshot` is not paused.",
    shown_after_s=86_400.0,
    by_date=True,
)
FOLDER_WAITING = Kind(
    "folder_waiting",
    WARNING,
    "folders",
    "A synced folder [waits for your answer](../folders.md#when-a-folder-waits-for-an-answer). `dfs-core folder"
    " list` on its machine shows what to run. This lasts until a pass succeeds, even if the machine is off.",
    alert=Delay.USUAL,
    names_files=True,
    public_remedy=True,
)
FOLDER_FAILING = Kind(
    "folder_failing",
    WARNING,
    "folders",
    "A synced folder [is not up to date](../folders.md#when-a-folder-stops), or its directory or disk is missing."
    " `dfs-core folder list` on its machine shows why. This lasts until a pass succeeds, even if the machine is off.",
    names_files=True,
    public_remedy=True,
)
ALERT_UNDELIVERED = Kind(
    "alert_undelivered",
    WARNING,
    "alerts",
    "No full node could deliver an [alert](../alerts.md) or a heartbeat to a receiver, or all machines that have a mail"
    " receiver are offline. The nodes keep trying, at least every ten minutes. A successful test ends the problem.",
    command="alerts test {}",
)
MOVE_INTERRUPTED = Kind(
    "move_interrupted",
    WARNING,
    "moves",
    "After a crash or a timeout, each file of a moved folder is in either the old or the new one. Finishing the move"
    " never overwrites a file that was stored meanwhile, but names it and fails. To leave the files where they are,"
    " add `--give-up`.",
    command="mv -r -- {} {}",
    names_files=True,
)
