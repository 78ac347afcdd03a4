"""Node: builds the parts of a node, orders their start, and takes them apart again.

    folder (marker, lock) → identity, secrets → state, store → catalog, log → mesh → consensus → control API

A full node has all of them, a vault no secrets, no catalog and no log. Everything that runs is a task of one group: if
a part fails, the whole node ends. Stopping hands over the leadership and says goodbye on all links, but nothing on disk
depends on it: a killed node loses nothing either.
"""

from __future__ import annotations

import asyncio
import logging
import os
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Self

import msgspec
from blake3 import blake3

from dfs_core import __version__
from dfs_core.advice import BEGIN_ANEW, advised
from dfs_core.catalog.snapshot import SnapshotFacts
from dfs_core.crypto.identity import Identity
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.encoding.admin_messages import HealthFound, ShareHealth
from dfs_core.encoding.control_messages import FileStored, PeerConnected, PeerLost, PendingFree
from dfs_core.encoding.peer_messages import MembersKnown, PassEntries, ReportNode, ShareAddresses, ShareRecovery
from dfs_core.errors import ConfigError, IntegrityError, InvalidInput, NotAllowed, StoreError, StoreFull
from dfs_core.model.ids import NodeId, VersionId, check_key
from dfs_core.model.member import check_listen
from dfs_core.model.raft_types import RaftMessage
from dfs_core.replication.chunks.inventory import InventoriedStore, Inventory
from dfs_core.replication.events import EventBus
from dfs_core.replication.files.writer import BytesSource, StoreRequest
from dfs_core.replication.log.admission import TimedInvitations
from dfs_core.replication.log.context import NodeContext
from dfs_core.replication.log.members import MemberList
from dfs_core.replication.log.start_counter import StartCounter
from dfs_core.replication.log.witness import UnusableLog, Witness, does_not_vote, has_voted
from dfs_core.replication.snapshot_pointers import PointerBook
from dfs_core.server.api.dispatch import Dispatcher
from dfs_core.server.api.files import Transfers
from dfs_core.server.api.node_names import NameBook, NamesApi, kept_names, name_at_start
from dfs_core.server.api.status import LinksApi, NodeFacts, StatusApi, StatusSource, ask_elsewhere
from dfs_core.server.config import (
    CONFIG_COPY,
    CONFIG_NAME,
    IDENTITY_NAME,
    OBJECTS_NAME,
    OLDER_COPY_NAME,
    NodeConfig,
    configs_in,
    lost_config,
)
from dfs_core.server.db_repair import CatalogRenewal, CatalogWanted, watch
from dfs_core.server.db_upgrade import adopt_databases
from dfs_core.server.environment import Environment
from dfs_core.server.full_node import FullParts
from dfs_core.server.machine_load import LoadMeter
from dfs_core.server.maintenance.chunk_service import ChunkService
from dfs_core.server.maintenance.vault_hold import HoldApi, VaultHold, with_hold
from dfs_core.server.members.addresses import AddressAnnouncer, AddressBook, LanDiscovery, uses_mdns
from dfs_core.server.members.connectivity import ExaminingApi
from dfs_core.server.members.heartbeat import Heartbeat, PeerRecords, remembered_members
from dfs_core.server.members.operators import Operators
from dfs_core.server.members.port_mapping import PortMapping, check_mapping, find_router
from dfs_core.server.members.rollback_check import OwnLog, RollbackCheck
from dfs_core.server.peer_api import PeerApi
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.service import PointersApi
from dfs_core.store.base import ChunkStore
from dfs_core.store.data_dir import DataFolder
from dfs_core.store.deletion_hold import HoldingStore
from dfs_core.store.node_state import NodeState
from dfs_core.store.open import open_objects
from dfs_core.transport.control_socket import control_socket_path
from dfs_core.transport.hello import HelloFacts
from dfs_core.transport.link import Link
from dfs_core.transport.listener import ControlListener, TlsNetwork
from dfs_core.transport.mesh import Mesh

MODE_DEFAULT = 0o644  # of a file that is stored from memory
WITNESS_LOOK_S = 1.0
_log = logging.getLogger(__name__)


class Node:
    """One node in this process. `start`, then `run` until it is cancelled or a part fails; always `stop`."""

    def __init__(self, config: NodeConfig, surroundings: Environment | None = None) -> None:
        """Opens nothing. `surroundings`: by default this machine; tests and simulations pass their own.

        The argument keeps the name that it has in release 0.1.0.
        """
        self._config, self._environment = config, surroundings or Environment()
        self._clock = self._environment.clock
        self._stack = AsyncExitStack()
        self._full: FullParts | None = None
        self.witness: Witness | None = None  # on a vault that votes
        self._unusable: UnusableLog | None = None  # on one that cannot vote any more
        self._renewal: CatalogRenewal | None = None
        self._mapping: PortMapping | None = None  # if the home's router is asked to let others in

    async def start(self) -> None:
        """Open the folder, listen, and answer. On return the node is ready; a leader may not be known yet.

        StoreError, ConfigError: the text says what to do; everything that was opened is closed again.
        """
        try:
            await self._open()
        except BaseException:
            await self.stop()
            raise

    async def _open(self) -> None:
        host, port = check_listen(self._config.listen)
        if self._config.map_port == "on":
            check_mapping(host)
        identity, keyring = await self._open_folder()
        await self._open_store()
        await self._open_names(identity)
        self._identity_check = await asyncio.to_thread(
            RollbackCheck, self._state, self._facts, self._nonce, self._members
        )
        self._stack.push_async_callback(self._identity_check.close)
        self._operators = await asyncio.to_thread(
            Operators, members=self._members, facts=self._facts, state=self._state, clock=self._clock
        )
        self._dispatcher = Dispatcher(
            applied=lambda: self._status.revision,
            clock=self._clock,
            instead=self._why_not,
            named=self._facts.names.in_text,
            check=self._operators.check,
        )
        self._mesh = self._make_mesh(identity)
        self._facts.addresses = self._mesh.addresses
        self._stack.push_async_callback(self._mesh.close)
        self._book = AddressBook(await asyncio.to_thread(self._state.address_records), self._mesh.set_addresses)
        self._records = PeerRecords(self.node_id, self._state, self._book, self._facts.names)
        self.context = self._make_context()
        self.pointers = PointerBook(
            self._state,
            self.cluster,
            self._members,
            authority_changed=self._mesh.set_authority,
            kept=self._facts.keeps,
        )
        self._healing = self._make_healing()
        self.hold = self._make_hold()
        if self.hold is not None:
            await self.hold.note_known_roots({pointer.root: pointer.root_bytes for pointer in self.pointers.pointers})
        self._stack.push_async_callback(self._healing.close)
        if keyring is not None:
            self._follow_log(identity, keyring)
        else:
            await self._begin_vault()
        self._status = self._make_status()
        self._heartbeat = self._make_heartbeat()
        if self._full is not None:
            self._full.discarding.tell = self._heartbeat.tell
        self._serve(identity)
        self._members.listen(self._members_changed)
        self._mesh.add_bootstrap(self._config.bootstrap)
        bound = await self._mesh.listen(host, port)
        self._facts.listen = f"[{host}]:{bound}" if ":" in host else f"{host}:{bound}"
        if self._config.map_port == "on":
            self._mapping = PortMapping(bound, find_router, self._clock)
        self._announcer = AddressAnnouncer(self.context, identity, self._facts, self._book, self._forwarded)
        await self._announcer.announce()
        if self._environment.local_clients:
            await self._listen_to_clients()
        self.status = self._status.status  # of this node, and of the cluster as this node sees it
        self.expelled = self._identity_check.expelled  # returns once the cluster refuses this node for good
        self._facts.state, self._facts.ready_at = "ready", self._clock.now()

    def _forwarded(self) -> tuple[str, ...]:
        """The addresses at which a router lets others in."""
        return self._mapping.addresses if self._mapping is not None else ()

    def _why_not(self) -> str:
        """Why this node does not answer questions about files, and who does; empty if it does."""
        waits = self._renewal.alarm() if self._renewal is not None else []
        text = "; ".join(filter(None, [*waits, ask_elsewhere(self._facts, self._members, bool(waits))]))
        return self._facts.names.in_text(text)

    async def _open_folder(self) -> tuple[Identity, Keyring | None]:
        """Lock the folder and read who this node is. A vault has no keyring."""
        folder = self._folder = await asyncio.to_thread(DataFolder.open, self._config.data_dir)
        self._stack.callback(folder.close)
        role = folder.marker.role
        if role == "operator":
            raise ConfigError(
                f"{folder.path} is an operator's folder: no node runs in it. Commands use it with --operator-dir"
            )
        pem = await asyncio.to_thread(folder.read_secret, "identity", IDENTITY_NAME)
        try:
            identity = Identity.from_pem(pem)
        except InvalidInput as error:
            fact = f"{folder.path}/identity/{IDENTITY_NAME}: {error}. Only a backup of this file helps, if there is one"
            raise StoreError(advised(fact, BEGIN_ANEW())) from None
        if identity.node_id != folder.marker.node:
            raise StoreError(
                f"{folder.path}: the key in identity/{IDENTITY_NAME} is not that of the node in the marker;"
                " put the right key back"
            )
        self.node_id, self.cluster = identity.node_id, folder.marker.cluster
        await asyncio.to_thread(_keep_config, folder)
        await asyncio.to_thread(adopt_databases, folder.path)
        return identity, await asyncio.to_thread(Keyring, folder) if role == "full" else None

    async def _open_store(self) -> None:
        """Open state and chunks; raise the number of this start."""
        folder, clock, token = self._folder, self._clock, self._environment.token
        self._state = await asyncio.to_thread(NodeState, folder.path / "state.sqlite")
        self._stack.push_async_callback(asyncio.to_thread, self._state.close)
        self._starts = await asyncio.to_thread(StartCounter, self.node_id, self._state, folder.path)
        boot = await asyncio.to_thread(self._starts.count)
        self._invitations = TimedInvitations(self._state, clock)
        self.events = EventBus(clock)
        self._transfers = Transfers(clock, self.events)
        self._inventory = Inventory(token(16))
        chunks = await self._open_chunks()
        try:
            self._bare_store = await with_hold(chunks, folder, self._config, clock)
        except BaseException:
            await chunks.close()
            raise
        self._store = InventoriedStore(self._bare_store, self._inventory)
        self._stack.push_async_callback(self._store.close)
        self._members = MemberList(await asyncio.to_thread(remembered_members, self._state))
        self._nonce = token(16)
        self._facts = NodeFacts(
            node=self.node_id,
            cluster=self.cluster,
            role=folder.marker.role,
            boot=boot,
            config=self._config,
            listen="",
            advertise=(),
            control="",
            pid=os.getpid(),
        )

    async def _open_names(self, identity: Identity) -> None:
        names = self._facts.names = NameBook(self._members, await asyncio.to_thread(kept_names, self._state))
        host = self._environment.host_name()
        own = await asyncio.to_thread(name_at_start, self._state, self._config.name, host)
        names.sign_own(identity, own, self._facts.boot)
        self.events.named = self.in_text = names.in_text

    async def _open_chunks(self) -> ChunkStore:
        """ConfigError: the chunks are in object storage, and the settings do not say where."""
        folder, address, durability = self._folder, self._config.chunks, self._config.durability
        index = folder.path / OBJECTS_NAME
        if address:
            return await open_objects(
                address,
                index=index,
                node=str(self.node_id),
                capacity_bytes=folder.marker.capacity,
                durability=durability,
                cluster=str(self.cluster),
            )
        if await asyncio.to_thread(index.exists):  # an empty folder would look as if all chunks were lost
            raise ConfigError(
                f"{folder.path}: the chunks of this node are in object storage, but the setting 'chunks' is missing"
            )
        return await self._environment.open_store(
            folder.path, capacity_bytes=folder.marker.capacity, durability=durability
        )

    def _make_mesh(self, identity: Identity) -> Mesh:
        return Mesh(
            here=identity.node_id,
            cluster=self.cluster,
            local_hello=self._hello,
            handler=self._dispatcher.handle,
            notified=self._notified,
            clock=self._clock,
            random=self._environment.random,
            connected=self._peer_connected,
            lost=self._peer_lost,
            addresses_heard=lambda node, record: self._records.hear_address(record),
            judge=self._identity_check.judge,
            network=(self._environment.network or TlsNetwork)(identity),
        )

    def _make_context(self) -> NodeContext:
        return NodeContext(
            node=self.node_id,
            cluster=self.cluster,
            clock=self._clock,
            token=self._environment.token,
            events=self.events,
            members=self._members,
            peers=self._mesh,
            reports=self._facts.reports,
        )

    def _make_healing(self) -> ChunkService:
        return ChunkService(
            self.context,
            facts=self._facts,
            state=self._state,
            store=self._store,
            inventory=self._inventory,
            capacity_bytes=self._folder.marker.capacity,
            reserve=self._environment.reserve(self._folder.path),
        )

    def _make_hold(self) -> VaultHold | None:
        """None: this node deletes at once."""
        if not isinstance(self._bare_store, HoldingStore):
            return None
        return VaultHold(self.context, self._bare_store, self._facts)

    def _follow_log(self, identity: Identity, keyring: Keyring) -> None:
        """Open log and catalog, or have the catalog sent by another full node."""
        try:
            self._full = self._make_full(identity, keyring)
        except CatalogWanted as wanted:  # until it is here, this node does what a vault does
            self._renewal = CatalogRenewal(
                self.context, self._folder.path, wanted, partial(self._rescue_catalog, keyring)
            )
            self._facts.alarms.append(self._renewal.alarm)
        else:
            self.context = self._full.context
            self._operators.changes_rules = self._full.bucket_rules.changed_by
            self._stack.push_async_callback(self._full.close)
            self._healing.follow(self._full.catalog, self._full.workers)
            self._healing.scrub.follow(self._full.log.check)

    async def _rescue_catalog(self, keyring: Keyring, path: Path) -> SnapshotFacts:
        """Write the newest catalog snapshot among the chunks to `path`."""
        from dfs_core.server.recovery.restore import rescue_catalog  # only a damaged node needs it

        await asyncio.to_thread(path.unlink, missing_ok=True)
        newest_first = sorted(self.pointers.pointers, key=lambda each: each.rank, reverse=True)
        sheet, spare = RecoverySheet(self.cluster, keyring.secrets), path.with_suffix(".sealed")
        return (await rescue_catalog(sheet, newest_first, self._healing.chunks, spare, path)).facts

    def _make_full(self, identity: Identity, keyring: Keyring) -> FullParts:
        return FullParts(
            self.context,
            folder=self._folder.path,
            starts=self._starts,
            identity=identity,
            keyring=keyring,
            pointers=self.pointers,
            healing=self._healing,
            issued=self._invitations,
            facts=self._facts,
            transfers=self._transfers,
            environment=self._environment,
        )

    def _make_status(self) -> StatusSource:
        return StatusSource(
            self.context,
            facts=self._facts,
            store=self._store,
            transfers=self._transfers,
            agreed=self._healing.agreed,
            pending=self._full.collecting.pending if self._full else PendingFree,
            seen=self._healing.board.seen,
            awaited=self._renewal.awaited if self._renewal else 0,
            witnessed=lambda: self.witness.voters if self.witness else (),
        )

    def _make_heartbeat(self) -> Heartbeat:
        full = self._full
        return Heartbeat(
            self.context,
            book=self._book,
            names=self._facts.names,
            report=self._status.report,
            follows_log=lambda: full is not None and full.consensus.leader is not None,
        )

    def _serve(self, identity: Identity) -> None:
        """Register the handlers of all requests that this node answers."""
        context, facts, full = self.context, self._facts, self._full
        links = LinksApi(context)
        facts.alarms.append(links.alarms)
        self.peer_api = PeerApi(
            store=self._store,
            members=self._members,
            fence=self._healing.fence,
            consensus=full.consensus if full else None,
            admission=full.admission if full else None,
            damaged_here=self._healing.damaged_here,
            count=facts.moved,
            windows=self._environment.windows,
            spread_name=self._spread_name,
            pass_on=self._healing.pass_on,
        )
        self._stack.push_async_callback(self.peer_api.close)
        status = StatusApi(
            status=self._status.status,
            events=self.events,
            transfers=self._transfers,
            facts=facts,
            operators=self._operators.listing,
            missed=full.announcer.missed if full else None,
        )
        names = NamesApi(
            context,
            identity=identity,
            names=facts.names,
            state=self._state,
            config=self._config,
            boot=facts.boot,
            spread=self._spread_name,
        )
        pointers = PointersApi(context, self.pointers, arrivals=self.hold is not None)
        hold = HoldApi(self._bare_store, self._folder.path, self.events)
        is_habit = full.returns.is_habit if full else lambda node: False
        examining = ExaminingApi(context, facts.names, is_habit, self._forwarded)
        for part in (links, self.peer_api, pointers, status, names, examining, hold):
            self._dispatcher.add(part)
        self._healing.serve(self._dispatcher)
        if full is not None:
            full.serve(self._dispatcher)

    async def _listen_to_clients(self) -> None:
        path = await asyncio.to_thread(control_socket_path, self._folder.path)
        self._facts.control = str(path)
        answering = self._environment.local_requests(self._dispatcher.handle)
        control = ControlListener(answering, lent=self._transfers.lent)
        await control.listen(path)
        self._stack.push_async_callback(control.close)

    async def run(self) -> None:
        """Work until cancelled. Raises the error of the part that failed."""
        if self._healing.room is not None:
            await self._healing.room.look()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._heartbeat.run(), name="heartbeat")
            group.create_task(self._announcer.run(), name="addresses")
            if self._mapping is not None:
                group.create_task(self._mapping.run(), name="router")
            group.create_task(self._healing.crew.run(), name="workers")
            group.create_task(self._healing.board.run(), name="health")
            counting = self._inventory.run(self._bare_store, self._clock, self._healing.examine)
            group.create_task(counting, name="inventory")
            group.create_task(self._healing.fence.run(), name="fence")
            group.create_task(self._invitations.run(), name="uptime")
            if self._healing.room is not None:  # a simulated disk has no reserve
                group.create_task(self._healing.room.run(), name="disk space")
            group.create_task(self.pointers.run(), name="pointers")
            group.create_task(self._identity_check.run(self._mesh, self._clock), name="identity check")
            if self._environment.network is None:  # a simulated node has no machine
                group.create_task(LoadMeter(self._folder.path, self._facts, self._clock).run(), name="load")
                if uses_mdns(self._config):
                    lan = LanDiscovery(self.context, self._facts.listen)
                    group.create_task(lan.run(), name="lan")
            if self.hold is not None:
                group.create_task(self.hold.run(), name="hold")
            if self._facts.role == "vault":
                group.create_task(self._vote(), name="witness")
            for task in self._full.tasks() if self._full else []:
                group.create_task(task)
            if self._renewal is not None:
                group.create_task(self._renewal.run(), name="catalog")
            group.create_task(watch(self._folder.path, self._clock), name="damage")

    async def __aenter__(self) -> Self:
        """Start, and work in the background until the block ends."""
        await self.start()
        self._work = asyncio.create_task(self.run(), name="node")
        return self

    async def __aexit__(self, *_: object) -> None:
        """Stop. Raises the error if the node failed meanwhile."""
        self._work.cancel()
        try:
            await self._work
        except asyncio.CancelledError:
            pass
        finally:
            await self.stop()

    async def store(self, key: str, data: bytes) -> FileStored:
        """Store `data` under `key`. Committed and applied on return. Errors as `FileWriter.store`."""
        writer, token, wall_ns = self.full.writer, self._environment.token, int(self._clock.wall() * 1e9)
        request = StoreRequest(check_key(key), VersionId(token(VersionId.size)), len(data), wall_ns, MODE_DEFAULT)
        return await writer.store(request, BytesSource(data), lambda *_: None)

    async def retrieve(self, key: str, *, version: int = 0) -> bytes:
        """The content of `key`, by default of its current version, checked against its hash.

        KeyNotFound, VersionNotFound, PeerError, ChunkCorrupt. IntegrityError: its hash is not the stored one.
        """
        full = self.full
        opened = await full.lookup.find(key, version=version)
        content = b"".join([bytes(part) async for part in full.reader.stream(opened, 0, None)])
        if blake3(content).digest() != opened.head.content_hash:
            raise IntegrityError(f"{key!r} does not have the hash it was stored with")
        return content

    async def invite(self, role: str, expires_s: float) -> str:
        """An invitation for a node or an operator, as `dfs-core invite` prints it."""
        admission = self.full.admission
        admission.tick()
        return await asyncio.to_thread(admission.invite, role, expires_s)

    @property
    def voters(self) -> tuple[NodeId, ...]:
        """The voters, as far as this node has read the log."""
        return tuple(NodeId(voter) for voter in self.full.consensus.configuration.voters)

    @property
    def health(self) -> HealthFound:
        """The health of the cluster, the same on every node."""
        return self._healing.board.seen()

    @property
    def healing(self) -> ChunkService:
        """The chunks of this node and their background workers."""
        return self._healing

    @property
    def has_catalog(self) -> bool:
        """Whether this node can answer questions about files: not a vault, and no full node without its catalog."""
        return self._full is not None

    @property
    def full(self) -> FullParts:
        """The parts that only a full node has. NotAllowed on a vault."""
        if self._renewal is not None:
            raise NotAllowed("; ".join(self._renewal.alarm()))
        if self._full is None:
            raise NotAllowed("a vault holds encrypted chunks only; ask a full node for files")
        return self._full

    async def stop(self) -> None:
        """Close everything that `start` opened, in reverse order. A second call does nothing."""
        if hasattr(self, "_facts"):
            self._facts.state = "stopping"
        await self._stack.aclose()

    def abandon(self) -> None:
        """Close the files as a killed process does, for simulations. The node's tasks must have ended."""
        self._folder.close()
        self._state.close()
        if self._full is not None:
            self._full.abandon()
        if self.witness is not None:
            self.witness.log.close()

    @property
    def ready_line(self) -> dict[str, object]:
        """What `dfs-core node` prints when the node is ready."""
        facts = self._facts
        return {
            "event": "ready",
            "node_id": str(facts.node),
            "listen": facts.listen,
            "control": facts.control,
            "pid": facts.pid,
        }

    def _hello(self) -> HelloFacts:
        return HelloFacts(
            boot=self._facts.boot,
            boot_nonce=self._nonce,
            read_to=self._status.revision,
            version=__version__,
            address_record=self._book.own,
            **self._identity_check.own_log(self._own_log()),
        )

    def _own_log(self) -> OwnLog | None:
        if self._full is not None:
            return self._full.log
        return self.witness.log if self.witness is not None else self._unusable or self._renewal

    def _voting(self) -> tuple[NodeId, ...]:
        return self.voters if self._full is not None else ()

    async def _begin_vault(self) -> None:
        if await asyncio.to_thread(has_voted, self._folder.path, self._state):  # others compare its term
            await self._open_witness()
        else:
            await asyncio.to_thread(self._starts.begin)

    async def _open_witness(self) -> None:
        """Open the log of a vault that votes. Without it, the vault goes on. StoreFull: try again."""
        around = self._environment
        try:
            self.witness = await asyncio.to_thread(
                Witness,
                self.context,
                self._folder.path,
                self._state,
                self._starts,
                random=around.random,
                settings=around.raft,
            )
        except StoreFull:
            raise
        except StoreError as error:
            text, self._unusable = does_not_vote(self.node_id, error), UnusableLog()
            self._facts.alarms.append(lambda: [text] if self.node_id in self._members.layout.witnesses else [])
        else:
            self._facts.alarms.append(self.witness.alarm)
            self._stack.push_async_callback(asyncio.to_thread, self.witness.log.close)

    async def _vote(self) -> None:
        """On a vault: vote from the time on when the cluster wants it."""
        while self.witness is None and self._unusable is None:
            await self._clock.sleep(WITNESS_LOOK_S)
            if self.node_id in self._members.layout.witnesses:
                with suppress(StoreFull):
                    await self._open_witness()
        if self.witness is not None:
            await self.witness.run()

    def _members_changed(self, known: MembersKnown) -> None:
        for record in known.members:
            node = NodeId(record.node)
            if record.addresses and not self._book.addresses(node):
                self._mesh.set_addresses(node, record.addresses)
        self._mesh.set_members(self._members.layout.members)
        self._records.keep_members(known)

    def _notified(self, link: Link, message: msgspec.Struct) -> None:
        if link.peer is None:
            return
        if isinstance(message, RaftMessage):
            layout = self._members.layout
            # A vault that is no witness any more votes until another node can take its place.
            if not (layout.has_role(link.peer, "full") or link.peer in layout.witnesses or link.peer in self._voting()):
                return
            if self._full is not None:
                self._full.consensus.receive(link.peer, message)
            elif self.witness is not None:
                self.witness.receive(link.peer, message)
        elif isinstance(message, PassEntries):
            log = self._full.consensus if self._full is not None else self.witness
            if log is not None and self._members.layout.has_role(NodeId(message.leader), "full"):
                log.receive_passed(message)
        elif isinstance(message, ReportNode):
            self._facts.reports[link.peer] = message.report
        elif isinstance(message, ShareRecovery):
            self.pointers.receive(message, own_catalog=self._full is not None)
        elif isinstance(message, ShareHealth):
            self._healing.board.receive(message.report)
        elif isinstance(message, ShareAddresses):
            for record in message.records:
                self._records.hear_address(record)
            self._records.hear_names(message.names)

    def _spread_name(self, record: bytes) -> None:
        """Pass on the name of a new member, or a new name of this node."""
        self._records.hear_names([record])
        for node in self._mesh.alive():
            self._mesh.notify(node, ShareAddresses([], [record]))

    def _peer_connected(self, node: NodeId, address: str) -> None:
        self.events.publish(PeerConnected(str(node), address))
        self.events.record("info", f"connected to {node.short} at {address}")
        self._heartbeat.greet(node)
        self._healing.owed.returned(node)

    def _peer_lost(self, node: NodeId, reason: str) -> None:
        self.events.publish(PeerLost(str(node), reason))
        self.events.record("warning", f"lost the link to {node.short}: {reason}")


def _keep_config(folder: DataFolder) -> None:
    """Write node.toml again if it was lost, and its copy if that is another one."""
    path, copy = folder.path / CONFIG_NAME, folder.path / CONFIG_COPY
    lost, (content, copied) = lost_config(folder.path), configs_in(folder.path)
    if lost is not None:
        _log.warning("%s was missing or damaged, and has the settings of the last start again", path)
    settings = lost or content
    try:
        if settings and (content != settings or path.stat().st_size != len(settings)):
            folder.replace_document(CONFIG_NAME, settings)
        if settings and (copied != settings or not copy.exists() or copy.stat().st_size != len(settings)):
            folder.keep_copy(CONFIG_NAME, settings)
        (folder.path / OLDER_COPY_NAME).unlink(missing_ok=True)
    except (OSError, StoreError) as error:  # a full disk: the next start tries again
        _log.warning("the settings were not copied: %s", error)
