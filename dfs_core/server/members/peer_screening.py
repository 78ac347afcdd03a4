"""Keep a clone of a node from displacing its running original, and remember which peers were rejected.

`RollbackCheck` accepts any process with a higher count of starts (incarnation), and a clone gets one by being started
often enough. So while a node's previous process is still connected, the handshake (HELLO) of a new process is not
passed to that check. The newcomer is refused temporarily until one of two things happens:

- The old link closes or falls silent. The node was restarted, and the newcomer is checked as usual.
- The old link is still active `CLONE_AFTER_S` after the newcomer first appeared. Two processes are running, and the
  newcomer is refused permanently.

This needs nothing from the newcomer, so it also works for vaults and disk images. It does not delay an ordinary
restart: the operating system resets the connections of a dead process.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Sequence

from dfs_core.clock import Clock
from dfs_core.errors import StoreError
from dfs_core.limits import DIAL_BACKOFF_S_MAX, SUSPECT_AFTER_S
from dfs_core.model.ids import NodeId
from dfs_core.model.members.incarnation import KNOWN_LOSS, clone_refusal
from dfs_core.problems.advice import STOP_CLONE
from dfs_core.problems.node_kinds import CLONED
from dfs_core.problems.problem import Problem
from dfs_core.problems.text_parsers import WAIT, decode_refusal
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.hello import Hello
from dfs_core.transport.link import Link

_log = logging.getLogger(__name__)

REJECTED_PEERS_NAME = "rejected peers"  # in state.sqlite
CLONE_AFTER_S = 5.0  # far longer than the last bytes of a dead process can be under way
CLONE_GONE_S = 3 * DIAL_BACKOFF_S_MAX  # a clone that has not dialled for so long has stopped
STARTUP_S = 3.0  # how long this node takes after its start to connect to an original that is running
NEWCOMERS_MAX = 256  # processes that are remembered; a forgotten one begins its wait again


class PeerScreening:
    """Decides whether to accept the HELLO of a peer, and remembers the peers that were rejected permanently."""

    def __init__(
        self,
        state: NodeState,
        clock: Clock,
        *,
        started_at: float,
        links: Callable[[NodeId], Sequence[Link]],
        check: Callable[[NodeId, Hello], str],
    ) -> None:
        """Load the saved rejections. Does blocking I/O.

        `started_at` is the time of this node's start by `clock`. `links(node)` returns the links to a peer, and `check`
        is `RollbackCheck.check_hello`.
        """
        self._clock, self._links, self._check = clock, links, check
        self._started_at = started_at
        self._appeared_at: dict[tuple[NodeId, bytes], float] = {}  # of each newcomer, by node and nonce
        self._clones: dict[tuple[NodeId, bytes], float] = {}  # when each was last refused
        self._document = SavedDocument(state, REJECTED_PEERS_NAME, dict[bytes, str])
        self._rejected = self._document.load() or {}
        self._saving = threading.Lock()

    def check_hello(self, node: NodeId, hello: Hello) -> str:
        """Return why the process that sent `hello` must be refused, or "" if it may connect."""
        others = [link for link in self._links(node) if not link.closed and link.hello.boot_nonce != hello.boot_nonce]
        original = max(others, key=lambda link: link.heard_at, default=None)
        if reason := self._refuse_newcomer(node, hello, original):
            return reason
        reason = self._check(node, hello)
        if not reason:
            self._remember(node, "")
        elif decode_refusal(reason).is_permanent and original is None:
            self._remember(node, reason)
        return reason

    def rejection(self, node: NodeId) -> str:
        """Return why the last process of `node` was rejected permanently, or "" if it was not."""
        return self._rejected.get(node.digest, "")

    def problems(self) -> list[Problem]:
        """Return a problem for each node whose clone keeps dialling. The clone cannot report, since it is refused."""
        now = self._clock.now()
        nodes = {node.short for (node, _), refused_at in self._clones.items() if now - refused_at < CLONE_GONE_S}
        return [
            CLONED(f"refused a second process of {node}, which runs on a copy of its data", STOP_CLONE(), subject=node)
            for node in sorted(nodes)
        ]

    def _refuse_newcomer(self, node: NodeId, hello: Hello, original: Link | None) -> str:
        process, now = (node, hello.boot_nonce), self._clock.now()
        if process in self._clones:
            self._clones[process] = now
            return clone_refusal()
        may_be_copy = hello.log_end == KNOWN_LOSS  # a full node that found its data directory copied says so
        if original is None:
            return WAIT if may_be_copy and now - self._started_at < STARTUP_S else ""
        silent_s = asyncio.get_running_loop().time() - original.heard_at
        if silent_s >= SUSPECT_AFTER_S and not may_be_copy:
            return ""
        if process not in self._appeared_at and len(self._appeared_at) >= NEWCOMERS_MAX:
            oldest = next(iter(self._appeared_at))
            del self._appeared_at[oldest]
            self._clones.pop(oldest, None)
        if now - silent_s < self._appeared_at.setdefault(process, now) + CLONE_AFTER_S:
            return WAIT
        self._clones[process] = now
        _log.warning("rejected a second process of %s, which runs on a copy of that node's data directory", node.short)
        return clone_refusal()

    def _remember(self, node: NodeId, reason: str) -> None:
        if self.rejection(node) != reason:
            self._rejected = {peer: why for peer, why in {**self._rejected, node.digest: reason}.items() if why}
            asyncio.get_running_loop().run_in_executor(None, self._save)

    def _save(self) -> None:
        with self._saving:
            try:
                self._document.save(self._rejected)
            except StoreError as error:  # only advice depends on it
                _log.warning("cannot save which nodes were rejected: %s", error)
