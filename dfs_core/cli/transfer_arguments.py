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
        roles = [LastArgumentRole.INTO]
    elif not last.is_folder:
        roles = [LastArgumentRole.AS]
    elif last.is_file or last.has_source_content:
        roles = [LastArgumentRole.INTO, LastArgumentRole.AS]
    else:
        roles = [LastArgumentRole.INTO]
    # After several sources, an unknown name without a slash is a new folder, or a misspelt source.
    may_be_typo = last.sources > 1 and not (last.says_folder or last.is_folder)
    if last.may_be_source or may_be_typo:
        roles.append(LastArgumentRole.SOURCE)
    return roles


def _says_folder(text: str) -> bool:
    """Return whether `text` is spelled as only a folder can be: with a slash, '.' or '..' at its end."""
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
    """Return whether the stored `folder` and the local `directory` both have an entry of some name."""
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
    key = plain_key(typed_key(last)).rstrip("/")  # "" is the top folder
    is_stored_folder = await is_folder(client, check_key(key) if key else "")
    only_source = sources[0] if len(sources) == 1 else ""
    is_stored_file = bool(key and await file_entry(client, key))
    has_source_content = False
    if key and only_source and is_stored_folder:
        has_source_content = await _have_common_entry(client, key, only_source)
    facts = LastArgument(
        sources=len(sources),
        says_folder=_says_folder(last) or not key,
        is_folder=is_stored_folder,
        is_file=is_stored_file,
        has_source_content=has_source_content,
        may_be_source=await _may_be_source(client, sources, last, recursive=recursive, is_put=is_put),
    )
    roles = possible_roles(facts)
    if key and only_source and _needs_new_name(only_source, facts):
        may_be_source = LastArgumentRole.SOURCE in roles
        roles = [LastArgumentRole.AS]
        if may_be_source:
            roles.append(LastArgumentRole.SOURCE)
    if len(roles) > 1:
        raise _uncertain_upload(sources, last, roles)
    if recursive and not key:
        _refuse_content_at_top(sources)
    is_into = roles == [LastArgumentRole.INTO]
    receiving_folder = key if is_into or is_directory(only_source) else key.rpartition("/")[0]
    await refuse_file_as_folder(client, receiving_folder)
    uploads = []
    for path in sources:
        keeps_its_name = is_into and not _means_content(path)
        uploads.append(UploadArgument(path, prefix=key) if keeps_its_name else UploadArgument(path, key))
    return uploads


def _needs_new_name(source: str, last: LastArgument) -> bool:
    """Return whether `source` has no name that it could keep in a folder, so that the last argument is its key."""
    return _means_content(source) or (source == STREAM and not last.says_folder)


def _refuse_content_at_top(sources: Sequence[str]) -> None:
    """Raise InvalidInput if a source such as 'photos/.' would spread its files over the cluster's top folder."""
    for path in sources:
        if _means_content(path) and is_directory(path):
            error = InvalidInput(f"the content of {path} needs a folder other than the top one; nothing was stored")
            commands = {"store the directory under its name": retyped(*sources, add=("--prefix", "/"))}
            raise with_commands(error, commands)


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
    if not is_directory(last):  # in 'put a.txt old/a.txt', two sources would get the same key
        return len(sources) > 1 or _last_part(last) != _last_part(sources[0])
    if not recursive:
        return False
    if any(map(_says_folder, sources)) and not _means_content(last):
        return True  # the shell expands `*/` to words that all end with a slash, so the last one's slash means nothing
    if _says_folder(last) and is_interactive():  # 'put -r trip photos/' may mean the stored folder of that name
        return not await is_folder(client, plain_key(typed_key(last)))
    return True


async def _may_be_source(client: Client, sources: Sequence[str], last: str, *, recursive: bool, is_put: bool) -> bool:
    """Return whether the user may have meant the last argument as a source, although it cannot be stored."""
    if is_marked_remote(last) or not last.strip("/") or STREAM in sources:
        return False
    parent = os.path.dirname(last.rstrip("/"))  # noqa: PTH120 - Path would drop a '.'
    # An absolute path such as ~/Documents. The parent '/' proves nothing, since '/Docs' may be meant as a key.
    is_absolute_local_path = last.startswith("/") and is_directory(last if parent == "/" else parent)
    if _says_folder(last) and not recursive:
        return is_absolute_local_path
    if is_on_disk(last):
        return True
    if _last_part(last) in map(_last_part, sources):  # as a source, it would get the key of another one
        return False
    if not is_put or is_absolute_local_path:
        return True
    if _says_folder(last) or not is_directory(parent or "."):
        return False
    name = key_part(_last_part(last))
    if await file_entry(client, name):  # a source that was stored before, and is gone now
        return True
    if await is_folder(client, typed_key(last)):
        return False
    return bool(_similar_path(last, sources))


def _similar_path(path: str, others: Collection[str]) -> str:
    """Return the existing path, not among `others`, of which `path` may be a typo, or "" if there is none."""
    from difflib import get_close_matches  # only needed for a path that does not exist

    head, slash, name = path.rstrip("/").rpartition("/")
    parent = head + slash
    other_paths = {os.path.normpath(other) for other in others}
    siblings = _local_names(parent or ".")
    candidates = [sibling for sibling in siblings if os.path.normpath(parent + sibling) not in other_paths]
    matches = get_close_matches(name, candidates, n=1, cutoff=_SIMILAR)
    return parent + matches[0] if matches else ""


def refuse_queued_destination(words: Sequence[str]) -> None:
    """Raise FileUnusable if the last argument is not a local path. A queued command must not decide that later."""
    *sources, last = words
    if sources and not is_on_disk(last):
        facts = LastArgument(
            sources=len(sources),
            says_folder=_says_folder(last),
            is_folder=False,
            is_file=False,
            has_source_content=False,
            may_be_source=True,
        )
        raise _uncertain_upload(sources, last, possible_roles(facts))


def _uncertain_upload(sources: Sequence[str], last: str, roles: Sequence[LastArgumentRole]) -> DfsError:
    key = plain_key(typed_key(last)).rstrip("/")
    commands = {}
    if LastArgumentRole.INTO in roles:
        commands[f"store into the folder {key}/"] = retyped(*sources, add=("--prefix", f"{key}/"))
    if LastArgumentRole.AS in roles:
        commands[f"store {sources[0]} as {key}"] = retyped(*sources, add=("--key", key))
    if LastArgumentRole.SOURCE in roles:
        commands |= _as_source(sources, last)
        if not is_on_disk(last) or is_directory(last):
            problem = "is a local directory" if is_on_disk(last) else "no such file or directory"
            error = FileUnusable(last, f"{problem}, and may be the destination; nothing was stored")
            return with_commands(error, commands)
    return with_commands(InvalidInput(f"{last} can be read in two ways; nothing was stored"), commands)


def _as_source(sources: Sequence[str], last: str) -> dict[str, str]:
    """Return the command, by its purpose, for a user who meant the last argument as a source."""
    if is_directory(last):
        return {f"store {last} too": retyped(*sources, last, add=("-r", "--prefix", "/"))}
    if is_on_disk(last):
        return {"store both under their paths": one_by_one([*sources, last])}
    if similar := _similar_path(last, sources):
        options = ["-r"] if is_directory(similar) else []
        return {f"store {similar} too": retyped(*sources, similar, add=options)}
    return {f"leave out {last}": retyped(*sources)}


def one_by_one(paths: Sequence[str], prefix: str = "") -> str:
    """Return the commands that store each of `paths` with its parent directory in its key, below `prefix`."""
    commands = []
    for path in paths:
        parent_and_name = Path(os.path.normpath(path)).parts[-2:]
        key = plain_key(typed_key("/".join((prefix, *parent_and_name))))
        commands.append(retyped(path, add=("--key", key.replace("../", "")), drop=["--prefix"]))
    return " && ".join(commands)


# -- get


class Download(NamedTuple):
    """A stored file or folder, and the value of -o that it gets."""

    key: str
    output: str | None
    is_folder: bool


class _DownloadSource(NamedTuple):
    key: str
    is_folder: bool
    is_content: bool = False  # only the folder's content is meant, as in 'photos/.'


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
    sources, is_single_key = await _sources(client, words, options, check=len(words) > 1)
    if is_single_key or output == STREAM:
        return [Download(source.key, output, source.is_folder) for source in sources]
    return _into(sources, output or ".")


async def _plan_with_destination(
    client: Client, words: Sequence[str], last: str, options: KeyOptions
) -> list[Download]:
    """Return the downloads for the keys `words`, and a `last` argument that may be their destination."""
    sources, is_single_key = await _sources(client, words, options, check=True)
    if last == STREAM:
        return [Download(source.key, STREAM, source.is_folder) for source in sources]
    path = str(expand_path(last))
    first = sources[0]
    is_key = await _is_key(client, sources, last, options)
    if is_marked_remote(last) and not is_key and not is_on_disk(last.partition("/")[0]):
        raise _remote_destination_error(words, last, sources)
    if is_key and not is_on_disk(path):
        last_key = await meant_key(client, typed_key(last))
        if await is_pattern(client, last_key):  # a pattern that matches keys is no destination
            return await plan_download(client, [*words, last], "./", options)
    has_source_content = False
    if is_single_key and first.is_folder:
        has_source_content = await _have_common_entry(client, first.key, path, options.at)
    facts = LastArgument(
        sources=1 if is_single_key else max(2, len(sources)),  # a pattern counts as several, however many match today
        says_folder=_says_folder(last),
        is_folder=is_directory(path),
        is_file=False,
        has_source_content=has_source_content,
        may_be_source=is_key,
    )
    roles = possible_roles(facts)
    if is_single_key and first.is_content and LastArgumentRole.SOURCE not in roles:
        return [Download(first.key, path, is_folder=True)]
    if len(roles) > 1:
        raise _uncertain_download(words, last, roles, is_key=is_key)
    if roles == [LastArgumentRole.INTO]:
        return _into(sources, path)
    return [Download(first.key, path, first.is_folder)]


def _remote_destination_error(words: Sequence[str], last: str, sources: Sequence[_DownloadSource]) -> DfsError:
    key = plain_key(last)
    commands = {}
    if key and len(sources) == 1:
        commands["copy within the cluster"] = retyped(sources[0].key, key, command="cp")
    commands["retrieve into this directory"] = retyped(*words, ".")
    problem = f"the destination must be a local path, not {last} (write ./{last} for that name); nothing was retrieved"
    return with_commands(InvalidInput(problem), commands)


def _uncertain_download(
    words: Sequence[str], last: str, roles: Sequence[LastArgumentRole], *, is_key: bool
) -> DfsError:
    commands = {}
    path = str(expand_path(last))
    if LastArgumentRole.INTO in roles:
        commands[f"retrieve into the directory {last}"] = retyped(*words, _as_directory(Path(path)))
    if LastArgumentRole.AS in roles:
        verb = "replace the local" if is_on_disk(path) and not is_directory(path) else "write it as"
        commands[f"{verb} {last}"] = retyped(*words, add=("-o", path))
    if LastArgumentRole.SOURCE in roles:
        if is_key:
            commands[f"retrieve {last} too"] = retyped(*words, last, ".")
        else:
            commands[f"leave out {last}"] = retyped(*words, ".")
    return with_commands(InvalidInput(f"{last} can be read in two ways; nothing was retrieved"), commands)


async def _is_key(client: Client, sources: Sequence[_DownloadSource], last: str, options: KeyOptions) -> bool:
    """Return whether the last argument names something in the cluster that could be retrieved with `sources`."""
    first_part = last.partition("/")[0]
    if last.startswith((".", "/", "~")) and _says_folder(first_part.removeprefix("~")):
        return False  # spelled as a local path, such as ./a, ../a, /a or ~/a
    key = await meant_key(client, typed_key(last))
    if await is_pattern(client, key):
        return bool(await outermost_matches(client, key, options.at, folders=options.recursive))
    if _last_part(key) in (_last_part(source.key) for source in sources):
        return False  # as a source, it would get the local name of another one
    if key.startswith("b3:") or await file_entry(client, key, options.at):
        return True
    return options.recursive and await is_folder(client, key, options.at)


async def _sources(
    client: Client, words: Sequence[str], options: KeyOptions, *, check: bool
) -> tuple[list[_DownloadSource], bool]:
    """Return the files and folders that `words` name, and whether that is one key rather than several or a pattern.

    With `check`, a missing key raises NotFound. Without it, the download finds that out, which saves requests.
    """
    sources: list[_DownloadSource] = []
    is_single_key = len(words) == 1
    for word in words:
        key = await meant_key(client, typed_key(word))
        if await is_pattern(client, key):
            items = await outermost_matches(client, key, options.at, folders=options.recursive)
            if not items:
                raise await no_match_error(client, key, options.at)
            if not options.recursive:
                await note_skipped_folders(client, key, options.at)
            sources += [_DownloadSource(item.key.rstrip("/"), is_folder=item.entry is None) for item in items]
            is_single_key = False
        elif options.recursive and (not check or await is_folder(client, key, options.at)):
            is_content = not key or _means_content(word)
            sources.append(_DownloadSource(key.rstrip("/"), is_folder=True, is_content=is_content))
        else:
            refuse_folders(key)
            if check:
                await _require_file(client, key, options)
            sources.append(_DownloadSource(key, is_folder=False))
    return sources, is_single_key


async def _require_file(client: Client, key: str, options: KeyOptions) -> None:
    """Raise NotFound unless `key` names a file, in the version or at the time of `options`."""
    if options.at:
        await client.version_at(key, options.at)
    elif key.startswith("b3:") or options.version:
        async with client.retrieve_stream(key, version=options.version, start=0, end=0):
            pass  # opening an empty range is the check
    elif not await file_entry(client, check_key(key)):
        raise KeyNotFound(key)


def _into(sources: Sequence[_DownloadSource], directory: str) -> list[Download]:
    """Return the downloads that put `sources` into `directory`. Raises InvalidInput if two have the same name."""
    if is_on_disk(directory.rstrip("/")) and not is_directory(directory):
        raise FileUnusable(directory, "is not a directory; nothing was retrieved")
    downloads = []
    keys_by_name: dict[str, str] = {}
    for source in dict.fromkeys(sources):
        name = "" if source.is_content else file_name(_last_part(source.key))
        first_key = keys_by_name.setdefault(name, source.key)
        if first_key != source.key:
            raise _same_name_error(first_key, source.key, directory)
        output = str(Path(directory, name)) if source.is_folder else f"{directory.rstrip('/')}/"
        downloads.append(Download(source.key, output, source.is_folder))
    return downloads


def _as_directory(path: Path) -> str:
    """Spell `path` so that `get` can read it neither as a key nor as the name of a file."""
    return f"{path}/" if path.is_absolute() or not path.parts else f"./{path}/"


def _same_name_error(first: str, second: str, directory: str) -> DfsError:
    problem = f"{first} and {second} would both be written as {_last_part(first)!r}; nothing was retrieved"
    folders = {key: Path(directory, *map(file_name, key.split("/"))).parent for key in (first, second)}
    commands = (retyped(key, _as_directory(folder), drop=["-o"]) for key, folder in folders.items())
    return with_commands(InvalidInput(problem), {"retrieve these two with their folders": " && ".join(commands)})
