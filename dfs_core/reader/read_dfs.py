# /// script
# requires-python = ">=3.11"
# dependencies = ["blake3", "cryptography", "msgpack", "backports.zstd; python_version < '3.14'"]
# ///
"""Get the files of a dfs cluster back from its disks, with the recovery sheet and without dfs.

The disks hold encrypted chunks, and are only read. The sheet opens the root of a snapshot, which lists the chunks of
the catalog: an SQLite database with the names of the files and their chunks. format.md specifies every byte.
"""

import argparse
import base64
import errno
import json
import os
import re
import shlex
import sqlite3
import stat
import struct
import sys
import tempfile
import time
import zlib
from collections import namedtuple
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from subprocess import list2cmdline
from typing import Any, NamedTuple

try:
    from hashlib import file_digest  # an older Python lacks it

    import msgpack
    from blake3 import blake3
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    if sys.version_info >= (3, 14):
        from compression import zstd
    else:
        from backports import zstd
except ImportError:
    libraries = "blake3 cryptography msgpack" + (" backports.zstd" if sys.version_info < (3, 14) else "")
    sys.exit(f"This needs Python 3.11 or newer, and libraries. See step 1 of README-dfs.txt: pip install {libraries}")

NONCE = bytes(12)  # each secret encrypts only one text
NUMBERS_MAX = 3_000_000  # a snapshot each minute for five years
READ_BYTES_MAX = 9 << 20  # more than a chunk or a sheet has
FORMATS = WHOLE, DELTA, SEGMENT = 1, 2, 3  # of a snapshot
PAGES, CURRENT, GONE, SOURCE_GONE, STORED = 1, 2, 4, 8, 16  # the effects of a command
ASSUMED_EFFECTS = dict.fromkeys(("commit", "commit_locked"), PAGES | CURRENT | STORED)
ASSUMED_EFFECTS |= {"refer": PAGES, "remove": GONE, "purge_planned": GONE, "mark_removed": GONE}
COLUMNS = "key, version_id, size, mtime_ns, mode, page_count, (SELECT sealed FROM head WHERE number = version.number)"
FOLDER_ENTRY = "‛folder"  # an empty file of this name stands for its folder
UNPORTABLE = re.compile(r'(?i)[\x00-\x1f\x7f"*:<>?\\|\ud800-\udfff]|[. ]$|^(con|prn|aux|nul|com\d|lpt\d)(?=\.|$)')
ADD_DISKS = "Add the directories of the other disks and nodes to the command"
NEWER_READER = "a newer dfs has written it. Use the read_dfs.py that is on the disk"
Version = namedtuple("Version", "key version_id size mtime_ns mode page_count head")  # `key` is the file's path
counts = {"problems": 0}


class Unreadable(Exception):
    """Something cannot be read. The message says why."""


def printable(text: str) -> str:
    """Escape the characters with which a file's name could control the terminal."""
    return text if text.isprintable() else "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)


def say(text: str, *, is_problem: bool = False) -> None:
    print(printable(text), file=sys.stderr)
    counts["problems"] += is_problem


def date(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(max(0, seconds)))


def read(path: Path, at: int = 0, size: int = READ_BYTES_MAX) -> bytes:
    """Read a range of a file. A bad sector gives zeros, so that it hides nothing else."""
    size = min(size, READ_BYTES_MAX)
    with path.open("rb") as file, suppress(OSError):
        file.seek(at)
        return file.read(size)
    return bytes(size) if size <= 512 else read(path, at, size // 2) + read(path, at + size // 2, size - size // 2)


def hash_of(path: Path) -> bytes:
    if path.is_symlink():
        return blake3(os.readlink(bytes(path))).digest()  # noqa: PTH115  # a Path would change the text
    with path.open("rb") as file:
        return file_digest(file, blake3).digest()  # type: ignore[type-var]


def entries(directory: Path, pattern: str) -> list[Path]:
    """Return the entries of a directory whose names match `pattern`."""
    try:
        return sorted(path for path in directory.iterdir() if re.fullmatch(pattern, path.name))
    except OSError as error:
        if error.errno != errno.ENOENT:
            say(f"cannot read {directory}: {error.strerror}", is_problem=True)
        return []


class Sheet(NamedTuple):
    cluster: bytes
    secrets: dict[int, bytes]  # by epoch

    def cipher(self, sealed: bytes, kind: str, *fields: bytes) -> tuple[AESGCM, bytes]:
        """Return the cipher and the associated data of a root (`kind` "snapshot") or a part of a "manifest"."""
        epoch, seed = int.from_bytes(sealed[5:9]), sealed[9:25]
        if epoch not in self.secrets:
            raise Unreadable(f"it needs a sheet of epoch {epoch} or later. Look for a newer sheet")
        context = sealed[:9] + b"".join(len(each).to_bytes(4) + each for each in (self.cluster, *fields))
        secret = blake3(self.secrets[epoch], derive_key_context=f"dfs v1 {kind} secret from cluster secret").digest()
        label = b"root" if kind == "snapshot" else b"part"
        return AESGCM(blake3(label + context + seed, key=secret).digest()), context

    def unseal(self, sealed: bytes, kind: str, *fields: bytes) -> bytes:
        cipher, context = self.cipher(sealed, kind, *fields)
        with suppress(InvalidTag):
            return cipher.decrypt(NONCE, sealed[25:], context)
        raise Unreadable(f"the {kind} is damaged")

    def open_root(self, sealed: bytes, near: int, reach: int) -> tuple[int, dict[str, Any]]:
        """Return a root's number and fields. The number is part of its secret, so those around `near` are tried."""
        for number in (near + sign * step for step in range(reach) for sign in (1, -1) if near + sign * step > 0):
            cipher, _ = self.cipher(sealed, "snapshot", number.to_bytes(8))
            if b"\xa6format" in cipher.encrypt(NONCE, sealed[25:41], None)[:16]:  # this decrypts the first block
                return number, msgpack.unpackb(self.unseal(sealed, "snapshot", number.to_bytes(8)))
        raise Unreadable("this sheet does not open it. Look for the sheet of its cluster")


def sheets_in(text: str) -> Iterator[Sheet]:
    """Yield the valid codes in `text`. A code has no 0, 1, 8 or 9, so these stand for the letters that look alike."""
    for prefix in list(re.finditer(r"dfs\W*r\W*[1li]", text := text.lower().replace("\\n", " ")))[:32]:
        typed = re.sub("[^a-z0-9]", "", text[prefix.end() : prefix.end() + 8192])
        for letters in {typed.translate(str.maketrans("0189", lookalikes)) for lookalikes in ("olbg", "oibg")}:
            data = base64.b32decode(letters + "a" * (-len(letters) % 8), casefold=True)
            for end in range(22, len(data)):  # other text may follow, so the checksum shows where the code ends
                if data[0] == 1 and data[17:22] == b"dfsK1" and blake3(data[:end]).digest(4) == data[end : end + 4]:
                    yield Sheet(data[1:17], dict(msgpack.unpackb(data[22:end])["epochs"]))


def read_sheet(path: Path | None) -> Sheet:
    if path is None and sys.stdin.isatty():
        say("Type or paste the code, from dfsr1- on. If nothing happens after it, it is mistyped: press Enter twice.")
        text = ""
        while not any(sheets_in(text)) and not text.endswith("\n\n\n") and (line := sys.stdin.readline()):
            text += line
    else:
        with path.open("rb") if path else sys.stdin.buffer as file:
            text = file.read(READ_BYTES_MAX).replace(b"\0", b"").decode("latin-1")  # UTF-16 adds zeros
    if not (sheets := list(sheets_in(text))):
        raise Unreadable("the code is mistyped or incomplete. Correct it in a text file, and give that with --sheet")
    return max(sheets, key=lambda sheet: max(sheet.secrets))


class Chunk(NamedTuple):
    address: bytes
    epoch: int
    secret: bytes
    length: int
    frame: int = 0  # its compressed length, if it is compressed
    bases: tuple["Chunk", ...] = ()  # if it is a delta


def decompress(frame: bytes, prefix: bytes) -> bytes:
    dictionary = zstd.ZstdDict(prefix, is_raw=True).as_prefix if len(prefix) >= 8 else None
    return zstd.ZstdDecompressor(dictionary).decompress(frame, READ_BYTES_MAX)


class Snapshot(NamedTuple):
    log_index: int  # first, because it shows which snapshot is newer
    time: float
    number: int
    address: bytes

    def __str__(self) -> str:
        return f"{self.address.hex()[:8]} of {date(self.time)}"


class Store:
    """The chunks on some disks. Their index is a database, so that any number of them needs little memory."""

    def __init__(self, directories: list[Path], sheet: Sheet, db: sqlite3.Connection) -> None:
        self.sheet, self.db = sheet, db
        self.roots: dict[bytes, float] = {}  # by address: a time by which the root had arrived
        db.execute("CREATE TABLE place (address, path, at, size, PRIMARY KEY (address, path, at)) WITHOUT ROWID")
        for disk in self.find_disks(directories, sheet.cluster):
            deleted = set(re.findall(rb"(?s).{20}", b"".join(map(read, entries(disk / "packs", "deleted")))))
            for directory in entries(disk, "packs|snapshot-copy|snapshots") + entries(disk / "chunks", "[0-9a-f]{3}"):
                for path in entries(directory, "[0-9a-f]{16}|[0-9a-f]{64}"):
                    try:
                        self.scan(path, deleted)
                    except OSError as error:
                        say(f"cannot read {path}: {error.strerror}", is_problem=True)
        db.commit()

    def find_disks(self, given: list[Path], cluster: bytes) -> Iterator[Path]:
        """Yield the cluster's directories with chunks: those given, their subdirectories dfs-<id>, and added disks."""
        if wrong := [each for each in given if not entries(each, r"chunks|packs|disks\.json|dfs-[0-9a-f]{12}")]:
            raise Unreadable(f"found no chunks in {wrong[0]}. Give the folder that has 'chunks', often var/lib/dfs")
        found = [disk.resolve() for each in given for disk in (each, *entries(each, "dfs-[0-9a-f]{12}"))]
        for path in (each / name for each in given for name in ("disks.json", "identity/disks.json")):
            with suppress(OSError, ValueError, LookupError, TypeError):
                added = [Path(it["path"], f"dfs-{it['id']}") for it in json.loads(read(path))["disks"] if it["id"]]
                found += [disk for disk in added if disk.name not in {each.name for each in found}]
        for disk in dict.fromkeys(found):
            owners = b"".join(read(path, 0, 4096) for path in entries(disk, r"marker|(dfs-)?owner\.json"))
            named = re.search(rb'cluster(?:\xc4\x10(.{16})|": ?"([0-9a-f]{32}))', owners, re.DOTALL)
            owner = (named[1] or bytes.fromhex(named[2].decode())) if named else cluster
            if owner[:8] != cluster[:8] and owner[8:] != cluster[8:]:  # one half may be damaged
                say(f"{disk} belongs to another cluster than this sheet. Look for its own sheet", is_problem=True)
            elif not entries(disk, ".*"):
                say(f"the disk {disk} is missing. Connect it, and add its directory to the command", is_problem=True)
            else:
                yield disk

    def scan(self, path: Path, deleted: set[bytes]) -> None:
        """Index a pack or a chunk file. A root begins with dfsN1, but for one damaged byte, or is in snapshots/."""
        name, facts = bytes.fromhex(path.name), path.stat()
        for address, at, size in self.records(path, facts.st_size) if len(name) == 8 else [(name, 0, facts.st_size)]:
            slot = name + struct.pack(">I4x", at)
            if slot + zlib.crc32(slot).to_bytes(4) not in deleted:
                self.db.execute("REPLACE INTO place VALUES (?, ?, ?, ?)", (address, bytes(path), at, size))
                if path.parent.name == "snapshots" or sum(map(int.__eq__, read(path, at, 7), b"dfsN1\0\0")) >= 6:
                    self.roots[address] = min(facts.st_mtime, self.roots.get(address, facts.st_mtime))

    def records(self, path: Path, end: int) -> Iterator[tuple[bytes, int, int]]:
        """Yield the address, offset and size of each chunk in a pack."""
        pack, at = bytes.fromhex(path.name), 0
        while at + 52 <= end:
            header = read(path, at, 52)
            size, address = int.from_bytes(header[8:12]), header[16:48]
            if header[:8] != pack or header[48:] != zlib.crc32(header[:48]).to_bytes(4):
                rest = read(path, at + 52, 2 << 20)  # the chunk may be intact, and ends where the next record begins
                size = rest.find(pack) if pack in rest else min(len(rest), (2 << 20) - 60)  # the next search overlaps
                address = blake3(rest[:size]).digest()
            yield address, at + 52, size
            at += 52 + size

    def sealed(self, address: bytes) -> bytes:
        """Return an intact copy of a chunk, still encrypted."""
        for path, at, size in self.db.execute("SELECT path, at, size FROM place WHERE address = ?", (address,)):
            with suppress(OSError):
                if blake3(data := read(Path(os.fsdecode(path)), at, size)).digest() == address:
                    return data
        raise Unreadable(f"the chunk {address.hex()[:8]} is missing or damaged. {ADD_DISKS}")

    def chunks_in(self, addresses: bytes, page: bytes) -> Iterator[Chunk]:
        """Decode a page of a manifest, which lists chunks and then their bases."""
        marker, epoch, count = struct.unpack_from(">5sxIH", page)
        if marker not in (b"dfsM1", b"dfsM3"):
            raise Unreadable(NEWER_READER)
        entry = struct.Struct(">32sII20x3H" if marker == b"dfsM3" else ">32sI")
        end = 12 + count * entry.size
        rows = [*entry.iter_unpack(page[12:end]), *struct.iter_unpack(">32sII", page[end:])]
        chunks = [Chunk(addresses[32 * at : 32 * at + 32], epoch, *row[:3]) for at, row in enumerate(rows)]
        for chunk, row in zip(chunks[:count], rows, strict=False):
            yield chunk._replace(bases=tuple(chunks[count + number - 1] for number in row[3:] if number))

    def content(self, chunk: Chunk) -> bytes:
        header = b"dfsC1" + chunk.epoch.to_bytes(4) + self.sheet.cluster
        plain = AESGCM(chunk.secret).decrypt(NONCE, self.sealed(chunk.address), header)
        prefix = b"".join(map(self.content, chunk.bases))
        return decompress(plain[: chunk.frame], prefix) if chunk.frame else plain[: chunk.length]

    def unpack(self, root: dict[str, Any], path: Path) -> Path:
        """Write the chunks that a root lists to `path`. Parity replaces one lost chunk in each group."""
        chunks = [chunk for addresses, page in root["pages"] for chunk in self.chunks_in(addresses, page)]
        with path.open("wb") as file:
            for at, chunk in enumerate(chunks):
                try:
                    file.write(self.content(chunk))
                except Unreadable:
                    if not (group := root.get("group")):
                        raise
                    address, secret, length = root["spares"][at // group]
                    others = chunks[at - at % group :][:group]
                    others[at % group] = Chunk(address, root["epoch"], secret, length)
                    bits = (1 << 8 * length) - 1  # the parity is the inverted XOR of its group
                    for other in others:
                        bits ^= int.from_bytes(self.content(other), "little")
                    file.write(bits.to_bytes(length, "little")[: chunk.length])
        return path

    def snapshots(self) -> list[Snapshot]:
        """Return the snapshots, newest first. Name each root that does not open, unless it is known to be older."""
        found, unopened, number, reach = [], [], 0, NUMBERS_MAX
        for address, arrived in sorted(self.roots.items(), key=lambda item: item[1]):
            sealed = b""
            try:
                number, root = self.sheet.open_root(sealed := self.sealed(address), number, reach)
                found.append(Snapshot(root["taken_at"], root.get("taken_ms", 0) / 1000 or arrived, number, address))
            except Unreadable as error:
                epoch = int.from_bytes(sealed[5:9])
                unopened.append((float("inf") if epoch > max(self.sheet.secrets) else arrived, str(error)))
                reach = max(1000, reach // 4) if epoch in self.sheet.secrets else reach  # a search takes long
        found.sort(reverse=True)
        newest = min(found[0].time, self.roots[found[0].address]) if found else 0  # either clock may be wrong
        for reason in dict.fromkeys(reason for arrived, reason in unopened if arrived >= newest):
            say(f"a snapshot that may be newer is unreadable: {reason}", is_problem=True)
        return found


class Catalog:
    """The files of one snapshot at a time. Its tables are in the directory `work`, and attached to the store's."""

    def __init__(self, store: Store, work: Path) -> None:
        self.store, self.db, self.work, self.base_hash = store, store.db, work, b""
        self.number = 1 << 62  # of the last version from a segment; these are newer than all others
        self.db.execute("ATTACH ':memory:' AS catalog")

    def count_files(self, snapshots: list[Snapshot], first: int) -> dict[Snapshot, int]:
        """Count the files of the `first` snapshots, the last, and ever fewer between them. There may be thousands."""
        counted = {}
        for at, snapshot in enumerate(snapshots, 1):
            if at <= first or at.bit_count() == 1 or at == len(snapshots):
                with suppress(Unreadable):
                    counted[snapshot] = self.load(snapshot)
        return counted

    def choose(self, snapshots: list[Snapshot], choice: str | None) -> list[Snapshot]:
        """Load the chosen or else the newest readable snapshot, and return those before it."""
        for at, snapshot in enumerate(snapshots, 1):
            if choice in (None, snapshot.address.hex()[:8]):
                try:
                    files = self.load(snapshot)
                except Unreadable as error:
                    say(f"the snapshot {snapshot} is unreadable: {error}", is_problem=True)
                    continue
                say(f"using the snapshot {snapshot}, with {files:,} files")
                if not self.is_verified:
                    say("warning: its recent changes are unverified, because an older dfs did not record their effects")
                counted = self.count_files(snapshots[at:], 1)
                if counted and files < 0.9 * counted[most := max(counted, key=counted.__getitem__)]:
                    say(f"warning: the earlier snapshot {most} has {counted[most]:,} files. Choose it with --snapshot")
                self.load(snapshot)
                return snapshots[at:]
        raise Unreadable(f"--snapshots lists no readable snapshot {choice}" if choice else "no snapshot is readable")

    def load(self, snapshot: Snapshot) -> int:
        """Switch to a snapshot, and return its number of files."""
        _, root = self.store.sheet.open_root(self.store.sealed(snapshot.address), snapshot.number, 1)
        if root["format"] not in FORMATS:
            raise Unreadable(NEWER_READER)
        base, segments = (root["base"], [*root.get("segments", ()), root]) if root["format"] == SEGMENT else (root, [])
        self.db.rollback()  # many snapshots share a base, and differ only in their segments
        if base["hash"] != self.base_hash:
            self.load_base(base)
        for segment in segments:
            self.apply_segment(segment)
        self.is_verified = all("effects" in segment for segment in segments)
        query = "SELECT count(*) FROM current WHERE key NOT GLOB '‛uploads/*' AND '/' || key NOT GLOB '*/‛folder'"
        return int(self.db.execute(query).fetchone()[0])

    def load_base(self, root: dict[str, Any]) -> None:
        path = self.store.unpack(root, self.work / "part")
        if root["format"] == DELTA:
            base = self.store.unpack(root["base"], self.work / "base")
            with path.open("rb") as delta, (path := self.work / "whole").open("wb") as whole:
                while header := delta.read(16):
                    start, length, frame = struct.unpack(">QII", header)
                    whole.write(decompress(delta.read(frame), read(base, start, length)))
        if hash_of(path) != root["hash"]:
            raise Unreadable("its catalog has the wrong hash")
        self.db.execute("DETACH catalog")
        self.db.execute("ATTACH ? AS catalog", (os.fsencode(path.replace(self.work / "catalog")),))
        self.db.execute("CREATE TABLE IF NOT EXISTS catalog.move (key, number, source, target, arrival, start)")
        self.base_hash = root["hash"]

    def apply_segment(self, segment: dict[str, Any]) -> None:
        """Apply the recorded effects of the commands in a segment of the log. Only older segments need a guess."""
        effects = iter(zstd.decompress(segment["effects"])) if "effects" in segment else None
        with self.store.unpack(segment, self.work / "part").open("rb") as file:
            while header := file.read(21):
                entry = file.read(int.from_bytes(header[17:]))
                for command in msgpack.unpackb(entry)["commands"] if header[16] == 0 else ():
                    assumed = ASSUMED_EFFECTS.get(command["type"], 0) | (SOURCE_GONE if command.get("moves") else 0)
                    self.apply(command, next(effects) if effects else assumed)
        for fields in segment.get("reverted", ()):
            self.apply(dict(zip(Version._fields, fields, strict=True)), CURRENT | STORED)

    def apply(self, command: dict[str, Any], effect: int) -> None:
        if effect >= 2 * STORED:
            raise Unreadable(NEWER_READER)
        self.number += 1
        for page in command.get("pages", [command.get("page")]) if effect & PAGES else ():
            row = {"id": command.get("upload") or command["version_id"], **page}
            self.db.execute("REPLACE INTO page VALUES (:id, :number, :addresses, :chunk_bytes, 0, :sealed)", row)
        version = ":key, :new, :version_id, :size, :mtime_ns, :mode, 0, 0, 0, :page_count, x'', x'', 0, 0"
        is_purge = command.get("purge") or command.get("type") == "purge_planned"
        for applies, statement in (
            (effect & STORED, f"REPLACE INTO version VALUES ({version})"),
            (effect & STORED, "INSERT INTO head VALUES (:new, :head)"),
            (effect & STORED and command.get("moves"), "INSERT INTO move VALUES (:source_key, :new, 0, :key, :new, 0)"),
            (effect & CURRENT, "REPLACE INTO current VALUES (:key, :new)"),
            (effect & GONE, "DELETE FROM current WHERE key = :key"),
            (effect & SOURCE_GONE, "DELETE FROM current WHERE key = :source_key"),
            (is_purge, "UPDATE version SET removed = 1 WHERE key = :key"),  # these two only shorten `versions`
            (is_purge, "DELETE FROM move WHERE target = :key"),
        ):
            if applies:
                self.db.execute(statement, {**command, "new": self.number})

    def files(self, key: str) -> Iterator[Version]:
        """Yield the current versions at and below `key`, in order, without the parts of unfinished S3 uploads."""
        query = f"""SELECT {COLUMNS} FROM current JOIN version USING (key, number) WHERE key NOT GLOB '‛uploads/*'
            AND key BETWEEN :key AND :folder || x'ff' AND (key = :key OR key >= :folder) ORDER BY key"""
        yield from map(Version._make, self.db.execute(query, {"key": key, "folder": key and f"{key}/"}))

    def versions(self, current: Version) -> Iterator[Version]:
        """Yield a file's versions, newest first: also under former names, but not of a file that has left this one."""
        yield current
        query = f"""WITH RECURSIVE name (key, start, end) AS (
            SELECT :key, ifnull(max(number), 0), 9e18 FROM move WHERE key = :key AND target IN (SELECT key FROM current)
            UNION SELECT move.key, move.start, number FROM name, move
            WHERE target = name.key AND arrival BETWEEN name.start AND end
        ) SELECT {COLUMNS} FROM name JOIN version USING (key)
        WHERE number > start AND number <= end AND NOT removed AND version_id != :version_id ORDER BY number DESC"""
        yield from map(Version._make, self.db.execute(query, current._asdict()))

    def part(self, version: Version, number: int = 0, page: bytes = b"") -> bytes:
        """Decrypt a part of a version's manifest: the head, which has the number 0, or a page."""
        fields = version.key.encode(), version.version_id, number.to_bytes(4)
        return self.store.sheet.unseal(page or version.head, "manifest", *fields)

    def content(self, version: Version) -> Iterator[bytes]:
        """Yield a version's content in pieces. It is verified only after the last one."""
        head = self.part(version)
        if head[:5] not in (b"dfsM1", b"dfsM2"):
            raise Unreadable(NEWER_READER)
        whole = blake3(piece := head[51 : 51 + version.size] if head[50] else b"")  # a small file is in its head
        yield piece
        query = "SELECT * FROM page WHERE version_id = :version_id AND number <= :page_count ORDER BY number"
        for _, number, addresses, chunk_bytes, _, sealed in self.db.execute(query, version._asdict()):
            sizes = 0 if chunk_bytes else len(addresses) // 8  # a page with compressed chunks begins with their sizes
            for chunk in self.store.chunks_in(addresses, self.part(version, number, sealed[sizes:])):
                whole.update(piece := self.store.content(chunk))
                yield piece
        if whole.digest() != head[18:50]:
            raise Unreadable("its content has the wrong hash")

    def recover(self, current: Version, destination: "Destination | None") -> bool:
        """Write or only verify the newest intact version of a file. Return whether the current one is incomplete."""
        reason = ""
        for version in self.versions(current):
            try:
                destination.write(current.key, version) if destination else sum(map(len, self.content(version)))
                if reason:
                    say(f"earlier version, of {date(version.mtime_ns / 1e9)}: {current.key}: {reason}", is_problem=True)
            except Unreadable as error:
                reason = reason or str(error)
                continue
            except (OSError, ValueError) as error:
                if getattr(error, "errno", 0) in (errno.ENOSPC, errno.EDQUOT):
                    raise Unreadable("the destination is full. Make room, and run the same command again") from None
                say(f"not written: {current.key}: {error}", is_problem=True)
            return bool(reason)
        say(f"lost: {current.key}: {reason}", is_problem=True)
        return True


class Destination:
    """Writes files, in the order of their keys, beside the catalog's directory. It replaces nothing."""

    def __init__(self, catalog: Catalog) -> None:
        self.catalog, self.db, self.work, self.root = catalog, catalog.db, catalog.work, catalog.work.parent
        self.folders = [("", self.root, 0)]  # the open folder and its parents: key prefix, path, final mode
        self.key_bytes_max = {"win32": 32_000, "linux": 4000}.get(sys.platform, 1000) - len(bytes(self.root))
        self.ignores_case = (self.work / "CATALOG").exists()
        catalog.db.execute("CREATE TABLE taken (folded PRIMARY KEY, key)")

    def place(self, parent: Path, key: str, *, is_taken: bool = False) -> Path:
        """Return the path for the last part of `key`, with a substitute name if it cannot have its own."""
        raw = re.sub("‛x([89A-F][0-9A-F])".encode(), lambda it: bytes([int(it[1], 16)]), key.split("/")[-1].encode())
        name = raw.decode(errors="surrogateescape")
        is_possible = len(key.encode()) <= self.key_bytes_max and self.is_possible(name, key)
        if is_possible and not is_taken:
            return parent / name
        plain = Path(UNPORTABLE.sub("_", name))
        stem, ending = (plain.stem, plain.suffix) if len(plain.suffix) <= 11 else (plain.name, "")
        mark = blake3(f"/{key}".encode() if is_taken and not is_possible else raw).hexdigest()[:8]  # keeps them apart
        path = parent / f"{stem.encode()[:100].decode(errors='ignore')}~{mark}{ending}"
        say(f"a name that is impossible here was changed: {key} is now {path}")
        return path

    def is_possible(self, name: str, key: str) -> bool:
        if name in ("", ".", "..") or (os.name == "nt" and UNPORTABLE.search(name)):
            return False
        if len(name) > 143 or not name.isascii() or UNPORTABLE.search(name):  # only the file system can tell
            try:
                (self.work / "names" / name).mkdir(parents=True)
                (self.work / "names" / name).rmdir()
            except (OSError, ValueError):
                return False
        claim = "INSERT INTO taken VALUES (?, ?) ON CONFLICT DO UPDATE SET key = key WHERE key = excluded.key"
        return not self.ignores_case or self.db.execute(claim, (key.lower(), key)).rowcount > 0

    def open_folder(self, wanted: str) -> Path:
        """Return the path of the folder with the key prefix `wanted`. A folder gets its mode when it is left."""
        while not wanted.startswith(self.folders[-1][0]):
            _, path, mode = self.folders.pop()
            if mode:
                with suppress(OSError):
                    path.chmod(mode & 0o7777)
        while self.folders[-1][0] != wanted:
            prefix = wanted[: wanted.index("/", len(self.folders[-1][0])) + 1]
            path, mode = self.place(self.folders[-1][1], prefix[:-1]), 0
            if not os.path.lexists(path):
                mode = next((entry.mode for entry in self.catalog.files(prefix + FOLDER_ENTRY)), 0)
                path.mkdir(0o700 if mode else 0o777)
            elif path.resolve() != path or not path.is_dir():  # a symlink could lead out of the destination
                raise FileExistsError(f"{path} is in the way, and is not replaced")
            self.folders.append((prefix, path, mode))
        return self.folders[-1][1]

    def write(self, key: str, version: Version) -> None:
        folder, slash, name = key.rpartition("/")
        if name == FOLDER_ENTRY and not version.size:
            self.open_folder(folder + slash)
            return
        is_too_deep = len(key.encode()) > self.key_bytes_max
        is_taken = is_too_deep or any(each.key != key for each in self.catalog.files(key))  # by a folder
        path = self.place(self.root if is_too_deep else self.open_folder(folder + slash), key, is_taken=is_taken)
        new, content = self.work / "new", self.catalog.content(version)  # it gets its name once it is verified
        kind = stat.S_IFLNK if stat.S_ISLNK(version.mode) and 0 < version.size < 4096 else stat.S_IFREG
        if not os.path.lexists(path):
            new.unlink(missing_ok=True)
            if kind == stat.S_IFLNK:
                new.symlink_to(os.fsdecode(b"".join(content)))
            else:
                with new.open("xb") as file:
                    file.writelines(content)
            with suppress(OSError, NotImplementedError):  # not every file system has dates and modes
                os.utime(new, ns=(version.mtime_ns, version.mtime_ns), follow_symlinks=kind == stat.S_IFREG)
                if version.mode and not stat.S_ISLNK(version.mode):
                    new.chmod(version.mode & 0o777)
        if not os.path.lexists(path):  # again, because a large file takes long
            new.rename(path)
        elif stat.S_IFMT(path.lstat().st_mode) != kind or hash_of(path) != self.catalog.part(version)[18:50]:
            raise FileExistsError(f"{path} has other content, and is not replaced. Use a new folder for --to")


def run(options: argparse.Namespace, catalog: Catalog) -> None:
    if not (snapshots := catalog.store.snapshots()):
        raise Unreadable("found no snapshot that this sheet opens" + ("" if counts["problems"] else f". {ADD_DISKS}"))
    if options.snapshots:
        counted = catalog.count_files(snapshots, 16)
        for each in reversed(snapshots):
            print(each, f"{counted[each]:12,} files" if each in counted else "unreadable" * (each in snapshots[:16]))
        return
    earlier, folder = catalog.choose(snapshots, options.snapshot), options.folder.strip("/")
    if folder and not any(catalog.files(folder)):
        raise Unreadable(f"this snapshot has no folder {folder}. Omit --to and --folder to list its files")
    destination = Destination(catalog) if options.to else None
    for file in () if destination else catalog.files(folder):
        mode = stat.filemode(file.mode if stat.S_IFMT(file.mode) else file.mode | stat.S_IFREG)
        print(mode, f"{file.size:15,}", date(file.mtime_ns / 1e9), printable(file.key.removesuffix(FOLDER_ENTRY)))
    say(f"writing the files to {options.to}" if destination else "verifying the files; --to DESTINATION writes them")
    incomplete = sum(catalog.recover(file, destination) for file in catalog.files(folder))
    if destination:
        destination.open_folder("")
    say(f"finished, but see the problems above: {counts['problems']:,}" if counts["problems"] else "all files verified")
    if incomplete and earlier:
        named = {"sheet": options.sheet, "folder": folder, "to": options.to and f"{options.to.resolve()}-earlier"}
        words = [sys.executable, __file__, *map(str, options.directories), "--snapshot", earlier[0].address.hex()[:8]]
        words += [f"--{name}={value}" for name, value in named.items() if value]
        say(f"With no more disks, try an earlier snapshot: {(list2cmdline if os.name == 'nt' else shlex.join)(words)}")


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="List or write the files that are on the disks of a dfs cluster.")
    parser.add_argument("directories", metavar="DIRECTORY", nargs="+", type=Path, help="of a node, a disk or a bucket")
    parser.add_argument("--sheet", metavar="FILE", type=Path, help="the recovery sheet; otherwise you type its code")
    parser.add_argument("--to", metavar="DESTINATION", type=Path, help="write the files there, instead of listing them")
    parser.add_argument("--folder", default="", help="only this folder or file")
    parser.add_argument("--snapshots", action="store_true", help="list the snapshots")
    parser.add_argument("--snapshot", metavar="CHOICE", help="the first word of a line in that list")
    options, counts["problems"] = parser.parse_args(arguments), 0
    try:
        sheet = read_sheet(options.sheet)
        if options.to:
            options.to.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".read_dfs-", dir=options.to) as name:
            work = Path(re.sub(r"^(?=\w:\\)", r"\\\\?\\", os.path.realpath(name)))  # allows long paths on Windows
            with closing(sqlite3.connect(work / "index")) as db:
                run(options, Catalog(Store(options.directories, sheet, db), work))
    except (Unreadable, OSError, ValueError, sqlite3.Error, KeyboardInterrupt) as error:
        say(f"stopped: {str(error) or 'interrupted'}", is_problem=True)
    return 1 if counts["problems"] else 0


if __name__ == "__main__":
    sys.stdout.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
    sys.exit(main())
