"""Make TLS 1.3 choose ChaCha20-Poly1305 if either side lacks AES instructions.

Only the order of the cipher suites changes, so the same peers can connect, and the system's policy still applies.
"""

from __future__ import annotations

import ssl
import sys

from dfs_core.util import cipher_speed

_CHACHA = "TLS_CHACHA20_POLY1305_SHA256"
_OP_PRIORITIZE_CHACHA = 1 << 21  # an option of OpenSSL: a server follows a client that lists ChaCha20 first


def prefer_fast_cipher(context: ssl.SSLContext) -> None:
    """Order the cipher suites of a client's or server's context for this machine, as far as this Python allows."""
    context.options |= _OP_PRIORITIZE_CHACHA
    if not cipher_speed.prefers_chacha():
        return
    enabled = [suite["name"] for suite in context.get_ciphers() if suite["protocol"] == "TLSv1.3"]
    suites = ":".join(sorted(enabled, key=lambda name: name != _CHACHA))
    if hasattr(context, "set_ciphersuites"):  # since Python 3.15
        context.set_ciphersuites(suites)
    else:
        _set_in_openssl(context, suites)


def _set_in_openssl(context: ssl.SSLContext, suites: str) -> None:
    """Set the suites through the OpenSSL library that `ssl` has loaded. Does nothing if that is linked statically.

    The alternative, OPENSSL_CONF, would replace the system's policy, and must be set before anything loads OpenSSL.
    """
    module_path = getattr(sys.modules["_ssl"], "__file__", None)
    # A package such as truststore replaces the class with a wrapper, which holds no context of OpenSSL itself.
    if sys.implementation.name != "cpython" or module_path is None or type(context).__module__ != "ssl":
        return
    try:
        import ctypes  # imported late: most machines have AES instructions

        set_suites = ctypes.CDLL(module_path).SSL_CTX_set_ciphersuites
    except (ImportError, OSError, AttributeError):
        return
    # In every CPython before 3.15, the pointer to the SSL_CTX is the first field after the object's header.
    pointer = ctypes.c_void_p.from_address(id(context) + object.__basicsize__)
    set_suites(pointer, suites.encode())
