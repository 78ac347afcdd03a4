"""The kinds of problem that are found while the health of the files is determined (`model/audit/health.py`)."""

from dfs_core.problems.kind import Delay, Kind
from dfs_core.problems.problem import ERROR, REMARK, WARNING

DATA_LOST = Kind(
    "data_lost",
    ERROR,
    "files",
    "A part of some file has no copy left. Erase no disk, and follow the [emergency"
    " procedure](../emergencies.md#what-happened).",
    alert=Delay.WITH_STATE,
)
NO_MAJORITY = Kind(
    "no_majority",
    ERROR,
    "files",
    "Storing needs a majority of the voting nodes, such as two of three. Start the machines that are off, or check"
    " the links between them. If they are lost permanently, follow the [steps for"
    " disasters](../emergencies.md#disasters).",
    alert=Delay.WITH_STATE,
)
NO_LEADER = Kind(
    "no_leader",
    ERROR,
    "files",
    "The node knows no leader, or cannot follow it. An election takes a few seconds; otherwise the message gives the"
    " reason.",
    alert=Delay.WITH_STATE,
)
DATA_UNREACHABLE = Kind(
    "data_unreachable",
    ERROR,
    "files",
    "Some files cannot be read, because their only copies are on offline nodes or failed disks. Bring those back.",
    alert=Delay.WITH_STATE,
)
STORAGE_FAILED = Kind(
    "storage_failed",
    ERROR,
    "storage",
    "A node's disk or bucket hangs, returns errors, is read-only or not mounted, or has lost its chunks. The cluster"
    " treats the node as offline, and rebuilds its copies after ten minutes. Nothing is deleted from it, and it"
    " serves what it can read. Remove the cause, and the node returns within a minute; one that has only lost its"
    " chunks fetches them again. If the disk is lost permanently, [replace the"
    " node](../machines.md#replacing-a-machine).",
    alert=Delay.SHORT,
)
DISK_LOST = Kind(
    "disk_lost",
    ERROR,
    "disks",
    "One of a node's [several disks](../space.md#adding-and-removing-disks) is missing or has failed. Mount or"
    " repair it, or run `dfs-core disk remove` on that machine. A read-only disk is still read, also after a restart."
    " If it has the only copy of some chunks, save them first with `dfs-core recovery import DISK`.",
    alert=Delay.SHORT,
)
LOCKED = Kind(
    "locked",
    ERROR,
    "autolock",
    "A node with [autolock](../security.md#autolock) runs, but the others refuse to give it its key. Unlock it if its"
    " machine is in your hands; if it was stolen, [remove it](../emergencies.md#if-a-machine-is-stolen-or-taken-over)."
    " A locked node that reaches no other is only shown as unreachable; `dfs-core doctor` on its machine says why.",
    command="unlock {}",
)
FEW_NODES = Kind(
    "few_nodes",
    ERROR,
    "files",
    "The setting `copies` needs more nodes than there are. Add a node, or keep fewer copies.",
    alert=Delay.WITH_STATE,
)
FEW_NODES_FOR_FOLDER = Kind(
    "few_nodes_for_folder",
    ERROR,
    "files",
    "A folder, or the history of one, should have more copies than there are nodes. Add a node, or lower the"
    " folder's number with `dfs-core copies`.",
    alert=Delay.WITH_STATE,
    names_files=True,
    public_remedy=True,
)
FEW_COPIES = Kind(
    "few_copies",
    ERROR,
    "files",
    "Some files have fewer copies than they should, and `dfs-core health --items` lists them. The cluster makes the"
    " copies by itself, unless another problem prevents it.",
    alert=Delay.WITH_STATE,
)
LAGGING = Kind(
    "lagging",
    ERROR,
    "files",
    "A node or the witness does not keep up with the cluster's log. Usually, another problem of that node gives the"
    " reason.",
)
SNAPSHOT_DAMAGED = Kind(
    "snapshot_damaged",
    ERROR,
    "files",
    "A part of a catalog snapshot has no copy left. No file is affected, and newer snapshots replace it.",
)
COUNT_OUTDATED = Kind(
    "count_outdated",
    ERROR,
    "files",
    "The leader has not counted all copies for half a minute. Check whether its machine is overloaded, or its worker"
    " `audit` paused.",
)
COUNTING = Kind(
    "counting",
    WARNING,
    "files",
    "The copies are being counted, as after a start or a lost disk. Wait.",
    alert=Delay.WITH_STATE,
)
STORAGE_SLOW = Kind(
    "storage_slow",
    WARNING,
    "storage",
    "A node takes seconds to read or write. Its copies still count. Unless its disk is just busy or spinning up,"
    " check the disk.",
)
VAULTS_FULL = Kind(
    "vaults_full",
    WARNING,
    "files",
    "Every vault is full, so new files get no copy there. Make space, or add a vault.",
    alert=Delay.WITH_STATE,
)
OFFLINE_AS_EXPECTED = Kind(
    "offline_as_expected",
    REMARK,
    "files",
    "Intermittent nodes are offline.",
)
REPLACED = Kind(
    "replaced",
    REMARK,
    "files",
    "Other nodes have taken over the copies of absent ones.",
)
EARLIER = Kind(
    "earlier",
    REMARK,
    "files",
    "The reasons of an outdated report.",
    names_files=True,
)
