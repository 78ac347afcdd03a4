"""`Node`: the life cycle of one node. It starts the node's parts, runs their tasks, and stops them.

A start has four stages: in `startup/`, `open_data_dir.py` opens the data directory, `node_parts.py` builds the parts,
`handler_registration.py` registers the handlers, and then the node listens and connects. All tasks run in one task
group, so the whole node ends if one part fails. Stopping transfers the leadership and closes all connections cleanly,
but nothing on disk depends on that: a killed node loses no data either.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Self

from blake3 import blake3

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.control_messages import FileStored, Load, NodeStatus
from dfs_core.errors import FileDamaged, IntegrityError, NotAllowed, StoreError
from dfs_core.limits import COMMIT_TIMEOUT_S
from dfs_core.machine.rejection_mark import mark_rejected
from dfs_core.model.ids import ClusterId, NodeId, VersionId, check_key
from dfs_core.model.members.member import check_listen, invited_permission
from dfs_core.problems.node_kinds import GATEWAY_DOWN
from dfs_core.problems.problem import Problem
from dfs_core.problems.text_parsers import reworded
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.files.writer import BytesSource, WriteRequest
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.log.witness import Witness
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.server.address_check import AddressCheck
from dfs_core.server.autolock.switch_api import AutolockSwitchApi
from dfs_core.server.config import (
    NodeConfig,
)
from dfs_core.server.databases.db_repair import watch_for_damage
from dfs_core.server.dispatch import Dispatcher
from dfs_core.server.maintenance.chunk_worker_setup import ChunkService
from dfs_core.server.maintenance.reader_copies import ReaderCopies
from dfs_core.server.maintenance.vault_hold import VaultHold
from dfs_core.server.members.addresses import LanDiscovery, uses_mdns
from dfs_core.server.members.port_mapping import PortMapping, check_mapping, find_router
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.node_facts import ProcessFacts
from dfs_core.server.peer_api import PeerApi
from dfs_core.server.problems.gateway_reach import GatewayReach
from dfs_core.server.problems.gateway_watch import GatewayWatch
from dfs_core.server.s3_process import GatewayProcess
from dfs_core.server.shared_socket import listen_for_members, own_record
from dfs_core.server.startup.full_node_parts import FullParts
from dfs_core.server.startup.handler_registration import build_dispatcher
from dfs_core.server.startup.node_parts import NodeParts, build_node_parts
from dfs_core.server.startup.open_data_dir import open_local_state
from dfs_core.server.status.machine_load import LoadMeter
from dfs_core.transport.control_socket import control_socket_path
from dfs_core.transport.exchange import Handler
from dfs_core.transport.listener import ControlListener
from dfs_core.util.forward_reference import Forward

_log = logging.getLogger(__name__)

MODE_DEFAULT = 0o644  # the permissions of a file that is stored from memory


class Node:
    """One node in this process, which runs within `async with Node(config) as node:`.

    Alternatively, call `start`, then `run` until it is cancelled or a part fails, and always `stop`.
    """

    def __init__(
        self, config: NodeConfig, surroundings: Environment | None = None, gateway: GatewayProcess | None = None
    ) -> None:
        """Create the node without opening anything.

        `surroundings` is this machine by default; tests and simulations pass their own. `gateway` is the process in
        which clients may start a drive.
        """
        self._config, self._environment = config, surroundings or Environment()
        self._clock, self._gateway = self._environment.clock, gateway
        self._stack = AsyncExitStack()
        self._started: NodeParts | None = None
        self._gateway_tasks: list[Callable[[], Coroutine[None, None, None]]] = []  # if local clients can connect
        self._mapping: PortMapping | None = None  # set if the node asks its router to forward a port
        self._address_check: AddressCheck | None = None  # on a full node, if local clients can connect
        self._load_meter: LoadMeter | None = None  # a simulated node has no machine
        self._state, self._ready_at = "starting", 0.0
        self._control = ""  # the path of the control socket
        self._gateway_failure = ""  # why the services of the settings `s3` and `drive` are not running

    async def start(self, release_port: Callable[[], Awaitable[None]] | None = None) -> None:
        """Open the data directory and listen. On return the node answers requests, but may not know a leader yet.

        Raises StoreError or ConfigError, with advice in the text, after closing everything that was opened. Raises
        Expelled if the cluster has rejected this node before. `release_port()` is called just before it listens.
        """
        try:
            self._state = "starting"
            host, port = check_listen(self._config.listen)
            if self._config.map_port == "on":
                check_mapping(host)
            local = await open_local_state(self._config, self._environment, self._stack)
            dispatcher: Forward[Dispatcher] = Forward("the dispatcher")
            parts = self._started = await build_node_parts(
                local,
                self._environment,
                self._stack,
                forwarded=self._forwarded,
                process=self._facts,
                dispatcher=dispatcher,
            )
            parts.problems.check_node(self._gateway_problems)
            dispatcher.set(build_dispatcher(parts, self._forwarded, self._gateway))
            dispatcher.get().add(AutolockSwitchApi(local, parts.autolock.key_file_check, parts.autolock.conversions))
            if self._environment.local_clients:
                await self._watch_gateways(parts, dispatcher.get())
            if release_port is not None:
                await release_port()
            await self._go_online(parts, dispatcher.get(), host, port)
        except BaseException:
            await self.stop()
            raise

    async def _watch_gateways(self, parts: NodeParts, dispatcher: Dispatcher) -> None:
        watch = GatewayWatch(parts.context, parts.local.state, self._gateway)
        await watch.load()
        dispatcher.add(watch)
        parts.problems.check_node(watch.problems)
        parts.context.tasks.add_source(watch.tasks)
        self._gateway_tasks = [watch.run]
        full = parts.role.full
        if full is not None:
            context, shared_address = full.context, full.shared_address
            replica, rotation = full.replica, full.recovery.rotation
            reach = GatewayReach(context, parts.local.info, parts.local.state, lambda: shared_address.current)
            parts.problems.check_catalog(reach.problems)
            self._address_check = AddressCheck(
                context,
                parts.network.clients,
                shared=lambda: shared_address.current,
                has_failed_gateway=lambda: self._has_only_failed_gateways() or watch.has_frozen(),
                has_refused_gateway=watch.has_refused,
                is_stalled=replica.is_stalled,
                fetch_problems=lambda: [*replica.fetcher.problems(), *rotation.problems()],
                own_addresses=self._environment.own_addresses,
            )
            parts.problems.check_node(self._address_check.problems)
            self._gateway_tasks += [reach.run, self._address_check.run]

    def _has_only_failed_gateways(self) -> bool:
        """An S3 gateway that fails on all machines must not take the shared address from their drives."""
        return bool(self._gateway_failure) and not (self._gateway and self._gateway.is_serving)

    def _gateway_problems(self) -> list[Problem]:
        return [GATEWAY_DOWN(self._gateway_failure)] if self._gateway_failure else []

    def _facts(self) -> ProcessFacts:
        return ProcessFacts(
            state=self._state,
            ready_at=self._ready_at,
            listen=self._parts.network.announcer.listen,
            control=self._control,
            load=self._load_meter.load if self._load_meter else Load(),
            address_state=self._address_check.state if self._address_check else "",
            follows_log=self._address_check.is_fit() if self._address_check else True,
        )

    async def _go_online(self, parts: NodeParts, dispatcher: Dispatcher, host: str, port: int) -> None:
        """Connect to the members, and listen for peers and for local clients."""
        mesh = parts.context.peers
        parts.context.members.listen(parts.handlers.peer_events.members_changed)
        mesh.add_bootstrap(self._config.bootstrap)
        bound = await mesh.listen(host, port, parts.autolock.lock_keeper.serve_if_key_request)
        if self._config.map_port == "on":
            self._mapping = PortMapping(bound, find_router, self._clock)
            parts.context.tasks.add(self._mapping.task)
        await parts.network.announcer.start(f"[{host}]:{bound}" if ":" in host else f"{host}:{bound}")
        if self._environment.local_clients:
            await self._listen_locally(parts, self._environment.local_requests(dispatcher.handle))
        self._state, self._ready_at = "ready", self._clock.now()

    async def _listen_locally(self, parts: NodeParts, handler: Handler) -> None:
        """Listen on the control socket. The system node also admits root there, and members on its shared socket."""
        data_dir, files = parts.local.data_dir.path, parts.network.transfers.passed_files
        system = await asyncio.to_thread(own_record, data_dir)
        if system is not None and (shared := await listen_for_members(system, handler, files)):
            self._stack.push_async_callback(shared.close)
        path = await asyncio.to_thread(control_socket_path, data_dir)
        self._control = str(path)
        control = ControlListener(handler, passed_files=files, admits=lambda uid: uid == 0 and system is not None)
        await control.listen(path)
        self._stack.push_async_callback(control.close)

    def _forwarded(self) -> tuple[str, ...]:
        """Return the addresses at which a router forwards connections to this node."""
        return self._mapping.addresses if self._mapping is not None else ()

    async def run(self) -> None:
        """Run the node's tasks until cancelled. Raises the error of the first part that fails."""
        try:
            await self._run_tasks()
        except ExceptionGroup as group:
            first: Exception = group
            while isinstance(first, ExceptionGroup):
                first = first.exceptions[0]
            if isinstance(first, StoreError) and not isinstance(first, FileDamaged):  # damage is repaired at once
                self._parts.reporting.heartbeat.report_failure(str(first))
            raise

    async def _run_tasks(self) -> None:
        parts = self._parts
        local, chunk_service, data_dir = parts.local, parts.storage.chunk_service, parts.local.data_dir.path
        changes = parts.context.changes
        if chunk_service.disk_space is not None:
            await chunk_service.disk_space.try_check()
        async with asyncio.TaskGroup() as group:
            group.create_task(parts.reporting.heartbeat.run(), name="heartbeat")
            group.create_task(parts.checks.clocks.run(), name="clocks")
            group.create_task(parts.checks.storage_monitor.run(), name="storage")
            group.create_task(parts.handlers.disks.run(), name="disks")
            group.create_task(parts.autolock.conversions.run(), name="autolock switch")
            group.create_task(parts.network.announcer.run(), name="addresses")
            group.create_task(parts.autolock.keeper.run(), name="keeper")
            group.create_task(parts.autolock.lock_keeper.run(), name="lock keeper")
            if parts.autolock.slot_renewal is not None:
                group.create_task(parts.autolock.slot_renewal.run(), name="slots")
            if parts.autolock.key_file_check is not None:
                group.create_task(parts.autolock.key_file_check.run(), name="key file")
            for run in self._gateway_tasks:
                group.create_task(run(), name="gateways")
            if self._mapping is not None:
                group.create_task(self._mapping.run(), name="router")
            group.create_task(chunk_service.worker_pool.run(), name="workers")
            group.create_task(chunk_service.health_board.run(), name="health")
            group.create_task(
                local.inventory.run(local.backend, self._clock, chunk_service.verify_copy), name="inventory"
            )
            group.create_task(chunk_service.fence.run(), name="fence")
            group.create_task(local.invitations.run(), name="uptime")
            group.create_task(local.start_counter.run(changes, self._clock), name="stamp")
            if chunk_service.disk_space is not None:  # a simulated disk has no reserve
                group.create_task(chunk_service.disk_space.run(), name="disk space")
            group.create_task(parts.network.pointers.run(), name="pointers")
            group.create_task(
                parts.network.rollback_check.run(parts.context.peers, changes, self._clock), name="rollback check"
            )
            if self._environment.network is None:
                self._load_meter = LoadMeter(data_dir, parts.network.announcer.listen, self._clock)
                group.create_task(self._load_meter.run(parts.context, parts.network.transfers.jobs), name="load")
                group.create_task(ReaderCopies(local.info).run(), name="reader copies")
                if uses_mdns(self._config):
                    discovery = LanDiscovery(
                        parts.context,
                        parts.network.announcer.listen,
                        is_required=self._config.mdns == "on",
                        shared=parts.shared_host,
                    )
                    group.create_task(discovery.run(), name="lan")
            if parts.storage.hold is not None:
                group.create_task(parts.storage.hold.run(), name="hold")
            if parts.role.witness_role is not None:
                group.create_task(parts.role.witness_role.run(), name="witness")
            for task in parts.role.full.tasks() if parts.role.full else []:
                group.create_task(task)
            if parts.role.renewal is not None:
                group.create_task(parts.role.renewal.run(), name="catalog")
            group.create_task(watch_for_damage(data_dir, self._clock), name="damage")

    async def stop(self) -> None:
        """Close everything that `start` opened, in reverse order. A second call does nothing."""
        self._state = "stopping"
        await self._stack.aclose()

    def abandon(self) -> None:
        """Close the files as the death of the process would, for simulations. The node's tasks must have ended."""
        parts = self._parts
        parts.local.data_dir.close()
        parts.local.state.close()
        if parts.role.full is not None:
            parts.role.full.replica.abandon()
        if self.witness is not None:
            self.witness.log.close()

    async def __aenter__(self) -> Self:
        """Start the node, and run it in a background task until the `async with` block ends."""
        await self.start()
        self._work = asyncio.create_task(self.run(), name="node")
        return self

    async def __aexit__(self, *_: object) -> None:
        """Stop the node. If it failed while it ran in the background, raise that error."""
        self._work.cancel()
        try:
            await self._work
        except asyncio.CancelledError:
            pass
        finally:
            await self.stop()

    async def store(self, key: str, data: bytes) -> FileStored:
        """Store `data` under `key`. On return the new version is committed and visible on this node.

        Raises the same errors as `Client.store`.
        """
        writer, token, wall_ns = self.full.writer, self._environment.token, int(self._clock.wall() * 1e9)
        request = WriteRequest(check_key(key), VersionId(token(VersionId.size)), len(data), wall_ns, MODE_DEFAULT)
        async with self.full.version_admission.reserve(request, BytesSource(data)) as source:
            return await writer.store(request, source, source.track_progress(lambda *_: None))

    async def retrieve(self, key: str, *, version: int = 0) -> bytes:
        """Return the content of `key`, verified against its hash. `version` 0 means the current version.

        In the first seconds after the start, this waits for a leader as long as `store` does.

        Raises KeyNotFound or VersionNotFound if there is no such file, PeerError or ChunkCorrupt if a chunk cannot be
        read, and IntegrityError if the content does not match the stored hash.
        """
        full = self.full
        # A read does not wait for a majority that is not connected, but a node that has just started soon will be.
        if full.consensus.leader is None and self._clock.now() - self._ready_at < COMMIT_TIMEOUT_S:
            await full.consensus.catch_up(patient=True)
        opened = await full.lookup.find(key, version=version)
        content = b"".join([bytes(part) async for part in full.reader.stream(opened, 0, None)])
        if blake3(content).digest() != opened.head.content_hash:
            raise IntegrityError(f"{key!r} is damaged: its content does not have the hash it was stored with")
        return content

    async def invite(self, role: str, expires_s: float, can: str = "") -> str:
        """Create an invitation like `Client.invite`, and return it as `dfs-core invite` prints it."""
        admission = self.full.admission
        await admission.prepare_to_invite()
        return await asyncio.to_thread(admission.invite, role, expires_s, can=invited_permission(role, can))

    @property
    def voters(self) -> tuple[NodeId, ...]:
        """The ids of the Raft voters, according to this node's copy of the log."""
        return tuple(NodeId(voter) for voter in self.full.consensus.configuration.voters)

    async def status(self) -> NodeStatus:
        """Return the status of this node, and of the cluster as this node sees it."""
        return await self._parts.reporting.status.status()

    def alarms(self) -> list[str]:
        """Return the alarms of this node, with ids instead of names. This is much cheaper than `status`."""
        return self._parts.problems.alarms()

    def set_gateway_alarm(self, text: str) -> None:
        """Set the alarm that says why the node's S3 gateway or drive is not running. An empty `text` ends it."""
        self._gateway_failure = text

    async def expelled(self) -> str:
        """Wait until the cluster has rejected this node permanently, and return the reason.

        The rejection is recorded in the data directory first, so that the node never starts again.
        """
        reason = reworded(await self._parts.network.rollback_check.expelled())
        try:
            await asyncio.to_thread(mark_rejected, self.data_dir, reason)
        except OSError as error:
            _log.error("cannot record in the data directory that this node is rejected: %s", error)
        return reason

    def in_text(self, text: str) -> str:
        """Replace the short ids of nodes in `text` by their names."""
        return self._parts.local.info.names.in_text(text)

    @property
    def ready_line(self) -> dict[str, object]:
        """The JSON object that `dfs-core node` prints when the node is ready."""
        info = self._parts.local.info
        return {
            "event": "ready",
            "node_id": str(info.node),
            "listen": self._parts.network.announcer.listen,
            "control": self._control,
            "pid": info.pid,
        }

    @property
    def health(self) -> HealthFound:
        """The health of the cluster, as the leader last reported it."""
        return self._parts.storage.chunk_service.health_board.current()

    @property
    def has_catalog(self) -> bool:
        """Whether this node can answer requests about files. False on a vault, or if the catalog was lost."""
        return self._started is not None and self._started.role.full is not None

    @property
    def full(self) -> FullParts:
        """The parts that only a full node has. Raises NotAllowed if this node has no catalog."""
        parts = self._parts
        if parts.role.renewal is not None:
            raise NotAllowed("; ".join(each.text for each in parts.role.renewal.problems()))
        if parts.role.full is None:
            raise NotAllowed("a vault holds only encrypted chunks; connect to a full node to access files")
        return parts.role.full

    @property
    def witness(self) -> Witness | None:
        """The Raft participant of a vault that votes, or None on any other node."""
        role = self._started.role.witness_role if self._started is not None else None
        return role.witness if role is not None else None

    @property
    def node_id(self) -> NodeId:
        return self._parts.context.node

    @property
    def data_dir(self) -> Path:
        return self._parts.local.data_dir.path

    @property
    def cluster(self) -> ClusterId:
        return self._parts.context.cluster

    @property
    def context(self) -> NodeContext:
        return self._parts.context

    @property
    def events(self) -> EventBus:
        return self._parts.context.events

    @property
    def chunk_service(self) -> ChunkService:
        return self._parts.storage.chunk_service

    @property
    def pointers(self) -> PointerRegistry:
        return self._parts.network.pointers

    @property
    def hold(self) -> VaultHold | None:
        return self._parts.storage.hold

    @property
    def peer_api(self) -> PeerApi:
        return self._parts.handlers.peer_api

    @property
    def _parts(self) -> NodeParts:
        if self._started is None:
            raise NotAllowed("this node has not been started")
        return self._started
