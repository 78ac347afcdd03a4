"""The generated certificates: what their authority can vouch for, and that devices install it only once."""

import asyncio
import contextlib
import ssl
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from dfs_core.client import ConfigError
from dfs_core.gateway.http import certificates
from dfs_core.gateway.http.certificates import ADDRESS_POLL_S, GeneratedCertificates, tls_context
from dfs_core.gateway.http.endpoint import Endpoint
from dfs_core.util.host_names import is_address
from tests.support.certificates import is_accepted_by_gnutls
from tests.support.virtual_time import advance

ALL_ADDRESSES = Endpoint("0.0.0.0", 7443)  # never bound: the handshakes are in memory
DAY_S = 86_400


@pytest.fixture(autouse=True)
def addresses(monkeypatch) -> list[str]:
    """The addresses of the machine, whose name is also a top-level domain."""
    found = ["192.168.1.10"]
    monkeypatch.setattr(certificates, "machine_addresses", lambda _: list(found))
    monkeypatch.setattr(certificates.socket, "gethostname", lambda: "Dev")
    return found


def connect(context_at: Callable[[str], ssl.SSLContext], host: str, trusted: bytes) -> x509.Certificate:
    """Shake hands as a device that trusts one certificate, and return the server's. Raises SSLError if that fails."""
    server = context_at(host if is_address(host) else "192.168.1.77")
    device = ssl.create_default_context(cadata=trusted.decode())
    device.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = device.wrap_bio(back, there, server_hostname=host), server.wrap_bio(there, back, server_side=True)
    for end in ends * 2:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return x509.load_der_x509_certificate(ends[0].getpeercert(binary_form=True))


@contextlib.asynccontextmanager
async def kept_current(generated: GeneratedCertificates):
    task = asyncio.create_task(generated.keep_current(lambda: None))
    try:
        await advance(1)
        yield
    finally:
        task.cancel()


@pytest.mark.parametrize("host", ["192.168.1.10", "dev", "DEV.local", "localhost", "127.0.0.1", "box.s3.example.org"])
def test_the_certificate_has_the_hosts_of_the_machine_and_follows_the_rules_of_apple(tmp_path, host):
    generated = GeneratedCertificates(tmp_path, ALL_ADDRESSES, ["s3.example.org"])
    shown = connect(generated.context_at, host, generated.authority_for(generated.host).pem)
    assert shown.not_valid_after_utc - shown.not_valid_before_utc <= timedelta(days=398)
    assert [*shown.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value] == [x509.OID_SERVER_AUTH]
    assert {path.stat().st_mode & 0o077 for path in tmp_path.rglob("*")} == {0}


@pytest.mark.parametrize("other", ["example.org", "bank.dev", "mydev", "tv.local", "192.168.1.1", "8.8.8.8", "fd00::1"])
def test_a_stolen_key_cannot_vouch_for_another_host(tmp_path, other):
    authority = GeneratedCertificates(tmp_path / "gateway", ALL_ADDRESSES).authority_for(None)
    forged = tls_context(replace(authority, directory=tmp_path, hosts=(other,)).server_file(datetime.now(UTC)), None)
    # Trusting the intermediate shows that it holds on a device which ignores the constraints of a root.
    for trusted in (authority.pem, authority.signer.public_bytes(Encoding.PEM)):
        with pytest.raises(ssl.SSLCertVerificationError, match="subtree violation"):
            connect(lambda _: forged, other, trusted)


@pytest.mark.needs("certtool")
@pytest.mark.parametrize("host", ["192.168.1.10", "dev.local", "box.s3.example.org", "bank.dev", "8.8.8.8"])
def test_gnutls_accepts_exactly_the_hosts_of_the_authority(tmp_path, host):
    authority = GeneratedCertificates(tmp_path / "gateway", ALL_ADDRESSES, ["s3.example.org"]).authority_for(None)
    _, (first, *_) = authority.server_series([host], datetime.now(UTC))
    chain = (first + authority.signer_pem).decode()
    assert is_accepted_by_gnutls(chain, host, authority.pem.decode(), tmp_path) == authority.covers(host)


async def test_the_certificate_is_renewed_under_the_same_authority(tmp_path):
    now = [time.time() - 400 * DAY_S]
    generated = GeneratedCertificates(tmp_path, ALL_ADDRESSES, wall=lambda: now[0])
    installed = generated.authority_for(None).pem
    with pytest.raises(ssl.SSLCertVerificationError, match="expired"):
        connect(generated.context_at, "192.168.1.10", installed)
    async with kept_current(generated):
        now[0] += 350 * DAY_S  # it has not expired yet
        await advance(ADDRESS_POLL_S)
    renewed = connect(generated.context_at, "192.168.1.10", installed)
    assert connect(GeneratedCertificates(tmp_path, ALL_ADDRESSES).context_at, "dev", installed) == renewed
    (tmp_path / "1/server.pem").write_text("damaged")
    assert connect(GeneratedCertificates(tmp_path, ALL_ADDRESSES).context_at, "dev", installed) != renewed


@pytest.mark.parametrize("years", [1, -1])
async def test_devices_accept_the_gateway_again_once_its_wrong_clock_is_corrected(tmp_path, years):
    now = [time.time()]
    generated = GeneratedCertificates(tmp_path, ALL_ADDRESSES, wall=lambda: now[0])
    installed = generated.authority_for(None).pem
    async with kept_current(generated):
        for wrong_s in (years * 370 * DAY_S, 0):
            now[0] = time.time() + wrong_s
            await advance(ADDRESS_POLL_S)
    connect(generated.context_at, "192.168.1.10", installed)


async def test_only_devices_that_use_a_lost_address_need_another_authority(tmp_path, addresses):
    generated = GeneratedCertificates(tmp_path, ALL_ADDRESSES)
    installed = generated.authority_for(None).pem
    async with kept_current(generated):
        for now, shown in (
            (["10.8.0.2", "192.168.1.10"], "192.168.1.10"),  # a VPN takes the default route
            ([], "dev.local"),
            (["192.168.1.77"], "192.168.1.77"),
            (["192.168.1.10"], "192.168.1.10"),
        ):
            addresses[:] = now
            await advance(ADDRESS_POLL_S)
            offered = generated.authority_for(shown).pem
            assert (generated.host, offered == installed) == (shown, shown != "192.168.1.77")
            connect(generated.context_at, shown, offered)
            connect(generated.context_at, "dev.local", installed)
            connect(lambda _: generated.context, shown, generated.authority_for(None).pem)


@pytest.mark.slow
@pytest.mark.parametrize("are_named", [False, True])
def test_each_address_keeps_its_authority_while_others_come_and_go(tmp_path, addresses, are_named):
    installed = {}
    for now in (["192.168.1.10"], ["192.168.1.10", "100.64.0.1"], ["192.168.1.77", "100.64.0.1"], ["100.64.0.1"]):
        addresses[:] = now
        generated = GeneratedCertificates(tmp_path, Endpoint("0.0.0.0", 1, names=tuple(now) if are_named else ()))
        assert generated.host == now[0]
        for address in now:
            connect(generated.context_at, address, installed.setdefault(address, generated.authority_for(address).pem))


@pytest.mark.parametrize(("used", "local"), [("10.0.0.5", "172.17.0.2"), ("8.8.8.8", "192.168.1.10")])
def test_a_given_address_can_be_forwarded_to_another(tmp_path, used, local):
    GeneratedCertificates(tmp_path, ALL_ADDRESSES)
    generated = GeneratedCertificates(tmp_path, Endpoint("0.0.0.0", 1, names=("192.168.1.10", used)))
    connect(lambda _: generated.context_at(local), used, generated.authority_for(used).pem)


def test_given_names_replace_those_of_the_machine_and_can_be_added_to(tmp_path):
    first = GeneratedCertificates(tmp_path, Endpoint("0.0.0.0", 1, names=("Küche.example.org",)))
    installed = first.authority_for(first.host)
    assert installed.hosts == ("xn--kche-0ra.example.org", "localhost", "127.0.0.1")
    more = GeneratedCertificates(tmp_path, Endpoint("0.0.0.0", 1, names=("10.0.0.5", "nas", first.host)))
    connect(more.context_at, first.host, installed.pem)
    for host in ("10.0.0.5", "nas"):
        connect(more.context_at, host, more.authority_for(more.host).pem)


def test_a_damaged_authority_is_replaced_and_an_unusable_directory_is_named(tmp_path, caplog):
    GeneratedCertificates(tmp_path, ALL_ADDRESSES)
    (tmp_path / "1/hosts").write_text("example.org")
    generated = GeneratedCertificates(tmp_path, ALL_ADDRESSES)
    assert "1 is damaged: the file hosts was changed" in caplog.text
    connect(generated.context_at, "dev", generated.authority_for("dev").pem)
    with pytest.raises(ConfigError, match=r"cannot keep the certificates in .*hosts"):
        GeneratedCertificates(tmp_path / "1/hosts", ALL_ADDRESSES)


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "192.168.1.10", "nas", "localhost.example.org", "::ffff:10.0.0.1"])
def test_a_port_that_other_machines_can_reach_always_has_tls(host):
    assert Endpoint(host, 1).is_generated
