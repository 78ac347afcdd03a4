"""Handlers that begin and end the move of a folder, and that move its `copies` settings and quotas along with it.

A folder or file can have its own target number of copies. Invariant: that number is set at the target before the first
file moves, and removed from the source after the last, so that no chunk's target drops in between. The node takes both
steps, because an operator may be allowed to move files but not to change their number of copies. For the same reason, a
move never lowers the number of copies of files that are already at the target.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager

from dfs_core.encoding.commands import AnyCommand, BeginMove, EndMove, SetCopies
from dfs_core.encoding.control_messages import WatchStarted
from dfs_core.encoding.folder_move_messages import AnnounceFolderMove, EndFolderMove, PrepareFolderCopy
from dfs_core.errors import DfsError, Refused
from dfs_core.limits import ENTRY_COMMANDS_MAX
from dfs_core.model.folder_move import check_folders, copies_at
from dfs_core.model.ids import check_key, is_hidden
from dfs_core.replication.files.writer import FileWriter, refusal_error
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.files.bucket_renames import BucketRenames
from dfs_core.server.files.bucket_settings import BucketSettings
from dfs_core.server.files.unfinished_moves import MOVES_MAX, move_id
from dfs_core.server.request_author import author_of
from dfs_core.server.space.copy_space import CopySpace
from dfs_core.server.space.quota_moves import QuotaMoves
from dfs_core.transport.exchange import Exchange


class FolderMovesApi:
    """Prepares and ends folder moves, and carries per-folder numbers of copies over to the new names.

    Each full node has one instance.
    """

    def __init__(
        self,
        context: FullContext,
        *,
        writer: FileWriter,
        space: CopySpace,
        running: Callable[[str], AbstractContextManager[None]],
        buckets: BucketSettings,
        renames: BucketRenames,
        quotas: QuotaMoves,
    ) -> None:
        """Within `running(move_id)`, the node reports that one of its clients is carrying out that move."""
        self._context, self._catalog, self._writer = context, context.catalog, writer
        self._space, self._running = space, running
        self._buckets, self._renames = buckets, renames
        self._quotas = quotas

    @answers(AnnounceFolderMove)
    async def _announce(self, exchange: Exchange, request: AnnounceFolderMove) -> None:
        with self._running(move_id(request.source, request.target)):
            await exchange.event(WatchStarted())
            await asyncio.Event().wait()

    @answers(PrepareFolderCopy)
    async def _prepare(self, exchange: Exchange, request: PrepareFolderCopy) -> None:
        source, target = request.source, request.target
        check_folders(source, target)
        await catch_up_or_fail(self._context.consensus)
        if request.move:
            await self._buckets.check_unlocked(source, new_name=target)
        may_manage = self._may_manage(exchange)
        quotas = await asyncio.to_thread(self._quotas.begin, source, target, move=request.move, may_manage=may_manage)
        before = await asyncio.to_thread(self._numbers)
        moved = _at_or_below(before, source) if request.move else []
        carried = await asyncio.to_thread(self._carried, before, moved, source, target)
        if len(before) > 1:
            await self._space.check_folder(self._raised(request, before, before | carried), f"{target}/")
        if request.check_only:
            return
        commands = [*self._set_copies(carried), *quotas]
        if request.move and request.record:
            by, wall_ms = (
                exchange.link.peer or self._context.node,
                await asyncio.to_thread(self._began_ms, source, target),
            )
            commands.append(BeginMove(self._writer.command_id(), source, target, by.digest, wall_ms))
        await self._propose(commands)
        if request.move:
            await self._renames.begin(source, target, author_of(exchange))

    @answers(EndFolderMove)
    async def _end(self, exchange: Exchange, request: EndFolderMove) -> None:
        source, target = request.source, request.target
        check_folders(source, target)
        await catch_up_or_fail(self._context.consensus)
        await self._renames.end(source, target, author_of(exchange), give_up=request.give_up)
        left = await asyncio.to_thread(self._catalog.names, f"{source}/", "", 1)
        if left and not request.give_up:
            raise Refused("unfinished", f"{left[0]!r} is still in the old folder")
        unused = {} if left else await asyncio.to_thread(self._unused, source, target)
        quotas = await asyncio.to_thread(self._quotas.end, source, target)
        await self._propose([*self._set_copies(unused), *quotas, EndMove(self._writer.command_id(), source, target)])

    @contextlib.asynccontextmanager
    async def moving_file(self, source: str, target: str) -> AsyncIterator[None]:
        """Give `target` the number of copies that is set for the file `source`, which the `with` block moves there.

        The number is then removed from `source`. A move to a hidden key is a deletion, and is ignored.
        """
        if is_hidden(target) or not await self._writer.chunks.target_copies.with_own_number([source]):
            yield
            return
        numbers = await asyncio.to_thread(self._numbers)
        carried = await asyncio.to_thread(self._carried, numbers, [source] if source in numbers else [], source, target)
        await self._propose(self._set_copies(carried))
        yield
        with contextlib.suppress(DfsError):  # the file has moved, and a number without files does no harm
            await self._propose(self._set_copies(await asyncio.to_thread(self._unused, source, target)))

    def _may_manage(self, exchange: Exchange) -> bool:
        if exchange.link.peer is None:  # the control socket
            return True
        member = self._context.members.member(exchange.link.peer)
        return member is not None and member.can == "manage"

    def _began_ms(self, source: str, target: str) -> int:
        """Return when the unfinished move of `source` to `target` was first attempted, or now. Does blocking I/O."""
        for move in self._catalog.folder_moves(MOVES_MAX):
            if (move.source, move.target) == (source, target):
                return move.started_ms
        return int(self._context.clock.wall() * 1000)

    def _numbers(self) -> dict[str, int]:
        """Map each path that has its own number of copies to that number, and "" to the cluster's default.

        Does blocking I/O.
        """
        return {"": self._catalog.layout().copies} | self._catalog.folder_copies()

    def _carried(self, numbers: Mapping[str, int], paths: Sequence[str], source: str, target: str) -> dict[str, int]:
        """Return the numbers of copies to set under `target` when `paths` move there from `source`. Does blocking I/O.

        A destination folder that already has files keeps its number of copies. If the destination is an existing file
        or has its own number, it gets the higher of its number and the source's.
        """
        carried = {}
        for path in paths:
            new = check_key(target + path.removeprefix(source))
            if not self._catalog.has_files_below(new):
                is_taken = new in numbers or self._catalog.current(new) is not None
                carried[new] = max(numbers[path], copies_at(numbers, new) if is_taken else 0)
        return {path: copies for path, copies in carried.items() if numbers.get(path) != copies}

    def _unused(self, source: str, target: str) -> dict[str, int]:
        """Return the paths at or below `source` whose own number of copies can be cleared, each mapped to 0.

        A path qualifies if it has no files left and the same number is now set under `target`. Any other path keeps its
        number, which applies again if files are moved back. So does a path whose deleted files would otherwise have
        fewer copies. Does blocking I/O.
        """
        numbers, unused = self._numbers(), {}
        for path in sorted(_at_or_below(numbers, source)):  # a folder precedes the paths that inherit from it
            has_moved = numbers.get(target + path.removeprefix(source)) == numbers[path]
            if not has_moved or self._catalog.current(path) is not None or self._catalog.has_files_below(path):
                continue
            inherited = copies_at(numbers, path.rpartition("/")[0])
            if numbers[path] <= inherited or not self._catalog.has_deleted(path):
                unused[path] = 0
                del numbers[path]
        return unused

    def _raised(
        self, request: PrepareFolderCopy, before: Mapping[str, int], after: Mapping[str, int]
    ) -> Iterator[tuple[bytes, int]]:
        """Yield (version id, new number of copies) for each version that gets more copies in the target folder.

        A file takes its old versions along if it is moved, but not if it is copied. Does blocking I/O.
        """
        source, target = request.source, request.target
        versions: Iterable[tuple[str, bytes]] = (
            (each.key, each.version_id) for each in self._catalog.versions_below(source)
        )
        if request.move:
            versions = self._catalog.chunked_versions_at(source)
        for key, version_id in versions:
            copies = copies_at(after, target + key.removeprefix(source))
            if copies > copies_at(before, key) and key != source and self._catalog.current(key) is not None:
                yield version_id, copies

    def _set_copies(self, numbers: Mapping[str, int]) -> list[AnyCommand]:
        return [SetCopies(self._writer.command_id(), path, copies) for path, copies in numbers.items()]

    async def _propose(self, commands: Sequence[AnyCommand]) -> None:
        for start in range(0, len(commands), ENTRY_COMMANDS_MAX):
            for outcome in await self._context.consensus.propose_all(commands[start : start + ENTRY_COMMANDS_MAX]):
                if outcome.reason:
                    raise refusal_error(outcome)


def _at_or_below(numbers: Mapping[str, int], folder: str) -> list[str]:
    return [path for path in numbers if f"{path}/".startswith(f"{folder}/")]
