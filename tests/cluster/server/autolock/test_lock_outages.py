"""The cluster lock adds no outage: after each event of a home, a majority returns with nobody at the keyboard.

All nodes listen on 127.0.0.1, so a new address is a new port, and a list in memory stands in for multicast.
tests/process/server/autolock/test_lock_networks.py and test_locked_machines.py change real addresses, with real mDNS.
"""

import os
import time
from collections.abc import Callable
from functools import partial
from itertools import combinations
from unittest.mock import patch

import pytest
import pytest_asyncio

from dfs_core.client import Client
from dfs_core.errors import DfsError
from dfs_core.server import NodeConfig
from dfs_core.transport.discovery import Announcement, Discovery
from tests.support.cli import draw_base_port
from tests.support.lock_machines import LockMachines
from tests.support.locking_owner import lock
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, World

pytestmark = [
    pytest.mark.needs("sqlite3mc"),
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.xdist_group("lock_outages"),
    pytest.mark.timeout(600),  # the first test of a cluster also builds and locks it
]

CLUSTERS = {  # tests of fewer clusters take the first ones, because pytest shares a fixture by its parameter's index
    "five": ("full",) * 5,
    "two and a witness": ("full", "full", "witness"),
    "three": ("full", "full", "full"),
    "three and a vault": ("full", "full", "full", "vault"),
}
DAY_S = 86_400
CONTENT = b"content" * CHUNK


class Home(LockMachines):
    """A locked cluster. `roles` has its members, including the `dead` ones, which stay off."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.roles, self.dead, self.files = {"n1": "full"}, set[str](), 0

    @property
    def alive(self) -> list[str]:
        return [name for name in self.roles if name not in self.dead]

    @property
    def full_nodes(self) -> list[str]:
        return [name for name in self.alive if self.roles[name] == "full"]

    @property
    def voters(self) -> list[str]:
        return [name for name, role in self.roles.items() if role != "vault"]

    async def build(self, roles: tuple[str, ...]) -> None:
        self.world.resume("resync", "rebalance")
        for role in roles[1:]:
            await self.add_machine(role)
        await self.until_all_vote()
        await self.world.client.store("file 0", CONTENT)
        await lock(self.world)
        await advance(5)

    async def add_machine(self, role: str) -> None:
        await advance(5)
        self.world.node = self.node(self.full_nodes[0])  # the inviter
        node = await self.join(role, autolock=None)
        self.roles[self.world.folders[node.node_id]] = role

    async def kill(self, name: str) -> None:
        self.dead.add(name)
        await self.switch_off(name)

    async def remove(self, name: str, *options: str) -> None:
        del self.roles[name]
        self.dead.remove(name)
        (node,) = (node for node, folder in self.world.folders.items() if folder == name)
        code, said = await self.world.run("remove", str(node), "--yes", *options, folder=self.full_nodes[0])
        assert code == 0, said

    async def replace(self, name: str) -> None:
        await self.kill(name)
        await self.add_machine(self.roles[name])
        await advance(10)
        await self.remove(name)
        await self.until_all_vote()

    async def until_all_vote(self) -> None:
        voters = {self.node(name).node_id for name in self.voters}
        await advance_until(lambda: set(self.node(self.full_nodes[0]).voters) == voters, within_s=300, pause_s=1)
        await advance(5)

    async def repair(self) -> None:
        """Switch the dead machines on again. They have missed the event, and must be unlocked all the same."""
        dead, self.dead = self.dead, set()
        await self.boot(*dead)
        await self.serves(*dead)
        await advance(3)

    async def boot(self, *names: str) -> None:
        self.switch_on(*names)
        await self.returns(*names)

    def address(self, name: str) -> str:
        return NodeConfig.load(self.world.place / name).listen

    async def serves(self, *names: str) -> None:
        """Assert that each full node among `names` stores a file, and reads the previous one and the first one."""
        for name in (name for name in names if self.roles[name] == "full"):
            async with Client.connect(str(self.node(name).ready_line["control"])) as client:
                await advance_until(partial(self._try, client), lambda error: not error, within_s=120, pause_s=1)

    async def _try(self, client: Client) -> DfsError | None:
        try:
            await client.store(f"file {self.files + 1}", b"small")
            assert await client.retrieve("file 0") == CONTENT
            assert await client.retrieve(f"file {self.files or 1}") == b"small"
        except DfsError as error:
            return error
        self.files += 1
        return None


@pytest.fixture(scope="module")
def multicast():
    announced: dict[Discovery, Announcement | None] = {}
    receivers: dict[Discovery, Callable[[Announcement], None]] = {}

    def create(discovery: Discovery, on_announcement: Callable[[Announcement], None], **_) -> None:
        receivers[discovery] = on_announcement

    async def start(discovery: Discovery, own: Announcement | None = None) -> bool:
        announced[discovery] = own
        for other, theirs in announced.items():
            if own:
                receivers[other](own)
            if theirs:
                receivers[discovery](theirs)
        return True

    async def close(discovery: Discovery) -> None:
        announced.pop(discovery, None)

    with patch.multiple(Discovery, __init__=create, start=start, close=close), patch.dict(os.environ, DFS_MDNS="on"):
        yield


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def home(multicast, tmp_path_factory, request):
    """One cluster lives through all its events, because locking costs more than any of them."""
    async with World.running(tmp_path_factory.mktemp("home")) as world:
        made = Home(world)
        await made.build(CLUSTERS[request.param])
        yield made
        await made.switch_off(*made.waiting)


async def pass_a_month() -> None:
    """Skip the days in three steps, after each of which the running nodes renew their keys."""
    for _ in range(3):
        time.sleep(11 * DAY_S)  # noqa: ASYNC251 - in virtual time, this moves the clock at once
        await advance(10)


async def reboot(home: Home) -> None:
    for name in home.alive:
        await home.switch_off(name)
        await home.boot(name)


async def upgrade(home: Home) -> None:
    """Each node restarts in turn while its machine runs, and needs no keeper for that."""
    for name in home.alive:
        await home.world.stop(home.node(name))
        await home.world.start(name)
        await advance(3)


async def power_cut(home: Home) -> None:
    """The machines come back one by one, and the first has to wait for longer than its quick attempts last."""
    first, *others = home.alive
    await home.switch_off(*home.alive)
    home.switch_on(first)
    await advance(150)
    home.switch_on(*others)
    await home.returns(*home.alive)


async def month_with_one_off(home: Home) -> None:
    name = home.full_nodes[0]
    await home.switch_off(name)
    await pass_a_month()
    await home.boot(name)


async def month_with_all_off(home: Home) -> None:
    await home.switch_off(*home.alive)
    await pass_a_month()
    await home.boot(*home.alive)


async def new_router(home: Home) -> None:
    """It gives each machine the former address of another one."""
    addresses = [home.address(name) for name in home.roles]
    await home.switch_off(*home.alive)
    for name, address in zip(home.roles, addresses[1:] + addresses[:1], strict=True):
        home.listen_at(name, address)
    await home.boot(*home.alive)


async def moving_house(home: Home) -> None:
    await home.switch_off(*home.alive)
    await pass_a_month()
    for port, name in enumerate(home.roles, draw_base_port()):
        home.listen_at(name, f"127.0.0.1:{port}")
    await home.boot(*home.alive)


async def replacement(home: Home) -> None:
    """The test has replaced a machine, and the new one must now open the others."""
    await home.switch_off(*home.alive)
    await home.boot(*home.alive)


EVENTS = reboot, upgrade, power_cut, month_with_one_off, month_with_all_off, new_router, moving_house, replacement


@pytest.mark.sampled
@pytest.mark.pairwise
@pytest.mark.parametrize("dead", ["none dead", "oldest dead", "newest dead"])
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("home", CLUSTERS, indirect=True)
async def test_the_cluster_returns_by_itself(home, event, dead):
    if event is replacement:
        await home.replace(home.voters[1])
    assert all(home.slots(name).is_cluster_lock for name in home.full_nodes)
    if dead != "none dead":
        await home.kill(home.voters[0 if dead == "oldest dead" else -1])
        await home.serves(*home.alive)
    await event(home)
    await home.serves(*home.alive)
    await home.repair()


@pytest.mark.parametrize("home", ["five"], indirect=True)
async def test_any_three_of_five_open_each_other(home):
    await home.switch_off(*home.alive)
    for majority in combinations(home.voters, 3):
        await home.boot(*majority)
        await home.switch_off(*majority)
    await home.boot(*home.alive)
    await home.serves(*home.alive)


@pytest.mark.parametrize("home", ["five", "two and a witness"], indirect=True)
async def test_a_stolen_machine_stays_locked_once_its_keepers_know_of_its_removal(home):
    stolen = home.full_nodes[-1]
    keepers = [name for name in home.voters if name != stolen]
    late = keepers[3:]  # among five, one can be off during the removal
    await home.kill(stolen)
    await home.switch_off(*late)
    await advance(10)
    await home.remove(stolen, "--stolen")
    await home.boot(*late)
    await advance(5)
    refusals = {slot.name: "was removed" for slot in home.slots(stolen).keepers}
    assert len(refusals) == len(keepers)
    home.switch_on(stolen)
    await home.stays_locked(stolen, **refusals)
    await home.switch_off(*home.alive)
    await home.boot(*home.alive)
    await home.stays_locked(stolen, **refusals)
    await home.switch_off(stolen)
    await home.add_machine("full")
    await home.until_all_vote()
