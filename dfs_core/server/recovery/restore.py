"""`recovery restore`: a full node on a new machine, from the recovery sheet and the remaining nodes. `recovery drill`
tests this.

    a full node answers        nothing is lost: the result is an invitation for this machine
    only vaults answer         the newest complete catalog snapshot is installed, and a new log begins behind it
                               with this node as its only voter
    a folder without secrets   gets its secrets back, and its node continues

The new node has a new identity. Its first entries admit it and remove the full nodes that did not answer, so that none
of them can return and decide for the cluster; this is confirmed beforehand. Vaults get the new member list once the
node runs (`Introducer` in `recovery.py`).

Existing files are never overwritten. The folder's marker is written last, so an interrupted command can be repeated. If
the user does not agree, everything is removed again.
"""

from __future__ import annotations

import asyncio
import logging
import secrets as random_bytes
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from typing import NamedTuple, Protocol

import msgspec
from blake3 import blake3

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.snapshot import SnapshotFacts, begin_log, first_free_index, install_snapshot, move_catalog
from dfs_core.catalog.untrusted_snapshot import delete_catalog, has_given_up
from dfs_core.crypto.recovery import RecoverySheet, recovery_authority
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.admin_messages import HealthItem
from dfs_core.encoding.commands import (
    Admit,
    AnyCommand,
    BeginGeneration,
    SecretEpoch,
    SetMember,
    encode_batch,
    encode_command,
)
from dfs_core.encoding.peer_messages import (
    MemberRecord,
    MembersKnown,
)
from dfs_core.errors import (
    DfsError,
    IntegrityError,
    InvalidInput,
    NotFound,
    StoreError,
)
from dfs_core.limits import ASK_CHUNKS_MAX, FILE_BYTES_MAX
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.layout import LEVEL, Layout
from dfs_core.model.member import check_listen, check_zone
from dfs_core.model.raft_types import COMMAND, CONFIGURATION, Configuration, LogEntry
from dfs_core.model.version import Version
from dfs_core.replication.files.reader import ChunkSource, FileReader
from dfs_core.replication.files.under_replicated import short_versions
from dfs_core.replication.log.members import record_of
from dfs_core.replication.workers.catalog_snapshots import fetch_snapshot, open_snapshot_root
from dfs_core.server.cluster_init import capacity_to_offer, identity_in
from dfs_core.server.config import CONFIG_NAME, SECRETS_NAME, NodeConfig, render_config
from dfs_core.server.members.addresses import check_listening, own_addresses
from dfs_core.server.members.heartbeat import save_members
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.surviving_nodes import MORE_TIMEOUT_S, Survivors
from dfs_core.server.recovery.vault_snapshots import Places, VaultSnapshots, chosen
from dfs_core.store.data_dir import MARKER_NAME, DataFolder, Marker

_log = logging.getLogger(__name__)


_BATCHES = 16  # requests whose addresses are read from the catalog at once


_ITEMS = 1000


Lacking = Callable[[Sequence[bytes]], Awaitable[set[bytes]]]


class Candidate(Protocol):
    """A catalog snapshot that may be restored."""

    @property
    def root(self) -> Address: ...
    @property
    def number(self) -> int: ...
    @property
    def epoch(self) -> int: ...


@dataclass(frozen=True, slots=True)
class RescuedCatalog:
    """A catalog that was restored from chunks."""

    pointer: Candidate
    facts: SnapshotFacts
    taken_ms: int  # by the clock of the node that made it; 0: made by an earlier release
    passed_over: tuple[str, ...]  # newer snapshots, and why they cannot be used


@dataclass(frozen=True, slots=True)
class LostVersion:
    """A version with a chunk that no node has. `current`: it is the key's current version."""

    key: str
    number: int
    current: bool


async def rescue_catalog(
    sheet: RecoverySheet, pointers: Sequence[Candidate], source: ChunkSource, spare: Path, catalog: Path
) -> RescuedCatalog:
    """Install the newest usable snapshot as `catalog`, which must not exist. `spare` is a temporary file.

    `pointers`: the newest first. NotFound: no snapshot can be used.
    """
    passed_over: list[str] = []
    for pointer in pointers:
        try:
            sealed = await source.fetch(pointer.root)
            root = open_snapshot_root(sealed, secrets=sheet.secrets, cluster=sheet.cluster, number=pointer.number)
            await asyncio.to_thread(spare.unlink, missing_ok=True)
            with await asyncio.to_thread(spare.open, "wb") as file:
                await fetch_snapshot(root, source.fetch, file, cluster=sheet.cluster)
            facts = await asyncio.to_thread(install_snapshot, spare, catalog)
        except (DfsError, OSError) as error:
            passed_over.append(f"snapshot {pointer.number}: {error}")
            continue
        finally:
            await asyncio.to_thread(spare.unlink, missing_ok=True)
        return RescuedCatalog(pointer, facts, root.taken_ms, tuple(passed_over))
    if passed_over:
        raise NotFound(
            f"no catalog snapshot can be used: {'; '.join(passed_over)}. Start all remaining vaults and name them"
        )
    raise NotFound("the remaining nodes know no catalog snapshot; start all remaining vaults and name them")


async def lost_versions(catalog: CatalogReader, lacking: Lacking) -> tuple[LostVersion, ...]:
    """The versions that cannot be restored. `lacking` returns which of up to ASK_CHUNKS_MAX chunks no node has."""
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
    items: list[HealthItem] = []
    key, version = "", 0
    while True:
        found = short_versions(catalog, lost, wanted=1, key=key, version=version, limit=_ITEMS)
        items += found.items
        key, version = found.key, found.version
        if not key:
            break
    versions = []
    for item in items:
        current = catalog.current(item.key)
        versions.append(LostVersion(item.key, item.version, current is not None and current.number == item.version))
    return tuple(versions)


async def check_file(reader: FileReader, version: Version) -> None:
    """Read a version completely and compare its hash. DfsError: it cannot be read, or the hash differs."""
    opened = await reader.open(version)
    whole = blake3()
    async for part in reader.stream(opened, 0, None):
        whole.update(part)
    if whole.digest() != opened.head.content_hash:
        raise IntegrityError(f"{version.key!r} does not have the hash it was stored with")


SNAPSHOT_NAME = "snapshot.sqlite"  # in tmp/, during the download


@dataclass(frozen=True, slots=True)
class Snapshot:
    """What was found, for confirmation."""

    number: int
    taken_at: int  # log index
    epoch: int
    keys: int
    newest_ms: int  # when the newest file in it was stored, by the clock of the storing node; 0: no files
    lost: tuple[str, ...]  # full nodes that did not answer and are removed
    vaults: tuple[str, ...]  # nodes that answered
    passed_over: tuple[str, ...]  # newer snapshots, and why they cannot be used
    taken_ms: int = 0  # by the clock of the node that made it; 0: made by an earlier release
    lost_files: tuple[LostVersion, ...] = ()  # versions with a chunk that none of these nodes has
    removed_later: int = 0  # files that the newest state lacks, which has nothing else that this one has not
    silent: tuple[str, ...] = ()  # vaults that did not answer, and may have what is missing


@dataclass(frozen=True, slots=True)
class Restored:
    """The result of `restore`."""

    node_id: str
    cluster_id: str
    data_dir: str
    snapshot: Snapshot


@dataclass(frozen=True, slots=True)
class ClusterLives:
    """A full node that belongs to the cluster answered, so nothing has to be restored. `line` invites this machine."""

    node: str
    line: str


def restore(
    sheet: RecoverySheet,
    data_dir: Path,
    addresses: Sequence[str],
    *,
    agree: Callable[[Snapshot], bool],
    listen: str | None = None,
    zone: str = "",
    capacity: int | None = None,
    token: Callable[[int], bytes] = random_bytes.token_bytes,
    at_ms: int | None = None,
    ignores_full_nodes: bool = False,
    progress: Callable[[int, int], None] = lambda done, states: None,
) -> Restored | ClusterLives:
    """Make a full node in `data_dir` that continues the cluster from its newest snapshot. Durable on return.

    If many files were only removed since an earlier one, that one is taken. `at_ms`: the newest that existed then.

    `addresses`: HOST:PORT of remaining nodes. `progress(done, states)` is called while earlier states are looked for.
    `agree` gets what was found and returns whether to continue. With the result ClusterLives, nothing was made, unless
    `ignores_full_nodes`. `dfs-core node` starts the node afterwards.

    PeerUnreachable: no node answered. InvalidInput: not agreed. NotFound: there is no usable snapshot. StoreError:
    the folder is in use.
    """
    if not addresses:
        raise InvalidInput("name the remaining nodes, vaults included, with --from HOST:PORT for each")
    check_zone(zone)
    own = {"listen": listen} if listen else {}
    config, capacity = NodeConfig.load(data_dir, own), capacity_to_offer(data_dir, capacity)
    with DataFolder.create(data_dir) as folder:
        try:
            check_listening(config.listen)
            answer = asyncio.run(_find(sheet, addresses, _Wanted(at_ms, ignores_full_nodes, progress), folder.path))
            if not isinstance(answer, ClusterLives) and not agree(answer.snapshot):
                raise InvalidInput("not confirmed: nothing was restored")
        except BaseException:
            folder.take_back()
            raise
        if isinstance(answer, ClusterLives):
            folder.take_back()
            return answer
        found = answer.snapshot
        identity = identity_in(folder, token)
        folder.write_secret("secrets", SECRETS_NAME, sheet.secrets.encode())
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
        _write_new_log(folder.path, sheet, me, answer, token)
        bootstrap = tuple(dict.fromkeys((*config.bootstrap, *addresses)))
        folder.replace_document(CONFIG_NAME, render_config({**own, "bootstrap": bootstrap}).encode())
        folder.commit(Marker(sheet.cluster, identity.node_id, "full", me.capacity))
    return Restored(str(identity.node_id), str(sheet.cluster), str(data_dir), found)


def restore_secrets(sheet: RecoverySheet, data_dir: Path) -> bool:
    """Write the secrets into the folder of a full node that has lost them. False: they are there.

    Damaged files are moved to quarantine/. InvalidInput: the folder belongs to another cluster, or not to a full node.
    StoreError: it is in use.
    """
    with DataFolder.open(data_dir) as folder:
        if folder.marker.cluster != sheet.cluster or folder.marker.role != "full":
            raise InvalidInput(
                f"{data_dir} belongs to a {folder.marker.role} node of cluster {folder.marker.cluster}, but this sheet"
                f" is of cluster {sheet.cluster}: choose a new or empty folder"
            )
        damaged = [name for name in folder.secret_names("secrets") if _is_damaged(folder, name)]
        for name in damaged:
            folder.set_aside("secrets", name)
        lost = not folder.has_secret("secrets", SECRETS_NAME)
        if lost:
            folder.write_secret("secrets", SECRETS_NAME, sheet.secrets.encode())
        elif damaged:
            keyring = Keyring(folder)
            for number, secret in sheet.secrets.epochs.items():
                keyring.hold(number, secret)
        return lost or bool(damaged)


def _is_damaged(folder: DataFolder, name: str) -> bool:
    try:
        ClusterSecrets.decode(folder.read_secret("secrets", name))
    except InvalidInput:
        return True
    return False


def is_node_folder(data_dir: Path) -> bool:
    """Whether the folder contains a node."""
    return (data_dir / MARKER_NAME).exists()


SMALL_BYTES = 32 << 20  # of a catalog, so that several of them can be compared


class _Wanted(NamedTuple):
    at_ms: int | None
    ignores_full_nodes: bool
    progress: Callable[[int, int], None]


@dataclass(frozen=True, slots=True)
class _Found:
    """The installed snapshot, and the highest numbers that it or any survivor knows."""

    snapshot: Snapshot
    index: int  # of the log
    term: int
    generation: int
    is_chosen: bool  # by the owner, who gives up later states


async def _find(sheet: RecoverySheet, addresses: Sequence[str], wanted: _Wanted, folder: Path) -> _Found | ClusterLives:
    """Install the wanted snapshot as the catalog."""
    spare, catalog = folder / "tmp" / SNAPSHOT_NAME, folder / "catalog.sqlite"
    async with Survivors(sheet) as survivors:
        await survivors.ask_known(addresses)
        await survivors.ask(survivors.addresses_of("full"), timeout_s=MORE_TIMEOUT_S)
        await survivors.drop_strangers()
        for survivor in survivors.full_nodes if not wanted.ignores_full_nodes else ():
            return ClusterLives(str(survivor.node), await survivors.invitation(survivor))
        candidates: Sequence[Candidate] = survivors.pointers()
        if wanted.at_ms is not None:
            candidates = await _states_until(sheet, survivors, wanted, spare.parent)
        rescued = await rescue_catalog(sheet, candidates, survivors, spare, catalog)
        removed = 0
        if wanted.at_ms is None:
            fuller, removed = await _before_removal(sheet, survivors, rescued.pointer, wanted, spare.parent)
            if fuller is not None:
                await asyncio.to_thread(delete_catalog, catalog)
                rescued = await rescue_catalog(sheet, [fuller], survivors, spare, catalog)
        reader = await asyncio.to_thread(CatalogReader, catalog)
        try:
            lost = await lost_versions(reader, survivors.lacking)
            vaults = tuple(str(survivor.node) for survivor in survivors.found)
            found = await asyncio.to_thread(described, reader, rescued, vaults, lost)
            listed = (str(NodeId(record.node)) for record in survivors.storing_vaults)
            silent = tuple(node for node in listed if node not in vaults)
            found = replace(found, removed_later=removed, silent=silent)
        finally:
            await asyncio.to_thread(reader.close)
        index = max(survivors.revision, rescued.facts.index)
        return _Found(found, index, rescued.facts.term, survivors.generation, wanted.at_ms is not None)


async def _states_until(sheet: RecoverySheet, vaults: Survivors, wanted: _Wanted, folder: Path) -> Sequence[Candidate]:
    """The states that existed at the wanted moment, the newest first. NotFound: there are none."""
    past = VaultSnapshots(sheet, Places([vaults]), folder)
    await past.find_states(wanted.progress)
    if found := [state for state in reversed(past.states) if state.since_ms <= (wanted.at_ms or 0)]:
        return found
    raise NotFound("these nodes have no state that is so old: 'dfs-core recovery files' lists those that there are")


async def _before_removal(
    sheet: RecoverySheet, vaults: Survivors, restored: Candidate, wanted: _Wanted, folder: Path
) -> tuple[Candidate | None, int]:
    """The last state after which files were only removed, and more than a tenth; and how many.

    Among all states, since an attacker can take so many snapshots that vaults have pointers to no others.
    """
    with tempfile.TemporaryDirectory(dir=folder) as name:
        past = VaultSnapshots(sheet, Places([vaults]), Path(name))
        with suppress(DfsError):  # a better choice is looked for, and there is one without it
            await past.find_states(wanted.progress)
        newest = next((at for at, state in enumerate(past.states) if state.root == restored.root), 0)

        async def removed_since(at: int) -> int:
            now, state = past.states[newest], past.states[at]
            if now.size > SMALL_BYTES and state.size <= now.size:  # it takes long to fetch, and files take space
                return 0
            with suppress(DfsError):
                compared = await past.compare(now, state)
                since = compared.since
                if since is None or not compared.is_cliff or since.added or since.changed:
                    return 0
                catalogs = await past.catalog(now), await past.catalog(state)
                return 0 if await asyncio.to_thread(has_given_up, *catalogs) else since.removed
            return 0

        most, low = max([(await removed_since(at), at) for at in chosen(newest)], default=(0, 0))
        high = newest if most else 0
        while high - low > 1:
            removed = await removed_since(middle := (low + high) // 2)
            low, high, most = (middle, high, removed) if removed >= most else (low, middle, most)
        return (past.states[low], most) if most else (None, 0)


def described(
    catalog: CatalogReader, rescued: RescuedCatalog, vaults: tuple[str, ...], lost_files: tuple[LostVersion, ...]
) -> Snapshot:
    """What was found, for people. Blocks."""
    pointer = rescued.pointer
    return Snapshot(
        number=pointer.number,
        taken_at=rescued.facts.index,
        epoch=pointer.epoch,
        keys=catalog.counts().files,
        newest_ms=catalog.newest_stored_ms(),
        lost=tuple(str(member.node) for member in catalog.layout().members if member.holds_secrets),
        vaults=vaults,
        passed_over=rescued.passed_over,
        taken_ms=rescued.taken_ms,
        lost_files=lost_files,
    )


def _write_new_log(
    path: Path,
    sheet: RecoverySheet,
    me: MemberRecord,
    found: _Found,
    token: Callable[[int], bytes],
) -> None:
    """Begin the log behind the snapshot: this node is the only voter and a member, the lost nodes are removed."""
    lost, term = found.snapshot.lost, found.term
    with closing(CatalogReader(path / "catalog.sqlite")) as reader:
        layout, epochs, log = reader.layout(), reader.secret_epochs(), reader.generation()
    if not lost:
        raise StoreError("the snapshot lists no full node, so it cannot be of a working cluster")
    stand_at = first_free_index(found.index)
    generation = BeginGeneration(token(16), max(log.number, found.generation) + 1, token(16))
    commands: list[AnyCommand] = [generation, Admit(token(16), token(32), me, NodeId.parse(lost[0]).digest, LEVEL)]
    commands += [SetMember(token(16), NodeId.parse(node).digest, state="removed") for node in lost]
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
        LogEntry(stand_at + 1, term + 1, CONFIGURATION, configuration),
        LogEntry(stand_at + 2, term + 1, COMMAND, encode_batch(0, [encode_command(each) for each in commands])),
    ]
    move_catalog(path / "catalog.sqlite", stand_at, me.node, generation, is_chosen=found.is_chosen)
    begin_log(path / "log.sqlite", index=stand_at, term=term, founder=me.node, entries=entries)
    save_members(path, _members(layout, me, lost, stand_at + 2, generation))


def _members(
    layout: Layout, me: MemberRecord, lost: Sequence[str], revision: int, generation: BeginGeneration
) -> MembersKnown:
    """The member list that results from these entries."""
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
    )


_PAGE = 1000


@dataclass(frozen=True, slots=True)
class DrillResult:
    """The result of `drill`. `failed`: files that could not be read, and why."""

    snapshot: Snapshot
    read: int
    read_bytes: int
    failed: tuple[tuple[str, str], ...]

    @property
    def ok(self) -> bool:
        """Whether every file in the snapshot could be restored."""
        return not self.failed and not self.snapshot.lost_files


def drill(
    sheet: RecoverySheet,
    addresses: Sequence[str],
    *,
    sample: int | None,
    chances: Random,
    progress: Callable[[int, int], None] = lambda done, files: None,
) -> DrillResult:
    """Test whether the vaults and this sheet could restore everything. Changes nothing on any node.

    This does what `restore` does before its confirmation, in a temporary folder: it installs the newest snapshot,
    asks the vaults for every chunk in it, reads files and compares their hashes. `addresses` are those of vaults or
    of nodes that know them. `sample`: how many files to read; None: all. `progress(done, files)` is called after
    each.

    PeerUnreachable: no node answered. NotFound: no vault, or no usable snapshot.
    """
    with tempfile.TemporaryDirectory(prefix="dfs-drill-") as folder:
        return asyncio.run(rehearse(sheet, addresses, Path(folder), sample, chances, progress))


async def rehearse(
    sheet: RecoverySheet,
    addresses: Sequence[str],
    folder: Path,
    sample: int | None,
    chances: Random,
    progress: Callable[[int, int], None] = lambda done, files: None,
    *,
    size_max: int = FILE_BYTES_MAX,
) -> DrillResult:
    """As `drill`, in an existing folder. The sample has no files of more than `size_max` bytes."""
    async with Survivors(sheet) as survivors:
        await survivors.ask_vaults(addresses)
        catalog = folder / "catalog.sqlite"
        rescued = await rescue_catalog(sheet, survivors.pointers(), survivors, folder / "snapshot.sqlite", catalog)
        reader = await asyncio.to_thread(CatalogReader, catalog)
        try:
            lost = await lost_versions(reader, survivors.lacking)
            vaults = tuple(str(survivor.node) for survivor in survivors.found)
            snapshot = await asyncio.to_thread(described, reader, rescued, vaults, lost)
            chosen = await asyncio.to_thread(_choose, reader, sample, chances, size_max)
            files = FileReader(cluster=sheet.cluster, secrets=lambda: sheet.secrets, chunks=survivors, catalog=reader)
            failed, read_bytes = [], 0
            for done, version in enumerate(chosen, 1):
                try:
                    await check_file(files, version)
                except DfsError as error:
                    failed.append((version.key, str(error)))
                read_bytes += version.size
                progress(done, len(chosen))
        finally:
            await asyncio.to_thread(reader.close)
    return DrillResult(snapshot, len(chosen), read_bytes, tuple(failed))


def _choose(catalog: CatalogReader, sample: int | None, chances: Random, size_max: int) -> list[Version]:
    """A random sample of the current versions, by key."""
    chosen: list[str] = []
    seen, after = 0, ""
    while page := catalog.list(after=after, limit=_PAGE):
        after = page[-1].key
        for version in page:
            if version.size > size_max:
                continue
            seen += 1
            if sample is None or len(chosen) < sample:
                chosen.append(version.key)
            elif (place := chances.randrange(seen)) < sample:
                chosen[place] = version.key
    found = (catalog.current(key) for key in sorted(chosen))  # versions of a listing have no heads
    return [version for version in found if version is not None]
