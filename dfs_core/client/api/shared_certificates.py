"""A gateway's request for the certificates of the shared address. It is no method of `Client`, which has no keys."""

from __future__ import annotations

from dfs_core.client.api.client import Client
from dfs_core.encoding.shared_address_messages import GetSharedCertificates
from dfs_core.encoding.shared_address_messages import HostCertificates as HostCertificates
from dfs_core.encoding.shared_address_messages import SharedCertificates as SharedCertificates
from dfs_core.limits import CLIENT_REPLY_TIMEOUT_S


async def shared_certificates(client: Client, known: str = "", wait_s: float = 0.0) -> SharedCertificates | None:
    """Return the certificates once their checksum is not `known`, or after `wait_s`."""
    request = GetSharedCertificates(known, wait_s)
    return await client._call(request, timeout_s=wait_s + CLIENT_REPLY_TIMEOUT_S)
