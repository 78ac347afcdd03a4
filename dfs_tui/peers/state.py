"""The connections between nodes as each node reports them, and the reachability matrix derived from them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache

import msgspec

from dfs_core.client import PeerStatus
from dfs_core.natural_order import natural_key, sorted_naturally
from dfs_tui.cluster.shared_value_types import address_of
from dfs_tui.cluster.state import ClusterView, node_names
from dfs_tui.nodes.metrics_history import Traffic
from dfs_tui.nodes.state import RESPONDING, node_rows
from dfs_tui.peers.pairs import EVERY_PAIR_MAX, Pairs
from dfs_tui.widgets import format as fmt


class PeerLink(msgspec.Struct, frozen=True):
    """One direction of a connection: the status (`peer`) that the node `seen_by` reports for the node `name`."""

    id: str
    seen_by: str
    name: str
    address: str
    peer: PeerStatus
    stale: bool
    nodes: tuple[str, str] = ("", "")  # the node ids of `seen_by` and `name`
    via: str = ""  # the name of the dashboard's link to `seen_by`


def peer_links(view: ClusterView, wanted: Callable[[str, PeerStatus], bool] = lambda _, __: True) -> list[PeerLink]:
    """Return the connections that the watched nodes report, one `PeerLink` per node and peer, sorted by their names.

    `wanted(node, peer)` selects among them; `node` is the id of the reporting node.
    """
    names = node_names(view)
    links: list[PeerLink] = []
    for via, received in view.reports.items():
        if via not in view.links:
            continue
        node, stale = received.report.node, not view.is_up(via)
        seen_by = names.get(node, fmt.short_id(node))
        for peer in received.report.peers:
            if peer.liveness != "self" and peer.member_state != "removed" and wanted(node, peer):
                name = names.get(peer.node, fmt.short_id(peer.node))
                relayed = f"through {names.get(peer.via, fmt.short_id(peer.via))}" if peer.via else ""
                address, ends = relayed or address_of(peer), (node, peer.node)
                links.append(PeerLink(f"{seen_by}>{peer.node}", seen_by, name, address, peer, stale, ends, via))
    rank = cache(natural_key)  # there are far fewer names than links
    return sorted(links, key=lambda link: (rank(link.seen_by), rank(link.name)))


def links_around(view: ClusterView, selected: str) -> list[PeerLink]:
    """Return all connections, or in a large cluster those of the node with the id `selected` and the notable others.

    A connection is notable if it is banned, or is broken although its peer responds. An absent node would otherwise
    fill the list with one row for each other node.
    """
    if len(view.reports) <= EVERY_PAIR_MAX:
        return peer_links(view)
    responding = {row.node for row in node_rows(view) if row.state in RESPONDING}

    def wanted(node: str, peer: PeerStatus) -> bool:
        if node == selected or peer.banned_s:
            return True
        if selected not in responding and peer.node == selected:  # only the others can report on it
            return True
        return peer.liveness != "up" and peer.node in responding and node in responding

    return peer_links(view, wanted)


def links_by_id(view: ClusterView, ids: Sequence[str]) -> list[PeerLink]:
    """Return the connections with these `ids`, in the same order. Ids that no longer exist are left out."""
    peers = {each.rpartition(">")[2] for each in ids}
    known = {link.id: link for link in peer_links(view, lambda _, peer: peer.node in peers)}
    return [known[each] for each in ids if each in known]


def way_back(view: ClusterView, link: PeerLink) -> list[PeerLink]:
    """Return the opposite direction of `link`, or nothing if its other end is not watched."""
    return peer_links(view, lambda node, peer: (peer.node, node) == link.nodes)


class Reachability(msgspec.Struct, frozen=True):
    """A matrix of which nodes can reach each other.

    `seen[a][b]` is the liveness of `b` as reported by `a`; `a` is missing if it is not reporting. `nodes` holds the
    sorted node names, and `broken` the pairs of responding nodes that Home shows as not connected.
    """

    nodes: tuple[str, ...]
    seen: dict[str, dict[str, str]]
    broken: tuple[tuple[str, str], ...] = ()

    def groups(self) -> list[tuple[str, ...]]:
        """Split the reporting nodes into groups that are joined by working two-way connections, largest group first."""
        left = set(self.seen)
        found: list[tuple[str, ...]] = []
        while left:
            group: set[str] = set()
            edge = {min(left)}
            while edge:
                group |= edge
                edge = {other for other in left - group if any(self._linked(node, other) for node in edge)}
            found.append(tuple(sorted_naturally(group)))
            left -= group
        return sorted(found, key=lambda part: (-len(part), part))

    def _linked(self, one: str, other: str) -> bool:
        return self.seen[one].get(other) == "up" and self.seen[other].get(one) == "up"

    def one_way(self) -> list[tuple[str, str]]:
        """Return the pairs of nodes in which the first reaches the second, but not the other way round."""
        pairs = (
            (one, other)
            for other, peers in self.seen.items()
            for one, liveness in peers.items()
            if liveness in ("suspect", "down") and self.seen.get(one, {}).get(other) == "up"
        )
        return sorted(pairs, key=lambda pair: [*map(natural_key, pair)])


def reachability_of(view: ClusterView) -> Reachability:
    """Build the reachability matrix from the reports of the nodes that are currently responding."""
    names = node_names(view)
    seen: dict[str, dict[str, str]] = {}
    for received in view.live:
        members = (peer for peer in received.report.peers if peer.member_state != "removed")
        if peers := {names.get(peer.node) or fmt.short_id(peer.node): peer.liveness for peer in members}:
            seen[names.get(received.report.node) or fmt.short_id(received.report.node)] = peers
    nodes = set(seen).union(*seen.values())
    responding = [row for row in node_rows(view) if row.state in RESPONDING]
    broken = tuple((one.name, other.name) for one, other in Pairs(view, Traffic(), 0.0).broken(responding))
    return Reachability(tuple(sorted_naturally(nodes)), seen, broken)
