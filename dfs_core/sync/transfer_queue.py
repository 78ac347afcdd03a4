"""Run the large uploads and downloads of a continuous sync beside its later passes.

The transfers use a connection of their own. On the sync's connection, each request of a later pass would wait behind
megabytes of buffered data. Uploads and downloads have separate slots, and so have files of different sizes, so that a
photo does not wait for three films. Under a limit, the batches of each direction follow `transfer_order` instead.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain

from dfs_core.client.api.client import Client, connect_again
from dfs_core.client.transfers import rate_limit
from dfs_core.limits import MIB
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import Step, SyncAction, transfer_size
from dfs_core.sync.transfer_order import may_pass

_BATCH_BYTES = 16 * MIB  # smaller files are transferred together, up to this total
_BATCH_S = 8.0  # under a limit, only as many as take this long
_SIZE_CLASSES = (_BATCH_BYTES, 256 * MIB)
_SLOTS = 2  # batches in flight for each direction and size class


@dataclass(eq=False)
class Batch:
    """Steps of the comparison `seen` that are transferred together. They are all uploads or all downloads."""

    seen: Observation
    steps: list[Step]
    moved_bytes: int = 0
    has_stored: bool = False  # true once the batch has ended, if it created a version
    refused: Sequence[Step] = ()  # the uploads for which the cluster had no room
    over_quota: Sequence[Step] = ()  # those that a quota has refused
    on_progress: Callable[[], None] = lambda: None

    def moved(self, count: int) -> None:
        """Record that `count` more bytes were transferred."""
        self.moved_bytes += count
        self.on_progress()

    @property
    def keys(self) -> list[str]:
        return [step.pair.key for step in self.steps]


_Lane = tuple[SyncAction, int]


class TransferQueue:
    """The transfers of one synced folder that are queued or in flight."""

    def __init__(
        self,
        client: Client,
        transfer: Callable[[Batch, Client], Awaitable[None]],
        on_end: Callable[[Batch, BaseException | None], None],
    ) -> None:
        """`transfer` carries out a batch. `on_end` is called after each batch, with its error if it raised one."""
        self._client, self._transfer, self._on_end = client, transfer, on_end
        self._own_client: Client | None = None
        self._dialling = asyncio.Lock()
        self._queued: defaultdict[_Lane, dict[str, tuple[Observation, Step]]] = defaultdict(dict)
        self.in_flight: dict[Batch, asyncio.Task[None]] = {}
        self.started: set[str] = set()  # the keys of all batches that began since the caller last replaced this set

    def add(self, seen: Observation, steps: Iterable[Step]) -> None:
        """Queue these steps of the comparison `seen`. None of their keys may be queued or in flight."""
        for step in steps:
            self._queued[_lane(step)][step.pair.key] = seen, step
        if rate_limit.is_limited():
            for lane, queued in self._queued.items():
                self._queued[lane] = dict(sorted(queued.items(), key=lambda item: transfer_size(item[1][1])))
        self._start_batches()

    def discard(self, is_outdated: Callable[[str], bool]) -> None:
        """Remove the queued steps whose keys satisfy `is_outdated`."""
        for lane, queued in self._queued.items():
            self._queued[lane] = {key: one for key, one in queued.items() if not is_outdated(key)}

    def steps(self) -> Iterator[Step]:
        """Yield the steps that are in flight, then those that are queued."""
        yield from chain.from_iterable(batch.steps for batch in self.in_flight)
        yield from (step for queued in self._queued.values() for _, step in queued.values())

    async def cancel(self, batches: Iterable[Batch]) -> None:
        """Cancel those of `batches` that are still in flight, and wait until they have ended."""
        tasks = [self.in_flight[batch] for batch in batches if batch in self.in_flight]
        for task in tasks:
            if not task.cancelling():  # another cancellation would interrupt the saving of its results
                task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    async def drain(self) -> None:
        """Wait until all transfers have ended."""
        while self.in_flight:
            await asyncio.wait(self.in_flight.values())

    async def close(self) -> None:
        """Cancel all transfers and close their connection."""
        self._queued.clear()
        try:
            await self.cancel([*self.in_flight])
        finally:
            if self._own_client is not None:
                await self._own_client.close()

    def _start_batches(self) -> None:
        for lane, queued in self._queued.items():
            while queued and self._may_start(lane, next(iter(queued.values()))[1]):
                self._start(_take_batch(queued))

    def _may_start(self, lane: _Lane, step: Step) -> bool:
        running = [batch for batch in self.in_flight if _lane(batch.steps[0]) == lane]
        if not rate_limit.is_limited():
            return len(running) < _SLOTS
        return may_pass(transfer_size(step), (max(map(transfer_size, batch.steps)) for batch in running))

    def _start(self, batch: Batch) -> None:
        def ended(task: asyncio.Task[None]) -> None:
            del self.in_flight[batch]
            error = None if task.cancelled() else task.exception()
            if error is not None:  # it affects all files
                self._queued.clear()
            self._start_batches()
            self._on_end(batch, error)

        self.started.update(batch.keys)
        self.in_flight[batch] = asyncio.create_task(self._run(batch))
        self.in_flight[batch].add_done_callback(ended)

    async def _run(self, batch: Batch) -> None:
        async with self._dialling:
            self._own_client = self._own_client or await connect_again(self._client)
        await self._transfer(batch, self._own_client)


def _lane(step: Step) -> _Lane:
    size_classes = () if rate_limit.is_limited() else _SIZE_CLASSES
    return step.action, sum(transfer_size(step) > limit for limit in size_classes)


def _take_batch(queued: dict[str, tuple[Observation, Step]]) -> Batch:
    """Remove the first step from `queued`, with as many further steps of the same pass as fit into a batch."""
    batch, size = Batch(next(iter(queued.values()))[0], []), 0
    size_max = rate_limit.bytes_within(_BATCH_S, _BATCH_BYTES)
    for seen, step in queued.values():
        size += transfer_size(step)
        if batch.steps and (seen is not batch.seen or size > size_max):
            break
        batch.steps.append(step)
    for key in batch.keys:
        del queued[key]
    return batch
