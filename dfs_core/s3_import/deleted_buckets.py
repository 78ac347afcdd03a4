"""Find the imported buckets that the source no longer has, and end their public access on request.

Their objects stay. Users delete a bucket at the source once it has moved, and the next import must not destroy it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from dfs_core.client import Client
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.s3_import.local_bucket import LocalBucket, LocalSettings
from dfs_core.s3_import.own_folders import top_level_folders
from dfs_core.s3_import.provenance import FROM, FolderRecord, Origin, Records
from dfs_core.s3_import.source import SourceBucket, SourceService
from dfs_core.s3_import.source_settings import ACL, POLICY

_SAMPLE = 100


class DeletedBuckets:
    def __init__(
        self, client: Client, service: SourceService, aliases: set[str], report: Callable[[str], None]
    ) -> None:
        """See `Origin` for `aliases`."""
        self._client, self._service, self._aliases, self._report = client, service, aliases, report

    async def run(self, listed: Collection[str], *, withdraw: bool, replace: bool) -> int:
        """Name each imported bucket that is not in `listed`, and return how many of them count as a difference.

        With `withdraw`, revoke their public access; they then no longer count. Public access that was granted in the
        cluster also needs `replace`.
        """
        with confirmed_reads():
            folders = top_level_folders(self._client)
            return sum([await self._handle(name, withdraw, replace) async for name in folders if name not in listed])

    async def _handle(self, name: str, withdraw: bool, replace: bool) -> bool:
        records, source = Records(self._client, name), SourceBucket(self._service, name)
        record, bucket = await records.read(FolderRecord), LocalBucket(self._client, name, managed=True)
        sample = (await self._client.page_keys(f"{name}/", limit=_SAMPLE, hashes=True)).entries
        stored_from = next((entry.attributes[FROM] for entry in sample if FROM in entry.attributes), "")
        if not (stored_from or await bucket.was_imported() or (record.url and not sample)):
            return False  # a record alone may be left over from an earlier folder of this name
        url = record.url or stored_from  # releases before 0.10.0 wrote no record
        if url and not url.endswith(f"/{name}/"):
            return False  # imported under another name, by another command
        here = await bucket.read()
        public = ", and is public" if here.public else ""
        if not Origin(source, 0, self._aliases).is_at(url):
            self._report(f"{name}: was imported from {url or 'an unknown address'}, is not at this source{public}")
            return False
        if await source.is_present():
            self._report(f"{name}: was not compared, because the source does not list it for this access key{public}")
            return True
        if withdraw and not record.withdrawn and (replace or not _is_public_by_choice(here)):
            await bucket.revoke_public_access()
            await bucket.record({what: "" for what in (POLICY, ACL) if what in here.record or replace})
            record, public = FolderRecord(url, withdrawn=True), ", and is no longer public" if public else ""
            await records.write(record)
        elif public and not record.withdrawn:
            public += f" (--delete{' --replace' * _is_public_by_choice(here)} ends that)"
        self._report(f"{name}: was deleted at the source{public}; its objects stay until you remove the folder")
        return not record.withdrawn


def _is_public_by_choice(here: LocalSettings) -> bool:
    return bool(here.public) and any(here.values[what] and here.is_changed(what) for what in (POLICY, ACL))
