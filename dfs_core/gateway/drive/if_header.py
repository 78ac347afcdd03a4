"""Parse WebDAV's If header (RFC 4918, section 10.4), which submits lock tokens and makes a request conditional."""

from __future__ import annotations

import re
from typing import NamedTuple

from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.paths import path_of

ALTERNATIVES_MAX = 100
_START = re.compile(r"\s*(?:<([^<>]+)>\s*)?\(")
# Windows sometimes omits the brackets of a token.
_TERM = re.compile(r"\s*(not\s*)?(?:<([^<>]+)>|(opaquelocktoken:[\w-]+)|\[([^\[\]]+)\])", re.IGNORECASE)
_END = re.compile(r"\s*\)\s*")


class Term(NamedTuple):
    """The claim that a resource has, or with `is_negated` does not have, a lock `token` or else an `etag`."""

    is_negated: bool
    token: str
    etag: str


class Alternative(NamedTuple):
    """Terms about `path` that must all hold. The header holds if one of its alternatives does."""

    path: str
    terms: list[Term]


def parse_if(text: str, path: str) -> list[Alternative]:
    """Return the alternatives in the If header of a request for `path`. Raises DriveError if it is malformed."""
    found: list[Alternative] = []
    at = 0
    while (start := _START.match(text, at)) and len(found) < ALTERNATIVES_MAX:
        path, terms, position = path_of(start[1]) if start[1] else path, [], start.end()
        while term := _TERM.match(text, position):
            terms.append(Term(bool(term[1]), term[2] or term[3] or "", term[4] or ""))
            position = term.end()
        if not terms or not (end := _END.match(text, position)):
            break
        found.append(Alternative(path, terms))
        at = end.end()
    if at < len(text):
        raise DriveError(400, "The If header is malformed or too long.")
    return found
