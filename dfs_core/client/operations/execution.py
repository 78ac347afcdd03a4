"""Send the requests of a plan concurrently, and record what they have changed, also if the operation is cut short."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.connections.read_scope import confirmed_if
from dfs_core.errors import DfsError, NotFound, OutcomeUnknown, PeerTimeout, PeerUnreachable
from dfs_core.limits import METADATA_OPS_IN_FLIGHT

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.client.operations.warning_types import OperationWarning
    from dfs_core.encoding.control_messages import FileStored, KeyEntry

Item = TypeVar("Item")
Result = TypeVar("Result")
UNANSWERED = (PeerUnreachable, PeerTimeout, OutcomeUnknown)


class Caller(Protocol):
    """Runs requests with a client. A front end decides how it waits, and whether it repeats `use` after a lost link."""

    async def __call__(self, use: Callable[[Client], Awaitable[Result]], /) -> Result: ...


class KeyEffect(NamedTuple):
    """The effect of one request on `key`: the version `stored`, or a removal if that is None.

    `replaced` was the key's current version, or 0. `source` is the origin of a move or copy, and `source_removed` the
    version that a move took from there. With `is_interim`, another effect on the same file follows.
    """

    key: str
    stored: FileStored | None
    replaced: int = 0
    source: str = ""
    source_removed: int = 0
    is_interim: bool = False


@dataclass
class Outcome:
    """The result of a plan, which grows while the plan is executed.

    `failures` has the keys that failed for a reason of their own. `stopped_by` is an error that ended the operation
    early. `unanswered` has the keys that may or may not have been removed or moved away, with their last versions.
    `begun` has the folders whose move or copy the node has accepted, and `completed` those that have arrived whole.
    `missing` has the keys that another client removed first. `warnings` are those of the plan that came true.
    """

    on_effect: Callable[[KeyEffect], object] = lambda _: None
    on_failure: Callable[[str, DfsError], object] = lambda *_: None
    effects: list[KeyEffect] = field(default_factory=list)
    failures: dict[str, DfsError] = field(default_factory=dict)
    stopped_by: DfsError | None = None
    unanswered: dict[str, int] = field(default_factory=dict)
    begun: set[str] = field(default_factory=set)
    completed: set[str] = field(default_factory=set)
    missing: list[str] = field(default_factory=list)
    warnings: list[OperationWarning] = field(default_factory=list)

    @property
    def errors(self) -> list[DfsError]:
        return [*([self.stopped_by] if self.stopped_by else []), *self.failures.values()]

    def raise_first_error(self) -> None:
        for error in self.errors:
            raise error

    def add(self, effect: KeyEffect) -> None:
        self.effects.append(effect)
        self.on_effect(effect)

    def fail(self, key: str, error: DfsError) -> None:
        """Record the error of a request about `key`. Unless it concerns only that key, it stops the operation."""
        if isinstance(error, PER_FILE_ERRORS):
            self.failures[key] = error
            self.on_failure(key, error)
        elif self.stopped_by is None or (isinstance(error, UNANSWERED) and not isinstance(self.stopped_by, UNANSWERED)):
            self.stopped_by = error

    async def run_each(self, keys: Iterable[str], work: Callable[[str], Awaitable[object]]) -> None:
        """Run `work` for each key. After an error that stops the operation, requests in flight are still awaited."""

        async def one(key: str) -> None:
            try:
                if self.stopped_by is None:
                    await work(key)
            except DfsError as error:
                self.fail(key, error)

        await run_concurrently(as_async(keys), one, METADATA_OPS_IN_FLIGHT)


async def gather_each(items: Sequence[Item], read: Callable[[Item], Awaitable[Result]]) -> list[Result]:
    """Return the result of `read` for each item, in order. The reads run concurrently."""
    results: dict[int, Result] = {}

    async def one(index: int) -> None:
        results[index] = await read(items[index])

    await run_concurrently(as_async(range(len(items))), one, METADATA_OPS_IN_FLIGHT)
    return [results[index] for index in range(len(items))]


async def current_entry(client: Client, key: str) -> KeyEntry | None:
    """Return the current version of `key`, or None if the key does not exist or is deleted."""
    try:
        with confirmed_if(True):
            newest = (await client.page_history(key, limit=1)).entries[0]
    except NotFound:
        return None
    return None if newest.removed else newest
