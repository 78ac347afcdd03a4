"""The ids of authors, which versions and tombstones record in `stored_by`.

An author is a member, with its node id, or an access key. The id of a key is derived from its name, so a key that is
created again with a new secret remains the same author, and no name can yield the id of a member.
"""

from __future__ import annotations

from blake3 import blake3

ANYONE = "anyone"  # stands for the access key of an unsigned request to a public bucket
_CONTEXT = "dfs access key author"  # this string is hashed, so it must never change


def access_key_author(name: str) -> bytes:
    """Return the author id of the access key with this name."""
    return blake3(name.encode(), derive_key_context=_CONTEXT).digest()
