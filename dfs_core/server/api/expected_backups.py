"""Notice that a backup has stopped: a key that should get new versions regularly has not got one in time.

The time counts from when the key's current version was stored. For a missing key it counts from where it stood when the
key was first expected, so removing or purging the key never postpones the problem. It is wall time, because log time
stands still while the cluster is off. A version that is dated in the future has no known age, and counts as overdue.
"""

from __future__ import annotations

import asyncio

from dfs_core.encoding.choice_messages import (
    Choice,
    ExpectBackup,
    ExpectedBackup,
    ExpectedBackupsListed,
    ListExpectedBackups,
    RemoveExpectedBackup,
)
from dfs_core.errors import InvalidInput, NotFound
from dfs_core.model.expected_backups import check_expectation, folder_error
from dfs_core.model.quantities import exact_duration
from dfs_core.problems.advice import CHECK_BACKUP, SET_CLOCK
from dfs_core.problems.cluster_kinds import BACKUP_OVERDUE
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.records.record_store import RecordStore
from dfs_core.transport.exchange import Exchange
from dfs_core.util.format import command_line, escaped, format_wall, suggest
from dfs_core.util.last_known import LastKnown

EXPECTED_MAX = 100  # each key is looked up again after every change of the catalog
AHEAD_MS_MAX = 3_600_000  # a clock that is less wrong hardly postpones the problem
_TOPIC = "expected"  # saved, and sent to other nodes


class ExpectedBackups:
    """The check for overdue backups, and the handlers of `dfs-core expect`."""

    def __init__(self, context: FullContext, choices: RecordStore) -> None:
        self._context = context
        self._choices = choices
        self._read_index = -1
        self._stored_ms: dict[str, int] = {}  # by key, as of `_read_index`; 0 for a missing key
        self._reader = LastKnown(self._read, None)

    async def refresh(self) -> None:
        keys = self._choices.of_topic(_TOPIC).keys()
        if keys and (keys != self._stored_ms.keys() or self._read_index != self._context.consensus.applied_index):
            await self._reader.get()

    async def close(self) -> None:
        await self._reader.close()

    def problems(self) -> list[Problem]:
        return [_overdue(backup, self._now_ms()) for backup in self._backups() if backup.overdue]

    async def _read(self) -> None:
        index = self._context.consensus.applied_index
        keys = list(self._choices.of_topic(_TOPIC))
        versions = await asyncio.to_thread(self._context.catalog.currents, keys)
        self._stored_ms = {key: each.stored_ms if each else 0 for key, each in zip(keys, versions, strict=True)}
        self._read_index = index

    def _backups(self) -> list[ExpectedBackup]:
        expected = sorted(self._choices.of_topic(_TOPIC).items())
        return [self._backup(choice, self._stored_ms[key]) for key, choice in expected if key in self._stored_ms]

    def _backup(self, choice: Choice, stored_ms: int) -> ExpectedBackup:
        due_ms = (stored_ms or choice.since_ms) + choice.every_ms
        is_in_time = stored_ms - AHEAD_MS_MAX <= self._now_ms() <= due_ms
        return ExpectedBackup(choice.name, choice.every_ms, stored_ms, due_ms, overdue=not is_in_time)

    def _now_ms(self) -> int:
        return int(self._context.clock.wall() * 1000)

    @answers(ListExpectedBackups)
    async def _list(self, exchange: Exchange, _: ListExpectedBackups) -> None:
        await self._context.consensus.catch_up()
        await self._read()
        await exchange.respond(ExpectedBackupsListed(self._backups()))

    @answers(ExpectBackup)
    async def _expect(self, exchange: Exchange, request: ExpectBackup) -> None:
        key = request.key
        check_expectation(key, request.every_ms / 1000)
        await self._context.consensus.catch_up()
        stored_ms = await asyncio.to_thread(self._file_stored_ms, key)
        await self._choices.synchronize()
        expected = self._choices.of_topic(_TOPIC)
        if key in expected:  # a script that repeats the command must not postpone the problem
            since_ms = expected[key].since_ms
        elif len(expected) < EXPECTED_MAX:
            since_ms = stored_ms or self._now_ms()
        else:
            raise InvalidInput(f"the limit of {EXPECTED_MAX} expected backups is reached: remove one first")
        (choice,) = await self._choices.put(_TOPIC, [key], every_ms=request.every_ms, since_ms=since_ms)
        await exchange.respond(self._backup(choice, stored_ms))

    def _file_stored_ms(self, key: str) -> int:
        """Return when `key` was stored, or 0 if it is missing. Raises InvalidInput for a folder. Does blocking I/O."""
        catalog = self._context.catalog
        if version := catalog.current(key):
            return version.stored_ms
        if catalog.names(f"{key}/", "", 1):
            raise folder_error(key)
        return 0

    @answers(RemoveExpectedBackup)
    async def _remove(self, exchange: Exchange, request: RemoveExpectedBackup) -> None:
        await self._choices.synchronize()
        if request.key not in self._choices.of_topic(_TOPIC):
            raise NotFound(f"{request.key!r} is not an expected backup: 'dfs-core expect' lists them")
        await self._choices.withdraw(_TOPIC, [request.key])


def _overdue(backup: ExpectedBackup, now_ms: int) -> Problem:
    summary = f"the backup {escaped(backup.key)} is overdue"
    state = f"was last stored on {format_wall(backup.stored_ms)}" if backup.stored_ms else "that key does not exist"
    is_ahead = backup.stored_ms > now_ms
    if is_ahead:
        state = f"is dated {format_wall(backup.stored_ms)}, so the clock of a node is or was wrong"
    removal = escaped(command_line(["expect", "--remove"], backup.key))
    return BACKUP_OVERDUE(
        summary,
        SET_CLOCK() if is_ahead else "",
        CHECK_BACKUP(removal=suggest(removal, "stops the watch")),
        details=f"{summary}: it is expected every {exact_duration(backup.every_ms // 1000)}, but {state}",
        subject=backup.key,
    )
