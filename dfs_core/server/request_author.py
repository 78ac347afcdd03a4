"""Decide who is the author of the changes that a request makes.

An operator is identified by the certificate of its connection. Only a gateway may name an access key instead, so such
a request needs the permission `manage` (`members/operator_authorization.py`), which every local program has.
"""

from __future__ import annotations

import msgspec

from dfs_core.encoding.control_messages import StoreFiles
from dfs_core.encoding.folder_move_messages import CopyKeys
from dfs_core.model.history.authors import access_key_author
from dfs_core.transport.exchange import Exchange


def author_of(exchange: Exchange, access_key: str = "") -> bytes:
    """Return the id of the author, given the request's field `access_key`. It is empty for a program on this node."""
    if access_key:
        return access_key_author(access_key)
    peer = exchange.link.peer
    return exchange.forwarded_for or (peer.digest if peer else b"")


def names_access_key(request: msgspec.Struct) -> bool:
    """Return whether `request`, or a file in its batch, names an access key as the author."""
    if isinstance(request, StoreFiles):
        return any(file.access_key for file in request.files)
    if isinstance(request, CopyKeys):
        return any(copy.access_key for copy in request.copies)
    return bool(getattr(request, "access_key", ""))
