"""Judge a test of the connections, in which every other node dials the examined one and reports its clock."""

from __future__ import annotations

import statistics
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.doctor.finding import Result, noted, passed
from dfs_core.problems import machine_kinds as kinds
from dfs_core.problems import suggestion_kinds
from dfs_core.problems.advice import (
    OPEN_PORT,
    SET_CLOCK,
    USE_DYNAMIC_DNS,
    with_labels,
)
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem, condensed
from dfs_core.problems.text_parsers import decode_refusal
from dfs_core.problems.wordings import unreachable_node
from dfs_core.util.format import counted, format_duration, short_id

if TYPE_CHECKING:
    from dfs_core.client import MemberExamined, NodeStatus

# Tolerated clock skew. S3 requests only fail beyond 15 minutes, but the timestamps of versions become confusing much
# earlier.
CLOCK_SKEW_MAX_MS = 5_000


def check_connections(status: NodeStatus, members: list[MemberExamined] | None) -> Iterator[Result]:
    """`members` is None if the test has failed."""
    if members is None:
        yield noted("links", "the node could not check its connections")
        return
    too_old = {peer.node for peer in status.peers if peer.too_old}

    def may_be_offline(member: MemberExamined) -> bool:
        return bool(member.away_s) and member.node not in too_old and not decode_refusal(member.error).is_permanent

    failed = [each for each in members if each.error and not may_be_offline(each)]
    yield from condensed(_not_listed(status, failed))
    if members and not failed:
        intermittent = [member.name for member in members if member.error]
        expected = f"; intermittent nodes that are offline: {some_names(intermittent)}" if intermittent else ""
        yield passed("links", f"{counted(len(members) - len(intermittent), 'other node')} reachable{expected}")
    responders = [member for member in members if member.asked]
    yield from _check_ports(status, responders)
    yield from _check_clocks(status, responders)


def _not_listed(status: NodeStatus, failed: list[MemberExamined]) -> Iterator[Problem]:
    """Yield the nodes that failed the test but are in no problem, because that is newer or the examined node older."""
    absence_kinds = ("unreachable", "too_old", "rejected", "other_restore", "locked")
    absences = [each for each in status.problems if each.kind in absence_kinds]
    listed = {node for each in absences for node in each.nodes}
    names = {short_id(member.node): member.name for member in failed}
    for member in failed:
        if short_id(member.node) not in listed:
            problem = unreachable_node(short_id(member.node), member.error)
            yield problem.map(lambda text: with_labels(text, names.get))


def _check_ports(status: NodeStatus, responders: list[MemberExamined]) -> Iterator[Result]:
    addresses = ", ".join(status.advertise or [status.listen])
    one_way = [member for member in responders if member.no_way_back]
    port, settings = status.listen.rpartition(":")[2], Path(status.data_dir) / "node.toml"
    if one_way:  # they responded, so this node connected to them or another node relays
        names = some_names(member.name for member in one_way)
        text = f"connected, but {names} cannot open a connection to this node: {one_way[0].no_way_back}"
        yield suggestion_kinds.PORT_CLOSED(text, OPEN_PORT(port=port, file=settings))
    if through := [member for member in responders if member.forwarded]:
        names = some_names(member.name for member in through)
        text = f"{names} can only reach this node at {through[0].forwarded}, which your ISP may change at any time"
        yield suggestion_kinds.ADDRESS_MAY_CHANGE(text, USE_DYNAMIC_DNS())
    elif responders and not one_way:
        yield passed("port", f"other nodes reach this node at {addresses}")


def _check_clocks(status: NodeStatus, responders: list[MemberExamined]) -> Iterator[Result]:
    """Yield a finding for each node whose clock is wrong, or a single "ok" finding if all clocks agree.

    With three or more nodes, clocks are compared with the median, so that the node with the wrong clock is named.
    """
    if not responders:
        return
    names = {status.node: status.name, **{member.node: member.name for member in responders}}
    ahead = {status.node: 0, **{member.node: member.ahead_ms for member in responders}}
    middle = statistics.median_low(ahead.values()) if len(ahead) > 2 else 0
    wrong = {node: ms - middle for node, ms in ahead.items() if abs(ms - middle) > CLOCK_SKEW_MAX_MS}
    for node, ms in wrong.items():
        skew = f"{format_duration(abs(ms) / 1000)} {'ahead' if ms > 0 else 'behind'}"
        text = f"the clock of {names[node]} is {skew}" + ("" if len(ahead) > 2 else f", compared with {status.name}")
        yield kinds.CLOCK_SKEW(text, SET_CLOCK(), nodes=[short_id(node)])
    if not wrong:
        yield passed("clock", f"within {CLOCK_SKEW_MAX_MS // 1000} s of the other nodes")
