"""Answer a request for a key under the cluster lock. A running and a locked keeper do this in the same way."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

from dfs_core.crypto.identity import Identity
from dfs_core.errors import DfsError, NotAllowed
from dfs_core.server.autolock.key_request import ticket_digest
from dfs_core.server.autolock.lock_keys import LockKey
from dfs_core.server.autolock.member_rules import no_key_error
from dfs_core.server.autolock.on_link import confine_to_link, why_off_link
from dfs_core.transport.key_channel import KeyAnswer, answer_key_request, is_key_request
from dfs_core.transport.tls import server_context


@dataclass(frozen=True, slots=True)
class KeyRequest:
    """A request for the key whose ticket has `digest`. `detour` is empty if `host` is on-link."""

    digest: bytes
    host: str
    detour: str

    @property
    def is_loopback(self) -> bool:
        return ipaddress.ip_address(self.host).is_loopback

    def check(self, key: LockKey | None) -> bytes:
        """Return the bytes of `key`, which has this ticket. Raises NotAllowed if they must not go to this sender."""
        if key is None:
            raise no_key_error()
        if self.detour and not (key.is_for_test and self.is_loopback):
            raise NotAllowed(f"refuses it, because it asks {self.detour}, and not on the same Ethernet or Wi-Fi")
        return key.key


class KeyService:
    """Serves key requests with the TLS key of `seed`. `key_for` returns the key, or raises the refusal."""

    def __init__(self, seed: bytes, key_for: Callable[[KeyRequest], Awaitable[bytes]]) -> None:
        self._identity, self._key_for = Identity.from_seed(seed), key_for
        self.pin = self._identity.node_id.digest

    @cached_property
    def _context(self) -> ssl.SSLContext:
        return server_context(self._identity, ())

    async def serve_if_key_request(self, accepted: socket.socket) -> bool:
        """Answer and close an accepted connection if it asks for a key. Otherwise leave it, and return False."""
        if not await is_key_request(accepted):
            return False
        with accepted, suppress(OSError, DfsError):  # the node asks again
            peer = accepted.getpeername()
            host = f"{peer[0]}%{peer[3]}" if len(peer) == 4 and peer[3] and "%" not in peer[0] else peer[0]
            context, detour = await asyncio.to_thread(lambda: (self._context, why_off_link(host)))
            if not detour:
                confine_to_link(accepted)
            await answer_key_request(
                accepted.dup(), context, lambda ticket: self._answer(KeyRequest(ticket_digest(ticket), host, detour))
            )
        return True

    async def _answer(self, request: KeyRequest) -> KeyAnswer:
        try:
            return KeyAnswer(await self._key_for(request))
        except NotAllowed as error:
            return KeyAnswer(refusal=str(error), is_unknown=error.is_removed)
        except DfsError as error:  # its text may name files, and the sender is not authenticated
            return KeyAnswer(refusal=f"has failed ({error.code}): see its log")
