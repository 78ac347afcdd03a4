"""Real files from a Debian system, and the edits that are made to them.

`make` needs tar, mke2fs and apt. It unpacks three packages of pictures and music, but installs nothing.
"""

from __future__ import annotations

import gzip
import os
import shutil
import sqlite3
import subprocess
import tarfile
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from pathlib import Path
from random import Random
from typing import NamedTuple

MB = 10**6
TREE_FILES = 1000
SETS = ("headers", "packages", "docs", "log", "tar", "database", "image", "photos", "music", "film", "text")


def files_in(folder: Path) -> list[Path]:
    return sorted(path for path in folder.rglob("*") if path.is_file() and not path.is_symlink())


def _copy(files: Iterable[Path], source: Path, target: Path, size_max: int) -> None:
    for path in files:
        if path.stat().st_size <= size_max:
            size_max -= path.stat().st_size
            new = target / path.relative_to(source)
            new.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(path, new)


def _sample(source: str, target: Path) -> None:
    """Copy TREE_FILES random files of the directory tree `source`."""
    _copy(Random(1).sample(files_in(Path(source)), TREE_FILES), Path(source), target, 20 * MB)


def _changelogs() -> Iterator[bytes]:
    """Yield the distinct changelogs of the installed packages."""
    seen = set()
    for path in sorted(Path("/usr/share/doc").glob("*/changelog*.gz")):
        if not path.is_symlink() and (text := gzip.decompress(path.read_bytes()))[-2000:] not in seen:
            seen.add(text[-2000:])
            yield text


def _take(texts: Iterator[bytes], size: int) -> bytes:
    taken = bytearray()
    while len(taken) < size:
        taken += next(texts)
    return bytes(taken[:size])


def _database(path: Path) -> None:
    listed = subprocess.run(["apt-cache", "dumpavail"], capture_output=True, text=True, check=True).stdout
    with closing(sqlite3.connect(path)) as database, database:
        database.execute("CREATE TABLE package (id INTEGER PRIMARY KEY, name TEXT, rating INTEGER, record TEXT)")
        database.execute("CREATE INDEX by_name ON package (name)")
        rows = ((record.split()[1], record) for record in listed.split("\n\n")[:25_000])
        database.executemany("INSERT INTO package VALUES (NULL, ?, 1000, ?)", rows)


def _media(folder: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        place = Path(name)
        packages = ("mate-backgrounds", "asc-music", "gnome-backgrounds")
        subprocess.run(["apt-get", "download", "-qq", *packages], cwd=place, check=True)
        for package, target, ends in (
            ("mate-backgrounds", "photos", (".jpg", ".png")),
            ("asc-music", "music", (".mp3",)),
        ):
            subprocess.run(["dpkg", "-x", next(place.glob(f"{package}_*.deb")), place / package], check=True)
            room = 25 * MB
            for path in files_in(place / package):
                if path.suffix in ends and path.stat().st_size <= room:
                    room -= path.stat().st_size
                    shutil.copy2(path, folder / target / path.name)
        shutil.copy(next(place.glob("gnome-backgrounds_*.deb")), folder / "film/film")  # large and incompressible


def make(folder: Path) -> None:
    for name in SETS:
        (folder / name).mkdir(parents=True)
    _sample("/usr/include", folder / "headers/all")
    _sample("/usr/lib/python3/dist-packages", folder / "packages/all")
    _sample("/usr/share/doc", folder / "docs/all")
    texts = _changelogs()
    (folder / "text/text").write_bytes(_take(texts, 5 * MB))
    logs = Path("/var/log/dpkg.log").read_bytes()
    (folder / "log/log").write_bytes(_take(texts, 15 * MB - len(logs)) + logs)
    subprocess.run(["tar", "--sort=name", "-cf", folder / "tar/all.tar", "-C", "/usr/share", "perl"], check=True)
    _database(folder / "database/all.sqlite")
    subprocess.run(
        ["mke2fs", "-qt", "ext4", "-b", "4096", "-d", "/usr/share/i18n", folder / "image/disk", "32M"], check=True
    )
    _media(folder)


# -- edits; each function gets the directory of its set of files


def append(folder: Path) -> None:
    with (folder / "log").open("r+b") as file:
        start = file.read(1000)
        file.seek(0, os.SEEK_END)
        file.write(start[::-1])


def overwrite_pages(folder: Path) -> None:
    random = Random(2)
    with (folder / "disk").open("r+b") as file:
        for page in random.sample(range(file.seek(0, os.SEEK_END) // 4096), 20):
            os.pwrite(file.fileno(), random.randbytes(4096), page * 4096)


def update_rows(folder: Path) -> None:
    with closing(sqlite3.connect(folder / "all.sqlite")) as database, database:
        database.executemany(
            "UPDATE package SET rating = 2000 WHERE id = ?", zip(Random(3).sample(range(1, 25_000), 20))
        )


def tag(folder: Path) -> None:
    """Insert 100 bytes near the start of each file, as a tag editor does."""
    for path in files_in(folder):
        content = path.read_bytes()
        path.write_bytes(content[:2] + Random(path.name).randbytes(100) + content[2:])


def tar_again(folder: Path) -> None:
    """Rebuild the archive with 2,000 more bytes in one of its files."""
    with tarfile.open(folder / "all.tar") as old:
        members = [member for member in old if member.isfile()]
    member, content = members[len(members) // 3], (folder / "all.tar").read_bytes()
    data = content[member.offset_data : member.offset_data + member.size] + Random(4).randbytes(1000).hex().encode()
    rest = content[member.offset_data + -(-member.size // 512) * 512 :]
    member.size, member.mtime = len(data), member.mtime + 86400
    new = member.tobuf(tarfile.GNU_FORMAT) + data + bytes(-len(data) % 512)
    (folder / "all.tar").write_bytes(content[: member.offset] + new + rest)


def rename(folder: Path) -> None:
    (folder / "all").rename(folder / "renamed")


def touch(folder: Path) -> None:
    for path in files_in(folder):
        os.utime(path)


def save(folder: Path) -> None:
    """Insert a line of 100 bytes at a random position."""
    content = (folder / "text").read_bytes()
    random = Random(len(content))
    at = random.randrange(len(content))
    (folder / "text").write_bytes(content[:at] + random.randbytes(50).hex()[1:].encode() + b"\n" + content[at:])


class Step(NamedTuple):
    """Apply `change` to a set of files and store it, `times` times. Machine 2 stores the set under another name."""

    name: str
    set: str
    change: Callable[[Path], None] = lambda folder: None
    times: int = 1
    machine: int = 1


def steps(saves: int = 100) -> list[Step]:
    return [
        *(Step(f"first: {name}", name) for name in SETS),
        Step("append 1 KB to the log", "log", append),
        Step("20 pages of the image", "image", overwrite_pages),
        Step("20 rows of the database", "database", update_rows),
        Step("tag the music", "music", tag),
        Step("tag the film", "film", tag),
        Step("tar made again", "tar", tar_again),
        Step("rename the headers' folder", "headers", rename),
        Step("touch the photos", "photos", touch),
        Step("touch the packages", "packages", touch),
        Step("photos from a second machine", "photos", machine=2),
        Step(f"text saved {saves} times", "text", save, saves),
    ]
