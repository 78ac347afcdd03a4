"""The access key for which a gateway makes its calls, and which the node records as the author of their changes.

All requests of a gateway share one client, so the key belongs to the current task, and to the tasks that it starts.
"""

from __future__ import annotations

from contextvars import ContextVar

from dfs_core.model.history.authors import ANYONE

_name: ContextVar[str] = ContextVar("acting_key", default="")


def act_for(access_key: str) -> None:
    """Name the access key with this name as the author of all further changes of the current task.

    An empty name stands for an unsigned request.
    """
    _name.set(access_key or ANYONE)


def acting_key() -> str:
    """Return the value for the field `access_key` of a request, which is empty outside of gateways."""
    return _name.get()
