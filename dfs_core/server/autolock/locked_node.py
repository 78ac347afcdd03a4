"""A node that waits for its disk key, before `Node.start`.

It holds the lock of its data directory, but changes nothing there. Only its standby keeper opens a port. It answers
every local request except Unlock with NodeLocked. The key may come from a keeper, a person, the key file, or another
process.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import AsyncExitStack
from pathlib import Path

from dfs_core.autolock.disk_key import available_key, unlock
from dfs_core.autolock.passphrases import read_key_file
from dfs_core.autolock.slots import KeeperSlot, KeySlots
from dfs_core.encoding.autolock_messages import Unlock
from dfs_core.encoding.message_base import Done
from dfs_core.errors import DfsError, NodeLocked, NotAllowed, PeerError, PeerTimeout, PeerUnreachable
from dfs_core.model.ids import NodeId
from dfs_core.server.autolock.key_request import ask_keeper, reason_of
from dfs_core.server.autolock.standby_keeper import StandbyKeeper
from dfs_core.server.autolock.typed_key import key_from_text
from dfs_core.server.config import NodeConfig
from dfs_core.server.members.addresses import uses_mdns
from dfs_core.server.shared_socket import listen_for_members, own_record
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.control_socket import control_socket_path
from dfs_core.transport.discovery import find_node, interfaces_of
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.listener import ControlListener
from dfs_core.util.service_manager import notify_status
from dfs_core.util.shield import shield

_log = logging.getLogger(__name__)

RETRY_S, SLOW_RETRY_S = 1.0, 5.0
FAST_ROUNDS = 120  # after a power cut, the keepers need about as long to boot
SEARCH_EVERY_ROUNDS, LOCK_SEARCH_EVERY_ROUNDS = 10, 3
SEARCH_S = 3.0
KEY_FILE = "the key file"


async def wait_until_unlocked(
    config: NodeConfig, stop_requested: asyncio.Event, standby: StandbyKeeper | None = None
) -> None:
    """Return when the node's data directory is unlocked, or when `stop_requested` is set.

    Meanwhile the node hands out the keys that it keeps. A caller that goes on with that passes its running `standby`.
    """
    async with AsyncExitStack() as stack:
        directory = stack.enter_context(await asyncio.to_thread(DataDir.open, config.data_dir, even_if_locked=True))
        if standby is None:
            standby = StandbyKeeper(config)
            standby.start()
            stack.push_async_callback(standby.stop)
        if directory.slots is not None:
            await LockedNode(config, directory.slots).run(stop_requested)


class LockedNode:
    """Tries all sources of the disk key at the same time, until one of them has it."""

    def __init__(self, config: NodeConfig, slots: KeySlots) -> None:
        self._config, self._slots, self._data_dir = config, slots, config.data_dir.absolute()
        self._reasons: dict[str, str] = {}  # why each source has not given the key
        self._is_unlocked = asyncio.Event()
        self._wrong_key_file = ""

    async def run(self, stop_requested: asyncio.Event) -> None:
        _log.info("the node is locked, and waits for another node or for 'dfs-core unlock'")
        notify_status(str(self._error()))
        async with AsyncExitStack() as stack:
            await self._listen(stack)
            keepers = {slot.keeper for slot in self._slots.keepers}
            work = (*map(self._ask_keeper, keepers), self._watch_machine(), self._is_unlocked.wait())
            tasks = [asyncio.create_task(each) for each in (*work, stop_requested.wait())]
            try:
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)
            for task in done:
                task.result()
        notify_status("opening the data directory")

    async def _listen(self, stack: AsyncExitStack) -> None:
        system = await asyncio.to_thread(own_record, self._data_dir)
        if system is not None and (shared := await listen_for_members(system, self._handle, None)):
            stack.push_async_callback(shared.close)
        control = ControlListener(self._handle, admits=lambda uid: uid == 0 and system is not None)
        await control.listen(await asyncio.to_thread(control_socket_path, self._data_dir))
        stack.push_async_callback(control.close)

    async def _handle(self, exchange: Exchange) -> None:
        if not isinstance(exchange.request, Unlock):
            raise self._error()
        disk_key = await asyncio.to_thread(key_from_text, self._slots, exchange.request.text, exchange.request.key_file)
        try:
            await exchange.respond(Done())
        finally:
            await shield(self._unlock(disk_key, "'dfs-core unlock'"))

    def _error(self) -> NodeLocked:
        return NodeLocked(str(self._data_dir), self._reasons)

    async def _unlock(self, disk_key: bytes, source: str) -> None:
        await asyncio.to_thread(unlock, self._data_dir, disk_key)
        if not self._is_unlocked.is_set():
            _log.info("unlocked by %s", source)
            self._is_unlocked.set()

    def _report(self, source: str, reason: str) -> None:
        if self._reasons.get(source) != reason:
            self._reasons[source] = reason
            _log.info("still locked; %s %s", source, reason)
            notify_status(str(self._error()))

    async def _ask_keeper(self, keeper: bytes) -> None:
        slots = [slot for slot in reversed(self._slots.keepers) if slot.keeper == keeper]  # two, after a kill
        name, addresses = slots[0].name or NodeId(keeper).short, slots[0].addresses
        rounds = 0
        while True:
            rounds += 1
            errors: list[DfsError] = []
            for slot in slots:
                try:
                    await self._unlock(await ask_keeper(slot, addresses), name)
                    return
                except DfsError as error:
                    errors.append(error)
            # The keeper knows only one of two tickets, and its refusal of the other one says nothing.
            failure = min(errors, key=lambda error: isinstance(error, NotAllowed) and error.is_removed)
            self._report(name, _why_no_key(failure, self._slots.is_cluster_lock))
            if self._should_search(failure, rounds):
                addresses = tuple(dict.fromkeys((*await self._search(slots[0]), *slots[0].addresses)))
            await asyncio.sleep(RETRY_S if rounds < FAST_ROUNDS else SLOW_RETRY_S)

    def _should_search(self, failure: DfsError, rounds: int) -> bool:
        if self._slots.is_cluster_lock:  # also after a refusal: of the saved addresses, only a VPN's may be left
            return rounds % LOCK_SEARCH_EVERY_ROUNDS == 2
        return isinstance(failure, PeerError) and rounds % SEARCH_EVERY_ROUNDS == 2

    async def _search(self, slot: KeeperSlot) -> tuple[str, ...]:
        """Return the addresses at which a keeper that has moved answers, from mDNS or the setting `bootstrap`."""
        found: tuple[str, ...] = ()
        if uses_mdns(self._config):
            interfaces = interfaces_of(self._config.listen)
            found = await find_node(NodeId(slot.keeper), interfaces=interfaces, timeout_s=SEARCH_S)
        known = {address for each in self._slots.keepers for address in each.addresses}
        return (*found, *(address for address in self._config.bootstrap if address not in known))

    async def _watch_machine(self) -> None:
        """Wait for the key file, whose disk may be mounted late, or until another process has unlocked the node."""
        while not await asyncio.to_thread(available_key, self._data_dir, self._slots):
            if self._config.key_file:
                await self._try_key_file(Path(self._config.key_file))
            await asyncio.sleep(RETRY_S)

    async def _try_key_file(self, path: Path) -> None:
        try:
            content = await asyncio.to_thread(read_key_file, path)
        except DfsError as error:
            self._report(KEY_FILE, f"is unusable ({error})")
            return
        if content != self._wrong_key_file:  # each attempt takes 64 MiB and a fraction of a second
            if disk_key := await asyncio.to_thread(self._slots.open_with_passphrase, content):
                await self._unlock(disk_key, KEY_FILE)
                return
            self._wrong_key_file = content
        self._report(KEY_FILE, f"{path} has the wrong key")


def _why_no_key(error: DfsError, is_cluster_lock: bool) -> str:
    """Return what follows the name of a keeper that gave no key."""
    if isinstance(error, PeerUnreachable | PeerTimeout):
        # With autolock, a locked node opens no port, so it looks like one that is off.
        state = "would unlock it, but is off" if is_cluster_lock else "is off or locked too"
        return f"{state}, or {reason_of(error)}"
    return reason_of(error) if isinstance(error, NotAllowed | PeerError) else f"has failed ({error})"
