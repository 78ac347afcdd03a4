"""Which access key a user means by a word, which may be the name of one key and the id of another."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from typing import Protocol, TypeVar

from dfs_core.errors import InvalidInput, KeyNotFound

ADVICE = "'dfs-core access list' lists the access keys"


class _NameAndId(Protocol):
    @property
    def name(self) -> str: ...
    @property
    def access_key_id(self) -> str: ...


K = TypeVar("K", bound=_NameAndId)


def key_to_revoke(keys: Iterable[K], word: str, by: str = "") -> K:
    """Return the access key whose name or id is `word`. With `by`, only its "name" or only its "id" counts.

    Raises KeyNotFound if there is none, and InvalidInput if there are two.
    """
    if by not in ("", "id", "name"):
        raise InvalidInput(f"an access key is revoked by 'id' or by 'name', not by {by!r}")
    found = [key for key in keys if (by != "id" and key.name == word) or (by != "name" and key.access_key_id == word)]
    if not found:
        raise KeyNotFound(word, ADVICE, noun="access key")
    if len(found) > 1:
        named, other = sorted(found, key=lambda key: key.name != word)
        operand = "-- " * word.startswith("-") + shlex.quote(word)
        raise InvalidInput(
            f"{word!r} matches two access keys, so nothing was revoked: for the key with this name (id"
            f" {named.access_key_id}), run 'dfs-core access revoke --by name {operand}'; for the key with this id (name"
            f" {other.name!r}), run 'dfs-core access revoke --by id {operand}'"
        )
    return found[0]
