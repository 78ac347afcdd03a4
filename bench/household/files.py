"""The household's files. Each content follows from the file's name, so a file can be checked without its original."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

PHOTO_BYTES = 4500  # just enough for a chunk
DOCUMENT_BYTES = 700  # stored in the catalog
YEARS = 12
ONE_YEAR = "photos/y1"  # has no albums, so that one folder grows with the household


@dataclass(frozen=True)
class File:
    """A file below the folder `home`."""

    name: str
    size: int
    is_edited: bool = False

    @property
    def content(self) -> bytes:
        return hashlib.shake_128(f"{self.name} {self.is_edited}".encode()).digest(self.size)


@dataclass(frozen=True)
class HouseholdFiles:
    """`count` files, of which three fifths are photos and the rest documents.

    The methods return iterators, because the benchmark's own memory is the least that it can measure for a command.
    """

    count: int

    def originals(self) -> Iterator[File]:
        """Return all files as they are first stored."""
        documents = (File(file.name, file.size) for file in self._documents())
        return chain(self._photos(), documents)

    def final(self) -> Iterator[File]:
        """Return all files as they are after the edits."""
        return chain(self._photos(), self._documents())

    def edited(self) -> Iterator[File]:
        """Return the 5 % of the files that are edited."""
        return (file for file in self._documents() if file.is_edited)

    def one_year(self) -> Iterator[File]:
        """Return the 5 % of the files that are in the folder `ONE_YEAR`."""
        return (file for file in self._photos() if file.name.startswith(f"{ONE_YEAR}/"))

    def unwanted(self) -> Iterator[File]:
        """Return a further 2 % of files, which are stored only to be purged."""
        for number in range(self.count // 50):
            yield File(f"unwanted/{number // 100:04}/{number:07}.jpg", PHOTO_BYTES)

    @property
    def photo_count(self) -> int:
        return self.count * 3 // 5

    def _photos(self) -> Iterator[File]:
        for number in range(self.photo_count):
            year = number * YEARS // self.photo_count
            folder = f"photos/y{year}"
            if folder != ONE_YEAR:
                folder += f"/album-{number // 100:04}"
            yield File(f"{folder}/IMG_{number:07}.jpg", PHOTO_BYTES)

    def _documents(self) -> Iterator[File]:
        for number in range(self.count - self.photo_count):
            name = f"docs/project-{number // 20:05}/note-{number:07}.txt"
            yield File(name, DOCUMENT_BYTES, is_edited=number % 8 == 0)


def write(folder: Path, files: Iterable[File]) -> None:
    for file in files:
        path = folder / file.name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(file.content)


def compare(folder: Path, files: Iterable[File]) -> None:
    """Raise RuntimeError unless `folder` has exactly these files, each with its content."""
    expected = 0
    for file in files:
        path = folder / file.name
        if not path.is_file() or path.read_bytes() != file.content:
            raise RuntimeError(f"{path} is missing or wrong")
        expected += 1
    found = sum(len(names) for _, _, names in os.walk(folder))
    if found != expected:
        raise RuntimeError(f"{folder} has {found:,} files instead of {expected:,}")
