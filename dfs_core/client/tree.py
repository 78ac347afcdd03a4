"""Keys for files and folders, and paths for keys.

A file is stored under its name, below `prefix` if given. The files of a folder get its name and their relative path.
When retrieved, every key gets a path below the target folder.

Links to files are followed unless they are kept as links. Links to folders inside a tree are not followed, since they
may lead to a circle or elsewhere. They are reported, as are sockets, fifos and dangling links.

Data of dfs is never stored: node folders, local clusters, operators' keys, the client's record, and temporary files of
interrupted retrieves. A cluster that stores itself would grow without end.
"""

from __future__ import annotations

import os
import re
import stat
import struct
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.excludes import Excluded, Rules
from dfs_core.client.filenames import FOLDER_PART, file_name, folder_key, is_folder_key, key_part
from dfs_core.errors import DfsError, FileUnusable, InvalidInput
from dfs_core.model.ids import check_key, several
from dfs_core.paths import CLUSTER_NAME

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import KeyEntry

FOLDER_MODE = 0o755  # of a folder without an entry
TIME_MAX_NS = 2**63 - 1


class Facts(bytes):
    """The attributes of a file that are compared, in a sixth of the memory of an os.stat_result."""

    __slots__ = ()

    @classmethod
    def of(cls, facts: os.stat_result) -> Facts:
        """Times outside 1677 to 2262 become the nearest in that range, as in the store."""
        ctime_ns = max(-TIME_MAX_NS, min(facts.st_ctime_ns, TIME_MAX_NS))
        return cls(_FACTS.pack(facts.st_mode, facts.st_dev, facts.st_ino, facts.st_size, mtime_of(facts), ctime_ns))

    @property
    def st_mode(self) -> int:
        return int(_FACTS.unpack(self)[0])

    @property
    def st_dev(self) -> int:
        return int(_FACTS.unpack(self)[1])

    @property
    def st_ino(self) -> int:
        return int(_FACTS.unpack(self)[2])

    @property
    def st_size(self) -> int:
        return int(_FACTS.unpack(self)[3])

    @property
    def st_mtime_ns(self) -> int:
        return int(_FACTS.unpack(self)[4])

    @property
    def st_ctime_ns(self) -> int:
        return int(_FACTS.unpack(self)[5])


_FACTS = struct.Struct("<IQQqqq")


def mtime_of(facts: os.stat_result) -> int:
    """The modification time to store, limited to what 64-bit nanoseconds can represent (1677 to 2262)."""
    return max(-TIME_MAX_NS, min(facts.st_mtime_ns, TIME_MAX_NS))


# The resolution of dates on FAT, HFS+ and ext3, exFAT, some network file systems, and NTFS and SMB.
_TIME_STEPS_NS = (2 * 10**9, 10**9, 10**7, 10**6, 10**3, 100)


def has_date(found: Found, entry: KeyEntry) -> bool:
    """Whether the file has the stored modification time, as far as a file system may have rounded it."""
    on_disk = found.facts.st_mtime_ns
    apart = abs(entry.mtime_ns - on_disk)
    return not apart or any(on_disk % step == 0 and apart < step for step in _TIME_STEPS_NS)


RECORD_FOLDER = "client"  # in `places.home()`
RECORD_NAME = "seen.sqlite"
AGREED_NAME = "agreed.sqlite"  # `client.agreement`
_PARTIAL = re.compile(r"\.([0-9a-f]{16}-)?[0-9a-f]{32}\.dfs-partial")

# Files that identify a folder of dfs, and their first bytes.
_SIGNS = (
    ("marker", rb"dfsF\d"),  # a node's data, with its secrets
    ("operator", rb"dfsO\d"),  # an operator's key
    (CLUSTER_NAME, rb'\{\s*"format":\s*\d+,\s*"made":\s*\d+,\s*"nodes":'),  # a local cluster: its nodes and their logs
    (RECORD_NAME, rb"SQLite format 3"),  # what this client has stored
    (AGREED_NAME, rb"SQLite format 3"),  # what it has synchronised
)

_UNFINISHED = {"node.lock", "identity", "secrets"}  # a node's folder that is still being created


def belongs_to_dfs(folder: str, names: Collection[str]) -> bool:
    """Whether `folder`, which contains these names, holds data of dfs."""
    return _UNFINISHED.issubset(names) or any(
        name in names and _begins_with(os.path.join(folder, name), beginning) for name, beginning in _SIGNS
    )


def is_partial(name: str) -> bool:
    """Whether this is the name of a temporary file of an interrupted retrieve (`client.writing`)."""
    return _PARTIAL.fullmatch(name) is not None


def _begins_with(path: str, beginning: bytes) -> bool:
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError:
        return False
    try:
        return re.match(beginning, os.read(descriptor, 64)) is not None
    except OSError:  # a folder of that name
        return False
    finally:
        os.close(descriptor)


class Root(NamedTuple):
    """A path to store, and the key of the file or folder."""

    path: str
    key: str
    folder: bool


class Found(NamedTuple):
    """A file, link or folder that is stored under `key`, with its attributes when it was found."""

    path: str
    key: str
    facts: os.stat_result


_CLOCK_TICK_NS = 100_000_000  # the resolution of file times: two changes within it may have the same time


def is_unchanged(found: Found, entry: KeyEntry) -> bool:
    """Whether the file is the stored version, judging by its attributes alone.

    Size, modification time and permissions are the same, and the ctime is older than the version. On FAT, exFAT and
    sshfs this proves nothing, since programs can set the ctime there (`mounts`).
    """
    facts = found.facts
    return (entry.size, entry.mtime_ns, entry.mode) == (
        facts.st_size,
        facts.st_mtime_ns,
        stat.S_IMODE(facts.st_mode),
    ) and facts.st_ctime_ns + _CLOCK_TICK_NS < entry.stored_ms * 1_000_000


class Problem(NamedTuple):
    """A file that could not be stored or retrieved, and the reason.

    From `walk`, `key` is the key of the file or folder: what is stored there or below it may still exist on disk.
    """

    name: str
    error: DfsError
    key: str = ""

    @property
    def text(self) -> str:
        """The reason, which always contains the name."""
        said = str(self.error)
        return said if self.name in said else f"{self.name}: {said}"


def root_of(
    path: Path | str, *, key: str = "", prefix: str = "", recursive: bool = False, keep_links: bool = False
) -> Root:
    """The key for `path`: `key` itself, or the file's name below `prefix`.

    A link to a folder means that folder; other links are stored as links with `keep_links`. FileUnusable: it does not
    exist, or is a folder without `recursive`. InvalidInput: the key is invalid.
    """
    path = os.fspath(path)
    try:
        mode = os.stat(path).st_mode
    except OSError as error:
        if not (keep_links and os.path.islink(path)):
            raise FileUnusable(path, error.strerror or str(error)) from error
        mode = stat.S_IFLNK
    folder = stat.S_ISDIR(mode)
    if folder and not recursive:
        raise FileUnusable(path, "is a folder; store it with -r")
    if not key:
        key = _name_of(path)
        if prefix.rstrip("/"):
            key = f"{prefix.rstrip('/')}/{key}"
    return Root(path, check_key(key.rstrip("/") if folder else key), folder)


def _name_of(path: str) -> str:
    name = Path(path).absolute().name
    if name == "..":  # only the file system knows its name
        name = os.path.basename(os.path.realpath(path))
    if not name:
        raise InvalidInput(f"{path}: has no name of its own; give it one with --key")
    return key_part(name)


def check_distinct(roots: Root | Iterable[Root]) -> None:
    """InvalidInput: two roots have the same key, so one would replace the other."""
    by_key: dict[str, str] = {}
    for root in several(roots, Root):
        if root.key in by_key:
            raise InvalidInput(
                f"{by_key[root.key]} and {root.path} would both be stored as {root.key!r}; store them one by one,"
                " each with its own --prefix"
            )
        by_key[root.key] = root.path


class Walked(NamedTuple):
    """Options of `walk`."""

    keep_links: bool = False  # return links as links (S_ISLNK in their attributes) instead of following them
    folders: bool = False  # also return folders (S_ISDIR), with the key of their entry
    left_out: Callable[[str], None] = lambda path: None  # called with each path that belongs to dfs
    excluded: Excluded = Excluded()
    passed_over: Callable[[str], None] = lambda path: None  # called with each file or folder that a pattern excludes
    gone: Callable[[str], None] = lambda path: None  # called with each one that was removed or renamed meanwhile


class _Entry(NamedTuple):
    """Something in a folder. `order` sorts a folder as its name with a slash, as in its keys."""

    order: bytes
    path: str
    key: str
    is_folder: bool
    rules: Rules = Rules()


def walk(
    root: Root,
    how: Walked = Walked(),  # noqa: B008 - immutable
    rules: Rules | None = None,
) -> Iterator[Found | Problem]:
    """Every file of `root`, sorted by key (UTF-8 bytes), and a Problem for everything that cannot be stored. Blocks.

    `rules`: those of the folder that contains `root`, if that is a part of a larger tree.
    """
    if not root.folder:
        yield look(root.path, root.key, how)
        return
    rules = Rules.of(root.path, how.excluded) if rules is None else rules
    begin = _Entry(b"", root.path, root.key, is_folder=True, rules=rules)
    levels = [iter([begin])]  # not recursive: nesting has no limit
    while levels:
        entry = next(levels[-1], None)
        if entry is None:
            levels.pop()
        elif not entry.is_folder:
            item = look(entry.path, entry.key, how)
            if isinstance(item, Found) or os.path.lexists(entry.path):
                yield item
            else:
                how.gone(entry.path)
        else:
            inside = _list(entry, how)
            if isinstance(inside, Problem):
                if entry is begin or os.path.lexists(entry.path):
                    yield inside
                else:
                    how.gone(entry.path)
            else:
                levels.append(iter(inside))


def folders_in(
    root: Root,
    how: Walked = Walked(),  # noqa: B008 - immutable
    rules: Rules | None = None,
) -> Iterator[str]:
    """The paths of `root` and of all folders in it that `walk` enters, each before it is read. Blocks."""
    rules = Rules.of(root.path, how.excluded) if rules is None else rules
    waiting = [_Entry(b"", root.path, root.key, is_folder=True, rules=rules)]
    while waiting:
        folder = waiting.pop()
        yield folder.path
        inside = _list(folder, how)
        waiting += [entry for entry in inside if entry.is_folder] if isinstance(inside, list) else []


def _list(folder: _Entry, how: Walked) -> list[_Entry] | Problem:
    try:
        with os.scandir(folder.path) as scan:
            listed = list(scan)
    except OSError as error:
        if folder.rules.leave_out(folder.path, is_folder=True):
            return []
        return Problem(folder.path, FileUnusable(folder.path, error.strerror or str(error)), folder.key)
    if belongs_to_dfs(folder.path, {entry.name for entry in listed}):
        if not folder.rules.leave_out(folder.path, is_folder=True):
            how.left_out(folder.path)
        return []
    try:
        rules = folder.rules.entering(folder.path, {entry.name for entry in listed})
    except FileUnusable as error:
        return Problem(folder.path, error, folder.key)
    if rules is None:
        return []
    found: list[_Entry] = []
    for entry in listed:
        if is_partial(entry.name):
            how.left_out(entry.path)
            continue
        part, is_folder = key_part(entry.name), _is_folder(entry)
        if not rules.exclude(entry.path, is_folder=is_folder):
            found.append(_Entry(part.encode() + b"/" * is_folder, entry.path, f"{folder.key}/{part}", is_folder, rules))
        else:
            how.passed_over(entry.path)
    if how.folders and not rules.left_out:
        found.append(_Entry(FOLDER_PART.encode(), folder.path, folder_key(folder.key), is_folder=False))
    found.sort()
    return found


def _is_folder(entry: os.DirEntry[str]) -> bool:
    try:
        return entry.is_dir(follow_symlinks=False)
    except OSError:
        return False


def look(path: str, key: str, how: Walked = Walked()) -> Found | Problem:  # noqa: B008 - immutable
    """One file, or a Problem if it cannot be stored. Blocks."""
    entry_of_folder = how.folders and is_folder_key(key)
    try:
        facts = os.stat(path, follow_symlinks=not how.keep_links)
    except OSError as error:
        reason = "a link to nothing" if os.path.islink(path) else error.strerror or str(error)
        return Problem(path, FileUnusable(path, reason), key)
    kind = stat.S_IFMT(facts.st_mode)
    if kind == stat.S_IFDIR and not entry_of_folder:
        text = "a link to a folder, which is not followed; --links keep stores it"
        return Problem(path, FileUnusable(path, text), key)
    if kind not in _STORED_KINDS and not entry_of_folder:
        return Problem(path, FileUnusable(path, f"{_kind(facts.st_mode)}, not a regular file"), key)
    try:
        return Found(path, check_key(key), facts)
    except InvalidInput as error:
        return Problem(path, error, key)


_STORED_KINDS = (stat.S_IFREG, stat.S_IFLNK)


def _kind(mode: int) -> str:
    kinds = {stat.S_IFIFO: "a fifo", stat.S_IFSOCK: "a socket", stat.S_IFCHR: "a device", stat.S_IFBLK: "a device"}
    return kinds.get(stat.S_IFMT(mode), "something odd")


def identity_of(folder: Path | str) -> tuple[int, int] | None:
    """What tells a folder from another one at the same path. None: there is none. Blocks."""
    try:
        facts = os.stat(folder)
    except OSError:
        return None
    return facts.st_dev, facts.st_ino


def is_folder(path: Path) -> bool:
    """Whether there is such a folder. Unlike `Path.is_dir`, this is also false if it cannot have this name here."""
    return os.path.isdir(path)


def has_files(folder: Path) -> bool:
    """Whether anything is in a folder. False also if it does not exist or cannot be read. Blocks."""
    try:
        with os.scandir(folder) as inside:
            return any(inside)
    except OSError:
        return False


def needs_entry(folder: Found) -> bool:
    """Whether the files of a folder would not restore it: it is empty, or has unusual permissions. Blocks."""
    if stat.S_IMODE(folder.facts.st_mode) != FOLDER_MODE:
        return True
    try:
        with os.scandir(folder.path) as inside:
            return next(inside, None) is None
    except OSError:
        return False


def path_below(folder: Path | str, prefix: str, key: str, *, replaces_link: bool = False) -> Path:
    """The path of `key` when everything below the key folder `prefix` is written to `folder`.

    Parts of keys are never "..", so only a link in the target folder could lead out of it: InvalidInput. With
    `replaces_link`, the last part may be a link, since the caller replaces it.
    """
    below = key.removeprefix(f"{prefix}/") if prefix else key
    path = Path(folder)
    names = [file_name(part) for part in check_key(below).split("/")]
    for left, name in enumerate(names, start=1 - len(names)):
        path = path / name
        if (left or not replaces_link) and os.path.islink(path):
            raise InvalidInput(f"{key!r} would be written through the link {path}; move it away")
    return path
