"""Work on keys and their versions: inspect, verify, remove, rename, compare, restore."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import KeyDetail, KeyEntry, KeyPage, NotFound
from dfs_core.client.filenames import FOLDER_PART, is_folder_key
from dfs_core.client.summary_text import change_of_copies, verified_words
from dfs_core.util.format import counted, shell_word
from dfs_tui.cluster.events import CopiesChosen, KeyRemoved, KeysListed
from dfs_tui.cluster.source import SourceError, Unanswered, copies_chosen
from dfs_tui.cluster.types import Level
from dfs_tui.files.state import Past
from dfs_tui.files.undo import AT_ONCE, Group, made, removed, with_each
from dfs_tui.files.versions import TEXT_BYTES_MAX, Comparison, compare
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.files.preview import FilePreview, Missing

MAPPED_CHUNKS_MAX = 4096  # chunks of a file whose copies are asked for; more do not fit the map
LOOK_BYTES_MAX = 64 << 20  # of a picture or an archive
PART_BYTES = 1 << 20  # nodes report the reading of larger parts, and of whole files, as a transfer
VERIFY_S = 86400.0  # every byte is read again
REMOVED_AT_ONCE = 1000  # keys in one request
PAST_S = 120.0  # for a page of deleted keys, whose histories are read
OLDER_READ = 8  # versions below a removal; more than one only if others are removals, too


async def _read_piece(client: Client, entry: KeyEntry, piece: Missing) -> bytes:
    """Read a part of a file, but never a whole one at once: older nodes report that as a transfer."""
    most = min(PART_BYTES, max(entry.size - 1, 1))
    starts = range(piece.start, piece.end, most)
    parts = [
        client.retrieve(entry.key, version=entry.version, start=at, end=min(at + most, piece.end)) for at in starts
    ]
    return b"".join(await asyncio.gather(*parts))


async def look_into(
    entry: KeyEntry,
    read: Callable[[Missing], Awaitable[bytes]],
    width: int,
    height: int,
    text_bytes: int,
    bytes_max: int = LOOK_BYTES_MAX,
) -> FilePreview | str:
    """What a file looks like in a window of this size, or why not. As few pieces as possible are `read`."""
    from dfs_tui.files.preview import Missing, Pieces, look  # imported here: it loads libraries for archives

    file = Pieces(entry.size, bytes_max)
    while True:
        try:
            return await asyncio.to_thread(look, entry.key, file, width, height, text_bytes=text_bytes)
        except Missing as piece:
            try:
                file.add(piece.start, await read(piece))
            except SourceError as error:
                return str(error)


class FileWork:
    """What is done with the files of one cluster."""

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge

    async def inspect(self, key: str, version: int = 0) -> KeyDetail | str:
        """Everything about a version of a key (0: the current one), or why it is not known."""
        return await self.bridge.answer(self._inspect(key, version))

    async def _inspect(self, key: str, version: int) -> KeyDetail:
        found = await self.bridge.source.ask(lambda client: client.stat(key, version))
        if not 0 < found.entry.chunks <= MAPPED_CHUNKS_MAX:
            return found
        return await self.bridge.source.ask(lambda client: client.stat(key, version, chunk_list=True))

    async def fill_past(self, past: Past) -> str:
        """Read the keys of a moment. Returns why that was not possible; else empty."""
        after, read = "", partial(_deleted_after if past.deleted else _keys_after, at_s=past.at_s)
        try:
            while True:
                page = await self.bridge.source.ask(partial(read, after=after), wait_s=PAST_S)
                after = page.after
                past.keys.apply([KeysListed(tuple(page.entries), complete=not after)], self.bridge.wall())
                past.keys.settle(self.bridge.wall())
                if not after:
                    break
            if past.deleted:
                return ""
            if (since := (await self.bridge.source.ask(lambda client: client.kept_since())).timestamp()) > past.at_s:
                self.bridge.note(
                    Level.WARNING, f"Files of before {fmt.when(since)} may be missing: their versions have expired"
                )
        except SourceError as error:
            return str(error)
        return ""

    async def look(
        self, entry: KeyEntry, width: int, height: int, text_bytes: int, bytes_max: int = LOOK_BYTES_MAX
    ) -> FilePreview | str:
        """What a version looks like in a window of this size, or why it cannot be read."""

        def read(piece: Missing) -> Awaitable[bytes]:
            return self.bridge.source.ask(partial(_read_piece, entry=entry, piece=piece))

        return await look_into(entry, read, width, height, text_bytes, bytes_max)

    async def history(self, key: str) -> list[KeyEntry] | str:
        """The versions of a key, newest first, or why they cannot be listed."""
        found = await self.bridge.answer(self.bridge.source.ask(lambda client: client.page_history(key)))
        return found if isinstance(found, str) else found.entries

    async def compare(self, key: str, old: KeyEntry, new: KeyEntry) -> Comparison | str:
        """Compare two versions of a key; a text says why that is not possible."""
        try:
            one, other = await asyncio.gather(self._content(key, old), self._content(key, new))
        except SourceError as error:
            return str(error)
        return compare(key, *one, *other)

    async def _content(self, key: str, version: KeyEntry) -> tuple[KeyEntry, bytes | None]:
        """A version with its hash, and its bytes if it is small. A removal has none."""
        if version.removed:
            return version, b""
        facts = await self._inspect(key, version.version)
        if version.size > TEXT_BYTES_MAX:
            return facts.entry, None
        return facts.entry, await self.bridge.source.ask(lambda client: client.retrieve(key, version=version.version))

    async def share(self, key: str) -> str:
        """A link with which anybody can download this file for 7 days; empty: there is none."""
        from dfs_core.gateway.share_links import advice, link_to  # imported here: few sessions make links

        with self.bridge.doing(f"dfs-core share {shell_word(key)}", f"{key} was not shared") as doing:
            link = await self.bridge.source.ask(lambda client: link_to(client, key))
            doing.said, doing.outcome = advice(link), "a link was made"
            return link
        return ""

    async def change_of_copies(self, path: str, copies: int) -> str | None:
        """What another number of copies means for the files of a folder; empty: nothing. None: it is not possible."""
        try:
            return await self.bridge.source.ask(lambda client: change_of_copies(client, path, copies))
        except SourceError as error:
            self.bridge.note(Level.ERROR, f"The copies of {path} stay as they are: {error}")
        return None

    async def set_copies(self, path: str, copies: int) -> None:
        """Give a folder or a key a number of copies; 0: that of the folder above."""
        again = f"copies {shell_word(path)} {copies or '--default'}"
        with self.bridge.doing(f"dfs-core {again}", f"The copies of {path} stay as they are", f":{again}") as doing:
            await self.bridge.source.ask(lambda client: client.set_copies(path, copies))
            self.bridge.receive(CopiesChosen(await self.bridge.source.ask(copies_chosen)))
            wants = counted(copies, "copy") if copies else "as many copies as the folder above"
            doing.said = f"{path} now wants {wants}; they are made or deleted in the background"

    async def verify(self, keys: Sequence[str]) -> None:
        """Read every copy of these keys again, one key after the other."""
        for key in keys:
            self.bridge.note(Level.INFO, f"Verifying {key} ...")
            again = f"verify {shell_word(key)}"
            with self.bridge.doing(f"dfs-core {again}", f"{key} was not verified", f":{again}") as doing:
                found = await self.bridge.source.ask(methodcaller("verify", key), wait_s=VERIFY_S)
                doing.outcome, gravity = verified_words(found)
                doing.said, doing.failed = f"{key}: {doing.outcome}", bool(gravity)
                doing.level = {"bad": Level.ERROR, "warn": Level.WARNING}.get(gravity, Level.INFO)

    async def remove(
        self, keys: Sequence[str], folders: Sequence[str] = (), seen: Mapping[str, int] | None = None
    ) -> None:
        """Remove keys. `folders`: also what is stored about these folders themselves.

        `seen`: versions of the keys that are known already; `undo` restores them.
        """
        said, one, seen = fmt.listed(keys), len(keys) == 1, {**(seen or {})}
        again = f":rm {shell_word(keys[0])}" if one else "It was several keys: mark them in Keys (4), then ctrl+d."
        trouble = f"{said} {'was' if one else 'were'} not removed"
        with (
            self.bridge.steps.changes(f"deletion of {said}") as changes,
            self.bridge.doing(f"dfs-core rm {_quoted(keys)}", trouble, again) as doing,
        ):
            wanted = [*keys]
            for folder in folders:
                found = await self._folder_entries(folder)
                seen |= found
                wanted += found
            await self._look_up([key for key in wanted if key not in seen], seen)
            try:
                for start in range(0, len(wanted), REMOVED_AT_ONCE):
                    group = wanted[start : start + REMOVED_AT_ONCE]
                    done = await self.bridge.source.ask(partial(_remove, keys=group))
                    changes += [{key: removed(seen[key])} for key in done if key in seen]
                    doing.advance(start + len(group), len(wanted), "removed")
            except Unanswered:
                changes += [{key: removed(seen[key])} for key in group if key in seen]
                doing.trouble = (
                    f"It is not known whether {said} {'was' if one else 'were'} removed; z restores what was"
                )
                raise
            except SourceError:
                if changes:
                    doing.trouble = f"Only {len(changes):,} of {said} were removed; z restores them"
                raise
            gone = sum(not is_folder_key(key) for group in changes for key in group)
            doing.outcome = f"{fmt.plural(gone, 'key')} removed"
            doing.said = f"{said} {'was' if one else 'were'} already removed"
            if gone:
                doing.said = f"Removed {said}; z restores {'it' if one else 'them'}"

    async def _look_up(self, keys: Sequence[str], seen: dict[str, int]) -> None:
        """Add the current versions of these keys to `seen`, as far as they exist."""
        from dfs_core.client.folders.common import each, in_flight  # imported here: the first picture does not need it

        async def one(key: str) -> None:
            if version := await self.bridge.source.ask(partial(_current, key=key)):
                seen[key] = version

        await in_flight(each(keys), one, AT_ONCE)

    async def transfer_keys(self, named: Mapping[str, tuple[str, Sequence[str]]], *, moves: bool) -> None:
        """Give keys and folders other names. Without `moves`, they keep the old ones too.

        `named`: by the new name, the old one, with all keys of a folder.
        """
        did = f"{'move' if moves else 'copy'} of {fmt.listed([old for old, _ in named.values()])}"
        with self.bridge.steps.changes(did) as changes:
            await asyncio.gather(*(self._transfer(new, *old, moves, changes) for new, old in named.items()))

    async def _transfer(self, new: str, old: str, keys: Sequence[str], moves: bool, changes: list[Group]) -> None:
        """Add what was done to `changes`, also if some keys fail."""
        folder = old.endswith("/")
        verb, did = ("mv", "moved") if moves else ("cp", "copied")
        line = f"dfs-core {verb} {'-r ' * folder}{shell_word(old.rstrip('/'))} {shell_word(new)}"
        with self.bridge.doing(
            line, f"{old} was not {did}", f":{verb} {shell_word(old)} to {shell_word(new)}"
        ) as doing:
            if not new or f"{new}/".startswith(old if folder else f"{old}/") or f"{new}/" == old:
                raise SourceError("the new name is the same, or lies below it")
            names = [*keys, *(await self._folder_entries(old))] if folder else [old]
            begun: dict[str, int] = {}  # names without an answer, and the version that a move removes

            async def one(client: Client, name: str) -> None:
                target = f"{new}/{name.removeprefix(old)}" if folder else new
                over = await _current(client, target)
                begun[name] = await _current(client, name) if moves else 0
                stored = await (client.move if moves else client.copy)(name, target)
                before = begun.pop(name)
                changes.append({name: removed(before)} if moves else {})
                changes[-1][target] = made(stored.version, over)

            try:
                await with_each(self.bridge, doing, did, names, one)
            except Unanswered:
                changes += [{name: removed(version)} for name, version in begun.items() if version]
                if begun:
                    then = "z restores the old name and leaves the new one" if moves else "z does not remove the copy"
                    doing.trouble = f"It is not known whether {old} was {did} to {new}; {then}"
                raise
            doing.outcome = f"{fmt.plural(len(keys), 'key')} {did}"
            doing.said = f"{did.capitalize()} {old} to {new}{'/' * folder}; z undoes it"

    async def _folder_entries(self, folder: str, past: Past | None = None) -> dict[str, int]:
        """The keys below `folder` that only store permissions of folders, or that a folder is empty, with versions.

        `past`: those of that moment; the version 0 stands for one that was removed since.
        """
        found: dict[str, int] = {}
        after, deleted = folder, past is not None and past.deleted
        while after.startswith(folder):
            page = await self.bridge.source.ask(partial(_folders_after, folder=folder, after=after, past=past))
            for entry in page.entries:
                if entry.key.startswith(folder) and is_folder_key(entry.key) and entry.removed == deleted:
                    found[entry.key] = 0 if deleted else entry.version
            after = page.after
        return found

    async def restore(self, key: str, version: int) -> bool:
        """Make an older version the current one; 0 undoes the removal of a key. True if it worked."""
        line = f"dfs-core restore {shell_word(key)}" + (f" --version {version}" if version else "")
        again = "z and Z go back and forth; h on a key in Keys (4) restores any version."
        with (
            self.bridge.steps.changes(f"restore of {key}") as changes,
            self.bridge.doing(line, f"{key} was not restored", again) as doing,
        ):
            over = await self.bridge.source.ask(partial(_current, key=key))
            try:
                stored = await self.bridge.source.ask(lambda client: client.restore(key, version))
            except Unanswered:
                doing.trouble = f"It is not known whether {key} was restored; z does not undo that"
                raise
            changes.append({key: made(stored.version, over)})
            doing.outcome = f"version #{stored.version}"
            doing.said = f"Restored {f'version #{version} of ' if version else ''}{key}; z undoes it"
        return not doing.failed

    async def bring_back(self, keys: Sequence[str], folders: Sequence[str], past: Past) -> None:
        """Make the versions in `past` the current ones again. `folders`: also what was stored about these folders."""
        said = fmt.listed(keys)
        wanted = {key: past.keys.entries[key].version for key in keys}  # 0: undo the removal
        line = f"dfs-core restore {_quoted(keys)}"
        again = "z and Z go back and forth; a and d in Keys (4) show the past and what was deleted."
        with (
            self.bridge.steps.changes(f"restore of {said}") as changes,
            self.bridge.doing(line, f"Not all of {said} was restored", again) as doing,
        ):
            for folder in folders:
                wanted |= await self._folder_entries(folder, past)

            async def one(client: Client, key: str) -> None:
                over = await _current(client, key)
                if over != wanted[key] if wanted[key] else not over:
                    stored = await client.restore(key, wanted[key])
                    changes.append({key: made(stored.version, over)})

            try:
                await with_each(self.bridge, doing, "restored", [*wanted], one)
            except Unanswered:
                doing.trouble = f"It is not known whether all of {said} was restored; press R again to find out"
                raise
            finally:
                if past.deleted:
                    gone = [KeyRemoved(key) for group in changes for key in group]
                    past.keys.apply(gone, self.bridge.wall())
                    past.keys.settle(self.bridge.wall())
            doing.outcome = f"{fmt.plural(len(keys), 'key')} restored"
            doing.said = f"Restored {said}; z undoes it" if changes else f"Nothing to restore: {said} did not change"


async def _keys_after(client: Client, after: str, at_s: float) -> KeyPage:
    return await client.page_keys(after=after, at=datetime.fromtimestamp(at_s, UTC))


async def _deleted_after(client: Client, after: str, at_s: float) -> KeyPage:
    """Deleted keys, each with its last version and the time of its deletion."""
    page = await client.page_keys(after=after, removed=True)
    found: dict[str, KeyEntry] = {}

    async def look_up(removal: KeyEntry) -> None:
        with suppress(NotFound):  # only the removal is left
            older = (await client.page_history(removal.key, removal.version, OLDER_READ)).entries
            last = next((entry for entry in older if not entry.removed), None)
            if last is not None:
                found[removal.key] = replace(last, stored_ms=removal.stored_ms, copies=-1)

    from dfs_core.client.folders.common import each, in_flight  # imported here: the first picture does not need it

    removals = [entry for entry in page.entries if entry.removed]  # an older node lists the current keys
    await in_flight(each(removals), look_up, AT_ONCE)
    return KeyPage([found[entry.key] for entry in removals if entry.key in found], page.after, page.stale)


async def _folders_after(client: Client, folder: str, after: str, past: Past | None) -> KeyPage:
    if past is None:
        return await client.page_found(FOLDER_PART, after, folders=True)
    if past.deleted:
        return await client.page_keys(folder, after, removed=True, folders=True)
    return await client.page_keys(folder, after, folders=True, at=datetime.fromtimestamp(past.at_s, UTC))


async def _current(client: Client, key: str) -> int:
    """The number of the key's current version; 0: it has none."""
    try:
        newest = (await client.page_history(key, limit=1)).entries[0]
    except NotFound:
        return 0
    return 0 if newest.removed else newest.version


async def _remove(client: Client, keys: Sequence[str]) -> Sequence[str]:
    return (await client.remove(keys)).removed


def _quoted(keys: Sequence[str]) -> str:
    shown = " ".join(shell_word(key) for key in keys[:3])
    return shown if len(keys) <= 3 else f"{shown} … ({len(keys)} keys)"
