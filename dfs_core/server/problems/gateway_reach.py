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
from dfs_core.store.saved_document import SavedDocument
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
        self._document = SavedDocument(state, DOCUMENT, list[_Gateway])
        self._remembered: set[_Gateway] = set()
        self._missing_since: dict[_Gateway, float] = {}

    async def run(self) -> None:
        """Remember the gateways until cancelled."""
        gateways = await asyncio.to_thread(self._document.load)
        if gateways is not None:
            self._remembered = set(gateways)
        saved = self._remembered
        watch = self._context.watch(_CHECK_INTERVAL_S)
        while True:
            await watch.wait(min(self._missing_since.values(), default=math.inf) + FORGOTTEN_AFTER_S)
            self._update()
            if self._remembered != saved:
                with suppress(StoreError):  # the disk is full; the next check tries again
                    await self._document.save_in_thread(sorted(self._remembered))
                    saved = self._remembered

    def _update(self) -> None:
        """Remember the running gateways, and forget those that their running node no longer has."""
        now = self._context.clock.now()
        reports = self._running_reports()
        running = _gateways_in(reports)
        running_services = {(gateway.node, gateway.service) for gateway in running}
        ended = set()
        missing_since = {}
        for gateway in self._remembered - running:
            if NodeId(gateway.node) not in reports:  # it is down with its node
                continue
            since = self._missing_since.get(gateway, now)
            has_other_url = (gateway.node, gateway.service) in running_services
            if has_other_url or now - since >= FORGOTTEN_AFTER_S:
                ended.add(gateway)
            else:
                missing_since[gateway] = since
        self._missing_since = missing_since
        always_on = self._always_on_nodes()
        gateways = (self._remembered | running) - ended
        self._remembered = {gateway for gateway in gateways if NodeId(gateway.node) in always_on}

    def _always_on_nodes(self) -> set[NodeId]:
        """Return the full nodes that are not intermittent."""
        full = [member for member in self._context.members.layout.members if member.is_node and member.role == "full"]
        return {member.node for member in full if not member.is_intermittent}

    def _running_reports(self) -> dict[NodeId, NodeReport]:
        """Return the reports of the full nodes that are running."""
        context = self._context
        alive = context.peers.alive() | {context.node}
        return {
            node: report
            for node, report in self._info.all_reports().items()
            if node in alive and context.members.layout.has_role(node, "full")
        }

    def problems(self) -> Iterator[Problem]:
        """Yield the problems. They are only true on a node with a majority: another one may be cut off itself."""
        reports = self._running_reports()
        yield from self._of_shared_address(reports)
        yield from self._offline_gateways(_gateways_in(reports))
        always_on = self._always_on_nodes()
        are_all_running = always_on <= reports.keys()
        if len(always_on) >= _SPARE_NODES_FROM and are_all_running:
            yield from self._lone_gateways(reports)

    def _of_shared_address(self, reports: dict[NodeId, NodeReport]) -> Iterator[Problem]:
        address = self._shared().address
        if not address or is_loopback(address):
            return
        holders = {}  # one node of each machine that has the address
        for node, report in reports.items():
            if report.address_state == HOLDER:
                holders[self._machine(node, report)] = node
        if not holders:
            yield ADDRESS_UNHELD(f"no machine has the shared address {address}", advice.INSTALL_ADDRESS())
        elif len(holders) > 1:
            names = some_names(node.short for node in holders.values())
            yield ADDRESS_CONFLICT(f"{names} have the shared address {address} at once", advice.ALLOW_VRRP())
        yield from self._mismatches(reports)

    def _machine(self, node: NodeId, report: NodeReport) -> Hashable:
        """Return a value that is equal for nodes with the same interfaces. Containers share only their kernel."""
        addresses = self._context.addresses_of(node)
        return report.kernel or node, frozenset(split_host_port(address)[0] for address in addresses)

    def _mismatches(self, reports: dict[NodeId, NodeReport]) -> Iterator[Problem]:
        """Yield a problem for each service that a device would not recognize on another machine."""
        is_shared = self._shared().is_in
        offers: dict[str, list[set[object]]] = {"s3": [], "drive": []}  # what each node serves at the shared address
        for report in reports.values():
            offers["s3"].append({url for url in report.gateways if is_shared(url)})
            offers["drive"].append({(drive.url, drive.fingerprint) for drive in report.drives if is_shared(drive.url)})
        for service, of_all_nodes in offers.items():
            of_serving_nodes = [offer for offer in of_all_nodes if offer]
            if of_serving_nodes and not set.intersection(*of_serving_nodes):
                summary = f"{TITLES[service]} has another port or certificate on some machines of the shared address"
                yield ADDRESS_MISMATCH(summary, advice.MATCH_GATEWAYS(setting=service), subject=service)

    def _offline_gateways(self, running: set[_Gateway]) -> Iterator[Problem]:
        silent = self._context.peers.silences()
        served_urls = {gateway.url for gateway in running}
        offline = [gateway for gateway in sorted(self._remembered) if NodeId(gateway.node) in silent]
        unserved = {(gateway.service, gateway.url) for gateway in offline if gateway.url not in served_urls}
        for service, url in sorted(unserved):
            nodes = [NodeId(gateway.node) for gateway in offline if gateway.url == url]
            names = some_names(node.short for node in nodes)
            summary = f"{TITLES[service]} at {escaped(url)} is down with {names}, and no other machine serves it"
            yield self._context.peers.absence(nodes).advising(
                GATEWAY_OFFLINE(summary, advice.START(it=names), subject=url)
            )

    def _lone_gateways(self, reports: dict[NodeId, NodeReport]) -> Iterator[Problem]:
        """Yield a suggestion for each service that has no URL which two machines could serve."""
        is_shared = self._shared().is_in
        can_take_address = {node.digest for node, report in reports.items() if report.address_state}
        usable = [
            gateway
            for gateway in sorted(self._remembered)
            if gateway.node in can_take_address or not is_shared(gateway.url)
        ]
        for service, title in TITLES.items():
            gateways = [gateway for gateway in usable if gateway.service == service]
            urls = {gateway.url for gateway in gateways}
            has_url_on_two_nodes = len(urls) < len(gateways)
            if not gateways or has_url_on_two_nodes:
                continue
            node = NodeId(gateways[0].node)
            remedy = advice.INSTALL_ADDRESS() if self._shared().address else advice.SHARE_ADDRESS()
            summary = f"{title} at {escaped(gateways[0].url)} stops whenever {node.short} does"
            yield LONE_GATEWAY(summary, remedy, nodes=[node], subject=service)


def _gateways_in(reports: dict[NodeId, NodeReport]) -> set[_Gateway]:
    """Return the gateways that other machines can use."""
    gateways = set()
    for node, report in reports.items():
        gateways |= {_Gateway(node.digest, "s3", url) for url in report.gateways}
        gateways |= {_Gateway(node.digest, "drive", drive.public_url or drive.url) for drive in report.drives}
    return {gateway for gateway in gateways if not _is_local(gateway.url)}


def _is_local(url: str) -> bool:
    try:
        return is_loopback(urlsplit(url).hostname or "")
    except ValueError:  # a client may announce any text
        return True
