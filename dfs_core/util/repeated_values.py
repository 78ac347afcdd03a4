"""Decide what happens if an option that takes one value gets two, for `dfs-core` and `dfs-tui`.

The last value wins, because an alias or a wrapper script sets a default that its user overrides. The exceptions are in
`_SAFEGUARDS`: there, ignoring the earlier value would expose or delete data. No message quotes a value, which may be a
secret.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from dfs_core.errors import InvalidInput


class _Safeguard(NamedTuple):
    """An option that protects data, if the command also has the option `only_with`."""

    is_weaker: Callable[[Any, Any], bool]  # called with the last value and an earlier one
    effect: str
    only_with: str = ""


def _grants_more(**ranks: int) -> Callable[[str, str], bool]:
    return lambda last, earlier: ranks[last] > ranks[earlier]


_LINKS = _Safeguard(lambda last, _: last == "follow", "upload the targets of symlinks")
_RELEASED = _Safeguard(operator.lt, "delete more chunks", only_with="--release")

_SAFEGUARDS = {
    ("access create", "--prefix"): _Safeguard(lambda last, earlier: not last.startswith(earlier), "open other files"),
    ("folder add", "--links"): _LINKS,
    ("held", "--arrived-after"): _RELEASED,
    ("held", "--deleted-after"): _RELEASED,
    ("invite", "--can"): _Safeguard(_grants_more(read=0, store=1, manage=2), "grant more permissions"),
    ("invite", "--expires"): _Safeguard(operator.gt, "keep the invitation valid for longer"),
    ("invite", "--role"): _Safeguard(_grants_more(vault=0, witness=0, operator=1, full=2), "grant more permissions"),
    ("recovery restore", "--at"): _Safeguard(operator.lt, "leave out newer files"),
    ("restore", "--at"): _Safeguard(operator.ne, "remove other files", only_with="--delete"),
    ("retrieve", "--if-exists"): _Safeguard(lambda last, _: last == "replace", "overwrite local files"),
    ("share", "--for"): _Safeguard(operator.gt, "keep the URL valid for longer"),
    ("store", "--links"): _LINKS,
    ("sync", "--links"): _LINKS,
    ("sync", "--max-delete"): _Safeguard(operator.gt, "allow more deletions"),
}


def check_override(command: str, option: str, earlier: Any, last: Any, given: Collection[str] = ()) -> str:
    """Return the warning for `option` of `command`, whose value `last` overrides the different value `earlier`.

    `given` has all options on the command line. `earlier` is None if that value is invalid, and so protects nothing.
    Raises InvalidInput if ignoring `earlier` would expose or delete data.
    """
    problem = f"{option} was given twice with different values"
    safeguard = _SAFEGUARDS.get((command, option))
    if safeguard and earlier is not None and safeguard.only_with in ("", *given) and safeguard.is_weaker(last, earlier):
        raise InvalidInput(f"{problem}, and the last one would {safeguard.effect}: give it only once")
    return f"warning: {problem}; the last one is used"
