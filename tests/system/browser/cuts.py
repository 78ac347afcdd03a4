"""The ways in which an action of the file page is cut: before it begins, or while the node is making the change."""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager

from dfs_core.client import AccessKey, Client
from dfs_core.encoding.admin_messages import MarkKeyRemoved
from dfs_core.encoding.control_messages import CopyKey, RemoveKeys, StoreFile, StoreFiles
from dfs_core.encoding.link_messages import CreateLink, EndLink, ResumeLink
from tests.support.drive import serving
from tests.support.weak_link import WeakLink, weak_link
from tests.world import World

from .file_page import FilePage

CHANGES = (CopyKey, MarkKeyRemoved, RemoveKeys, StoreFile, StoreFiles, CreateLink, EndLink, ResumeLink)
PAGE_CHANGE = re.compile(rb"MOVE|DELETE|PUT|MKCOL|POST \S*\?(undelete(?!\S*check)|restore|share|unshare|resume)")


class Scene:
    """A page, and a drive of its own behind a link that can break."""

    link: WeakLink

    def __init__(self, world: World, page: FilePage, key: AccessKey) -> None:
        self.world, self.page, self.key = world, page, key
        self.drive = AsyncExitStack()
        self.reached, self.go_on = asyncio.Event(), asyncio.Event()
        self.is_drive_dead = False

    async def start_drive(self) -> str:
        client = await self.drive.enter_async_context(Client.connect(self.world.control))
        return await self.drive.enter_async_context(serving(client, shutdown_s=0.01))

    def hold_change(self, number: int) -> None:
        """Let the node make the drive's changes one by one, and keep this one waiting until `go_on` is set."""
        turn, links = asyncio.Lock(), []

        async def around(exchange, handler) -> None:
            if not isinstance(exchange.request, CHANGES) or (links and exchange.link is not links[0]):
                await handler(exchange)
                return
            async with turn:
                links.append(exchange.link)
                if len(links) == number:
                    self.reached.set()
                    await self.go_on.wait()
                if not (self.is_drive_dead and len(links) > number):
                    await handler(exchange)

        self.world.around = around
        self.world.answers[CopyKey] = lambda _: None  # so that files do not share a request

    async def kill_drive(self) -> None:
        self.link.cut()
        self.is_drive_dead = True
        await self.drive.aclose()


@asynccontextmanager
async def scene_of(world: World, page: FilePage, key: AccessKey) -> AsyncIterator[Scene]:
    scene = Scene(world, page, key)
    try:
        async with weak_link(await scene.start_drive()) as scene.link:
            yield scene
    finally:
        scene.go_on.set()
        await scene.drive.aclose()


class Cut:
    """`is_during` tells whether the change has begun. `interfere` is what another person would do to the action."""

    is_lasting = False  # the page cannot learn anything until `mend`
    ends_well = True  # after `mend`, repeating the action completes it

    def __init__(self, scene: Scene, interfere: Callable[[], Awaitable[object]], *, is_during: bool) -> None:
        self.scene, self.interfere, self.is_during = scene, interfere, is_during

    async def make(self) -> None:
        raise NotImplementedError

    async def pass_time(self) -> None:
        """Do what is needed while the test waits for the page."""

    async def mend(self) -> None:
        pass


class Offline(Cut):
    is_lasting = True

    async def make(self) -> None:
        await self.scene.page.network(offline=True)
        await self.scene.page.expect("navigator.onLine", False)
        self.scene.link.cut()

    async def mend(self) -> None:
        self.scene.link.mend()
        await self.scene.page.network()
        await self.scene.page.expect("navigator.onLine")


class DriveKilled(Cut):
    is_lasting = True

    async def make(self) -> None:
        await self.scene.kill_drive()

    async def mend(self) -> None:
        self.scene.link.target = await self.scene.start_drive()
        self.scene.link.mend()
        await self.scene.page.value("dispatchEvent(new Event('online'))")  # spares the pause before the next attempt


class NoAnswer(Cut):
    """A proxy swallows the request, or the answers of those that the drive has got."""

    async def make(self) -> None:
        if self.is_during:
            self.scene.link.mute()
        else:
            self.scene.link.swallows = PAGE_CHANGE

    async def pass_time(self) -> None:
        if self.is_during or self.scene.link.swallowed.is_set():
            await self.scene.page.lose_patience()
            await asyncio.sleep(0.3)

    async def mend(self) -> None:
        self.scene.link.mend()


class SessionEnded(Cut):
    async def make(self) -> None:
        await self.scene.page.browser.call("Network.clearBrowserCookies")

    async def pass_time(self) -> None:
        page, key = self.scene.page, self.scene.key
        if await page.value("!document.getElementById('login').hidden"):
            await page.sign_in(key.name, key.secret_access_key)
            await page.expect("document.getElementById('login').hidden")


class QuotaFull(Cut):
    """Each action that needs room needs it in the folder `to` or `from`."""

    async def make(self) -> None:
        await self._set(1)

    async def mend(self) -> None:
        await self._set(None)

    async def _set(self, size: int | None) -> None:
        for folder in ("from", "to"):
            await self.scene.world.client.set_quota(self.scene.world.key(folder), size)


class OtherPerson(Cut):
    ends_well = False

    async def make(self) -> None:
        await self.interfere()


CUTS = {
    "offline": Offline,
    "drive killed": DriveKilled,
    "no answer": NoAnswer,
    "session ended": SessionEnded,
    "quota full": QuotaFull,
    "other person": OtherPerson,
}
