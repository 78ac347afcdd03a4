"""Listen at an address that comes and goes, such as the shared one or that of a bridge for containers."""

from __future__ import annotations

import errno
import socket
import sys
from collections.abc import Callable

_IP_FREEBIND = 15  # from <linux/in.h>; it also applies to IPv6 sockets, and needs no privileges


def floating_socket(host: str, port: int, on_missing: Callable[[], None] = lambda: None) -> socket.socket:
    """Return a socket that listens at the IP address `host`. Raises OSError if that fails.

    On Linux, the machine need not have that address yet; `on_missing` is then called.
    """
    bound = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            bound.bind((host, port))
        except OSError as error:
            if error.errno != errno.EADDRNOTAVAIL or sys.platform != "linux":
                raise
            bound.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
            bound.bind((host, port))
            on_missing()
        bound.listen()  # two sockets can be bound to one address, but only one can listen
    except OSError:
        bound.close()
        raise
    return bound
