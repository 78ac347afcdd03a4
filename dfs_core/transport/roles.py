"""Authorize messages by the sender's role. Each message class lists its allowed `senders`; the default is none.

The role of a link's peer is the one that the member list gives for its certificate, `local` for a program of the same
user on the control socket, `joiner` for a peer without a certificate, or `recovery` for the owner of the recovery
sheet. Replies are not checked, since they only respond to this side's own requests.
"""

from __future__ import annotations

import msgspec

from dfs_core.encoding.control_messages import Invite
from dfs_core.encoding.message import LOCAL
from dfs_core.encoding.messages import senders_of

RECOVERY = "recovery"  # the owner of the recovery sheet, which holds the recovery authority's private key


def refusal(role: str, message: msgspec.Struct) -> str:
    """Return why a peer with this role may not send this message, or "" if it may."""
    if role == "operator" and senders_of(type(message)) == LOCAL:
        return f"{type(message).__name__} is not for operators: run this command on the machine of a full node"
    if role not in senders_of(type(message)):
        return f"{type(message).__name__} is not allowed for the role {role!r}"
    if role == "operator" and isinstance(message, Invite) and message.role == "full":
        return (
            "an operator cannot invite a full node, because that would give away the cluster's secrets; use a full node"
        )
    return ""
