"""`dfs-core import`: copy buckets and their configuration from another S3 service into the cluster."""

from __future__ import annotations

import os
import sys
import time
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlencode

import click

from dfs_core.cli.options import KEY, node_options, not_empty, warn_if_empty, yes_option
from dfs_core.cli.run import OK, PARTIAL, NodeSelector, with_client
from dfs_core.cli.terminal import StatusLine, confirmed, out, printable, say
from dfs_core.errors import DfsError, InvalidInput

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.s3_import.source import SourceBucket, SourceService

_PROGRESS_S = 0.2  # minimum interval between progress updates


@click.command()
@click.argument("source", metavar="s3://[BUCKET[/PREFIX]]")
@click.argument("folder", type=KEY, required=False, metavar="[FOLDER]", callback=warn_if_empty)
@click.option(
    "--endpoint",
    metavar="URL",
    default="",
    callback=not_empty,
    help="Source service, like http://minio:9000. Default: Amazon.",
)
@click.option("--versions", is_flag=True, help="Copy all versions of each object, with delete markers.")
@click.option(
    "--delete",
    is_flag=True,
    help="Remove imported objects that the source no longer has. With --versions, this is permanent.",
)
@click.option(
    "--replace",
    is_flag=True,
    help="Also copy objects that you have changed or deleted in the cluster since they were imported.",
)
@click.option("--verify", is_flag=True, help="Only compare both sides; the exit code is 0 if they are equal.")
@click.option("--dry-run", is_flag=True, help="Only list what would be done.")
@yes_option
@node_options
def import_command(
    source: str,
    folder: str | None,
    endpoint: str,
    versions: bool,
    delete: bool,
    replace: bool,
    verify: bool,
    dry_run: bool,
    yes: bool,
    where: NodeSelector,
) -> int:
    """Copy the objects of another S3 service into FOLDER (default: a folder named after the bucket).

    's3://' without a bucket copies all buckets. The credentials for the source come from AWS_ACCESS_KEY_ID and
    AWS_SECRET_ACCESS_KEY, or from ~/.aws/credentials. Objects keep their content, metadata, timestamps, tags and locks,
    and buckets keep their settings. Anything that cannot be imported is listed before copying starts. Anything that
    would become public, or would apply to other files in FOLDER, needs a confirmation. So does a --delete that would
    remove most of what was imported from a bucket.

    Repeating the command copies only objects that are new or changed at the source, so an interrupted import can be
    resumed. Files that were changed or deleted in the cluster, even permanently, are listed and left alone.
    """
    from dfs_core.gateway.s3.own_cluster import cluster_mark
    from dfs_core.s3_import.source import Credentials, SourceBucket, open_source
    from dfs_core.store.objects.object_url import ObjectUrl, service_options

    if not source.startswith("s3://") or "?" in source:
        raise InvalidInput(
            f"the source must be s3://BUCKET or s3://BUCKET/PREFIX, not {source!r}; give the URL with --endpoint"
        )
    all_buckets = source == "s3://"
    if verify and (delete or replace or dry_run):
        raise click.UsageError("--verify changes nothing: leave out --delete, --replace and --dry-run")
    if all_buckets and folder:
        raise InvalidInput("'s3://' imports each bucket into a folder of the same name: leave out FOLDER")
    endpoint = endpoint or os.environ.get("AWS_ENDPOINT_URL_S3", "") or os.environ.get("AWS_ENDPOINT_URL", "")
    query = urlencode({"endpoint": endpoint.rstrip("/")} if endpoint else {})
    location = ObjectUrl.parse(f"{'s3://every' if all_buckets else source}?{query}")
    keys = service_options(location, os.environ)
    names = ("access_key_id", "secret_access_key", "session_token")
    credentials = Credentials(*(keys.get(name, "") for name in names))
    region = os.environ.get("AWS_REGION", "") or os.environ.get("AWS_DEFAULT_REGION", "")

    flags, target = _Flags(versions, delete, replace, verify, dry_run, yes), folder or location.bucket

    async def run(client: Client) -> int:
        await client.gather()
        async with open_source(endpoint, credentials, region) as service:
            await service.find_region("" if all_buckets else location.bucket, await cluster_mark(client))
            prefix = f"{location.prefix}/" if location.prefix else ""
            if service.is_own_cluster and (all_buckets or _overlap(f"{location.bucket}/{prefix}", f"{target}/")):
                raise InvalidInput(
                    f"{endpoint} is a gateway of this cluster, and a folder cannot be imported into itself:"
                    " give the address of the other service with --endpoint"
                )
            if service.is_minio and not verify and not await _has_imported_users(client):
                say("this does not import MinIO's users and service accounts; 'dfs-core access import' does")
            command = _Import(client, service, flags)
            if all_buckets:
                return await command.all_buckets()
            return await command.bucket(SourceBucket(service, location.bucket, prefix), target)

    return with_client(where, run)


def _overlap(one: str, other: str) -> bool:
    return one.startswith(other) or other.startswith(one)


async def _has_imported_users(client: Client) -> bool:
    try:
        return any(key.policies for key in await client.list_access())
    except DfsError:  # an operator may lack the right to list access keys
        return False


class _Flags(NamedTuple):
    versions: bool
    delete: bool
    replace: bool
    verify: bool
    dry_run: bool
    yes: bool


class _Import:
    """One run of the command, with its output. Its methods return exit codes."""

    def __init__(self, client: Client, service: SourceService, flags: _Flags) -> None:
        self._client, self._service, self._flags = client, service, flags
        self._line, self._shown_at = StatusLine(), 0.0
        self._aliases: set[str] = set()

    async def all_buckets(self) -> int:
        from dfs_core.s3_import.deleted_buckets import DeletedBuckets
        from dfs_core.s3_import.source import SourceBucket, SourceUnusable

        flags, code, names = self._flags, OK, await self._service.buckets()
        for name in names:
            try:
                code = max(code, await self.bucket(SourceBucket(self._service, name), name))
            except SourceUnusable:
                raise
            except DfsError as error:
                self._report(f"{name}: {error}")  # continue with the other buckets
                code = PARTIAL
        deleted = DeletedBuckets(self._client, self._service, self._aliases, self._report)
        different = await deleted.run(names, withdraw=flags.delete and not flags.dry_run, replace=flags.replace)
        return PARTIAL if different and flags.verify else code

    async def bucket(self, source: SourceBucket, folder: str) -> int:
        from dfs_core.s3_import.bucket import BucketImport

        flags = self._flags
        importer = BucketImport(
            self._client,
            source,
            folder,
            self._report,
            self._progress,
            versions=flags.versions,
            delete=flags.delete,
            replace=flags.replace,
            aliases=self._aliases,
        )
        try:
            if flags.verify:
                stats, summary = await importer.compare()
            elif flags.dry_run:
                stats, summary = await importer.preview(self._show)
            else:
                stats, summary = await importer.run(self._confirm, yes=flags.yes)
        finally:
            self._line.remove()
        self._show(summary)
        is_short = stats.different if flags.verify else stats.unconfirmed or stats.refused.total()
        return PARTIAL if stats.has_errors or is_short else OK

    def _confirm(self) -> bool:
        return sys.stdin.isatty() and sys.stderr.isatty() and confirmed("Import it that way?")

    def _show(self, text: str) -> None:
        self._line.remove()
        out(printable(text))

    def _report(self, text: str) -> None:
        self._line.remove()
        say(text)

    def _progress(self, text: str) -> None:
        if sys.stderr.isatty() and time.monotonic() - self._shown_at > _PROGRESS_S:
            self._shown_at = time.monotonic()
            self._line.show(text)
