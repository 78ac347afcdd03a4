"""Create a new cluster (`dfs-core init`) by writing the data directory of its first node.

The node is not started here: `dfs-core node` does that afterwards.
"""

from __future__ import annotations

import secrets as random_bytes
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import msgspec

from dfs_core.autolock.passphrases import Passphrases
from dfs_core.catalog.log import LogStore
from dfs_core.crypto.identity import SEED_BYTES, Identity
from dfs_core.crypto.recovery import RecoverySheet, recovery_authority
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.disk import presence
from dfs_core.encoding.commands import (
    AnyCommand,
    FoundCluster,
    PlaceGroups,
    RaiseLevel,
    SecretEpoch,
    SetSetting,
    encode_batch,
    encode_command,
)
from dfs_core.encoding.marker_format import Marker
from dfs_core.encoding.peer_messages import MemberRecord, MembersKnown
from dfs_core.errors import (
    InvalidInput,
    StoreError,
    StoreFull,
)
from dfs_core.limits import CHUNK_BYTES_DEFAULT, COPIES_DEFAULT, GIB, MIB, RESERVE_BYTES_MIN, RESERVE_FILE_BYTES
from dfs_core.model.consensus.raft_types import COMMAND, Configuration, HardState, LogEntry
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.members.member import check_zone
from dfs_core.model.members.node_names import check_name
from dfs_core.model.settings import refusal
from dfs_core.paths import expand_path
from dfs_core.server.config import IDENTITY_NAME, SECRETS_NAME, NodeConfig, merged_config
from dfs_core.server.config_file import save_config
from dfs_core.server.creation.locked_creation import begin_locked, give_sheet_slot
from dfs_core.server.members.heartbeat import save_members
from dfs_core.store.data_dir import DataDir
from dfs_core.store.open import claimed_objects
from dfs_core.util.format import format_size

CAPACITY_STEP = GIB  # the default capacity is rounded to this, so that nodes on one disk offer the same
_NEEDED_BYTES = RESERVE_BYTES_MIN + RESERVE_FILE_BYTES


def capacity_to_offer(data_dir: Path, capacity: int | None, *, chunks: str = "") -> int:
    """Return the capacity in bytes of a new node in `data_dir`: `capacity` if given, else 90% of the free disk space.

    On a small disk, the default is the space that the reserve and the reserve file leave. `chunks` is the URL of the
    node's chunks if they are kept in object storage. Raises InvalidInput if `chunks` is given without `capacity`, and
    StoreFull if the disk has too little free space for a node.
    """
    if chunks and capacity is None:
        raise InvalidInput("--chunks also needs --capacity, such as 500G, because object storage has no fixed size")
    free = disk_usage_for(data_dir).free
    if free < _NEEDED_BYTES:
        raise StoreFull(
            f"the disk of {data_dir} has {free // MIB} MiB free, but a new node needs {_NEEDED_BYTES // MIB} MiB: free "
            "some space, or choose a directory on another disk with --data-dir"
        )
    return _default_capacity(free) if capacity is None else capacity


def capacity_of_disk(path: Path, capacity: int | None = None) -> int:
    """Return the capacity in bytes of a disk that is added at `path`: `capacity`, or else the default of a new node.

    Raises InvalidInput if `capacity` exceeds the size of the disk, and StoreFull if the disk is too small.
    """
    total, _, free = disk_usage_for(path)
    if capacity is not None and capacity > total:
        raise InvalidInput(
            f"{format_size(capacity)} is more than the size of the disk of {path} ({format_size(total)}): give a"
            " smaller --capacity, or check that the right disk is mounted"
        )
    if (free if capacity is None else total) < _NEEDED_BYTES:  # the node's own chunks may have filled it
        raise StoreFull(
            f"the disk of {path} has {free // MIB} MiB free, but {_NEEDED_BYTES // MIB} MiB of each disk must stay"
            " free: free some space, or add a larger disk"
        )
    return _default_capacity(free) if capacity is None else capacity


def _default_capacity(free: int) -> int:
    capacity = min(free * 9 // 10, free - _NEEDED_BYTES)
    step = CAPACITY_STEP if capacity >= CAPACITY_STEP else MIB
    return max(step, capacity // step * step)


class DiskUsage(NamedTuple):
    """The total, used and free space of a disk, in bytes."""

    total: int
    used: int
    free: int


def disk_usage_for(data_dir: Path) -> DiskUsage:
    """Return the usage of the disk that holds `data_dir`, which need not exist yet.

    Raises StoreError if the disk cannot be inspected.
    """
    path = data_dir.absolute()
    try:
        while not presence.exists(path):
            path = path.parent
        return DiskUsage(*shutil.disk_usage(path))
    except OSError as error:
        raise StoreError(f"{path}: {error.strerror}") from error


FIRST_ENTRY_INDEX = 1  # log index of the first entry


@dataclass(frozen=True, slots=True)
class InitResult:
    """The result of `init`: the ids of the new node and cluster, and the text of the recovery sheet."""

    node_id: str
    cluster_id: str
    data_dir: str
    recovery_sheet: str
    capacity: int = 0


def init(
    data_dir: Path | str,
    *,
    listen: str | None = None,
    zone: str = "",
    capacity: int | None = None,
    chunks: str | None = None,
    copies: int = COPIES_DEFAULT,
    chunk_bytes: int = CHUNK_BYTES_DEFAULT,
    settings: Mapping[str, int] | None = None,
    name: str | None = None,
    placement_groups: bool = True,
    token: Callable[[int], bytes] = random_bytes.token_bytes,
    autolock: bool = False,
    passphrase: str = "",
    key_file: Path | str | None = None,
) -> InitResult:
    """Create a new cluster, and the data directory of its only node. The directory is durable on return.

    `capacity` is in bytes and defaults to 90% of the free disk space. `chunks` is a URL in object storage at which to
    keep the chunks instead of in `data_dir` (see `NodeConfig.chunks`); it requires `capacity`. `settings` are the
    cluster settings that differ from the defaults. `name` is the node's name and defaults to the host name. If
    `placement_groups` is false, the cluster has no placement groups, like one that an older release created.
    `token` generates the random bytes for all secrets and ids. With `autolock`, a `passphrase` or a `key_file`, the
    directory is encrypted from the start, and stays unlocked until the machine is switched off.

    Raises StoreError if the directory is in use (existing files are never overwritten), InvalidInput if a setting is
    unknown or has an invalid value, and StoreFull if the disk has too little free space.
    """
    data_dir = expand_path(data_dir)
    check_zone(zone)
    node_settings = {"listen": listen} if listen else {}
    if name:
        node_settings["name"] = check_name(name)
    config = NodeConfig.load(data_dir, {**node_settings, "chunks": chunks})
    if config.chunks:
        node_settings["chunks"] = config.chunks
    passphrases = Passphrases.checked(data_dir, passphrase, key_file)
    node_settings |= passphrases.settings
    cluster_settings = dict(_checked_settings(settings or {}))
    capacity = capacity_to_offer(data_dir, capacity, chunks=config.chunks)
    identity = Identity.from_seed(token(SEED_BYTES))
    secrets = ClusterSecrets.generate(token)
    cluster = ClusterId(token(ClusterId.size))
    if cluster_settings.pop("compress", 1):
        cluster = cluster.with_compression()
    with DataDir.create(data_dir) as directory, claim_object_storage(directory, config.chunks, identity.node_id):
        directory.start_over()
        begin_locked(directory, autolock, passphrases)
        directory.write_secret("identity", IDENTITY_NAME, identity.to_pem())
        give_sheet_slot(directory, secrets, secrets.current)
        directory.write_secret("secrets", SECRETS_NAME, secrets.encode())
        if node_settings:
            save_config(directory, merged_config(data_dir, node_settings))
        founder = MemberRecord(
            node=identity.node_id.digest,
            certificate=identity.certificate,
            role="full",
            zone=zone,
            capacity=capacity,
            state="joined",
            addresses=[],
        )
        commands: list[AnyCommand] = [FoundCluster(token(16), cluster.digest, founder, copies, chunk_bytes)]
        commands += [RaiseLevel(token(16), FEATURE_LEVEL, FIRST_ENTRY_INDEX), _first_epoch(secrets, token(16))]
        if placement_groups:
            commands.append(PlaceGroups(token(16)))
        commands += [SetSetting(token(16), name, value) for name, value in cluster_settings.items()]
        _write_first_entry(directory.path / "log.sqlite", identity.node_id, commands)
        # Lets the node place chunks before it has applied the log.
        members = MembersKnown(FIRST_ENTRY_INDEX, copies, [_joined(founder)], placement_groups=placement_groups)
        save_members(directory.path, members)
        directory.commit(Marker(cluster, identity.node_id, founder.role, founder.capacity))
    sheet = RecoverySheet(cluster, secrets).text()
    return InitResult(str(identity.node_id), str(cluster), str(data_dir), sheet, capacity)


def load_or_create_identity(directory: DataDir, token: Callable[[int], bytes] = random_bytes.token_bytes) -> Identity:
    """Return the identity (private key) for a new data directory.

    If an interrupted command has already saved one there, it is reused. Otherwise a new one is generated and saved.
    """
    if directory.has_secret("identity", IDENTITY_NAME):
        return Identity.from_pem(directory.read_secret("identity", IDENTITY_NAME))
    identity = Identity.from_seed(token(SEED_BYTES))
    directory.write_secret("identity", IDENTITY_NAME, identity.to_pem())
    return identity


@contextmanager
def claim_object_storage(directory: DataDir, chunks: str, node: NodeId) -> Iterator[None]:
    """Claim the object storage URL `chunks` for `node`, and release the claim if the `with` block fails.

    If the URL cannot be claimed, the half-created data directory `directory` is cleaned up. Does nothing if `chunks` is
    empty.
    """
    claim = claimed_objects(chunks, str(node))
    try:
        claim.__enter__()
    except BaseException:
        directory.abort_create()
        raise
    with ExitStack() as stack:
        stack.push(claim)
        yield


def _write_first_entry(path: Path, founder: NodeId, commands: Sequence[AnyCommand]) -> None:
    with closing(LogStore(path)) as log:
        log.found(Configuration.of([founder.digest]))
        entry = LogEntry(FIRST_ENTRY_INDEX, 1, COMMAND, encode_batch(0, [encode_command(each) for each in commands]))
        log.save(HardState(1, founder.digest), [entry])


def _joined(founder: MemberRecord) -> MemberRecord:
    return msgspec.structs.replace(founder, joined_at=FIRST_ENTRY_INDEX)


def _first_epoch(secrets: ClusterSecrets, id_: bytes) -> SecretEpoch:
    number = secrets.current
    return SecretEpoch(id_, number, secrets.hash(number), recovery_authority(secrets, number).certificate)


def _checked_settings(settings: Mapping[str, int]) -> Mapping[str, int]:
    for name, value in settings.items():
        if why := refusal(name, value):
            raise InvalidInput(why)
    return settings
