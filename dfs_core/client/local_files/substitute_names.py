"""Choose a substitute for a file name that the local file system does not support."""

from __future__ import annotations

import contextlib
import errno
import os
import re
from pathlib import Path

from blake3 import blake3

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.client.local_files import confined_disk as disk

_UNPORTABLE = re.compile(r'[\x00-\x1f\x7f"*:<>?\\|\ud800-\udfff]|[. ]$')
_WINDOWS_DEVICE = re.compile(r"(con|conin\$|conout\$|prn|aux|nul|(com|lpt)[0-9¹²³]) *(\.|$)", re.IGNORECASE)
_WINDOWS_NAME_BYTES = 2 * 255  # in UTF-16
_PORTABLE_NAME_BYTES = 143  # the maximum name length in eCryptfs; elsewhere it is 255
_STEM_BYTES_MAX = 100
_ENDING_MAX = 10
BAD_NAME_ERRNOS = frozenset((errno.ENAMETOOLONG, errno.EILSEQ, errno.EINVAL, errno.ENOENT))  # if the parent exists


def substitute_name(name: str) -> str:
    """Return a replacement for a file name that the file system rejects.

    The replacement is valid on every file system, includes a hash of `name`, and is the same each time.
    """
    stem, dot, ending = _UNPORTABLE.sub("_", name).rpartition(".")
    if not stem or len(ending) > _ENDING_MAX:
        stem, dot, ending = stem + dot + ending, "", ""
    stem = stem.encode("utf-8")[:_STEM_BYTES_MAX].decode("utf-8", "ignore")
    return f"{stem}~{blake3(os.fsencode(name)).hexdigest()[:8]}{dot}{ending}"


def windows_name(name: str) -> str:
    """Return `name`, or its substitute if Windows does not allow it."""
    if _WINDOWS_DEVICE.match(name):
        return f"_{substitute_name(name)}"  # the substitute for "aux.tar.gz" still begins with "aux."
    if _UNPORTABLE.search(name) or len(name.encode("utf-16-le")) > _WINDOWS_NAME_BYTES:
        return substitute_name(name)
    return name


def is_portable_name(name: str) -> bool:
    """Return whether every file system supports this name."""
    return name.isascii() and len(name) <= _PORTABLE_NAME_BYTES and not _UNPORTABLE.search(name)


def _is_unusual(name: str) -> bool:
    return _UNPORTABLE.search(name) is not None or len(os.fsencode(name)) > _PORTABLE_NAME_BYTES


def _has_substitute(path: Path) -> bool:
    return disk.lexists(path.with_name(substitute_name(path.name)))


class SupportedNames:
    """Maps file names to names that the local file system supports. All methods do blocking I/O.

    FAT, exFAT and NTFS reject some characters, other file systems reject invalid UTF-8 or long names, and many are
    case-insensitive. An affected file gets a substitute name instead of being lost.
    """

    def __init__(self) -> None:
        self.unicode_variants: dict[
            Path, Path
        ] = {}  # paths that exist on disk in another Unicode normal form (`LocalNameFinder`)
        self._listed: tuple[Path, frozenset[str]] = (Path(), frozenset())  # caches the last directory listing

    def of(self, path: Path) -> Path:
        """Return `path`, with a substitute name if the file system rejects the name or treats it as another file's."""
        if path in self.unicode_variants:
            return self.unicode_variants[path]
        if disk.lexists(path):
            possible = self.is_exact_name(path)
        else:
            possible = not _is_unusual(path.name) or (not _has_substitute(path) and self._can_create(path))
        return path if possible else path.with_name(substitute_name(path.name))

    def is_free(self, path: Path, *, probes: bool) -> bool:
        """Return whether a file can be created at `path`. Without `probes`, an unusual name counts as rejected."""
        if _is_unusual(path.name):
            return probes and not disk.lexists(path) and self._can_create(path)
        return not disk.lexists(path)

    def is_exact_name(self, path: Path) -> bool:
        """Return whether `path` is spelled as on disk. False if only a case-insensitive lookup finds the file."""
        variant = path.with_name(path.name.swapcase())
        if variant == path or not disk.lexists(variant):  # case-sensitive
            return True
        return self._is_listed(path)

    def _is_listed(self, path: Path) -> bool:
        folder, names = self._listed
        if folder != path.parent or to_nfc(path.name) not in names:
            names = frozenset(map(to_nfc, disk.listdir(path.parent)))
            self._listed = path.parent, names
        return to_nfc(path.name) in names

    def _can_create(self, path: Path) -> bool:
        """Return whether the file system supports the unusual name of `path`, by briefly creating such a file."""
        try:
            os.close(disk.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
        except OSError as error:
            return error.errno not in BAD_NAME_ERRNOS  # other errors are reported when the file is written
        try:
            return self._is_listed(path)
        finally:
            with contextlib.suppress(OSError):
                disk.unlink(path)
