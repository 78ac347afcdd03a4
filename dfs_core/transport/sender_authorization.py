"""Authorize messages by the sender's role. Each message class lists its allowed `senders`; the default is none.

A member has the role that the member list gives for its certificate. There are three other roles:

- `local`: a program of the node's own user, on the control socket.
- `joiner`: a peer without a certificate, which wants to join.
- `recovery`: the owner of the recovery sheet (the paper backup of the cluster's secrets).

Replies are not checked, since they only respond to this side's own requests.
"""

from __future__ import annotations

import msgspec

from dfs_core.encoding.control_messages import Invite
from dfs_core.encoding.message_base import LOCAL
from dfs_core.encoding.messages import senders_of

RECOVERY = "recovery"  # the owner of the recovery sheet, which holds the recovery authority's private key


def refusal(role: str, message: msgspec.Struct) -> str:
    """Return why a peer with this role may not send this message, or "" if it may."""
    if role == "operator" and senders_of(type(message)) == LOCAL:
        return (
            f"the request {type(message).__name__} is not for operators: run this command on the machine of a full node"
        )
    if role not in senders_of(type(message)):
        return f"the message {type(message).__name__} is not allowed for the role {role!r}"
    if role == "operator" and isinstance(message, Invite) and message.role == "full":
        return (
            "an operator cannot invite a full node, because that would give away the cluster's secrets; use a full node"
        )
    return ""
