"""The default failure domain: give the nodes of one machine a common zone.

Placement and the choice of voters know only zones, which are in the log. Nodes of all releases therefore agree on them,
and a machine needs no permanent identity. It is enough to compare the nodes that are running now.

Two nodes are on one machine if they run on the same kernel. This holds for containers, and does not depend on machine
ids and host names, which are cloned, or on addresses, which change and repeat behind NAT. Virtual machines count as
machines. If only one kernel is known, grouping by it would separate nothing, so nodes with different network addresses
count as different machines. A cluster with one kernel and one address, such as a local cluster, gets no zones.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from blake3 import blake3

from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member

_GENERATED = re.compile(r"machine-[0-9a-f]{8}")


class ZoneChange(NamedTuple):
    """A zone that `node` should have, or "" for none. `beside` are the other nodes on its machine."""

    node: NodeId
    zone: str
    beside: tuple[NodeId, ...]
    is_automatic: bool  # otherwise the owner must accept it


def zone_changes(
    members: Iterable[Member], kernels: Mapping[NodeId, str], hosts: Mapping[NodeId, str], new: Collection[NodeId]
) -> list[ZoneChange]:
    """Return the changes after which the nodes of each machine share a zone. Nodes without a known kernel keep theirs.

    `hosts` has each node's main network address. `new` are the nodes whose first start was with a release that has this
    rule. Older nodes that share a machine already have their data, so they are not grouped automatically. Neither is a
    zone replaced that the owner has chosen.
    """
    nodes = sorted((each for each in members if each.is_node), key=lambda each: each.joined_at)
    by_host = len({kernels[each.node] for each in nodes if each.node in kernels}) < 2
    if by_host and len({hosts[each.node] for each in nodes if each.node in hosts}) < 2:
        return []
    machines: defaultdict[str | None, list[Member]] = defaultdict(list)
    oldest: dict[str, Member] = {}  # by zone; a generated zone stays with the machine of this node
    for each in nodes:
        if each.node in kernels:
            machines[hosts.get(each.node) if by_host else kernels[each.node]].append(each)
            oldest.setdefault(each.zone, each)
    changes = []
    for machine in machines.values():
        zone, old = _common_zone(machine, oldest), [each for each in machine if each.node not in new]
        for each in machine:
            # Different addresses do not prove that nodes are apart, so they never take a node out of its zone.
            if each.zone != zone and not (by_host and each.zone and not _is_chosen(zone)):
                beside = tuple(other.node for other in machine if other is not each)
                is_automatic = not _is_chosen(each.zone) and (each not in old or len(old) == 1)
                changes.append(ZoneChange(each.node, zone, beside, is_automatic))
    return changes


def _common_zone(machine: Sequence[Member], oldest: Mapping[str, Member]) -> str:
    """Return the zone for the nodes of one machine: one that the owner has chosen, else a generated one if needed."""
    chosen = [each.zone for each in machine if _is_chosen(each.zone)]
    if present := chosen or [each.zone for each in machine if each.zone and oldest[each.zone] is each]:
        return present[0]
    digest = blake3(b"".join(each.node.digest for each in machine)).hexdigest(4)
    return f"machine-{digest}" if len(machine) > 1 else ""


def is_machine_zone(zone: str) -> bool:
    """Return whether dfs has generated `zone` for the nodes of one machine."""
    return bool(_GENERATED.fullmatch(zone))


def _is_chosen(zone: str) -> bool:
    return bool(zone) and not is_machine_zone(zone)
