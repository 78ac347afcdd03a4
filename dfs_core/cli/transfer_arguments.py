"""Decide what the arguments of `put SRC… DEST` and `get KEY… DEST` mean, before anything is changed.

Unlike in cp, the destination is optional, so the last argument may also be one more source. `possible_roles` is the
rule for both commands. `plan_upload` and `plan_download` collect its facts from the disk and the cluster. If more than
one role is possible, they raise an error with a command for each.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.cli.command_hints import is_marked_remote, plain_key, retyped, with_commands
from dfs_core.cli.key_lookup import (
    file_entry,
    is_folder,
    is_pattern,
    meant_key,
    outermost_matches,
    refuse_file_as_folder,
)
from dfs_core.cli.missing_key_hints import no_match_error, note_skipped_folders, refuse_folders
from dfs_core.cli.terminal import is_interactive
from dfs_core.client.filename_key_mapping import file_name, key_part, typed_key
from dfs_core.errors import DfsError, FileUnusable, InvalidInput, KeyNotFound
from dfs_core.model.ids import check_key, to_nfc
from dfs_core.paths import expand_path

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import Client

STREAM = "-"  # standard input or output
_SIMILAR = 0.8  # the share of equal characters from which a name counts as a typo of another


class LastArgumentRole(Enum):
    """The meaning of the last argument."""

    INTO = auto()  # a folder or directory, in which the sources keep their names
    AS = auto()  # the new name of the only source
    SOURCE = auto()


class LastArgument(NamedTuple):
    """The facts about the last argument. `is_folder` and `is_file` describe the receiving side."""

    sources: int  # number of files and folders that the other arguments name
    says_folder: bool  # by its spelling
    is_folder: bool
    is_file: bool
    has_source_content: bool  # it has entries of the only source, so the command may repeat an interrupted copy
    may_be_source: bool


def possible_roles(last: LastArgument) -> list[LastArgumentRole]:
    """Return the possible roles of the last argument. As in cp, an existing folder receives the sources."""
    if last.says_folder or last.sources > 1:
        found = [LastArgumentRole.INTO]
    elif last.is_folder:
        found = (
            [LastArgumentRole.INTO, LastArgumentRole.AS]
            if last.is_file or last.has_source_content
            else [LastArgumentRole.INTO]
        )
    else:
        found = [LastArgumentRole.AS]
    is_unexplained = last.sources > 1 and not (last.says_folder or last.is_folder)  # a new folder, or a typo
    return [*found, LastArgumentRole.SOURCE] if last.may_be_source or is_unexplained else found


def _says_folder(text: str) -> bool:
    return text.rpartition("/")[2] in ("", ".", "..")


def _means_content(text: str) -> bool:
    """Return whether a source stands for the content of a folder, as '.' and 'photos/.' do in cp."""
    return text.rstrip("/").rpartition("/")[2] in ("", ".")


def _last_part(text: str) -> str:
    return text.rstrip("/").rpartition("/")[2]


def _local_names(directory: str) -> list[str]:
    with suppress(OSError):
        return [entry.name for entry in Path(directory).iterdir()]
    return []


async def _have_common_entry(client: Client, folder: str, directory: str, at: datetime | None = None) -> bool:
    names = {to_nfc(key_part(name)) for name in _local_names(directory)}
    if not names:
        return False
    page = await client.list_level(f"{folder}/", at=at)  # a copy begins with the first names, so one page is enough
    return any(to_nfc(_last_part(key)) in names for key in (*page.folders, *(entry.key for entry in page.entries)))


# -- put


class UploadArgument(NamedTuple):
    """A local path and where it goes: to `key`, or else under its own name into the folder `prefix`."""

    path: str
    key: str = ""
    prefix: str = ""


async def plan_upload(client: Client, words: Sequence[str], *, recursive: bool, is_put: bool) -> list[UploadArgument]:
    """Return the uploads that the arguments of `put` or `store` ask for, if no option names the destination.

    Scripts rely on `store` to fail if a source is missing. So unless `is_put`, a last argument that can be a missing
    source is never taken for a destination. Raises InvalidInput or FileUnusable if the meaning is uncertain.
    """
    *sources, last = words
    if not sources or await _is_source(client, sources, last, recursive=recursive):
        return [UploadArgument(word) for word in words]
    key = plain_key(typed_key(last)).rstrip("/")
    stored_folder = await is_folder(client, key and check_key(key))
    only = sources[0] if len(sources) == 1 else ""
    facts = LastArgument(
        len(sources),
        says_folder=_says_folder(last) or not key,
        is_folder=stored_folder,
        is_file=bool(key and await file_entry(client, key)),
        has_source_content=bool(only and stored_folder and key) and await _have_common_entry(client, key, only),
        may_be_source=await _may_be_source(client, sources, last, recursive=recursive, is_put=is_put),
    )
    found = possible_roles(facts)
    if key and only and (_means_content(only) or (only == STREAM and not facts.says_folder)):
        found = [LastArgumentRole.AS, *(role for role in found if role is LastArgumentRole.SOURCE)]
    if len(found) > 1:
        raise _uncertain_upload(sources, last, found)
    if recursive and not key and (whole := [path for path in sources if _means_content(path) and is_directory(path)]):
        error = InvalidInput(f"the content of {whole[0]} needs a folder other than the top one; nothing was stored")
        raise with_commands(error, {"store the directory under its name": retyped(*sources, add=("--prefix", "/"))})
    into = found == [LastArgumentRole.INTO]
    await refuse_file_as_folder(client, key if into or is_directory(only) else key.rpartition("/")[0])
    return [
        UploadArgument(path, prefix=key) if into and not _means_content(path) else UploadArgument(path, key)
        for path in sources
    ]


def is_directory(path: str) -> bool:
    return os.path.isdir(path)  # noqa: PTH112 - Path("") is the current directory


def is_on_disk(path: str) -> bool:
    """Return whether `path` exists, also as a broken symlink. It blocks, which a command line can afford."""
    return os.path.lexists(path)


async def _is_source(client: Client, sources: Sequence[str], last: str, *, recursive: bool) -> bool:
    """Return whether the last argument is certainly a source: a local file or directory that can be stored."""
    if not last:  # an unset shell variable, which is reported as a missing file
        return True
    if not is_on_disk(last) or not last.strip("/") or STREAM in sources:
        return False
    if not is_directory(last):
        return len(sources) > 1 or _last_part(last) != _last_part(sources[0])
    if not recursive:
        return False
    is_like_others = any(map(_says_folder, sources)) and not _means_content(last)  # as the last word of `*/` is
    stands_out = _says_folder(last) and not is_like_others
    return not (stands_out and is_interactive() and await is_folder(client, plain_key(typed_key(last))))


async def _may_be_source(client: Client, sources: Sequence[str], last: str, *, recursive: bool, is_put: bool) -> bool:
    """Return whether the user may have meant the last argument as a source, although it cannot be stored."""
    if is_marked_remote(last) or not last.strip("/") or STREAM in sources:
        return False
    parent = os.path.dirname(last.rstrip("/"))  # noqa: PTH120 - Path would drop a '.'
    is_far = last.startswith("/") and is_directory(last if parent == "/" else parent)  # such as ~/Documents
    if _says_folder(last) and not recursive:
        return is_far
    if is_on_disk(last):
        return True
    if _last_part(last) in map(_last_part, sources):  # as a source, it would get the key of another one
        return False
    if not is_put or is_far:
        return True
    if _says_folder(last) or not is_directory(parent or "."):
        return False
    name = key_part(_last_part(last))
    if await file_entry(client, name):  # a source that was stored before, and is gone now
        return True
    return not await is_folder(client, typed_key(last)) and bool(_similar_path(last, sources))


def _similar_path(path: str, others: Collection[str]) -> str:
    """Return the existing path, not among `others`, of which `path` may be a typo, or "" if there is none."""
    from difflib import get_close_matches  # only needed for a path that does not exist

    head, slash, name = path.rstrip("/").rpartition("/")
    taken = {os.path.normpath(other) for other in others}
    names = [one for one in _local_names(head + slash or ".") if os.path.normpath(head + slash + one) not in taken]
    return next((head + slash + one for one in get_close_matches(name, names, 1, _SIMILAR)), "")


def refuse_queued_destination(words: Sequence[str]) -> None:
    """Raise FileUnusable if the last argument is not a local path. A queued command must not decide that later."""
    *sources, last = words
    if sources and not is_on_disk(last):
        found = possible_roles(LastArgument(len(sources), _says_folder(last), False, False, False, may_be_source=True))
        raise _uncertain_upload(sources, last, found)


def _uncertain_upload(sources: Sequence[str], last: str, found: Sequence[LastArgumentRole]) -> DfsError:
    key = plain_key(typed_key(last)).rstrip("/")
    commands = {}
    if LastArgumentRole.INTO in found:
        commands[f"store into the folder {key}/"] = retyped(*sources, add=("--prefix", f"{key}/"))
    if LastArgumentRole.AS in found:
        commands[f"store {sources[0]} as {key}"] = retyped(*sources, add=("--key", key))
    if LastArgumentRole.SOURCE in found:
        commands |= _as_source(sources, last)
    if LastArgumentRole.SOURCE in found and (not is_on_disk(last) or is_directory(last)):
        problem = "is a local directory" if is_on_disk(last) else "no such file or directory"
        return with_commands(FileUnusable(last, f"{problem}, and may be the destination; nothing was stored"), commands)
    return with_commands(InvalidInput(f"{last} can be read in two ways; nothing was stored"), commands)


def _as_source(sources: Sequence[str], last: str) -> dict[str, str]:
    if is_directory(last):
        return {f"store {last} too": retyped(*sources, last, add=("-r", "--prefix", "/"))}
    if is_on_disk(last):
        return {"store both under their paths": one_by_one([*sources, last])}
    if similar := _similar_path(last, sources):
        return {f"store {similar} too": retyped(*sources, similar, add=["-r"] * is_directory(similar))}
    return {f"leave out {last}": retyped(*sources)}


def one_by_one(paths: Sequence[str], prefix: str = "") -> str:
    """Return the commands that store each of `paths` with its parent directory in its key, below `prefix`."""
    keys = [plain_key(typed_key("/".join((prefix, *Path(os.path.normpath(path)).parts[-2:])))) for path in paths]
    return " && ".join(
        retyped(path, add=("--key", key.replace("../", "")), drop=["--prefix"])
        for path, key in zip(paths, keys, strict=True)
    )


# -- get


class Download(NamedTuple):
    """A stored file or folder, and the value of -o that it gets."""

    key: str
    output: str | None
    is_folder: bool


class _DownloadSource(NamedTuple):
    key: str
    is_folder: bool
    is_content: bool = False


class KeyOptions(NamedTuple):
    """The options that decide which files the keys of `get` and `cat` name."""

    recursive: bool = False
    version: int = 0
    at: datetime | None = None


async def plan_download(
    client: Client, words: Sequence[str], output: str | None, options: KeyOptions
) -> list[Download]:
    """Return the downloads that the arguments of `get` ask for. `output` is the value of -o.

    Raises InvalidInput if the meaning is uncertain, and NotFound if one of several keys does not exist.
    """
    if output is None and len(words) > 1:
        return await _plan_with_destination(client, words[:-1], words[-1], options)
    sources, is_named = await _sources(client, words, options, check=len(words) > 1)
    if is_named or output == STREAM:
        return [Download(source.key, output, source.is_folder) for source in sources]
    return _into(sources, output or ".")


async def _plan_with_destination(
    client: Client, words: Sequence[str], last: str, options: KeyOptions
) -> list[Download]:
    sources, is_named = await _sources(client, words, options, check=True)
    if last == STREAM:
        return [Download(source.key, STREAM, source.is_folder) for source in sources]
    path, only = str(expand_path(last)), sources[0]
    is_key = await _is_key(client, sources, last, options)
    if is_marked_remote(last) and not is_key and not is_on_disk(last.partition("/")[0]):
        raise _remote_destination_error(words, last, sources)
    if is_key and not is_on_disk(path) and await is_pattern(client, await meant_key(client, typed_key(last))):
        return await plan_download(client, [*words, last], "./", options)
    is_repeat = is_named and only.is_folder and await _have_common_entry(client, only.key, path, options.at)
    count = 1 if is_named else max(2, len(sources))  # a pattern stands for several files, however many match today
    found = possible_roles(LastArgument(count, _says_folder(last), is_directory(path), False, is_repeat, is_key))
    if is_named and only.is_content and LastArgumentRole.SOURCE not in found:
        return [Download(only.key, path, is_folder=True)]
    if len(found) > 1:
        raise _uncertain_download(words, last, found, is_key=is_key)
    return _into(sources, path) if found == [LastArgumentRole.INTO] else [Download(only.key, path, only.is_folder)]


def _remote_destination_error(words: Sequence[str], last: str, sources: Sequence[_DownloadSource]) -> DfsError:
    key, commands = plain_key(last), {}
    if key and len(sources) == 1:
        commands["copy within the cluster"] = retyped(sources[0].key, key, command="cp")
    commands["retrieve into this directory"] = retyped(*words, ".")
    problem = f"the destination must be a local path, not {last} (write ./{last} for that name); nothing was retrieved"
    return with_commands(InvalidInput(problem), commands)


def _uncertain_download(
    words: Sequence[str], last: str, found: Sequence[LastArgumentRole], *, is_key: bool
) -> DfsError:
    commands, path = {}, str(expand_path(last))
    if LastArgumentRole.INTO in found:
        commands[f"retrieve into the directory {last}"] = retyped(*words, _as_directory(Path(path)))
    if LastArgumentRole.AS in found:
        verb = "replace the local" if is_on_disk(path) and not is_directory(path) else "write it as"
        commands[f"{verb} {last}"] = retyped(*words, add=("-o", path))
    if LastArgumentRole.SOURCE in found:
        others = retyped(*words, *[last] * is_key, ".")
        commands[f"retrieve {last} too" if is_key else f"leave out {last}"] = others
    return with_commands(InvalidInput(f"{last} can be read in two ways; nothing was retrieved"), commands)


async def _is_key(client: Client, sources: Sequence[_DownloadSource], last: str, options: KeyOptions) -> bool:
    """Return whether the last argument names something in the cluster that could be retrieved with `sources`."""
    if last.startswith((".", "/", "~")) and _says_folder(last.partition("/")[0].removeprefix("~")):
        return False
    key = await meant_key(client, typed_key(last))
    if await is_pattern(client, key):
        return bool(await outermost_matches(client, key, options.at, folders=options.recursive))
    if _last_part(key) in (_last_part(source.key) for source in sources):
        return False
    if key.startswith("b3:") or await file_entry(client, key, options.at):
        return True
    return options.recursive and await is_folder(client, key, options.at)


async def _sources(
    client: Client, words: Sequence[str], options: KeyOptions, *, check: bool
) -> tuple[list[_DownloadSource], bool]:
    """Return the files and folders that `words` name, and whether that is one key rather than several or a pattern.

    With `check`, a missing key raises NotFound. Without it, the download finds that out, which saves requests.
    """
    found: list[_DownloadSource] = []
    is_named = len(words) == 1
    for word in words:
        key = await meant_key(client, typed_key(word))
        if await is_pattern(client, key):
            items = await outermost_matches(client, key, options.at, folders=options.recursive)
            if not items:
                raise await no_match_error(client, key, options.at)
            if not options.recursive:
                await note_skipped_folders(client, key, options.at)
            found += [_DownloadSource(item.key.rstrip("/"), item.entry is None) for item in items]
            is_named = False
        elif options.recursive and (not check or await is_folder(client, key, options.at)):
            found.append(_DownloadSource(key.rstrip("/"), is_folder=True, is_content=not key or _means_content(word)))
        else:
            refuse_folders(key)
            if check:
                await _require_file(client, key, options)
            found.append(_DownloadSource(key, is_folder=False))
    return found, is_named


async def _require_file(client: Client, key: str, options: KeyOptions) -> None:
    if options.at:
        await client.version_at(key, options.at)
    elif not (key.startswith("b3:") or options.version):
        if not await file_entry(client, check_key(key)):
            raise KeyNotFound(key)
    else:
        async with client.retrieve_stream(key, version=options.version, start=0, end=0):
            pass


def _into(sources: Sequence[_DownloadSource], directory: str) -> list[Download]:
    """Return the downloads that put `sources` into `directory`. Raises InvalidInput if two have the same name."""
    if is_on_disk(directory.rstrip("/")) and not is_directory(directory):
        raise FileUnusable(directory, "is not a directory; nothing was retrieved")
    downloads, by_name = [], dict[str, str]()
    for source in dict.fromkeys(sources):
        name = "" if source.is_content else file_name(_last_part(source.key))
        if (other := by_name.setdefault(name, source.key)) != source.key:
            raise _same_name_error(other, source.key, directory)
        output = str(Path(directory, name)) if source.is_folder else f"{directory.rstrip('/')}/"
        downloads.append(Download(source.key, output, source.is_folder))
    return downloads


def _as_directory(path: Path) -> str:
    """Spell `path` so that `get` can read it neither as a key nor as the name of a file."""
    return f"{path}/" if path.is_absolute() or not path.parts else f"./{path}/"


def _same_name_error(first: str, second: str, directory: str) -> DfsError:
    problem = f"{first} and {second} would both be written as {_last_part(first)!r}; nothing was retrieved"
    folders = {key: Path(directory, *map(file_name, key.split("/"))).parent for key in (first, second)}
    each = (retyped(key, _as_directory(folder), drop=["-o"]) for key, folder in folders.items())
    return with_commands(InvalidInput(problem), {"retrieve these two with their folders": " && ".join(each)})
