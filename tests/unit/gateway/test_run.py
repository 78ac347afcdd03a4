"""Loading and reloading the TLS certificate of a long-running gateway."""

import asyncio
import ssl

import pytest
from cryptography.hazmat.primitives import serialization

from dfs_core.client import ConfigError
from dfs_core.client.api.gateway_reports import GatewayReporter
from dfs_core.gateway.http import certificates
from tests.support.certificates import self_signed
from tests.support.virtual_time import advance, settle


async def test_a_renewed_certificate_is_used_without_a_restart(tmp_path, caplog):
    file = self_signed(tmp_path)
    first = file.read_text()
    context = certificates.tls_context(file, None)
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=context)
    port = server.sockets[0].getsockname()[1]
    anybody = ssl.create_default_context()
    anybody.check_hostname, anybody.verify_mode = False, ssl.CERT_NONE

    async def shown() -> str:
        _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=anybody)
        writer.close()
        return ssl.DER_cert_to_PEM_cert(writer.get_extra_info("ssl_object").getpeercert(binary_form=True))

    own = certificates.OwnCertificate(context, file, None, GatewayReporter())
    await own.check()
    keeping = asyncio.create_task(own.keep_current())
    try:
        await settle()
        file.write_text("half of a file")
        await advance(certificates.CERTIFICATE_POLL_S + 1)
        assert "stays in use" in caplog.text
        assert first.startswith(await shown())
        renewed = self_signed(tmp_path).read_text()
        await advance(certificates.CERTIFICATE_POLL_S)
        assert renewed.startswith(await shown())
    finally:
        keeping.cancel()
        server.close()


def test_a_key_with_a_password_is_refused_by_name(tmp_path):
    """Otherwise OpenSSL asks for it, or fails for a reason that nobody understands."""
    pem = self_signed(tmp_path).read_bytes()
    key = serialization.load_pem_private_key(pem, None)
    locked = tmp_path / "my key.pem"
    encryption = serialization.BestAvailableEncryption(b"secret")
    locked.write_bytes(key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption))
    with pytest.raises(ConfigError, match=r"has a password.* -in '.*/my key.pem' -out"):
        certificates.tls_context(tmp_path / "certificate.pem", locked)
