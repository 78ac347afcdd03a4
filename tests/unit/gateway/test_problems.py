"""The problems that gateways report to a real node. `tests/cluster/problems` shows that they reach the other nodes."""

import asyncio
import time
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from dfs_core.client import Refused
from dfs_core.client.api.gateway_reports import GatewayReporter
from dfs_core.encoding.gateway_messages import ReportGateway
from dfs_core.gateway.http.certificate_expiry import expiry_problems, validities_in
from dfs_core.gateway.http.certificates import GeneratedCertificates
from dfs_core.gateway.http.endpoint import Endpoint
from dfs_core.gateway.http.listener import running
from dfs_core.gateway.run import serve_drive, serve_s3
from dfs_core.gateway.s3 import lifecycle, notifications
from dfs_core.gateway.s3.buckets import Buckets
from dfs_core.server.problems import gateway_watch
from dfs_core.tls import certificate_authority
from dfs_core.util import task_record
from tests.support.cli import draw_base_port
from tests.support.dated_certificates import dated_chain
from tests.support.virtual_time import advance, advance_until

LONG = (-1000, 1000)


@pytest.mark.parametrize(
    ("days", "chain", "expected"),
    [
        ((-75, 15), [], ""),
        ((-77, 13), [], "warning: its certificate expires on"),
        ((-91, -1), [], "error: its certificate expired on"),
        ((1, 91), [], "error: its certificate is not valid before"),
        ((-4, 2), [], ""),  # short-lived, and due for renewal today
        ((-5, 1), [], "warning: its certificate expires on"),
        ((-1, 89), [("issuer", "issuer", (-1, 10))], "warning: a certificate of its chain"),  # nothing renews it
        ((-1, 89), [("issuer", "root", (-900, 5))], "warning: a certificate of its chain expires on"),
        ((-80, 10), [("issuer", "root", LONG), ("root", "root", (-900, -1))], "error: a certificate of its chain"),
        ((-1, 89), [("issuer", "root", LONG), ("issuer", "root", (-900, -1)), ("other", "root", (-9, -1))], ""),
    ],
)
def test_the_dates_of_a_certificate_and_its_chain_decide(tmp_path, days, chain, expected):
    found = expiry_problems(validities_in(dated_chain(tmp_path, days, *chain)), datetime.now(UTC))
    shown = "".join(f"{each.severity}: {each.summary}" for each in found)
    assert shown.startswith(expected) and bool(shown) == bool(expected)


@pytest.fixture(autouse=True)
def _short_delays(monkeypatch):
    monkeypatch.setattr(task_record, "FAILING_S", 20.0)
    monkeypatch.setattr(notifications, "RETRY_DELAYS_S", (1.0, 8.0, 8.0, 8.0))
    monkeypatch.setattr(gateway_watch, "RESTART_S", 40.0)


async def listed(world):
    problems = (await world.node.status()).problems
    return " | ".join(each.text for each in problems if each.subject.startswith(("s3", "drive")))


async def until_listed(world, text):
    return await advance_until(lambda: listed(world), lambda shown: text in shown, within_s=200)


async def until_well(world):
    await advance_until(lambda: listed(world), lambda shown: not shown, within_s=200)


@asynccontextmanager
async def s3(world, port=0, **options):
    ready = asyncio.Event()
    client = await world.client_of(world.node)
    async with running(serve_s3(client, Endpoint("127.0.0.1", port), lambda _: ready.set(), **options)):
        await ready.wait()
        await advance(1)
        yield client


@pytest.mark.slow
@pytest.mark.parametrize("status", [503, 404], ids=["events wait", "events are dropped"])
async def test_a_dead_receiver_is_listed_through_restarts_until_it_accepts_an_event(own_world, status):
    world, port, answer = own_world, draw_base_port(), [status]

    async def receive(_):
        return web.Response(status=answer[0])

    async with RawTestServer(receive) as receiver:
        url = str(receiver.make_url("/a-secret"))
        async with s3(world, port, events=url) as client:
            await client.store("box/a", b"")
            await advance(15)
            assert not await listed(world)
            shown = await until_listed(world, f"to their receiver keeps failing: HTTP status {status}")
            assert "a-secret" not in shown and str(receiver.port) not in shown
            await advance(25)
        await world.stop(world.node)
        world.node = await world.start("n1")
        assert await listed(world) == shown
        async with s3(world, port, events=url) as client:
            await advance(gateway_watch.RESTART_S + 10)
            assert await listed(world) == shown
            answer[0] = 200
            await client.store("box/b", b"")
            await until_well(world)


@pytest.mark.slow
async def test_problems_end_with_a_gateway_that_was_stopped_but_not_with_one_that_vanished(own_world, tmp_path):
    endpoint = Endpoint("127.0.0.1", draw_base_port(), dated_chain(tmp_path, (-90, -1)))
    for vanishes in (True, False):
        client = await own_world.client_of(own_world.node)
        async with running(serve_drive(client, endpoint, lambda _: None)):
            await advance(gateway_watch.FROZEN_AFTER_S + 10)
            assert "respond" not in await listed(own_world), "an idle gateway is not frozen"
            if vanishes:
                own_world.refuse(ReportGateway, Refused("other", "the last report is lost"))
        await client.close()
        own_world.calm()
        await advance(gateway_watch.RESTART_S - 10)
        assert "expired" in await listed(own_world)
        await advance(25)
        assert ("expired" in await listed(own_world)) == vanishes


@pytest.mark.slow
async def test_an_unusable_renewed_file_is_listed_until_it_is_replaced(own_world, tmp_path):
    file = dated_chain(tmp_path, (-1, 89))
    async with running(serve_drive(own_world.client, Endpoint("127.0.0.1", 0, file), lambda _: None)):
        await advance(1)
        file.write_text("half of a file")
        await until_listed(own_world, "renew the certificate of the drive at")
        dated_chain(tmp_path, (-1, 89))
        await until_well(own_world)


@pytest.mark.slow
async def test_a_generated_certificate_is_listed_if_its_renewal_fails_or_its_authority_ends(own_world, tmp_path):
    now, reporter = [time.time()], GatewayReporter("drive")
    endpoint = Endpoint("127.0.0.1", 1, names=("nas",))
    generated = GeneratedCertificates(tmp_path / "made", endpoint, wall=lambda: now[0], reporter=reporter)
    async with running(generated.keep_current(lambda: None), reporter.run(own_world.client, "nas:1")):
        await advance(1)
        with patch("tempfile.mkstemp", side_effect=PermissionError(13, "Permission denied")):
            now[0] += timedelta(days=390).total_seconds()
            assert "its certificate expires on" in await until_listed(own_world, "Permission denied")
        await until_well(own_world)
        used = certificate_authority.AUTHORITY_LIFETIME - certificate_authority.RENEWAL_MARGIN
        now[0] = time.time() + (used - timedelta(days=10)).total_seconds()
        await until_listed(own_world, "its certificate authority expires on")


@pytest.mark.slow
async def test_a_failing_lifecycle_rule_is_listed_until_any_gateway_finishes_a_pass(own_world, monkeypatch):
    world = own_world
    for name, value in (("START_DELAY_S", 5), ("POLL_INTERVAL_S", 20), ("RETRY_DELAYS_S", (5, 25))):
        monkeypatch.setattr(lifecycle, name, value)
    rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>"
    await world.client.store("box/a", b"")
    documents = {"lifecycle": f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>"}
    await Buckets(world.client).change("box", documents=documents)
    monkeypatch.setattr(lifecycle, "DAY_MS", 0)
    async with s3(world) as client:
        monkeypatch.setattr(client, "mark_removed", lambda *_, **__: refuse())
        await until_listed(world, "lifecycle rules of the S3 gateway at")
        await advance(45)
        assert "bucket box: not today" in await listed(world), "a pass that is not due is no success"
        with patch.object(lifecycle, "TAKEOVER_AFTER_MS", 0):
            other = lifecycle.Lifecycle(world.client, None, None)
            assert await other.take_turn()
            await other.end_turn()
        await until_well(world)


async def refuse():
    raise Refused("other", "not today")
