"""Map local files and directories to keys and back, and walk directory trees for upload.

A file is stored under its name, below `prefix` if one is given. The files of a directory are stored under the
directory's name plus their relative path. On download, every key maps to a path inside the target directory.

Symlinks to files are followed unless they came from the cluster or are to be stored as symlinks. Symlinks to
directories inside a tree are not followed, since they may form a loop or lead elsewhere. They are reported as problems,
as are dangling symlinks. Sockets, fifos and devices have no content to store (`SpecialFile`).

The data of dfs itself is never uploaded: data directories and disks of nodes, local clusters, operators' keys, the
client's state databases, temporary files of interrupted downloads, and mounts below the walked directory. A cluster
that stored itself would grow without bound.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.exclusions.excludes import Excluded, Rules
from dfs_core.client.filename_key_mapping import FOLDER_PART, file_name, folder_key, is_folder_key, key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.own_mounts import is_own_mount
from dfs_core.client.local_files.symlink_following import STORED_LINK, is_from_cluster, is_stored_link, stat_followed
from dfs_core.errors import DfsError, FileUnusable, InvalidInput
from dfs_core.model.ids import as_list, check_key
from dfs_core.paths import CLUSTER_NAME
from dfs_core.problems.macos_privacy import file_error_text

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import KeyEntry


FOLDER_MODE = 0o755  # the permissions of a folder that has no folder entry


STATE_DIR = "client"  # in `paths.home()`
STAT_CACHE_NAME = "seen.sqlite"
SYNC_BASE_NAME = "agreed.sqlite"  # `folders.state.sync_base`
_PARTIAL = re.compile(r"\.([0-9a-f]{16}-)?[0-9a-f]{32}\.dfs-partial")

# Files that identify a directory as belonging to dfs, each with a pattern for its first bytes.
_SIGNATURE_FILES = (
    ("marker", rb"dfsF\d"),  # a node's data directory, with its secrets
    ("operator", rb"dfsO\d"),  # an operator's key
    (CLUSTER_NAME, rb'\{\s*"format":\s*\d+,\s*"made":\s*\d+,\s*"nodes":'),  # a local cluster with its nodes and logs
)
# Other programs may have databases with the names of the client's, so the directory must match too.
_STATE_DATABASES = {
    STAT_CACHE_NAME: re.compile(rf"/{STATE_DIR}$"),
    SYNC_BASE_NAME: re.compile(r"/sync/[0-9a-f]{32}$"),
}

_NEW_DATA_DIR_FILES = {"node.lock", "identity", "secrets"}  # a node's data directory that is still being created
_DISK_DIRECTORY = re.compile(r"dfs-[0-9a-f]{12}")  # the chunk store on a disk of a node (`store.disks.disk_list`)


def belongs_to_dfs(folder: str, names: Collection[str]) -> bool:
    """Return whether the directory `folder`, whose entries are `names`, holds the data of dfs itself."""
    if "owner.json" in names and _DISK_DIRECTORY.fullmatch(os.path.basename(os.path.realpath(folder))):
        return True
    if any(name in names and place.search(os.path.realpath(folder)) for name, place in _STATE_DATABASES.items()):
        return True
    return _NEW_DATA_DIR_FILES.issubset(names) or any(
        name in names and _begins_with(os.path.join(folder, name), beginning) for name, beginning in _SIGNATURE_FILES
    )


def is_partial(name: str) -> bool:
    """Return whether `name` is the name of a download's temporary file (see `local_files.partial_files`)."""
    return _PARTIAL.fullmatch(name) is not None


def _begins_with(path: str, beginning: bytes) -> bool:
    try:
        descriptor = disk.open(path)
    except OSError:
        return False
    try:
        return re.match(beginning, os.read(descriptor, 64)) is not None
    except OSError:  # it is a directory
        return False
    finally:
        os.close(descriptor)


class Root(NamedTuple):
    """A local file or directory to upload, and the key to store it under. `folder` is true for a directory."""

    path: str
    key: str
    folder: bool


_CLOCK_TICK_NS = 100_000_000  # the resolution of file times: two changes within one tick may get the same time


def is_unchanged(found: Found, entry: KeyEntry) -> bool:
    """Return whether the file matches the stored version, judging only by its metadata.

    The size, mtime and permissions of the two must be equal, and the local file's ctime must be earlier than the time
    of the upload. On FAT, exFAT and sshfs, a match does not prove that the file is unchanged, because programs can set
    the ctime there (see `disk.mounts`).
    """
    file_stat = found.facts
    return (entry.size, entry.mtime_ns, entry.mode) == (
        file_stat.st_size,
        file_stat.st_mtime_ns,
        stat.S_IMODE(file_stat.st_mode),
    ) and file_stat.st_ctime_ns + _CLOCK_TICK_NS < entry.stored_ms * 1_000_000


class Problem(NamedTuple):
    """A file that could not be uploaded or downloaded, and the reason.

    In a Problem that `walk` yields, `key` is the key of the unreadable file or directory. Files stored at or below that
    key may still exist locally, so they must not be treated as deleted.
    """

    name: str
    error: DfsError
    key: str = ""

    @property
    def text(self) -> str:
        """The error message, prefixed with the file's name unless it already contains it."""
        return self.worded(str(self.error))

    def worded(self, message: str) -> str:
        """Return `text` with another wording of the error."""
        return message if self.name in message else f"{self.name}: {message}"


class UnreadFolder(Problem):
    """A directory that `walk` could not read, so that the number of its files is unknown."""

    __slots__ = ()


class SpecialFile(Problem):
    """A socket, fifo or device. Inside a directory, it is skipped with a note and is no failure (see `omissions`)."""

    __slots__ = ()


def root_of(
    path: Path | str, *, key: str = "", prefix: str = "", recursive: bool = False, keep_links: bool = False
) -> Root:
    """Return the `Root` for uploading `path`. Its key is `key` if given, and otherwise the file's name below `prefix`.

    If `path` is the user's symlink to a directory, that directory is uploaded. With `keep_links`, any other symlink is
    stored as a symlink. Raises FileUnusable if the path does not exist, is a directory and `recursive` is false, or is
    a symlink from the cluster and `keep_links` is false. Raises InvalidInput if the key is invalid.
    """
    path = os.fspath(path)
    with disk.unconfined():
        if is_stored := is_stored_link(path):  # a shell's wildcard may have named it
            if not keep_links:
                raise FileUnusable(path, f"{STORED_LINK}; give the path that it points to instead")
            path = str(Path(path))  # a final slash would lead to the target
        try:
            mode = disk.lstat(path, follow=not is_stored).st_mode
        except OSError as error:
            if not (keep_links and disk.is_link(path)):
                raise FileUnusable(path, file_error_text(error)) from error
            mode = stat.S_IFLNK
    folder = stat.S_ISDIR(mode)
    if folder and not recursive:
        raise FileUnusable(path, "is a directory; store it with -r")
    if not key:
        key = _name_of(path)
        if prefix.rstrip("/"):
            key = f"{prefix.rstrip('/')}/{key}"
    return Root(path, check_key(key.rstrip("/") if folder else key), folder)


def _name_of(path: str) -> str:
    name = Path(path).absolute().name
    if name == "..":  # resolve the path to get the directory's real name
        name = os.path.basename(os.path.realpath(path))
    if not name:
        raise InvalidInput(f"{path}: has no name to use as a key; give one with --key")
    return key_part(name)


def confined_to_roots(roots: Collection[Root]) -> AbstractContextManager[None]:
    """Confine disk access to the directories among `roots` and the parents of its files, if it has any directory."""
    paths = {root.path if root.folder else os.path.dirname(root.path) for root in roots}
    return disk.confined_to(*paths if any(root.folder for root in roots) else ())


def check_distinct(roots: Root | Iterable[Root]) -> None:
    """Raise InvalidInput if two roots have the same key, so that one would replace the other."""
    by_key: dict[str, str] = {}
    for root in as_list(roots, Root):
        if root.key in by_key:
            raise InvalidInput(
                f"{by_key[root.key]} and {root.path} would both be stored as {root.key!r}; store them one by one,"
                " each with its own --prefix"
            )
        by_key[root.key] = root.path


class Walked(NamedTuple):
    """The options of `walk`."""

    keep_links: bool = False  # yield symlinks themselves (S_ISLNK in `facts`) instead of following them
    folders: bool = False  # also yield directories (S_ISDIR), with the key of their folder entry
    left_out: Callable[[str], None] = lambda path: None  # called for each path skipped as dfs's own data
    excluded: Excluded = Excluded()
    passed_over: Callable[[str], None] = lambda path: None  # called for each path that a pattern excludes
    gone: Callable[[str], None] = lambda path: None  # called for each path that vanished during the walk
    reached: Callable[[str], None] | None = None  # called for each subdirectory whose rules depend on its path
    followed: Callable[[str], None] = lambda path: None  # called for each symlink that is yielded as its file


class _Entry(NamedTuple):
    """A directory entry.

    `order` is its sort key: the name, plus a slash for a directory, so that entries sort in the same order as keys.
    """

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
    """Yield every file under `root` in key order (UTF-8 bytes), and a Problem for each that cannot be stored.

    If `root` is part of a larger tree, pass the exclude rules of its parent directory as `rules`. Does blocking I/O.
    """
    if not root.folder:
        yield stat_path(root.path, root.key, how)
    else:
        yield from disk.confined_items(_walk(root, how, rules), root.path)


def _walk(root: Root, how: Walked, rules: Rules | None) -> Iterator[Found | Problem]:
    rules = Rules.of(root.path, how.excluded) if rules is None else rules
    begin = _Entry(b"", root.path, root.key, is_folder=True, rules=rules)
    levels = [iter([begin])]  # an explicit stack, since trees can be deeper than the recursion limit
    while levels:
        entry = next(levels[-1], None)
        if entry is None:
            levels.pop()
        elif not entry.is_folder:
            item = stat_path(entry.path, entry.key, how)
            if isinstance(item, Found) or not disk.is_absent(entry.path):
                yield item
            else:
                how.gone(entry.path)
        else:
            inside = _list(entry, how)
            if isinstance(inside, Problem):
                if entry is begin or not disk.is_absent(entry.path):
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
    """Yield the path of `root` and of each directory that `walk` would visit. Does blocking I/O.

    Each directory is yielded before its entries are read.
    """
    return disk.confined_items(_folders_in(root, how, rules), root.path)


def _folders_in(root: Root, how: Walked, rules: Rules | None) -> Iterator[str]:
    rules = Rules.of(root.path, how.excluded) if rules is None else rules
    waiting = [_Entry(b"", root.path, root.key, is_folder=True, rules=rules)]
    while waiting:
        folder = waiting.pop()
        if _is_inner_mount(folder):
            continue
        yield folder.path
        inside = _list(folder, how)
        waiting += [entry for entry in inside if entry.is_folder] if isinstance(inside, list) else []


def _is_inner_mount(folder: _Entry) -> bool:
    return folder.path != folder.rules.top and is_own_mount(folder.path)


def _leave_out(folder: _Entry, how: Walked) -> list[_Entry]:
    if not folder.rules.leave_out(folder.path, is_folder=True):
        how.left_out(folder.path)
    return []


def _list(folder: _Entry, how: Walked) -> list[_Entry] | Problem:
    if _is_inner_mount(folder):
        return _leave_out(folder, how)
    try:
        listed = dict(disk.entries(folder.path))
    except OSError as error:
        if folder.rules.leave_out(folder.path, is_folder=True):
            return []
        return UnreadFolder(folder.path, FileUnusable(folder.path, file_error_text(error)), folder.key)
    if belongs_to_dfs(folder.path, listed):
        return _leave_out(folder, how)
    try:
        rules = folder.rules.entering(folder.path, listed)
    except FileUnusable as error:
        return UnreadFolder(folder.path, error, folder.key)
    if rules is None:
        return []
    if how.reached is not None and folder.path != rules.top and rules.depend_on_path(folder.path):
        how.reached(folder.path)
    found: list[_Entry] = []
    above = os.path.join(folder.path, "")
    for name, is_folder in listed.items():
        path = above + name
        if is_partial(name):
            how.left_out(path)
        elif rules.exclude(path, is_folder=is_folder):
            how.passed_over(path)
        else:
            part = key_part(name)
            found.append(_Entry(part.encode() + b"/" * is_folder, path, f"{folder.key}/{part}", is_folder, rules))
    if how.folders and not rules.left_out:
        found.append(_Entry(FOLDER_PART.encode(), folder.path, folder_key(folder.key), is_folder=False))
    found.sort()
    return found


def stat_path(path: str, key: str, how: Walked = Walked()) -> Found | Problem:  # noqa: B008 - immutable
    """Stat one path and return it as a Found, or as a Problem if it cannot be stored. Does blocking I/O."""
    entry_of_folder = how.folders and is_folder_key(key)
    try:
        file_stat = disk.lstat(path)
        if stat.S_ISLNK(file_stat.st_mode) and not how.keep_links and not is_from_cluster(file_stat):
            file_stat = stat_followed(path)
            if stat.S_ISREG(file_stat.st_mode):
                how.followed(path)
    except OSError as error:
        is_dangling = disk.is_link(path) and not isinstance(error, PermissionError)
        reason = "a symlink to nothing" if is_dangling else error.strerror or str(error)
        return Problem(path, FileUnusable(path, reason), key)
    kind = stat.S_IFMT(file_stat.st_mode)
    if kind == stat.S_IFDIR and not entry_of_folder:
        keep = "the option '--links keep' of 'dfs-core put -r' and 'sync' stores the symlink"
        return Problem(path, FileUnusable(path, f"is a symlink to a directory, which dfs does not follow; {keep}"), key)
    if kind not in _STORED_KINDS and not entry_of_folder:
        what = _SPECIAL_KINDS.get(kind, "a special file")
        return SpecialFile(path, FileUnusable(path, f"{what}, not a regular file"), key)
    try:
        return Found(path, check_key(key), file_stat)
    except InvalidInput as error:
        return Problem(path, error, key)


_STORED_KINDS = (stat.S_IFREG, stat.S_IFLNK)
_SPECIAL_KINDS = {stat.S_IFIFO: "a fifo", stat.S_IFSOCK: "a socket", stat.S_IFCHR: "a device", stat.S_IFBLK: "a device"}


def identity_of(folder: Path | str) -> tuple[int, int] | None:
    """Return the device and inode of a directory, so that the caller can tell later whether it was replaced.

    Returns None if it does not exist. Does blocking I/O.
    """
    try:
        file_stat = disk.lstat(folder, follow=not disk.is_confined())
    except OSError:
        return None
    return file_stat.st_dev, file_stat.st_ino


def is_folder(path: Path) -> bool:
    """Return whether `path` is a directory. Returns False if the file system rejects the name."""
    return disk.is_dir(path if disk.is_confined() else f"{path}/")  # the slash follows a symlink that the user named


def has_files(folder: Path) -> bool:
    """Return whether a directory has any entries; False if it is missing or unreadable. Does blocking I/O."""
    try:
        return any(disk.entries(folder))
    except OSError:
        return False


def needs_entry(folder: Found) -> bool:
    """Return whether a directory needs its own key (a folder entry), because it is empty or has unusual permissions.

    Special files do not count. Any other directory is recreated from the keys of its files. Does blocking I/O.
    """
    if stat.S_IMODE(folder.facts.st_mode) != FOLDER_MODE:
        return True
    try:
        return all(
            not is_directory and disk.file_type(os.path.join(folder.path, name)) in _SPECIAL_KINDS
            for name, is_directory in disk.entries(folder.path)
        )
    except OSError:
        return False


def path_below(folder: Path | str, prefix: str, key: str, *, replaces_link: bool = False) -> Path:
    """Return the local path for `key` when the keys under `prefix` are downloaded into the directory `folder`.

    Keys never contain ".." components, so only a symlink inside `folder` could lead outside it. Raises InvalidInput if
    the path passes through a symlink. Pass `replaces_link=True` if you will replace the path's last component; that
    component may then be a symlink.
    """
    below = key.removeprefix(f"{prefix}/") if prefix else key
    names = file_name(check_key(below)).split("/")
    path = Path(folder, "/".join(names))
    if disk.is_confined():  # one call then examines all components
        try:
            if not stat.S_ISLNK(disk.lstat(path).st_mode) or replaces_link:
                return path
        except FileNotFoundError:
            return path
        except (OSError, ValueError):
            pass
    for depth in range(1, len(names) + (not replaces_link)):
        if disk.is_link(link := Path(folder, *names[:depth])):
            raise InvalidInput(f"{key!r} would be written through the symlink {link}; move the symlink away")
    return path
