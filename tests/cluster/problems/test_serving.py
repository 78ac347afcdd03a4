"""Cause each problem that a node reports about itself, and use its gateways as a device at the shared address does.

The machine must be preferred for that address if and only if the page, WebDAV and S3 all work.
"""

import asyncio
import ssl
import time
from contextlib import AsyncExitStack, aclosing
from random import Random

import aiohttp
import pytest

from dfs_core.client.api.shared_certificates import shared_certificates
from dfs_core.gateway.http.endpoint import Endpoint
from dfs_core.gateway.http.listener import running
from dfs_core.gateway.run import serve_drive, serve_s3
from dfs_core.gateway.s3.signing import SignedRequest, signed_headers
from dfs_core.model.address_holding import PREFERRED, SERVES
from dfs_core.problems.kinds import NODE_KINDS
from tests.cluster.problems.serving_table import ADDRESS, ALL, CASES, NEVER_ON_A_FULL_NODE, NOTHING, WITH_KEEPALIVED
from tests.cluster.problems.table import listed_on, until_listed
from tests.process.server.test_address_faults import USUAL_CASES
from tests.support.dated_certificates import dated_chain
from tests.support.drive import Visitor
from tests.support.shared_address import says_yes
from tests.support.virtual_time import advance
from tests.world import CHUNK

PHOTO = Random("photo").randbytes(CHUNK)


class Device:
    """Has an access key, the cluster's authority and the right time."""

    def __init__(self, key, authority):
        self._key = key
        self.trust = ssl.create_default_context(cadata=authority)
        self.trust.verify_flags = ssl.VERIFY_X509_PARTIAL_CHAIN  # so that it can also trust the owner's certificate

    async def working(self, drive, s3, ahead_s):
        """Return the services with which it can store and read. The machine's clock is `ahead_s` ahead of its own."""
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=self.trust)) as http:
            uses = {
                "page": self._use_page(Visitor(http, drive, self._key)),
                "WebDAV": self._use_webdav(Visitor(http, drive, self._key)),
                "S3": self._use_s3(Visitor(http, s3), time.time() - ahead_s),
            }
            results = await asyncio.gather(*uses.values(), return_exceptions=True)
        for error in filter(None, results):
            if not isinstance(error, AssertionError | aiohttp.ClientError):
                raise error
        return {name for name, error in zip(uses, results, strict=True) if error is None}

    async def _use_page(self, visitor):
        login = await visitor("POST", "", query="login")
        assert login.status == 200, login.body
        visitor.login = {"cookie": login.headers["set-cookie"].partition(";")[0], "x-dfs-page": "1"}
        assert await visitor.status("GET", "", accept="text/html") == 200
        await self._store_and_read(visitor, "family/upload")

    async def _use_webdav(self, visitor):
        assert "/family/photo" in (await visitor("PROPFIND", "family/", depth="1")).paths
        await self._store_and_read(visitor, "family/document")

    async def _store_and_read(self, visitor, path):
        content = Random(path).randbytes(CHUNK)
        stored = await visitor("PUT", path, content)
        assert stored.status == 201, stored.body
        assert (await visitor("GET", path)).body == content

    async def _use_s3(self, visitor, now_s):
        for method, path, body in (("PUT", "family/object", b""), ("GET", "family/photo", PHOTO)):
            request = SignedRequest(method, f"/{path}", [], {"host": visitor.url.partition("//")[2]})
            secrets = self._key.access_key_id, self._key.secret_access_key
            answer = await visitor(method, path, **signed_headers(request, *secrets, now_s=now_s, region="us-east-1"))
            assert (answer.status, answer.body) == (200, body)


async def share_address(world):
    await world.client.store("family/photo", PHOTO)
    key = await world.client.create_access("phone", bucket="family")
    await world.client.set_shared_address(ADDRESS)
    (issued,) = (await shared_certificates(world.client)).certificates
    return Device(key, issued.root)


async def start_gateways(stack, world, node, certificate):
    """Return the URLs of a new drive and a new S3 gateway, or nothing if they cannot start."""
    drive, s3 = [], []
    endpoint = Endpoint(ADDRESS, 0, certificate, names=() if certificate else ("nas.example.org",))
    for serve, listeners in ((serve_drive, drive), (serve_s3, s3)):
        await stack.enter_async_context(running(serve(await world.client_of(node), endpoint, listeners.append)))
    for _ in range(60):
        await advance(1)
        if drive and s3:
            return drive[0].bound_url, s3[0].bound_url
    return ()


async def is_preferred(node):
    return all([await says_yes(str(node.cluster), question, ADDRESS) for question in (SERVES, PREFERRED)])


def test_every_kind_that_a_node_reports_about_itself_has_a_row():
    assert NODE_KINDS.keys() <= {*(case.kind for case in CASES), *WITH_KEEPALIVED, *NEVER_ON_A_FULL_NODE}
    assert set(WITH_KEEPALIVED.values()) <= {fault for faults in USUAL_CASES for fault in faults}


def name_of(case):
    return "-".join(map(str, (case.kind, case.cause.__name__, *case.certificate)))


@pytest.mark.sampled
@pytest.mark.needs("linux")
@pytest.mark.slow
@pytest.mark.parametrize("case", CASES, ids=name_of)
async def test_a_machine_is_preferred_only_while_it_serves(own_world, monkeypatch, case):
    device, certificate = await share_address(own_world), None
    if case.certificate:
        host, last_day = case.certificate
        certificate = dated_chain(own_world.place, (-90, last_day), hosts=[host])
        device.trust.load_verify_locations(certificate)
    async with aclosing(case.cause(own_world, monkeypatch)) as steps, AsyncExitStack() as stack:
        caused = await anext(steps)
        node = caused.about or caused.seen_on
        urls = await start_gateways(stack, own_world, node, certificate)
        await until_listed(lambda: listed_on(node, case.kind))
        preferred = await is_preferred(node)
        await advance(3)  # until the node has reported its state
        stands_by = any(peer.liveness == "self" and peer.address_state for peer in (await node.status()).peers)
        works = await device.working(*urls, node.context.clock.ahead_s) if urls else NOTHING
        assert works == case.serves
        assert preferred == (works == ALL)
        has_catalog = case.kind != "catalog_missing"  # without one, the gateways may or may not get to listen
        is_cut_off = not (urls and has_catalog and node.full.context.has_majority())  # then the others do not name it
        assert stands_by == preferred or is_cut_off, "`status` must name exactly the machines that can take over"
