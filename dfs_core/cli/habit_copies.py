"""Translate a copy between the local disk and the cluster, as another program spells it, into a command of dfs.

The programs disagree on whether `photos` and `photos/` mean the folder or its content. A wrong guess mixes the files
with their neighbours, which `--delete` then removes. `put` and `get` follow cp, where only `photos/.` is the content.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from dfs_core.cli.command_hints import is_marked_remote, plain_key
from dfs_core.cli.transfer_arguments import is_directory

_RCLONE_INTO = ("copy", "move")  # these copy a file, or the content of a folder, into the target
_RCLONE_AS = ("copyto", "moveto")  # these give a file or a folder the target's name


def copy_readings(program: str, sources: Sequence[str], target: str, *, recursive: bool) -> dict[str, list[str]]:
    """Return the command for a copy, under "". If it depends on whether a key is a folder, return both by purpose."""

    def reading(*, is_folder: bool) -> list[str]:
        if program == "rsync":
            spelled = [f"{one}." if one.endswith("/") else one for one in sources]
            return across(spelled, _as_folder(target) if is_folder else target)
        if is_folder and program in (*_RCLONE_INTO, *_RCLONE_AS):
            return across([*map(_content, sources)], target)
        return across(sources, _as_folder(target) if program in _RCLONE_INTO else target, recursive=recursive)

    file, folder = reading(is_folder=False), reading(is_folder=True)
    if folder[:1] != ["get"] or file == folder or sources[0].endswith("/"):
        found = folder if folder[:1] == ["get"] or any(map(is_directory, sources)) else file
        return {"": found} if found else {}
    return {"retrieve a folder": folder, "retrieve a file": [word for word in file if word != "-r"]}


def rsync_folders(source: str, target: str, *, deletes: bool) -> list[str]:
    """Return the arguments of `sync` for those of rsync, or [] unless the source is known to be a folder."""
    name = source.rpartition("/")[2].removeprefix("dfs:")  # 'src/' is the content, and 'src' the folder itself
    name = "" if name in (".", "..") else name
    if is_directory(source) and not _is_local(target):
        key = plain_key(f"{target}/{name}").rstrip("/")
        return [source, key] if key else []
    is_download = not (_is_local(source) or os.path.lexists(source) or is_marked_remote(target))
    if is_download and (deletes or not name) and (key := plain_key(source).rstrip("/")):
        return [_as_folder(target) + name if name else target, key, "--down"]
    return []


def across(sources: Sequence[str], target: str, *, recursive: bool = False) -> list[str]:
    """Return the `put`, `get` or `cat` command for a cp of which one side is local by its spelling, or else []."""
    if target == "-" and all(map(is_marked_remote, sources)):
        return ["cat", *map(plain_key, sources)]
    if all(map(_is_local, sources)) != _is_local(target) or is_marked_remote(target) != is_marked_remote(sources[0]):
        if is_marked_remote(target) or (_is_local(sources[0]) and not is_marked_remote(sources[0])):
            return upload_words(sources, target) if all(map(os.path.lexists, sources)) else []
        if not any(map(_is_local, sources)):
            keys = [
                _content(plain_key(one)) if one.endswith("/.") or (recursive and _is_s3(one)) else plain_key(one)
                for one in sources
            ]
            return ["get", "-r", *keys, target if _is_local(target) else f"./{target}"]
    return []


def upload_words(sources: Sequence[str], target: str) -> list[str]:
    """Return the `put` command that copies the local `sources` to `target`."""
    key = plain_key(target.removeprefix(":"))
    if any(map(is_directory, sources)):  # only a destination without an option follows the rules of cp
        paths = [_content(one) if _is_s3(target) and is_directory(one) else one for one in sources]
        return ["put", "-r", *paths, f"dfs:{_as_folder(key) if len(paths) > 1 and key else key}"]
    is_name = len(sources) == 1 and key and not key.endswith("/")
    return ["put", *sources, *(("--key", key) if is_name else ("--prefix", key or "/"))]


def _is_s3(text: str) -> bool:
    """Return whether `text` is spelled as for `aws s3`, which always copies the content of a folder."""
    return text.startswith("s3://")


def _content(folder: str) -> str:
    return folder if folder.rpartition("/")[2] == "." else f"{_as_folder(folder)}." if folder else "."


def _as_folder(text: str) -> str:
    return text if text.endswith("/") else f"{text}/"


def _is_local(text: str) -> bool:
    return text.partition("/")[0] in ("", ".", "..", "~") and text != ""
