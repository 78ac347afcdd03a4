"""One wrong clock is reported, and ends nothing. `ENDED_BY_TIME` has everything that a node ends after some time."""

import asyncio
import os
import time
from contextlib import suppress
from datetime import UTC, datetime

import pytest

from dfs_core.client import QuotaExceeded, Refused
from dfs_core.encoding.control_messages import VersionLock
from dfs_core.encoding.gateway_messages import ReportGateway
from dfs_core.encoding.peer_messages import ReadClock
from dfs_core.encoding.synced_folder_messages import ReportFolder
from dfs_core.gateway.s3.key_mapping import UPLOADS
from dfs_core.model import incidents
from dfs_core.problems.kinds import KINDS
from dfs_core.problems.node_kinds import GATEWAY_CERTIFICATE
from dfs_core.replication import clock_trust
from dfs_core.server.alerts import delivery, service
from dfs_core.server.members.clock_comparison import REPEAT_S
from dfs_core.server.problems import gateway_watch
from dfs_core.transport.mesh import Mesh
from tests.cluster.problems.cluster_setup import join_voters, start_again, vault_with_restore_point
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.problems.table import listed_on, until_listed
from tests.support.virtual_time import advance, advance_until

DAY_S = 86_400
YEAR_S = 365 * DAY_S
OUT_S = 10

# Each row sets something up, and returns a coroutine function that tells whether it is still as it was.
# `by_date` is whether a year on all clocks ends it. The others go by the log's time or the running time.
ENDED_BY_TIME = {}


def row(*, by_date):
    return lambda prepare: ENDED_BY_TIME.setdefault(prepare, by_date)


def lists(world, kind, *, is_listed=True):
    async def is_as_before():
        return all([bool(await listed_on(node, kind)) == is_listed for node in full_nodes(world)])

    return is_as_before


def full_nodes(world):
    return [node for node in world.nodes.values() if node.has_catalog]


@row(by_date=True)
async def link(world):
    await world.client.store("shared", b"x")
    shared = await world.client.share_path("shared", 30 * DAY_S)

    async def has_record():
        await world.client.share_path("shared", 30 * DAY_S)  # a new link deletes the expired ones too
        await advance(3)
        return world.node.full.context.catalog.link(shared.link.id) is not None

    return has_record


@row(by_date=True)
async def refused_upload(world):
    await world.client.set_quota("phone", 100)
    with pytest.raises(QuotaExceeded):
        await world.client.store("phone/a", bytes(101))
    return lists(world, "uploads_refused")


@row(by_date=True)
async def mute(world):
    await world.client.mute_alerts("uploads_refused", 7 * DAY_S)

    async def has_record():
        return bool(world.node.full.alerts.records.mutes.all())

    return has_record


@row(by_date=True)
async def backup_in_time(world):
    await world.client.store("punctual", b"x")
    await world.client.expect_backup("punctual", DAY_S)

    async def is_in_time():
        return "punctual" not in [each.subject for each in await listed_on(world.node, "backup_overdue")]

    return is_in_time


@row(by_date=False)
async def overdue_backup(world):
    await world.client.expect_backup("missing", 1)
    await advance(2)

    async def is_overdue():
        return "missing" in [each.subject for each in await listed_on(world.node, "backup_overdue")]

    return is_overdue


@row(by_date=True)
async def synced_folder(world):
    await world.ask(ReportFolder("id", "/letters", "letters", result="synced"))
    return lists(world, "folder_silent", is_listed=False)


@row(by_date=True)
async def vault_that_lacks_a_recent_change(world):
    await world.client.store("later", b"x")

    return lists(world, "vaults_outdated", is_listed=False)


@row(by_date=True)
async def problem_of_a_vanished_gateway(world):
    report = ReportGateway("drive", "127.0.0.1:1", problems=[GATEWAY_CERTIFICATE("expired")])
    with suppress(TimeoutError):
        await asyncio.wait_for(world.ask(report), 1)
    return lists(world, GATEWAY_CERTIFICATE.name)


@row(by_date=True)
async def allowance_of_a_quota(world):
    await world.client.store("large/a", bytes(1000))
    await world.client.set_quota("large", 100)
    await world.client.remove("large/a")
    full = world.node.full
    before = full.quota_ceilings.of("large", full.applier.quotas["large"])

    async def has_same_ceiling():
        clock = world.node.context.clock
        await world.client.store("large/b", b"x")
        await world.client.remove("large/b")
        ahead_s, clock.ahead_s = clock.ahead_s, 0  # only what the node has kept counts
        ceiling = full.quota_ceilings.of("large", full.applier.quotas["large"])
        clock.ahead_s = ahead_s
        return ceiling == before

    return has_same_ceiling


@row(by_date=False)
async def history_and_unfinished_upload(world):
    keys = ["edited", "removed", f"{UPLOADS}/upload/1"]
    for key in (*keys, *["edited"] * 11):
        await world.client.store(key, os.urandom(8))
    await world.client.remove("removed")

    async def has_all_versions():
        return [len(world.node.full.context.catalog.history(key, 100)) for key in keys] == [12, 2, 1]

    return has_all_versions


@row(by_date=False)
async def object_lock(world):
    stored = await world.client.store("locked", b"x")
    await world.client.lock("locked", stored.version, "compliance", datetime.fromtimestamp(time.time() + DAY_S, UTC))

    async def is_locked():
        with suppress(Refused):
            await world.client.forget("locked", stored.version)
            return False
        return True

    return is_locked


@row(by_date=False)
async def invitation(world):
    text = await world.node.invite("operator", 3600.0)

    async def is_accepted():
        code, _ = await world.run("join", text, folder="operator")
        return code == 0

    return is_accepted


@row(by_date=False)
async def restore_point(world):
    (vault,) = (node for node in world.nodes.values() if not node.has_catalog)
    chunks = set(world.chunks[vault.node_id].chunks)
    await world.client.remove("file", purge=True)

    async def has_all():
        is_restorable = (await world.node.status()).vaults.restorable
        return is_restorable and chunks <= set(world.chunks[vault.node_id].chunks)

    return has_all


async def content():
    yield b"x"


async def named(node):
    """Return the ids of the nodes whose clock `node` lists as wrong."""
    return {short for each in await listed_on(node, "clock_wrong") for short in each.nodes}


async def changed(checks):
    return {prepare.__name__ for prepare, is_as_before in checks.items() if not await is_as_before()}


@pytest.fixture
def sent(monkeypatch):
    """The texts of all alerts, which come soon."""
    texts = []

    async def send(kind, address, text, **_):
        texts.append(text)
        return ""

    monkeypatch.setattr(delivery, "send", send)
    monkeypatch.setattr(incidents, "RESOLVE_AFTER_S", 4.0)
    monkeypatch.setattr(service, "SETTLE_S", 3.0)
    return texts


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("others", "years"),
    [(2, 1), (2, -1), (1, 1), (1, -1), (2, 0)],
    ids=["ahead", "behind", "two-ahead", "two-behind", "all"],
)
async def test_only_a_year_on_most_clocks_ends_anything(own_world, sent, monkeypatch, others, years):
    world = own_world
    monkeypatch.setattr(gateway_watch, "RESTART_S", 1.0)
    monkeypatch.setitem(KINDS, "vaults_outdated", KINDS["vaults_outdated"]._replace(shown_after_s=0.0))
    await join_voters(world, *["full"] * others)
    vault = await vault_with_restore_point(world)
    world.resume("expire", "collect")
    checks = {prepare: await prepare(world) for prepare in ENDED_BY_TIME}
    await advance(12)
    for node in (world.node, vault) if years else world.nodes.values():
        node.context.clock.ahead_s = (years or 1) * YEAR_S
    await advance(12)
    by_date = {prepare.__name__ for prepare, is_by_date in ENDED_BY_TIME.items() if is_by_date}
    assert await changed(checks) == (set() if years else by_date)


@pytest.mark.parametrize("years", [1, -1])
async def test_a_wrong_clock_does_not_end_the_grace_period_of_surplus_copies(own_world, years):
    *_, laptop = await join_voters(own_world, "full", "full")
    await own_world.client.change_setting("out_ms", 1000)
    await own_world.end(laptop)
    await advance_until(lambda: own_world.node.context.members.member(laptop.node_id).state == "out")
    await start_again(own_world, laptop)
    await advance_until(own_world.node.full.returns.left_s)
    own_world.node.context.clock.ahead_s = years * YEAR_S
    await advance(2)
    assert own_world.node.full.returns.current(dict).returned == {laptop.node_id}


@pytest.mark.parametrize("years", [1, -1])
async def test_an_absence_is_overdue_only_by_a_trusted_clock(own_world, sent, years):
    other, laptop = await join_voters(own_world, "full", "full")
    await own_world.client.change_setting("out_ms", 2000)
    await succeed(own_world, "layout", "set", laptop.node_id, "--away", "3d", "--yes")
    await own_world.end(laptop)
    await advance(25)
    own_world.node.context.clock.ahead_s = years * YEAR_S
    await advance(12)
    assert not await listed_on(other, "away_too_long")
    own_world.node.context.clock.ahead_s = other.context.clock.ahead_s = 4 * DAY_S
    await until_listed(lambda: listed_on(other, "away_too_long"))


@pytest.mark.parametrize(
    ("ahead_s", "synchronized", "wrong", "trusting"),
    [
        ([299, 0, 0], [], [], [0, 1, 2]),
        ([301, 0, 0], [], [0], [1, 2]),
        ([0, -YEAR_S, 0], [0, 1, 2], [1], [0, 2]),
        ([0, 240, 480], [], [0, 2], [0, 1, 2]),
        ([0, DAY_S], [], [0, 1], []),
        ([0, DAY_S], [1], [0], [1]),
        ([0, DAY_S], [0, 1], [0, 1], []),
        ([0, DAY_S, YEAR_S], [2], [0, 1], [2]),
        ([0, DAY_S, DAY_S], [0], [1, 2], []),
    ],
)
async def test_which_clocks_are_named_and_which_are_trusted(own_world, ahead_s, synchronized, wrong, trusting):
    nodes = [own_world.node, *await join_voters(own_world, *["full"] * (len(ahead_s) - 1))]
    for at, node in enumerate(nodes):
        node.context.clock.ahead_s = ahead_s[at]
        node.context.clock.is_synchronized = at in synchronized
    await advance(3)
    for node in nodes:
        assert await named(node) == {nodes[at].node_id.short for at in wrong}
    assert [at for at, node in enumerate(nodes) if node.context.clock_trust.is_trusted()] == trusting


async def test_a_clock_that_is_wrong_at_the_start_is_never_trusted_and_sets_no_lock(own_world):
    other, _ = await join_voters(own_world, "full", "full")
    stored = await own_world.client.store("a", b"x")
    await own_world.end(other)
    other.context.clock.ahead_s = YEAR_S
    other = await start_again(own_world, other)
    assert not other.context.clock_trust.is_trusted()
    await until_listed(lambda: named(own_world.node), lambda found: found == {other.node_id.short})
    await advance(2)
    assert not other.context.clock_trust.is_trusted()
    client, until = await own_world.client_of(other), datetime.fromtimestamp(time.time() + DAY_S, UTC)
    with pytest.raises(Refused, match="clock is wrong"):
        await client.lock("a", stored.version, "compliance", until)
    with pytest.raises(Refused, match="clock is wrong"):
        await client.store_stream(content(), "b", lock=VersionLock("compliance", int(until.timestamp() * 1000)))


@pytest.mark.parametrize("has_peer", [False, True])
async def test_a_node_that_is_alone_trusts_its_clock_some_time_after_a_jump(own_world, monkeypatch, has_peer):
    monkeypatch.setattr(clock_trust, "ALONE_S", 10.0)
    peers = await join_voters(own_world, *["full"] * has_peer)
    trust = own_world.node.context.clock_trust
    assert trust.is_trusted()
    own_world.node.context.clock.ahead_s = YEAR_S
    assert not trust.is_trusted()
    for peer in peers:
        await advance(15)
        await own_world.end(peer)
    await advance(8)
    assert not trust.is_trusted()
    await advance(3)
    assert trust.is_trusted()


async def test_the_others_alert_about_the_leaders_clock_and_go_on_by_their_dates(own_world, sent):
    other, _ = await join_voters(own_world, "full", "full")
    await own_world.client.change_setting("out_ms", OUT_S * 1000)
    await own_world.client.add_alert("webhook", "http://127.0.0.1:9/")
    own_world.node.context.clock.ahead_s = -YEAR_S
    await advance(OUT_S - 1)
    assert "clock" not in str(sent)
    await advance_until(lambda: "behind" in str(sent))
    await (await own_world.client_of(other)).expect_backup("missing", 1)
    await advance_until(lambda: "is overdue" in str(sent))
    own_world.node.context.clock.ahead_s = 0
    await advance_until(lambda: "resolved" in str(sent))
    assert sum("resolved" in text and "the clock is wrong" in text for text in sent) == 1


async def test_clocks_that_agree_are_compared_again_only_after_a_jump(own_world, monkeypatch):
    await join_voters(own_world, "full")
    requests, call = [], Mesh.call
    monkeypatch.setattr(Mesh, "call", lambda *all_, **named: requests.append(all_[2]) or call(*all_, **named))
    await advance(REPEAT_S + 5)
    assert not any(isinstance(each, ReadClock) for each in requests)
    own_world.node.context.clock.ahead_s = 60
    await advance(REPEAT_S + 5)
    assert sum(isinstance(each, ReadClock) for each in requests) == 2
