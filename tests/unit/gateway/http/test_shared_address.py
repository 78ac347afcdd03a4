"""The shared address on real nodes. 127.0.0.1 stands for it, and each gateway's port for a machine."""

import asyncio
import re
import ssl
import time
from contextlib import asynccontextmanager, nullcontext
from functools import partialmethod
from types import SimpleNamespace

import pytest
from cryptography import x509

from dfs_core.client import InvalidInput, NotAllowed, Refused, RunningDrive
from dfs_core.client.api.shared_certificates import shared_certificates
from dfs_core.gateway.http.certificates import ADDRESS_POLL_S, GeneratedCertificates
from dfs_core.gateway.http.endpoint import Endpoint
from dfs_core.gateway.http.listener import running
from dfs_core.gateway.run import serve_drive, serve_s3
from dfs_core.tls.certificate_authority import fingerprint_of
from tests.cluster.problems.table import listed_on
from tests.support.certificates import as_in_0_15, is_accepted_by_gnutls, self_signed
from tests.support.drive import basic
from tests.support.shared_address import ADDRESS as FLOATING
from tests.support.shared_address import OWN_URL, SHARED_URL, announced, give_address
from tests.support.virtual_time import advance, advance_until

pytestmark = pytest.mark.slow

ADDRESS, NAME = "127.0.0.1", "files.example.org"
DAY_S = 86_400


@asynccontextmanager
async def gateway(world, node, serve=serve_drive, *, names=("nas.example.org",), certificate=None, **options):
    """Run a gateway with TLS on `node`, and yield its `Listener`."""
    ready = asyncio.get_running_loop().create_future()
    endpoint = Endpoint(ADDRESS, 0, certificate, names=() if certificate else names)
    async with running(serve(await world.client_of(node), endpoint, ready.set_result, **options)):
        listener = await ready
        await advance(2)
        yield listener


async def request(listener, host, trusted: bytes | None, line="GET /.authority.crt", *headers):
    """Send a request as a device that has installed `trusted`. Return the certificate, the head and the body."""
    device = ssl.create_default_context(cadata=trusted and trusted.decode())
    device.verify_flags |= ssl.VERIFY_X509_STRICT
    if trusted is None:
        device.check_hostname, device.verify_mode = False, ssl.CERT_NONE
    port = int(listener.bound_url.rpartition(":")[2])
    reader, writer = await asyncio.open_connection(ADDRESS, port, ssl=device, server_hostname=host)
    try:
        shown = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        lines = (f"{line} HTTP/1.1", f"Host: {host}:{port}", "Connection: close", *headers, "", "")
        writer.write("\r\n".join(lines).encode())
        head, _, body = (await reader.read()).partition(b"\r\n\r\n")
    finally:
        writer.close()
    return SimpleNamespace(certificate=x509.load_der_x509_certificate(shown), head=head.decode(), body=body)


async def install(listener, host) -> bytes:
    """Download the authority for `host`, and check that it vouches for the gateway."""
    pem = (await request(listener, host, None)).body
    await request(listener, host, pem)
    return pem


async def test_a_device_installs_one_authority_and_stays_signed_in_at_every_gateway(own_world):
    world, second = own_world, await own_world.join("full")
    await world.client.store("family/letter", b"hello")
    key = await world.client.create_access("phone", bucket="family")
    shared = await world.client.set_shared_address(ADDRESS, NAME)
    async with (
        gateway(world, world.node) as first,
        gateway(world, second) as other,
        gateway(world, second, serve_s3) as s3,
    ):
        installed = await install(first, NAME)
        assert fingerprint_of(installed) == shared.authorities[0].fingerprint == other.fingerprint
        shown = {
            (await request(each, host, installed)).certificate for each in (first, other, s3) for host in shared.hosts
        }
        assert len(shown) == 1, "a browser that has accepted one certificate despite its warning must not see another"
        login = f"Authorization: {basic(key.name, key.secret_access_key)}", "X-Dfs-Page: 1", "Content-Length: 0"
        head = (await request(first, NAME, installed, "POST /?login", *login)).head
        cookie = head.partition("Set-Cookie: ")[2].partition(";")[0]
        assert (await request(other, NAME, installed, "GET /family/letter", f"Cookie: {cookie}")).body == b"hello"
        links = await request(other, NAME, installed, "GET /?links", f"Cookie: {cookie}")
        assert b"Links need the address" in links.body, "members' links stay off"
        assert await install(other, "nas.example.org") != installed


@pytest.mark.parametrize(("name", "names"), [(NAME, [NAME]), ("", ["dfs.invalid"])])
async def test_the_authority_vouches_only_for_the_address_and_its_name(own_world, name, names):
    await own_world.client.set_shared_address("192.0.2.100", name)
    (issued,) = (await shared_certificates(own_world.client)).certificates
    for pem in (issued.root, issued.signer):
        limits = x509.load_pem_x509_certificate(pem.encode()).extensions.get_extension_for_class(x509.NameConstraints)
        assert [str(each.value) for each in limits.value.permitted_subtrees] == [*names, "192.0.2.100/32"]
    files = [path for path in own_world.place.rglob("*") if path.is_file()]
    assert not [path for path in files if issued.key.splitlines()[2].encode() in path.read_bytes()]


async def test_no_change_but_a_replacement_ends_an_installed_authority(own_world):
    world, client = own_world, own_world.client
    await client.set_shared_address(ADDRESS)
    async with gateway(world, world.node) as drive:
        installed = {host: await install(drive, host) for host in (ADDRESS, "nas.example.org")}
        for change, new in (
            (client.set_shared_address(ADDRESS, NAME), NAME),
            (client.rotate_secret(), ""),
            (client.set_shared_address(ADDRESS, "other.example.org"), "other.example.org"),
            (client.unset_shared_address(), ""),
            (client.set_shared_address(ADDRESS, NAME), ""),
        ):
            await change
            await advance(1)
            for host, pem in installed.items():
                await request(drive, host, pem)
            installed |= {new: await install(drive, new)} if new else {}
        assert len(set(installed.values())) == 4
        code, output = await world.run("shared-address", "replace-authority", "--yes")
        assert code == 0 and "needs the new authority" in output
        await advance(1)
        await request(drive, "nas.example.org", installed.pop("nas.example.org"))
        for host, pem in installed.items():
            with pytest.raises(ssl.SSLCertVerificationError):
                await request(drive, host, pem)
        assert await install(drive, NAME) == await install(drive, ADDRESS)
        assert drive.fingerprint in output


async def test_a_name_keeps_the_authority_that_the_gateway_of_another_node_has_used(own_world):
    world, second = own_world, await own_world.join("full")
    async with gateway(world, second, names=(NAME,)) as old:
        installed = await install(old, NAME)
        code, output = await world.run("shared-address", "set", "192.0.2.100", "--name", NAME)
        assert code == 0 and f"devices that use {NAME} need the certificate authority that" in output
    async with gateway(world, world.node) as new:
        assert await install(new, NAME) == installed
        with pytest.raises(ssl.SSLCertVerificationError):
            await request(new, "localhost", installed)


async def test_of_two_authorities_for_a_name_the_connected_node_wins_and_the_other_is_named(own_world):
    world, second = own_world, await own_world.join("full")
    await world.client.rename_node(str(second.node_id), "attic")
    async with gateway(world, world.node, names=(NAME,)) as first, gateway(world, second, names=(NAME,)) as other:
        installed = await install(first, NAME)
        _, output = await world.run("shared-address", "set", ADDRESS, "--name", NAME)
        assert "the authority of attic no longer serves" in output
        await advance(2)
        await request(other, NAME, installed)


async def test_the_owners_certificate_serves_the_hosts_that_it_has(own_world, tmp_path):
    file = self_signed(tmp_path, ["*.example.org"])
    shared = await own_world.client.set_shared_address(ADDRESS, NAME)
    async with gateway(own_world, own_world.node, certificate=file) as drive:
        assert (await request(drive, NAME, None)).certificate == x509.load_pem_x509_certificate(file.read_bytes())
        assert (drive.url.rpartition(":")[0], drive.fingerprint) == (f"https://{NAME}", "")
        assert fingerprint_of(await install(drive, ADDRESS)) == shared.authorities[0].fingerprint


async def test_a_gateway_that_starts_without_a_majority_serves_it(own_world):
    world, others = own_world, [await own_world.join("full") for _ in range(2)]
    await advance_until(lambda: len(world.node.voters) == 3)
    shared = await world.client.set_shared_address(ADDRESS, NAME)
    for node in others:
        await world.stop(node)
    async with world.stopped():
        pass
    async with gateway(world, world.node) as drive:
        assert fingerprint_of(await install(drive, NAME)) == shared.authorities[0].fingerprint


async def test_the_certificate_follows_the_clock_and_is_reported_once_its_authority_ends(own_world, monkeypatch):
    now_s = start_s = time.time()
    monkeypatch.setattr(
        GeneratedCertificates, "__init__", partialmethod(GeneratedCertificates.__init__, wall=lambda: now_s)
    )
    await own_world.client.set_shared_address(ADDRESS)
    async with gateway(own_world, own_world.node) as drive:
        for days in (360, 5000, 390, 7280):
            now_s = start_s + days * DAY_S
            await advance(ADDRESS_POLL_S)
            shown = (await request(drive, ADDRESS, None)).certificate
            assert shown.not_valid_before_utc.timestamp() < now_s < shown.not_valid_after_utc.timestamp() - 29 * DAY_S
        for days, state in ((7290, "expires on"), (7301, "expired on"), (-2, "is not valid before")):
            now_s = start_s + days * DAY_S
            await advance(ADDRESS_POLL_S + 2)
            (problem,) = await listed_on(own_world.node, "gateway_certificate")
            assert f"for the shared address {state}" in problem.text and "replace-authority" in problem.text
        assert not re.search("ok +drive", (await own_world.run("doctor"))[1])


@pytest.mark.needs("certtool")
@pytest.mark.parametrize("is_old", [False, True], ids=["now", "0.15.0"])
async def test_a_new_authority_is_suggested_exactly_if_gnutls_refuses_the_address(own_world, tmp_path, is_old):
    for address, name, is_alone in (
        ("192.0.2.100", "", True),
        ("192.0.2.100", NAME, True),  # the name gets a certificate of its own
        ("192.0.2.101", "other.example.org", False),
        ("192.0.2.102", "other.example.org", True),
    ):
        with as_in_0_15() if is_old else nullcontext():
            await own_world.client.set_shared_address(address, name)
        (issued,) = (
            each for each in (await shared_certificates(own_world.client)).certificates if address in each.hosts
        )
        is_refused = not is_accepted_by_gnutls(issued.series[0] + issued.signer, address, issued.root, tmp_path)
        assert is_refused == (is_old and is_alone) == bool(await listed_on(own_world.node, "outdated_authority"))


async def test_links_lead_to_the_shared_address_and_never_to_a_dead_node(own_world):
    world, second = own_world, await own_world.join("full")
    await world.join("full")
    await advance_until(lambda: len(world.node.voters) == 3)
    await world.client.store("family/letter", b"hello")

    async def hosts():
        outputs = [(await world.run("share", *words))[1] for words in (["family/letter", "--s3"], ["family/"])]
        return [each.partition("https://")[2].split("/")[0].partition(":")[0] for each in outputs]

    async with gateway(world, second, serve_s3, names=("dead.example.org",)):
        await world.client.set_shared_address(ADDRESS, NAME)
        async with gateway(world, world.node):
            assert await hosts() == [NAME, NAME]
        async with gateway(world, world.node, url="https://proxy.example.org"):
            assert await hosts() == [NAME, "proxy.example.org"]
        await world.client.unset_shared_address()
        await advance(3)
        assert (await hosts())[0] == "dead.example.org"
        await world.end(second)
        assert any(peer.gateways for peer in await world.client.peers())
        assert "no S3 gateway is running" in (await world.run("share", "family/letter", "--s3"))[1]


async def test_a_link_avoids_an_address_that_no_machine_has_or_comes_with_a_warning(own_world):
    world = own_world
    await world.client.store("family/letter", b"hello")
    await world.client.set_shared_address(FLOATING)

    async def share(key, *others, **drive):
        """Return the beginning of the link, and the note on the shared address."""
        drives = (*others, RunningDrive(SHARED_URL, **drive))
        async with running(*map(world.client.announce_drive, drives)):
            await advance(1)
            output = (await world.run("share", key, *["--s3"] * (key == "family/letter")))[1]
        return re.search("https://[^/]+", output)[0], output.partition("no machine has the shared address now")[2]

    async def assert_avoided():
        url, note = await share("family/", RunningDrive(SHARED_URL, own_url=SHARED_URL), own_url=OWN_URL)
        assert url == OWN_URL and "has the address of one machine" in note
        assert await share("family/", own_url=OWN_URL, public_url="https://proxy") == ("https://proxy", "")
        for url, note in (await share("family/", own_url=SHARED_URL), await share("family/letter")):
            assert FLOATING in url and "does not work until one has it" in note

    async with announced(world, world.node, s3=f"https://{FLOATING}:443"):
        await assert_avoided()
        give_address(world, world.node)
        await advance(2)
        assert await share("family/", own_url=OWN_URL) == (SHARED_URL, "")
        assert await share("family/letter") == (f"https://{FLOATING}", "")
        give_address(world)
        await advance_until(lambda: listed_on(world.node, "address_unheld"))
        await assert_avoided()


@pytest.mark.parametrize(
    ("address", "name"),
    [("", ""), ("nas", ""), ("10.0.0.1/24", ""), ("0.0.0.0", ""), ("224.0.0.18", ""), ("fd00::1", "")]
    + [("10.0.0.1", name) for name in ("10.0.0.2", "*.example.org", "https://files", "a b")],
)
async def test_an_unusable_address_or_name_is_refused(world, address, name):
    with pytest.raises(InvalidInput):
        await world.client.set_shared_address(address, name)


async def test_there_is_no_authority_without_an_address_and_a_vault_gets_none(own_world):
    with pytest.raises(Refused, match="no shared address"):
        await own_world.client.replace_shared_authority()
    vault = await own_world.join("vault")
    await own_world.client.set_shared_address("192.0.2.100")
    with pytest.raises(NotAllowed):
        await shared_certificates(await own_world.client_of(vault))


async def test_a_gateway_that_stops_ends_its_requests_at_the_shared_address_before_that_moves(own_world):
    await own_world.client.set_shared_address(ADDRESS)
    await own_world.client.store("family/a", b"")
    key = await own_world.client.create_access("anna", all_buckets=True, admin=True)
    async with gateway(own_world, own_world.node) as listener:
        device = ssl.create_default_context(cadata=(await install(listener, ADDRESS)).decode())
        reader, writer = await asyncio.open_connection(ADDRESS, int(listener.url.rpartition(":")[2]), ssl=device)
        login = basic(key.name, key.secret_access_key)
        writer.write(
            f"PUT /family/b HTTP/1.1\r\nHost: a\r\nAuthorization: {login}\r\nContent-Length: 9\r\n\r\n".encode()
        )
        await advance(1)
        response = asyncio.create_task(asyncio.wait_for(reader.read(), 1))  # keepalived waits for two failed checks
    assert await response == b""
    writer.close()
