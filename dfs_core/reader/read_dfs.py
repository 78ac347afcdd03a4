# /// script
# requires-python = ">=3.11"
# dependencies = ["blake3", "cryptography", "msgpack", "backports.zstd; python_version < '3.14'"]
# ///
"""Get the files of a dfs cluster back from its disks, with the recovery sheet and without dfs.

The disks hold encrypted pieces of files, the chunks. The catalog, an SQLite database, has the names of the files and
lists their chunks. A full node has its own catalog on its disk, and any disk may have snapshots of it among the chunks.

This program only reads the disks. It writes to the destination and to one temporary folder, starts no other program,
and uses no network. `run`, near the end, has the steps in order. format.md specifies every byte, and each part of this
file names its section there.
"""

# ruff: noqa: SIM108  # a decision gets its own lines here
# Python 3.8 must be able to parse this file, or it would not get to the message below.
import argparse
import base64
import copy
import errno
import hashlib
import json
import os
import re
import shutil
import sqlite3
import stat
import struct
import sys
import tempfile
import time
import zlib
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

try:
    if sys.version_info < (3, 11):  # noqa: UP036
        raise ImportError

    import msgpack
    from blake3 import blake3
    from cryptography.exceptions import InvalidSignature, InvalidTag
    from cryptography.hazmat.primitives.ciphers import Cipher
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from cryptography.hazmat.primitives.ciphers.algorithms import ChaCha20
    from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap
    from cryptography.hazmat.primitives.poly1305 import Poly1305

    if sys.version_info >= (3, 14):
        from compression import zstd
    else:
        from backports import zstd
except ImportError:
    libraries = "blake3 cryptography msgpack"
    if sys.version_info < (3, 14):
        libraries += " backports.zstd"
    sys.exit(f"This needs Python 3.11 or newer, and libraries. See README-dfs.txt: pip install {libraries}")


# ======================================================================================================================
# Messages, and reading from a disk that may be failing
# ======================================================================================================================

READ_BYTES_MAX = 9 * 1024 * 1024  # more than a chunk or a sheet has
SECTOR_BYTES = 512
PROGRESS_SECONDS = 0.2

ADD_DISKS = "Add the directories of the other disks and nodes to the command"
NEWER_READER = "a newer dfs has written it. Use the read_dfs.py that is on the disk"


class Stop(Exception):
    """The program cannot go on. The message says why."""


class Unreadable(Exception):
    """One file, snapshot or catalog cannot be read. The message says why."""


class MissingChunk(Unreadable):
    """None of the given disks has an intact copy of a chunk."""


class Report:
    """Prints the messages to standard error, and counts the problems, which decide the exit code."""

    def __init__(self) -> None:
        self.problems = 0
        self.lacks_catalog = False  # a catalog that may have newer files could not be used
        self.progress_width = 0  # of the progress line on the screen
        self.progress_due = 0.0

    def start(self) -> None:
        self.problems = 0
        self.lacks_catalog = False
        self.progress_due = 0.0

    def say(self, text: str) -> None:
        self.erase_progress()
        print(printable(text), file=sys.stderr)

    def warn(self, text: str) -> None:
        self.say(f"warning: {text}")

    def problem(self, text: str) -> None:
        self.problems += 1
        self.say(text)

    def unused_catalog(self, text: str) -> None:
        self.lacks_catalog = True
        self.problem(text)

    def progress(self, text: str) -> None:
        """Show a line on a terminal, which the next one overwrites."""
        now = time.monotonic()
        if now < self.progress_due:
            return
        self.progress_due = now + PROGRESS_SECONDS
        if sys.stderr.isatty():
            self.erase_progress()
            print(text, end="", file=sys.stderr, flush=True)
            self.progress_width = len(text)

    def erase_progress(self) -> None:
        if self.progress_width:
            blanks = " " * self.progress_width
            print(f"\r{blanks}\r", end="", file=sys.stderr, flush=True)
            self.progress_width = 0


report = Report()


def printable(text: str) -> str:
    """Escape the characters with which a file's name could control the terminal."""
    if text.isprintable():
        return text
    characters = []
    for character in text:
        if character.isprintable():
            characters.append(character)
        else:
            characters.append(ascii(character).strip("'"))
    return "".join(characters)


def date_text(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(max(0, seconds)))


def size_text(size: float) -> str:
    for unit, unit_bytes in (("TB", 10**12), ("GB", 10**9), ("MB", 10**6), ("kB", 10**3)):
        if size >= unit_bytes:
            return f"{size / unit_bytes:,.1f} {unit}"
    return f"{size:.0f} bytes"


def files_text(count: int) -> str:
    return "1 file" if count == 1 else f"{count:,} files"


def read(path: Path, offset: int = 0, size: int = READ_BYTES_MAX) -> bytes:
    """Read a range of a file. A bad sector gives zeros, so that it hides nothing else."""
    size = min(size, READ_BYTES_MAX)
    with path.open("rb") as file, suppress(OSError):
        file.seek(offset)
        return file.read(size)
    if size <= SECTOR_BYTES:
        return bytes(size)
    half = size // 2
    return read(path, offset, half) + read(path, offset + half, size - half)


def entries(directory: Path, pattern: str) -> list[Path]:
    """Return the entries of a directory whose names match the regular expression `pattern`."""
    try:
        return sorted(path for path in directory.iterdir() if re.fullmatch(pattern, path.name))
    except FileNotFoundError:
        return []
    except OSError as error:
        report.problem(f"cannot read {directory}: {error.strerror}")
        return []


def hash_of_file(path: Path) -> bytes:
    """Return the BLAKE3 of a file's content, or of a symlink's text."""
    if path.is_symlink():
        return blake3(os.readlink(bytes(path))).digest()  # noqa: PTH115  # a Path would change the text
    with path.open("rb") as file:
        return hashlib.file_digest(file, blake3).digest()  # type: ignore[type-var]


# ======================================================================================================================
# The recovery sheet (format.md, section 1)
# ======================================================================================================================

# The letters of a code.
LETTERS = "abcdefghijklmnopqrstuvwxyz234567"
BITS_PER_LETTER = 5
LETTERS_PER_GROUP = 5
GROUPS_PER_LINE = 8
# A code has no 0, 1, 8 or 9, so these stand for the letters that look alike.
LOOKALIKES = (str.maketrans("0189", "olbg"), str.maketrans("0189", "oibg"))
PREFIX = re.compile("dfsr[1li]")
TITLE = "dfs recovery sheet"
# Every code has these letters at these positions, and one mistake cannot change both.
FIXED_LETTERS = {"zttjmy": 29, "j3dovzhe": 37}
CODES_MAX = 32  # this and the next limit bound the search in a large file that is no sheet
CODE_LETTERS_MAX = 8192

# The bytes of a code.
CODE_START = b"\x01"  # its version
CODE_CLUSTER = slice(1, 17)
CODE_MARKER = slice(17, 22)
CODE_EPOCH_COUNT = slice(39, 40)  # the header of the msgpack array `epochs`, whose low four bits are its length
CODE_BYTES_WITHOUT_EPOCHS = 60
CODE_BYTES_PER_EPOCH = 36
CODE_LAST_FIELD = b"\xa5check"
CODE_BYTES_FROM_LAST_FIELD = 20
CODE_CHECKSUM_BYTES = 4


class Sheet(NamedTuple):
    cluster: bytes  # the cluster id
    secrets: dict[int, bytes]  # by epoch
    correction: str = ""  # describes the letter that was mistyped, if there was one


def read_sheet(path: Path | None) -> Sheet:
    """Read the sheet from a file, or else from standard input. Of several codes, return the newest."""
    if path is not None:
        with path.open("rb") as file:
            text = text_of(file)
    elif sys.stdin.isatty():
        text = ask_for_code()
    else:
        text = text_of(sys.stdin.buffer)
    sheets = list(sheets_in(text))
    if not sheets:
        raise Stop("the code is mistyped or incomplete. Correct it in a text file, and give that with --sheet")
    newest = max(sheets, key=lambda sheet: max(sheet.secrets))
    if newest.correction:
        report.say(f"corrected a mistyped letter: {newest.correction}")
    return newest


def text_of(file: BinaryIO) -> str:
    """Return the text of a file, with a replacement for invalid bytes."""
    data = file.read(READ_BYTES_MAX)
    return data.decode(json.detect_encoding(data), "replace")


def ask_for_code() -> str:
    """Read lines from the terminal until they have a valid code, or two are empty."""
    report.say("Type or paste the code. If nothing happens after its last line, it is mistyped: press Enter twice.")
    text = ""
    while not text.endswith("\n\n\n") and len(text) < READ_BYTES_MAX:
        line = sys.stdin.readline(READ_BYTES_MAX)
        if not line:
            break
        text += line
        is_in_heading = TITLE in text and not PREFIX.search(letters_in(text))  # a vault's name could pass for a code
        if not is_in_heading and any(sheets_in(text)):
            break
    return text


def letters_in(text: str) -> str:
    text = text.lower().replace("\\n", " ")  # JSON writes a line end like this
    return re.sub("[^a-z0-9]", "", text)


def sheets_in(text: str) -> Iterator[Sheet]:
    """Yield the sheet of each code in `text` that is valid, or that one other letter makes valid."""
    letters = letters_in(text)
    for start in code_starts(letters):
        typed = letters[start : start + CODE_LETTERS_MAX]
        readings = [typed.translate(table) for table in LOOKALIKES]
        sheet = exact_sheet(readings) or corrected_sheet(readings)
        if sheet:
            yield sheet


def code_starts(letters: str) -> list[int]:
    """Return the positions at which a code may begin: after each prefix, or else where the last code seems to be."""
    plain_letters = letters.translate(LOOKALIKES[0])
    starts = set()
    for fixed, position in FIXED_LETTERS.items():
        for match in re.finditer(fixed, plain_letters):
            if match.start() >= position:
                starts.add(match.start() - position)
    after_prefixes = {match.end() for match in PREFIX.finditer(letters)}
    prefixed_starts = sorted(starts & after_prefixes)
    if prefixed_starts:
        return prefixed_starts[:CODES_MAX]
    if not starts or PREFIX.search(letters, max(starts)):  # the real code is still to come
        return []
    return [max(starts)]


def decode_letters(letters: str) -> bytes:
    padding = "a" * (-len(letters) % 8)  # base32 works on eight letters at a time
    return base64.b32decode(letters + padding, casefold=True)


def is_valid_code(code: bytes) -> bool:
    if not code.startswith(CODE_START) or code[CODE_MARKER] != b"dfsK1":
        return False
    body = code[:-CODE_CHECKSUM_BYTES]
    return code.endswith(blake3(body).digest(CODE_CHECKSUM_BYTES))


def sheet_of(code: bytes, correction: str = "") -> Sheet:
    document = msgpack.unpackb(code[CODE_MARKER.stop : -CODE_CHECKSUM_BYTES])
    return Sheet(code[CODE_CLUSTER], dict(document["epochs"]), correction)


def exact_sheet(readings: list[str]) -> Sheet | None:
    """Return the sheet if a reading begins with a valid code. Other text may follow, so each end is tried."""
    for letters in readings:
        data = decode_letters(letters)
        for end in range(CODE_MARKER.stop, len(data) + 1):
            if is_valid_code(data[:end]):
                return sheet_of(data[:end])
    return None


def corrected_sheet(readings: list[str]) -> Sheet | None:
    """Return the sheet if replacing one letter gives a valid code, and only one."""
    corrections = {}
    for letters in dict.fromkeys(readings):
        for size in likely_sizes(decode_letters(letters)):
            for code, correction in single_corrections(letters, size):
                corrections[code] = correction
    if len(corrections) != 1:
        return None
    code, correction = corrections.popitem()
    return sheet_of(code, correction)


def likely_sizes(data: bytes) -> set[int]:
    """Return the size of a mistyped code by its number of epochs and by its last field. One of them is intact."""
    epochs = int.from_bytes(data[CODE_EPOCH_COUNT]) & 0x0F
    sizes = {CODE_BYTES_WITHOUT_EPOCHS + epochs * CODE_BYTES_PER_EPOCH}
    if CODE_LAST_FIELD in data:
        sizes.add(data.index(CODE_LAST_FIELD) + CODE_BYTES_FROM_LAST_FIELD)
    return sizes


def single_corrections(letters: str, size: int) -> Iterator[tuple[bytes, str]]:
    """Yield each valid code of `size` bytes that differs from `letters` in one letter, with a description of that."""
    spare_bits = -8 * size % BITS_PER_LETTER  # in the last letter; they are zero
    length = (8 * size + spare_bits) // BITS_PER_LETTER
    if len(letters) < length:
        return
    typed_number = 0  # all letters as one number, which is much faster to vary than a text
    for letter in letters[:length]:
        typed_number = typed_number << BITS_PER_LETTER | LETTERS.index(letter)
    for position in range(length):
        shift = BITS_PER_LETTER * (length - 1 - position)
        typed_value = LETTERS.index(letters[position])
        for value, letter in enumerate(LETTERS):
            number = typed_number + ((value - typed_value) << shift)
            code_number, spare = divmod(number, 1 << spare_bits)
            code = code_number.to_bytes(size)
            if spare == 0 and is_valid_code(code):
                yield code, describe_correction(letters[:length], position, letter)


def describe_correction(letters: str, position: int, right_letter: str) -> str:
    group, place = divmod(position, LETTERS_PER_GROUP)
    line, group_in_line = divmod(group, GROUPS_PER_LINE)
    start = group * LETTERS_PER_GROUP
    typed = letters[start : start + LETTERS_PER_GROUP]
    right = typed[:place] + right_letter + typed[place + 1 :]
    return f"group {group_in_line + 1} of line {line + 1} should be {right!r}, not {typed!r}"


# ======================================================================================================================
# The directories with chunks (format.md, section 2, "Directories")
# ======================================================================================================================

ADDED_DISK_NAME = "dfs-[0-9a-f]{12}"
DISK_ENTRIES = rf"chunks|packs|disks\.json|catalog\.sqlite|{ADDED_DISK_NAME}"
OWNER_FILES = r"marker|owner\.json|dfs-owner\.json"
OWNER_BYTES_MAX = 4096


class Disks(NamedTuple):
    directories: list[Path]  # of this cluster
    missing: list[Path]  # directories that a node uses, and that are not there


def find_disks(given: list[Path], cluster: bytes) -> Disks:
    """Find the cluster's directories: those given, their subdirectories dfs-<id>, and the disks added to a node."""
    candidates = []
    for directory in given:
        if directory.is_dir() and not os.access(directory, os.R_OK | os.X_OK):
            raise Stop(f"only an administrator may read {directory}. Put sudo before the command")
        if not entries(directory, DISK_ENTRIES):
            raise Stop(f"found no chunks in {directory}. Give the folder that has 'chunks', often var/lib/dfs")
        candidates.append(directory.resolve())
        candidates += [disk.resolve() for disk in entries(directory, ADDED_DISK_NAME)]
    for directory in given:
        names = {candidate.name for candidate in candidates}  # a disk may now be mounted elsewhere
        candidates += [disk for disk in added_disks(directory) if disk.name not in names]

    disks = Disks([], [])
    for directory in dict.fromkeys(candidates):
        owner = owner_id(directory, "cluster")
        if owner and not is_same_id(owner, cluster):
            report.problem(f"{directory} belongs to another cluster than this sheet. Look for its own sheet")
        elif not entries(directory, ".*"):
            report.problem(f"the disk {directory} is missing. Connect it, and add its directory to the command")
            disks.missing.append(directory)
        else:
            disks.directories.append(directory)
    return disks


def added_disks(data_directory: Path) -> list[Path]:
    """Return the directories that a node had on its other disks, from both copies of its list."""
    directories = []
    for name in ("disks.json", "identity/disks.json"):
        with suppress(OSError, ValueError, LookupError, TypeError):  # it is missing or damaged
            for disk in json.loads(read(data_directory / name))["disks"]:
                if disk["id"]:
                    directories.append(Path(disk["path"], f"dfs-{disk['id']}"))
    return directories


def owner_id(directory: Path, field: str) -> bytes:
    """Return the id of the "cluster" or the "node" that a directory belongs to, or b"" if that is unknown.

    The files are searched and not parsed, so that damage elsewhere in them does not matter.
    """
    id_bytes = {"cluster": 16, "node": 32}[field]
    in_msgpack = field.encode() + b"\xc4" + bytes([id_bytes])
    in_json = rf'"{field}": ?"([0-9a-f]{{{2 * id_bytes}}})'
    for path in entries(directory, OWNER_FILES):
        data = read(path, 0, OWNER_BYTES_MAX)
        if in_msgpack in data:
            start = data.index(in_msgpack) + len(in_msgpack)
            return data[start : start + id_bytes]
        match = re.search(in_json, data.decode("latin-1"))
        if match:
            return bytes.fromhex(match[1])
    return b""


def is_same_id(one: bytes, other: bytes) -> bool:
    """Compare two random ids, of which one half may be damaged."""
    half = len(other) // 2
    return one[:half] == other[:half] or one[half:] == other[half:]


# ======================================================================================================================
# Finding the chunks (format.md, section 2, "Packs")
# ======================================================================================================================

ADDRESS_BYTES = 32
PACK_ID_BYTES = 8
RECORD_HEADER = struct.Struct(">8sI4x32sI")  # pack id, size of the chunk, address, CRC-32
CRC_BYTES = 4
DELETION_SLOT = struct.Struct(">8sI4xI")  # pack id, offset of the chunk, CRC-32
SEARCH_BYTES = 2 * 1024 * 1024  # more than a chunk in a pack has
ROOT_START = b"dfsN1\0\0"  # the marker of a snapshot's root, and the high bytes of its epoch


class Place(NamedTuple):
    """The position of a chunk in a file."""

    address: bytes
    offset: int
    size: int


def has_right_crc(data: bytes) -> bool:
    """Return whether `data` ends with the CRC-32 of its other bytes."""
    return data[-CRC_BYTES:] == zlib.crc32(data[:-CRC_BYTES]).to_bytes(CRC_BYTES)


def deleted_records(disk: Path) -> set[tuple[bytes, int]]:
    """Return the pack id and the offset of each deleted chunk in the packs of a disk."""
    deleted = set()
    for path in entries(disk / "packs", "deleted"):
        slots = read(path)
        for start in range(0, len(slots), DELETION_SLOT.size):
            slot = slots[start : start + DELETION_SLOT.size]
            if len(slot) == DELETION_SLOT.size and has_right_crc(slot):
                pack_id, offset, _ = DELETION_SLOT.unpack(slot)
                deleted.add((pack_id, offset))
    return deleted


def places_in_pack(path: Path, pack_bytes: int) -> Iterator[Place]:
    pack_id = bytes.fromhex(path.name)
    record_start = 0
    while record_start + RECORD_HEADER.size <= pack_bytes:
        header = read(path, record_start, RECORD_HEADER.size)
        offset = record_start + RECORD_HEADER.size
        if header.startswith(pack_id) and has_right_crc(header):
            _, size, address, _ = RECORD_HEADER.unpack(header)
        else:  # the chunk after a damaged header may be intact, and ends where the next record begins
            rest = read(path, offset, SEARCH_BYTES)
            size = rest.find(pack_id)
            if size < 0:  # the next search overlaps with this one, in case the id is at the edge
                size = min(len(rest), SEARCH_BYTES - RECORD_HEADER.size - PACK_ID_BYTES)
            address = blake3(rest[:size]).digest()
        yield Place(address, offset, size)
        record_start = offset + size


def looks_like_root(path: Path, offset: int) -> bool:
    """Return whether a chunk begins like a root. One byte may differ, so that a damaged root is noticed."""
    start = read(path, offset, len(ROOT_START))
    equal_bytes = sum(byte == wanted for byte, wanted in zip(start, ROOT_START, strict=False))
    return equal_bytes >= len(ROOT_START) - 1


class Store:
    """The chunks on all disks. Their index is a database, so that any number of them needs little memory."""

    def __init__(self, disks: list[Path], sheet: Sheet, index: sqlite3.Connection) -> None:
        self.sheet = sheet
        self.index = index
        self.roots: dict[bytes, float] = {}  # by address: a time by which the root had arrived
        self.chunk_count = 0
        index.execute("CREATE TABLE place (address, path, at, size, PRIMARY KEY (address, path, at)) WITHOUT ROWID")
        for disk in disks:
            self.add_disk(disk)
        index.commit()

    def add_disk(self, disk: Path) -> None:
        deleted = deleted_records(disk)
        directories = entries(disk, "packs|snapshot-copy|snapshots") + entries(disk / "chunks", "[0-9a-f]{3}")
        for directory in directories:
            for path in entries(directory, "[0-9a-f]{16}|[0-9a-f]{64}"):
                try:
                    self.add_file(path, deleted)
                except OSError as error:
                    report.problem(f"cannot read {path}: {error.strerror}")

    def add_file(self, path: Path, deleted: set[tuple[bytes, int]]) -> None:
        """Index a pack, or a file that is one chunk."""
        name = bytes.fromhex(path.name)
        status = path.stat()
        places: Iterable[Place] = [Place(name, 0, status.st_size)]
        if len(name) == PACK_ID_BYTES:
            places = places_in_pack(path, status.st_size)
        for address, offset, size in places:
            if (name, offset) in deleted:
                continue
            self.index.execute("REPLACE INTO place VALUES (?, ?, ?, ?)", (address, bytes(path), offset, size))
            if path.parent.name == "snapshots" or looks_like_root(path, offset):
                arrived = self.roots.get(address, status.st_mtime)
                self.roots[address] = min(arrived, status.st_mtime)
            self.chunk_count += 1
            report.progress(f"searching the disks: {self.chunk_count:,} chunks")

    def sealed_chunk(self, address: bytes) -> bytes:
        """Return an intact copy of a chunk, still encrypted."""
        for path, offset, size in self.index.execute("SELECT path, at, size FROM place WHERE address = ?", (address,)):
            with suppress(OSError):
                data = read(Path(os.fsdecode(path)), offset, size)
                if blake3(data).digest() == address:
                    return data
        raise MissingChunk(f"the chunk {short_name(address)} is missing or damaged")


def short_name(digest: bytes) -> str:
    """Return the eight hex digits by which messages name a chunk, a snapshot, a catalog or a node."""
    return digest[:4].hex()


# ======================================================================================================================
# Decrypting (format.md, section 3)
# ======================================================================================================================

NONCE = bytes(12)  # each secret encrypts only one text
PREFIX_BYTES_MIN = 8  # zstd accepts no shorter prefix

# A sealed part.
PART_MARKER_AND_EPOCH = slice(0, 9)
PART_EPOCH = slice(5, 9)
PART_SEED = slice(9, 25)
PART_CIPHERTEXT = slice(25, None)
PART_LABELS = {"snapshot": b"root", "manifest": b"part"}

# A page, which lists chunks.
PAGE_HEADER = struct.Struct(">5sxIH")  # marker, epoch, number of chunks
PLAIN_ENTRY = struct.Struct(">32sI")  # secret, length
COMPRESSED_ENTRY = struct.Struct(">32sII20x3H")  # secret, length, length of the frame, numbers of three bases
BASE_ENTRY = struct.Struct(">32sII")  # secret, length, length of the frame


class Chunk(NamedTuple):
    address: bytes
    epoch: int
    secret: bytes
    length: int
    frame_length: int = 0  # if it is compressed
    bases: tuple["Chunk", ...] = ()  # if it is a delta


def epoch_of(sealed_part: bytes) -> int:
    return int.from_bytes(sealed_part[PART_EPOCH])


def part_cipher(sheet: Sheet, sealed: bytes, kind: str, identity: list[bytes]) -> tuple[AESGCM, bytes]:
    """Return the cipher and the context of a sealed part. `kind` is "snapshot" or "manifest"."""
    epoch = epoch_of(sealed)
    if epoch not in sheet.secrets:
        raise Unreadable(f"it needs a sheet of epoch {epoch} or later. Look for a newer sheet")
    context = sealed[PART_MARKER_AND_EPOCH]
    for field in (sheet.cluster, *identity):
        context += len(field).to_bytes(4) + field
    master = blake3(sheet.secrets[epoch], derive_key_context=f"dfs v1 {kind} secret from cluster secret").digest()
    part_secret = blake3(PART_LABELS[kind] + context + sealed[PART_SEED], key=master).digest()
    return AESGCM(part_secret), context


def open_part(sheet: Sheet, sealed: bytes, kind: str, identity: list[bytes]) -> bytes:
    cipher, context = part_cipher(sheet, sealed, kind, identity)
    try:
        return cipher.decrypt(NONCE, sealed[PART_CIPHERTEXT], context)
    except InvalidTag:
        raise Unreadable(f"the {kind} is damaged") from None


def chunks_in_page(page: bytes, joined_addresses: bytes) -> Iterator[Chunk]:
    """Decode a page, which has an entry for each chunk and then one for each base."""
    marker, epoch, count = PAGE_HEADER.unpack_from(page)
    body = page[PAGE_HEADER.size :]

    def address(position: int) -> bytes:
        start = position * ADDRESS_BYTES
        return joined_addresses[start : start + ADDRESS_BYTES]

    if marker == b"dfsM1":
        for position, (secret, length) in enumerate(PLAIN_ENTRY.iter_unpack(body)):
            yield Chunk(address(position), epoch, secret, length)
    elif marker == b"dfsM3":
        bases_start = count * COMPRESSED_ENTRY.size
        all_bases = []
        for position, (secret, length, frame_length) in enumerate(BASE_ENTRY.iter_unpack(body[bases_start:]), count):
            all_bases.append(Chunk(address(position), epoch, secret, length, frame_length))
        for position, entry in enumerate(COMPRESSED_ENTRY.iter_unpack(body[:bases_start])):
            secret, length, frame_length, *base_numbers = entry
            bases = tuple(all_bases[number - 1] for number in base_numbers if number)
            yield Chunk(address(position), epoch, secret, length, frame_length, bases)
    else:
        raise Unreadable(NEWER_READER)


def chunk_content(store: Store, chunk: Chunk) -> bytes:
    header = b"dfsC1" + chunk.epoch.to_bytes(4) + store.sheet.cluster
    try:
        padded = AESGCM(chunk.secret).decrypt(NONCE, store.sealed_chunk(chunk.address), header)
    except InvalidTag:  # a damaged catalog has named another chunk
        raise Unreadable("the manifest is damaged") from None
    if not chunk.frame_length:
        return padded[: chunk.length]
    prefix = b"".join(chunk_content(store, base) for base in chunk.bases)
    return decompress(padded[: chunk.frame_length], prefix)


def decompress(frame: bytes, prefix: bytes) -> bytes:
    dictionary = None
    if len(prefix) >= PREFIX_BYTES_MIN:
        dictionary = zstd.ZstdDict(prefix, is_raw=True).as_prefix
    return zstd.ZstdDecompressor(dictionary).decompress(frame, READ_BYTES_MAX)


# ======================================================================================================================
# Snapshots (format.md, section 4)
# ======================================================================================================================

FORMATS = WHOLE, DELTA, SEGMENT = 1, 2, 3
NUMBERS_MAX = 3_000_000  # a snapshot each minute for five years
NUMBERS_MIN = 1000  # that are still tried after several roots have not opened
AES_BLOCK_BYTES = 16
ROOT_FIRST_FIELD = b"\xa6format"
DELTA_HEADER = struct.Struct(">QII")  # start and length of a range in the base, length of the frame

Root = dict[str, Any]  # the fields of an opened root


class Snapshot(NamedTuple):
    log_index: int
    time: float
    number: int
    address: bytes  # of its root

    @property
    def name(self) -> str:
        return short_name(self.address)

    def __str__(self) -> str:
        return f"snapshot {self.name} of {date_text(self.time)}"


class UnopenedRoot(NamedTuple):
    address: bytes
    reason: str
    may_be_newest: bool


def find_snapshots(store: Store) -> tuple[list[Snapshot], list[UnopenedRoot]]:
    """Open all roots. Return the snapshots, and the roots that do not open."""
    snapshots = []
    failures = []
    number = 0
    reach = NUMBERS_MAX
    for address in sorted(store.roots, key=store.roots.__getitem__):
        sealed = b""
        try:
            sealed = store.sealed_chunk(address)
            number = find_root_number(store.sheet, sealed, number, reach)
            root = open_root(store.sheet, sealed, number)
        except Unreadable as error:
            failures.append((address, epoch_of(sealed), with_remedy(error)))
            if epoch_of(sealed) in store.sheet.secrets:  # a search in vain takes long
                reach = max(NUMBERS_MIN, reach // 4)
            continue
        seconds = root.get("taken_ms", 0) / 1000 or store.roots[address]
        snapshots.append(Snapshot(root["taken_at"], seconds, number, address))

    newest_time = 0.0
    if snapshots:
        newest = max(snapshots)
        newest_time = min(newest.time, store.roots[newest.address])  # either clock may be wrong
    unopened = []
    for address, epoch, reason in failures:
        may_be_newest = epoch > max(store.sheet.secrets) or store.roots[address] >= newest_time
        unopened.append(UnopenedRoot(address, reason, may_be_newest))
    return snapshots, unopened


def with_remedy(error: Unreadable) -> str:
    return f"{error}. {ADD_DISKS}" if isinstance(error, MissingChunk) else str(error)


def find_root_number(sheet: Sheet, sealed: bytes, near: int, reach: int) -> int:
    """Return a root's snapshot number, which is a part of its secret. Those within `reach` of `near` are tried."""
    first_block = sealed[PART_CIPHERTEXT][:AES_BLOCK_BYTES]
    for distance in range(reach):
        report.progress("opening the snapshots")
        for number in (near + distance, near - distance):
            if number < 1:
                continue
            cipher, _ = part_cipher(sheet, sealed, "snapshot", [number.to_bytes(8)])
            plain_block = cipher.encrypt(NONCE, first_block, None)[:AES_BLOCK_BYTES]  # encrypting again decrypts
            if ROOT_FIRST_FIELD in plain_block:
                return number
    raise Unreadable("this sheet does not open it. Look for the sheet of its cluster")


def open_root(sheet: Sheet, sealed: bytes, number: int) -> Root:
    root: Root = msgpack.unpackb(open_part(sheet, sealed, "snapshot", [number.to_bytes(8)]))
    return root


def write_root_content(store: Store, root: Root, path: Path) -> None:
    """Write the chunks that a root lists to `path`."""
    chunks: list[Chunk] = []
    for addresses, page in root["pages"]:
        chunks += chunks_in_page(page, addresses)
    with path.open("wb") as file:
        for position, chunk in enumerate(chunks):
            report.progress(f"reading a snapshot: {position / len(chunks):.0%}")
            try:
                content = chunk_content(store, chunk)
            except MissingChunk:
                if not root.get("group"):
                    raise
                content = rebuild_from_parity(store, root, chunks, position)
            file.write(content)


def rebuild_from_parity(store: Store, root: Root, chunks: list[Chunk], lost_position: int) -> bytes:
    """Return the content of a lost chunk. The parity chunk of its group is the inverted XOR of that group."""
    group_number, place_in_group = divmod(lost_position, root["group"])
    group_start = group_number * root["group"]
    group = chunks[group_start : group_start + root["group"]]
    lost = group.pop(place_in_group)
    address, secret, length = root["spares"][group_number]
    parity = Chunk(address, root["epoch"], secret, length)
    bits = (1 << 8 * length) - 1  # all ones, which inverts
    for chunk in (*group, parity):
        bits ^= int.from_bytes(chunk_content(store, chunk), "little")
    padded: bytes = bits.to_bytes(length, "little")
    return padded[: lost.length]


def write_catalog_of_root(store: Store, root: Root, path: Path) -> None:
    """Write the catalog file of a root of the format WHOLE or DELTA to `path`, and verify it."""
    if root["format"] == DELTA:
        base_path = path.with_name("base")
        delta_path = path.with_name("delta")
        write_root_content(store, root["base"], base_path)
        write_root_content(store, root, delta_path)
        with delta_path.open("rb") as delta, path.open("wb") as whole:
            while header := delta.read(DELTA_HEADER.size):
                start, length, frame_length = DELTA_HEADER.unpack(header)
                prefix = read(base_path, start, length)
                whole.write(decompress(delta.read(frame_length), prefix))
    else:
        write_root_content(store, root, path)
    if hash_of_file(path) != root["hash"]:
        raise Unreadable("its catalog has the wrong hash")


# ======================================================================================================================
# The encrypted databases of a node with autolock (format.md, section 5, "A locked node")
# ======================================================================================================================

MARKER_FILES = ("marker", "identity/marker")
LOCKED_MARKERS = {b"dfsF6", b"dfsF7", b"dfsF9"}
CONVERTING_MARKER = b"dfsF8"
CONVERTED_FILES = "converting/new"
SLOTS_FILES = ("autolock", "identity/autolock")
SLOTS_MAP_AT = len(b"dfsL1") + 16  # the marker and a checksum are skipped, because unwrapping verifies a slot

# An encrypted page.
PAGE_RESERVED_BYTES = 32
PAGE_NONCE = slice(-32, -20)
PAGE_COUNTER = slice(-20, -16)
PAGE_AUTHENTICATED = slice(0, -16)
PAGE_TAG = slice(-16, None)
FIRST_PAGE_CLEAR_BYTES = 24
CHACHA_BLOCK_BYTES = 64
CHACHA_COUNTER_END = 2**32


class Page(NamedTuple):
    """A page of a database."""

    data: bytes
    is_intact: bool


def markers_of(data_directory: Path) -> set[bytes]:
    """Return the first bytes of both copies of the file `marker`, which tell the format of a data directory."""
    markers = set()
    for name in MARKER_FILES:
        with suppress(OSError):
            markers.add(read(data_directory / name, 0, len(CONVERTING_MARKER)))
    return markers


def file_trees(data_directory: Path) -> list[Path]:
    """Return the directories with a node's files. A file in an earlier one replaces that of its name in a later one.

    There are two if the node stopped while autolock was being turned on or off, after all converted copies were whole.
    """
    if CONVERTING_MARKER in markers_of(data_directory):
        return [data_directory / CONVERTED_FILES, data_directory]
    return [data_directory]


def node_files(data_directory: Path, name: str) -> list[Path]:
    """Return the files of a node that have this name, the valid one first."""
    return [tree / name for tree in file_trees(data_directory) if (tree / name).is_file()]


def sheet_slots(path: Path) -> list[tuple[int, bytes, bytes]]:
    """Return the epoch, the salt and the wrapped disk secret of each slot for a sheet. A damaged file has none."""
    with suppress(OSError, ValueError, LookupError, TypeError):
        slots = msgpack.unpackb(read(path, SLOTS_MAP_AT), strict_map_key=False)["sheets"]
        return [(int(slot["epoch"]), slot["salt"], slot["wrapped"]) for slot in slots]
    return []


def page_secret_of(data_directory: Path, sheet: Sheet) -> bytes | None:
    """Return the secret of a node's databases, or None if it has no autolock. Raises Unreadable if it stays locked."""
    paths = [path for name in SLOTS_FILES for path in node_files(data_directory, name)]
    if not paths and not markers_of(data_directory) & LOCKED_MARKERS:
        return None
    slots = [slot for path in paths for slot in sheet_slots(path)]
    for epoch, salt, wrapped in slots:
        with suppress(KeyError, InvalidUnwrap, ValueError, TypeError):  # the slot is for another sheet, or damaged
            wrapping_secret = blake3(sheet.secrets[epoch] + salt, derive_key_context="dfs v1 autolock, sheet").digest()
            disk_secret = aes_key_unwrap(wrapping_secret, wrapped)
            return blake3(disk_secret, derive_key_context="dfs v1 autolock, databases").digest()

    lacking_epochs = {epoch for epoch, _, _ in slots} - sheet.secrets.keys()
    if lacking_epochs:
        raise Unreadable(f"it needs a sheet of epoch {min(lacking_epochs)} or later. Look for a newer sheet")
    if slots:
        raise Unreadable("this sheet does not open it. Look for another sheet")
    raise Unreadable("the file 'autolock' with its key, and the copy in the folder 'identity', are missing or damaged")


def chacha20(secret: bytes, nonce: bytes, counter: int, data: bytes) -> bytes:
    counter %= CHACHA_COUNTER_END
    before_wrap = (CHACHA_COUNTER_END - counter) * CHACHA_BLOCK_BYTES
    if len(data) > before_wrap:  # the counter starts again at 0, which the library does not do
        return chacha20(secret, nonce, counter, data[:before_wrap]) + chacha20(secret, nonce, 0, data[before_wrap:])
    return Cipher(ChaCha20(secret, counter.to_bytes(4, "little") + nonce), None).decryptor().update(data)


def decrypt_page(page_secret: bytes, number: int, stored: bytes) -> Page:
    """Decrypt a page, also if it is damaged: a wrong bit mostly changes only that bit of the result."""
    if not any(stored):  # SQLite has never written it; if that is wrong, the check of the structure notices
        return Page(stored, is_intact=True)
    nonce = stored[PAGE_NONCE]
    counter = int.from_bytes(stored[PAGE_COUNTER], "little") ^ number
    one_time_secrets = chacha20(page_secret, nonce, counter, bytes(CHACHA_BLOCK_BYTES))
    tag_secret, content_secret = one_time_secrets[:32], one_time_secrets[32:]
    start = b""
    if number == 1:
        start = SQLITE_MARKER + stored[len(SQLITE_MARKER) : FIRST_PAGE_CLEAR_BYTES]
    content = chacha20(content_secret, nonce, counter + 1, stored[len(start) : -PAGE_RESERVED_BYTES])
    data = start + content + bytes(PAGE_RESERVED_BYTES)
    try:
        Poly1305.verify_tag(tag_secret, stored[PAGE_AUTHENTICATED], stored[PAGE_TAG])
    except InvalidSignature:
        return Page(data, is_intact=False)
    return Page(data, is_intact=True)


# ======================================================================================================================
# A full node's own catalog (format.md, section 5, "A full node's own catalog")
#
# SQLite never opens the file on the disk, because it would write there. Nor does it verify the checksums of the pages,
# and it silently ignores a write-ahead log from its first damaged byte on. So this part reads the pages itself.
# ======================================================================================================================

CATALOG_NAMES = r"catalog(\.given-up-.+)?\.sqlite"
FORMER_DIRECTORIES = r"former-\d+|former\.partial"

# The header of a database, at the start of its first page.
SQLITE_MARKER = b"SQLite format 3\0"
DATABASE_HEADER_BYTES = 100
HEADER_PAGE_SIZE = slice(16, 18)
HEADER_JOURNAL_MODE = slice(18, 20)
HEADER_RESERVED_AT = 20  # the number of bytes that SQLite leaves free at the end of each page
WITHOUT_WRITE_AHEAD_LOG = b"\x01\x01"
CATALOG_APPLICATION_ID = int.from_bytes(b"dfsC")
PAGE_SIZES = (512, 1024, 2048, 4096, 8192, 16384, 32768)
USUAL_PAGE_BYTES = 1024
PAGE_CHECKSUM = struct.Struct("<II")

# A write-ahead log is a header and a sequence of frames, each with a header and a page.
WAL_HEADER_BYTES = 32
WAL_BYTE_ORDER_AT = 3
WAL_CHECKED = slice(0, 24)
WAL_SALTS = slice(16, 24)
WAL_CHECKSUM = slice(24, 32)
FRAME_HEADER_BYTES = 24
FRAME_PAGE_NUMBER = slice(0, 4)
FRAME_PAGE_COUNT = slice(4, 8)  # of the database; it is 0 unless the frame ends a transaction
FRAME_CHECKED = slice(0, 8)
FRAME_SALTS = slice(8, 16)
FRAME_CHECKSUM = slice(16, 24)
TWO_WORDS = struct.Struct(">II")


def sqlite_checksum(data: bytes, start: tuple[int, ...] = (0, 0), byte_order: str = "<") -> tuple[int, int]:
    first, second = start
    for even_word, odd_word in struct.iter_unpack(f"{byte_order}II", data):
        first = (first + even_word + second) & 0xFFFFFFFF
        second = (second + odd_word + first) & 0xFFFFFFFF
    return first, second


def has_right_checksum(page: bytes) -> bool:
    checksum = sqlite_checksum(page[: -PAGE_CHECKSUM.size])
    return page.endswith(PAGE_CHECKSUM.pack(*checksum))


def read_exactly(file: BinaryIO, offset: int, size: int) -> bytes | None:
    """Read a range of an open file. Returns None if the file ends earlier, or has a bad sector there."""
    try:
        file.seek(offset)
        data = file.read(size)
    except OSError:
        return None
    return data if len(data) == size else None


class Frame(NamedTuple):
    page_offset: int  # in the write-ahead log
    is_intact: bool


class WriteAheadLog:
    """The newest pages of a database, which SQLite had not yet copied into its file."""

    def __init__(self) -> None:
        self.frames: dict[int, Frame] = {}  # by page number: its last frame in a finished transaction
        self.page_count = 0  # of the database after the last transaction, if that is known
        self.is_damaged = False
        self.intact_start: WriteAheadLog | None = None  # of a damaged log: the transactions before the damage
        self.has_intact_rest = False  # whether a whole transaction follows the damage

    def scan(self, path: Path, page_bytes: int) -> None:
        """Find and verify the frames. Those after a damaged one are kept too, because each can be verified alone."""
        header = read(path, 0, WAL_HEADER_BYTES)
        if len(header) < WAL_HEADER_BYTES:
            return
        byte_order = ">" if header[WAL_BYTE_ORDER_AT] & 1 else "<"
        salts = header[WAL_SALTS]
        previous_checksum = TWO_WORDS.unpack(header[WAL_CHECKSUM])
        if sqlite_checksum(header[WAL_CHECKED], byte_order=byte_order) != previous_checksum:
            self.is_damaged = True
            salts = read(path, WAL_HEADER_BYTES, FRAME_HEADER_BYTES)[FRAME_SALTS]

        transaction = {}
        has_bad_frame = False  # in this transaction
        frame_bytes = FRAME_HEADER_BYTES + page_bytes
        with path.open("rb", buffering=0) as file:
            for offset in range(WAL_HEADER_BYTES, path.stat().st_size - frame_bytes + 1, frame_bytes):
                report.progress("checking a write-ahead log")
                frame = read_exactly(file, offset, frame_bytes) or bytes(frame_bytes)
                checked_bytes = frame[FRAME_CHECKED] + frame[FRAME_HEADER_BYTES:]
                start_checksum = previous_checksum
                previous_checksum = TWO_WORDS.unpack(frame[FRAME_CHECKSUM])
                if not is_same_id(frame[FRAME_SALTS], salts):  # left from an earlier use of the file, or destroyed
                    has_bad_frame = True
                    continue
                is_intact = sqlite_checksum(checked_bytes, start_checksum, byte_order) == previous_checksum
                if not is_intact or frame[FRAME_SALTS] != salts:
                    has_bad_frame = True
                page_number = int.from_bytes(frame[FRAME_PAGE_NUMBER])
                transaction[page_number] = Frame(offset + FRAME_HEADER_BYTES, is_intact)
                page_count = int.from_bytes(frame[FRAME_PAGE_COUNT])
                if page_count:  # bad frames are normal only after the end of the last transaction
                    if has_bad_frame and not self.is_damaged:
                        self.intact_start = copy.deepcopy(self)
                        self.is_damaged = True
                    if self.is_damaged and not has_bad_frame:
                        self.has_intact_rest = True
                    self.frames.update(transaction)
                    self.page_count = page_count if is_intact else 0
                    transaction = {}
                    has_bad_frame = False


class DatabaseFile:
    """The pages of a database on a disk, as its write-ahead log has changed them."""

    def __init__(self, path: Path, page_secret: bytes | None, open_files: ExitStack) -> None:
        self.page_secret = page_secret
        self.file = open_files.enter_context(path.open("rb", buffering=0))
        self.page_bytes = int.from_bytes(read(path, 0, DATABASE_HEADER_BYTES)[HEADER_PAGE_SIZE])
        if self.page_bytes not in PAGE_SIZES:
            self.page_bytes = USUAL_PAGE_BYTES
        self.pages_in_file = path.stat().st_size // self.page_bytes
        self.changed_time = path.stat().st_mtime

        self.wal = WriteAheadLog()
        wal_path = path.with_name(f"{path.name}-wal")
        if wal_path.is_file():
            self.wal_file = open_files.enter_context(wal_path.open("rb", buffering=0))
            self.wal.scan(wal_path, self.page_bytes)
            self.changed_time = max(self.changed_time, wal_path.stat().st_mtime)

        if page_secret:  # the tag of each page serves as its checksum
            self.has_checksums = True
            self.reserved_bytes = PAGE_RESERVED_BYTES
        else:
            first_page = read(path, 0, self.page_bytes).ljust(self.page_bytes, b"\0")
            self.has_checksums = declares_checksums(first_page)
            self.reserved_bytes = PAGE_CHECKSUM.size if self.has_checksums else first_page[HEADER_RESERVED_AT]

    @property
    def page_count(self) -> int:
        return self.wal.page_count or self.pages_in_file

    def with_log(self, wal: WriteAheadLog) -> "DatabaseFile":
        """Return this database as a part of its write-ahead log has changed it."""
        other = copy.copy(self)
        other.wal = wal
        return other

    def page(self, number: int) -> Page:
        """Return a page. They are numbered from 1."""
        frame = self.wal.frames.get(number)
        if frame:
            data = read_exactly(self.wal_file, frame.page_offset, self.page_bytes)
        else:
            data = read_exactly(self.file, (number - 1) * self.page_bytes, self.page_bytes)
        if data is None:
            return Page(bytes(self.page_bytes), is_intact=False)
        if self.page_secret:
            return decrypt_page(self.page_secret, number, data)
        if frame:  # the checksum of the frame covers the page, whose own need not be up to date
            return Page(data, frame.is_intact)
        return Page(data, is_intact=not self.has_checksums or has_right_checksum(data))

    def copy_to(self, path: Path) -> str:
        """Write the pages to one ordinary database. Stop at any damage, and return its description, or else ""."""
        if self.wal.is_damaged:
            return "its write-ahead log, which has the newest changes, is damaged"
        with path.open("wb") as target:
            for number in range(1, self.page_count + 1):
                report.progress(f"checking a catalog: {number / self.page_count:.0%}")
                page = self.page(number)
                if not page.is_intact:
                    return f"its page {number:,} is damaged"
                target.write(page.data)
            target.seek(HEADER_JOURNAL_MODE.start)
            target.write(WITHOUT_WRITE_AHEAD_LOG)
        return ""


def open_database(data_directory: Path, path: Path, sheet: Sheet, open_files: ExitStack) -> DatabaseFile:
    """Open a database of a node. Raises Unreadable if it is encrypted, and the sheet does not open it."""
    page_secret = None
    if read(path, 0, len(SQLITE_MARKER)) != SQLITE_MARKER:
        page_secret = page_secret_of(data_directory, sheet)
    return DatabaseFile(path, page_secret, open_files)


def declares_checksums(first_page: bytes) -> bool:
    """Return whether a database has checksums, also if its header is damaged."""
    if not first_page.startswith(SQLITE_MARKER):
        return True
    if first_page[HEADER_RESERVED_AT] == PAGE_CHECKSUM.size:
        return any(first_page[-PAGE_CHECKSUM.size :])  # a copy by another program has only the room for them
    repaired = bytearray(first_page)
    repaired[HEADER_RESERVED_AT] = PAGE_CHECKSUM.size
    return has_right_checksum(bytes(repaired))


class OwnCatalog(NamedTuple):
    log_index: int
    time: float
    path: Path
    file: DatabaseFile
    is_torn: bool = False  # the end of its write-ahead log is left out
    is_fallback: bool = False  # it leaves out intact transactions too, and only serves instead of an older snapshot

    @property
    def name(self) -> str:
        return short_name(blake3(bytes(self.path) + b"/" * self.is_fallback).digest())

    def __str__(self) -> str:
        return f"catalog {self.name} of {date_text(self.time)} in {self.path}"


def find_catalogs(disks: list[Path], sheet: Sheet, open_files: ExitStack) -> list[OwnCatalog]:
    """Return the cluster's catalogs on the disks."""
    catalogs = []
    for disk in disks:
        for path in catalog_paths(disk):
            try:
                catalog = examine_catalog(disk, path, sheet, open_files)
            except OSError as error:
                report.unused_catalog(f"cannot read {path}: {error.strerror}")
                continue
            except Unreadable as error:
                report.unused_catalog(f"the catalog {path} may have the newest files, but stays locked: {error}")
                continue
            if catalog:
                catalogs += after_power_cut(catalog)
    return catalogs


def catalog_paths(disk: Path) -> list[Path]:
    """Return the catalogs of a node, also those that it has set aside in a recovery."""
    paths: dict[Path, Path] = {}
    for tree in file_trees(disk):
        for directory in (tree, *entries(tree, FORMER_DIRECTORIES)):
            for path in entries(directory, CATALOG_NAMES):
                paths.setdefault(path.relative_to(tree), path)
    return list(paths.values())


def after_power_cut(catalog: OwnCatalog) -> list[OwnCatalog]:
    """Return the states that a catalog offers if a power cut may have torn the end of its write-ahead log.

    A node does not wait for that log to reach the disk, so the transactions before the first gap are a sound catalog.
    """
    wal = catalog.file.wal
    if wal.intact_start is None:
        return [catalog]
    start = catalog.file.with_log(wal.intact_start)
    log_index = RawTables(start).single_value("applied")
    copied_index = RawTables(catalog.file.with_log(WriteAheadLog())).single_value("applied")
    # SQLite flushes frames before it copies them into the file. If it has copied later ones, this is real damage.
    if not isinstance(log_index, int) or (isinstance(copied_index, int) and copied_index > log_index):
        return [catalog]
    torn = catalog._replace(log_index=log_index, file=start, is_torn=True)
    if wal.has_intact_rest:
        return [catalog, torn._replace(is_fallback=True)]
    return [torn]


def examine_catalog(disk: Path, path: Path, sheet: Sheet, open_files: ExitStack) -> OwnCatalog | None:
    """Read the cluster and the log index of a catalog. Returns None if it is of no use."""
    if not path.is_file():
        return None
    file = open_database(disk, path, sheet, open_files)
    tables = RawTables(file)
    owner = tables.single_value("cluster")
    if isinstance(owner, bytes) and not is_same_id(owner, sheet.cluster):
        report.warn(f"ignoring {path}, which belongs to another cluster than this sheet")
        return None
    log_index = tables.single_value("applied")
    if log_index == 0 and not file.wal.is_damaged:  # the node had not received anything yet
        return None
    if not isinstance(log_index, int):  # loading the catalog will report the damage
        log_index = 0
    return OwnCatalog(log_index, file.changed_time, path, file)


# ======================================================================================================================
# The rows of a catalog that may be damaged (format.md, section 5, "A damaged catalog")
#
# SQLite gives up at the first damaged page of a table. This part goes on with the next one. It follows the sections
# "B-tree Pages" and "Record Format" of SQLite's document "Database File Format".
# ======================================================================================================================

# The kinds of pages. A table without a rowid is stored like an index.
INDEX_INTERIOR, TABLE_INTERIOR, INDEX_LEAF, TABLE_LEAF = 2, 5, 10, 13
LEAF_HEADER = struct.Struct(">B2xH3x")  # kind, number of cells
PAGE_NUMBER = struct.Struct(">I")
CELL_OFFSET = struct.Struct(">H")
SCHEMA_ROOT_PAGE = 1

# The types of the values in a record.
NULL_TYPE = 0
INTEGER_BYTES = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8}  # by type
INTEGER_CONSTANTS = {8: 0, 9: 1}  # by type
FIRST_STRING_TYPE = 12  # from here on, even types are bytes and odd ones are text

NONSENSE = (ValueError, IndexError, struct.error)  # the errors from decoding damaged bytes

Row = list[Any]

# The tables that this program uses. The checks of their types reject most of the rows that damage has changed.
SALVAGED_TABLES = {
    "current": ("key", "key TEXT, number INT"),
    "version": (
        "key, number",
        "key TEXT, number INT, version_id BLOB, size INT, mtime_ns INT, mode INT, stored_ms INT, chunks INT,"
        " removed INT, page_count INT, content_token BLOB, stored_by BLOB, log_index INT, log_ms INT",
    ),
    "head": ("number", "number INTEGER, sealed BLOB"),
    "page": (
        "version_id, number",
        "version_id BLOB, number INT, addresses BLOB, chunk_bytes INT, tail_bytes INT, sealed BLOB",
    ),
    "move": ("key, number", "key TEXT, number INT, source INT, target TEXT, arrival INT, start INT"),
    "generation": ("number", "number INT, generation_id BLOB, lifted INT, log_index INT"),
    "snapshot": (
        "number",
        "number INT, taken_at INT, epoch INT, snapshot_id BLOB, root BLOB, root_bytes INT, size INT, log_index INT,"
        " log_ms INT",
    ),
}
TYPE_NAMES = {"TEXT": "text", "BLOB": "blob", "INT": "integer", "INTEGER": "integer"}
UNKNOWN_LOG_INDEX = 2**62  # higher than any real one


def read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Return the number at `offset`, and the offset after it. Each byte has 7 bits of it, but a ninth has 8."""
    number = 0
    for position in range(offset, offset + 8):
        number = number << 7 | data[position] & 0x7F
        if data[position] < 0x80:
            return number, position + 1
    return number << 8 | data[offset + 8], offset + 9


def decode_record(record: bytes) -> Row:
    """Return the values of a row. A record has the size of its header, the type of each value, and then the values."""
    header_bytes, type_offset = read_varint(record, 0)
    offset = header_bytes
    row: Row = []
    while type_offset < header_bytes:
        value_type, type_offset = read_varint(record, type_offset)
        if value_type == NULL_TYPE:
            row.append(None)
        elif value_type in INTEGER_CONSTANTS:
            row.append(INTEGER_CONSTANTS[value_type])
        elif value_type in INTEGER_BYTES:
            end = offset + INTEGER_BYTES[value_type]
            row.append(int.from_bytes(record[offset:end], signed=True))
            offset = end
        elif value_type >= FIRST_STRING_TYPE:
            size, is_text = divmod(value_type - FIRST_STRING_TYPE, 2)
            value = record[offset : offset + size]
            row.append(value.decode() if is_text else value)
            offset += size
        else:
            raise ValueError("a catalog has no value of this type")
    return row


class RawTables:
    """Reads the rows of a catalog's tables from its pages."""

    def __init__(self, file: DatabaseFile) -> None:
        self.file = file
        self.usable_bytes = file.page_bytes - file.reserved_bytes
        self.gaps = 0  # the number of pages and rows that were skipped
        self.root_pages = {}
        for row in self.walk(SCHEMA_ROOT_PAGE, only_intact=False):
            with suppress(*NONSENSE):
                kind, name, _, root_page, _ = row
                if kind == "table" and isinstance(root_page, int):
                    self.root_pages[name] = root_page

    def rows(self, table: str, *, only_intact: bool = False) -> Iterator[Row]:
        """Yield the readable rows of a table. With `only_intact`, skip all pages that have a wrong checksum."""
        if table in self.root_pages:
            yield from self.walk(self.root_pages[table], only_intact)
        else:
            self.gaps += 1

    def single_value(self, table: str) -> Any:
        """Return the second column of a table with one row, or None if it is damaged."""
        for row in self.rows(table, only_intact=True):
            with suppress(*NONSENSE):
                return row[1]
        return None

    def walk(self, root_page: int, only_intact: bool) -> Iterator[Row]:
        """Yield the rows in a tree of pages."""
        waiting = [root_page]
        parents = set()  # a damaged page may point back to one of them
        while waiting:
            number = waiting.pop()
            page = self.file.page(number)
            if number in parents or (only_intact and not page.is_intact):
                self.gaps += 1
                continue
            header_offset = DATABASE_HEADER_BYTES if number == SCHEMA_ROOT_PAGE else 0
            rows, children = self.decode_page(page.data, header_offset, only_intact)
            yield from rows
            if children:
                parents.add(number)
                waiting += reversed(children)

    def decode_page(self, page: bytes, header_offset: int, only_intact: bool) -> tuple[list[Row], list[int]]:
        """Return the rows in a page, and the numbers of the pages below it."""
        kind, cell_count = LEAF_HEADER.unpack_from(page, header_offset)
        offsets_start = header_offset + LEAF_HEADER.size
        is_interior = kind in (INDEX_INTERIOR, TABLE_INTERIOR)
        if not is_interior and kind not in (INDEX_LEAF, TABLE_LEAF):
            self.gaps += 1
            return [], []
        last_children: list[int] = []
        if is_interior:  # its header also has the number of its last child
            last_children += PAGE_NUMBER.unpack_from(page, offsets_start)
            offsets_start += PAGE_NUMBER.size

        rows = []
        children: list[int] = []
        for cell in range(min(cell_count, len(page) // CELL_OFFSET.size)):
            try:
                (offset,) = CELL_OFFSET.unpack_from(page, offsets_start + cell * CELL_OFFSET.size)
                if is_interior:
                    children += PAGE_NUMBER.unpack_from(page, offset)
                    offset += PAGE_NUMBER.size
                if kind != TABLE_INTERIOR:
                    rows.append(self.decode_cell(page, offset, kind, only_intact))
            except NONSENSE:
                self.gaps += 1
        return rows, children + last_children

    def decode_cell(self, page: bytes, offset: int, kind: int, only_intact: bool) -> Row:
        """Return the row in a cell. A long record continues in a chain of overflow pages."""
        record_bytes, offset = read_varint(page, offset)
        if record_bytes > READ_BYTES_MAX:
            raise ValueError("no row is that long")
        rowid = None
        if kind == TABLE_LEAF:
            rowid, offset = read_varint(page, offset)
        end = offset + self.bytes_in_cell(record_bytes, kind)
        record = bytearray(page[offset:end])
        next_page = page[end : end + PAGE_NUMBER.size]
        while len(record) < record_bytes:
            number = int.from_bytes(next_page)
            overflow = self.file.page(number)
            if number == 0 or (only_intact and not overflow.is_intact):
                raise ValueError("the chain is broken")
            next_page = overflow.data[: PAGE_NUMBER.size]
            record += overflow.data[PAGE_NUMBER.size : self.usable_bytes]
        row = decode_record(bytes(record[:record_bytes]))
        if row[0] is None:  # an INTEGER PRIMARY KEY is stored only as the rowid
            row[0] = rowid
        return row

    def bytes_in_cell(self, record_bytes: int, kind: int) -> int:
        """Return how much of a record is in its cell. The formulas are those of SQLite's document."""
        if kind == TABLE_LEAF:
            most = self.usable_bytes - 35
        else:
            most = (self.usable_bytes - 12) * 64 // 255 - 23
        if record_bytes <= most:
            return record_bytes
        least = (self.usable_bytes - 12) * 32 // 255 - 23
        remainder = least + (record_bytes - least) % (self.usable_bytes - PAGE_NUMBER.size)
        return remainder if remainder <= most else least


def salvage(file: DatabaseFile, db: sqlite3.Connection) -> None:
    """Fill the empty database `db` with the readable rows of a damaged catalog."""
    for table, (primary_key, columns) in SALVAGED_TABLES.items():
        definitions = []
        for name, kind in map(str.split, columns.split(",")):
            definitions.append(f"{name} {kind} NOT NULL CHECK (typeof({name}) = '{TYPE_NAMES[kind]}')")
        db.execute(f"CREATE TABLE {table} ({', '.join(definitions)}, PRIMARY KEY ({primary_key}))")
    tables = RawTables(file)

    # A wrong row of `current` would go unnoticed. The other rows lead to a manifest, which is verified.
    gaps_before = tables.gaps
    insert_rows(db, "current", tables.rows("current", only_intact=True))
    is_current_complete = tables.gaps == gaps_before
    for table in SALVAGED_TABLES:
        if table != "current":
            insert_rows(db, table, tables.rows(table))
    for table in ("old_head", "new_head"):  # `head` may be a view of these
        insert_rows(db, "head", tables.rows(table))

    if not is_current_complete:  # the newest version of a key is current, unless it records a removal
        db.execute(
            """INSERT OR IGNORE INTO current
            SELECT key, number FROM (SELECT key, max(number) AS number, removed FROM version GROUP BY key)
            WHERE NOT removed"""
        )
    # A file whose version is lost gets an empty one, so that it is named and its earlier versions are tried.
    db.execute(
        "INSERT OR IGNORE INTO version SELECT key, number, x'', 0, 0, 0, 0, 0, 0, 0, x'', x'', ?, 0 FROM current",
        (UNKNOWN_LOG_INDEX,),
    )
    db.commit()


def insert_rows(db: sqlite3.Connection, table: str, rows: Iterable[Row]) -> None:
    column_count = len(db.execute(f"SELECT * FROM {table}").description)
    statement = f"INSERT INTO {table} VALUES ({', '.join('?' * column_count)})"
    for count, row in enumerate(rows):
        report.progress(f"reading a damaged catalog: {count:,} rows of {table}")
        if len(row) == column_count:
            with suppress(sqlite3.IntegrityError, OverflowError):
                db.execute(statement, row)


# ======================================================================================================================
# The list of files (format.md, section 5), and the later changes in a snapshot's segments (section 6)
# ======================================================================================================================

State = Snapshot | OwnCatalog  # the files of the cluster at one log index

FOLDER_ENTRY = "‛folder"  # an empty file of this name stands for its folder
BLOCK_BYTES = 4096  # most file systems round the size of a file up to this
FIRST_STRICT_SQLITE = (3, 37)

VERSION_COLUMNS = """key, version_id, size, mtime_ns, mode & 0xFFFF, page_count,
    ifnull((SELECT sealed FROM head WHERE head.number = version.number), x'')"""
CURRENT_VERSIONS = "current JOIN version USING (key, number)"
IS_VISIBLE = "key NOT GLOB '‛uploads/*'"  # not a part of an unfinished upload
IS_FILE = f"{IS_VISIBLE} AND '/' || key NOT GLOB '*/{FOLDER_ENTRY}'"
# The key :top and those that begin with :prefix. No text has the byte FF, and the first test lets SQLite skip the rest.
IS_CHOSEN = "key BETWEEN :top AND :prefix || x'ff' AND (key = :top OR key >= :prefix)"

LOG_ENTRY_HEADER = struct.Struct(">16xBI")  # kind, length
COMMANDS_KIND = 0
FIRST_SEGMENT_VERSION = 2**62  # the versions from segments are numbered from here, and so are later than all others
LAST_VERSION = 2**63 - 1
# The effects of a command, which are the bits of one byte.
PAGES, CURRENT, GONE, SOURCE_GONE, STORED = 1, 2, 4, 8, 16
KNOWN_EFFECTS = PAGES | CURRENT | GONE | SOURCE_GONE | STORED
ASSUMED_EFFECTS = {
    "refer": PAGES,
    "commit": PAGES | CURRENT | STORED,
    "commit_locked": PAGES | CURRENT | STORED,
    "remove": GONE,
    "purge_planned": GONE,
    "mark_removed": GONE,
}
REMOVING_COMMANDS = ("remove", "mark_removed", "purge_planned", "end_version")


class Version(NamedTuple):
    """One content of a file."""

    key: str  # the file's path
    version_id: bytes
    size: int
    mtime_ns: int
    mode: int
    page_count: int
    head: bytes  # sealed


class Totals(NamedTuple):
    files: int
    size: float
    size_on_disk: float


@dataclass
class Summary:
    """The facts about a state that are known once it is loaded."""

    files: int = 0
    generation_id: bytes = b""
    damage: str = ""  # if it is not empty, files may be missing
    last_change: int = 0  # only of a damaged catalog: the log index of its newest version
    caveat: str = ""  # a warning for the user of this state


class Catalog:
    """The files of one state at a time, in a database in the temporary `directory`."""

    def __init__(self, store: Store, directory: Path) -> None:
        directory.mkdir()
        self.store = store
        self.path = directory / "catalog"
        self.db = sqlite3.connect(":memory:")
        self.base_hash = b""  # of the snapshot's catalog file that is open
        self.last_number = FIRST_SEGMENT_VERSION

    def close(self) -> None:
        """Close the database and free its space. Another state can be loaded afterwards."""
        self.db.close()
        self.base_hash = b""
        for path in self.path.parent.iterdir():
            path.unlink()

    def connect(self) -> None:
        if sqlite3.sqlite_version_info < FIRST_STRICT_SQLITE:
            remove_strict(self.path)
        self.db = sqlite3.connect(self.path)
        self.db.text_factory = lambda data: data.decode(errors="replace")

    def load(self, state: State) -> Summary:
        """Switch to a state. Raises Unreadable if that is impossible."""
        if isinstance(state, Snapshot):
            summary = self.load_snapshot(state)
        else:
            summary = self.load_own_catalog(state.file)
        (summary.files,) = self.db.execute(f"SELECT count(*) FROM current WHERE {IS_FILE}").fetchone()
        for (generation_id,) in self.db.execute("SELECT generation_id FROM generation ORDER BY number DESC LIMIT 1"):
            summary.generation_id = generation_id
        return summary

    def prepare_moves(self) -> None:
        """Add the table of renamed files, which older catalogs lack, its index, and a table for `note_removal`."""
        self.db.execute("CREATE TABLE IF NOT EXISTS move (key, number, source, target, arrival, start)")
        self.db.execute("CREATE INDEX IF NOT EXISTS move_by_target ON move (target, arrival)")
        self.db.execute("CREATE TABLE IF NOT EXISTS segment_removal (key, number, PRIMARY KEY (key, number))")

    # -- Loading a full node's own catalog

    def load_own_catalog(self, file: DatabaseFile) -> Summary:
        self.close()
        needed = file.page_count * file.page_bytes
        if needed > shutil.disk_usage(self.path.parent).free:
            raise Unreadable(
                f"its copy needs {size_text(needed)} in {self.path.parent}, whose disk is full."
                " Give --to a folder on a disk with more room"
            )
        summary = Summary()
        summary.damage = file.copy_to(self.path) or self.open_copy()
        if summary.damage:
            self.close()
            self.connect()
            salvage(file, self.db)
            if not self.db.execute("SELECT 1 FROM current").fetchall():
                raise Unreadable(f"{summary.damage}, and it lists no file")
            (summary.last_change,) = self.db.execute("SELECT max(log_index) FROM version").fetchone()
        if not file.has_checksums:
            summary.caveat = "this catalog has no checksums, so damage could hide files without notice"
        self.prepare_moves()
        return summary

    def open_copy(self) -> str:
        """Open the copied catalog. Return a description of the damage that SQLite finds in it, or else "".

        A page of zeros has a right checksum, and so has an outdated page.
        """
        try:
            self.connect()
            (application_id,) = self.db.execute("PRAGMA application_id").fetchone()
            (verdict,) = self.db.execute("PRAGMA quick_check(1)").fetchone()
        except (sqlite3.DatabaseError, UnicodeDecodeError) as error:
            return f"its structure is damaged ({error})"
        if application_id != CATALOG_APPLICATION_ID:
            return "its header is damaged"
        return "" if verdict == "ok" else "its structure is damaged"

    # -- Loading a snapshot

    def load_snapshot(self, snapshot: Snapshot) -> Summary:
        root = open_root(self.store.sheet, self.store.sealed_chunk(snapshot.address), snapshot.number)
        if root["format"] not in FORMATS:
            raise Unreadable(NEWER_READER)
        base = root
        segments = []
        if root["format"] == SEGMENT:
            base = root["base"]
            segments = [*root.get("segments", ()), root]

        if base["hash"] == self.base_hash:
            self.db.rollback()  # many snapshots share a base, so only the segments of the last one are undone
        else:
            self.close()
            write_catalog_of_root(self.store, base, self.path)
            self.connect()
            self.prepare_moves()
            self.base_hash = base["hash"]

        summary = Summary()
        for segment in segments:
            self.apply_segment(segment)
            if "effects" not in segment:
                summary.caveat = "its recent changes are unverified, because an older dfs did not record their effects"
        return summary

    def apply_segment(self, segment: Root) -> None:
        """Apply the recorded effects of the commands in a segment of the log. Only older segments need a guess."""
        path = self.path.with_name("segment")
        write_root_content(self.store, segment, path)
        recorded_effects = None
        if "effects" in segment:
            recorded_effects = iter(zstd.decompress(segment["effects"]))
        with path.open("rb") as file:
            for command in commands_in(file):
                effects = next(recorded_effects) if recorded_effects else assumed_effects(command)
                self.apply_command(command, effects)
        for values in segment.get("reverted", ()):
            self.apply_command(Version(*values)._asdict(), CURRENT | STORED)

    def apply_command(self, command: dict[str, Any], effects: int) -> None:
        if effects & ~KNOWN_EFFECTS:
            raise Unreadable(NEWER_READER)
        self.last_number += 1
        values = {**command, "new": self.last_number}
        if effects & PAGES:
            self.store_pages(command)
        if effects & STORED:
            self.store_version(values)
        if effects & CURRENT:
            self.db.execute("REPLACE INTO current VALUES (:key, :new)", values)
        if effects & GONE:
            self.db.execute("DELETE FROM current WHERE key = :key", values)
        if effects & SOURCE_GONE:
            self.db.execute("DELETE FROM current WHERE key = :source_key", values)
        self.note_removal(values)
        if command.get("purge") or command.get("type") == "purge_planned":  # only `versions` notices these two changes
            self.db.execute("UPDATE version SET removed = 1 WHERE key = :key", values)
            self.db.execute("DELETE FROM move WHERE target = :key", values)

    def note_removal(self, values: dict[str, Any]) -> None:
        """Note a command that may have removed a key. Its effects do not show that if the key was stored again."""
        if values.get("type") in REMOVING_COMMANDS:
            self.db.execute("INSERT INTO segment_removal VALUES (:key, :new)", values)
        elif values.get("moves"):
            self.db.execute("INSERT INTO segment_removal VALUES (:source_key, :new)", values)

    def store_pages(self, command: dict[str, Any]) -> None:
        if command["type"] == "refer":
            version_id = command["upload"]
            pages = [command["page"]]
        else:
            version_id = command["version_id"]
            pages = command["pages"]
        for page in pages:
            self.db.execute(
                "REPLACE INTO page VALUES (:version_id, :number, :addresses, :chunk_bytes, 0, :sealed)",
                {**page, "version_id": version_id},
            )

    def store_version(self, values: dict[str, Any]) -> None:
        self.db.execute(
            """REPLACE INTO version
            VALUES (:key, :new, :version_id, :size, :mtime_ns, :mode, 0, 0, 0, :page_count, x'', x'', 0, 0)""",
            values,
        )
        self.db.execute("INSERT INTO head VALUES (:new, :head)", values)
        if values.get("moves"):
            self.db.execute("INSERT INTO move VALUES (:source_key, :new, 0, :key, :new, 0)", values)

    # -- Queries

    def files(self, top: str) -> Iterator[Version]:
        """Yield the current versions at and below the key `top`, in the order of their keys. "" stands for all."""
        query = f"SELECT {VERSION_COLUMNS} FROM {CURRENT_VERSIONS} WHERE {IS_VISIBLE} AND {IS_CHOSEN} ORDER BY key"
        for row in self.db.execute(query, choice_of(top)):
            yield Version(*row)

    def file(self, key: str) -> Version | None:
        row = self.db.execute(f"SELECT {VERSION_COLUMNS} FROM {CURRENT_VERSIONS} WHERE key = ?", (key,)).fetchone()
        return Version(*row) if row else None

    def is_folder(self, key: str) -> bool:
        query = "SELECT 1 FROM current WHERE key BETWEEN :prefix AND :prefix || x'ff' LIMIT 1"
        return bool(self.db.execute(query, choice_of(key)).fetchall())

    def totals(self, top: str) -> Totals:
        query = f"""SELECT count(*), total(size), total((size + {BLOCK_BYTES - 1}) / {BLOCK_BYTES}) * {BLOCK_BYTES}
            FROM {CURRENT_VERSIONS} WHERE {IS_FILE} AND {IS_CHOSEN}"""
        return Totals(*self.db.execute(query, choice_of(top)).fetchone())

    def versions(self, current: Version) -> Iterator[tuple[Version, bool]]:
        """Yield the versions of a file under all its names, newest first, and whether each may take its place."""
        yield current, True
        in_place = self.numbers_in_place(current.key)
        numbers_and_keys: set[tuple[int, str]] = set()
        for key, start, end in self.former_names(current.key):
            query = "SELECT number, key FROM version WHERE key = ? AND number > ? AND number <= ? AND NOT removed"
            numbers_and_keys.update(self.db.execute(query, (key, start, end)))
        for number, key in sorted(numbers_and_keys, reverse=True):
            query = f"SELECT {VERSION_COLUMNS} FROM version WHERE key = ? AND number = ?"
            version = Version(*self.db.execute(query, (key, number)).fetchone())
            if version.version_id != current.version_id:
                yield version, number in in_place

    def numbers_in_place(self, key: str) -> set[int]:
        """Return the numbers of the versions since which a file was neither deleted nor in another folder.

        Only these may take its place. Any other may be a different file, or a draft that was not meant for its readers.
        """
        numbers: set[int] = set()
        seen = set()
        waiting = [(key, LAST_VERSION)]
        while waiting:
            name, end = waiting.pop()
            if (name, end) in seen or folder_of(name) != folder_of(key):
                continue
            seen.add((name, end))
            span = (name, self.last_removal(name, end), end)
            query = "SELECT number FROM version WHERE key = ? AND number > ? AND number < ?"
            numbers.update(number for (number,) in self.db.execute(query, span))
            query = "SELECT key, number FROM move WHERE target = ? AND arrival > ? AND arrival < ?"
            waiting += self.db.execute(query, span)
        return numbers

    def last_removal(self, key: str, before: int) -> int:
        """Return the number at which a key was last deleted or renamed before the number `before`, or else 0."""
        query = """SELECT number FROM version WHERE key = :key AND number < :before AND removed
            UNION SELECT number FROM segment_removal WHERE key = :key AND number < :before"""
        return max((number for (number,) in self.db.execute(query, {"key": key, "before": before})), default=0)

    def former_names(self, key: str) -> set[tuple[str, int, int]]:
        """Return each key that a file has had, with the version numbers after which and up to which it had it."""
        # The versions up to a rename away from this key belong to another file, if that still exists.
        query = "SELECT ifnull(max(number), 0) FROM move WHERE key = ? AND target IN (SELECT key FROM current)"
        (start,) = self.db.execute(query, (key,)).fetchone()
        names = set()
        waiting = [(key, start, LAST_VERSION)]
        while waiting:
            name = waiting.pop()
            if name not in names:
                names.add(name)
                query = "SELECT key, start, number FROM move WHERE target = ? AND arrival BETWEEN ? AND ?"
                waiting += self.db.execute(query, name)
        return names

    def pages(self, version: Version) -> Iterator[tuple[int, bytes, int, bytes]]:
        yield from self.db.execute(
            """SELECT number, addresses, chunk_bytes, sealed FROM page
            WHERE version_id = ? AND number BETWEEN 1 AND ? ORDER BY number""",
            (version.version_id, version.page_count),
        )

    def earlier_roots(self) -> set[bytes]:
        """Return the addresses of the roots of some snapshots that are older than this state."""
        return {root for (root,) in self.db.execute("SELECT root FROM snapshot")}


def remove_strict(path: Path) -> None:
    """Delete the word STRICT, which an older SQLite rejects, from the tables of a copy. Their rows stay the same."""
    with closing(sqlite3.connect(path)) as db, db:
        db.execute("PRAGMA writable_schema = ON")  # this also makes SQLite skip the tables that it cannot parse
        for rowid, sql in db.execute("SELECT rowid, sql FROM sqlite_master WHERE type = 'table'").fetchall():
            columns, _, options = str(sql).rpartition(")")
            kept = "WITHOUT ROWID" if "ROWID" in options.upper() else ""
            db.execute("UPDATE sqlite_master SET sql = ? WHERE rowid = ?", (f"{columns}) {kept}", rowid))


def folder_of(key: str) -> str:
    return key.rpartition("/")[0]


def choice_of(top: str) -> dict[str, str]:
    """Return the parameters of IS_CHOSEN."""
    return {"top": top, "prefix": f"{top}/" if top else ""}


def commands_in(segment: BinaryIO) -> Iterator[dict[str, Any]]:
    while header := segment.read(LOG_ENTRY_HEADER.size):
        kind, length = LOG_ENTRY_HEADER.unpack(header)
        data = segment.read(length)
        if kind == COMMANDS_KIND:
            yield from msgpack.unpackb(data)["commands"]


def assumed_effects(command: dict[str, Any]) -> int:
    effects = ASSUMED_EFFECTS.get(command["type"], 0)
    if command.get("moves"):
        effects |= SOURCE_GONE
    return effects


# ======================================================================================================================
# Choosing among the snapshots and catalogs (format.md, section 4, "Choosing a snapshot or a catalog")
# ======================================================================================================================

GENERATION_GAP = 10**9  # a recovery from a disaster continues the log at the next multiple of this
FAR_FEWER = 0.9  # of the files of an earlier state
LISTED_WITH_COUNTS = 16  # the newest snapshots in the list of --snapshots


class States:
    """All snapshots and catalogs, newest first. `spare` is a catalog for looking into those that are not chosen."""

    def __init__(self, store: Store, catalogs: list[OwnCatalog], spare: Catalog) -> None:
        snapshots, self.unopened_roots = find_snapshots(store)
        if not snapshots:
            catalogs = [catalog for catalog in catalogs if not catalog.is_fallback]
        self.all: list[State] = [*catalogs, *sorted(snapshots, reverse=True)]
        self.all.sort(key=lambda state: state.log_index, reverse=True)  # on a tie, a catalog stays first
        self.spare = spare
        self.summaries: dict[State, Summary] = {}
        self.errors: dict[State, str] = {}  # why a state is unreadable

    def load(self, state: State, catalog: Catalog) -> Summary | None:
        """Load a state into `catalog`, and remember the outcome. Returns None if it is unreadable."""
        try:
            self.summaries[state] = catalog.load(state)
        except Unreadable as error:
            self.errors[state] = with_remedy(error)
            return None
        return self.summaries[state]

    def summary(self, state: State) -> Summary | None:
        """Return the summary of a state, or None if it is unreadable."""
        if state not in self.summaries and state not in self.errors:
            self.load(state, self.spare)
        return self.summaries.get(state)

    def before(self, state: State) -> list[State]:
        return self.all[self.all.index(state) + 1 :]

    def choose(self, catalog: Catalog, name: str | None) -> State | None:
        """Load the state with this name, or else the newest intact one, or else the damaged one with most files."""
        damaged = []
        for state in self.all:
            if name not in (None, state.name):
                continue
            summary = self.load(state, catalog)
            if summary is None and isinstance(state, OwnCatalog):
                report.unused_catalog(f"the {state} is unreadable: {self.errors[state]}")
            elif summary is None:
                report.problem(f"the {state} is unreadable: {self.errors[state]}")
            elif summary.damage:
                damaged.append(state)
            else:
                return state
        if not damaged:
            return None
        fullest = max(damaged, key=lambda state: self.summaries[state].files)
        is_still_loaded = name is not None or fullest is self.all[-1]
        if not is_still_loaded:
            catalog.load(fullest)
        return fullest

    def report_unopened_roots(self, earlier_roots: set[bytes]) -> None:
        """Name the reason why a root does not open, unless the root is known to be older than the chosen state."""
        reasons = []
        for root in self.unopened_roots:
            if root.may_be_newest and root.address not in earlier_roots:
                reasons.append(root.reason)
        for reason in dict.fromkeys(reasons):
            report.problem(f"a snapshot that may be newer is unreadable: {reason}")

    def report_damaged_catalogs(self, chosen: State) -> None:
        """Name the other catalogs that are damaged. That is a problem only if one may have newer files."""
        for state in self.all:
            if isinstance(state, Snapshot) or state is chosen:
                continue
            if state in self.errors:  # `choose` has named it
                continue
            summary = self.summary(state)
            if summary is None and state.log_index == 0:  # its real log index may be the highest
                report.unused_catalog(f"the {state} may be newer, and is unreadable: {self.errors[state]}")
            elif summary is None:
                report.warn(f"the {state} is unreadable: {self.errors[state]}")
            elif summary.last_change > chosen.log_index:
                report.unused_catalog(
                    f"warning: the {state} is not used, because {summary.damage}. It may have newer files. To add"
                    f" those that it still lists, run the same command again with --snapshot {state.name}"
                )
            elif summary.damage:
                report.warn(f"the {state} is not used, because {summary.damage}")

    def report_far_more_files(self, chosen: State) -> None:
        """Point out an earlier state with far more files, as after a removal by accident or by an attacker."""
        counts = {}
        for state in sample(self.before(chosen), newest=1):
            summary = self.summary(state)
            if summary:
                counts[state] = summary.files
        if not counts:
            return
        fullest = max(counts, key=counts.__getitem__)
        if self.summaries[chosen].files < FAR_FEWER * counts[fullest]:
            count = files_text(counts[fullest])
            report.warn(f"the earlier {fullest} has {count}. Choose it with --snapshot {fullest.name}")

    def report_other_generations(self, chosen: State) -> None:
        """Name each catalog, and the newest snapshot, of each history that a recovery has parted from this one."""
        named_generations = set()
        for state in self.all:
            generation = self.generation_of(state)
            if generation == self.generation_of(chosen):
                continue
            if isinstance(state, Snapshot) and generation in named_generations:
                continue
            summary = self.summary(state)
            if summary is None or not state.log_index:
                continue
            named_generations.add(generation)
            report.warn(
                f"the {state}, with {files_text(summary.files)}, is of another generation: a recovery from a disaster"
                f" lies between the two, so it may have other files. Choose it with --snapshot {state.name}"
            )

    def generation_of(self, state: State) -> tuple[int, bytes]:
        """Identify a generation by its range of log indexes, and by its id, because two restores may share a range.

        A state that was not loaded gets the id of the newest one in its range that was.
        """
        log_range = state.log_index // GENERATION_GAP
        for candidate in (state, *self.summaries):
            summary = self.summaries.get(candidate)
            if summary and not summary.damage and candidate.log_index // GENERATION_GAP == log_range:
                return log_range, summary.generation_id
        return log_range, b""

    def print_list(self) -> None:
        counted = sample(self.all, LISTED_WITH_COUNTS)
        for state in counted:
            self.summary(state)
        report.erase_progress()
        for state in reversed(self.all):
            words = [f"{state.name} of {date_text(state.time)}"]
            if isinstance(state, OwnCatalog):
                is_damaged = state in self.summaries and self.summaries[state].damage
                words.append(f"{'damaged catalog' if is_damaged else 'catalog'} in {printable(str(state.path))}")
            if state in self.summaries:
                words.append(f"{self.summaries[state].files:12,} files")
            elif state in self.errors:
                words.append("unreadable")
            print(*words)


def sample(states: list[State], newest: int) -> list[State]:
    """Return all catalogs, the `newest` snapshots, the oldest, and ever fewer between them. There may be thousands."""
    chosen: list[State] = [state for state in states if isinstance(state, OwnCatalog)]
    snapshots = [state for state in states if isinstance(state, Snapshot)]
    for position, snapshot in enumerate(snapshots, 1):
        is_power_of_two = position.bit_count() == 1
        if position <= newest or is_power_of_two or position == len(snapshots):
            chosen.append(snapshot)
    return chosen


# ======================================================================================================================
# The content of a file (format.md, section 7)
# ======================================================================================================================

HEAD_PART_NUMBER = 0
HEAD_FIELDS = struct.Struct(">5s5xQ32s?")  # marker, size of the file, its BLAKE3, whether the file follows
SIZE_BYTES = 4  # of each chunk's size, in a page that lists them


class Head(NamedTuple):
    file_hash: bytes
    content: bytes  # of a small file, which has no chunks


def open_manifest_part(sheet: Sheet, version: Version, number: int, sealed: bytes) -> bytes:
    if not sealed:
        raise Unreadable("the manifest is damaged")
    identity = [version.key.encode(), version.version_id, number.to_bytes(4)]
    return open_part(sheet, sealed, "manifest", identity)


def open_head(sheet: Sheet, version: Version) -> Head:
    head = open_manifest_part(sheet, version, HEAD_PART_NUMBER, version.head)
    if not head.startswith((b"dfsM1", b"dfsM2")):
        raise Unreadable(NEWER_READER)
    _, size, file_hash, has_content = HEAD_FIELDS.unpack_from(head)
    content = head[HEAD_FIELDS.size : HEAD_FIELDS.size + size] if has_content else b""
    return Head(file_hash, content)


def file_content(catalog: Catalog, version: Version) -> Iterator[bytes]:
    """Yield a version's content in pieces. It is verified only after the last one."""
    sheet = catalog.store.sheet
    head = open_head(sheet, version)
    hasher = blake3(head.content)
    yield head.content
    for number, addresses, chunk_bytes, sealed in catalog.pages(version):
        sizes_bytes = 0
        if chunk_bytes == 0:  # the sizes of the chunks come before the sealed part
            sizes_bytes = len(addresses) // ADDRESS_BYTES * SIZE_BYTES
        page = open_manifest_part(sheet, version, number, sealed[sizes_bytes:])
        for chunk in chunks_in_page(page, addresses):
            piece = chunk_content(catalog.store, chunk)
            hasher.update(piece)
            yield piece
    if hasher.digest() != head.file_hash:
        raise Unreadable("its content has the wrong hash")


def has_intact_version(catalog: Catalog, key: str) -> bool:
    current = catalog.file(key)
    if current is None:
        return False
    for version, _ in catalog.versions(current):
        with suppress(Unreadable):
            for _ in file_content(catalog, version):
                report.progress("looking for the lost files in an earlier snapshot")
            return True
    return False


# ======================================================================================================================
# Writing the files (format.md, section 8)
# ======================================================================================================================

ESCAPED_BYTE = re.compile("‛x([89A-F][0-9A-F])".encode())
UNPORTABLE = re.compile(
    r"""[\x00-\x1f\x7f"*:<>?\\|\ud800-\udfff]      # characters that Windows forbids, and bytes that are not UTF-8
    | [. ]$                                        # endings that it drops
    | ^(con|prn|aux|nul|com\d|lpt\d)(?=\.|$)       # the names of its devices
    """,
    re.IGNORECASE | re.VERBOSE,
)
PATH_BYTES_MAX = {"win32": 32_000, "linux": 4000}.get(sys.platform, 1000)
SAFE_NAME_LENGTH = 143  # every file system allows this many ASCII characters
SUBSTITUTE_STEM_BYTES = 100
SUBSTITUTE_ENDING_LENGTH = 11
SYMLINK_BYTES_MAX = 4095
FILE_PERMISSIONS = 0o777
FOLDER_PERMISSIONS = 0o7777
PRIVATE_FOLDER = 0o700
ORDINARY_FOLDER = 0o777  # the system takes the user's umask away
ASIDE_FOLDER = "dfs-set-aside"  # for the versions that may not take the place of their file


class OpenFolder(NamedTuple):
    prefix: str  # of the keys in it
    path: Path
    final_mode: int  # 0 if it keeps its mode


def is_folder_entry(version: Version) -> bool:
    return version.key.rpartition("/")[2] == FOLDER_ENTRY


def is_symlink(version: Version) -> bool:
    return stat.S_ISLNK(version.mode) and 0 < version.size <= SYMLINK_BYTES_MAX


def substitute_name(name: str, distinction: bytes) -> str:
    """Return a name that every file system allows. It has a hash of `distinction`, which keeps it apart from others."""
    portable = Path(UNPORTABLE.sub("_", name))
    stem = portable.stem
    ending = portable.suffix
    if len(ending) > SUBSTITUTE_ENDING_LENGTH:
        stem = portable.name
        ending = ""
    short_stem = stem.encode()[:SUBSTITUTE_STEM_BYTES].decode(errors="ignore")
    return f"{short_stem}~{short_name(blake3(distinction).digest())}{ending}"


class Destination:
    """Writes files, in the order of their keys, into the folder that contains `work`. It overwrites nothing."""

    def __init__(self, catalog: Catalog, work: Path) -> None:
        self.catalog = catalog
        self.index = catalog.store.index
        self.work = work
        self.root = work.parent
        self.open_folders = [OpenFolder("", self.root, 0)]  # the folder of the last file, after its parents
        self.key_bytes_max = PATH_BYTES_MAX - len(bytes(self.root))
        self.ignores_case = (work / INDEX_NAME.upper()).exists()
        self.index.execute("CREATE TABLE taken (lower_case PRIMARY KEY, key)")

    def write(self, key: str, version: Version, content: Iterator[bytes]) -> None:
        """Write a version as the file `key`, unless it is already there. Raises OSError if something else is."""
        folder, slash, name = key.rpartition("/")
        if name == FOLDER_ENTRY and not version.size:
            self.open_folder(folder + slash)
            return
        if len(key.encode()) > self.key_bytes_max:
            path = self.path_for(self.root, key, is_taken=True)
        else:
            parent = self.open_folder(folder + slash)
            path = self.path_for(parent, key, is_taken=self.catalog.is_folder(key))

        in_the_way = FileExistsError(f"{path} has other content, and is not replaced. Use a new folder for --to")
        outdated_path = None
        if os.path.lexists(path):
            present = self.version_at(path, key)
            if present is None:
                raise in_the_way
            if self.hash_of(present) == self.hash_of(version) and is_symlink(present) == is_symlink(version):
                return
            # An earlier run lacked a disk, and so wrote an earlier version.
            outdated_path = path.with_name(substitute_name(path.name, present.version_id))

        verified = self.write_temporary(version, content)
        if outdated_path and not os.path.lexists(outdated_path):
            path.rename(outdated_path)
            report.say(f"a newer version of {key} is intact, so the earlier one is now {outdated_path}")
        if os.path.lexists(path):  # again, because a large file takes long
            raise in_the_way
        verified.rename(path)

    def write_aside(self, version: Version, content: Iterator[bytes]) -> Path:
        """Write a version apart from the files, unless it is already there, and return its path."""
        folder = self.root / ASIDE_FOLDER
        while self.catalog.file(folder.name) or self.catalog.is_folder(folder.name):
            folder = folder.with_name(f"{folder.name}_")
        if folder.is_symlink():  # it could lead out of the destination
            raise FileExistsError(f"{folder} is in the way, and is not replaced")
        path = folder / substitute_name(version.key.rpartition("/")[2], version.version_id)
        if not os.path.lexists(path):
            verified = self.write_temporary(version, content)
            folder.mkdir(PRIVATE_FOLDER, exist_ok=True)  # the version may be from a private folder
            verified.rename(path)
        elif hash_of_file(path) != self.hash_of(version):
            raise FileExistsError(f"{path} has other content, and is not replaced. Use a new folder for --to")
        return path

    def write_temporary(self, version: Version, content: Iterator[bytes]) -> Path:
        """Write a file under a temporary name, so that only a verified file gets its own."""
        path = self.work / "new"
        path.unlink(missing_ok=True)
        if is_symlink(version):
            path.symlink_to(os.fsdecode(b"".join(content)))
        else:
            with path.open("xb") as file:
                file.writelines(content)
        with suppress(OSError, NotImplementedError):  # not every file system has dates and modes
            os.utime(path, ns=(version.mtime_ns, version.mtime_ns), follow_symlinks=not is_symlink(version))
            if version.mode and not stat.S_ISLNK(version.mode):
                path.chmod(version.mode & FILE_PERMISSIONS)
        return path

    def version_at(self, path: Path, key: str) -> Version | None:
        """Return the newest version of `key` that has the content of `path`, or None if that is something else."""
        current = self.catalog.file(key)
        if current is None or not (path.is_symlink() or path.is_file()):
            return None
        present_hash = hash_of_file(path)
        for version, _ in self.catalog.versions(current):
            with suppress(Unreadable):
                if self.hash_of(version) == present_hash and is_symlink(version) == path.is_symlink():
                    return version
        return None

    def hash_of(self, version: Version) -> bytes:
        return open_head(self.catalog.store.sheet, version).file_hash

    def open_folder(self, prefix: str) -> Path:
        """Return the path of the folder whose keys begin with `prefix`, which is created if necessary."""
        while not prefix.startswith(self.open_folders[-1].prefix):
            self.leave_folder()
        while self.open_folders[-1].prefix != prefix:
            parent = self.open_folders[-1]
            end_of_name = prefix.index("/", len(parent.prefix))
            self.enter_folder(parent.path, prefix[:end_of_name])
        return self.open_folders[-1].path

    def enter_folder(self, parent: Path, key: str) -> None:
        path = self.path_for(parent, key, is_taken=False)
        final_mode = 0
        if not os.path.lexists(path):
            entry = self.catalog.file(f"{key}/{FOLDER_ENTRY}")
            if entry:
                final_mode = entry.mode
            path.mkdir(PRIVATE_FOLDER if final_mode else ORDINARY_FOLDER)
        elif path.resolve() != path or not path.is_dir():  # a symlink could lead out of the destination
            raise FileExistsError(f"{path} is in the way, and is not replaced")
        self.open_folders.append(OpenFolder(f"{key}/", path, final_mode))

    def leave_folder(self) -> None:
        """Give the innermost folder its mode. That comes last, because it may forbid writing."""
        folder = self.open_folders.pop()
        if folder.final_mode:
            with suppress(OSError):
                folder.path.chmod(folder.final_mode & FOLDER_PERMISSIONS)

    def finish(self) -> None:
        self.open_folder("")

    def path_for(self, parent: Path, key: str, *, is_taken: bool) -> Path:
        """Return the path for the last name in `key`, with a substitute if that name is impossible or taken."""
        escaped_name = key.rpartition("/")[2].encode()
        name_bytes = ESCAPED_BYTE.sub(lambda match: bytes.fromhex(match[1].decode()), escaped_name)
        name = name_bytes.decode(errors="surrogateescape")
        is_possible = len(key.encode()) <= self.key_bytes_max and self.is_possible(name) and self.claim(key)
        if is_possible and not is_taken:
            return parent / name
        distinction = name_bytes
        if is_taken and not is_possible:  # a folder, or another file that is too deep, may have the same substitute
            distinction = f"/{key}".encode()
        path = parent / substitute_name(name, distinction)
        report.say(f"a name that is impossible here was changed: {key} is now {path}")
        return path

    def is_possible(self, name: str) -> bool:
        if name in ("", ".", ".."):
            return False
        is_portable = not UNPORTABLE.search(name)
        if os.name == "nt" and not is_portable:
            return False
        if is_portable and name.isascii() and len(name) <= SAFE_NAME_LENGTH:
            return True
        trial = self.work / "names" / name  # only the file system can tell
        try:
            trial.mkdir(parents=True)
            trial.rmdir()
        except (OSError, ValueError):
            return False
        return True

    def claim(self, key: str) -> bool:
        """Reserve a path. Returns False if the disk cannot tell it from an earlier one that differs only in case."""
        if not self.ignores_case:
            return True
        self.index.execute("INSERT OR IGNORE INTO taken VALUES (?, ?)", (key.lower(), key))
        (owner,) = self.index.execute("SELECT key FROM taken WHERE lower_case = ?", (key.lower(),)).fetchone()
        return bool(owner == key)


class Recovery:
    """Writes or only verifies the files of a catalog, and counts them."""

    def __init__(self, catalog: Catalog, destination: Destination | None, totals: Totals) -> None:
        self.catalog = catalog
        self.destination = destination
        self.verb = "written" if destination else "verified"
        self.totals = totals
        self.index = catalog.store.index
        self.recovered_files = 0
        self.outdated_files = 0  # these are among the recovered ones
        self.aside_files = 0
        self.read_bytes = 0
        self.lacks_chunks = False
        self.index.execute("CREATE TABLE lost (key)")

    def count_text(self) -> str:
        return f"{self.recovered_files:,} of {files_text(self.totals.files)} {self.verb}"

    def recover(self, current: Version) -> None:
        """Write or verify the newest intact version that may take a file's place, and set aside a newer intact one."""
        self.show_progress()
        reason = ""  # why the current version is unreadable
        has_aside = False
        for version, is_in_place in self.catalog.versions(current):
            try:
                if is_in_place:
                    self.recover_version(current, version, reason)
                    return
                if not has_aside:
                    self.set_aside(current.key, version)
                    has_aside = True
            except Unreadable as error:
                reason = reason or str(error)
                if isinstance(error, MissingChunk):
                    self.lacks_chunks = True
            except (OSError, ValueError) as error:
                if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
                    raise Stop("the destination is full. Make room, and run the same command again") from None
                report.problem(f"not written: {current.key if is_in_place else version.key}: {error}")
                if is_in_place:
                    return
        report.problem(f"lost: {current.key}: {reason}")
        if not has_aside:  # otherwise the advice of an earlier snapshot would put that version in the file's place
            self.index.execute("INSERT INTO lost VALUES (?)", (current.key,))

    def recover_version(self, current: Version, version: Version, reason: str) -> None:
        """Write or verify `version` as the file `current`. An earlier version needs a `reason`."""
        if self.destination:
            self.destination.write(current.key, version, self.content_with_progress(version))
        else:
            self.verify(version)
        if not is_folder_entry(current):
            self.recovered_files += 1
        if reason:
            self.outdated_files += 1
            report.problem(f"earlier version, of {date_text(version.mtime_ns / 1e9)}: {current.key}: {reason}")

    def set_aside(self, key: str, version: Version) -> None:
        """Write or verify a version that may not take the place of the file `key`."""
        if self.destination:
            path = self.destination.write_aside(version, self.content_with_progress(version))
            outcome = f"is now {path}"
        else:
            self.verify(version)
            outcome = "is intact"
        self.aside_files += 1
        date = date_text(version.mtime_ns / 1e9)
        report.problem(f"set aside: {key}: a deleted or moved version, {version.key} of {date}, {outcome}")

    def verify(self, version: Version) -> None:
        for _ in self.content_with_progress(version):
            pass  # reading verifies it

    def content_with_progress(self, version: Version) -> Iterator[bytes]:
        for piece in file_content(self.catalog, version):
            self.read_bytes += len(piece)
            self.show_progress()
            yield piece

    def show_progress(self) -> None:
        report.progress(f"{self.count_text()} so far, {size_text(self.read_bytes)} read")

    def lost_keys(self) -> Iterator[str]:
        for (key,) in self.index.execute("SELECT key FROM lost"):
            yield key


# ======================================================================================================================
# Room for the files
# ======================================================================================================================

MOUNTS = Path("/proc/self/mounts")  # only Linux has it
MEMORY_FILE_SYSTEMS = ("tmpfs", "ramfs", "devtmpfs")
UBUNTU_LIVE_CHANGES = "/cow"  # a live Ubuntu hides this mount, which is in memory
LARGE_TEMPORARY_DIRECTORY = Path("/var/tmp")


class Mount(NamedTuple):
    kind: str
    options: str


def mount_of(path: Path) -> Mount:
    """Return the file system that contains `path`, as far as the system tells."""
    mount = Mount("", "")
    depth = 0
    with suppress(OSError, ValueError):
        for line in os.fsdecode(MOUNTS.read_bytes()).splitlines():
            _, escaped_point, kind, options, *_ = line.split(" ")
            point = Path(re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), escaped_point))
            if path.is_relative_to(point) and len(point.parts) >= depth:
                mount = Mount(kind, options)
                depth = len(point.parts)
    return mount


def is_in_memory(directory: Path) -> bool:
    """Return whether files in a directory vanish at shutdown, as in the folders of a Linux from a USB stick."""
    mount = mount_of(directory.resolve())
    overlay = re.search("upperdir=([^,]+)", mount.options)
    if overlay:  # the changes to such a file system are kept in another directory
        changes = Path(overlay[1])
        if changes.is_relative_to(UBUNTU_LIVE_CHANGES):
            return True
        mount = mount_of(changes)
    return mount.kind in MEMORY_FILE_SYSTEMS


def temporary_parent(destination: Path | None) -> Path:
    """Return the place for the temporary folder, which gets catalogs of about 1 GB for a million files."""
    if destination:
        destination.mkdir(parents=True, exist_ok=True)
        return destination
    usual = Path(tempfile.gettempdir())
    if "TMPDIR" in os.environ or not is_in_memory(usual):
        return usual
    if os.access(LARGE_TEMPORARY_DIRECTORY, os.W_OK) and not is_in_memory(LARGE_TEMPORARY_DIRECTORY):
        return LARGE_TEMPORARY_DIRECTORY
    return usual


def warn_if_in_memory(destination: Path) -> None:
    if is_in_memory(destination):
        report.warn(
            f"{destination} is in memory, so its files vanish when the computer is turned off."
            " Give --to a folder on a real disk"
        )


def warn_if_too_small(destination: Path, catalog: Catalog, top: str, totals: Totals) -> None:
    free = shutil.disk_usage(destination).free
    needed = totals.size_on_disk
    if needed <= free:
        return
    for version in catalog.files(top):
        if os.path.lexists(destination / version.key):  # from an earlier run
            needed -= version.size + -version.size % BLOCK_BYTES
    if needed > free:
        report.warn(
            f"the files do not fit: they need {size_text(needed)}, and {destination} has {size_text(free)} free."
            " Give --to a folder on a larger disk, or get one part at a time with --folder"
        )


# ======================================================================================================================
# Advice if files are missing (format.md, section 2, "The other machines")
# ======================================================================================================================

ROLE_NAMES = {"full": "full node", "vault": "vault (backup machine)"}
NAME_PUBLIC_KEY = slice(5, 37)  # in a name record
NAME_TEXT = slice(45, -64)
PUBLIC_KEY_PREFIX = bytes.fromhex("302a300506032b6570032100")  # a node's id is the hash of this and its public key


def advise_other_disks(disks: Disks, sheet: Sheet) -> None:
    sources = [f"the disk that had the folder {directory}" for directory in disks.missing]
    machines: dict[bytes, str] = {}
    for directory in disks.directories:
        sources += storage_elsewhere(directory, disks)
        with suppress(Unreadable, OSError, LookupError, TypeError, AttributeError, *NONSENSE):  # no readable list
            machines.update(machines_known_in(directory, sheet))
    present_nodes = {owner_id(directory, "node") for directory in disks.directories}
    for node, description in machines.items():
        if node not in present_nodes:
            sources.append(f"the disks of {description}")
    if not machines:
        sources.append("the disks of the owner's other machines, and of the vaults that the sheet names, if any")

    if sources:
        report.say("A file's pieces are spread over the disks, so one disk of several holds few large files whole.")
        report.say("What is missing may be on:")
        for source in dict.fromkeys(sources):
            report.say(f"  - {source}")
        report.say(f"{ADD_DISKS}, and run it again. It writes no file twice.")
    else:
        report.say("These disks know of no other machine that could have what is missing.")
    report.say("With dfs itself, 'dfs-core recovery files' can also get files from machines that still run.")


def machines_known_in(data_directory: Path, sheet: Sheet) -> dict[bytes, str]:
    """Describe each machine that keeps chunks, by its node id, from the list that a node has saved."""
    paths = node_files(data_directory, "state.sqlite")
    if not paths:
        return {}
    with ExitStack() as open_files:
        tables = RawTables(open_database(data_directory, paths[0], sheet, open_files))
        documents = dict(tables.rows("kept", only_intact=True))

    names = {}
    if "names" in documents:
        for record in msgpack.unpackb(documents["names"]):
            node = blake3(PUBLIC_KEY_PREFIX + record[NAME_PUBLIC_KEY]).digest()
            names[node] = record[NAME_TEXT].decode()
    machines = {}
    for member in msgpack.unpackb(documents["members"])["members"]:
        keeps_chunks = member["role"] in ROLE_NAMES and member["capacity"] > 0  # a witness is a vault without room
        if keeps_chunks and member["state"] != "removed":
            machines[member["node"]] = member_text(member, names)
    return machines


def member_text(member: dict[str, Any], names: dict[bytes, str]) -> str:
    text = f"the {ROLE_NAMES[member['role']]} {short_name(member['node'])}"
    name = names.get(member["node"])
    if name:
        text += f" named '{name}'"
    if member["zone"] not in ("", name):
        text += f" in the zone '{member['zone']}'"
    if member["addresses"]:
        text += f" at {', '.join(member['addresses'])}"
    return text


def storage_elsewhere(directory: Path, disks: Disks) -> Iterator[str]:
    """Yield the other places in which the node that used `directory` kept data."""
    if re.fullmatch(ADDED_DISK_NAME, directory.name):
        listed_names = {disk.name for other in disks.directories for disk in added_disks(other)}
        if directory.name not in listed_names:
            yield f"the other disks of the machine that had {directory}, above all the one with var/lib/dfs"
    for link in entries(directory, "chunks|packs"):
        if link.is_symlink() and not link.exists():
            yield f"the disk that had the folder {link.readlink()}"
    with suppress(OSError):
        settings = read(directory / "node.toml").decode(errors="replace")
        bucket = re.search(r"""(?m)^chunks *= *["'](.+)["']""", settings)
        has_bucket = any(entries(other, r"dfs-owner\.json") for other in disks.directories)
        if bucket and not has_bucket:
            yield f"the storage {bucket[1]}; download all of it into a folder"


def advise_earlier_snapshot(states: States, chosen: State, recovery: Recovery) -> None:
    """Suggest the snapshot just before the chosen state, if it has a file that is lost in this one."""
    if not any(recovery.lost_keys()):
        return
    for state in states.before(chosen):
        if isinstance(state, Snapshot) and states.load(state, states.spare):
            break
    else:
        return
    intact_count = 0
    example = ""
    for key in recovery.lost_keys():
        if has_intact_version(states.spare, key):
            intact_count += 1
            example = example or key
    if intact_count:
        report.say(
            f"The earlier {state} has an intact version of {intact_count:,} of the lost files, such as {example}."
            f" To add them, run the same command again with --snapshot {state.name}"
        )


# ======================================================================================================================
# The steps
# ======================================================================================================================

INDEX_NAME = "index"
# These end the run with a message instead of a traceback.
FATAL_ERRORS = (Stop, Unreadable, OSError, ValueError, sqlite3.Error, KeyboardInterrupt)


def run(options: argparse.Namespace, cleanup: ExitStack) -> None:
    sheet = read_sheet(options.sheet)
    work = make_work_directory(options.to, cleanup)
    index = cleanup.enter_context(closing(sqlite3.connect(work / INDEX_NAME)))

    disks = find_disks(options.directories, sheet.cluster)
    store = Store(disks.directories, sheet, index)
    own_catalogs = find_catalogs(disks.directories, sheet, cleanup)
    spare = cleanup.enter_context(closing(Catalog(store, work / "spare")))
    states = States(store, own_catalogs, spare)
    if options.snapshots and states.all:
        list_states(states)
        return

    catalog = cleanup.enter_context(closing(Catalog(store, work / "chosen")))
    chosen = choose_state(states, catalog, disks, options.snapshot)

    top = options.folder.strip("/")
    if top and not any(catalog.files(top)):
        raise Stop(f"this {kind_of(chosen)} has no folder {top}. Omit --to and --folder to list its files")
    recovery = prepare_recovery(catalog, top, options.to, work)
    try:
        for version in catalog.files(top):
            recovery.recover(version)
        if recovery.destination:
            recovery.destination.finish()
        if recovery.lacks_chunks or states.summaries[chosen].damage:
            advise_other_disks(disks, sheet)
        advise_earlier_snapshot(states, chosen, recovery)
    except FATAL_ERRORS as error:
        report_stop(error)
    conclude(recovery, options.to)


def make_work_directory(destination: Path | None, cleanup: ExitStack) -> Path:
    temporary = tempfile.TemporaryDirectory(prefix=".read_dfs-", dir=temporary_parent(destination))
    path = os.path.realpath(cleanup.enter_context(temporary))
    if re.match(r"\w:\\", path):  # on Windows, this prefix allows long paths
        path = "\\\\?\\" + path
    return Path(path)


def kind_of(state: State) -> str:
    return "snapshot" if isinstance(state, Snapshot) else "catalog"


def list_states(states: States) -> None:
    newest_summary = states.load(states.all[0], states.spare)
    states.report_unopened_roots(states.spare.earlier_roots() if newest_summary else set())
    states.print_list()


def choose_state(states: States, catalog: Catalog, disks: Disks, name: str | None) -> State:
    """Load the state to recover into `catalog`, and say which it is and what speaks for another."""
    chosen = states.choose(catalog, name)
    if chosen is None:
        states.report_unopened_roots(set())
        if name and states.all:
            raise Stop(f"--snapshots lists no readable snapshot {name}")
        if disks.directories:
            advise_other_disks(disks, catalog.store.sheet)
        if states.all:
            raise Stop("no snapshot is readable, and no catalog either")
        raise Stop("found no snapshot that this sheet opens, and no readable catalog")

    summary = states.summaries[chosen]
    report.say(f"using the {chosen}, with {files_text(summary.files)}")
    if isinstance(chosen, OwnCatalog) and chosen.is_torn and not chosen.is_fallback:
        report.say("The last moments before the machine stopped were not saved, as is usual after a power cut.")
    if summary.caveat:
        report.warn(summary.caveat)
    if summary.damage:
        report.problem(f"warning: files may be missing from this catalog, because {summary.damage}")
    states.report_unopened_roots(catalog.earlier_roots())
    if name is None:
        states.report_damaged_catalogs(chosen)
    states.report_far_more_files(chosen)
    states.report_other_generations(chosen)
    states.spare.close()  # the files need its space
    return chosen


def prepare_recovery(catalog: Catalog, top: str, destination: Path | None, work: Path) -> Recovery:
    """Announce the number and size of the files. Without a destination, list them."""
    totals = catalog.totals(top)
    amount = f"{files_text(totals.files)} ({size_text(totals.size)})"
    if destination is None:
        print_files(catalog.files(top))
        report.say(f"verifying {amount}; --to DESTINATION writes them")
        return Recovery(catalog, None, totals)
    report.say(f"writing {amount} to {destination}")
    warn_if_too_small(destination, catalog, top, totals)
    warn_if_in_memory(destination)
    return Recovery(catalog, Destination(catalog, work), totals)


def print_files(versions: Iterable[Version]) -> None:
    report.erase_progress()
    for version in versions:
        mode = version.mode
        if not stat.S_IFMT(mode):
            mode |= stat.S_IFREG
        name = printable(version.key.removesuffix(FOLDER_ENTRY))
        print(stat.filemode(mode), f"{version.size:15,}", date_text(version.mtime_ns / 1e9), name)
    sys.stdout.flush()  # the messages that follow go to standard error


def conclude(recovery: Recovery, destination: Path | None) -> None:
    if destination and recovery.recovered_files:
        warn_if_in_memory(destination)  # again, because the first warning may have left the screen
    if recovery.outdated_files:
        report.say(f"For {files_text(recovery.outdated_files)}, only an earlier version was intact.")
    if recovery.aside_files:
        report.say(
            f"For {files_text(recovery.aside_files)}, a version that was deleted or in another folder is intact."
            " It may be a different file or a private draft, so it is kept apart: see 'set aside' above."
        )
    if report.lacks_catalog:
        report.say(
            f"INCOMPLETE: {files_text(recovery.recovered_files)} {recovery.verb}, but a catalog that may have newer"
            " files could not be used: see the problems above."
        )
        return
    if report.problems and not recovery.outdated_files and recovery.recovered_files == recovery.totals.files:
        report.say("There may be more files than these: see the problems above.")
    report.say(recovery.count_text())


def report_stop(error: BaseException) -> None:
    report.problem(f"stopped: {str(error) or 'interrupted'}")


def parse_options(arguments: list[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="List or write the files that are on the disks of a dfs cluster.")
    parser.add_argument("directories", metavar="DIRECTORY", nargs="+", type=Path, help="of a node, a disk or a bucket")
    parser.add_argument("--sheet", metavar="FILE", type=Path, help="the recovery sheet; otherwise you type its code")
    parser.add_argument("--to", metavar="DESTINATION", type=Path, help="write the files there, instead of listing them")
    parser.add_argument("--folder", default="", help="only this folder or file")
    parser.add_argument("--snapshots", action="store_true", help="list the snapshots and catalogs")
    parser.add_argument("--snapshot", metavar="CHOICE", help="the first word of a line in that list")
    return parser.parse_args(arguments)


def main(arguments: list[str] | None = None) -> int:
    """Run the reader. Return the exit code: 1 if there was any problem, and otherwise 0."""
    options = parse_options(arguments)
    report.start()
    try:
        with ExitStack() as cleanup:
            run(options, cleanup)
    except FATAL_ERRORS as error:
        report_stop(error)
    return 1 if report.problems else 0


if __name__ == "__main__":
    sys.stdout.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
    sys.exit(main())
