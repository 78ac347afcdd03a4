"""UPnP port mapping, tested against a web server that simulates a home router."""

import asyncio
import os
import re
from collections.abc import AsyncIterator
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from async_upnp_client.const import HttpRequest
from async_upnp_client.exceptions import UpnpConnectionError

from dfs_core.crypto.invitation import Invitation
from dfs_core.encoding.admin_messages import MemberExamined
from dfs_core.errors import ConfigError
from dfs_core.server import node
from dfs_core.server.members.port_mapping import (
    LEASE_S,
    PORTS_TRIED,
    PortMapping,
    UpnpRouter,
    check_mapping,
    check_router,
)
from dfs_core.server.members.upnp_http_client import RouterRequester
from dfs_core.util.task_record import TaskRecord
from tests.support.clock import ManualClock
from tests.support.virtual_time import advance_until
from tests.world import World

HERE, OTHER, PORT = "127.0.0.1", "192.168.1.9", 7420
SERVICE = "urn:schemas-upnp-org:service:WANIPConnection:1"
DEVICE = f"""<?xml version="1.0"?>
<root xmlns="urn:schemas-upnp-org:device-1-0"><specVersion><major>1</major><minor>0</minor></specVersion><device>
<deviceType>urn:schemas-upnp-org:device:InternetGatewayDevice:1</deviceType><friendlyName>r</friendlyName>
<manufacturer>m</manufacturer><modelName>n</modelName><UDN>uuid:1</UDN><serviceList><service>
<serviceType>{SERVICE}</serviceType><serviceId>urn:upnp-org:serviceId:WANIPConn1</serviceId>
<SCPDURL>/actions</SCPDURL><controlURL>/call</controlURL><eventSubURL>/events</eventSubURL>
</service></serviceList></device></root>"""
PORT_NAMED = {"NewRemoteHost": "string", "NewExternalPort": "ui2", "NewProtocol": "string"}
MAPPING = {
    "NewInternalPort": "ui2",
    "NewInternalClient": "string",
    "NewEnabled": "boolean",
    "NewPortMappingDescription": "string",
    "NewLeaseDuration": "ui4",
}
ACTIONS = {  # name: what it takes and returns
    "GetExternalIPAddress": ({}, {"NewExternalIPAddress": "string"}),
    "GetSpecificPortMappingEntry": (PORT_NAMED, MAPPING),
    "AddPortMapping": (PORT_NAMED | MAPPING, {}),
    "DeletePortMapping": (PORT_NAMED, {}),
}


def described() -> str:
    """The actions as a router lists them."""
    actions = "".join(
        f"<action><name>{name}</name><argumentList>"
        + "".join(
            f"<argument><name>{each}</name><direction>{way}</direction>"
            f"<relatedStateVariable>{each}</relatedStateVariable></argument>"
            for way, names in (("in", taken), ("out", given))
            for each in names
        )
        + "</argumentList></action>"
        for name, (taken, given) in ACTIONS.items()
    )
    kinds = PORT_NAMED | MAPPING | {"NewExternalIPAddress": "string"}
    variables = "".join(
        f'<stateVariable sendEvents="no"><name>{name}</name><dataType>{kind}</dataType></stateVariable>'
        for name, kind in kinds.items()
    )
    return (
        '<?xml version="1.0"?><scpd xmlns="urn:schemas-upnp-org:service-1-0"><specVersion><major>1</major>'
        f"<minor>0</minor></specVersion><actionList>{actions}</actionList>"
        f"<serviceStateTable>{variables}</serviceStateTable></scpd>"
    )


class HomeRouter:
    """What it forwards: outer port → machine, port, for how long."""

    def __init__(self) -> None:
        self.outside, self.forwarded, self.permanent_only = "1.2.3.4", dict[int, tuple[str, int, int]](), False
        self.odd = ""  # an answer that no client expects
        self.used, self.conflict = frozenset[int](), 718  # ports that it uses itself, and how it says so
        self.url = ""
        self.asked = self.read = 0  # how many requests it got, and how often its description was read

    async def answer(self, request: web.BaseRequest) -> web.Response:
        if request.method == "GET":
            self.read += request.path == "/"
            return web.Response(text=described() if request.path == "/actions" else DEVICE, content_type="text/xml")
        self.asked += 1
        text = await request.text()
        name = request.headers["SOAPAction"].strip('"').partition("#")[2]
        given = dict(re.findall(r"<(New\w+)>(.*?)</", text))
        outer, answer = int(given.get("NewExternalPort", 0)), ""
        if name == "GetExternalIPAddress":
            answer = self.odd or f"<NewExternalIPAddress>{self.outside}</NewExternalIPAddress>"
        elif name == "AddPortMapping":
            lease_s = int(given["NewLeaseDuration"])
            if lease_s and self.permanent_only:
                return self.refuses(725)
            if outer in self.used:
                return self.refuses(self.conflict)
            self.forwarded[outer] = given["NewInternalClient"], int(given["NewInternalPort"]), lease_s
        elif outer not in self.forwarded:
            return self.refuses(714)
        elif name == "DeletePortMapping":
            del self.forwarded[outer]
        else:
            values = (self.forwarded[outer][1], self.forwarded[outer][0], 1, "dfs", 0)
            answer = "".join(f"<{each}>{value}</{each}>" for each, value in zip(MAPPING, values, strict=True))
        return self.says(f'<u:{name}Response xmlns:u="{SERVICE}">{answer}</u:{name}Response>')

    def refuses(self, code: int) -> web.Response:
        return self.says(
            "<s:Fault><faultcode>s:Client</faultcode><faultstring>UPnPError</faultstring><detail>"
            f'<UPnPError xmlns="urn:schemas-upnp-org:control-1-0"><errorCode>{code}</errorCode>'
            "<errorDescription>no</errorDescription></UPnPError></detail></s:Fault>",
            500,
        )

    @staticmethod
    def says(body: str, status: int = 200) -> web.Response:
        envelope = "http://schemas.xmlsoap.org/soap/envelope/"
        text = f'<?xml version="1.0"?><s:Envelope xmlns:s="{envelope}"><s:Body>{body}</s:Body></s:Envelope>'
        return web.Response(text=text, status=status, content_type="text/xml")


@pytest.fixture
async def router() -> AsyncIterator[HomeRouter]:
    made = HomeRouter()
    async with RawTestServer(made.answer) as server:
        made.url = str(server.make_url("/"))
        yield made


@pytest.fixture
def mapping(router: HomeRouter, clock: ManualClock) -> PortMapping:
    """What keeps the port of a node behind the router forwarded."""
    return PortMapping(PORT, lambda: UpnpRouter.at(router.url), clock)


async def test_the_port_is_forwarded_while_the_node_runs(router, clock, mapping):
    running = asyncio.create_task(mapping.run())
    await clock.sleeping()
    assert mapping.addresses == ("1.2.3.4:7420",)
    assert router.forwarded == {PORT: (HERE, PORT, LEASE_S)}
    router.forwarded.clear()  # a restart of the router
    clock.advance(LEASE_S / 2)
    await clock.sleeping()
    assert router.forwarded == {PORT: (HERE, PORT, LEASE_S)}
    router.outside = "1.2.3.5"
    clock.advance(60)
    await clock.sleeping()
    assert mapping.addresses == ("1.2.3.5:7420",), "others hear of it while they have a link"
    assert router.read == 1, "it is not searched again while it answers"
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert router.forwarded == {}


@pytest.mark.parametrize("answer", ["<NewExternalIPAddress/>", "<Other>1</Other>", "<"])
async def test_a_malformed_router_response_does_not_stop_the_node(router, mapping, answer):
    assert await mapping.renew()
    router.odd = answer
    assert not await mapping.renew() and mapping.addresses == ()
    router.odd = ""
    assert await mapping.renew()


@pytest.mark.parametrize("host", ["::", "127.0.0.1", "::1"])
def test_a_node_that_no_router_can_reach_reports_it(host):
    with pytest.raises(ConfigError, match=f"not on {host}"):
        check_mapping(host)


async def test_ports_of_other_machines_stay_theirs(router, mapping):
    theirs = {PORT + number: (OTHER, PORT, LEASE_S) for number in range(PORTS_TRIED)}
    router.forwarded |= theirs
    assert not await mapping.renew() and mapping.addresses == ()
    router.forwarded[PORT + 2] = (HERE, PORT + 1, 0)  # of another node on this machine
    theirs |= {PORT + 2: (HERE, PORT + 1, 0)}
    del router.forwarded[PORT + 3]
    assert await mapping.renew() and mapping.addresses == (f"1.2.3.4:{PORT + 3}",)
    assert router.forwarded == theirs | {PORT + 3: (HERE, PORT, LEASE_S)}


@pytest.mark.parametrize("conflict", [718, 729, 501])
async def test_a_port_that_the_router_uses_itself_is_skipped(router, mapping, conflict, caplog):
    router.used, router.conflict = frozenset((PORT, PORT + 1)), conflict
    assert await mapping.renew() and mapping.addresses == (f"1.2.3.4:{PORT + 2}",)
    router.forwarded.clear()
    router.used = frozenset(range(PORT, PORT + PORTS_TRIED))
    assert not await mapping.renew()
    assert ("501" if conflict == 501 else "are forwarded to other machines") in caplog.text


async def test_a_router_may_support_only_permanent_mappings(router, mapping):
    router.permanent_only = True
    assert await mapping.renew()
    assert router.forwarded == {PORT: (HERE, PORT, 0)}


@pytest.mark.parametrize("outside", ["10.0.0.2", "100.64.3.4", "", "0.0.0.0"])
async def test_a_router_without_a_public_address_is_not_announced(router, mapping, outside, caplog):
    router.outside = outside
    assert not await mapping.renew() and not await mapping.renew()
    assert mapping.addresses == () and router.forwarded == {}
    assert len(caplog.records) == 1, "it is said once"


@pytest.mark.parametrize(
    ("host", "sender"),
    [
        ("router.invalid", "192.168.1.1"),
        ("192.168.1.9", "192.168.1.1"),  # another machine than the one that answered
        ("1.2.3.4", "1.2.3.4"),
        ("127.0.0.1", "127.0.0.1"),
        ("169.254.169.254", "169.254.169.254"),
        ("0.0.0.0", "0.0.0.0"),
        ("", "192.168.1.1"),
    ],
)
def test_only_the_machine_that_responded_can_be_the_router(host, sender):
    check_router("http://192.168.1.1:49000/igd.xml", "192.168.1.1")
    with pytest.raises(OSError, match="not on a home network"):
        check_router(f"http://{host}:49000/igd.xml", sender)


async def test_a_router_cannot_send_the_node_elsewhere(router, monkeypatch):
    """By the addresses in its description, which the library may follow, or by a redirect."""
    known = await UpnpRouter.at(router.url)
    await known.external_address()
    elsewhere = router.url.replace(HERE, "localhost") + "call"  # stands for another machine
    with pytest.raises(UpnpConnectionError, match="another machine"):
        await RouterRequester(HERE).async_http_request(HttpRequest("POST", elsewhere, {}, ""))
    monkeypatch.setattr(router, "says", lambda *_: web.Response(status=307, headers={"location": elsewhere}))
    with pytest.raises(OSError):
        await known.external_address()
    assert router.asked == 2


async def start_behind_router(world: World, outside: str = "") -> None:
    """The first node starts again, and a router lets others in at this address; by default at the node's own one."""

    def mapping(port: int, *_: object) -> SimpleNamespace:
        return SimpleNamespace(
            task=TaskRecord("router", "forward"), addresses=(outside or f"{HERE}:{port}",), run=AsyncMock()
        )

    with patch.dict(os.environ, DFS_MAP_PORT="on"), patch.multiple(node, PortMapping=mapping, check_mapping=Mock()):
        async with world.stopped():
            pass


async def test_an_invitation_leads_through_the_router(own_world):
    await start_behind_router(own_world, "203.0.113.7:7420")
    assert "203.0.113.7:7420" in Invitation.parse(await own_world.node.invite("vault", 60.0)).addresses


async def test_a_node_knows_who_reaches_it_only_through_the_router(own_world):
    await own_world.join()

    async def examined() -> MemberExamined:
        (member, *_) = await advance_until(own_world.client.examine, lambda members: members[0].asked)
        assert not member.no_way_back
        return member

    assert (await examined()).forwarded == ""
    await start_behind_router(own_world)  # the address is also its own, and is named once
    assert (await examined()).forwarded == own_world.node.ready_line["listen"]
