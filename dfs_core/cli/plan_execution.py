"""Execute the plan of a move, copy, removal or restore for a command."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, TypeVar

from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.terminal import say
from dfs_core.client.tree import Problem

if TYPE_CHECKING:
    from dfs_core.client import Client, DfsError
    from dfs_core.client.operations.execution import Caller

Result = TypeVar("Result")


def caller_of(client: Client) -> Caller:
    """Return a `Caller` that says on a terminal why a request takes long."""

    async def call(use: Callable[[Client], Awaitable[Result]], /) -> Result:
        async def work() -> Result:
            return await use(client)

        return await with_wait_notice(client, work())

    return call


def say_failure(key: str, error: DfsError) -> None:
    say(Problem(key, error).text)
