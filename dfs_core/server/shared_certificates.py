"""Issue the certificates of the shared address, and encrypt them for the log.

An authority signs all certificates for its lifetime at once, so the cluster keeps only the server's key and none that
can sign. Nothing has to be renewed, which would need a majority. All gateways show the same certificate, so a browser
in which somebody has only accepted the warning also goes on after a failover.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

import msgspec

from dfs_core.crypto.access_keys import open_secret, seal_secret
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.encoding.shared_address_messages import HostCertificates
from dfs_core.model.ids import ClusterId
from dfs_core.model.shared_address import SharedAddress, SharedAuthority
from dfs_core.tls.certificate_authority import Authority, authorities_in, fingerprint_of, new_authority

_NO_NAME = "dfs.invalid"  # reserved; an authority without any permitted name could vouch for every name
_SEALED_AS = "shared address"  # no access key has this id


class KeptAuthority(msgspec.Struct, frozen=True):
    """An authority as the catalog has it. `sealed` is its `HostCertificates`, encrypted with the cluster secret."""

    public: SharedAuthority
    sealed: bytes

    @classmethod
    def of(cls, issued: HostCertificates, node: str, secrets: ClusterSecrets, cluster: ClusterId) -> KeptAuthority:
        """Encrypt `issued`. `node` is the name of the node whose authority has issued it, or "" for a new one."""
        text = msgspec.json.encode(issued).decode()
        sealed = seal_secret(text, key_id=_SEALED_AS, secrets=secrets, epoch=secrets.current, cluster_id=cluster)
        return cls(SharedAuthority(issued.hosts, fingerprint_of(issued.root.encode()), node), sealed)

    def opened(self, secrets: ClusterSecrets, cluster: ClusterId) -> HostCertificates:
        """Return the certificates. Raises SealBroken if this node lacks the cluster secret."""
        text = open_secret(self.sealed, key_id=_SEALED_AS, secrets=secrets, cluster_id=cluster)
        return msgspec.json.decode(text, type=HostCertificates)


def from_new_authority(shared: SharedAddress, hosts: Sequence[str], now: datetime) -> HostCertificates:
    """Return certificates for `hosts` from a new authority, which is limited to the address and name of `shared`."""
    permitted = shared.hosts if shared.name else [shared.address, _NO_NAME]
    return _issued(new_authority(Path(), permitted, now), hosts, now)


def from_own_authorities(directory: Path, hosts: Sequence[str], now: datetime) -> list[HostCertificates]:
    """Return certificates from the oldest authority in `directory` for each of `hosts` that has one.

    Does blocking I/O. Raises StoreError if the directory is unreadable.
    """
    with translate_os_errors(directory):
        authorities = authorities_in(directory, now)
    issued, left = [], list(hosts)
    for authority in authorities:
        if covered := [host for host in left if authority.covers(host)]:
            issued.append(_issued(authority, covered, now))
            left = [host for host in left if host not in covered]
    return issued


def _issued(authority: Authority, hosts: Sequence[str], now: datetime) -> HostCertificates:
    key, series = authority.server_series(hosts, now)
    texts = [each.decode() for each in series]
    return HostCertificates(list(hosts), authority.pem.decode(), authority.signer_pem.decode(), key.decode(), texts)
