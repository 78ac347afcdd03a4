"""`dfs-core import`: copy buckets and their configuration from another S3 service into the cluster."""

from __future__ import annotations

import os
import sys
import time
from typing import TYPE_CHECKING
from urllib.parse import urlencode

import click

from dfs_core.cli.options import KEY, node_options
from dfs_core.cli.run import OK, PARTIAL, NodeSelector, with_client
from dfs_core.cli.terminal import StatusLine, out, printable, say
from dfs_core.errors import DfsError, InvalidInput

if TYPE_CHECKING:
    from dfs_core.client import Client

_PROGRESS_S = 0.2  # minimum interval between progress updates


@click.command()
@click.argument("source", metavar="s3://[BUCKET[/PREFIX]]")
@click.argument("folder", type=KEY, required=False, metavar="[FOLDER]")
@click.option("--endpoint", metavar="URL", default="", help="Source service, like http://minio:9000. Default: Amazon.")
@click.option("--versions", is_flag=True, help="Copy all versions of each object, with delete markers.")
@click.option("--delete", is_flag=True, help="Remove previously imported objects that the source no longer has.")
@click.option("--replace", is_flag=True, help="Also copy objects that were changed or deleted in the cluster.")
@click.option("--verify", is_flag=True, help="Only compare both sides; the exit code is 0 if they are equal.")
@node_options
def import_command(
    source: str,
    folder: str | None,
    endpoint: str,
    versions: bool,
    delete: bool,
    replace: bool,
    verify: bool,
    where: NodeSelector,
) -> int:
    """Copy the objects of another S3 service into FOLDER (default: a folder named after the bucket).

    's3://' without a bucket copies all buckets. The credentials for the source come from AWS_ACCESS_KEY_ID and
    AWS_SECRET_ACCESS_KEY, or from ~/.aws/credentials. Objects keep their content, metadata, timestamps, tags and locks,
    and buckets keep their settings. Anything that cannot be imported is listed before copying starts.

    Repeating the command copies only objects that are new or changed at the source, so an interrupted import can be
    resumed. Files that were changed or deleted in the cluster are left alone.
    """
    from dfs_core.s3_import.bucket import BucketImport
    from dfs_core.s3_import.source import Credentials, SourceBucket, open_source
    from dfs_core.store.object_url import ObjectUrl, service_options

    if not source.startswith("s3://") or "?" in source:
        raise InvalidInput(
            f"the source must be s3://BUCKET or s3://BUCKET/PREFIX, not {source!r}; give the URL with --endpoint"
        )
    all_buckets = source == "s3://"
    if verify and (delete or replace):
        raise click.UsageError("--verify changes nothing: leave out --delete and --replace")
    if all_buckets and folder:
        raise InvalidInput("'s3://' imports each bucket into a folder of the same name: leave out FOLDER")
    endpoint = endpoint or os.environ.get("AWS_ENDPOINT_URL_S3", "") or os.environ.get("AWS_ENDPOINT_URL", "")
    query = urlencode({"endpoint": endpoint.rstrip("/")} if endpoint else {})
    location = ObjectUrl.parse(f"{'s3://every' if all_buckets else source}?{query}")
    keys = service_options(location, os.environ)
    names = ("access_key_id", "secret_access_key", "session_token")
    credentials = Credentials(*(keys.get(name, "") for name in names))
    region = os.environ.get("AWS_REGION", "") or os.environ.get("AWS_DEFAULT_REGION", "")

    line, shown_at = StatusLine(), [0.0]

    def report(text: str) -> None:
        line.remove()
        say(text)

    def progress(text: str) -> None:
        if sys.stderr.isatty() and time.monotonic() - shown_at[0] > _PROGRESS_S:
            shown_at[0] = time.monotonic()
            line.show(text)

    async def run(client: Client) -> int:
        code = OK
        await client.gather()
        async with open_source(endpoint, credentials, region) as service:
            await service.find_region("" if all_buckets else location.bucket)
            for name in await service.buckets() if all_buckets else [location.bucket]:
                source_bucket = SourceBucket(service, name, f"{location.prefix}/" if location.prefix else "")
                options = {"versions": versions, "delete": delete, "replace": replace}
                importer = BucketImport(client, source_bucket, folder or name, report, progress, **options)
                try:
                    done, result = await (importer.compare() if verify else importer.run())
                except DfsError as error:
                    if not all_buckets:
                        raise
                    report(f"{name}: {error}")  # continue with the other buckets
                    code = PARTIAL
                    continue
                finally:
                    line.remove()
                out(printable(result))
                code = PARTIAL if done.failed or done.refused or done.different else code
        return code

    return with_client(where, run)
