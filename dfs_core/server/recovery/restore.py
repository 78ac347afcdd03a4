"""`recovery restore`: create a full node on a new machine from the recovery sheet and the surviving nodes.

`recovery drill` tests the same procedure without changing anything. What a restore does depends on what it finds:

    a full node responds               nothing is lost: the result is an invitation for this machine
    that node is too old               nothing is lost, but this machine cannot join: the command refuses
    a vault is linked to a full node   the cluster runs out of this machine's reach: the command refuses
    only vaults respond                the newest complete catalog snapshot is installed, and a new log starts after it
                                       with this node as its only voter
    a vault's directory or bucket      the same, for a vault that an attacker has removed or made refuse the sheet
    a data directory without secrets   the secrets are written back, and its node continues

The new node has a new identity. Its first log entries admit it and remove the full nodes that did not respond, so that
none of them can return and commit entries; the user confirms this first. Vaults receive the new member list once the
node runs (`introducer.py`).

Existing files are never overwritten. The data directory's marker is written last, so an interrupted command can be run
again. If the user declines, everything that was created is removed.
"""

from __future__ import annotations

import asyncio
import logging
import secrets as random_bytes
import tempfile
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path
from random import Random
from typing import NamedTuple, Protocol

import msgspec
from blake3 import blake3

from dfs_core.autolock.disk_key import unlock
from dfs_core.autolock.passphrases import Passphrases
from dfs_core.catalog.missing_versions import drop_missing_versions
from dfs_core.catalog.query import VERSION_MAX, CatalogReader
from dfs_core.catalog.snapshot import (
    SnapshotInfo,
    begin_log,
    erase_deleted_rows,
    first_free_index,
    install_snapshot,
    keep_restored_snapshot,
    move_catalog,
)
from dfs_core.catalog.untrusted_snapshot import delete_catalog
from dfs_core.crypto.recovery import RecoverySheet, recovery_authority
from dfs_core.crypto.seal import epoch_of_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.disk import presence
from dfs_core.encoding.commands import (
    Admit,
    AnyCommand,
    BeginGeneration,
    KeepSnapshot,
    SecretEpoch,
    SetClusterLock,
    SetMember,
    encode_batch,
    encode_command,
)
from dfs_core.encoding.control_messages import Drilled
from dfs_core.encoding.marker_format import Marker
from dfs_core.encoding.peer_messages import (
    MemberRecord,
    MembersKnown,
)
from dfs_core.errors import (
    DfsError,
    IntegrityError,
    InvalidInput,
    NotFound,
    Refused,
    StoreError,
)
from dfs_core.limits import ASK_CHUNKS_MAX, FILE_BYTES_MAX, SNAPSHOTS_KEPT
from dfs_core.model.consensus.raft_types import COMMAND, CONFIGURATION, Configuration, LogEntry
from dfs_core.model.content.manifest import SECRET_BYTES
from dfs_core.model.copies.layout import FEATURE_LEVEL, Layout
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import Address, NodeId, is_hidden
from dfs_core.model.members.member import check_listen, check_zone
from dfs_core.replication.files.reader import ChunkSource, FileReader
from dfs_core.replication.files.under_replicated import under_replicated_versions
from dfs_core.replication.log.member_list import record_of
from dfs_core.replication.snapshot_content import RootChunk, open_snapshot_root
from dfs_core.replication.workers.catalog_snapshots import pages_from_root
from dfs_core.server.config import CONFIG_NAME, SECRETS_NAME, NodeConfig, render_config
from dfs_core.server.creation.cluster_init import capacity_to_offer, load_or_create_identity
from dfs_core.server.creation.locked_creation import begin_locked, give_sheet_slot
from dfs_core.server.databases.db_repair import STATE_NAME
from dfs_core.server.follow_up.steps import save_after_recovery
from dfs_core.server.members.addresses import check_listening, own_addresses
from dfs_core.server.members.heartbeat import save_members
from dfs_core.server.members.saved_releases import save_while_stopped
from dfs_core.server.node_names import names_document
from dfs_core.server.recovery.directory_catalogs import catalogs_in
from dfs_core.server.recovery.earlier_versions import EarlierVersion, EarlierVersionSearch, Replacements
from dfs_core.server.recovery.keyring import Keyring, own_secret_names
from dfs_core.server.recovery.locked_directories import key_from_sheet, work_directory
from dfs_core.server.recovery.mass_removal import MassRemoval, find_mass_removal
from dfs_core.server.recovery.restored_time import save_restored_time
from dfs_core.server.recovery.running_full_nodes import cluster_still_runs, old_cluster_still_runs
from dfs_core.server.recovery.snapshot_unpacker import DownloadProgress, SnapshotUnpacker, no_progress
from dfs_core.server.recovery.surviving_nodes import UNNAMED_TIMEOUT_S, Survivors
from dfs_core.server.recovery.vault_snapshots import VaultSnapshots, VaultSources
from dfs_core.server.recovery.vault_sources import DirectVaultSource, MissingDisk, storage_named
from dfs_core.store.data_dir import MARKER_NAME, DataDir, marker_of
from dfs_core.store.node_state import NodeState
from dfs_core.util.format import counted, short_id
from dfs_core.util.shield import finish_future

_log = logging.getLogger(__name__)


_BATCHES = 16  # each catalog query reads the addresses for this many requests


_ITEMS_PAGE = 1000

_INSTALL_COPIES = 2  # of a catalog while it is installed: the file and its write-ahead log


Lacking = Callable[[Sequence[bytes]], Awaitable[set[bytes]]]


class Candidate(Protocol):
    """A reference to a catalog snapshot that could be restored."""

    @property
    def root(self) -> Address: ...
    @property
    def number(self) -> int: ...
    @property
    def epoch(self) -> int: ...


@dataclass(frozen=True, slots=True)
class RescuedCatalog:
    """A catalog that was restored from the chunks of a snapshot."""

    pointer: Candidate
    snapshot: SnapshotInfo
    root: RootChunk
    root_bytes: int  # encrypted
    passed_over: tuple[str, ...]  # the newer snapshots that were skipped, each with the reason

    def also_passing_over(self, reasons: Sequence[str]) -> RescuedCatalog:
        return replace(self, passed_over=(*_abridged(reasons), *self.passed_over))


@dataclass(frozen=True, slots=True)
class LostVersion:
    """A version whose secret, or one of whose chunks, is missing. `current` is true for the key's current version."""

    key: str
    number: int
    current: bool


async def rescue_catalog(
    sheet: RecoverySheet, pointers: Sequence[Candidate], source: ChunkSource, temporary: Path, catalog: Path
) -> RescuedCatalog:
    """Install the newest usable snapshot at the path `catalog`, which must not exist.

    `pointers` must be ordered newest first, and `temporary` is the path to download to. Raises NotFound if no snapshot
    is usable.
    """
    async with SnapshotUnpacker(sheet.cluster, temporary.parent) as unpacker:
        return await _install_first_usable(sheet, pointers, source, unpacker, temporary, catalog)


async def _install_first_usable(
    sheet: RecoverySheet,
    pointers: Sequence[Candidate],
    source: ChunkSource,
    unpacker: SnapshotUnpacker,
    temporary: Path,
    catalog: Path,
) -> RescuedCatalog:
    """Do what `rescue_catalog` does, with an `unpacker` that the caller may use for other snapshots too."""
    passed_over: list[str] = []
    for pointer in pointers:
        try:
            sealed = await source.fetch(pointer.root)
            root = open_snapshot_root(sealed, secrets=sheet.secrets, cluster=sheet.cluster, number=pointer.number)
            await unpacker.unpack(root, source.fetch, temporary)
            await asyncio.to_thread(unpacker.make_room, _INSTALL_COPIES * root.size)
            snapshot = await finish_future(asyncio.to_thread(install_snapshot, temporary, catalog))
        except (DfsError, OSError) as error:
            passed_over.append(f"snapshot {pointer.number}: {error}")
            continue
        finally:
            await asyncio.to_thread(delete_catalog, temporary)
        return RescuedCatalog(pointer, snapshot, root, len(sealed), _abridged(passed_over))
    if passed_over:
        raise NotFound(
            f"no catalog snapshot can be used: {'; '.join(_abridged(passed_over))}. Start all vaults and list them with"
            " --from"
        )
    raise NotFound("the remaining nodes know of no catalog snapshot; start all vaults and list them with --from")


def _abridged(passed_over: Sequence[str]) -> tuple[str, ...]:
    more = len(passed_over) - SNAPSHOTS_KEPT
    return (*passed_over[:SNAPSHOTS_KEPT], *([counted(more, "earlier snapshot")] if more > 0 else []))


class _Remains(VaultSources):
    """What is left of a cluster: the nodes that respond, and the vaults that are read without their node."""

    def __init__(self, survivors: Survivors, stored: Sequence[DirectVaultSource] = ()) -> None:
        super().__init__([*stored, survivors])
        self.survivors, self.stored = survivors, stored

    @property
    def from_single_disks(self) -> tuple[str, ...]:
        """The nodes whose disks are read without their data directory. Nothing tells whether these are all of them."""
        whole = {each.node for each in self.stored if not each.is_single_disk}
        return tuple(sorted({each.node for each in self.stored} - whole))

    def silent_vaults(self, layout: Layout, *, lacks_chunks: bool = False) -> tuple[str, ...]:
        """Return the ids of the vaults that were not read. `layout` is that of the snapshot.

        A vault that was removed since counts only if the snapshot `lacks_chunks`: an attacker may have removed it.
        """
        survivors = self.survivors
        read = {str(each.node) for each in survivors.found if each.node not in survivors.unanswered}
        read |= {each.node for each in self.stored}
        listed = [NodeId(record.node) for record in survivors.storing_vaults]
        if lacks_chunks or not survivors.found:
            listed += [each.node for each in layout.members if each.role == "vault" and each.listed and each.capacity]
        return tuple(str(node) for node in dict.fromkeys(listed) if str(node) not in read)

    def unlisted_vaults(self, layout: Layout) -> tuple[str, ...]:
        """Return the ids of the responding vaults that are no members in `layout`, which is that of the snapshot."""
        listed = {each.node for each in layout.members if each.listed}
        return tuple(str(vault.node) for vault in self.survivors.vaults if vault.node not in listed)


async def _rescue_newest(
    sheet: RecoverySheet,
    remains: _Remains,
    snapshots: VaultSnapshots,
    temporary: Path,
    catalog: Path,
    progress: Callable[[int, int], None] = lambda done, states: None,
) -> RescuedCatalog:
    """Fill `snapshots`, and install the newest one that can be read from `remains`, as `rescue_catalog` does."""
    candidates: Sequence[Candidate]
    if remains.stored:  # they have no pointers, and may be ahead of the nodes that respond
        await snapshots.find_snapshots(progress)
        candidates = snapshots.snapshots[::-1]
    else:
        with suppress(DfsError):  # the pointers may still work, and the reasons why they fail say more
            await snapshots.find_snapshots(progress)
        candidates = snapshots.newest_first(remains.survivors.pointers())
    rescued = await _install_first_usable(sheet, candidates, remains, snapshots.unpacker, temporary, catalog)
    tried = {each.root for each in candidates}
    return rescued.also_passing_over(snapshots.unreadable_after(rescued.pointer.root, None, tried))


async def lost_versions(catalog: CatalogReader, lacking: Lacking) -> tuple[LostVersion, ...]:
    """Return the versions that cannot be restored because a chunk is missing.

    `lacking` takes up to ASK_CHUNKS_MAX addresses and returns those that no node has.
    """
    lost: dict[bytes, int] = {}
    first, last = bytes(32), b"\xff" * 32
    while rows := await asyncio.to_thread(catalog.referenced, first, last, _BATCHES * ASK_CHUNKS_MAX):
        addresses = [address for address, _ in rows]
        for start in range(0, len(addresses), ASK_CHUNKS_MAX):
            lost |= dict.fromkeys(await lacking(addresses[start : start + ASK_CHUNKS_MAX]), 0)
        if addresses[-1] == last:
            break
        first = (int.from_bytes(addresses[-1], "big") + 1).to_bytes(32, "big")
    return await asyncio.to_thread(_versions_with, catalog, lost) if lost else ()


def _versions_with(catalog: CatalogReader, lost: dict[bytes, int]) -> tuple[LostVersion, ...]:
    versions: list[LostVersion] = []
    key, version = "", 0
    while True:
        found = under_replicated_versions(catalog, lost, target_copies=1, key=key, version=version, limit=_ITEMS_PAGE)
        versions += [_lost_version(catalog, item.key, item.version) for item in found.items]
        key, version = found.key, found.version
        if not key:
            return tuple(versions)


def _versions_in_gaps(catalog: CatalogReader, sheet: RecoverySheet) -> Iterator[LostVersion]:
    """Yield the versions that need a secret which the sheet lacks."""
    gaps, after = sheet.gaps, 0
    while gaps and (page := catalog.stored_after(after, _ITEMS_PAGE)):
        after = page[-1].number
        for version in page:
            if not version.removed and epoch_of_part(version.head) in gaps:
                yield _lost_version(catalog, version.key, version.number)


def _lost_version(catalog: CatalogReader, key: str, number: int) -> LostVersion:
    current = catalog.current(key)
    return LostVersion(key, number, current is not None and current.number == number)


async def check_file(reader: FileReader, version: Version) -> None:
    """Read a whole version and verify its content hash. Raises DfsError if it is unreadable or the hash differs."""
    opened = await reader.open(version)
    whole = blake3()
    async for part in reader.stream(opened, 0, None):
        whole.update(part)
    if whole.digest() != opened.head.content_hash:
        raise IntegrityError(f"{version.key!r} is damaged: its content does not match the hash it was stored with")


SNAPSHOT_NAME = "snapshot.sqlite"  # in tmp/, during the download


@dataclass(frozen=True, slots=True)
class SnapshotSummary:
    """A summary of the catalog snapshot that a restore would use, shown to the user for confirmation."""

    number: int
    taken_at: int  # log index
    epoch: int
    keys: int
    newest_ms: int  # when its newest file was stored, by the storing node's clock; 0 if it has no files
    lost: tuple[str, ...]  # full nodes that did not respond and will be removed
    vaults: tuple[str, ...]  # nodes that responded
    passed_over: tuple[str, ...]  # the newer snapshots that were skipped, each with the reason
    taken_ms: int = 0  # by the clock of the node that took it; 0 if an earlier release took it
    lost_files: tuple[LostVersion, ...] = ()
    removed_later: int = 0  # if the newest snapshot differs from this one only by removed files, their number
    silent: tuple[str, ...] = ()  # vaults that did not respond, and may have the missing chunks
    earlier: tuple[EarlierVersion, ...] = ()  # the files that get an earlier version; they are not in `lost_files`
    restore_point_ms: int = 0  # if the newest restore point is an older snapshot, the time that selects it
    stored: tuple[str, ...] = ()  # the vaults that were read from a directory or bucket; "" for one without an id
    undecrypted: int = 0  # snapshots from after a rotation that the sheet does not know of
    missing_disks: tuple[MissingDisk, ...] = ()
    from_single_disks: tuple[str, ...] = ()  # those of `stored` whose disks were read without their data directory
    unlisted: tuple[str, ...] = ()  # vaults that responded, but joined after the snapshot, and so must rejoin
    removal_unchecked: str = ""  # why it is unknown whether the last change was a mass removal
    too_old: Mapping[NodeId, str] = field(default_factory=dict)  # the vaults that need an upgrade, with their labels
    names: Mapping[str, str] = field(default_factory=dict)  # the labels of the snapshot's members, by id

    def named(self, nodes: Iterable[str]) -> str:
        """Join the names of these members. A member whose name no vault knows has its short id."""
        return ", ".join(self.names.get(node) or short_id(node) for node in nodes)


@dataclass(frozen=True, slots=True)
class RestoreResult:
    """The result of a `restore` that created a new full node."""

    node_id: str
    cluster_id: str
    data_dir: str
    snapshot: SnapshotSummary


@dataclass(frozen=True, slots=True)
class ClusterAlive:
    """The result of `restore` if one of the cluster's full nodes responded, so that nothing needs restoring.

    `line` is an invitation with which this machine can join.
    """

    node: str
    line: str


def restore(
    sheet: RecoverySheet,
    data_dir: Path,
    addresses: Sequence[str],
    *,
    agree: Callable[[SnapshotSummary], bool],
    listen: str | None = None,
    zone: str = "",
    capacity: int | None = None,
    token: Callable[[int], bytes] = random_bytes.token_bytes,
    at_ms: int | None = None,
    ignores_full_nodes: bool = False,
    progress: Callable[[int, int], None] = lambda done, states: None,
    autolock: bool = False,
    passphrase: str = "",
    key_file: Path | str | None = None,
    download_progress: DownloadProgress = no_progress,
) -> RestoreResult | ClusterAlive:
    """Create a full node in `data_dir` that continues the cluster from a catalog snapshot. It is durable on return.

    The newest snapshot is normally used. But if the latest change was only the removal of many files, the snapshot from
    before that removal is used. With `at_ms`, the newest snapshot that existed at that time is used.

    `addresses` lists HOST:PORT of surviving nodes, and data directories or bucket URLs of vaults. `progress(done,
    states)` is called during the search for earlier snapshots, and `download_progress(done, total)` with the bytes
    of a snapshot that is being fetched. `agree` receives a summary and returns whether to continue.

    If a full node responds, nothing is created and the result is ClusterAlive, unless `ignores_full_nodes` is set.
    Start the node afterwards with `dfs-core node`. With `autolock`, a `passphrase` or a `key_file`, the node is
    encrypted from the start.

    Raises PeerUnreachable if no node responds, InvalidInput if the user declines, NotFound if no snapshot is usable,
    and StoreError if the data directory is in use. Raises Refused if a vault is connected to a full node that is not
    to be ignored.
    """
    if not addresses:
        raise InvalidInput("no node to restore from: add --from HOST:PORT for each remaining node, vaults included")
    check_zone(zone)
    own = {"listen": listen} if listen else {}
    config, capacity = NodeConfig.load(data_dir, own), capacity_to_offer(data_dir, capacity)
    passphrases = Passphrases.checked(data_dir, passphrase, key_file)
    own |= passphrases.settings
    with DataDir.create(data_dir) as directory:
        directory.discard_keys("secrets", "identity")  # the cluster may know the key of an interrupted join
        begin_locked(directory, autolock, passphrases, sheet.secrets)
        try:
            check_listening(config.listen)
            request = RestoreRequest(at_ms, ignores_full_nodes, progress, download_progress)
            answer = asyncio.run(restore_catalog(sheet, addresses, request, directory.path))
            if not isinstance(answer, ClusterAlive) and not agree(answer.snapshot):
                raise InvalidInput("not confirmed: nothing was restored")
        except BaseException:
            directory.abort_create()
            raise
        if isinstance(answer, ClusterAlive):
            directory.abort_create()
            return answer
        reached = [name for name in addresses if storage_named(name) is None]
        bootstrap = tuple(dict.fromkeys((*config.bootstrap, *reached)))
        node = create_restored_node(
            directory, sheet, answer, config, {**own, "bootstrap": bootstrap}, zone=zone, capacity=capacity, token=token
        )
    return RestoreResult(str(node), str(sheet.cluster), str(data_dir), answer.snapshot)


def create_restored_node(
    directory: DataDir,
    sheet: RecoverySheet,
    installed: InstalledSnapshot,
    config: NodeConfig,
    settings: Mapping[str, object],
    *,
    zone: str,
    capacity: int,
    token: Callable[[int], bytes],
) -> NodeId:
    """Complete the data directory after `restore_catalog`, and return the node's id. `settings` go into node.toml."""
    identity = load_or_create_identity(directory, token)
    sheet = _with_later_gaps_filled(sheet, directory.path / "catalog.sqlite", token)
    give_sheet_slot(directory, sheet.secrets, sheet.secrets.current)
    directory.write_secret("secrets", SECRETS_NAME, sheet.secrets.encode())
    _, port = check_listen(config.listen)
    me = MemberRecord(
        node=identity.node_id.digest,
        certificate=identity.certificate,
        role="full",
        zone=zone,
        capacity=capacity,
        state="joined",
        addresses=list(own_addresses(config.listen, port, config.advertise)) if port else [],
    )
    erase_deleted_rows(directory.path / "catalog.sqlite")
    _keep_snapshot(directory.path / "catalog.sqlite", installed.rescued, token(16))
    _write_new_log(directory.path, sheet, me, installed, token)
    directory.replace_document(CONFIG_NAME, render_config(settings).encode())
    directory.commit(Marker(sheet.cluster, identity.node_id, "full", me.capacity))
    return identity.node_id


def _with_later_gaps_filled(sheet: RecoverySheet, catalog: Path, token: Callable[[int], bytes]) -> RecoverySheet:
    """Return the sheet with a new secret for each missing epoch that began after the restored `catalog`.

    The log accepts only consecutive epochs, and no restored file needs the original secrets.
    """
    with closing(CatalogReader(catalog)) as reader:
        known = {epoch.number for epoch in reader.secret_epochs()}
    new = {number: token(SECRET_BYTES) for number in sheet.gaps if number not in known}
    return replace(sheet, secrets=ClusterSecrets({**sheet.secrets.epochs, **new}, sheet.secrets.current))


def restore_secrets(sheet: RecoverySheet, data_dir: Path) -> bool:
    """Write the recovery sheet's secrets into the data directory of a full node that has lost them.

    Returns False if no secret was missing or damaged. Damaged files are moved to quarantine/. A locked directory is
    unlocked. Raises InvalidInput if it does not belong to a full node of the sheet's cluster, and StoreError if it is
    in use.
    """
    marker = marker_of(data_dir)
    if marker.cluster != sheet.cluster or marker.role != "full":
        raise InvalidInput(
            f"{data_dir} belongs to a {marker.role} node of cluster {marker.cluster}, but this recovery sheet is for"
            f" cluster {sheet.cluster}: choose a new or empty directory"
        )
    DataDir.open(data_dir, even_if_locked=True).close()  # finishes a conversion, which may bring or remove the slots
    if disk_key := key_from_sheet(data_dir, sheet):
        unlock(data_dir, disk_key)
    with DataDir.open(data_dir) as directory:
        damaged = [name for name in own_secret_names(directory) if _is_damaged(directory, name)]
        for name in damaged:
            directory.quarantine_secret("secrets", name)
        lost = not directory.has_secret("secrets", SECRETS_NAME)
        if lost:  # the newest secret may be that of an unfinished locking, and a node uses all secrets of this file
            earlier = {number: sheet.secrets.epochs[number] for number in sorted(sheet.epochs)[:-1] or sheet.epochs}
            directory.write_secret("secrets", SECRETS_NAME, ClusterSecrets(earlier, max(earlier)).encode())
        keyring, pending = Keyring(directory), _secret_of_locking(data_dir)
        hashes = {number: sheet.secrets.hash(number) for number in sheet.epochs}
        missing = [number for number, each in hashes.items() if each != pending and keyring.get(number, each) is None]
        for number in missing:
            keyring.save(number, sheet.secrets.epochs[number])
        return lost or bool(damaged or missing)


def _secret_of_locking(data_dir: Path) -> bytes:
    """Return the hash of the secret with which the cluster is being locked, and which no node may save yet, or b""."""
    with suppress(DfsError), closing(CatalogReader(data_dir / "catalog.sqlite")) as reader:  # it may be lost too
        if (lock := reader.cluster_lock()).state == "locking":
            return lock.hash
    return b""


def _is_damaged(directory: DataDir, name: str) -> bool:
    try:
        ClusterSecrets.decode(directory.read_secret("secrets", name))
    except InvalidInput:
        return True
    return False


def is_data_dir(data_dir: Path) -> bool:
    """Return whether `data_dir` is the data directory of an existing node."""
    return presence.exists(data_dir / MARKER_NAME)


class RestoreRequest(NamedTuple):
    """The arguments of `restore` that select the snapshot, and show the progress."""

    at_ms: int | None
    ignores_full_nodes: bool
    progress: Callable[[int, int], None]
    download_progress: DownloadProgress = no_progress


@dataclass(frozen=True, slots=True)
class InstalledSnapshot:
    """The snapshot that a restore has installed, and the position above which the new log must start.

    `index`, `term` and `generation` are the highest values found in the snapshot or on any surviving node.
    """

    snapshot: SnapshotSummary
    rescued: RescuedCatalog
    index: int
    term: int
    generation: int
    is_chosen: bool  # the user picked this snapshot, and so discards the later ones
    replacements: Replacements  # not applied yet
    name_records: list[bytes]


async def restore_catalog(
    sheet: RecoverySheet, addresses: Sequence[str], request: RestoreRequest, directory: Path
) -> InstalledSnapshot | ClusterAlive:
    """Contact the surviving nodes and install the requested snapshot as the catalog.

    Returns ClusterAlive instead if a full node responds, unless the request ignores full nodes.
    """
    temporary, catalog = directory / "tmp" / SNAPSHOT_NAME, directory / "catalog.sqlite"
    places = {name: storage_named(name) for name in addresses}
    stored = [await asyncio.to_thread(_open_vault, each, sheet) for each in places.values() if each]
    async with Survivors(sheet) as survivors:
        remains = _Remains(survivors, stored)
        for place in places.values():
            if isinstance(place, Path):
                await asyncio.to_thread(survivors.include_stopped, place)
        if named := [name for name, place in places.items() if place is None]:
            await survivors.connect_with_vaults(named)
            if alive := await _running_cluster(survivors, request):
                return alive
        with tempfile.TemporaryDirectory(dir=temporary.parent) as name:
            unpacker = SnapshotUnpacker(sheet.cluster, Path(name), request.download_progress)
            snapshots = VaultSnapshots(sheet, remains, Path(name), unpacker)
            async with remains.naming_missing_disks():
                if request.at_ms is None:
                    rescued, removal = await _rescue_default(sheet, remains, snapshots, request, temporary, catalog)
                else:
                    candidates = await _snapshots_until(snapshots, request)
                    rescued = await _install_first_usable(sheet, candidates, remains, unpacker, temporary, catalog)
                    rescued = rescued.also_passing_over(snapshots.unreadable_after(rescued.pointer.root, request.at_ms))
                    removal = MassRemoval()
            if stored:  # only the snapshot tells where the other nodes are
                members = (await asyncio.to_thread(_layout_of, catalog)).members
                listed = [address for each in members if each.listed for address in each.addresses]
                await survivors.connect(listed, timeout_s=UNNAMED_TIMEOUT_S)
                if alive := await _running_cluster(survivors, request):
                    return alive
            found, replacements = await _complete(sheet, remains, snapshots, rescued, catalog, request.at_ms)
        nodes = tuple(each.node for each in stored)
        found = replace(found, removed_later=removal.files, removal_unchecked=removal.unchecked)
        found = replace(found, stored=nodes, undecrypted=snapshots.later)
        index, term = max(survivors.revision, rescued.snapshot.index), rescued.snapshot.term
        is_chosen = request.at_ms is not None
        names = survivors.names.to_save()
        return InstalledSnapshot(found, rescued, index, term, survivors.generation, is_chosen, replacements, names)


def _open_vault(place: str | Path, sheet: RecoverySheet) -> DirectVaultSource:
    """Open a vault's directory or bucket. Raises InvalidInput for a full node, whose own catalog would be ignored."""
    source = DirectVaultSource.open(place, sheet.cluster)
    if isinstance(place, Path) and catalogs_in(place):
        raise InvalidInput(
            f"{place} belongs to a full node, not to a vault: start that node, or get its files with"
            " 'dfs-core recovery files'"
        )
    return source


async def _running_cluster(survivors: Survivors, request: RestoreRequest) -> ClusterAlive | None:
    """Look for the full nodes that `survivors` know. Return an invitation if one responds and is not to be ignored.

    Raises Refused if such a node responds only to a vault, or is too old.
    """
    await survivors.connect(survivors.addresses_of("full"), timeout_s=UNNAMED_TIMEOUT_S)
    await survivors.drop_unlisted()
    if request.ignores_full_nodes:
        return None
    for survivor in survivors.full_nodes:
        if not survivor.is_too_old:
            return ClusterAlive(str(survivor.node), await survivors.invitation(survivor))
    if survivors.full_nodes:
        raise old_cluster_still_runs([each.label for each in survivors.full_nodes])
    full_nodes, too_old = await survivors.full_nodes_seen_by_vaults()
    if too_old:
        raise old_cluster_still_runs(too_old)
    if full_nodes:
        raise cluster_still_runs(full_nodes, [vault.address for vault in survivors.vaults])
    return None


def _layout_of(catalog: Path) -> Layout:
    with closing(CatalogReader(catalog)) as reader:
        return reader.layout()


async def _complete(
    sheet: RecoverySheet,
    remains: _Remains,
    snapshots: VaultSnapshots,
    rescued: RescuedCatalog,
    catalog: Path,
    at_ms: int | None,
) -> tuple[SnapshotSummary, Replacements]:
    """Decide what becomes of the incomplete versions in the installed `catalog`, and summarize the result.

    Files get an earlier version if there is one, and versions from after the restore point are left out. Any other
    incomplete version stays, since it may only have lost a chunk, which its original or an old disk can supply. While a
    disk may be missing, all versions stay.
    """
    root = rescued.pointer.root
    point = snapshots.restore_point_before(root, at_ms)
    search = EarlierVersionSearch(sheet, snapshots, catalog, rescued.root.epoch, point)
    with closing(await asyncio.to_thread(CatalogReader, catalog)) as reader:
        lost = await lost_versions(reader, remains.lacking)
        replacements = await search.run([each.key for each in lost if each.current], snapshots.before(root, at_ms))
        missing_disks = await remains.missing_disks()
        layout = await asyncio.to_thread(reader.layout)
        silent = remains.silent_vaults(layout, lacks_chunks=bool(lost))
        may_be_on_silent = silent and len(silent) >= layout.copies_by_kind()[0] and not point
        if missing_disks or remains.from_single_disks or may_be_on_silent:
            replacements = Replacements()  # the missing chunks may be just where they belong
            point = None
        lost = tuple(each for each in lost if (each.key, each.number) not in replacements.missing)
        last = await asyncio.to_thread(reader.newest_version, point.taken_at) if point else VERSION_MAX
        left_out = [each for each in lost if each.number > last]
        vaults = tuple(str(survivor.node) for survivor in remains.survivors.found)
        found = await asyncio.to_thread(summarize, sheet, reader, rescued, vaults, lost)
    replacements.missing.update((each.key, each.number) for each in left_out)
    moved_back = sum(bool(each.moved_to) for each in replacements.earlier)
    return replace(
        found,
        keys=found.keys + moved_back - sum(each.current and not is_hidden(each.key) for each in left_out),
        names=remains.survivors.names.labels_among(each.node for each in layout.members if each.listed),
        silent=silent,
        unlisted=remains.unlisted_vaults(layout),
        too_old={vault.node: vault.label for vault in remains.survivors.vaults if vault.is_too_old},
        missing_disks=missing_disks,
        from_single_disks=remains.from_single_disks,
        earlier=tuple(replacements.earlier),
        restore_point_ms=point.since_ms if point else 0,
    ), replacements


async def _rescue_default(
    sheet: RecoverySheet,
    remains: _Remains,
    snapshots: VaultSnapshots,
    request: RestoreRequest,
    temporary: Path,
    catalog: Path,
) -> tuple[RescuedCatalog, MassRemoval]:
    """Install the newest snapshot, or the one before a mass removal. Return it with the removal that this undoes."""

    async def install(pointer: Candidate) -> RescuedCatalog:
        await asyncio.to_thread(delete_catalog, catalog)
        return await _install_first_usable(sheet, [pointer], remains, snapshots.unpacker, temporary, catalog)

    rescued = await _rescue_newest(sheet, remains, snapshots, temporary, catalog, request.progress)
    removal = await find_mass_removal(snapshots, rescued.pointer.root, catalog, request.progress)
    if removal.before is None:
        return rescued, removal
    restorable = await _restorable_files(catalog, remains)
    await snapshots.delete_unpacked()
    try:
        earlier = await install(removal.before)
    except NotFound:
        await install(rescued.pointer)
        return rescued, MassRemoval(unchecked=f"{removal.before} has more files, but could not be installed")
    layout = await asyncio.to_thread(_layout_of, catalog)
    has_more = await _restorable_files(catalog, remains) > restorable
    if has_more or remains.silent_vaults(layout) or remains.from_single_disks or await remains.missing_disks():
        return replace(earlier, passed_over=rescued.passed_over), removal
    # The vaults have released the removed files, so they would come back only as lost ones.
    await install(rescued.pointer)
    return rescued, MassRemoval()


async def _restorable_files(catalog: Path, remains: _Remains) -> int:
    """Count the current files in `catalog` of which every chunk is left."""
    reader = await asyncio.to_thread(CatalogReader, catalog)
    try:
        lost = await lost_versions(reader, remains.lacking)
        return (await asyncio.to_thread(reader.counts)).files - sum(each.current for each in lost)
    finally:
        await asyncio.to_thread(reader.close)


async def _snapshots_until(snapshots: VaultSnapshots, request: RestoreRequest) -> Sequence[Candidate]:
    """Return the snapshots that existed at the requested time, newest first. Raises NotFound if there are none."""
    await snapshots.find_snapshots(request.progress)
    if found := snapshots.until(request.at_ms or 0):
        return found
    raise NotFound(
        "these nodes have no snapshot as old as the requested time: 'dfs-core recovery files' lists the available ones"
    )


def summarize(
    sheet: RecoverySheet,
    catalog: CatalogReader,
    rescued: RescuedCatalog,
    vaults: tuple[str, ...],
    lost_files: tuple[LostVersion, ...],
) -> SnapshotSummary:
    """Summarize a restored catalog for the user. Does blocking I/O."""
    pointer = rescued.pointer
    return SnapshotSummary(
        number=pointer.number,
        taken_at=rescued.snapshot.index,
        epoch=pointer.epoch,
        keys=catalog.counts().files,
        newest_ms=catalog.newest_stored_ms(),
        lost=tuple(str(member.node) for member in catalog.layout().members if member.holds_secrets),
        vaults=vaults,
        passed_over=rescued.passed_over,
        taken_ms=rescued.root.taken_ms,
        lost_files=tuple(dict.fromkeys((*lost_files, *_versions_in_gaps(catalog, sheet)))),
    )


def _keep_snapshot(catalog: Path, rescued: RescuedCatalog, snapshot_id: bytes) -> None:
    """List the snapshot in the catalog that was restored from it, so that it is kept while a vault needs it."""
    pointer, root, index = rescued.pointer, rescued.root, rescued.snapshot.index
    with closing(CatalogReader(catalog)) as reader:
        pages = pages_from_root(root, pointer.root, rescued.root_bytes, reader.deleted_versions())
    command = KeepSnapshot(
        id=snapshot_id,
        number=pointer.number,
        taken_at=index,
        epoch=root.epoch,
        snapshot_id=snapshot_id,
        size=root.size,
        pages=pages,
        page_count=len(pages),
        as_of=index,
    )
    try:
        keep_restored_snapshot(catalog, command)
    except Refused as refused:  # no reason to give up the restore
        _log.warning("the snapshot that was restored will not be kept: %s", refused)


def _write_new_log(
    path: Path,
    sheet: RecoverySheet,
    me: MemberRecord,
    found: InstalledSnapshot,
    token: Callable[[int], bytes],
) -> None:
    """Start a new log after the snapshot. Its first entries make this node the only voter and remove the lost nodes."""
    lost, term = found.snapshot.lost, found.term
    with closing(CatalogReader(path / "catalog.sqlite")) as reader:
        layout, epochs, log = reader.layout(), reader.secret_epochs(), reader.generation()
        lock = reader.cluster_lock()
    if not lost:
        raise StoreError("cannot restore: the snapshot is invalid, because it lists no full node")
    base_index = first_free_index(found.index)
    generation = BeginGeneration(token(16), max(log.number, found.generation) + 1, token(16))
    commands: list[AnyCommand] = [
        generation,
        Admit(token(16), token(32), me, NodeId.parse(lost[0]).digest, FEATURE_LEVEL),
    ]
    commands += [SetMember(token(16), NodeId.parse(node).digest, state="removed") for node in lost]
    if lock.is_on:  # its nodes are gone, and an unfinished locking would refuse the epochs of the sheet
        commands.append(SetClusterLock(token(16), "none", lock.epoch))  # by the epoch, To do leads back to the lock
    newest = epochs[-1].number if epochs else 0
    commands += [
        SecretEpoch(
            token(16), number, sheet.secrets.hash(number), recovery_authority(sheet.secrets, number).certificate
        )
        for number in sheet.epochs
        if number > newest
    ]
    configuration = Configuration.of([me.node]).encode()
    entries = [
        LogEntry(base_index + 1, term + 1, CONFIGURATION, configuration),
        LogEntry(base_index + 2, term + 1, COMMAND, encode_batch(0, [encode_command(each) for each in commands])),
    ]
    move_catalog(path / "catalog.sqlite", base_index, me.node, generation, is_chosen=found.is_chosen)
    missing, copies = found.replacements.missing, found.replacements.copies
    drop_missing_versions(path / "catalog.sqlite", missing, copies, is_chosen=found.is_chosen)
    begin_log(path / "log.sqlite", index=base_index, term=term, founder=me.node, entries=entries)
    save_members(path, _members(layout, me, lost, base_index + 2, generation))
    names = {node: found.snapshot.named([node]) for node in lost}
    save_after_recovery(path, generation.number, layout, names, is_restore=True)
    with closing(NodeState(path / STATE_NAME)) as state:
        save_restored_time(state, generation.number, found.snapshot.taken_ms or found.snapshot.newest_ms)
        names_document(state).save(found.name_records)
        save_while_stopped(state, found.snapshot.too_old)


def _members(
    layout: Layout, me: MemberRecord, lost: Sequence[str], revision: int, generation: BeginGeneration
) -> MembersKnown:
    """Return the member list as it will be after the first entries of the new log."""
    records = [
        msgspec.structs.replace(record, state="removed") if str(NodeId(record.node)) in lost else record
        for record in map(record_of, layout.members)
    ]
    records.append(msgspec.structs.replace(me, joined_at=revision))
    return MembersKnown(
        revision,
        layout.copies,
        sorted(records, key=lambda record: record.node),
        [me.node],
        generation.number,
        generation.generation_id,
        layout.vault_copies,
        layout.placement_groups,
    )


_PAGE = 1000

FELL_BACK = "the newest snapshot is NOT USABLE, so later changes would be lost"


@dataclass(frozen=True, slots=True)
class DrillResult:
    """The result of `drill`. `failed` lists the key and the error of each file that could not be read."""

    snapshot: SnapshotSummary
    read: int
    read_bytes: int
    failed: tuple[tuple[str, str], ...]
    purged: tuple[LostVersion, ...] = ()  # not restorable, but the cluster has deleted them since the snapshot

    @property
    def ok(self) -> bool:
        """Whether every file in the snapshot could be restored."""
        return not self.failed and not self.snapshot.lost_files

    async def without_purged(self, exists: Callable[[str, int], Awaitable[bool]]) -> DrillResult:
        """Return a result in which versions that the cluster has deleted since the snapshot do not count as lost.

        `exists(key, number)` returns whether the running cluster still has a version. The vaults cannot know that.
        """
        purged = [each for each in self.snapshot.lost_files if not await exists(each.key, each.number)]
        gone, keys = set(purged), {each.key for each in purged if each.current}
        lost = tuple(each for each in self.snapshot.lost_files if each not in gone)
        snapshot = replace(self.snapshot, lost_files=lost, keys=self.snapshot.keys - len(keys))
        failed = tuple((key, why) for key, why in self.failed if key not in keys)
        return replace(self, snapshot=snapshot, failed=failed, purged=tuple(purged))

    def for_status(self, at_ms: int) -> Drilled:
        """Return the result in the form that `status` shows. `at_ms` is the time of the drill."""
        bad = len({*(each.key for each in self.snapshot.lost_files), *(key for key, _ in self.failed)})
        text = FELL_BACK if self.snapshot.passed_over else ""
        if bad:
            text = f"{bad:,} of {self.snapshot.keys:,} files cannot be restored; 'dfs-core recovery drill' lists them"
        return Drilled(at_ms, self.ok, text, self.snapshot.keys, self.read)


def drill(
    sheet: RecoverySheet,
    addresses: Sequence[str],
    *,
    sample: int | None,
    rng: Random,
    progress: Callable[[int, int], None] = lambda done, files: None,
    data_dirs: Sequence[Path] = (),
    download_progress: DownloadProgress = no_progress,
) -> DrillResult:
    """Test whether the vaults and the recovery sheet could restore everything. Nothing changes on any node.

    In a temporary directory, this installs the newest snapshot as `restore` would, checks that the vaults have every
    chunk in it, then reads files and verifies their hashes. `addresses` lists vaults as for `restore`, or nodes that
    know the vaults. `sample` is the number of files to read, or None for all. `progress(done, files)` is called after
    each file. `data_dirs` are nodes of this machine besides the default one; see `work_directory`. `download_progress`
    is as for `restore`.

    Raises PeerUnreachable if no node responds, and NotFound if there is no vault or no usable snapshot.
    """
    with work_directory("dfs-drill-", data_dirs) as directory:
        return asyncio.run(
            drill_in(sheet, addresses, directory, sample, rng, progress, download_progress=download_progress)
        )


async def drill_in(
    sheet: RecoverySheet,
    addresses: Sequence[str],
    directory: Path,
    sample: int | None,
    rng: Random,
    progress: Callable[[int, int], None] = lambda done, files: None,
    *,
    size_max: int = FILE_BYTES_MAX,
    download_progress: DownloadProgress = no_progress,
) -> DrillResult:
    """Run a restore drill in an existing directory; see `drill`. Files larger than `size_max` are not sampled."""
    places = {name: storage_named(name) for name in addresses}
    stored = [await asyncio.to_thread(_open_vault, each, sheet) for each in places.values() if each]
    async with Survivors(sheet) as survivors:
        if named := [name for name, place in places.items() if place is None]:
            await survivors.connect_vaults_only(named)
        temporary, catalog = directory / SNAPSHOT_NAME, directory / "catalog.sqlite"
        remains = _Remains(survivors, stored)
        unpacker = SnapshotUnpacker(sheet.cluster, directory, download_progress)
        async with unpacker, remains.naming_missing_disks():
            snapshots = VaultSnapshots(sheet, remains, directory, unpacker)
            rescued = await _rescue_newest(sheet, remains, snapshots, temporary, catalog)
        if stored and snapshots.later:  # a running vault would have refused this sheet
            raise InvalidInput(
                "this sheet is out of date: it cannot decrypt the snapshots since 'dfs-core rotate'. Use the newest"
                " sheet, or print one with 'dfs-core recovery show'"
            )
        reader = await asyncio.to_thread(CatalogReader, catalog)
        try:
            lost = await lost_versions(reader, remains.lacking_for_sure)
            nodes = [*(each.node for each in stored), *(str(survivor.node) for survivor in survivors.found)]
            vaults = tuple(dict.fromkeys(nodes))
            snapshot = await asyncio.to_thread(summarize, sheet, reader, rescued, vaults, lost)
            snapshot = replace(snapshot, missing_disks=await remains.missing_disks())
            files = FileReader(cluster=sheet.cluster, secrets=lambda: sheet.secrets, chunks=remains, catalog=reader)
            count, keys = await asyncio.to_thread(_sample_keys, reader, sample, rng, size_max)
            failed, read, read_bytes = [], 0, 0
            while versions := await asyncio.to_thread(_next_versions, reader, keys):
                for version in versions:
                    try:
                        await check_file(files, version)
                    except DfsError as error:
                        failed.append((version.key, str(error)))
                    read, read_bytes = read + 1, read_bytes + version.size
                    progress(read, count)
        finally:
            await asyncio.to_thread(reader.close)
    return DrillResult(snapshot, read, read_bytes, tuple(failed))


def _sample_keys(catalog: CatalogReader, sample: int | None, rng: Random, size_max: int) -> tuple[int, Iterator[str]]:
    """Choose random files of at most `size_max` bytes, or all. Return their number, and their keys in order."""
    if sample is None:
        return sum(1 for _ in _keys(catalog, size_max)), _keys(catalog, size_max)
    chosen: list[str] = []
    for seen, key in enumerate(_keys(catalog, size_max), 1):
        if len(chosen) < sample:
            chosen.append(key)
        elif (slot := rng.randrange(seen)) < sample:
            chosen[slot] = key
    return len(chosen), iter(sorted(chosen))


def _keys(catalog: CatalogReader, size_max: int) -> Iterator[str]:
    after = ""
    while page := catalog.list(after=after, limit=_PAGE):
        after = page[-1].key
        yield from (version.key for version in page if version.size <= size_max)


def _next_versions(catalog: CatalogReader, keys: Iterator[str]) -> list[Version]:
    """Return the current versions of the next few `keys`, with the heads that a listing omits."""
    return list(islice(filter(None, map(catalog.current, keys)), _PAGE))
