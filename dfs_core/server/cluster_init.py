"""`init`: makes the folder of a new cluster's first node. `dfs-core node` starts the node afterwards."""

from __future__ import annotations

import secrets as random_bytes
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import msgspec

from dfs_core.catalog.log import LogStore
from dfs_core.catalog.settings import refusal
from dfs_core.crypto.identity import SEED_BYTES, Identity
from dfs_core.crypto.recovery import RecoverySheet, recovery_authority
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import AnyCommand, Found, SecretEpoch, SetSetting, encode_batch, encode_command
from dfs_core.encoding.peer_messages import MemberRecord, MembersKnown
from dfs_core.errors import (
    InvalidInput,
    StoreError,
    StoreFull,
)
from dfs_core.limits import CHUNK_BYTES_DEFAULT, COPIES_DEFAULT, GIB, MIB, RESERVE_BYTES_MIN, RESERVE_FILE_BYTES
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.member import check_zone
from dfs_core.model.node_names import check_name
from dfs_core.model.raft_types import COMMAND, Configuration, HardState, LogEntry
from dfs_core.paths import given_path
from dfs_core.server.config import CONFIG_NAME, IDENTITY_NAME, SECRETS_NAME, NodeConfig, merged_config
from dfs_core.server.members.heartbeat import save_members
from dfs_core.store.data_dir import DataFolder, Marker
from dfs_core.store.open import claimed_objects

ROUNDED_TO = GIB  # so that several nodes on one disk offer the same capacity


def capacity_to_offer(data_dir: Path, capacity: int | None, *, chunks: str = "") -> int:
    """The capacity of a new node in `data_dir`: `capacity` bytes, by default nine tenths of the free space.

    `chunks`: their address in object storage. StoreFull: the disk has too little space for a node. InvalidInput: in
    object storage, the capacity must be given.
    """
    if chunks and capacity is None:
        raise InvalidInput("with --chunks, give also --capacity, as 500G: object storage has no size of its own")
    free = disk_of_new(data_dir).free
    needed = RESERVE_BYTES_MIN + RESERVE_FILE_BYTES
    if free < needed:
        raise StoreFull(
            f"the disk of {data_dir} has {free // MIB} MiB free, but a new node needs {needed // MIB} MiB: free some "
            "space, or choose a folder on another disk with --data-dir"
        )
    return _rounded(free) if capacity is None else capacity


def _rounded(free: int) -> int:
    return max(ROUNDED_TO, free * 9 // 10 // ROUNDED_TO * ROUNDED_TO)


class DiskUsage(NamedTuple):
    """Bytes of a disk."""

    total: int
    used: int
    free: int


def disk_of_new(data_dir: Path) -> DiskUsage:
    """The disk on which this folder is or would be. StoreError."""
    place = data_dir.absolute()
    try:
        while not place.exists():
            place = place.parent
        return DiskUsage(*shutil.disk_usage(place))
    except OSError as error:
        raise StoreError(f"{place}: {error.strerror}") from error


FOUND_AT = 1  # log index of the first entry


@dataclass(frozen=True, slots=True)
class Founded:
    """The result of `init`."""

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
    token: Callable[[int], bytes] = random_bytes.token_bytes,
) -> Founded:
    """Make a new cluster with this node as its only member. `capacity` in bytes; by default what the disk has free.

    `chunks`: where the chunks are kept, if not in `data_dir` (`NodeConfig.chunks`); then `capacity` is required.
    `settings`: settings of the cluster that differ from the defaults. `name`: of this node, by default that of the
    host. `token` draws all secrets and ids. Durable on return.

    StoreError: the folder is in use; existing files are never overwritten. InvalidInput: an unknown setting or value.
    StoreFull: too little disk space.
    """
    data_dir = given_path(data_dir)
    check_zone(zone)
    own = {"listen": listen} if listen else {}
    if name:
        own["name"] = check_name(name)
    config = NodeConfig.load(data_dir, {**own, "chunks": chunks})
    if config.chunks:
        own["chunks"] = config.chunks
    decided = _checked_founding(settings or {})
    capacity = capacity_to_offer(data_dir, capacity, chunks=config.chunks)
    identity = Identity.from_seed(token(SEED_BYTES))
    secrets = ClusterSecrets.generate(token)
    cluster = ClusterId(token(ClusterId.size))
    with DataFolder.create(data_dir) as folder, claimed_for(folder, config.chunks, identity.node_id):
        folder.write_secret("identity", IDENTITY_NAME, identity.to_pem())
        folder.write_secret("secrets", SECRETS_NAME, secrets.encode())
        if own:
            folder.replace_document(CONFIG_NAME, merged_config(data_dir, own).encode())
        founder = MemberRecord(
            node=identity.node_id.digest,
            certificate=identity.certificate,
            role="full",
            zone=zone,
            capacity=capacity,
            state="joined",
            addresses=[],
        )
        commands: list[AnyCommand] = [Found(token(16), cluster.digest, founder, copies, chunk_bytes)]
        commands.append(_first_epoch(secrets, token(16)))
        commands += [SetSetting(token(16), name, value) for name, value in decided.items()]
        _write_first_entry(folder.path / "log.sqlite", identity.node_id, commands)
        # Lets the node place chunks before it has applied the log.
        save_members(folder.path, MembersKnown(FOUND_AT, copies, [_joined(founder)]))
        folder.commit(Marker(cluster, identity.node_id, founder.role, founder.capacity))
    sheet = RecoverySheet(cluster, secrets).text()
    return Founded(str(identity.node_id), str(cluster), str(data_dir), sheet, capacity)


def identity_in(folder: DataFolder, token: Callable[[int], bytes] = random_bytes.token_bytes) -> Identity:
    """The key that an interrupted command has left in this new folder, or else a new one, which is saved."""
    if folder.has_secret("identity", IDENTITY_NAME):
        return Identity.from_pem(folder.read_secret("identity", IDENTITY_NAME))
    identity = Identity.from_seed(token(SEED_BYTES))
    folder.write_secret("identity", IDENTITY_NAME, identity.to_pem())
    return identity


@contextmanager
def claimed_for(folder: DataFolder, chunks: str, node: NodeId) -> Iterator[None]:
    """As `claimed_objects`; if the place cannot be claimed, the new folder is taken back as well."""
    claim = claimed_objects(chunks, str(node))
    try:
        claim.__enter__()
    except BaseException:
        folder.take_back()
        raise
    with ExitStack() as stack:
        stack.push(claim)
        yield


def recovery_sheet_of(data_dir: Path) -> str:
    """The recovery sheet of a full node that is stopped. StoreError: it runs, or the folder has no secrets."""
    with DataFolder.open(data_dir) as folder:
        secrets = ClusterSecrets.decode(folder.read_secret("secrets", SECRETS_NAME))
        return RecoverySheet(folder.marker.cluster, secrets).text()


def _write_first_entry(path: Path, founder: NodeId, commands: Sequence[AnyCommand]) -> None:
    with closing(LogStore(path)) as log:
        log.found(Configuration.of([founder.digest]))
        entry = LogEntry(FOUND_AT, 1, COMMAND, encode_batch(0, [encode_command(each) for each in commands]))
        log.save(HardState(1, founder.digest), [entry])


def _joined(founder: MemberRecord) -> MemberRecord:
    return msgspec.structs.replace(founder, joined_at=FOUND_AT)


def _first_epoch(secrets: ClusterSecrets, id_: bytes) -> SecretEpoch:
    number = secrets.current
    return SecretEpoch(id_, number, secrets.hash(number), recovery_authority(secrets, number).certificate)


def _checked_founding(settings: Mapping[str, int]) -> Mapping[str, int]:
    for name, value in settings.items():
        if why := refusal(name, value):
            raise InvalidInput(why)
    return settings
