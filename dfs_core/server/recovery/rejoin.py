"""`recovery rejoin`: turn the data directory of a rejected node into a new member that keeps its chunks.

A node's vote depends on its log, which may have been rolled back. Its chunks depend on nothing, because they are
verified by their addresses. So the identity, the secrets and the databases are replaced, and the chunks stay in place:

    1. save the new key as identity/next.pem, and redeem the invitation with it
    2. create former.partial/, and move the old files there; from now on the node refuses to start
    3. rename next.pem to node.pem
    4. write the files of the new member
    5. rename former.partial/ to former-N/

Until step 2 the old node is unchanged. After an interruption the command is run again with any valid invitation: the
cluster admits the same key only once, and step 3 shows whether the databases in the directory are old or new.
"""

from __future__ import annotations

import asyncio
import re
import secrets as random_bytes
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from dfs_core.autolock.slots import KEY_BYTES, KeySlots, SheetSlot, id_of
from dfs_core.crypto.identity import SEED_BYTES, Identity
from dfs_core.crypto.invitation import Invitation
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.disk import presence
from dfs_core.disk.file_replacement import Flush, replace_file
from dfs_core.disk.fsync import fsync_path
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.disk.whole_files import read_whole
from dfs_core.encoding.peer_messages import Admitted, MemberRecord
from dfs_core.errors import ConfigError, DfsError, InvalidInput, NotAllowed
from dfs_core.machine.rejection_mark import REJOINING_NAME, rejection_reason
from dfs_core.model.cluster_lock_offer import JOINS_WITH_LOCK
from dfs_core.model.members.member import check_zone
from dfs_core.model.members.node_names import check_name
from dfs_core.paths import expand_path
from dfs_core.problems.text_parsers import decode_refusal
from dfs_core.server.autolock.conversion import turn_on
from dfs_core.server.config import IDENTITY_NAME, OBJECTS_NAME, NodeConfig
from dfs_core.server.creation.cluster_join import (
    JoinAttempt,
    check_away,
    join_request,
    lock_of,
    redeem,
    write_member_files,
)
from dfs_core.server.creation.locked_creation import check_fits_lock
from dfs_core.server.databases.db_repair import STATE_NAME
from dfs_core.server.members.addresses import check_listening
from dfs_core.server.members.heartbeat import load_members
from dfs_core.server.node_names import name_at_start
from dfs_core.server.recovery.keyring import own_secret_names
from dfs_core.store.data_dir import MARKER_NAME, DataDir, marker_of
from dfs_core.store.node_state import NodeState
from dfs_core.store.open import owned_objects, take_over_objects

FORMER_PREFIX = "former-"  # followed by a number: a directory with the files of an earlier member
NEXT_IDENTITY_NAME = "next.pem"  # in identity/
_INVITATION_NAME = "invitation"  # in former-N/: the hash of the invitation with which that member was replaced
# The files that belong to a member. The count and index of its chunks may be outdated, so they are rebuilt.
_MEMBER_FILE = re.compile(
    r"(log|catalog|state|witness|objects)\.([\w-]+\.)?(sqlite(-wal|-shm|-journal)?|end|copy|new)(\.[0-9a-f]+)?"
    r"|node\.(start|end|stamp)|snapshot\.(incoming|part)(-wal|-shm)?|chunks\.count|rejected"
)


@dataclass(frozen=True, slots=True)
class RejoinResult:
    """The result of `rejoin`. `former_is_member` is False if the call only repeated one that had already finished."""

    node_id: str
    cluster_id: str
    role: str
    data_dir: str
    former_node_id: str
    former_dir: str  # has the identity and the databases of the former member
    former_is_member: bool = False  # it has yet to be removed, unless it runs elsewhere


def rejoin(
    line: str,
    data_dir: Path | str,
    *,
    agree: Callable[[list[str]], bool],
    listen: str | None = None,
    zone: str = "",
    capacity: int | None = None,
    name: str | None = None,
    away_s: float = 0.0,
    declines_lock: bool = False,
) -> RejoinResult:
    """Make the stopped node in `data_dir` a new member, with the invitation `line`. The change is durable on return.

    Arguments that are not given keep the values of the former member. If the step may harm a working member, `agree`
    receives the warnings and returns whether to continue. In a locked cluster, a full node that is not encrypted is put
    under the cluster lock before it saves the secrets, unless it `declines_lock`.

    Raises InvalidInput if the user declines, or if the invitation is for another role, and NotAllowed if it is from
    another cluster. Otherwise raises the same errors as `cluster_join.join`.
    """
    invitation = Invitation.parse(line)
    check_zone(zone)
    check_away(away_s)
    with DataDir.open(expand_path(data_dir), even_if_rejected=True) as directory, translate_os_errors(directory.path):
        if (finished := _finished_with(directory, invitation)) is not None:
            return _result(directory, finished)
        _check_role(directory, invitation)
        config = NodeConfig.load(directory.path, {"listen": listen, "name": name and check_name(name)})
        check_listening(config.listen)
        _check_object_storage(directory, config)
        if (warnings := _warnings(directory.path, config)) and not agree(warnings):
            raise InvalidInput("not confirmed: nothing was changed")
        former = _read_former(directory, config)
        config = replace(config, name=name or former.name)
        record = former.record
        offer = (
            zone or record.zone,
            record.capacity if capacity is None else capacity,
            int(away_s * 1000) or record.away_ms,
        )
        lock = _lock_for(directory, invitation, is_declined=declines_lock, is_intermittent=offer[2] > 0)
        identity, reached, admitted = _get_admitted(directory, invitation, config, lock, *offer)
        if lock == JOINS_WITH_LOCK and directory.slots is None:
            _encrypt(directory, admitted)
        settings: dict[str, object] = {
            "bootstrap": tuple(dict.fromkeys((reached, *invitation.addresses, *config.bootstrap)))
        }
        settings |= {
            key: value for key, value in (("listen", listen), ("name", config.name), ("chunks", config.chunks)) if value
        }
        return replace_member(directory, identity, invitation, admitted, settings, capacity=capacity)


def former_directories(data_dir: Path) -> list[Path]:
    """Return the directories in which `rejoin` has kept the files of former members, oldest first."""
    found = [
        path
        for path in presence.matching(data_dir, f"{FORMER_PREFIX}*")
        if path.name.removeprefix(FORMER_PREFIX).isdecimal()
    ]
    return sorted(found, key=lambda path: int(path.name.removeprefix(FORMER_PREFIX)))


def _finished_with(directory: DataDir, invitation: Invitation) -> Path | None:
    """Check whether a rejoin with `invitation` has already finished.

    Returns the directory with the files of the member that it replaced, or None if it has not.
    """
    if rejection_reason(directory.path) or presence.exists(directory.path / REJOINING_NAME):
        return None
    for former in former_directories(directory.path)[-1:]:
        with suppress(OSError):
            if read_whole(former / _INVITATION_NAME) == invitation.secret_hash:
                return former
    return None


def _result(directory: DataDir, former: Path) -> RejoinResult:
    marker = directory.marker
    ids = str(marker.node), str(marker.cluster)
    return RejoinResult(*ids, marker.role, str(directory.path), str(marker_of(former).node), str(former))


def _check_role(directory: DataDir, invitation: Invitation) -> None:
    """Raise InvalidInput if the invitation is for another role than the node has, or if the directory is an operator's.

    A vault that became a full node would lose its deletion hold, and a full node that became a vault would keep
    secrets.
    """
    role = directory.marker.role
    if role == "operator":
        raise InvalidInput(f"{directory.path} belongs to an operator and has no chunks: use 'dfs-core join' instead")
    if invitation.role != role:
        raise InvalidInput(
            f"this invitation is for the role {invitation.role!r}, but {directory.path} has the role {role!r}: ask for"
            f" 'dfs-core invite --role {role}'"
        )


def _check_object_storage(directory: DataDir, config: NodeConfig) -> None:
    """Raise a DfsError if the chunks are in object storage, and the new member could not take them over."""
    if not config.chunks:
        if presence.exists(directory.path / OBJECTS_NAME):
            raise ConfigError(
                f"{directory.path}: the chunks of this node are in object storage, but the setting 'chunks' is missing"
            )
        return
    if not presence.exists(directory.path / REJOINING_NAME):
        owned_objects(config.chunks, str(directory.marker.node))


def _warnings(data_dir: Path, config: NodeConfig) -> list[str]:
    """Return the warnings that the user must confirm, because a working member may be harmed."""
    if presence.exists(data_dir / REJOINING_NAME):
        return []
    reason, warnings = rejection_reason(data_dir), []
    if not reason:
        warnings.append(
            f"{data_dir} does not record that the cluster has rejected its node. If the node still works, start it"
            " instead: this command gives up its identity and its vote permanently"
        )
    if config.chunks and (not reason or decode_refusal(reason).is_duplicate):
        warnings.append(
            f"the new member takes over the chunks in {config.chunks}. If another copy of this data directory is in"
            " use, stop that node first: it can never run again"
        )
    return warnings


@dataclass(frozen=True, slots=True)
class _FormerMember:
    """The properties of the member that is being replaced."""

    record: MemberRecord
    name: str  # empty if it uses the host name


def _read_former(directory: DataDir, config: NodeConfig) -> _FormerMember:
    """Read the properties of the member that is being replaced. If its state is damaged, defaults are returned."""
    place = directory.path
    if presence.exists(place / REJOINING_NAME):
        _move_aside(directory)
        place /= REJOINING_NAME
    marker = marker_of(place)
    record = MemberRecord(marker.node.digest, b"", marker.role, "", marker.capacity, "joined", [])
    with suppress(DfsError), closing(NodeState(place / STATE_NAME)) as state:
        known = load_members(state)
        record = next((each for each in known.members if each.node == record.node), record)
        return _FormerMember(record, name_at_start(state, config.name, ""))
    return _FormerMember(record, config.name)


def _lock_for(directory: DataDir, invitation: Invitation, *, is_declined: bool, is_intermittent: bool) -> str:
    """Return the value of `Redeem.lock`. Raises InvalidInput if the node would have to be decrypted for it."""
    present = lock_of(directory, is_declined=is_declined)
    needs_lock = invitation.asks_for_cluster_lock and not is_declined
    if directory.slots is not None and (is_declined or directory.slots.is_cluster_lock != needs_lock):
        raise InvalidInput(
            "this node is encrypted, but would not rejoin with its lock: first run 'dfs-core autolock off'"
        )
    if needs_lock:
        check_fits_lock(is_intermittent=is_intermittent)
    return JOINS_WITH_LOCK if needs_lock else present


def _encrypt(directory: DataDir, admitted: Admitted) -> None:
    disk_key, epoch = random_bytes.token_bytes(KEY_BYTES), admitted.confirmed_epoch
    slot = SheetSlot.new(disk_key, epoch, ClusterSecrets.decode(admitted.secrets).epochs[epoch])
    turn_on(directory, disk_key, KeySlots(id_of(disk_key), sheets=(slot,), is_cluster_lock=True))


def _get_admitted(
    directory: DataDir, invitation: Invitation, config: NodeConfig, lock: str, zone: str, capacity: int, away_ms: int
) -> tuple[Identity, str, Admitted]:
    """Redeem the invitation. Return the new identity, the address of the inviting node, and its response."""

    def attempt() -> tuple[Identity, str, Admitted]:
        identity = next_identity(directory)
        request = join_request(invitation, identity, config, zone, capacity, away_ms)
        request = msgspec.structs.replace(request, cluster=directory.marker.cluster.digest, lock=lock)
        return identity, *asyncio.run(redeem(invitation, request, config, JoinAttempt()))

    try:
        return attempt()
    except NotAllowed as error:
        if not error.is_removed:
            raise
    # An interrupted attempt was admitted, and its member was then removed.
    _delete_new_member(directory)
    return attempt()


def _delete_new_member(directory: DataDir) -> None:
    """Delete the key and the databases of a new member that has never run."""
    if _is_moved_aside(directory):
        for file in _member_files(directory.path):
            file.unlink()
        fsync_path(directory.path)
        (directory.path / "identity" / IDENTITY_NAME).unlink(missing_ok=True)
    (directory.path / "identity" / NEXT_IDENTITY_NAME).unlink(missing_ok=True)


def next_identity(directory: DataDir, token: Callable[[int], bytes] = random_bytes.token_bytes) -> Identity:
    """Return the key of the new member. It is generated and saved, unless an interrupted call has done that."""
    if _is_moved_aside(directory) and directory.has_secret("identity", IDENTITY_NAME):
        return Identity.from_pem(directory.read_secret("identity", IDENTITY_NAME))
    if not directory.has_secret("identity", NEXT_IDENTITY_NAME):
        directory.write_secret("identity", NEXT_IDENTITY_NAME, Identity.from_seed(token(SEED_BYTES)).to_pem())
    return Identity.from_pem(directory.read_secret("identity", NEXT_IDENTITY_NAME))


def replace_member(
    directory: DataDir,
    identity: Identity,
    invitation: Invitation,
    admitted: Admitted,
    settings: Mapping[str, object],
    *,
    capacity: int | None = None,
) -> RejoinResult:
    """Replace the member in `directory` by `identity` (from `next_identity`), which the cluster has admitted.

    `settings` are added to node.toml. Raises NotAllowed if `admitted` is from another cluster, RemoteProtocolError if
    it does not match the invitation, and OSError or StoreError if the disk fails.
    """
    path, marker = directory.path, directory.marker
    if admitted.cluster != marker.cluster.digest:  # the admitting node checks this too
        raise NotAllowed(
            f"this invitation is from another cluster than {path}, whose node is unchanged. In that other cluster, run"
            f" 'dfs-core remove {identity.node_id.short}'"
        )
    partial = path / REJOINING_NAME
    _move_aside(directory)
    if directory.has_secret("identity", NEXT_IDENTITY_NAME):
        (path / "identity" / NEXT_IDENTITY_NAME).replace(path / "identity" / IDENTITY_NAME)
        fsync_path(path / "identity")
    for file in (*_member_files(path), *_secret_files(directory)):  # from an interrupted call
        file.unlink()
    write_member_files(directory, identity, invitation, admitted, settings)
    if directory.slots is not None:  # these keepers know only the former member
        directory.update_slots(lambda slots: msgspec.structs.replace(slots, keepers=()))
    former_node = marker_of(partial).node
    if chunks := settings.get("chunks"):
        take_over_objects(str(chunks), str(identity.node_id), str(marker.cluster))
    directory.replace_marker(
        replace(marker, node=identity.node_id, capacity=marker.capacity if capacity is None else capacity)
    )
    _write_durably(partial / _INVITATION_NAME, invitation.secret_hash)
    number = max((int(each.name.removeprefix(FORMER_PREFIX)) for each in former_directories(path)), default=0) + 1
    former = partial.rename(path / f"{FORMER_PREFIX}{number}")
    fsync_path(path)
    is_member = any(each.node == former_node.digest and each.state != "removed" for each in admitted.members)
    return replace(_result(directory, former), former_is_member=is_member)


def _is_moved_aside(directory: DataDir) -> bool:
    """Return whether all files of the former member have been moved, so that any others belong to the new one."""
    return presence.exists(directory.path / REJOINING_NAME / MARKER_NAME)


def _move_aside(directory: DataDir) -> None:
    """Move the identity, the secrets and the databases to former.partial/, then copy the marker there. Idempotent."""
    if _is_moved_aside(directory):
        return
    path, partial = directory.path, directory.path / REJOINING_NAME
    places = (".", "identity", "secrets", "quarantine")
    for place in places:
        (partial / place).mkdir(mode=0o700, exist_ok=True)
    fsync_path(partial)
    fsync_path(path)
    # A quarantined log must go too, or entries could later be salvaged from it.
    databases = *_member_files(path), *_member_files(path / "quarantine")
    for file in (*databases, *_secret_files(directory), *presence.matching(path / "identity", IDENTITY_NAME)):
        file.replace(partial / file.relative_to(path))
    for place in places:
        fsync_path(partial / place)
        fsync_path(path / place)
    _write_durably(partial / MARKER_NAME, directory.marker.encode())


def _secret_files(directory: DataDir) -> list[Path]:
    return [directory.path / "secrets" / name for name in own_secret_names(directory)]


def _member_files(directory: Path) -> list[Path]:
    return sorted(path for path in directory.iterdir() if _MEMBER_FILE.fullmatch(path.name))


def _write_durably(path: Path, content: bytes) -> None:
    replace_file(path, content, Flush.CONTENT_AND_NAME)
