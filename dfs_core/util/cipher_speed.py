"""Find out which cipher this machine should use for data in transit.

Without AES instructions, as on a Raspberry Pi 4, AES-GCM takes about five times as long as ChaCha20-Poly1305. The two
are timed, because each system reports its processor's features differently, and OpenSSL may not use them. Both ciphers
are secure, so a wrong result costs only speed.
"""

from __future__ import annotations

from functools import cache

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305

from dfs_core.clock import real_duration_s
from dfs_core.limits import KIB

_SAMPLE_BYTES = 32 * KIB
_ATTEMPTS = 5  # the fastest one counts, since another process may interrupt any of them
_SLOWER_BY = 1.5  # if the two are about equal here, AES may still be much faster for the peer


@cache
def has_chacha() -> bool:
    """Return whether ChaCha20-Poly1305 is available. OpenSSL refuses it in FIPS mode."""
    try:
        ChaCha20Poly1305(bytes(32))
    except UnsupportedAlgorithm:
        return False
    return True


@cache
def prefers_chacha() -> bool:
    """Return whether ChaCha20-Poly1305 is clearly faster than AES-GCM. The first call takes about a millisecond."""
    return has_chacha() and _duration_s(AESGCM(bytes(32))) > _SLOWER_BY * _duration_s(ChaCha20Poly1305(bytes(32)))


def _duration_s(cipher: AESGCM | ChaCha20Poly1305) -> float:
    sample = bytes(_SAMPLE_BYTES)
    return min(real_duration_s(lambda: cipher.encrypt(bytes(12), sample, None)) for _ in range(_ATTEMPTS))
