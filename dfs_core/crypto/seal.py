"""Encrypt ("seal") chunks and manifests, so that vaults and disks hold no plaintext and any tampering is detected.

**No secret encrypts two different plaintexts.** AES-256-GCM is broken if a key and nonce are used for two different
plaintexts. Here the nonce is always zero, and the key is derived from everything that affects the ciphertext: the
content and the associated data. Retries, bugs in callers and restored disk images therefore cannot reuse a key.

    chunk          secret = BLAKE3(key = convergence secret)(header | padded bytes)
                   header = "dfsC1" | epoch u32 | cluster id 16                      (also the associated data)
                   sealed = ciphertext | tag 16;  address = BLAKE3(sealed)

    manifest part  context = "dfsS1" | epoch u32 | lp(cluster id) | lp(key) | lp(version id) | lp(part u32)
                   seed    = BLAKE3(key = manifest secret)("seed" | context | plain), its first 16 bytes
                   secret  = BLAKE3(key = manifest secret)("part" | context | seed)   (context is the associated data)
                   sealed  = "dfsS1" | epoch u32 | seed 16 | ciphertext | tag 16

    content token  BLAKE3(key = token secret)(content hash)

lp(x) is x prefixed with its length as u32; integers are big-endian. Within one cluster and epoch, equal chunks have
equal ciphertexts and are stored once. Equal manifest parts have different ciphertexts, since the version id is random.

A chunk's secret is stored in its manifest page; the secret of a manifest part is derived from its seed. Decryption
errors raise SealBroken without details. The functions have no state and release the GIL for large buffers, so call them
in threads. docs/internals/crypto.md describes the threat model.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from dataclasses import dataclass

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.errors import SealBroken
from dfs_core.limits import CHUNK_BYTES_MAX, SEAL_OVERHEAD_BYTES
from dfs_core.model.content.chunking import padded_size
from dfs_core.model.content.manifest import FINGERPRINT_BYTES, SECRET_BYTES
from dfs_core.model.ids import Address, ClusterId, VersionId
from dfs_core.util.buffers import recycled_buffer

CHUNK_MARKER = b"dfsC1"
PART_MARKER = b"dfsS1"
SEED_BYTES = 16
_NONCE = bytes(12)
_PREFIX = struct.Struct(">5sI")
_BEFORE_KEY = struct.Struct(f">5sII{ClusterId.size}sI")
_AFTER_KEY = struct.Struct(f">I{VersionId.size}sII")
PART_OVERHEAD_BYTES = _PREFIX.size + SEED_BYTES + SEAL_OVERHEAD_BYTES


@dataclass(frozen=True, slots=True)
class SealedChunk:
    """An encrypted chunk: its address, its secret and the encrypted bytes."""

    address: Address
    secret: bytes
    data: bytes | memoryview

    def __repr__(self) -> str:
        return f"SealedChunk({self.address.short}, {len(self.data)} bytes)"


def seal(
    plain: bytes | bytearray | memoryview,
    *,
    secrets: ClusterSecrets,
    epoch: int,
    cluster_id: ClusterId,
    into: memoryview | None = None,
) -> SealedChunk:
    """Encrypt a padded chunk. The same content, epoch and cluster always give the same result.

    `plain` may be reused once this returns. `into` is a buffer of the right size for the ciphertext; if it is None, a
    new one is allocated. Raises SealBroken if the epoch's secret is unknown.
    """
    if not 0 < len(plain) <= CHUNK_BYTES_MAX:
        raise ValueError(f"internal error: a padded chunk must have 1 to {CHUNK_BYTES_MAX} bytes, not {len(plain)}")
    header = _chunk_header(epoch, cluster_id)
    # The nonce is constant, so the secret must depend on exactly the bytes that it encrypts. Never derive it from the
    # uncompressed content: two versions of zstd would then encrypt different frames with the same secret and nonce.
    secret = _keyed_hash([plain], header, secrets, epoch)
    if into is None:
        data = AESGCM(secret).encrypt(_NONCE, plain, header)
        return SealedChunk(Address.of(data), secret, data)
    AESGCM(secret).encrypt_into(_NONCE, plain, header, into)
    return SealedChunk(Address.of(into), secret, into)


def content_fingerprint(content: memoryview, *, secrets: ClusterSecrets, epoch: int, cluster_id: ClusterId) -> bytes:
    """Return the value by which a later upload recognises a chunk's content, however it was compressed.

    It is the start of the secret that the chunk has, or would have, without compression. It encrypts nothing.
    """
    padding = bytes(padded_size(len(content)) - len(content))
    return _keyed_hash([content, padding], _chunk_header(epoch, cluster_id), secrets, epoch)[:FINGERPRINT_BYTES]


def _keyed_hash(
    parts: Iterable[bytes | bytearray | memoryview], header: bytes, secrets: ClusterSecrets, epoch: int
) -> bytes:
    hasher = blake3(header, key=secrets.convergence(epoch))
    for part in parts:
        hasher.update(part)
    return hasher.digest()


def open_chunk(
    data: bytes | bytearray | memoryview, *, secret: bytes, epoch: int, cluster_id: ClusterId, length: int
) -> memoryview:
    """Decrypt a chunk, and return its `length` bytes without padding.

    `secret` is the chunk's own secret, not the cluster's. Decryption authenticates `data`.
    Raises SealBroken if the secret, epoch, cluster or length is wrong, or the data was modified.
    """
    if len(secret) != SECRET_BYTES or not 0 < length <= CHUNK_BYTES_MAX:
        raise SealBroken("cannot decrypt a chunk: the secret or length given for it is invalid")
    size = padded_size(length)
    if len(data) != size + SEAL_OVERHEAD_BYTES:
        raise SealBroken(
            f"cannot decrypt a chunk: it has {len(data)} bytes, but {length} bytes of content need"
            f" {size + SEAL_OVERHEAD_BYTES}"
        )
    plain = recycled_buffer(size)
    try:
        AESGCM(secret).decrypt_into(_NONCE, data, _chunk_header(epoch, cluster_id), plain)
    except InvalidTag:
        raise SealBroken("a chunk cannot be decrypted: its secret is wrong or its data was altered") from None
    if bytes(plain[length:]) != bytes(size - length):
        raise SealBroken("a decrypted chunk is invalid: its padding is not all zeros")
    return plain[:length].toreadonly()


def seal_manifest_part(
    plain: bytes,
    *,
    secrets: ClusterSecrets,
    epoch: int,
    cluster_id: ClusterId,
    key: str,
    version_id: VersionId,
    part: int,
) -> bytes:
    """Encrypt a manifest's head (part 0) or page n (part n + 1). The result is PART_OVERHEAD_BYTES longer.

    It can be decrypted only for this key, version and part. Raises SealBroken if the epoch's secret is unknown.
    """
    manifest = secrets.manifest(epoch)
    context = _part_context(epoch, cluster_id, key, version_id, part)
    seed = _seed(manifest, context, plain)
    data = AESGCM(_part_secret(manifest, context, seed)).encrypt(_NONCE, plain, context)
    return _PREFIX.pack(PART_MARKER, epoch) + seed + data


def epoch_of_part(sealed: bytes) -> int:
    """Return the number of the cluster secret that decrypts a manifest's head or page."""
    return int.from_bytes(sealed[len(PART_MARKER) : _PREFIX.size], "big")


def open_manifest_part(
    sealed: bytes | bytearray | memoryview,
    *,
    secrets: ClusterSecrets,
    cluster_id: ClusterId,
    key: str,
    version_id: VersionId,
    part: int,
) -> bytes:
    """Decrypt a manifest's head or page. The epoch is read from `sealed`.

    Raises SealBroken if the cluster, key, version or part number is wrong, the data was modified, or the epoch's secret
    is unknown.
    """
    if len(sealed) < PART_OVERHEAD_BYTES:
        raise SealBroken(
            f"a file's manifest is invalid: an encrypted part has {len(sealed)} bytes, but needs at least"
            f" {PART_OVERHEAD_BYTES}"
        )
    view = memoryview(sealed)
    marker, epoch = _PREFIX.unpack_from(view)
    if marker != PART_MARKER:
        raise SealBroken("a file's manifest has an unknown format; a newer dfs may have written it")
    manifest = secrets.manifest(epoch)
    context = _part_context(epoch, cluster_id, key, version_id, part)
    seed = bytes(view[_PREFIX.size : _PREFIX.size + SEED_BYTES])
    try:
        return AESGCM(_part_secret(manifest, context, seed)).decrypt(_NONCE, view[_PREFIX.size + SEED_BYTES :], context)
    except InvalidTag:
        raise SealBroken(f"the manifest of {key!r} cannot be decrypted (part {part})") from None


_LOG_KEY = "‛log"  # takes the place of the file key when a log entry is encrypted


def seal_log_entry(plain: bytes, *, secrets: ClusterSecrets, cluster_id: ClusterId, index: int, term: int) -> bytes:
    """Encrypt a log entry's data, so that a witness (a voting vault) can store the entry but not read it.

    It is encrypted like the first part of a manifest, with the entry's index and term in place of the version id.
    """
    position = VersionId(index.to_bytes(8, "big") + term.to_bytes(8, "big"))
    return seal_manifest_part(
        plain, secrets=secrets, epoch=secrets.current, cluster_id=cluster_id, key=_LOG_KEY, version_id=position, part=0
    )


def open_log_entry(sealed: bytes, *, secrets: ClusterSecrets, cluster_id: ClusterId, index: int, term: int) -> bytes:
    """Decrypt a log entry received from a witness (a voting vault).

    Raises SealBroken if it was modified, or is not the entry with this `index` and `term`.
    """
    position = VersionId(index.to_bytes(8, "big") + term.to_bytes(8, "big"))
    return open_manifest_part(sealed, secrets=secrets, cluster_id=cluster_id, key=_LOG_KEY, version_id=position, part=0)


def content_token(content_hash: bytes, secrets: ClusterSecrets, epoch: int) -> bytes:
    """Return the content token of a file: a keyed hash of `content_hash` by which the catalog finds equal files.

    It has 32 bytes and reveals nothing without the cluster secret. Store the token for the current secret (`epoch`),
    but search with the tokens for all secrets (`content_tokens`).
    """
    return blake3(content_hash, key=secrets.token(epoch)).digest()


def content_tokens(content_hash: bytes, secrets: ClusterSecrets) -> tuple[bytes, ...]:
    """Return the tokens by which the catalog may know this content: one for each cluster secret, newest first."""
    return tuple(content_token(content_hash, secrets, epoch) for epoch in sorted(secrets.epochs, reverse=True))


def _chunk_header(epoch: int, cluster_id: ClusterId) -> bytes:
    return _PREFIX.pack(CHUNK_MARKER, epoch) + cluster_id.digest


def _part_context(epoch: int, cluster_id: ClusterId, key: str, version_id: VersionId, part: int) -> bytes:
    """Build the associated data that authenticates a manifest part.

    It has the number of the cluster secret (`epoch`), then the cluster, key, version and part, each length-prefixed.
    """
    name, cluster, version = key.encode(), cluster_id.digest, version_id.digest
    before = _BEFORE_KEY.pack(PART_MARKER, epoch, len(cluster), cluster, len(name))
    return before + name + _AFTER_KEY.pack(len(version), version, 4, part)


def _seed(manifest: bytes, context: bytes, plain: bytes) -> bytes:
    return blake3(b"seed" + context + plain, key=manifest).digest(length=SEED_BYTES)


def _part_secret(manifest: bytes, context: bytes, seed: bytes) -> bytes:
    return blake3(b"part" + context + seed, key=manifest).digest()
