"""Predict a node's refusal of an operator, so that the dashboard does not ask about a change that cannot be made."""

from __future__ import annotations

from dfs_core.errors import NotAllowed
from dfs_core.model.members.member import require_permission


def permission_refusal(can: str, needed: str, action: str) -> str:
    """Return the message with which a node would refuse `action` to an operator with the permission `can`, or ""."""
    try:
        require_permission(can, needed, action)
    except NotAllowed as error:
        return str(error)
    return ""
