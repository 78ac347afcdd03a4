"""Report for a day that uploads were refused for lack of room, in a quota or in the cluster.

A client that writes behind, such as a mounted drive, has told its user long before that the file is saved. It may also
have emptied or deleted the old file. So the refusing node keeps a record for each folder, which full nodes share.

More room does not end the problem, because the refused files must still be saved again.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

import msgspec

from dfs_core.errors import NotEnoughCopies, QuotaExceeded, StoreError
from dfs_core.limits import SMALL_FILES_MAX
from dfs_core.model.ids import FOLDER_PART, is_hidden
from dfs_core.model.space.quotas import Quotas
from dfs_core.problems.advice import FREE_SPACE
from dfs_core.problems.cluster_kinds import UPLOADS_REFUSED
from dfs_core.problems.problem import Problem
from dfs_core.quota_growth import raising_step
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.records.record_store import RecordStore, Topic
from dfs_core.server.space.multipart_targets import target_of
from dfs_core.util.format import command_line, counted, format_wall, suggest
from dfs_core.util.last_known import LastKnown

SHOWN_S = 86_400.0
REPEAT_S = 30.0  # most clients repeat the files of a refused batch one by one, and some of them then fit
SAVES_MAX = 20  # for each folder
_NAMED_MAX = 3
_HISTORY_ROWS = 16  # one save can add several empty versions and tombstones
_CLUSTER = "/"  # the name of the record for a full cluster; no folder has it


class Refusals(msgspec.Struct, frozen=True):
    """The last upload that a quota of `quota_bytes` has refused, or with 0 the cluster.

    `saves` has the refused keys that had content before, oldest first, each with the version that has this content.
    """

    key: str
    at_ms: int
    quota_bytes: int
    saves: dict[str, int]
    full_node: str = ""  # the short id of the node, if only that one had no room


class _Cause(NamedTuple):
    """What has refused an upload. `name` is that of its record, and the other fields are as in `Refusals`."""

    name: str
    quota_bytes: int
    full_node: str

    @classmethod
    def of(cls, error: NotEnoughCopies) -> _Cause:
        name, quota_bytes = (error.folder, error.quota_bytes) if isinstance(error, QuotaExceeded) else (_CLUSTER, 0)
        return cls(name, quota_bytes, error.only_full_node)


class RefusedUploads:
    def __init__(
        self, context: FullContext, reader: FileReader, records: RecordStore, quotas: Callable[[], Quotas]
    ) -> None:
        self._context = context
        self._reader = reader
        self._quotas = quotas
        self._records = Topic(records, "refused uploads", Refusals)
        self._read_for: tuple[int, set[str]] = (-1, set())  # the log index and the keys
        self._restorable: dict[str, int] = {}  # the last content of the saved keys that are empty or missing
        self._unrepeated: dict[str, tuple[_Cause, float]] = {}  # the keys of refused batches, with the time
        self._lookup = LastKnown(self._read, None)

    @asynccontextmanager
    async def recording(self, keys: Sequence[str]) -> AsyncIterator[None]:
        """Record it if the block, which uploads `keys`, fails for lack of room.

        A file of a batch is recorded only if it is not sent again within REPEAT_S.
        """
        for key in keys:
            self._unrepeated.pop(key, None)
        try:
            yield
        except NotEnoughCopies as error:
            if error.lacks_room and len(keys) <= 1:
                await self._record(_Cause.of(error), keys)
            elif error.lacks_room and len(self._unrepeated) < SMALL_FILES_MAX:
                self._unrepeated |= dict.fromkeys(keys, (_Cause.of(error), self._context.clock.now()))
            raise

    async def _record_unrepeated(self) -> None:
        due: dict[_Cause, list[str]] = {}
        for key, (cause, refused_at) in list(self._unrepeated.items()):
            if self._context.clock.now() - refused_at >= REPEAT_S:
                del self._unrepeated[key]
                due.setdefault(cause, []).append(key)
        for cause, keys in due.items():
            await self._record(cause, keys)

    async def refresh(self) -> None:
        """Forget the old refusals, and look up which of the refused files have no content."""
        await self._record_unrepeated()
        if self._context.has_majority():  # a node that is cut off cannot compare its clock
            since_ms = (self._context.clock_trust.trusted_wall() - SHOWN_S) * 1000
            self._records.note({name: None for name, each in self._records.all().items() if each.at_ms < since_ms})
        keys = self._saved_keys()
        if keys and self._read_for != (self._context.consensus.applied_index, keys):
            await self._lookup.get()

    async def close(self) -> None:
        await self._lookup.close()

    def problems(self) -> Iterator[Problem]:
        for name, refusals in sorted(self._records.all().items()):
            lost = {key: number for key, number in refusals.saves.items() if self._restorable.get(key) == number}
            yield _problem(name, refusals, lost, self._room_steps(name, refusals))

    def _room_steps(self, name: str, refusals: Refusals) -> list[str]:
        if refusals.full_node:
            return [f"make room on {refusals.full_node} if it is still full"]
        if name == _CLUSTER:
            return [FREE_SPACE()]
        quota = self._quotas().get(name)
        return [raising_step(name)] if quota and quota.quota_bytes <= refusals.quota_bytes else []

    def _last_contents(self, keys: Sequence[str]) -> dict[str, int]:
        """Return the files that `keys` stand for, each with its last version that has content, or 0."""
        found = {}
        for key in keys:
            file = target_of(self._reader, key) if is_hidden(key) else key
            if file and not file.endswith(f"/{FOLDER_PART}"):
                rows = self._context.catalog.history(file, _HISTORY_ROWS)
                found[file] = next((row.number for row in rows if row.size), 0)
        return found

    async def _record(self, cause: _Cause, keys: Sequence[str]) -> None:
        with suppress(StoreError):  # the client must get the refusal
            if contents := await asyncio.to_thread(self._last_contents, keys):
                self._note(cause, contents)

    def _note(self, cause: _Cause, contents: dict[str, int]) -> None:
        before = self._records.all().get(cause.name)
        saves = [each for each in before.saves.items() if each[0] not in contents] if before else []
        saves += [(key, number) for key, number in contents.items() if number]
        now_ms = int(self._context.clock.wall() * 1000)
        refusals = Refusals([*contents][-1], now_ms, cause.quota_bytes, dict(saves[-SAVES_MAX:]), cause.full_node)
        self._records.note({cause.name: refusals})

    def _saved_keys(self) -> set[str]:
        return {key for each in self._records.all().values() for key in each.saves}

    async def _read(self) -> None:
        index = self._context.consensus.applied_index
        keys = list(self._saved_keys())
        versions = await asyncio.to_thread(self._context.catalog.currents, keys)
        empty = [key for key, each in zip(keys, versions, strict=True) if not (each and each.size)]
        self._restorable = await asyncio.to_thread(self._last_contents, empty)
        self._read_for = (index, set(keys))


def _problem(name: str, refusals: Refusals, lost: dict[str, int], room_steps: Sequence[str]) -> Problem:
    """Word a record. `lost` has those of its saves that are now empty or missing."""
    if refusals.full_node:
        summary = cause = f"uploads were refused because {refusals.full_node} had no room"
    elif name == _CLUSTER:
        summary = cause = "uploads were refused because the cluster was full"
    else:
        summary = "a folder's quota has refused uploads (see 'dfs-core quota')"
        cause = f"the quota of {name!r} has refused uploads"
    details = f"{cause}, last {refusals.key!r} on {format_wall(refusals.at_ms)}"
    if lost:
        details += f"; now empty or missing: {counted(len(lost), 'refused file')}"
    restores = [
        suggest(command_line(["restore", "--version", str(number)], key), "brings back its last content")
        for key, number in [*lost.items()][::-1][:_NAMED_MAX]
    ]
    return UPLOADS_REFUSED(
        summary,
        *room_steps,
        *restores,
        "save the refused files again, since a mounted drive may not have shown the error",
        "this ends a day after the last refusal",
        details=details,
        subject="" if name == _CLUSTER else name,
    )
