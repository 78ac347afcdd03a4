"""Name several nodes in a message, which must stay short in a cluster of a hundred."""

from __future__ import annotations

from collections.abc import Iterable

NAMES_MAX = 5


def some_names(names: Iterable[str]) -> str:
    """Join the first `NAMES_MAX` names with commas, and count the others: "n1, n2, n3, n4, n5 and 44 more"."""
    listed = list(names)
    more = len(listed) - NAMES_MAX
    return ", ".join(listed[:NAMES_MAX]) + (f" and {more:,} more" if more > 0 else "")
