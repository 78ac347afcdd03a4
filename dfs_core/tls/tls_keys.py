"""Give a private key to `ssl` without writing it to a disk in the clear.

`ssl` can load a private key only from a file. That file is encrypted with a random passphrase, exists only in memory
(on Linux) or is readable only by this user, and is deleted as soon as it is loaded.
"""

from __future__ import annotations

import os
import secrets
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

from cryptography.hazmat.primitives import serialization


def load_key(context: ssl.SSLContext, key_pem: bytes, chain_pem: bytes) -> None:
    """Make `context` present the certificates `chain_pem`. Raises ValueError or ssl.SSLError if they are unusable."""
    passphrase = secrets.token_hex(32)
    encrypted = serialization.load_pem_private_key(key_pem, None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(passphrase.encode()),
    )
    with _private_file() as (file, name):
        file.write(encrypted + chain_pem)
        file.flush()
        context.load_cert_chain(name, password=passphrase)


@contextmanager
def _private_file() -> Iterator[tuple[IO[bytes], str]]:
    """Yield a private temporary file and a path by which to open it. On Linux the file exists only in memory."""
    if hasattr(os, "memfd_create"):
        with os.fdopen(os.memfd_create("dfs-tls"), "wb") as file:
            yield file, f"/proc/self/fd/{file.fileno()}"
    else:
        with tempfile.NamedTemporaryFile(prefix="dfs-tls-") as named:  # mode 0600
            yield named, named.name
