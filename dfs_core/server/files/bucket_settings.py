"""The owner of the settings of S3 buckets on a node (`model/s3/bucket_settings.py`).

A bucket is a top-level folder. Its settings are attributes of its *folder entry*, the key that holds the metadata of
the folder itself. They change in only four ways, and each needs the right `manage`, because a gateway carries them out
with full permissions:

- A client stores the bucket's folder entry with other settings. The gateways of all releases do that.
- A bucket is renamed: the new name gets the settings before the first file arrives.
- A bucket is removed: its entry stays for as long as it has other keys, so that no file outlasts the rules for it.
- A removed bucket is restored: its settings return before its first key, unless a new file has taken its folder.

Every other version of the entry is a file operation, and has no settings.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

import msgspec

from dfs_core.encoding.admin_messages import MarkKeyRemoved
from dfs_core.encoding.control_messages import (
    ComposeFile,
    CopyKey,
    DescribeStore,
    RemoveKeys,
    StoreFiles,
    StoreFileWith,
)
from dfs_core.encoding.folder_move_messages import EndFolderMove, PrepareFolderCopy
from dfs_core.errors import Refused
from dfs_core.limits import LIST_PAGE_MAX
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import FOLDER_PART, is_hidden
from dfs_core.model.s3.bucket_settings import (
    PUBLIC_MARKER,
    FormerName,
    bucket_of_entry,
    carried_over,
    has_configuration,
    is_setting,
    settings_in,
)
from dfs_core.model.s3.locked_version import LockedVersion
from dfs_core.model.s3.s3_versioning import CREATED, DOCUMENT
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.stored_buckets import StoredBuckets, StoredSettings
from dfs_core.server.catching_up import LogProgress, catch_up_or_fail
from dfs_core.util.format import command_line

_FIRST_PAGE = 2  # the bucket's entry and one file, which is all that most callers need


class BucketSettings:
    """Decides what a request does to the settings of buckets. Methods that are not coroutines do blocking I/O."""

    def __init__(self, log: LogProgress, reader: FileReader) -> None:
        self._log = log
        self._reader = reader
        self._catalog = reader.catalog

    def _settings_of(self, bucket: str) -> StoredSettings:
        return StoredBuckets(self._reader).settings(bucket)

    def no_longer_public(self, buckets: Iterable[str]) -> set[str]:
        """Return those of `buckets` for whose name no public permission is valid."""
        return {name for name in buckets if self._settings_of(name).attributes.get(DOCUMENT + PUBLIC_MARKER) != name}

    # -- new versions of a folder entry

    def entry_attributes(self, key: str, given: Mapping[str, str], source: Version | None) -> dict[str, str]:
        """Return the attributes for a new version of the folder entry `key`, which may be a copy of `source`."""
        bucket = bucket_of_entry(key)
        if bucket and source is None and self._replaces_settings(bucket, given):
            return dict(given)
        attributes = {name: text for name, text in given.items() if not is_setting(name)}
        is_restore = source is not None and source.key == key
        if bucket and is_restore:
            attributes |= self._settings_to_restore(key)
        return attributes

    def _replaces_settings(self, bucket: str, given: Mapping[str, str]) -> bool:
        # A program that only adds an attribute of its own sends the present ones along.
        return CREATED in given and settings_in(given) != self._settings_of(bucket).attributes

    def _settings_to_restore(self, entry: str, after: int = 0) -> dict[str, str]:
        """Return the last settings of a bucket that was removed after the version `after`, and has no files; or {}."""
        bucket = bucket_of_entry(entry)
        removal = self._catalog.newest(entry)
        if removal is None or not removal.removed or removal.number < after:
            return {}
        if any(self._files(bucket)):  # a new file has taken the bucket's folder
            return {}
        last_settings = StoredBuckets(self._reader).settings_before(entry, removal.number)
        return carried_over(last_settings.attributes, last_settings.entry, bucket)

    def returning_with(self, key: str, number: int) -> dict[str, str]:
        """Return the settings that must be back before version `number` of the file `key` is restored, or {}."""
        bucket, slash, _ = key.partition("/")
        if not slash or is_hidden(key) or bucket_of_entry(key):
            return {}
        settings = self._settings_to_restore(f"{bucket}/{FOLDER_PART}", number)
        return settings if has_configuration(settings) else {}

    def _files(self, bucket: str) -> Iterator[Version]:
        """Yield the current versions in a bucket, except that of its entry."""
        page = self._catalog.list(f"{bucket}/", "", _FIRST_PAGE)
        while page:
            yield from (version for version in page if not bucket_of_entry(version.key))
            page = self._catalog.list(f"{bucket}/", page[-1].key, LIST_PAGE_MAX)

    # -- removing

    async def removable(self, keys: Sequence[str]) -> list[str]:
        """Return `keys` without the entries of buckets that would still have other keys. Other entries come last.

        Raises Refused if a bucket would end although it has locked versions.
        """
        entries = {key for key in keys if bucket_of_entry(key)}
        if not entries:
            return list(keys)
        await catch_up_or_fail(self._log)
        removable_entries = await asyncio.to_thread(self._removable_entries, keys)
        for entry in removable_entries:
            await self.check_unlocked(bucket_of_entry(entry))
        return [key for key in keys if key not in entries] + removable_entries

    def _removable_entries(self, keys: Collection[str]) -> list[str]:
        """Return those entries among `keys` that have no settings, or whose buckets have no keys but `keys`."""
        removed_keys = set(keys)
        entries = []
        for key in keys:
            bucket = bucket_of_entry(key)
            if not bucket:
                continue
            is_plain_folder = not self._settings_of(bucket).entry
            if is_plain_folder or all(file.key in removed_keys for file in self._files(bucket)):
                entries.append(key)
        return entries

    async def check_deletion(self, key: str, number: int) -> None:
        """Raise Refused if version `number` of `key` holds the settings of a bucket that has files."""
        bucket = bucket_of_entry(key)
        if not bucket:
            return
        settings = await asyncio.to_thread(self._settings_of, bucket)
        holds_settings = settings.entry == number
        if holds_settings and not await self.removable([key]):
            raise Refused("settings", f"version {number} holds the settings of the S3 bucket {bucket!r}")

    async def check_unlocked(self, folder: str, *, new_name: str = "") -> None:
        """Raise Refused if `folder` is a bucket with locked versions, which S3 would no longer show if it ended.

        `new_name` is the target if the folder is to be moved.
        """
        if "/" in folder:  # only a top-level folder can be a bucket
            return
        locked = await asyncio.to_thread(self._locked_version, folder)
        if locked is None:
            return
        if new_name:
            action = "moved"
            advice = f"to copy its files instead: {command_line(['cp', '-r', '-T'], folder, new_name)}"
        else:
            action = "removed"
            advice = f"to remove only its files: {command_line(['rm', '-r'], f'{folder}/*')}"
        problem = f"the S3 bucket {folder!r} has locked versions, so it cannot be {action} yet"
        raise Refused("locked", f"{problem} ({locked.text}); {advice}")

    def _locked_version(self, bucket: str) -> LockedVersion | None:
        """Return a locked version that the bucket has under its present name or a former one, or None."""
        settings = self._settings_of(bucket)
        if not settings.spans:  # versioning was never enabled
            return None
        for name, until in (FormerName(bucket, 0), *settings.former_names):
            if locked := self._catalog.last_locked(f"{name}/", until):
                return locked
        return None

    # -- renaming

    def for_new_name(self, source: str, target: str) -> dict[str, str]:
        """Return the settings for `target` if moving the folder `source` there renames a bucket, and otherwise {}."""
        if "/" in source or "/" in target or is_hidden(f"{target}/"):  # one of them cannot be a bucket
            return {}
        if self._catalog.names(f"{target}/", "", 1):  # the move merges two folders
            return {}
        settings = self._settings_of(source)
        if not settings.attributes:
            return {}
        # Only a bucket that has had versioning keeps versions under its former name.
        until = self._catalog.last_version() if settings.spans else 0
        return carried_over(settings.attributes, settings.entry, target, FormerName(source, until))

    # -- the right `manage`

    async def are_changed_by(self, request: msgspec.Struct) -> bool:
        """Return whether `request` would set, replace, move or end the settings of a bucket."""
        if isinstance(request, DescribeStore):
            return any(map(is_setting, request.attributes))  # the request does not name its key
        if not (_restore_in(request) or any(map(bucket_of_entry, _keys_in(request)))):
            return False
        await catch_up_or_fail(self._log)
        return await asyncio.to_thread(self._would_change, request)

    def _would_change(self, request: msgspec.Struct) -> bool:
        keys = _keys_in(request)
        restore = _restore_in(request)
        if restore and self.returning_with(*restore):
            return True
        if not any(map(bucket_of_entry, keys)):
            return False
        if isinstance(request, StoreFiles):
            return any(self._stores_settings(file.key, file.attributes) for file in request.files)
        if isinstance(request, StoreFileWith):
            return self._stores_settings(request.key, request.attributes)
        if isinstance(request, ComposeFile):
            if self._stores_settings(request.key, request.attributes):
                return True
            return has_configuration(self._settings_to_restore(request.key))  # a composition may be a restore
        if isinstance(request, CopyKey) and not request.move:
            return has_configuration(self._settings_to_restore(request.target))
        # All other requests remove `keys` or move them away.
        if isinstance(request, MarkKeyRemoved) or (isinstance(request, RemoveKeys) and not request.prefix):
            keys = self._removable_entries(keys)  # an entry stays while its bucket has other keys
        for key in keys:
            if bucket := bucket_of_entry(key):
                settings = self._settings_of(bucket)
                if settings.is_damaged or has_configuration(settings.attributes):
                    return True
        return False

    def _stores_settings(self, key: str, given: Mapping[str, str]) -> bool:
        """Return whether storing `key` with the attributes `given` does more than create a bucket without settings."""
        bucket = bucket_of_entry(key)
        if not bucket or not self._replaces_settings(bucket, given):
            return False
        present = self._settings_of(bucket)
        setting_names = {*settings_in(given), *present.attributes}
        return present.is_damaged or any(name != CREATED for name in setting_names)


def _restore_in(request: msgspec.Struct) -> tuple[str, int] | None:
    """Return the key and the number of the version that `request` may make current again, or None."""
    if isinstance(request, CopyKey) and request.source == request.target:
        return request.target, request.version
    if isinstance(request, ComposeFile) and [part.key for part in request.parts] == [request.key]:
        return request.key, request.parts[0].version
    return None


def _keys_in(request: msgspec.Struct) -> list[str]:
    """Return the keys that `request` writes with attributes, restores, moves away or removes."""
    if isinstance(request, StoreFiles):
        return [file.key for file in request.files if file.attributes]
    if isinstance(request, StoreFileWith | ComposeFile | MarkKeyRemoved):
        return [request.key]
    if isinstance(request, CopyKey):
        return [request.source if request.move else request.target]
    if isinstance(request, RemoveKeys):
        if request.prefix:
            return [f"{folder.rstrip('/')}/{FOLDER_PART}" for folder in request.keys]
        return request.keys
    if isinstance(request, EndFolderMove) or (isinstance(request, PrepareFolderCopy) and request.move):
        return [f"{request.source}/{FOLDER_PART}"]
    return []
