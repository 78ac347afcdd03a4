"""Build a minimal `NodeContext` or `FullContext` for testing one component of a node."""

import os
from typing import Any

from dfs_core.clock import SystemClock
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.replication.clock_trust import ClockTrust
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.log.node_context import FullContext, NodeContext


class Heard(EventBus):
    """An event bus that records all events and log lines, even without a subscriber."""

    def __init__(self) -> None:
        super().__init__(SystemClock())
        self.events: list[Any] = []
        self.lines: list[tuple[str, str]] = []

    def publish(self, event: Any) -> None:
        self.events.append(event)

    def record(self, level: str, text: str, *, details: str = "") -> None:
        self.lines.append((level, text))


def context(**parts: Any) -> Any:
    """Return a FullContext if `parts` has `consensus` or `catalog`, and a NodeContext otherwise.

    Omitted fields get a simple default or None.
    """
    clock = parts.get("clock") or SystemClock()
    known = {
        "node": NodeId(bytes(32)),
        "cluster": ClusterId(bytes(16)),
        "clock": clock,
        "clock_trust": ClockTrust(NodeId(bytes(32)), clock, connected=tuple, full_nodes=tuple),
        "token": os.urandom,
        "events": EventBus(clock),
        "members": None,
        "peers": None,
        "reports": {},
    }
    if "consensus" in parts or "catalog" in parts:
        return FullContext(**{**known, "consensus": None, "catalog": None, **parts})
    return NodeContext(**{**known, **parts})
