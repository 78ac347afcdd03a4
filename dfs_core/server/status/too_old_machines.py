"""Describe the members that are too old to connect, and correct the reasons for the health that call them offline."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from dfs_core.model.audit.health import offline_as_expected, unreachable_nodes, unreadable_data
from dfs_core.model.ids import NodeId
from dfs_core.problems import health_kinds
from dfs_core.problems.cluster_kinds import TOO_OLD, UNREACHABLE
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem
from dfs_core.problems.too_old import too_old
from dfs_core.replication.log.node_context import NodeContext

_FEW_NODES = (health_kinds.FEW_NODES.name, health_kinds.FEW_NODES_FOR_FOLDER.name)


def too_old_machines(context: NodeContext) -> Iterator[Problem]:
    """Yield a problem for each member that must be upgraded, this node included."""
    for node in context.peers.too_old():
        is_operator = context.members.layout.has_role(node, "operator")
        yield _problem(context, [node], effect=", so it cannot sync or back up anything" if is_operator else "")
    yield from _of_this_node(context)


def too_old_reasons(context: NodeContext) -> list[Problem]:
    """Return the reasons for the health state that name the nodes which must be upgraded."""
    nodes = [node for node in context.peers.too_old() if not context.members.layout.has_role(node, "operator")]
    return [*([_problem(context, nodes)] if nodes else []), *_of_this_node(context)]


def _of_this_node(context: NodeContext) -> Iterator[Problem]:
    if newer := context.peers.too_new():
        yield _problem(context, [context.node], newer=some_names(node.short for node in newer))


def _problem(context: NodeContext, nodes: Sequence[NodeId], *, newer: str = "", effect: str = "") -> Problem:
    message = too_old(*(_machine(context, node) for node in nodes), newer=newer)
    problem = TOO_OLD(message.problem + effect, nodes=nodes)
    return problem.awaiting_upgrade(problem.nodes, message.advice)


def _machine(context: NodeContext, node: NodeId) -> str:
    """Return the short id of `node`, with its address if its name is unknown, as on a node that was just restored."""
    has_name = context.events.name_nodes(node.short) != node.short
    addresses = context.addresses_of(node)
    return node.short if has_name or not addresses else f"{node.short} at {addresses[0]}"


def corrected_reasons(context: NodeContext, reasons: Sequence[Problem], absent_chunks: int) -> list[Problem]:
    """Return the leader's `reasons` without the nodes that wait for an upgrade, and without advice to replace them.

    `too_old_reasons` names those nodes.
    """
    waiting = context.peers.awaiting_upgrade()
    waiting_ids = {node.short for node in waiting}
    holders = sorted(node for node in waiting if (member := context.members.member(node)) and member.stores_chunks)
    upgrade = context.peers.absence(holders)
    corrected = []
    for reason in reasons:
        offline = [node for node in reason.nodes if node not in waiting_ids]
        if reason.kind == TOO_OLD.name:
            continue
        if reason.kind == UNREACHABLE.name and offline != reason.nodes:
            corrected += [unreachable_nodes(offline)] if offline else []
        elif reason.kind == health_kinds.OFFLINE_AS_EXPECTED.name and offline != reason.nodes:
            corrected += [offline_as_expected(offline, are_needed=bool(reason.remedy.text))] if offline else []
        elif reason.kind == health_kinds.DATA_UNREACHABLE.name and holders and not reason.remedy.text:
            lack = f"no copy that can be read now; {some_names(node.short for node in holders)} may have one"
            corrected.append(upgrade.advising(unreadable_data(absent_chunks, lack)))
        elif reason.kind in _FEW_NODES:
            corrected.append(upgrade.advising(reason))
        else:
            corrected.append(reason)
    return corrected
