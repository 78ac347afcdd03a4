"""The commands of the replicated log, and their encoding.

The data of a log entry is one `Batch` of the commands that the leader has collected, so that many small uploads need
only one entry. A batch also records the time since the previous entry. The sum of these times is the *log time*, a
clock that all nodes agree on and that stands still while the cluster is off.

Each command has a random `id` and is applied once, even if it is proposed several times. Applying is deterministic and
never fails. A command that is no longer valid, for example because its source is gone, changes nothing and gets an
outcome with the reason.

The encoding is canonical (msgspec's msgpack of maps in field order), because it is hashed and compared. Test vectors
ensure that it never changes.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence

import msgspec

from dfs_core.encoding.peer_messages import MemberRecord
from dfs_core.errors import RemoteProtocolError
from dfs_core.model.ids import Address
from dfs_core.model.receipt import Receipt


class Command(msgspec.Struct, frozen=True):
    """The base class of all log commands. `id` is 16 random bytes chosen by the proposer."""

    id: bytes


class FoundCluster(Command, frozen=True, tag="found"):
    """Create a cluster with its id, its first node and its settings. This is the first command in every log."""

    cluster: bytes
    founder: MemberRecord
    copies: int
    chunk_bytes: int


class Admit(Command, frozen=True, tag="admit"):
    """Add a member that has redeemed an invitation.

    The invitation's `secret_hash` can never be used again; repeating the command with the same certificate changes
    nothing. `level` is the newest feature level that the joining node supports (`model/copies/layout.py`).
    """

    secret_hash: bytes
    member: MemberRecord
    invited_by: bytes
    level: int = 0


class SetMember(Command, frozen=True, tag="set_member"):
    """Change a member's zone, capacity or state ('joined', 'draining', 'out' or 'removed', which is final).

    An empty string or 0 leaves a field unchanged, and `unzoned` removes the zone. If `expects` is set, the member is
    changed only if it is in that state.
    """

    node: bytes
    zone: str = ""
    capacity: int = 0
    state: str = ""
    expects: str = ""
    unzoned: bool = False


class SetSetting(Command, frozen=True, tag="set_setting"):
    """Change one cluster setting. `model.settings.SETTINGS` defines the names and bounds."""

    name: str
    value: int


class ManifestPage(msgspec.Struct, frozen=True):
    """One page of a manifest (a file's list of chunks), as stored in the log. It lists up to PAGE_CHUNKS_MAX chunks.

    `addresses` are the chunk addresses, 32 bytes each and concatenated. They are unencrypted so that references can be
    counted; everything else is encrypted in `sealed`. Every chunk has `chunk_bytes` encrypted bytes, except the last
    chunk of the page, which has `tail_bytes`.

    From feature level 9 on, both sizes are 0 if the page has compressed chunks. `sealed` then begins with the encrypted
    size of each address as an unencrypted u32, and the addresses include the bases of deltas
    (`model/content/manifest.py`).
    """

    number: int  # from 1
    addresses: bytes
    chunk_bytes: int
    tail_bytes: int
    sealed: bytes

    @classmethod
    def with_sizes(cls, number: int, addresses: bytes, sizes: Sequence[int], encrypted: bytes) -> ManifestPage:
        """Return a page that lists the size of each address."""
        return cls(number, addresses, 0, 0, struct.pack(f">{len(sizes)}I", *sizes) + encrypted)

    @property
    def size_list_bytes(self) -> int:
        """The length of the list of sizes at the start of `sealed`, or 0 if there is none."""
        return 0 if self.chunk_bytes else 4 * (len(self.addresses) // Address.size)

    @property
    def encrypted(self) -> bytes:
        """The encrypted part of `sealed`."""
        return self.sealed[self.size_list_bytes :]

    def reencrypted(self, number: int, encrypted: bytes) -> ManifestPage:
        """Return this page for another manifest, in which it has this `number` and `encrypted` part."""
        return msgspec.structs.replace(self, number=number, sealed=self.sealed[: self.size_list_bytes] + encrypted)

    def sizes(self) -> list[int]:
        """Return the encrypted size of each chunk."""
        if not self.chunk_bytes:
            return list(struct.unpack_from(f">{len(self.addresses) // Address.size}I", self.sealed))
        return [self.chunk_bytes] * (len(self.addresses) // Address.size - 1) + [self.tail_bytes]


class Refer(Command, frozen=True, tag="refer", omit_defaults=True):
    """Protect the chunks of an upload in progress from garbage collection, until a Commit or Abandon ends the upload.

    `as_of` is the log index at which the chunks were confirmed to be stored. The command is refused if a later entry
    has ordered the deletion of one of them. `copies` (from feature level 6 on) is the target number of copies of the
    file's folder, or 0 for the cluster's setting.
    """

    upload: bytes  # version id of the upload
    page: ManifestPage
    as_of: int
    copies: int = 0


class Abandon(Command, frozen=True, tag="abandon"):
    """Drop the chunk references of an upload that will not be committed."""

    upload: bytes


class Commit(Command, frozen=True, tag="commit"):
    """Create a new version of `key`, which is current from this entry on.

    The version's list of chunks (its manifest) is split into pages. Earlier `Refer` commands with the same version id
    may have stored the first pages; `pages` has the rest, which is usually all of them. `head` is the version's
    encrypted metadata, and contains the file itself if it is small.

    If `source_key` and `source_version` are given, as for cp and restore, that version must exist. With `moves`, it
    must be the source key's current version, and the same entry removes the source key. If `expects` is not negative,
    the key's current version must have that number (0 means that the key must not exist).

    `stored_by` is the id of the author (`model/history/authors.py`), or below feature level 17 that of the proposer.
    """

    version_id: bytes
    key: str
    size: int
    mtime_ns: int
    mode: int
    content_token: bytes
    head: bytes
    pages: list[ManifestPage]
    page_count: int
    as_of: int
    stored_by: bytes
    wall_ms: int  # the proposer's clock, for display; no order depends on it
    source_key: str = ""
    source_version: int = 0
    moves: bool = False
    expects: int = -1


class CommitLocked(Commit, frozen=True, tag="commit_locked"):
    """A `Commit` that also locks the new version, so that it is never without its lock. Needs feature level 9.

    The fields are as in `LockVersion`. The retention lasts for as much log time as `until_ms` is after `wall_ms`.
    """

    lock_mode: str = ""
    until_ms: int = 0
    hold: bool = False


class Remove(Command, frozen=True, tag="remove"):
    """Remove a key by adding a tombstone, and keep its history for the retention time. `purge` deletes the history.

    From feature level 17 on, the tombstone records `author`. An unset field is not encoded.
    """

    key: str
    wall_ms: int
    purge: bool = False
    author: bytes | msgspec.UnsetType = msgspec.UNSET


class PurgePlanned(Command, frozen=True, tag="purge_planned"):
    """Purge a key like `Remove`, unless its file has a row with a number above `up_to`. Needs feature level 10."""

    key: str
    up_to: int


class Expire(Command, frozen=True, tag="expire"):
    """Delete those of the listed versions of `key` that the retention policy no longer keeps.

    `numbers` are 1 to EXPIRE_VERSIONS_MAX version numbers in ascending order, and may include tombstones and the
    versions that the file has under earlier keys.
    """

    key: str
    numbers: list[int]


class WatchHistory(Command, frozen=True, tag="watch_history"):
    """Begin to watch the file at `key`, in preparation for `ExpireJudged`. Needs feature level 16."""

    key: str


class ExpireJudged(Command, frozen=True, tag="expire_judged"):
    """Delete versions of the file at `key` that the leader has judged during the watch with the number `watch`.

    It is refused if that watch has ended, or if `policy` differs from the settings `history_versions`, `history_ms` and
    `removed_ms`. Otherwise it begins the next watch. `rows` has keys of the file, each with version numbers: 1 to
    EXPIRE_VERSIONS_MAX different numbers in all. Needs feature level 16.
    """

    key: str
    watch: int
    policy: list[int]
    rows: list[tuple[str, list[int]]]


class Condemn(Command, frozen=True, tag="condemn"):
    """Order all holders to delete these chunks. Chunks that are referenced when the command is applied are skipped.

    `addresses` are 1 to CONDEMN_CHUNKS_MAX addresses of 32 bytes each, ascending and concatenated. `sizes` are their
    encrypted sizes as reported by holders, which are needed for orphans that the catalog does not know.
    """

    addresses: bytes
    sizes: list[int]


class Forget(Command, frozen=True, tag="forget"):
    """Drop the records of chunk deletions up to log index `horizon`, since all nodes have carried them out.

    Without these records, the catalog cannot tell whether a chunk was deleted before `horizon`. An upload can therefore
    no longer rely on a confirmation (`as_of`) from before that index.
    """

    horizon: int


class SecretEpoch(Command, frozen=True, tag="secret_epoch"):
    """Begin the cluster's next secret epoch, in which a new cluster secret encrypts new data.

    The first epoch begins when the cluster is created. `hash` identifies the secret without revealing it. `authority`
    is the certificate (DER) of the key pair that can be derived from this epoch's recovery sheet
    (`crypto/recovery.py`). The command is proposed once a majority of the voters has the secret.
    """

    number: int
    hash: bytes
    authority: bytes


class ConfirmSheet(Command, frozen=True, tag="confirm_sheet"):
    """Record a user's confirmation that the recovery sheet of this secret epoch is in a safe place."""

    epoch: int


class SetClusterLock(Command, frozen=True, tag="set_cluster_lock"):
    """Set the state of the cluster lock, and record that the owner has proved at `wall_ms` to have a recovery sheet.

    `epoch` and `hash` identify the sheet's newest secret. "locking" names the next epoch, and raises the feature level
    to 16; no other state may be proposed below that level. "locked" then begins that epoch with `authority`, as in
    `SecretEpoch`. Both are refused if the member list has changed since `revision`. In a locked cluster, "locked"
    records another proof. "none" and "declined" end the lock, and need no other field.
    """

    state: str
    epoch: int = 0
    hash: bytes = b""
    wall_ms: int = 0
    revision: int = 0
    authority: bytes = b""


class KeepSnapshot(Command, frozen=True, tag="keep_snapshot"):
    """Record an encrypted snapshot of the catalog at log index `taken_at`, and reference its chunks.

    As for a file, the list of chunks is split into pages. `Refer` has stored the first pages under `snapshot_id`, and
    `pages` are the rest. The very last page contains only the root chunk, which is needed to decrypt the others
    (`crypto/recovery.py`). `number` must be the next snapshot number. `size` is the number of bytes before encryption.
    """

    number: int
    taken_at: int
    epoch: int
    snapshot_id: bytes
    size: int
    pages: list[ManifestPage]
    page_count: int
    as_of: int


class DropSnapshot(Command, frozen=True, tag="drop_snapshot"):
    """Drop a catalog snapshot's references to its chunks.

    Refused for the newest SNAPSHOTS_KEPT snapshots, and for one that a recorded receipt names.
    """

    number: int


class RecordReceipt(Command, frozen=True, tag="record_receipt"):
    """Record a vault's receipt for a restore point, in place of its previous one. Needs feature level 10."""

    vault: bytes
    receipt: Receipt


class BeginGeneration(Command, frozen=True, tag="begin_generation"):
    """Record that a forced recovery has started a new log, because a majority of the voters was lost.

    Each such log is a numbered generation. `generation_id` is random and distinguishes two generations with the same
    number. The command also pauses garbage collection: no chunk is deleted and no version expires until `LiftHold`.
    """

    number: int
    generation_id: bytes


class LiftHold(Command, frozen=True, tag="lift_hold"):
    """Resume garbage collection after a forced recovery, once a user has checked which files survived.

    `number` is the generation of the log that this recovery started.
    """

    number: int


class RaiseLevel(Command, frozen=True, tag="raise_level"):
    """Raise the cluster's feature level, so that later entries may use its features (`model/copies/layout.py`).

    Every member on the member list of `revision` has reported that it supports this level. The command is refused if
    the list has changed since.
    """

    level: int
    revision: int


class PlaceOnVaults(Command, frozen=True, tag="place_on_vaults"):
    """Set how many copies of each chunk belong on vaults (`Layout.vault_copies`)."""

    copies: int


class PlaceGroups(Command, frozen=True, tag="place_groups"):
    """Place chunks in groups from now on (`Layout.placement_groups`). Needs feature level 12, and cannot be undone."""


class SetPresence(Command, frozen=True, tag="set_presence"):
    """Set how long an intermittent node may be offline, and whether a vault may vote. Needs feature level 4.

    `away_ms` is 0 for a node that is expected to be always online.
    """

    node: bytes
    away_ms: int
    witness: bool = False


class GrantFolders(Command, frozen=True, tag="grant_folders"):
    """Add to the folders of an operator that was admitted with a limited permission. Needs feature level 17."""

    node: bytes
    folders: list[str]


class GrantAccess(Command, frozen=True, tag="grant_access"):
    """Create an S3 access key with its permissions. `bucket` restricts it to one bucket, or is empty for all.

    Its secret is derived from its id and the cluster secret of `epoch`. From feature level 3 on, `can` is "add" for a
    key that may not delete anything, `prefix` restricts it to objects with that prefix, and `made_by` is the operator
    who created it. From feature level 7 on, `sealed` is an encrypted secret imported from another service, which
    replaces the derived secret. From feature level 9 on, `can` may be "rules"; `prefix` then holds all permissions
    (`model/s3/access_rules.py`). From feature level 12 on, `can` may be "link"; the command then creates a link of the
    drive instead (`model/shared_links.py`).
    """

    access_key_id: str
    name: str
    read_only: bool
    bucket: str
    epoch: int
    wall_ms: int
    can: str = ""
    prefix: str = ""
    made_by: bytes = b""
    sealed: bytes = b""


class RevokeAccess(Command, frozen=True, tag="revoke_access"):
    """Revoke an S3 access key with its links, or end one link."""

    access_key_id: str


class TrackLink(Command, frozen=True, tag="track_link"):
    """Record the state of a link, whose path the catalog cannot decrypt. Needs feature level 14.

    With `accepts`, whatever is at `path` now counts as shared. Otherwise the state is derived from the history.
    """

    link_id: str
    path: str
    accepts: bool


class PauseLink(Command, frozen=True, tag="pause_link"):
    """Pause a tracked link although its path is not empty. Needs feature level 14."""

    link_id: str


class EndVersion(Command, frozen=True, tag="end_version"):
    """Delete one version or tombstone of a key. The newest remaining version becomes current.

    With `bypass`, it is deleted even if it is locked in governance mode. Needs feature level 5.
    """

    key: str
    number: int
    bypass: bool = False


class MarkRemoved(Command, frozen=True, tag="mark_removed"):
    """Add a tombstone to a key, even if the key is already removed or never existed. Needs feature level 5.

    If `expects` is not negative, the key's current version must have that number (0 means that the key must not exist).
    `author` is as in `Remove`.
    """

    key: str
    wall_ms: int
    expects: int = -1
    author: bytes | msgspec.UnsetType = msgspec.UNSET


class NameAuthor(Command, frozen=True, tag="name_author"):
    """Record the name of the member with the id `author`. Needs feature level 17."""

    author: bytes
    name: str


class LockVersion(Command, frozen=True, tag="lock_version"):
    """Set or change the S3 object lock of a version, which prevents its deletion. Needs feature level 5.

    `mode` is "governance", "compliance", empty for no retention, or "-" to leave it unchanged. The retention ends after
    `for_ms` of log time; `until_ms` is the same point in time by the proposer's clock. `hold` is 1 to set a legal hold,
    0 to remove it, and -1 to leave it unchanged. `bypass` allows a lock in governance mode to be shortened.
    """

    key: str
    number: int
    mode: str
    until_ms: int
    for_ms: int
    hold: int = -1
    bypass: bool = False


class SetCopies(Command, frozen=True, tag="set_copies"):
    """Set the target number of copies of a folder or a single key. Needs feature level 6.

    With 0, it inherits the number from its parent folder.
    """

    path: str
    copies: int


class SetQuota(Command, frozen=True, tag="set_quota"):
    """Set the quota of a folder, or remove it with 0. Needs feature level 13.

    `moved_from` is the old name of the folder until its rename has ended.
    """

    path: str
    quota_bytes: int
    moved_from: str = ""


class SetSharedAddress(Command, frozen=True, tag="set_shared_address"):
    """Set the cluster's shared address, its name and its encrypted authorities. Needs feature level 15.

    `expects` is the log index of the previous such command, or 0 if there was none.
    """

    address: str
    name: str
    authorities: bytes
    expects: int


class CheckpointAdvance(msgspec.Struct, frozen=True):
    """The new checkpoint of the sync base with the id `base`.

    `member` is the id of the operator, or of the node on whose machine the sync runs. It is empty if that is not known.
    """

    base: bytes
    version: int
    member: bytes


class AdvanceCheckpoints(Command, frozen=True, tag="advance_checkpoints"):
    """Raise the checkpoints of these sync bases, but not above the last version number. Needs feature level 18."""

    checkpoints: list[CheckpointAdvance]


class Recount(Command, frozen=True, tag="recount"):
    """Update the target number of copies of the next batch of chunks, after a folder's setting has changed.

    Needs feature level 6.
    """


class SkipNumbers(Command, frozen=True, tag="skip_numbers"):
    """Skip the version numbers and snapshot numbers that lost log entries may have used. Raises the feature level to 8.

    A leader begins its term with this command if a majority of the voters may have lost entries. The random `id`
    determines the next version number. `pause_gc` pauses garbage collection until `LiftHold`, because other nodes may
    still have the files of the lost entries.
    """

    pause_gc: bool


class ReviseMembers(Command, frozen=True, tag="revise_members"):
    """Give the member list a new revision number without changing it. Needs feature level 8.

    The list then supersedes any list that a vault still has from log entries that were lost.
    """


class BeginMove(Command, frozen=True, tag="begin_move"):
    """Record that the folder `source` is being moved to `target`. Needs feature level 8.

    `started_by` is the id of the operator, or of the node on whose machine the client runs.
    """

    source: str
    target: str
    started_by: bytes
    wall_ms: int


class EndMove(Command, frozen=True, tag="end_move"):
    """Delete the record of a folder move that is complete or was given up. Needs feature level 8."""

    source: str
    target: str


class Settle(Command, frozen=True, tag="settle"):
    """Find out for certain whether the command with the id `target` took effect.

    If it was applied, its outcome is returned. Otherwise it is blocked, so that it can never be applied later.
    """

    target: bytes


class Tick(Command, frozen=True, tag="tick"):
    """Do nothing, so that the log's clock (log time) advances. An idle leader proposes this at most once per minute."""


AnyCommand = (
    FoundCluster
    | Admit
    | SetMember
    | SetSetting
    | Refer
    | Abandon
    | Commit
    | CommitLocked
    | Remove
    | PurgePlanned
    | Expire
    | WatchHistory
    | ExpireJudged
    | Condemn
    | Forget
    | SecretEpoch
    | ConfirmSheet
    | SetClusterLock
    | KeepSnapshot
    | DropSnapshot
    | RecordReceipt
    | BeginGeneration
    | LiftHold
    | RaiseLevel
    | PlaceOnVaults
    | PlaceGroups
    | SetPresence
    | GrantFolders
    | GrantAccess
    | RevokeAccess
    | EndVersion
    | MarkRemoved
    | NameAuthor
    | LockVersion
    | SetCopies
    | SetQuota
    | TrackLink
    | PauseLink
    | SetSharedAddress
    | AdvanceCheckpoints
    | Recount
    | SkipNumbers
    | ReviseMembers
    | BeginMove
    | EndMove
    | Settle
    | Tick
)


class Batch(msgspec.Struct, frozen=True):
    """The data of one log entry: a batch of encoded commands.

    `elapsed_ms` is the time since the leader's previous entry by its monotonic clock, from 0 to 60,000.
    """

    elapsed_ms: int
    commands: list[msgspec.Raw]


class Outcome(msgspec.Struct, frozen=True):
    """The result of applying one command.

    `reason` is empty on success, and otherwise a fixed error code that `text` explains. `version` is the number of the
    version that a Commit or Remove created, or 0. `revision` is the command's log index. If a Refer or Commit was
    refused because of certain chunks, `addresses` has their addresses, concatenated.
    """

    reason: str = ""
    text: str = ""
    version: int = 0
    revision: int = 0
    addresses: bytes = b""


_decoder: msgspec.msgpack.Decoder[AnyCommand] = msgspec.msgpack.Decoder(AnyCommand)
_batches: msgspec.msgpack.Decoder[Batch] = msgspec.msgpack.Decoder(Batch)
_encoder = msgspec.msgpack.Encoder()


def encode_command(command: AnyCommand) -> bytes:
    return _encoder.encode(command)


def decode_command(data: bytes | msgspec.Raw) -> AnyCommand:
    """Decode a log command.

    Raises RemoteProtocolError if it is malformed or unknown, so that such a command never enters the log.
    """
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise RemoteProtocolError(f"malformed or unknown log command: {error}") from error


def encode_batch(elapsed_ms: int, commands: list[bytes]) -> bytes:
    return _encoder.encode(Batch(elapsed_ms, [msgspec.Raw(command) for command in commands]))


def decode_batch(data: bytes) -> Batch:
    try:
        return _batches.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise RemoteProtocolError(f"malformed log entry: {error}") from error
