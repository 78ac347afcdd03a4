"""Check that devices reach the drive and S3: now, and after any one machine has failed.

A node that stops in order ends its gateways first, so its last report lists none. Each full node therefore remembers
the gateways of the others, also across its own restarts, until they get another URL, or their node has run for a while
without them.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Hashable, Iterator
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import urlsplit

import msgspec

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import StoreError
from dfs_core.model.address_holding import HOLDER
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.model.shared_address import SharedAddress
from dfs_core.problems import advice
from dfs_core.problems.cluster_kinds import ADDRESS_CONFLICT, ADDRESS_MISMATCH, ADDRESS_UNHELD, GATEWAY_OFFLINE
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import LONE_GATEWAY
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.s3_process import TITLES
from dfs_core.store.node_state import NodeState
from dfs_core.util.format import escaped
from dfs_core.util.host_names import is_loopback

DOCUMENT = "known gateways"
FORGOTTEN_AFTER_S = 30.0  # longer than a node takes to stop, or to start its gateways
_CHECK_INTERVAL_S = 1.0
_SPARE_NODES_FROM = 3  # with fewer full nodes, the cluster itself may stop with one machine


class _Gateway(NamedTuple):
    node: bytes
    service: str  # a key of `TITLES`
    url: str  # the one that devices use


class GatewayReach:
    """The check of a full node for the shared address, and for gateways that no other machine can replace."""

    def __init__(
        self, context: FullContext, info: NodeInfo, state: NodeState, shared: Callable[[], SharedAddress]
    ) -> None:
        self._context = context
        self._shared = shared
        self._info = info
        self._state = state
        self._known: set[_Gateway] = set()
        self._missing_since: dict[_Gateway, float] = {}

    async def run(self) -> None:
        """Remember the gateways until cancelled."""
        if document := await asyncio.to_thread(self._state.get, DOCUMENT):
            self._known = set(msgspec.msgpack.decode(document, type=list[_Gateway]))
        saved = self._known
        watch = self._context.watch(_CHECK_INTERVAL_S)
        while True:
            await watch.wait(min(self._missing_since.values(), default=math.inf) + FORGOTTEN_AFTER_S)
            self._update()
            if self._known != saved:
                with suppress(StoreError):  # the disk is full; the next check tries again
                    await asyncio.to_thread(self._state.put, DOCUMENT, msgspec.msgpack.encode(sorted(self._known)))
                    saved = self._known

    def _update(self) -> None:
        now = self._context.clock.now()
        reports = self._running_reports()
        running = _gateways_in(reports)
        missing = [each for each in self._known - running if NodeId(each.node) in reports]
        since = {each: self._missing_since.get(each, now) for each in missing}
        services = {(each.node, each.service) for each in running}
        moved = {each for each in missing if (each.node, each.service) in services}
        ended = moved | {each for each in missing if now - since[each] >= FORGOTTEN_AFTER_S}
        self._missing_since = {each: since[each] for each in missing if each not in ended}
        members = self._permanent_nodes()
        self._known = {each for each in (self._known | running) - ended if NodeId(each.node) in members}

    def _permanent_nodes(self) -> set[NodeId]:
        members = self._context.members.layout.members
        return {each.node for each in members if each.is_node and each.role == "full" and not each.is_intermittent}

    def _running_reports(self) -> dict[NodeId, NodeReport]:
        context = self._context
        alive = context.peers.alive() | {context.node}
        reports = self._info.all_reports().items()
        return {node: each for node, each in reports if node in alive and context.members.layout.has_role(node, "full")}

    def problems(self) -> Iterator[Problem]:
        """Yield the problems. They are only true on a node with a majority: another one may be cut off itself."""
        reports = self._running_reports()
        yield from self._of_shared_address(reports)
        yield from self._offline_gateways(_gateways_in(reports))
        nodes = self._permanent_nodes()
        if len(nodes) >= _SPARE_NODES_FROM and nodes <= reports.keys():
            yield from self._lone_gateways(reports)

    def _of_shared_address(self, reports: dict[NodeId, NodeReport]) -> Iterator[Problem]:
        address = self._shared().address
        if not address or is_loopback(address):
            return
        holders = {self._host(node, each): node for node, each in reports.items() if each.address_state == HOLDER}
        if not holders:
            yield ADDRESS_UNHELD(f"no machine has the shared address {address}", advice.INSTALL_ADDRESS())
        elif len(holders) > 1:
            names = some_names(node.short for node in holders.values())
            yield ADDRESS_CONFLICT(f"{names} have the shared address {address} at once", advice.ALLOW_VRRP())
        yield from self._mismatches(reports)

    def _host(self, node: NodeId, report: NodeReport) -> Hashable:
        """Return a value that is equal for nodes with the same interfaces. Containers share only their kernel."""
        addresses = self._context.addresses_of(node)
        return report.kernel or node, frozenset(split_host_port(each)[0] for each in addresses)

    def _mismatches(self, reports: dict[NodeId, NodeReport]) -> Iterator[Problem]:
        """Yield a problem for each service that a device would not recognize on another machine."""
        is_shared = self._shared().is_in
        offers: dict[str, list[set[object]]] = {"s3": [], "drive": []}
        for report in reports.values():
            offers["s3"].append({url for url in report.gateways if is_shared(url)})
            offers["drive"].append({(each.url, each.fingerprint) for each in report.drives if is_shared(each.url)})
        for service, by_node in offers.items():
            if any(by_node) and not set.intersection(*filter(None, by_node)):
                summary = f"{TITLES[service]} has another port or certificate on some machines of the shared address"
                yield ADDRESS_MISMATCH(summary, advice.MATCH_GATEWAYS(setting=service), subject=service)

    def _offline_gateways(self, running: set[_Gateway]) -> Iterator[Problem]:
        silent = self._context.peers.silences()
        offline = [each for each in sorted(self._known) if NodeId(each.node) in silent]
        served = {each.url for each in running}
        for service, url in sorted({(each.service, each.url) for each in offline if each.url not in served}):
            names = some_names(NodeId(each.node).short for each in offline if each.url == url)
            summary = f"{TITLES[service]} at {escaped(url)} is down with {names}, and no other machine serves it"
            yield GATEWAY_OFFLINE(summary, advice.START(it=names), subject=url)

    def _lone_gateways(self, reports: dict[NodeId, NodeReport]) -> Iterator[Problem]:
        """Yield a suggestion for each service that has no URL which two machines could serve."""
        is_shared = self._shared().is_in
        candidates = {node.digest for node, each in reports.items() if each.address_state}
        usable = [each for each in sorted(self._known) if each.node in candidates or not is_shared(each.url)]
        for service, title in TITLES.items():
            gateways = [each for each in usable if each.service == service]
            if gateways and len({each.url for each in gateways}) == len(gateways):
                node, url = NodeId(gateways[0].node), gateways[0].url
                remedy = advice.INSTALL_ADDRESS() if self._shared().address else advice.SHARE_ADDRESS()
                summary = f"{title} at {escaped(url)} stops whenever {node.short} does"
                yield LONE_GATEWAY(summary, remedy, nodes=[node], subject=service)


def _gateways_in(reports: dict[NodeId, NodeReport]) -> set[_Gateway]:
    """Return the gateways that other machines can use."""
    found = set()
    for node, report in reports.items():
        found |= {_Gateway(node.digest, "s3", url) for url in report.gateways}
        found |= {_Gateway(node.digest, "drive", each.public_url or each.url) for each in report.drives}
    return {each for each in found if not _is_local(each.url)}


def _is_local(url: str) -> bool:
    try:
        return is_loopback(urlsplit(url).hostname or "")
    except ValueError:  # a client may announce any text
        return True
