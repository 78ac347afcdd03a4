"""The URL under which clients reach a gateway that listens on all addresses of its machine.

No client can connect to 0.0.0.0, and clients accept only a host that the gateway's certificate names. The gateway
therefore announces such a host to its node, where `share` and the dashboard find it.
"""

from __future__ import annotations

from pathlib import Path
from urllib.parse import urlsplit

from dfs_core.disk.whole_files import read_whole
from dfs_core.gateway.http.urls import Reach, reach_of, with_host


def url_for_clients(url: str, certificate: Path | None) -> str:
    """Return `url`, with a host from `certificate` in place of a wildcard address. Does blocking I/O.

    Returns `url` unchanged if the certificate names no host that other machines can use.
    """
    if certificate is None or reach_of(url) is not Reach.UNKNOWN:
        return url
    named = (with_host(url, host) for host in hosts_in(certificate) if "*" not in host)
    try:
        return next((each for each in named if urlsplit(each).hostname and reach_of(each) is Reach.OTHERS), url)
    except ValueError:  # a name in the certificate is not a host
        return url


def hosts_in(certificate: Path) -> list[str]:
    """Return the host names, and then the IP addresses, for which the first certificate in this file is valid."""
    from cryptography import x509  # imported late: most gateways do not need it

    try:
        extensions = x509.load_pem_x509_certificate(read_whole(certificate)).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (OSError, ValueError, x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return []
    return [*names.get_values_for_type(x509.DNSName), *map(str, names.get_values_for_type(x509.IPAddress))]
