"""The kinds of suggestion. They change no exit code and send no alert. The practice cluster has only the second."""

from dfs_core.problems.kind import Kind
from dfs_core.problems.problem import SUGGESTION

NO_CLUSTER_LOCK = Kind(
    "no_cluster_lock",
    SUGGESTION,
    "autolock",
    "The cluster qualifies for the cluster lock, by which any two machines open it and one alone opens nothing. Dismiss"
    " this to decline.",
    command="lock",
)
SHARED_LINK_PAUSED = Kind(
    "shared_link_paused",
    SUGGESTION,
    "shared links",
    "A link of the drive is [paused](drive.md#paused-links), and another file or folder has its name. Resume the link"
    " to share that, or end it.",
    command="access resume {}",
    names_files=True,
)
SINGLE_NODE = Kind(
    "single_node",
    SUGGESTION,
    "links",
    "The cluster has one node, and loses everything with its disk.",
    command="invite --count 2",
)
SINGLE_COPIES = Kind(
    "single_copies",
    SUGGESTION,
    "copies",
    "Each file has one copy, which is spread over several nodes, so losing any of them loses files.",
    command="settings copies {}",
)
SINGLE_COPY_FOLDERS = Kind(
    "single_copy_folders",
    SUGGESTION,
    "files",
    "Some folders are set to one copy. `dfs-core copies` lists and changes them.",
    names_files=True,
)
COPIES_EXCEED_NODES = Kind(
    "copies_exceed_nodes",
    SUGGESTION,
    "copies",
    "The cluster is still empty, but has fewer nodes than the setting `copies` needs. Add a node, or keep fewer"
    " copies.",
)
NO_VAULT = Kind(
    "no_vault",
    SUGGESTION,
    "vault backup",
    "There is no [vault](../vaults.md), so nothing could be restored if all full nodes were lost.",
    command="invite --role vault",
)
NO_ALERTS = Kind(
    "no_alerts",
    SUGGESTION,
    "alerts",
    "Nobody receives [alerts](../alerts.md).",
)
NO_HEARTBEAT = Kind(
    "no_heartbeat",
    SUGGESTION,
    "alerts",
    "Only one full node is always on, and it cannot report its own failure. Add a"
    " [heartbeat](../alerts.md#a-cluster-that-is-off).",
)
NO_AUTOLOCK = Kind(
    "no_autolock",
    SUGGESTION,
    "autolock",
    "Whoever takes the disk of a full node without [autolock](../security.md#autolock) can read all files.",
    command="autolock on",
)
OUTSIDE_LOCK = Kind(
    "outside_lock",
    SUGGESTION,
    "autolock",
    "The cluster was locked, but a full node is not encrypted: it was restored, has joined with `--no-autolock`, or has"
    " had `autolock off`. `dfs-core autolock status` says why the cluster cannot be locked now.",
)
NO_KEEPER = Kind(
    "no_keeper",
    SUGGESTION,
    "autolock",
    "No other node keeps a key for a node with autolock, so its reboot needs the passphrase or the recovery sheet."
    " Add a node on another machine, or start the others.",
)
MIXED_RELEASES = Kind(
    "mixed_releases",
    SUGGESTION,
    "versions",
    "The nodes run different releases. [Upgrade](../upgrading.md) the older ones.",
)
TWO_VOTERS = Kind(
    "two_voters",
    SUGGESTION,
    "votes",
    "Two full nodes are the only voters, so nothing can be stored while either is offline. Let a vault vote, or add"
    " a witness.",
    command="layout set {} --witness",
)
LONE_GATEWAY = Kind(
    "lone_gateway",
    SUGGESTION,
    "shared address",
    "The cluster outlasts any one machine, but the address of its drive or S3 gateway does not. Set up a [shared"
    " address](../failover.md), or dismiss this if you have a load balancer.",
)
OUTDATED_AUTHORITY = Kind(
    "outdated_authority",
    SUGGESTION,
    "shared address",
    "Programs that use GnuTLS, such as wget, git, ffmpeg and GNOME's Files, reject the certificates that 0.15.0 has"
    " issued for the shared address. Replace the authority, and [install the new one](../certificates.md"
    "#installing-the-authority-on-a-device) on every device. Dismiss this if all your programs work.",
    command="shared-address replace-authority",
)
SHARED_MACHINE = Kind(
    "shared_machine",
    SUGGESTION,
    "zones",
    "Nodes on one machine are in different zones, so that machine may hold several copies of a file.",
    command="layout set {} --zone {}",
)
OFTEN_OFFLINE = Kind(
    "often_offline",
    SUGGESTION,
    "presence",
    "A node is often offline, and the others rebuild its copies each time. Make it"
    " [intermittent](../setting-up.md#laptops); if that would leave two voters, add a witness first.",
    command="layout set {} --away 3d",
)
NO_PLACEMENT_GROUPS = Kind(
    "no_placement_groups",
    SUGGESTION,
    "placement",
    "From twelve nodes on, health and repair are late after a failure unless the cluster uses placement groups.",
    command="layout groups",
)
NO_COMPRESSION = Kind(
    "no_compression",
    SUGGESTION,
    "compression",
    "Compression is off, as in clusters from before 0.10.0.",
    command="settings compress on",
)
NO_HOLD = Kind(
    "no_hold",
    SUGGESTION,
    "hold",
    "A vault has no deletion hold, so whoever controls the cluster can delete its data at once. Set `hold` in its"
    " `node.toml`.",
)
DRILL_IMPOSSIBLE = Kind(
    "drill_impossible",
    SUGGESTION,
    "vault backup",
    "The weekly restore test needs a connection of its own to the vaults. [Open their ports](../multi-site.md), or"
    " test the restore by hand with `dfs-core recovery drill`.",
)
RELAXED_DURABILITY = Kind(
    "relaxed_durability",
    SUGGESTION,
    "durability",
    "A node does not flush its writes, so a power cut may lose files that were just stored. Remove its setting"
    " `durability`.",
)
FOLDER_SILENT = Kind(
    "folder_silent",
    SUGGESTION,
    "folders",
    "A synced folder has had [no successful pass for two weeks](../folders.md#when-a-folder-stops), and no error. Its"
    " machine is off or cannot reach the cluster, or its sync service does not run.",
    names_files=True,
    by_date=True,
)
NO_SERVICE = Kind(
    "no_service",
    SUGGESTION,
    "service",
    "Only in `doctor`: this machine's node does not start at boot. Install its [service](../services.md).",
)
SYNC_ENDS_AT_LOGOUT = Kind(
    "sync_ends_at_logout",
    SUGGESTION,
    "folders",
    "Only in `doctor`: syncing stops when this user logs out. `sudo loginctl enable-linger` prevents that.",
)
PORT_CLOSED = Kind(
    "port_closed",
    SUGGESTION,
    "port",
    "Only in `doctor`: other nodes cannot open a connection to this one. That is fine behind a [home"
    " router](../multi-site.md).",
)
ADDRESS_MAY_CHANGE = Kind(
    "address_may_change",
    SUGGESTION,
    "port",
    "Only in `doctor`: others reach this node only at an address that the ISP may change. Give it a dynamic DNS name.",
)
SLOW_FSYNC = Kind(
    "slow_fsync",
    SUGGESTION,
    "syncing",
    "Only in `doctor`: flushing a small file takes over 0.1 s, which delays every upload. An SSD is faster.",
)
UNENCRYPTED_SWAP = Kind(
    "unencrypted_swap",
    SUGGESTION,
    "swap",
    "Only in `doctor`: keys and names may reach the swap space despite autolock. Encrypt it, or turn it off.",
)
NO_PAGE_CHECKSUMS = Kind(
    "no_page_checksums",
    SUGGESTION,
    "databases",
    "Only in `doctor`: this SQLite library cannot checksum the log and the catalog, so corruption would be found late.",
)
NO_FUSE = Kind(
    "no_fuse",
    SUGGESTION,
    "mounts",
    "Only in `doctor`: FUSE is missing, which [mounts](../mount.md) need.",
)
