"""Encode and decode manifests, which describe a file as an ordered list of chunks.

A manifest has one *head*, with the properties of the whole file, and *pages* that each list up to PAGE_CHUNKS_MAX
chunks. The log contains the chunk addresses unencrypted, so that references can be counted. This module encodes the
rest, and `crypto/seal.py` then encrypts the head and each page separately. A page can be written while the file is
still being read. The head is written last, since it contains the file's size and hash.

In these layouts, a number after a field is its size in bytes:

    head   "dfsM1" | kind u8 = 0 | chunk_bytes u32 | size u64 | content_hash 32 | inlined u8 | size bytes if inlined
    head   "dfsM2" | the same | attributes | parts           only if there are any
    page   "dfsM1" | kind u8 = 1 | epoch u32 | count u16 | count × (secret 32 | length u32)
    page   "dfsM3" | the same up to count | count × chunk | bases            only if a chunk is compressed

    chunk        secret 32 | length u32 | frame_length u32 | fingerprint 16 | delta_cost u32 | 3 × base number u16
    base         secret 32 | length u32 | frame_length u32
    attributes   count u16 | count × (bytes u16 | name | bytes u16 | value), ascending by name
    parts        count u16 | count × (repeats u16 | size u64 | chunk_bytes u32)

A version that was composed of other versions, as in a multipart upload, has *parts* (`Part`). Each part keeps its
chunks, so it begins with a new chunk and a new page. Consecutive equal parts are run-length encoded, since most
multipart uploads use one part size.

A compressed chunk contains a zstd frame (`compression.py`). If the frame is a delta, it needs the contents of up to
three other chunks, its bases. They are numbered from 1 in the order of their first use in the page, and 0 stands for no
base. The addresses in the log are those of the page's chunks, followed by those of its bases.

All encodings are canonical: each value has exactly one byte string, and decoders accept no other. Integers are
big-endian. Decoders raise InvalidInput for malformed input and allocate no more than they received.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, groupby, pairwise
from typing import NamedTuple

from dfs_core.errors import InvalidInput
from dfs_core.limits import (
    ATTRIBUTES_BYTES_MAX,
    CHUNK_BASES_MAX,
    CHUNK_BYTES_MAX,
    FILE_BYTES_MAX,
    INLINE_BYTES_MAX,
    PAGE_BASES_MAX,
    PAGE_CHUNKS_MAX,
    PARTS_MAX,
)
from dfs_core.model.content.chunking import check_chunk_bytes, check_range, chunk_count, chunk_length, chunk_spans

MARKER = b"dfsM1"
MARKER_2 = b"dfsM2"  # a head with attributes or parts
MARKER_3 = b"dfsM3"  # a page with compressed chunks
SECRET_BYTES = 32
FINGERPRINT_BYTES = 16
ADDRESS_BYTES = 32
HASH_BYTES = 32
EPOCH_MAX = 2**32 - 1
_KIND_HEAD = 0
_KIND_PAGE = 1
_HEAD = struct.Struct(">5sBIQ32sB")
_PAGE = struct.Struct(">5sBIH")
_REF = struct.Struct(">32sI")
_COMPRESSED_REF = struct.Struct(f">32sII16sI{CHUNK_BASES_MAX}H")
_BASE = struct.Struct(">32sII")
_COUNT = struct.Struct(">H")
_RUN = struct.Struct(">HQI")  # consecutive equal parts

Attributes = tuple[tuple[str, str], ...]  # (name, value) pairs, such as the metadata of an S3 object


# -- Parts and attributes


class Part(NamedTuple):
    """One part of a composed file, such as a multipart upload: its size and the size of its chunks."""

    size: int
    chunk_bytes: int


class Piece(NamedTuple):
    """A byte range within one chunk of a file. `end` is exclusive.

    The chunk is entry number `place` of manifest page number `page`, both counted from 0.
    """

    page: int
    place: int
    start: int
    end: int


@dataclass(frozen=True, slots=True)
class PartMap:
    """An index of where each part of a file begins, as a byte offset and as a manifest page."""

    parts: tuple[Part, ...]
    offsets: tuple[int, ...]  # offset of each part's first byte, then the size of the file
    pages: tuple[int, ...]  # number of pages before each part, then the total

    @classmethod
    def of(cls, parts: tuple[Part, ...]) -> PartMap:
        """Build the map for these consecutive parts."""
        sizes = (part.size for part in parts)
        page_counts = ((chunk_count(*part) + PAGE_CHUNKS_MAX - 1) // PAGE_CHUNKS_MAX for part in parts)
        return cls(parts, offsets=(0, *accumulate(sizes)), pages=(0, *accumulate(page_counts)))

    def pieces(self, start: int, end: int | None) -> Iterator[Piece]:
        """Yield the chunk ranges that cover bytes `start` to `end`. Raises InvalidInput if the range is invalid."""
        start, stop = check_range(start, end, self.offsets[-1])
        index = bisect_right(self.offsets, start) - 1
        while start < stop:
            part = self.parts[index]
            offset = self.offsets[index]
            for span in chunk_spans(*part, start - offset, stop - offset):
                page, place = divmod(span.chunk, PAGE_CHUNKS_MAX)
                yield Piece(self.pages[index] + page, place, span.start, span.end)
            index += 1
            start = self.offsets[index]

    def lengths(self, page: int) -> list[int]:
        """Return the chunk lengths in manifest page `page` (from 0). Raises InvalidInput if it does not exist."""
        if not 0 <= page < self.pages[-1]:
            raise InvalidInput(f"the file's manifest has no page {page}; it has {self.pages[-1]} pages, counted from 0")
        index = bisect_right(self.pages, page) - 1
        part = self.parts[index]
        first = (page - self.pages[index]) * PAGE_CHUNKS_MAX
        end = min(first + PAGE_CHUNKS_MAX, chunk_count(*part))
        return [chunk_length(chunk, *part) for chunk in range(first, end)]


def check_parts(parts: tuple[Part, ...], size: int, chunk_bytes: int) -> None:
    """Raise InvalidInput unless `parts` add up to `size` bytes and their largest chunk size is `chunk_bytes`."""
    if not 1 < len(parts) <= PARTS_MAX:
        raise InvalidInput(f"a composed file must have 2 to {PARTS_MAX} parts, not {len(parts)}")
    for part in set(parts):
        check_chunk_bytes(part.chunk_bytes)
        if not 0 < part.size <= FILE_BYTES_MAX:
            raise InvalidInput(f"each part of a composed file must have 1 to {FILE_BYTES_MAX} bytes, not {part.size}")
    if sum(part.size for part in parts) != size or max(part.chunk_bytes for part in parts) != chunk_bytes:
        raise InvalidInput(
            f"invalid manifest: the file's parts do not match its size ({size} bytes) or chunk size ({chunk_bytes})"
        )


def attributes_of(given: Mapping[str, str]) -> Attributes:
    """Return attributes in the canonical order of a manifest head.

    Raises InvalidInput if they are too long or not valid UTF-8.
    """
    if not given:  # the common case
        return ()
    # "surrogatepass" lets an invalid name be sorted, so that `check_attributes` reports it.
    attributes = tuple(sorted(given.items(), key=lambda pair: pair[0].encode("utf-8", "surrogatepass")))
    check_attributes(attributes)
    return attributes


def check_attributes(attributes: Attributes) -> None:
    """Raise InvalidInput unless the attributes are valid UTF-8, fit the size limit and have unique, sorted names."""
    size = 0
    previous_name = b""
    is_sorted = True
    try:
        for name, value in attributes:  # listings run this for every file: one pass, and ASCII values are not encoded
            encoded_name = name.encode()
            if encoded_name <= previous_name:
                is_sorted = False
            previous_name = encoded_name
            size += len(encoded_name)
            size += len(value) if value.isascii() else len(value.encode())
    except UnicodeEncodeError:
        raise InvalidInput("the names and values of a file's attributes must be valid UTF-8") from None
    if size > ATTRIBUTES_BYTES_MAX:
        raise InvalidInput(f"the file's attributes have {size} bytes in total; the limit is {ATTRIBUTES_BYTES_MAX}")
    if not is_sorted:
        raise InvalidInput("the names of a file's attributes must be non-empty, unique and sorted")


def _encode_attributes_and_parts(attributes: Attributes, parts: tuple[Part, ...]) -> bytes:
    """Encode the attributes and parts that follow the fixed fields in a "dfsM2" head."""
    fields = [_COUNT.pack(len(attributes))]
    for name_and_value in attributes:
        for text in name_and_value:
            encoded = text.encode()
            fields += [_COUNT.pack(len(encoded)), encoded]
    runs = [_RUN.pack(len(list(equal_parts)), *part) for part, equal_parts in groupby(parts)]
    fields.append(_COUNT.pack(len(runs)))
    return b"".join(fields + runs)


def _decode_attributes_and_parts(data: bytes | memoryview) -> tuple[Attributes, tuple[Part, ...]]:
    """Decode the attributes and parts of a "dfsM2" head. Raises InvalidInput if `data` is not canonical."""
    data = bytes(data)
    try:
        # Listings run this loop for every file, so it reads each u16 with a shift and not with `struct`.
        attribute_count = data[0] << 8 | data[1]
        offset = _COUNT.size
        texts: list[str] = []  # names and values in turn
        for _ in range(2 * attribute_count):
            length = data[offset] << 8 | data[offset + 1]
            start = offset + 2
            offset = start + length
            if offset > len(data):
                raise InvalidInput("malformed manifest: the head ends in the middle of an attribute")
            texts.append(data[start:offset].decode())
        (run_count,) = _COUNT.unpack_from(data, offset)
        rest = data[offset + _COUNT.size :]
        if len(rest) != run_count * _RUN.size:
            raise InvalidInput(
                f"malformed manifest: {len(rest)} bytes is the wrong size for {run_count} groups of parts"
            )
    except (IndexError, struct.error, UnicodeDecodeError) as error:
        raise InvalidInput(f"malformed manifest: its attributes are damaged: {error}") from None
    attributes = tuple(zip(texts[::2], texts[1::2], strict=True))
    return attributes, _decode_parts(rest) if run_count else ()


def _decode_parts(data: bytes) -> tuple[Part, ...]:
    runs = [(repeats, Part(size, chunk_bytes)) for repeats, size, chunk_bytes in _RUN.iter_unpack(data)]
    if sum(repeats for repeats, _ in runs) > PARTS_MAX:
        raise InvalidInput(f"malformed manifest: it lists more than {PARTS_MAX} file parts")
    has_empty_run = any(repeats == 0 for repeats, _ in runs)
    has_split_run = any(part == next_part for (_, part), (_, next_part) in pairwise(runs))
    if has_empty_run or has_split_run:
        raise InvalidInput("malformed manifest: its list of file parts is not in canonical form")
    return tuple(part for repeats, part in runs for _ in range(repeats))


# -- Heads and pages


@dataclass(frozen=True, slots=True)
class ChunkRef:
    """One chunk of a file: its address, the secret that decrypts it, and the length of its content.

    - `frame_length` is the length of the zstd frame that the chunk contains, or 0 if it contains the content itself.
    - `frame_fingerprint` stores the `fingerprint` of a compressed chunk. A manifest does not record it for a base.
    - `bases` are the chunks against which the frame is a delta. They have no bases themselves.
    - `delta_cost` is the total size of this delta and of those that earlier versions made against the same bases.
    """

    address: bytes
    secret: bytes
    length: int
    frame_length: int = 0
    frame_fingerprint: bytes = field(default=b"", compare=False)
    bases: tuple[ChunkRef, ...] = ()
    delta_cost: int = 0

    def __post_init__(self) -> None:
        if len(self.address) != ADDRESS_BYTES or len(self.secret) != SECRET_BYTES:
            raise InvalidInput(f"invalid manifest: a chunk address or chunk secret is not {ADDRESS_BYTES} bytes long")
        if not 0 < self.length <= CHUNK_BYTES_MAX:
            raise InvalidInput(f"invalid manifest: a chunk must have 1 to {CHUNK_BYTES_MAX} bytes, not {self.length}")
        if self.frame_length and not 0 < self.frame_length < self.length:
            raise InvalidInput("invalid manifest: a compressed chunk is not smaller than its content")
        if self.bases and (not self.frame_length or len({*self.bases}) != len(self.bases)):
            raise InvalidInput("invalid manifest: a chunk has bases although it is no delta, or has a base twice")
        if self.bases and (len(self.bases) > CHUNK_BASES_MAX or any(base.bases for base in self.bases)):
            raise InvalidInput("invalid manifest: a delta has too many bases, or a base that is a delta itself")

    @property
    def stored_length(self) -> int:
        """The number of bytes that were padded and encrypted."""
        return self.frame_length or self.length

    @property
    def fingerprint(self) -> bytes:
        """A keyed hash of the uncompressed content. The secret of an uncompressed chunk already is such a hash."""
        return self.frame_fingerprint if self.frame_length else self.secret[:FINGERPRINT_BYTES]

    @property
    def needed(self) -> tuple[ChunkRef, ...]:
        """All chunks that are needed to read this one: itself and its bases."""
        return (self, *self.bases)

    def __repr__(self) -> str:
        return f"ChunkRef({self.address.hex()[:12]}, length={self.length})"


@dataclass(frozen=True, slots=True)
class Page:
    """A page of a manifest: one section of a file's chunk list, with up to PAGE_CHUNKS_MAX consecutive chunks.

    `epoch` is the number of the cluster secret with which all of these chunks were encrypted.
    """

    epoch: int
    refs: tuple[ChunkRef, ...]

    def __post_init__(self) -> None:
        if not 0 < len(self.refs) <= PAGE_CHUNKS_MAX:
            raise InvalidInput(
                f"invalid manifest: a page must list 1 to {PAGE_CHUNKS_MAX} chunks, not {len(self.refs)}"
            )
        if not 0 <= self.epoch <= EPOCH_MAX:
            raise InvalidInput(f"invalid manifest: version {self.epoch} of the cluster secret (epoch) cannot exist")

    def __repr__(self) -> str:
        return f"Page(epoch={self.epoch}, {len(self.refs)} chunks)"

    @property
    def addresses(self) -> list[bytes]:
        """The addresses of the page's chunks in order, then those of its bases. The log contains them unencrypted."""
        return [ref.address for ref in (*self.refs, *self.bases)]

    @property
    def bases(self) -> list[ChunkRef]:
        """The different bases of the page's chunks, in the order of their first use."""
        return list(dict.fromkeys(base for ref in self.refs for base in ref.bases))

    @property
    def is_compressed(self) -> bool:
        """Whether any of the page's chunks contains a zstd frame."""
        return any(ref.frame_length for ref in self.refs)


@dataclass(frozen=True, slots=True)
class Head:
    """The head of a manifest: the properties of the whole file.

    `content_hash` is the BLAKE3 digest of the file. `inline` is the content of a file of at most INLINE_BYTES_MAX
    bytes, which has no chunks, and None for other files. `parts` is empty unless the file was composed of parts;
    `chunk_bytes` is then the largest of their chunk sizes.
    """

    chunk_bytes: int
    size: int
    content_hash: bytes
    inline: bytes | None = None
    attributes: Attributes = ()
    parts: tuple[Part, ...] = ()
    _cached_part_map: PartMap | None = field(default=None, init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        check_chunk_bytes(self.chunk_bytes)
        if not 0 <= self.size <= FILE_BYTES_MAX:
            raise InvalidInput(f"a file can have at most {FILE_BYTES_MAX} bytes, not {self.size}")
        if len(self.content_hash) != HASH_BYTES:
            raise InvalidInput(f"a file's content hash must have {HASH_BYTES} bytes, not {len(self.content_hash)}")
        if self.inline is None:
            if self.size == 0:
                raise InvalidInput("invalid manifest: the file is empty, but is not marked as stored inline")
        elif len(self.inline) != self.size or self.size > INLINE_BYTES_MAX:
            raise InvalidInput(
                f"invalid manifest: a file of {self.size} bytes cannot have {len(self.inline)} bytes of inline content"
            )
        elif self.parts:
            raise InvalidInput("invalid manifest: the file is stored inline, but also lists parts")
        if self.attributes:
            check_attributes(self.attributes)
        if self.parts:
            check_parts(self.parts, self.size, self.chunk_bytes)

    def __repr__(self) -> str:
        inlined = ", inlined" if self.inline is not None else ""
        return f"Head(size={self.size}, chunk_bytes={self.chunk_bytes}{inlined})"

    @property
    def _part_map(self) -> PartMap:
        """The index of where each part begins. It is built on first use, because listings do not need it."""
        if self._cached_part_map is None:
            parts = self.parts
            if not parts and self.inline is None:  # an ordinary file is a single part
                parts = (Part(self.size, self.chunk_bytes),)
            object.__setattr__(self, "_cached_part_map", PartMap.of(parts))  # the class is frozen
            assert self._cached_part_map is not None
        return self._cached_part_map

    @property
    def pages(self) -> int:
        """The number of manifest pages."""
        return self._part_map.pages[-1]

    def pieces(self, start: int = 0, end: int | None = None) -> Iterator[Piece]:
        """Yield the chunk ranges that cover bytes `start` to `end` (exclusive) of the file.

        Raises InvalidInput if the range starts outside the file or ends before it starts.
        """
        return self._part_map.pieces(start, end)

    def lengths(self, page: int) -> list[int]:
        """Return the lengths of the chunks that manifest page number `page` lists. Pages are counted from 0 here."""
        if page == 0 and self.size <= self.chunk_bytes and self.inline is None and not self.parts:
            return [self.size]  # most files have one chunk, and building the index takes longer than decrypting a page
        return self._part_map.lengths(page)


# -- Encoding and decoding


def encode_head(head: Head) -> bytes:
    """Encode `head`. The caller encrypts the result."""
    inlined = head.inline is not None
    marker = MARKER
    trailer = b""
    if head.attributes or head.parts:
        marker = MARKER_2
        trailer = _encode_attributes_and_parts(head.attributes, head.parts)
    fixed = _HEAD.pack(marker, _KIND_HEAD, head.chunk_bytes, head.size, head.content_hash, inlined)
    return fixed + (head.inline or b"") + trailer


def decode_head(plain: bytes | bytearray | memoryview) -> Head:
    """Decode a decrypted manifest head. Raises InvalidInput if `plain` is malformed or not canonical."""
    view = memoryview(plain)
    if len(view) < _HEAD.size:
        raise InvalidInput(f"malformed manifest: the head must have at least {_HEAD.size} bytes, not {len(view)}")
    marker, kind, chunk_bytes, size, content_hash, inlined = _HEAD.unpack_from(view)
    _check_header(marker, (MARKER, MARKER_2), kind, _KIND_HEAD)
    rest = view[_HEAD.size :]
    if inlined not in (0, 1):
        raise InvalidInput("malformed manifest: the head has an invalid 'inlined' flag")
    inline_size = size if inlined else 0
    if len(rest) < inline_size or (marker == MARKER and len(rest) > inline_size):
        raise InvalidInput(f"malformed manifest: {len(rest)} bytes follow the head instead of {inline_size}")
    inline = bytes(rest[:inline_size]) if inlined else None
    if marker == MARKER:
        return Head(chunk_bytes, size, content_hash, inline)
    attributes, parts = _decode_attributes_and_parts(rest[inline_size:])
    if not attributes and not parts:
        raise InvalidInput("malformed manifest: a head without attributes or parts must use the format dfsM1")
    return Head(chunk_bytes, size, content_hash, inline, attributes, parts)


def encode_page(page: Page) -> bytes:
    """Encode the chunk secrets and lengths of a page, but not its addresses. The caller encrypts the result."""
    if page.is_compressed:
        return _encode_compressed_page(page)
    fixed = _PAGE.pack(MARKER, _KIND_PAGE, page.epoch, len(page.refs))
    return fixed + b"".join(_REF.pack(ref.secret, ref.length) for ref in page.refs)


def _encode_compressed_page(page: Page) -> bytes:
    numbers = {base: number for number, base in enumerate(page.bases, 1)}
    if len(numbers) > PAGE_BASES_MAX:
        raise InvalidInput(f"invalid manifest: a page can have at most {PAGE_BASES_MAX} bases, not {len(numbers)}")
    encoded = [_PAGE.pack(MARKER_3, _KIND_PAGE, page.epoch, len(page.refs))]
    for ref in page.refs:
        base_numbers = [numbers[base] for base in ref.bases]
        base_numbers += [0] * (CHUNK_BASES_MAX - len(ref.bases))
        delta_cost = ref.delta_cost if ref.bases else 0
        fields = (ref.secret, ref.length, ref.frame_length, ref.fingerprint, delta_cost)
        encoded.append(_COMPRESSED_REF.pack(*fields, *base_numbers))
    encoded += (_BASE.pack(base.secret, base.length, base.frame_length) for base in numbers)
    return b"".join(encoded)


def _decode_compressed_page(view: memoryview, epoch: int, count: int, addresses: Sequence[bytes]) -> Page:
    base_count = len(addresses) - count
    bases_offset = _PAGE.size + count * _COMPRESSED_REF.size
    if count > PAGE_CHUNKS_MAX or not 0 <= base_count <= PAGE_BASES_MAX:
        raise InvalidInput(f"malformed manifest: a page lists {count} chunks but has {len(addresses)} chunk addresses")
    if len(view) != bases_offset + base_count * _BASE.size:
        raise InvalidInput(
            f"malformed manifest: {len(view)} bytes is the wrong size for {count} chunks and {base_count} bases"
        )
    base_fields = zip(addresses[count:], _BASE.iter_unpack(view[bases_offset:]), strict=True)
    bases = [ChunkRef(bytes(address), *fields) for address, fields in base_fields]
    refs = []
    for address, fields in zip(addresses, _COMPRESSED_REF.iter_unpack(view[_PAGE.size : bases_offset]), strict=False):
        secret, length, frame_length, fingerprint, delta_cost, *numbers = fields
        if max(numbers) > base_count:
            raise InvalidInput("malformed manifest: a delta refers to a base that its page does not list")
        own_bases = tuple(bases[number - 1] for number in numbers if number)
        refs.append(ChunkRef(bytes(address), secret, length, frame_length, fingerprint, own_bases, delta_cost))
    page = Page(epoch, tuple(refs))
    if encode_page(page) != view:
        raise InvalidInput("malformed manifest: a page with compressed chunks is not in canonical form")
    return page


def decode_page(plain: bytes | bytearray | memoryview, addresses: Sequence[bytes]) -> Page:
    """Decode a decrypted manifest page, given the addresses of its chunks from the log.

    Raises InvalidInput if `plain` is malformed or the number of addresses differs. Addresses in the wrong order are
    only noticed when a chunk fails to decrypt.
    """
    view = memoryview(plain)
    if len(view) < _PAGE.size:
        raise InvalidInput(f"malformed manifest: a page must have at least {_PAGE.size} bytes, not {len(view)}")
    marker, kind, epoch, count = _PAGE.unpack_from(view)
    _check_header(marker, (MARKER, MARKER_3), kind, _KIND_PAGE)
    if marker == MARKER_3:
        return _decode_compressed_page(view, epoch, count, addresses)
    rest = view[_PAGE.size :]
    if count > PAGE_CHUNKS_MAX or len(rest) != count * _REF.size:
        raise InvalidInput(f"malformed manifest: {len(rest)} bytes is the wrong size for a list of {count} chunks")
    if len(addresses) != count:
        raise InvalidInput(f"malformed manifest: a page lists {count} chunks but has {len(addresses)} chunk addresses")
    pairs = zip(addresses, _REF.iter_unpack(rest), strict=True)
    return Page(epoch, tuple(ChunkRef(bytes(address), secret, length) for address, (secret, length) in pairs))


def check_lengths(head: Head, page_number: int, page: Page) -> None:
    """Raise InvalidInput unless the number and lengths of the chunks in `page` match what `head` implies."""
    lengths = head.lengths(page_number)
    if [ref.length for ref in page.refs] != lengths:
        raise InvalidInput(
            f"malformed manifest: the {len(page.refs)} chunks of page {page_number} differ in number or length from"
            f" the {len(lengths)} expected chunks"
        )


def _check_header(marker: bytes, allowed_markers: tuple[bytes, ...], kind: int, wanted_kind: int) -> None:
    if marker not in allowed_markers:
        raise InvalidInput(
            f"a manifest must start with {MARKER.decode()}, not {marker!r}; a newer dfs may have written it"
        )
    if kind != wanted_kind:
        raise InvalidInput(
            f"malformed manifest: a section is of kind {kind} instead of {wanted_kind} (0: head, 1: page)"
        )
