"""Less frequent requests of clients: folders, health, layout, workers, checks, links, secrets and snapshots."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.control_messages import KeyEntry, Repair, VaultCover
from dfs_core.encoding.message import CLIENTS, FULL, LOCAL, ClientRequest, Done, Message
from dfs_core.encoding.space_messages import Room
from dfs_core.limits import BAN_S_DEFAULT

# -- folders


class FolderTotal(msgspec.Struct, frozen=True):
    """The number and size of all files below a folder. `folder` ends with a slash; empty: everything."""

    folder: str
    files: int
    bytes: int


class FoldersSummed(Message, frozen=True, tag="folders_summed"):
    """`after`: where the next request continues; empty at the end. `stale`: no leader confirmed the totals."""

    totals: list[FolderTotal]
    after: str
    stale: bool


class SumFolders(ClientRequest, frozen=True, tag="sum_folders"):
    """How large are the folders directly in `folder` (ending with a slash, or empty)? Its own files count as `folder`.

    A request counts the next keys behind `after`, so a folder may get a part of its total from each of several answers.
    `at_ms`: as in `ListKeys`.
    """

    folder: str = ""
    after: str = ""
    at_ms: int = 0
    reply = FoldersSummed
    right = "read"


class KeyChange(msgspec.Struct, frozen=True):
    """A key at two moments, with hashes. None: it did not exist."""

    before: KeyEntry | None
    now: KeyEntry | None


class ChangesListed(Message, frozen=True, tag="changes_listed"):
    """`after`: where the next page begins; empty on the last page."""

    changes: list[KeyChange]
    after: str
    stale: bool


class ListChanges(ClientRequest, frozen=True, tag="list_changes"):
    """The keys that begin with `prefix`, behind `after`, and differ between two moments; at most `limit`, sorted.

    `from_ms`, `to_ms`: as `at_ms` in `ListKeys`; `to_ms` 0: the present.
    """

    prefix: str
    from_ms: int
    to_ms: int = 0
    after: str = ""
    limit: int = 1000
    reply = ChangesListed
    right = "read"


# -- health


class HealthReport(msgspec.Struct, frozen=True):
    """Report `number` of the leader of `term`.

    Copies count if their node is reachable and not out.
    """

    state: str = ""  # HEALTHY | DEGRADED | AT RISK | LOST; empty: no report yet
    reasons: list[str] = []
    term: int = 0
    number: int = 0
    chunks: int = 0  # with references, as far as they are counted
    bytes: int = 0
    copies_found: list[int] = []  # position: number of copies; value: number of chunks
    under_chunks: int = 0  # fewer copies than wanted, including chunks without any
    under_bytes: int = 0
    absent_chunks: int = 0  # no reachable copy, but an absent node may have one
    lost_chunks: int = 0  # no copy, and no absent node could have one
    surplus_copies: int = 0  # copies on nodes where they do not belong
    unknown_chunks: int = 0  # held, but without references
    unknown_bytes: int = 0
    uncounted_buckets: int = 0  # of 4,096, not counted since this leader was elected
    repair: Repair = Repair()
    vaults: VaultCover = VaultCover()


class HealthItem(msgspec.Struct, frozen=True):
    """A version with missing copies: `short` of its `chunks` have too few, the worst of them has `copies`."""

    key: str
    version: int
    size: int
    chunks: int
    short: int
    copies: int
    lost: int = 0  # chunks without a copy, which no absent node could have


class ShareHealth(Message, frozen=True, tag="share_health"):
    """The leader's report. One-way."""

    report: HealthReport
    senders = FULL


class ItemsListed(Message, frozen=True, tag="items_listed"):
    """`items` by key and version. `key` and `version`: where the next page begins; an empty key on the last page.

    A page may be empty without being the last, because a reply looks at a limited number of versions.
    """

    items: list[HealthItem]
    key: str
    version: int
    wanted: int  # copies


class AskItems(Message, frozen=True, tag="ask_items"):
    """Versions with missing copies, behind this key and version. Answered by the leader.

    `only_on`: a node id; versions with chunks that no other reachable node has.
    """

    key: str = ""
    version: int = 0
    limit: int = 1000
    only_on: str = ""
    reply = ItemsListed
    senders = FULL


class HealthFound(Message, frozen=True, tag="health_found"):
    """The newest report on this node, `age_s` old; -1: there is none.

    `state` and `reasons`: the node's current conclusion from it.
    """

    report: HealthReport
    state: str
    reasons: list[str]
    age_s: float


class GetHealth(ClientRequest, frozen=True, tag="get_health"):
    """Request the health of all chunks."""

    reply = HealthFound
    right = "read"


class ListItems(ClientRequest, frozen=True, tag="list_items"):
    """As AskItems, for clients of any full node."""

    key: str = ""
    version: int = 0
    limit: int = 1000
    reply = ItemsListed
    right = "read"


class HealthChanged(Message, frozen=True, tag="health_changed"):
    """The state of the cluster has changed. An event."""

    before: str
    state: str
    reasons: list[str]


# -- lost chunks


class FileMended(Message, frozen=True, tag="file_mended"):
    """Of the version's `chunks`, `mended` were restored and `missing` still have no reachable copy.

    For missing chunks, the sent file had other content there, or was too short.
    """

    key: str
    version: int
    chunks: int
    mended: int
    missing: int


class MendFile(ClientRequest, frozen=True, tag="mend_file"):
    """Restore the lost chunks of this version from its bytes, which follow on the stream."""

    key: str
    version: int = 0  # 0: the current one
    reply = FileMended
    right = "store"


class VersionsGivenUp(Message, frozen=True, tag="versions_given_up"):
    """These versions of `key` were deleted; the other requested ones were not."""

    key: str
    versions: list[int]


class GiveUpVersions(ClientRequest, frozen=True, tag="give_up_versions"):
    """Delete these versions of `key` permanently, whatever the retention policy says, except the current one."""

    key: str
    versions: list[int]
    reply = VersionsGivenUp


# -- workers


class WorkerStatus(Message, frozen=True, tag="worker_status"):
    """A background worker of the answering node.

    `waiting`: known waiting items. Rates are over the last seconds. `detail`: for display.
    """

    name: str
    state: str  # busy | resting | idle | paused | stopped
    paused: bool  # the requested state; the current step ends first
    pace: float  # rest time as a multiple of work time
    waiting: int
    oldest_s: float  # age of the oldest waiting item; -1: none, or unknown
    done: int  # since the node's start
    done_bytes: int
    rate: float  # items per second
    rate_bytes: float
    last_error: str = ""  # empty: none yet
    last_error_s: float = -1.0  # since then
    detail: str = ""


class WorkersListed(Message, frozen=True, tag="workers_listed"):
    """All background workers of the answering node."""

    workers: list[WorkerStatus]


class GetWorkers(ClientRequest, frozen=True, tag="get_workers"):
    """Request the background workers of this node."""

    reply = WorkersListed
    right = "read"


class SetWorker(ClientRequest, frozen=True, tag="set_worker"):
    """Pause or resume a worker of this node, or set its pace or hours. This holds across restarts.

    `action`: pause, resume, pace or hours. `pace` and `hours` are used with the action of that name. `hours`: like 1-6
    or 22-6, or any.
    """

    name: str
    action: str
    pace: float = 0.0
    hours: str = "any"
    reply = WorkerStatus


class WorkerReported(Message, frozen=True, tag="worker_reported"):
    """The state of a worker has changed. An event, at most one per second and worker."""

    worker: WorkerStatus


# -- scrub, repair, verify


class ScrubStatus(Message, frozen=True, tag="scrub_status"):
    """The node's current check of all its chunks, and the result of the last one.

    `elapsed_s` counts while the node runs; a check should take at most `period_s`. `late`: it takes much longer.
    `hurried`: it runs without long rests, on request.
    """

    checked: int
    total: int
    damaged: int  # in this check
    missing: int  # missing files at the end of the last check
    elapsed_s: float
    period_s: float
    late: bool
    hurried: bool
    tours: int  # completed checks
    last_checked: int = 0  # in the last check
    last_damaged: int = 0
    catalog: str = ""  # damage of the catalog, found at the end of the last check; empty: none


class GetScrub(ClientRequest, frozen=True, tag="get_scrub"):
    """Request the progress of checking this node's chunks."""

    reply = ScrubStatus
    right = "read"


class StartScrub(ClientRequest, frozen=True, tag="start_scrub"):
    """Check all chunks of this node now."""

    reply = ScrubStatus


class RepairStarted(Message, frozen=True, tag="repair_started"):
    """`hurried`: nodes that started their repairs (hex ids); `silent`: nodes that did not answer.

    `workers`: the repair workers of the answering node.
    """

    hurried: list[str]
    silent: list[str]
    workers: list[WorkerStatus]


class StartRepair(ClientRequest, frozen=True, tag="start_repair"):
    """Start all waiting repairs on every node, and a full audit on the leader."""

    reply = RepairStarted


class KeyVerified(Message, frozen=True, tag="key_verified"):
    """The result of reading every copy of this version's chunks. Damaged and missing copies are being replaced.

    `good`, `damaged` and `missing` count copies; a copy is missing if its placed holder does not have it.
    `unreachable`: copies on placed holders that did not answer. `lost`: chunks without a good copy on the others.
    """

    key: str
    version: int
    chunks: int
    good: int
    damaged: int
    missing: int
    unreachable: int
    lost: int


class VerifyProgressed(Message, frozen=True, tag="verify_progressed"):
    """Interim message of VerifyKey: chunks that are done."""

    done: int
    total: int


class VerifyKey(ClientRequest, frozen=True, tag="verify_key"):
    """Read and hash every copy of this version's chunks on its holders. `version` 0: the current one."""

    key: str
    version: int = 0
    reply = KeyVerified
    right = "read"


# -- layout


class LayoutNode(msgspec.Struct, frozen=True):
    """A node in the layout. Ids are in hex.

    `chunks` and `bytes`: what it holds by its last report, -1: no report. `placed_bytes`: what it should hold.
    `held_chunks`: referenced chunks that it holds, -1: unknown.
    """

    node: str
    role: str
    zone: str
    capacity: int
    state: str
    up: bool
    chunks: int
    bytes: int
    placed_bytes: int
    held_chunks: int = -1
    name: str = ""  # as in PeerStatus
    away_s: float = 0.0  # for how long it may be away without being missed
    witness: bool = False  # a vault that may vote


class LayoutFound(Message, frozen=True, tag="layout_found"):
    """The layout at log index `revision`. `usable_bytes`: space for files in `copies` copies. `stored_bytes`: one
    copy of all files.
    """

    revision: int
    copies: int
    nodes: list[LayoutNode]
    usable_bytes: int
    stored_bytes: int
    stale: bool
    room: Room = Room()


class GetLayout(Message, frozen=True, tag="get_layout"):
    """Request the layout. Full nodes ask the leader, which alone knows `held_chunks`."""

    reply = LayoutFound
    right = "read"
    senders = CLIENTS | FULL


class MemberChange(msgspec.Struct, frozen=True):
    """Changes of `node` (hex). None: unchanged. `state`: joined, draining or removed."""

    node: str
    zone: str | None = None
    capacity: int | None = None
    state: str | None = None
    away_s: float | None = None  # for how long it may be away without being missed
    witness: bool | None = None  # whether a vault may vote


class NodeBytes(msgspec.Struct, frozen=True):
    """The bytes placed on a node, before and after a change."""

    node: str
    before: int
    after: int


class LayoutPreviewed(Message, frozen=True, tag="layout_previewed"):
    """The effects of a change. Chunks and bytes are estimates from a sample unless `exact`.

    `refused`: why the change is not possible, or only with force; empty if it is. `storing_after`: nodes that would
    store chunks; -1: sent by an older node.
    """

    revision: int
    copies_before: int
    copies_after: int
    moved_chunks: int
    moved_bytes: int
    usable_before: int
    usable_after: int
    at_risk_chunks: int
    lost_chunks: int
    nodes: list[NodeBytes]
    exact: bool
    refused: str = ""
    storing_after: int = -1


class PreviewLayout(ClientRequest, frozen=True, tag="preview_layout"):
    """Preview these changes together. `copies` 0: unchanged. Nothing is changed."""

    changes: list[MemberChange]
    copies: int = 0
    reply = LayoutPreviewed
    right = "read"


class ChangeLayout(ClientRequest, frozen=True, tag="change_layout"):
    """Make these changes, each as a log entry. Refused if the layout is not at `revision` any more (0: any).

    To remove a node, use RemoveMember; to change the copies, the setting.
    """

    changes: list[MemberChange]
    revision: int = 0
    reply = Done


# -- links


class MemberExamined(msgspec.Struct, frozen=True):
    """How the answering node and another one reach each other.

    `error`: why there is no link; `no_way_back`: why the other one cannot dial the answering node. `ahead_ms`: by how
    much its clock is ahead. Not `asked`: it runs a dfs that cannot answer this.
    """

    node: str
    name: str
    error: str = ""
    no_way_back: str = ""
    ahead_ms: int = 0
    asked: bool = False
    away_s: float = 0.0  # for how long it may be away without being missed
    often_away: bool = False  # it was out and came back several times in the last two weeks
    forwarded: str = ""  # the only address at which it reaches the answering node, if the router gave that one


class ClusterExamined(Message, frozen=True, tag="cluster_examined"):
    """The other nodes of the cluster."""

    members: list[MemberExamined]


class ExamineCluster(ClientRequest, frozen=True, tag="examine_cluster"):
    """Let every other node dial this one, and compare the clocks. Takes some seconds."""

    reply = ClusterExamined
    right = "read"


class RenameNode(ClientRequest, frozen=True, tag="rename_node"):
    """Give a running node another name. `node`: its name, its id or the beginning of it.

    Refused: another member has the name, or the node's program is too old for names.
    """

    node: str
    name: str
    reply = Done


class DisconnectPeer(ClientRequest, frozen=True, tag="disconnect_peer"):
    """Close the links of the answering node to this member (hex id). They are dialled again at once."""

    node: str
    reply = Done


class BanPeer(ClientRequest, frozen=True, tag="ban_peer"):
    """Make the answering node refuse this member and not dial it, for `for_s` or until its restart."""

    node: str
    for_s: float = BAN_S_DEFAULT
    reply = Done


class AllowPeer(ClientRequest, frozen=True, tag="allow_peer"):
    """End the ban of this member on the answering node, and dial it at once."""

    node: str
    reply = Done


# -- secrets and snapshots


class SecretEpochEntry(msgspec.Struct, frozen=True):
    """A secret epoch. `hash`: of its secret (hex). `confirmed`: its sheet is in a safe place; `held`: this node has
    its secret.
    """

    number: int
    hash: str
    confirmed: bool
    held: bool


class SecretEpochsListed(Message, frozen=True, tag="secret_epochs_listed"):
    """All epochs, the current one last. `stale`: no leader confirmed them."""

    epochs: list[SecretEpochEntry]
    stale: bool


class GetSecretEpochs(ClientRequest, frozen=True, tag="get_secret_epochs"):
    """Request the secret epochs."""

    reply = SecretEpochsListed
    right = "read"


class SecretRotated(Message, frozen=True, tag="secret_rotated"):
    """Secret epoch `epoch` has begun. `holding`: full nodes with its secret; `waiting`: those that will fetch it."""

    epoch: int
    holding: list[str]
    waiting: list[str]


class RotateSecret(Message, frozen=True, tag="rotate_secret"):
    """Start a new secret epoch: files stored from then on cannot be read with the older secrets."""

    reply = SecretRotated
    senders = LOCAL


class SnapshotEntry(msgspec.Struct, frozen=True):
    """A stored catalog snapshot. `age_s`: in log time. `known`: number of nodes with a pointer to it."""

    number: int
    taken_at: int
    epoch: int
    size: int
    age_s: float
    known: int


class SnapshotsListed(Message, frozen=True, tag="snapshots_listed"):
    """The snapshots, newest last, and the number of nodes that should know them. `stale`: no leader confirmed them."""

    snapshots: list[SnapshotEntry]
    nodes: int
    stale: bool


class GetSnapshots(ClientRequest, frozen=True, tag="get_snapshots"):
    """Request the stored catalog snapshots."""

    reply = SnapshotsListed
    right = "read"


class TakeSnapshot(ClientRequest, frozen=True, tag="take_snapshot"):
    """Encrypt the catalog and store it as chunks now. The reply is sent once the log refers to them."""

    reply = SnapshotsListed


class LiftForcedHold(ClientRequest, frozen=True, tag="lift_forced_hold"):
    """Allow collecting and expiry again after a forced recovery. Refused if they are allowed."""

    reply = Done


# -- what a vault holds


class HeldDay(msgspec.Struct, frozen=True):
    """What was ordered away on one day of the vault's running time. `left_s`: running time until all of it is freed."""

    ago_s: float
    left_s: float
    chunks: int
    bytes: int


class HeldFound(Message, frozen=True, tag="held_found"):
    """The chunks that this vault was ordered to delete and still has. `hold_s`: for how long; -1: it has no hold.

    `chunks` and `bytes`: those that were asked for.
    """

    hold_s: float
    chunks: int
    bytes: int
    days: list[HeldDay]


class FindHeld(Message, frozen=True, tag="find_held"):
    """What does this vault hold, of what was ordered away, and had arrived, after these times? 0: at any time.

    The times are of its wall clock. `release`: delete it now. Only a program on the vault's own machine may ask this.
    """

    deleted_after_ms: int = 0
    arrived_after_ms: int = 0
    release: bool = False
    reply = HeldFound
    senders = LOCAL


# -- access keys for object storage


class AccessEntry(msgspec.Struct, frozen=True):
    """An access key without its secret. `bucket`: the only one that it may use; empty: all. `can`: "add" for a key that
    deletes nothing. `prefix` begins all its objects. `made_by`: the operator who created it; empty: nobody, or unknown.
    """

    name: str
    access_key_id: str
    read_only: bool
    bucket: str
    created_ms: int
    can: str = ""
    prefix: str = ""
    made_by: str = ""

    @property
    def public(self) -> bool:
        """Whether this is no key, but something that everyone may read."""
        return self.access_key_id.startswith("PUBLIC-")


class AccessListed(Message, frozen=True, tag="access_listed"):
    """All access keys, by name."""

    keys: list[AccessEntry]
    stale: bool


class ListAccess(ClientRequest, frozen=True, tag="list_access"):
    """Who may use the cluster as object storage?"""

    reply = AccessListed
    right = "read"


class AccessKey(Message, frozen=True, tag="access_key"):
    """An access key with its secret. Otherwise as `AccessEntry`."""

    name: str
    access_key_id: str
    secret_access_key: str
    read_only: bool
    bucket: str
    can: str = ""
    prefix: str = ""

    def __repr__(self) -> str:  # keeps the secret out of logs
        return f"AccessKey({self.name!r}, {self.access_key_id})"


class CreateAccess(ClientRequest, frozen=True, tag="create_access"):
    """Create an access key. Refused: the name is taken, or a node runs an older dfs.

    `public`: not a key to sign with, but a permission of this kind for everyone, which its id names. `access_key_id`
    and `secret_access_key`: those that programs have already; older nodes ignore them, as their answer shows.
    """

    name: str
    read_only: bool = False
    bucket: str = ""
    can: str = ""
    prefix: str = ""
    public: str = ""
    access_key_id: str = ""
    secret_access_key: str = ""
    reply = AccessKey

    def __repr__(self) -> str:  # keeps the secret out of logs
        return f"CreateAccess({self.name!r})"


class DeleteAccess(ClientRequest, frozen=True, tag="delete_access"):
    """Revoke an access key, given by name or id."""

    key: str
    reply = Done


class FindAccess(Message, frozen=True, tag="find_access"):
    """The secret and the rights of an access key, for the gateway that checks signatures. `limits`: it knows `can` and
    `prefix`.
    """

    access_key_id: str
    limits: bool = False
    reply = AccessKey
    senders = LOCAL


class MarkKeyRemoved(ClientRequest, frozen=True, tag="mark_key_removed"):
    """Add a removal to a key, also if it is removed already or never existed.

    `expects`: the version that must be current, 0 for none; -1: any.
    """

    key: str
    expects: int = -1
    reply = Done
    right = "store"


class LockFound(Message, frozen=True, tag="lock_found"):
    """The lock of a version. `mode`: "governance", "compliance", or empty. `until_ms`: wall time.

    `hold`: it is locked without an end.
    """

    mode: str
    until_ms: int
    hold: bool


class FindLock(ClientRequest, frozen=True, tag="find_lock"):
    """Is this version of a key locked?"""

    version: int
    reply = LockFound
    right = "read"


class LockKeyVersion(ClientRequest, frozen=True, tag="lock_key_version"):
    """Lock a version of a key, so that nobody can delete it before `until_ms`, or change its lock.

    `mode` as in LockFound; "-" leaves the lock as it is. `hold`: 1 and 0 set and end a lock without an end, -1 neither.
    `bypass`: a lock in governance mode may be shortened.
    """

    key: str
    version: int
    mode: str = "-"
    until_ms: int = 0
    hold: int = -1
    bypass: bool = False
    reply = Done


class ForgetVersion(ClientRequest, frozen=True, tag="forget_version"):
    """Delete a version or removal for ever. The newest one left counts then. `bypass`: also in governance mode."""

    key: str
    version: int
    bypass: bool = False
    reply = Done
