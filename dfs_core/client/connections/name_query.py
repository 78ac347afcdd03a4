"""Ask an inviting node whether a name is in use, before this machine joins with it. The invitation is not used up."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from functools import partial

from dfs_core.client.connections.connection import first_link
from dfs_core.crypto.invitation import Invitation
from dfs_core.encoding.peer_messages import AskName
from dfs_core.errors import DfsError
from dfs_core.model.members.member import split_host_port
from dfs_core.model.members.node_names import own_name
from dfs_core.transport.hello import Hello, HelloFields
from dfs_core.transport.link import Link, connect_tls
from dfs_core.transport.tls import joiner_context

TIMEOUT_S = 5.0


async def name_in_use(invitation: Invitation, chosen: str) -> str:
    """Return the name that this machine would get, `chosen` or else its host name, if a member has it already.

    Returns "" otherwise, and if the inviting node cannot tell: joining then reports what is wrong.
    """
    name = own_name(chosen, socket.gethostname())
    with suppress(DfsError, TimeoutError):
        async with asyncio.timeout(TIMEOUT_S):
            link = await first_link(partial(_dial, invitation, address) for address in invitation.addresses)
            if link is None:
                return ""
            try:
                reply = await link.call(AskName(invitation.secret, name), timeout_s=TIMEOUT_S)
            finally:
                await link.close("the name was checked")
            return name if reply.in_use else ""
    return ""


async def _dial(invitation: Invitation, address: str) -> Link | None:
    host, port = split_host_port(address)
    hello = Hello.of(HelloFields(), purpose="join")
    with suppress(DfsError):
        return await connect_tls(host, port, context=joiner_context(), expected=invitation.inviter, hello=hello)
    return None
