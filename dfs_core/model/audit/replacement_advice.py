"""Word the advice on replacing nodes. A replacement has the role of the old node: a full node would get the secrets."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from dfs_core.model.quantities import exact_duration
from dfs_core.problems.advice import ADD, INVITE, REMOVE_REPLACED, REPLACE, STAY_INTERMITTENT, invite_command, it
from dfs_core.problems.name_lists import some_names

if TYPE_CHECKING:
    from dfs_core.model.members.member import Member


def replace_absent(absent: Sequence[Member], add_command: str) -> str:
    """Return the advice for the case that the nodes in `absent` do not return. `add_command` adds a full node."""
    alike: dict[tuple[str, int], list[str]] = {}
    for member in absent:
        command = invite_command(member.role, member.capacity, add_command)
        alike.setdefault((command, member.away_ms), []).append(member.node.short)
    steps = []
    for (command, away_ms), nodes in alike.items():
        steps.append(REPLACE(it=it(len(nodes)) if len(alike) == 1 else some_names(nodes), add=command))
        if away_ms:
            steps.append(STAY_INTERMITTENT(away=exact_duration(away_ms // 1000)))
    # A dead node is a problem for as long as it is a member.
    if len(absent) == 1:
        steps.append(REMOVE_REPLACED(node=absent[0].node.short))
    else:
        steps.append(REMOVE_REPLACED(node="NAME", each=" for each old one"))
    return "; ".join(steps)


def add_instead_of(leaving: Iterable[tuple[str, int]], add_command: str = INVITE) -> str:
    """Return the advice to add a node for those that stop storing, each given by its role and capacity."""
    commands = sorted({invite_command(role, capacity, add_command) for role, capacity in leaving})
    return "; ".join(ADD(add=command) for command in commands or [add_command])
