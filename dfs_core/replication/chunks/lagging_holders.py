"""Decide when uploads stop waiting for a holder, so that they run at the speed of their write quorum.

Uploads normally wait for all holders, which then all get their copies. A holder *falls behind* in two cases:

- It keeps uploads waiting for a good part of the time, although the other holders are enough and have nothing to do.
- It is nearby, has left a request unanswered for seconds, and another node could take its place.

Both limits grow with the time that the other holders need, so holders that are slow alike do not fall behind.

Uploads treat a holder that is behind like an offline one, and leave its copies to repair. Invariant: such a holder gets
no new request until all its earlier ones have ended. Their data is therefore the only memory that it can occupy.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, NamedTuple

from dfs_core.model.ids import NodeId
from dfs_core.replication.chunks.holder_speeds import has_succeeded

SAMPLE_S = 0.1  # between two looks at the open requests
PATIENCE_S = 0.5  # the delay that one holder may cause at once
TOLERATED_SHARE = 0.2  # of the time, for which it may keep uploads waiting in the long run
OVERDUE_S, OVERDUE_FACTOR = 5.0, 4  # a request is overdue after this time plus a multiple of what the others need
LATE_FACTOR = 2  # a chain waits for a holder for PATIENCE_S plus this multiple of what the others need
RECENT_S, FORGOTTEN_S = 10.0, 600.0  # a long response time is replaced by a shorter one, or expires, after these


class Urgency(IntEnum):
    """How much an upload needs the response to a request."""

    EXTRA = 0  # the write quorum is reached
    REPLACEABLE = 1  # other nodes could make up the quorum
    REQUIRED = 2


class _Request(NamedTuple):
    began: float
    need: Callable[[], Urgency]


@dataclass(slots=True)
class _Holder:
    requests: dict[asyncio.Task[Any], _Request] = field(default_factory=dict)  # oldest first
    is_behind: bool = False
    delay_s: float = 0.0  # the waiting time that it has caused, beyond the tolerated share
    response_s: float = 0.0  # its longest recent response time
    responded_at: float = 0.0
    last_s: float = 0.0  # the duration of its last request


class LaggingHolders:
    """Watches the requests of this node's uploads, including those to its own disk, and finds the holders that lag."""

    def __init__(self, reachable: Callable[[], frozenset[NodeId]], distance: Callable[[NodeId], int]) -> None:
        """Both arguments are the methods of `ChunkManager`."""
        self._reachable, self._distance = reachable, distance
        self._holders: dict[NodeId, _Holder] = {}
        self._waiting = 0
        self._timer: asyncio.TimerHandle | None = None
        self._sampled_at = 0.0

    def is_behind(self, node: NodeId) -> bool:
        return node in self._holders and self._holders[node].is_behind

    def is_late(self, node: NodeId, waited_s: float = 0.0) -> bool:
        """Return whether the last request to `node`, or one that is `waited_s` old, is much slower than the others."""
        took_s = max(waited_s, self._holders[node].last_s) if node in self._holders else waited_s
        if took_s <= PATIENCE_S:
            return False
        now = asyncio.get_running_loop().time()
        others = (holder for other, holder in self._holders.items() if other != node and not holder.is_behind)
        began = min((request.began for holder in others for request in holder.requests.values()), default=now)
        others_s = max(now - began, self._response_s_of_others(node, self._reachable(), now))
        return took_s > PATIENCE_S + LATE_FACTOR * others_s

    def track(self, node: NodeId, request: asyncio.Task[Any], need: Callable[[], Urgency]) -> None:
        """Watch a request to `node` until it ends. The caller may abandon it: its error is not logged."""
        loop = asyncio.get_running_loop()
        holder = self._holders.setdefault(node, _Holder())
        holder.requests[request] = _Request(loop.time(), need)
        request.add_done_callback(lambda _: self._on_ended(holder, request))
        self._timer = self._timer or loop.call_later(SAMPLE_S, self._sample)

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Mark a block in which an upload cannot continue until requests end, for example because it needs memory."""
        self._waiting += 1
        try:
            yield
        finally:
            self._waiting -= 1

    def _on_ended(self, holder: _Holder, request: asyncio.Task[Any]) -> None:
        now = asyncio.get_running_loop().time()
        took_s = now - holder.requests.pop(request).began
        holder.last_s = took_s
        is_typical = has_succeeded(request) and not holder.is_behind
        if is_typical and (took_s > holder.response_s or now - holder.responded_at > RECENT_S):
            holder.response_s, holder.responded_at = took_s, now
        holder.is_behind &= bool(holder.requests)

    def _sample(self) -> None:
        loop, reachable = asyncio.get_running_loop(), self._reachable()
        now = loop.time()
        elapsed_s, self._sampled_at = now - self._sampled_at, now
        prompt = {node: holder for node, holder in self._holders.items() if not holder.is_behind}
        for holder in prompt.values():
            holder.delay_s = max(0.0, holder.delay_s - TOLERATED_SHARE * elapsed_s)
        needs = {
            node: [(now - request.began, request.need()) for request in holder.requests.values()]
            for node, holder in prompt.items()
            if holder.requests
        }
        working = {node for node, of_node in needs.items() if any(need > Urgency.EXTRA for _, need in of_node)}
        for node, of_node in needs.items():
            holder, others_s = prompt[node], self._response_s_of_others(node, reachable, now)
            is_optional = any(need == Urgency.EXTRA and age_s > SAMPLE_S for age_s, need in of_node)
            if self._waiting and is_optional and working <= {node}:
                holder.delay_s += SAMPLE_S  # not `elapsed_s`, which is long if this process was suspended
                holder.is_behind = holder.delay_s > PATIENCE_S + others_s
            overdue_s = OVERDUE_S + OVERDUE_FACTOR * others_s
            if not self._distance(node) and any(
                need < Urgency.REQUIRED and age_s > overdue_s for age_s, need in of_node
            ):
                slow = sum(other[0][0] > overdue_s / 2 for other in needs.values())
                holder.is_behind |= slow == 1 or 2 * slow < len(reachable)  # or the cause is common to them
            holder.is_behind |= node not in reachable
        self._timer = loop.call_later(SAMPLE_S, self._sample) if needs else None

    def _response_s_of_others(self, node: NodeId, reachable: frozenset[NodeId], now: float) -> float:
        others = (holder for other, holder in self._holders.items() if other != node and other in reachable)
        return max((holder.response_s for holder in others if now - holder.responded_at < FORGOTTEN_S), default=0.0)

    async def close(self) -> None:
        """Cancel the remaining requests, and wait for them to end."""
        if self._timer is not None:
            self._timer.cancel()
        requests = [request for holder in self._holders.values() for request in holder.requests]
        for request in requests:
            request.cancel()
        await asyncio.gather(*requests, return_exceptions=True)
