"""Write docs/rights.md from the code: `python docs/make_rights.py`. A test says when it is due."""

from __future__ import annotations

from collections import defaultdict
from pathlib import Path
from typing import Any, cast

from dfs_core.encoding.message import OPERATOR
from dfs_core.encoding.messages import ALL_MESSAGES, permission_for, senders_of, tag_of
from dfs_core.gateway.operations import ACTIONS, OBJECT
from dfs_core.gateway.request import GrantedAccess, S3Request
from dfs_core.model.member import PERMISSIONS

PLACE = Path(__file__).with_name("rights.md")
INTRODUCTION = """# Who may do what

<!-- Made by docs/make_rights.py from the code. -->

## Access keys

All operations of the S3 endpoint, with the action that a [policy](gateways.md#policies) allows or forbids, and the
limits of access keys that permit them: `--read-only`, `--prefix` (for objects and listings that begin with it) and
`--no-delete`. A key without limits may do everything that no policy forbids. A copy also needs `getobject` for its
source. Each object that `?delete` names is judged by itself: with `--no-delete`, only the locks of restic are deleted.

| operation | action | read-only | prefix | no-delete |
|---|---|---|---|---|
"""
MESSAGES = """
## Nodes, operators and programs

All [messages](protocol.md) that somebody may send unasked. A program of the user of a node, on its machine, is `local`.
An operator with a right also has those above it. What is set for the bucket of an S3 endpoint, such as its policy, is
changed, moved or removed only with the right to `manage`, and so is everything that deletes for good.

| who | messages |
|---|---|
"""
LIMITS = ({"read_only": True}, {"prefix": "a/"}, {"can": "add"})


def row_of(kind: str, method: str, what: str) -> str:
    """The table row of an operation."""
    key, body = ("a/b" if kind == OBJECT else ""), cast(Any, None)
    query = {what: "", "prefix": "a/"} if what else {"prefix": "a/"}
    keys = [GrantedAccess(name="key", **cast(Any, limits)) for limits in LIMITS]
    may = [S3Request(method, "bucket", key, query, {}, access, body).key_allows(what) for access in keys]
    path = f"/BUCKET{'/KEY' * bool(key)}{what and f'?{what}'}"
    return f"| `{method} {path}` | `{ACTIONS[kind, method, what]}` | {' | '.join('–✓'[each] for each in may)} |\n"


def document() -> str:
    """The whole of docs/rights.md."""
    senders = defaultdict(list)
    for message in ALL_MESSAGES:
        if roles := senders_of(message):
            named = [f"`{role}`" for role in sorted(roles - OPERATOR)]
            named += [f"operator with `{permission_for(message)}`"] * (roles >= OPERATOR)
            senders[", ".join(named)].append(tag_of(message))
    first = [f"`local`, operator with `{right}`" for right in PERMISSIONS]
    groups = [*first, *sorted(senders.keys() - set(first))]
    rows = [f"| {who} | {', '.join(f'`{tag}`' for tag in sorted(senders[who]))} |\n" for who in groups]
    return INTRODUCTION + "".join(row_of(*each) for each in ACTIONS) + MESSAGES + "".join(rows)


if __name__ == "__main__":
    PLACE.write_text(document(), encoding="utf-8")
