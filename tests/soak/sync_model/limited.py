"""The model of `month.py` for laptops that are limited to folders. Each has the shared folder and a private one.

    python -m tests.soak.sync_model.limited 1-200

The laws of the model hold for the shared folder. Between the actions there, each user also works in the private folder,
which a second service syncs. All that a laptop receives is recorded, and must have no name, content or hash from the
private folder of another.
"""

import asyncio
import contextlib
import sys
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import msgspec

from dfs_core.client import Client
from dfs_core.client.connections.operator_connection import Operator
from dfs_core.server.creation.cluster_join import join
from dfs_core.sync.service.config import NodeTarget
from dfs_core.transport.delta_stream import DeltaDecoder
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.link import Link
from tests.soak.sync_model import laws
from tests.soak.sync_model.__main__ import main, month_results
from tests.soak.sync_model.computer import Computer
from tests.soak.sync_model.ledger import Ledger
from tests.soak.sync_model.loop import HOST
from tests.soak.sync_model.month import Month
from tests.soak.sync_model.trees import read_tree
from tests.soak.sync_model.user import User
from tests.world import World

_PRIVATE_HABITS = {"directories", "large files"}
_TOKENS_APART = 2000  # each ledger has its own range of tokens


async def _in_real_thread(work: Callable[[], object]) -> None:
    """Run `work`, which needs the node and an event loop of its own. Virtual time then passes by a fixed amount."""
    loop = asyncio.get_running_loop()
    end = loop.time() + 10
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(work)
        while not result.done():
            time.sleep(0.002)  # noqa: ASYNC251 - or the clock would jump to the timeouts of `work`
            await asyncio.sleep(0.001)
        result.result()
    await asyncio.sleep(end - loop.time())


class PrivateFolder:
    """The private folder of one laptop, with its user."""

    def __init__(self, computer: Computer, ledger: Ledger, random: Random) -> None:
        self.computer, self.ledger, self._random = computer, ledger, random
        self._user = User(computer, ledger, random, computer.home)
        self.marks = {computer.options["key"].encode()}  # each of its keys has this name

    def act(self) -> None:
        self._user.act(self._random.choice(self._user.actions(_PRIVATE_HABITS)))
        for item in read_tree(self.computer.folder).values():
            if item.tokens:
                self.marks |= {*item.tokens, item.hash.encode(), bytes.fromhex(item.hash)}


class LimitedMonth(Month):
    """One seed, whose computers are operators with a limit."""

    def __init__(self, world: World, place: Path, seed: int) -> None:
        self._place = place
        super().__init__(world, place, seed)
        self._private = {
            shared.name: self._private_folder(shared, Ledger(number * _TOKENS_APART), Random(f"{seed} {number}"))
            for number, shared in enumerate(self._computers, 1)
        }
        self._received: defaultdict[str, bytearray] = defaultdict(bytearray)  # by the name of the laptop
        self._last_link: Link | None = None

    def _directory(self, name: str) -> Path:
        return self._place / f"laptop {name}"

    def _computer_options(self, name: str) -> dict[str, Any]:
        return {"reach": NodeTarget(operator_dir=str(self._directory(name)))}

    def _private_folder(self, shared: Computer, ledger: Ledger, random: Random) -> PrivateFolder:
        options = {"key": f"secrets of {shared.name}", "links": "keep", **self._computer_options(shared.name)}
        computer = Computer(
            self._world, self._place / "private" / shared.name, random, umask=0o022, is_exfat=False, **options
        )
        return PrivateFolder(computer, ledger, random)

    async def live(self) -> None:
        names = {}
        for name, private in self._private.items():
            folders = [self._world.key("k"), self._world.key(private.computer.options["key"])]
            invited = await self._world.client.invite("operator", folders=folders)
            await _in_real_thread(partial(join, invited.line, self._directory(name), name=name))
            names[Operator.load(self._directory(name)).node_id.digest] = name
        try:
            with self._recording(names):
                for private in self._private.values():
                    private.act()
                    private.computer.start()
                await super().live()
                await self._check_private_folders()
        finally:
            for private in self._private.values():
                await private.computer.stop()
            for operator in names:
                await self._world.client.remove_member(operator.hex())
        self._check_recordings()

    async def _work(self, users: list[User], between: Callable[[], Awaitable[None]] | None = None) -> None:
        async def also_in_private() -> None:
            for private in self._private.values():
                private.act()
            if between is not None:
                await between()

        await super()._work(users, also_in_private)

    def _client_of(self, computer: Computer) -> contextlib.AbstractAsyncContextManager[Client]:
        return Client.connect_tls(self._directory(computer.name))

    def _last_used_link(self) -> Link:
        assert self._last_link is not None
        return self._last_link

    @contextlib.contextmanager
    def _recording(self, names: dict[bytes, str]) -> Iterator[None]:
        """Record the replies, events, errors and streams that the operators with these ids receive."""

        def with_message(method: Callable[..., None], exchange: Exchange, message: Any, *more: Any) -> None:
            if name := names.get(exchange.link.connection.own_hello.node):
                self._last_link = exchange.link
                received = (str(message), message.facts()) if isinstance(message, Exception) else message
                self._received[name] += msgspec.msgpack.encode(received)
            method(exchange, message, *more)

        async def with_data(method: Callable[..., Awaitable[Any]], reader: object, into: Any) -> Any:
            result = await method(reader, into)
            if isinstance(computer := HOST.get(), Computer):
                self._received[computer.name] += result if isinstance(result, bytes) else into[:result]
            return result

        def recorder(owner: type, name: str, wrapper: Callable[..., Any]) -> Any:
            wrapped = partial(wrapper, getattr(owner, name))
            return patch.object(owner, name, lambda *arguments: wrapped(*arguments))

        with contextlib.ExitStack() as stack:
            for name in ("on_reply", "on_interim", "on_aborted"):
                stack.enter_context(recorder(Exchange, name, with_message))
            for owner, name in ((Exchange, "read"), (Exchange, "read_into"), (DeltaDecoder, "read_into")):
                stack.enter_context(recorder(owner, name, with_data))
            yield

    async def _check_private_folders(self) -> None:
        for private in self._private.values():
            computer = private.computer
            for _ in range(100):
                await asyncio.sleep(5)
                if computer.state().state == "same":
                    break
                if computer.state().state == "waits":
                    computer.service.wish("remove")
            prefix = self._world.key(f"{computer.options['key']}/")
            entries = (await self._world.client.page_keys(prefix, folders=True, hashes=True)).entries
            stored = {entry.key.removeprefix(prefix): entry for entry in entries}
            snapshot = laws.Snapshot({computer: read_tree(computer.folder)}, stored)
            laws.check_contents(snapshot, private.ledger)
            laws.check_convergence(snapshot)

    def _check_recordings(self) -> None:
        for name, received in self._received.items():
            for owner, private in self._private.items():
                found = sorted(mark for mark in private.marks if mark in received)
                assert owner == name or not found, f"privacy: {name} has received {found} of {owner}"
                assert owner != name or found, f"recording: {name} has received nothing of its own folder"
        assert b"<0001>" in self._received["B"], "recording: it lacks the contents of the shared folder"


if __name__ == "__main__":
    sys.exit(main(partial(month_results, kind=LimitedMonth)))
