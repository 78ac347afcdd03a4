"""Messages about the cluster's shared address, and the certificates with which gateways serve it."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.message_base import FULL, LOCAL, ClientRequest, Message
from dfs_core.model.shared_address import SharedAddress


class SharedAddressFound(Message, frozen=True, tag="shared_address_found"):
    """The shared address as it is now."""

    shared: SharedAddress


class GetSharedAddress(ClientRequest, frozen=True, tag="get_shared_address"):
    """A request for the shared address. Without a majority, the node responds from its own catalog."""

    reply = SharedAddressFound
    right = "read"


class ChooseSharedAddress(ClientRequest, frozen=True, tag="choose_shared_address"):
    """A request to set the shared address and its name, or with an empty `address` to remove both."""

    address: str
    name: str = ""
    reply = SharedAddressFound


class ReplaceSharedAuthority(ClientRequest, frozen=True, tag="replace_shared_authority"):
    """A request to drop the cluster's certificate authorities, and to create one for the current shared address."""

    reply = SharedAddressFound


class HostCertificates(msgspec.Struct, frozen=True):
    """All that a gateway needs to serve `hosts` for the lifetime of an authority. The fields are in PEM format."""

    hosts: list[str]
    root: str
    signer: str
    key: str
    series: list[str]  # certificates for `key` with overlapping validity, the earliest first

    def __repr__(self) -> str:  # keeps the key out of logs
        return f"HostCertificates({self.hosts})"


class SharedCertificates(Message, frozen=True, tag="shared_certificates"):
    """The shared address with the certificates of all its authorities. `checksum` changes with them."""

    checksum: str = ""
    shared: SharedAddress = SharedAddress()
    certificates: list[HostCertificates] = []


class GetSharedCertificates(Message, frozen=True, tag="get_shared_certificates"):
    """A gateway's request for the certificates. The node waits up to `wait_s` while their checksum is `known`."""

    known: str = ""
    wait_s: float = 0.0
    reply = SharedCertificates
    idempotent = True
    senders = LOCAL


class HostsCertified(Message, frozen=True, tag="hosts_certified"):
    """The response to CertifyHosts: one entry for each authority. It lacks the hosts that have none."""

    certificates: list[HostCertificates]


class CertifyHosts(Message, frozen=True, tag="certify_hosts"):
    """A request for certificates from the authorities with which a full node's own gateways have served `hosts`."""

    hosts: list[str]
    reply = HostsCertified
    senders = FULL
