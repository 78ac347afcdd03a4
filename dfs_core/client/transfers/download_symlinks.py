"""Create downloaded symlinks, but only those that stay inside the directory of the download.

A program could later write through any other symlink to some other location, so the user must allow these explicitly.
`dfs-core cat` shows the target of a symlink that was refused.

`make_symlink` checks one symlink with `may_lead_outside`, and then creates it. `make_symlinks` does so for a folder,
and checks all again at the end, because one symlink may lead through another. A symlink's *text* is its target path.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, Sequence
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.file_metadata import where_supported
from dfs_core.client.local_files.partial_files import random_partial_name
from dfs_core.client.local_files.safe_renames import FinalName
from dfs_core.client.local_files.symlink_following import SYMLINK_DEPTH_MAX, mark_from_cluster
from dfs_core.errors import FileThere, FileUnusable


class CreatedSymlink(NamedTuple):
    """The result of creating a symlink at `path`. `existed` is true if an existing file or symlink was kept instead."""

    path: Path
    existed: bool = False
    replaced: bool = False


def escapes_root(root: str, path: str, text: str, planned: Mapping[str, str]) -> bool:
    """Return whether a symlink at `path` with the target `text` would point outside the directory `root`.

    `planned` maps the paths of symlinks that are about to be created to their targets; they are treated as existing.
    `root` must be a real path, with no symlink between it and `path`. Also returns True if the target has `..` after a
    component that does not exist, since it is unknown where that will lead later.
    """
    # Resolve the target one component at a time, as the kernel does.
    current = os.path.dirname(path)
    pending = _parts(text)[::-1]  # a stack, with the next component on top
    links_followed = 0
    while pending:
        part = pending.pop()
        if part == "/" or (part == ".." and (current == root or not disk.is_dir(current))):
            return True
        if part == "..":
            current = os.path.dirname(current)
            continue
        child = os.path.join(current, part)
        child_text = planned[child] if child in planned else _read_symlink(child)
        if not child_text:  # `child` is not a symlink
            current = child
            continue
        links_followed += 1
        if links_followed > SYMLINK_DEPTH_MAX:
            return ".." in pending  # a loop leads nowhere, but some programs resolve ".." lexically first
        pending += reversed(_parts(child_text))
    return False


def may_lead_outside(root: str, path: str, text: str, planned: Mapping[str, str]) -> bool:
    """Return whether a symlink points outside `root` (see `escapes_root`), or other symlinks could make it do so later.

    That is possible if its target has `..` after a name, since that name can become a symlink.
    """
    parts = _parts(text)
    levels_up = len(list(takewhile(lambda part: part == "..", parts)))
    later_parts = parts[levels_up:]
    parent_names = Path(path).parent.relative_to(root).parts
    if ".." in later_parts or levels_up > len(parent_names):
        return True
    # The directories above `path` need not exist yet, so the leading `..` are resolved by name: the rest of the target
    # is checked as if the symlink were that many levels higher.
    raised_path = os.path.join(root, *parent_names[: len(parent_names) - levels_up], os.path.basename(path))
    return text.startswith("/") or escapes_root(root, raised_path, "/".join(later_parts), planned)


def _parts(text: str) -> list[str]:
    """Split a path into its components. An absolute path begins with the component "/"."""
    parts = [part for part in text.split("/") if part not in ("", ".")]
    return ["/", *parts] if text.startswith("/") else parts


def _read_symlink(path: str) -> str:
    with contextlib.suppress(OSError):
        return disk.readlink(path)
    return ""


def is_symlink_target(text: str) -> bool:
    """Return whether a symlink can have the target `text`."""
    return bool(text) and "\0" not in text


@disk.batch()
def make_symlink(
    place: Place, text: str, *, mtime_ns: int, planned: Mapping[str, str] | None = None, outside_links: bool = False
) -> CreatedSymlink:
    """Create a symlink with the target `text`.

    Unless `outside_links` is set, it must stay inside the root of `confined_disk`, or without a root inside its own
    directory. Raises FileUnusable if it does not or the file system does not support symlinks, and FileThere if the
    name is taken.
    """
    root, names = disk.split(place.path)
    if text and _read_symlink(str(place.path)) == text:
        return CreatedSymlink(place.path, existed=True)
    if not is_symlink_target(text):
        raise FileUnusable(str(place.path), f"is stored as a symlink, but {text!r} is not a path; it was not created")
    if not outside_links and may_lead_outside(str(root), str(root.joinpath(*names)), text, planned or {}):
        raise _escape_error(place.path, text, str(root))
    try:
        return _create_symlink(place, text, mtime_ns)
    except OSError as error:
        raise FileUnusable(
            str(place.path), f"cannot create a symlink to {text!r}: {error.strerror or error}"
        ) from error


def _escape_error(path: Path, text: str, root: str) -> FileUnusable:
    return FileUnusable(
        str(path),
        f"is a symlink to {text!r}, which leads out of {root} or could do so later; it was not created. To create such"
        " symlinks, use 'dfs-core get -r --outside-links'",
    )


class PlannedSymlink(NamedTuple):
    """A symlink to be created at `path` with the target `text`."""

    path: Path
    text: str
    mtime_ns: int
    replaces: os.stat_result | None = None  # see `Place`


def make_symlinks(
    folder: Path, links: Sequence[PlannedSymlink], if_exists: IfExists, *, outside_links: bool = False
) -> list[CreatedSymlink | FileUnusable]:
    """Create symlinks under `folder` as `make_symlink` does. Return the result or error of each."""
    root = os.path.realpath(folder)
    real_paths = [Path(root, link.path.relative_to(folder)) for link in links]
    planned = {str(path): link.text for path, link in zip(real_paths, links, strict=True)}
    results: list[CreatedSymlink | FileUnusable] = []
    with disk.confined_to(folder):
        for path, text, mtime_ns, replaces in links:
            try:
                place = Place(path, if_exists, replaces)
                results.append(
                    make_symlink(place, text, mtime_ns=mtime_ns, planned=planned, outside_links=outside_links)
                )
            except FileUnusable as error:
                results.append(error)
        # Deleting one symlink may change where another one points.
        while not outside_links and _delete_escaping(root, real_paths, links, results):
            pass
    return results


def _delete_escaping(
    root: str, real_paths: Sequence[Path], links: Sequence[PlannedSymlink], results: list[CreatedSymlink | FileUnusable]
) -> bool:
    """Delete the newly created symlinks that point outside `root`, and return whether there were any.

    This is checked after all symlinks exist, because one may lead through another. Their `results` become errors.
    """
    has_deleted = False
    for index, (real_path, link) in enumerate(zip(real_paths, links, strict=True)):
        result = results[index]
        if isinstance(result, CreatedSymlink) and not result.existed:
            path = real_path.with_name(result.path.name)  # the symlink may have got a numbered name
            if escapes_root(root, str(path), link.text, planned={}):
                with contextlib.suppress(FileNotFoundError):
                    disk.unlink(path)
                results[index] = _escape_error(link.path, link.text, root)
                has_deleted = True
    return has_deleted


def _create_symlink(place: Place, text: str, mtime_ns: int) -> CreatedSymlink:
    """Create a symlink under a temporary name, mark it as downloaded, and rename it.

    An unmarked symlink counts as the user's own and would be followed, so the mark must precede the final name.
    """
    temporary = place.path.with_name(random_partial_name(place.path.name))
    try:
        final_name = FinalName.choose(place.path, place)
        disk.symlink(text, temporary)
        with where_supported():
            mark_from_cluster(temporary, mtime_ns)
        return CreatedSymlink(final_name.put(temporary), replaced=final_name.replaced)
    except FileThere:
        if place.if_exists is IfExists.SKIP:
            return CreatedSymlink(place.path, existed=True)
        raise FileThere(str(place.path), "it differs from the stored symlink") from None
    finally:
        if disk.is_link(temporary):
            disk.unlink(temporary)
