"""Where one port of the gateway listens, and whether it uses TLS.

Only a port on a loopback address may do without TLS, so access keys and files never cross a network unencrypted. The
exception is one further address that the owner names for S3, such as that of a bridge for containers.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from dfs_core.client import InvalidInput
from dfs_core.util.host_names import certified_host, is_loopback, plain_http_host

DRIVE_PORT = 7443
S3_PORT = 7480
AUTHORITY_PATH = "/.authority.crt"  # where a port with a generated certificate serves its authority


@dataclass(frozen=True)
class Endpoint:
    """An address to listen on. TLS uses the owner's `certificate`, or else one that is generated for `names`.

    Without `names`, the generated certificate has the names and addresses of this machine. `plain` is a further IP
    address and port, at which clients need no TLS. Raises InvalidInput if a name or `plain` is malformed, or if the
    fields contradict each other.
    """

    host: str
    port: int
    certificate: Path | None = None
    key: Path | None = None
    names: tuple[str, ...] = ()
    plain: tuple[str, int] | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "names", tuple(map(certified_host, self.names)))
        if self.plain:
            object.__setattr__(self, "plain", (plain_http_host(self.plain[0]), self.plain[1]))
        if self.names and self.certificate:
            raise InvalidInput("names are only for a generated certificate: leave out the names, or your certificate")
        if self.key and not self.certificate and self.is_generated:
            raise InvalidInput("--key needs --certificate")

    @property
    def is_generated(self) -> bool:
        """Whether the port uses a generated certificate."""
        return self.certificate is None and (bool(self.names) or not is_loopback(self.host))

    @property
    def includes_plain(self) -> bool:
        """Whether the connections to `plain` arrive at the socket of `host` and `port`."""
        if self.plain is None:
            return False
        host, port = self.plain
        return port == self.port != 0 and self.host in (host, "::" if ":" in host else "0.0.0.0")


def read_address(text: str) -> tuple[str, int]:
    """Parse HOST:PORT into (host, port). Raises InvalidInput if it is malformed."""
    host, _, port = text.rpartition(":")
    if not host or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise InvalidInput(f"expected HOST:PORT, not {text!r}")
    return host.removeprefix("[").removesuffix("]"), int(port)
