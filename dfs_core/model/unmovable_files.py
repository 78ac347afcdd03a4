"""Explain the files that keep a node from being removed, although it has no copy of them that it could give away.

`drain`, `remove` and the dashboard all show this text, so that none of them refers the user to another.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_core.problems.advice import REMOVE_AFTERWARDS, REPLACE_OR_GIVE_UP, Explanation, explained

if TYPE_CHECKING:
    from dfs_core.encoding.admin_messages import HealthItem
    from dfs_core.problems.too_old import Absence

NAMED_MAX = 5


def name_files(items: Sequence[HealthItem], *, has_more: bool) -> str:
    """Name the first few of `items`. `has_more` is true if the search for them has ended early."""
    named = ", ".join(f"{item.key!r} (version {item.version})" for item in items[:NAMED_MAX])
    more = " and more" if has_more or len(items) > NAMED_MAX else ""
    return f"{named or 'some files'}{more}"


def explain_unmovable(node: str, files: str, others: Absence) -> Explanation:
    """Explain that `files` cannot be moved off `node`. `others` are the absent nodes that may have copies.

    `node` is a short id.
    """
    problem = f"{files} cannot be moved: neither {node} nor another reachable node has an intact copy"
    # Nobody should give up a file that an offline node may still have.
    first_steps = others.steps(named=True) or [REPLACE_OR_GIVE_UP()]
    return explained(problem, *first_steps, "" if others.to_upgrade else REMOVE_AFTERWARDS(node=node))
