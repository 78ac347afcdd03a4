"""The state of a node's storage (working, slow, full or failed), and the rules that derive it from real I/O.

    slow     operations have recently taken seconds; this is only shown, and changes no behaviour
    full     the node has no room for the largest chunk (`fullness.py`)
    failed   errors persist, an operation hangs, or stored chunks have vanished

The cluster treats a failed node like an offline one, so a single error must not cause this state: it may concern one
damaged file. An error or a delay only makes the storage *suspect*. The node then *probes* it, by writing, flushing and
reading a test file, and the probes decide. Storage that is not suspect is probed only after `IDLE_PROBE_S` without
use, so an idle disk may sleep, and yet the evidence that it works is never older than that.

All times are sums of the ticks that the caller reports, and a late tick counts as a short one. The time in which the
machine was suspended or the event loop stalled is therefore never blamed on the disk.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

WORKING, SLOW, FULL, FAILED = "working", "slow", "full", "failed"
MISSING = "missing"  # only of one of several disks: it is not mounted
UNKNOWN = ""  # the node has not reported

TICK_S = 1.0
_TICK_S_MAX = 2 * TICK_S
SLOW_TICKS, SLOW_WITHIN_S = 3, 30.0  # slow: so many ticks found the oldest operation of the tick before unfinished
HUNG_S = 60.0  # twice the spin-up of a slow disk
HUNG_UNDER_LOAD_S = 300.0  # instead, if probes succeed meanwhile or all other nodes are slow too
PROBE_INTERVAL_S = 5.0
IDLE_PROBE_S = 12 * 3600.0
FAILED_PROBES = 2  # in a row
FAILED_CHUNKS = 3  # so many chunks that vanish, or fail in a row, are not an accident of single files
RECOVERY_S = 10.0  # a failure ends with the first good probe that comes this long after its last sign
RECOVERY_S_MAX = 3600.0
REASON_LENGTH_MAX = 400
WHY_SLOW = "reads or writes take seconds"


@dataclass(frozen=True, slots=True)
class Storage:
    """The state of one node's storage, the reason for any state but WORKING, and how long it has been FAILED."""

    state: str = UNKNOWN
    reason: str = ""
    failed_s: float = 0.0


@dataclass(slots=True)
class Operations:
    """The unfinished operations of one kind, and the errors since the last one that succeeded.

    `stalled_s` is how long the same operation has been the oldest. Under load it stays short as long as the queue
    moves, however long the queue is.
    """

    name: str
    stalled_s: float = 0.0
    failed_chunks: set[Hashable] = field(default_factory=set)
    failing_since: float = 0.0
    recovery_s: float = RECOVERY_S  # grows while these operations fail although probes succeed
    has_succeeded: bool = False  # since the last tick
    _running: dict[object, None] = field(default_factory=dict)
    _oldest: object = None

    @property
    def hangs(self) -> bool:
        return self.stalled_s >= HUNG_S

    @contextmanager
    def running(self) -> Iterator[None]:
        """Count the block as one unfinished operation."""
        self._running[token := object()] = None
        try:
            yield
        finally:
            del self._running[token]

    def record_success(self) -> None:
        """Record that a chunk was really read or written."""
        self.failed_chunks.clear()
        self.recovery_s, self.has_succeeded = RECOVERY_S, True

    def tick(self, elapsed_s: float) -> None:
        before, self._oldest = self._oldest, next(iter(self._running), None)
        self.stalled_s = self.stalled_s + elapsed_s if before is not None and before is self._oldest else 0.0


class StorageWatch:
    """Collects the evidence about this node's storage. `current` is the verdict as of the last `tick`."""

    def __init__(self) -> None:
        self.reads, self.writes = Operations("a read of chunks"), Operations("a write of chunks")
        self.log = Operations("a write to the log")
        self.current = Storage(WORKING)
        self.now = 0.0
        self.out_of_space = False  # writes are refused for lack of space, although the disk reports free space
        self._suspect = False
        self._used_at = 0.0
        self._slow_ticks: deque[float] = deque(maxlen=SLOW_TICKS)
        self._failed_probes = 0
        self._probed_at = self._passed_at = -HUNG_S
        self._failure, self._failed_at, self._failed_until = "", 0.0, 0.0

    # -- evidence

    def suspect(self) -> None:
        """Have the storage probed soon."""
        self._suspect = True

    def record_error(self, operations: Operations, chunk: Hashable, text: str) -> None:
        """Record that reading or writing `chunk` failed. A probe may miss such errors, so they also count alone."""
        self.suspect()
        if not operations.failed_chunks:
            operations.failing_since = self.now
        if len(operations.failed_chunks) < FAILED_CHUNKS:
            operations.failed_chunks.add(chunk)
        if len(operations.failed_chunks) == FAILED_CHUNKS and self.now - operations.failing_since >= PROBE_INTERVAL_S:
            if not self._failure:
                self.fail(text, operations.recovery_s)
                operations.recovery_s = min(2 * operations.recovery_s, RECOVERY_S_MAX)
            operations.failed_chunks.clear()

    def record_probe(self, error: str = "") -> None:
        """Record the end of a probe, with its error if it failed."""
        self._probed_at = self._used_at = self.now
        self._failed_probes = self._failed_probes + 1 if error else 0
        self._suspect = bool(error or self.writes.stalled_s)  # a slow probe is repeated
        if self._failed_probes >= FAILED_PROBES:
            self.fail(error)
        elif not error:
            self._passed_at = self.now
            if self.now >= self._failed_until:
                self._failure = ""

    def fail(self, reason: str, recovery_s: float = RECOVERY_S) -> None:
        """Make the state FAILED now. The first reason stays, since later errors are mostly its consequences."""
        if not self._failure:
            self._failure, self._failed_at = reason[:REASON_LENGTH_MAX], self.now
        self._failed_until = max(self._failed_until, self.now + recovery_s)
        self.current = Storage(FAILED, self._failure, self.now - self._failed_at)

    # -- verdicts

    @property
    def is_probe_due(self) -> bool:
        wanted = self._suspect or self.out_of_space or self.current.state == FAILED
        wanted |= self.now - self._used_at >= IDLE_PROBE_S
        return wanted and self.now - self._probed_at >= PROBE_INTERVAL_S

    def tick(
        self, elapsed_s: float, *, why_full: str = "", others_are_slow: bool = False, only_log: bool = False
    ) -> None:
        """Let `elapsed_s` pass, and update `current`. Call it every TICK_S.

        `why_full` is empty if the node has room. `others_are_slow` is true if all other nodes report slow storage.
        With `only_log`, delays of chunks are ignored, because each of the node's disks is judged on its own.
        """
        elapsed_s = min(elapsed_s, _TICK_S_MAX)
        self.now += elapsed_s
        for operations in (self.log, self.reads, self.writes):
            operations.tick(elapsed_s)
        kinds = (self.log,) if only_log else (self.log, self.reads, self.writes)
        for operations in kinds:
            if operations.has_succeeded and operations is not self.log:
                self._used_at, operations.has_succeeded = self.now, False
            # A probe says nothing about the log, which may be on another disk than the chunks.
            busy = others_are_slow or (operations is not self.log and self.now - self._passed_at < HUNG_S)
            limit_s = HUNG_UNDER_LOAD_S if busy and not self._failure else HUNG_S
            if operations.stalled_s >= limit_s:
                self.fail(f"{operations.name} has hung for more than {limit_s:.0f} s")
        if any(operations.stalled_s for operations in kinds):
            self._slow_ticks.append(self.now)
        if self.reads.stalled_s or self.writes.stalled_s:  # a slow log is no reason to wake the disks of the chunks
            self.suspect()
        if self._failure:
            self.current = Storage(FAILED, self._failure, self.now - self._failed_at)
        elif len(self._slow_ticks) == SLOW_TICKS and self.now - self._slow_ticks[0] < SLOW_WITHIN_S:
            self.current = Storage(SLOW, WHY_SLOW)
        elif self.out_of_space:
            self.current = Storage(FULL, "its disk refuses writes for lack of space")
        else:
            self.current = Storage(FULL, why_full) if why_full else Storage(WORKING)
