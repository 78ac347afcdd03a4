"""Access control for the dashboard in a browser. It does not depend on sockets or the HTTP library.

Every user of the machine can connect to the port, and so can every web page, through the user's browser. So a request
must pass four checks:

- **Host**: the request must address the server by its own name. This rejects foreign domains that resolve to this
  address (DNS rebinding).
- **Origin**: WebSocket and form requests must come from our page. A foreign page can make a browser send cookies, but
  cannot forge the Origin.
- **Token**: the printed login link has 256 random bits and works once. It is exchanged for a cookie; the next browser
  needs the next link. On a non-loopback address, a password is required as well, and three wrong passwords invalidate
  the link.
- **Cookie**: it is HttpOnly, SameSite=Strict, and valid only below a random path. Browsers send cookies to every port
  of a host, and another user's server on another port must not receive ours.

Tokens and cookies are kept only in memory.
"""

from __future__ import annotations

import hmac
import ipaddress
import secrets
from dataclasses import dataclass, field
from enum import Enum
from hashlib import blake2b
from urllib.parse import urlsplit

SECRET_BYTES = 32
PASSWORD_LENGTH_MIN = 10
WRONG_PASSWORDS_MAX = 3
COOKIE = "dfs"
LOOPBACK_NAMES = frozenset({"localhost", "127.0.0.1", "::1"})


class TokenCheck(Enum):
    """The result of checking a login token and, if required, the password."""

    ADMITTED = "admitted"
    PASSWORD_WANTED = "password"
    PASSWORD_WRONG = "wrong"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class ListenAddress:
    """The address to listen on."""

    host: str
    port: int

    @property
    def is_loopback(self) -> bool:
        """True if this is a loopback address, which only this machine can reach."""
        return self.host == "localhost" or (_is_address(self.host) and ipaddress.ip_address(self.host).is_loopback)

    @property
    def is_wildcard(self) -> bool:
        """True if this is a wildcard address (0.0.0.0 or ::), which listens on all interfaces."""
        return _is_address(self.host) and ipaddress.ip_address(self.host).is_unspecified

    @property
    def text(self) -> str:
        """The address as HOST:PORT for a URL, with an IPv6 address in brackets."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_address(text: str, port: int) -> ListenAddress:
    """Parse HOST:PORT. The host defaults to 127.0.0.1 and the port to `port`. Raises ValueError if the port is
    invalid.
    """
    host, given = text, ""
    if text.startswith("["):
        host, _, rest = text[1:].partition("]")
        given = rest.removeprefix(":")
    elif text.count(":") == 1:
        host, _, given = text.partition(":")
    elif text.isdecimal():
        host, given = "", text
    if given and not (given.isdecimal() and int(given) < 65536):
        raise ValueError(f"'{given}' is not a port number")
    return ListenAddress(host or "127.0.0.1", int(given) if given else port)


@dataclass
class AccessControl:
    """The login token, password and cookies of one web server, and the checks of requests against them.

    `address` must have the port that the server actually listens on.
    """

    address: ListenAddress
    password: str = field(default="", repr=False)
    secret_path: str = field(default_factory=lambda: secrets.token_urlsafe(16), repr=False)
    _token: str = field(default="", repr=False)
    _wrong_passwords: int = 0
    _cookies: set[bytes] = field(default_factory=set, repr=False)

    def __post_init__(self) -> None:
        if not self.address.is_loopback and len(self.password) < PASSWORD_LENGTH_MIN:
            raise ValueError(
                f"{self.address.host} is reachable from other machines: "
                f"a password of at least {PASSWORD_LENGTH_MIN} characters is needed"
            )
        self.new_token()

    # -- the login link

    def new_token(self) -> str:
        """Create and return the token for a new login link. The previous link becomes invalid."""
        self._token = secrets.token_urlsafe(SECRET_BYTES)
        self._wrong_passwords = 0
        return self._token

    @property
    def link(self) -> str:
        """The current one-time login URL."""
        where = ListenAddress("127.0.0.1", self.address.port) if self.address.is_wildcard else self.address
        return f"http://{where.text}/enter?token={self._token}"

    def enter(self, token: str, password: str | None) -> TokenCheck:
        """Check a login token, and the password if one is required.

        The token becomes invalid after a successful login, or after too many wrong passwords.
        """
        if not self._token or not _same(token, self._token):
            return TokenCheck.REFUSED
        if self.password:
            if password is None:
                return TokenCheck.PASSWORD_WANTED
            if not _same(password, self.password):
                self._wrong_passwords += 1
                if self._wrong_passwords >= WRONG_PASSWORDS_MAX:
                    self._token = ""
                    return TokenCheck.REFUSED
                return TokenCheck.PASSWORD_WRONG
        self._token = ""  # a token works only once
        return TokenCheck.ADMITTED

    def new_cookie(self) -> str:
        """Create and return a session cookie for a browser that has logged in."""
        cookie = secrets.token_urlsafe(SECRET_BYTES)
        self._cookies.add(_digest(cookie))
        return cookie

    def is_valid_cookie(self, cookie: str | None) -> bool:
        """Return whether this server issued the cookie."""
        return cookie is not None and _digest(cookie) in self._cookies

    # -- request headers

    def is_valid_host(self, host: str | None) -> bool:
        """Return whether the Host header names this server.

        On a non-loopback address, any IP address is accepted too, but no other host name.
        """
        name, port = _split(host or "")
        if port != self.address.port:
            return False
        if name == self.address.host or (self.address.is_loopback and name in LOOPBACK_NAMES):
            return True
        return not self.address.is_loopback and _is_address(name)

    def is_same_origin(self, origin: str | None, host: str | None) -> bool:
        """Return whether the Origin header names the same server as the Host header."""
        if not origin or not host:
            return False
        parts = urlsplit(origin)
        return parts.scheme in ("http", "https") and parts.netloc == host and not parts.path


def _same(given: str, wanted: str) -> bool:
    return hmac.compare_digest(given.encode(), wanted.encode())


def _digest(cookie: str) -> bytes:
    return blake2b(cookie.encode(), digest_size=32).digest()  # hashed, so that lookup timing does not leak the cookie


def _split(host: str) -> tuple[str, int]:
    try:
        parts = urlsplit(f"//{host}")
        return parts.hostname or "", parts.port or 80
    except ValueError:
        return "", 0


def _is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True
