"""The kinds of problem that are the open steps after a theft or a recovery, in the order in which they are taken."""

from dfs_core.problems.kind import Delay, Kind
from dfs_core.problems.problem import ERROR, WARNING

THEFT = "theft"  # for `dismiss`: all steps after a theft; also the subject of its step `sheet_unconfirmed`
NO_SECRETS = "no_secrets"  # the subject of a review that no further step follows

THEFT_REVIEW = Kind(
    "theft_review",
    ERROR,
    THEFT,
    "Somebody else may have a removed machine. [Review](../emergencies.md#if-a-machine-is-stolen-or-taken-over) the"
    " members, access keys and settings, and look for missing files. Then confirm that, and the next step appears.",
    command="dismiss theft_review",
    alert=Delay.DAY,
)
THEFT_SECRET = Kind(
    "theft_secret",
    ERROR,
    THEFT,
    "A thief may know the cluster's secret. Switch to [new secrets](../emergencies.md#new-secrets), and print the new"
    " sheet. Dismissing this step also ends the later ones, which are useless without it.",
    command="rotate",
    alert=Delay.DAY,
)
THEFT_ACCESS_KEY = Kind(
    "theft_access_key",
    ERROR,
    THEFT,
    "An access key is older than the new secret, so a thief may know it. Revoke it, which locks out its programs,"
    " devices and links. Give a new key only to those that you recognise, with the same permissions and folders, which"
    " the command prints.",
    command="access revoke --by id -- {}",
    alert=Delay.DAY,
)
THEFT_AUTHORITY = Kind(
    "theft_authority",
    ERROR,
    THEFT,
    "A thief can pose as the shared address. [Replace its authority](authorities.md#after-a-theft), which locks out"
    " each device until it has the new one.",
    command="shared-address replace-authority",
    alert=Delay.DAY,
)
LOST_MACHINES = Kind(
    "lost_machines",
    WARNING,
    "recovery",
    "A [recovery](../emergencies.md#disasters) has removed full nodes. If they are destroyed or in your hands, say so"
    " to `recovery lift`, or dismiss this. Otherwise report one of them as stolen.",
    command="remove --stolen {}",
)
LOST_CHANGES = Kind(
    "lost_changes",
    WARNING,
    "recovery",
    "A recovery may have undone the latest `access revoke`, `remove`, `rotate` or `shared-address`, and a restore loses"
    " the expected backups. S3 and the drive stop with the machines that served them. Repeat or set up all that again,"
    " and confirm it, also with `recovery lift` at a terminal.",
    command="dismiss lost_changes",
)
NODES_NOT_REPLACED = Kind(
    "nodes_not_replaced",
    WARNING,
    "recovery",
    "The cluster has fewer full nodes than before its recovery. Let new ones join.",
)
OPERATORS_UNAWARE = Kind(
    "operators_unaware",
    WARNING,
    "recovery",
    "An operator has not reached the restored cluster. On its machine, run `dfs-core status --connect VAULT`, from"
    " which it learns the new address, and then `dfs-core status`. If that fails, delete its operator directory, and"
    " let it join again.",
)
NEWER_FILES = Kind(
    "newer_files",
    WARNING,
    "recovery",
    "Your computers may have files that are newer than the restored state. Most synced folders upload them by"
    " themselves. Upload the others with `sync` or `put -r`, and confirm that, also with `recovery lift` at a"
    " terminal.",
    command="dismiss newer_files",
)
ALERTS_LOST = Kind(
    "alerts_lost",
    WARNING,
    "recovery",
    "Vaults do not keep the receivers of [alerts](../alerts.md), so a restored cluster has none. Neither has a"
    " single full node that has lost `state.sqlite` and its backup. Add them again.",
)

AFTER_THEFT = (THEFT_REVIEW, THEFT_SECRET, THEFT_ACCESS_KEY, THEFT_AUTHORITY)
AFTER_RECOVERY = (LOST_MACHINES, LOST_CHANGES, NODES_NOT_REPLACED, OPERATORS_UNAWARE, NEWER_FILES, ALERTS_LOST)
BEFORE_LIFT = (THEFT_REVIEW, *AFTER_RECOVERY)  # `recovery lift` comes after these
