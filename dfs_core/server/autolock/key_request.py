"""Ask a keeper for the key of a slot, without a certificate. A locked node and a rehearsal do this in the same way."""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.autolock.slots import KeeperSlot, derive
from dfs_core.encoding.autolock_messages import AskUnlockKey
from dfs_core.errors import DfsError, NoCommonProtocol, NotAllowed, PeerError, PeerUnreachable
from dfs_core.limits import HANDSHAKE_TIMEOUT_S
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.key_channel import ask_for_key
from dfs_core.transport.link import connect_tls
from dfs_core.transport.tls import joiner_context
from dfs_core.util.format import escaped

REPLY_TIMEOUT_S = 10.0


def ticket_digest(ticket: bytes) -> bytes:
    """Return the name under which a keeper stores a key. It does not suffice to ask for that key."""
    return derive(ticket, "ticket")


def reason_of(error: DfsError) -> str:
    """Return why a keeper gave no key, without the keeper's name."""
    if isinstance(error, NoCommonProtocol):
        return f"cannot be asked: {error}"
    return f"cannot be reached ({error.reason})" if isinstance(error, PeerError) else str(error)


async def ask_keeper(slot: KeeperSlot, addresses: Sequence[str]) -> bytes:
    """Return the disk key. Raises the keeper's refusal if there is one, and otherwise the first failure."""
    errors: list[DfsError] = []
    for address in addresses:  # also after a refusal: the route to another address may begin in the right network
        try:
            return await _ask_at(slot, address)
        except DfsError as error:
            errors.append(error)
    errors.append(PeerUnreachable(str(NodeId(slot.keeper)), "it has no address"))
    raise next((error for error in errors if isinstance(error, NotAllowed | NoCommonProtocol)), errors[0])


async def _ask_at(slot: KeeperSlot, address: str) -> bytes:
    key = await (_ask_on_key_channel if slot.pin else _ask_as_joiner)(slot, address)
    if disk_key := slot.open(key):
        return disk_key
    raise NotAllowed("sent a wrong key")


async def _ask_as_joiner(slot: KeeperSlot, address: str) -> bytes:
    host, port = split_host_port(address)
    hello = Hello.of(HelloFields(), purpose="join")
    link = await connect_tls(
        host, port, context=joiner_context(), expected=NodeId(slot.keeper), hello=hello, handshake_s=HANDSHAKE_TIMEOUT_S
    )
    try:
        return (await link.call(AskUnlockKey(slot.ticket), timeout_s=REPLY_TIMEOUT_S)).key
    finally:
        await link.close("asked for a key")


async def _ask_on_key_channel(slot: KeeperSlot, address: str) -> bytes:
    answer = await ask_for_key(address, NodeId(slot.pin), slot.ticket)
    if answer.refusal:
        error = NotAllowed(escaped(answer.refusal))
        error.is_removed = answer.is_unknown
        raise error
    return answer.key
