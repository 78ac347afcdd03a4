"""A simulated cluster whose machines can sleep and be cut off, and whose alerts go to simulated receivers.

A second of a cluster costs about 10 ms of CPU time, so the delays of minutes are scaled to seconds, and periodic work
that has no bearing on alerts runs less often. Days and weeks are not scaled: they pass by `skip`, while every machine
sleeps or is off.
"""

import asyncio
import dataclasses
import fcntl
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from random import Random
from unittest.mock import patch

from dfs_core.client import Client
from dfs_core.client.api.gateway_reports import GatewayReporter
from dfs_core.model import incidents
from dfs_core.model.consensus.raft_types import RaftSettings
from dfs_core.replication import clock_trust
from dfs_core.server import Node, NodeConfig
from dfs_core.server.alerts import outbox, service
from dfs_core.server.members import heartbeat
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.s3_process import TITLES
from dfs_core.store.disks import node_disk
from dfs_core.store.disks.disk_list import lock_disk_directory
from dfs_core.util.changes import Changes, Watch
from tests.soak.simulation.alert_oracle import DELAY_S, HEARTBEAT_S, RESOLVE_S, RETRY_S
from tests.soak.simulation.cluster import SimClock, SimCluster, SimNode, address_of
from tests.support.real_disks import in_simulation

ADDRESSES = {  # never contacted
    "webhook": "http://receiver.invalid/hook",
    "ntfy": "http://receiver.invalid/topic",
    "mail": "owner@receiver.invalid",
    "heartbeat": "http://receiver.invalid/ping",
}
_OTHER_CHECKS_S = 5.0  # the least interval of the checks that usually run every second


@contextmanager
def scaled_delays() -> Iterator[None]:
    def watch(changes: Changes, clock, interval_s: float) -> Watch:
        is_slowed = interval_s < service.CHECK_INTERVAL_S
        return usual_watch(changes, clock, _OTHER_CHECKS_S if is_slowed else interval_s)

    def open_without_lock(directory, owner) -> int:
        """A node that is killed in a simulation would keep the locks of its disks."""
        file = lock_disk_directory(directory, owner)
        fcntl.flock(file, fcntl.LOCK_UN)
        return file

    usual_watch = Changes.watch
    with ExitStack() as stack, in_simulation(Random(0)):
        for replacement in (
            (incidents, "RESOLVE_AFTER_S", RESOLVE_S),
            (incidents, "SAVE_AFTER_S", RESOLVE_S / 2),
            (clock_trust, "ALONE_S", service.SETTLE_S),
            (outbox, "RETRY_S", RETRY_S / 2),
            (outbox, "RETRY_S_MAX", RETRY_S),
            (outbox, "HEARTBEAT_S", HEARTBEAT_S),
            (heartbeat, "PING_INTERVAL_S", 2.0),  # between two reports of a node
            (Changes, "watch", watch),
            (node_disk, "lock_disk_directory", open_without_lock),
        ):
            stack.enter_context(patch.object(*replacement))
        yield


class _NodeWithGateways(Node):
    """A node that watches gateways although it has no control socket."""

    async def _go_online(self, parts, dispatcher, *address) -> None:
        await self._watch_gateways(parts, dispatcher)
        await super()._go_online(parts, dispatcher, *address)


class AlertCluster(SimCluster):
    """A `SimCluster` with receivers. `on_arrival` gets the sender, kind, text and `is_good` of each request."""

    raft = RaftSettings(election_timeout_s_min=2.0, election_timeout_s_max=3.5, heartbeat_s=1.0)

    def __init__(self, seed, directory, **shape) -> None:
        settings = {"out_ms": int(DELAY_S * 1000)}
        if shape.get("vaults"):  # as in real time, a change must reach them long before the delay has passed
            settings["snapshot_ms"] = 1000
        super().__init__(seed, directory, settings=settings, **shape)
        self._packed = False
        self.on_arrival: Callable[[SimNode, str, str, bool], None] = lambda *_: None
        self.asleep: set[int] = set()  # the numbers of nodes, as below
        self.cut_off: set[int] = set()  # they reach only each other
        self.broken: set[tuple[int, str]] = set()  # a node, and the kind of receiver that it cannot reach
        self.with_disks: set[int] = set()
        self.gateways: dict[int, dict[str, GatewayReporter]] = {}  # by node and service
        self.skipped_s = 0.0
        self._stopping: set[int] = set()  # the others miss such a node from its goodbye on

    def wall(self) -> float:
        """Return the true time."""
        return SimClock(self.loop, self.skipped_s).wall()

    async def equip(self, node: SimNode, *, disks: bool, gateways: bool) -> None:
        """Restart `node` with three disks, and with an S3 gateway and a drive."""
        if gateways:
            self.gateways[node.number] = {service: GatewayReporter(service) for service in TITLES}
        if disks:
            self.with_disks.add(node.number)
            await self.use_real_disks(node, several=True)
        elif gateways:
            self._start_gateways(node)

    async def start(self, node: SimNode) -> None:
        await super().start(node)
        if node.number in self.gateways:
            self._start_gateways(node)

    async def stop(self, node: SimNode) -> None:
        self._stopping.add(node.number)
        await super().stop(node)
        self._stopping.remove(node.number)

    def _start_gateways(self, node: SimNode) -> None:
        async def serve() -> None:
            door = self.network.doors[address_of(node.number)]
            async with Client(await door.connect_locally(), door.connect_locally) as client:
                reporters = self.gateways[node.number].values()
                reports = (each.run(client, "0.0.0.0:443") for each in reporters)
                await asyncio.gather(client.announce_gateway(f"https://n{node.number}.invalid"), *reports)

        self._spawn(node, serve(), "client request")

    def is_awake(self, node: SimNode) -> bool:
        return node.running and node.number not in self.asleep | self._stopping

    def suspend(self, node: SimNode) -> None:
        self.asleep.add(node.number)
        self.loop.suspend(node.owner)
        self.rewire()

    def wake(self, node: SimNode) -> None:
        self.asleep.remove(node.number)
        self.loop.resume(node.owner)
        self.rewire()

    def rewire(self) -> None:
        """Partition the network as `asleep` and `cut_off` say."""
        sides: dict[object, list] = {}
        for node in self.nodes:
            side = node if node.number in self.asleep else node.number in self.cut_off
            sides.setdefault(side, []).append(node.node_id)
        self.network.heal()
        self.network.part(*sides.values())

    def skip(self, seconds: float) -> None:
        """Advance only the wall clocks, which is all that a sleeping or stopped Linux machine sees of the time."""
        assert not any(map(self.is_awake, self.nodes))
        self.skipped_s += seconds
        for node in self.nodes:
            node.clock.skew_s += seconds

    async def close(self) -> None:
        for node in self.nodes:
            if node.number in self.asleep:
                self.wake(node)
        await super().close()

    def _new_instance(self, node: SimNode) -> Node:
        return _NodeWithGateways(NodeConfig.load(node.data_dir), self._environment(node))

    def _environment(self, node: SimNode) -> Environment:
        usual = super()._environment(node)
        return dataclasses.replace(usual, send_alert=partial(self._send, node), own_addresses=tuple)

    async def _send(self, node: SimNode, kind: str, address: str, text: str, *, is_good: bool, cluster: str) -> str:
        """Deliver like a server far away. A node can crash between the arrival and the response."""
        assert address == ADDRESSES[kind]
        if (node.number, kind) in self.broken:
            await asyncio.sleep(self.random.uniform(0.0, 1.0))
            return "no connection"
        self.on_arrival(node, kind, text, is_good)
        await asyncio.sleep(self.random.uniform(0.05, 0.5))
        return ""
