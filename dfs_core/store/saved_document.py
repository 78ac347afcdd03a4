"""Load and save a typed value as a MessagePack document in a node's state.sqlite.

Other releases read the same documents, so the name and the encoding of a document must never change. Give each field
that its type gains a default. `store.node_state` decides which documents have a backup.
"""

from __future__ import annotations

import asyncio
from typing import Generic, TypeVar

import msgspec
from blake3 import blake3

from dfs_core.store.node_state import NodeState

Value = TypeVar("Value")


class SavedDocument(Generic[Value]):
    """One named document of a `NodeState`, whose errors the methods pass on.

    The methods that write in a thread encode the value first, so the caller may change it during the write.
    """

    def __init__(self, state: NodeState, name: str, value_type: type[Value], *, refuse_empty: bool = False) -> None:
        """A document of zero bytes counts as missing, or with `refuse_empty` as undecodable."""
        self._state = state
        self._name = name
        self._value_type = value_type
        self._refuse_empty = refuse_empty
        self._saved_hash = b""  # of the bytes that this object has last read or written

    def load(self) -> Value | None:
        """Return the value, or None if none is saved. Does blocking I/O.

        Raises msgspec.DecodeError if the document is not a value of the type.
        """
        encoded = self._state.get(self._name)
        if encoded is None:
            return None
        if not encoded and not self._refuse_empty:
            return None
        self._saved_hash = _hash(encoded)
        return msgspec.msgpack.decode(encoded, type=self._value_type)

    def save(self, value: Value) -> None:
        """Save `value` durably. Does blocking I/O."""
        self._write(msgspec.msgpack.encode(value))

    def clear(self) -> None:
        """Save a document of zero bytes. Unlike a deletion, this also reaches the backup. Does blocking I/O."""
        self._write(b"")

    async def save_in_thread(self, value: Value) -> None:
        """Save `value` durably, without blocking the event loop."""
        await asyncio.to_thread(self._write, msgspec.msgpack.encode(value))

    def save_in_background(self, value: Value) -> asyncio.Future[None]:
        """Start to save `value` in a thread. The caller must check the returned future for an error."""
        return asyncio.get_running_loop().run_in_executor(None, self._write, msgspec.msgpack.encode(value))

    async def save_using_reserve(self, value: Value) -> None:
        """Save `value` like `save_in_thread`, but use the reserve file if the disk is full."""
        encoded = msgspec.msgpack.encode(value)
        await self._state.put_using_reserve(self._name, encoded)
        self._saved_hash = _hash(encoded)

    async def save_if_changed(self, value: Value) -> None:
        """Save `value` like `save_in_thread`, unless it is the value that this object has last loaded or saved."""
        encoded = msgspec.msgpack.encode(value)
        if _hash(encoded) != self._saved_hash:
            await asyncio.to_thread(self._write, encoded)

    def assume_saved(self, value: Value) -> None:
        """Make `save_if_changed` take `value` for the saved one, such as a default that need not be written."""
        self._saved_hash = _hash(msgspec.msgpack.encode(value))

    def _write(self, encoded: bytes) -> None:
        self._state.put(self._name, encoded)
        self._saved_hash = _hash(encoded)


def _hash(encoded: bytes) -> bytes:
    return blake3(encoded).digest()
