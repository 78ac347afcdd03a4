"""`dfs-core import`: buckets of another S3 service, with their settings."""

from __future__ import annotations

import os
import sys
import time
from typing import TYPE_CHECKING
from urllib.parse import urlencode

import click

from dfs_core.cli.options import KEY, node_options
from dfs_core.cli.run import OK, PART, Where, with_client
from dfs_core.cli.terminal import StatusLine, out, say
from dfs_core.errors import DfsError, InvalidInput

if TYPE_CHECKING:
    from dfs_core.client import Client

_PROGRESS_S = 0.2  # between two lines


@click.command()
@click.argument("source", metavar="s3://[BUCKET[/PREFIX]]")
@click.argument("folder", type=KEY, required=False, metavar="[FOLDER]")
@click.option("--endpoint", metavar="URL", default="", help="The service, like http://minio:9000. Default: Amazon.")
@click.option("--versions", is_flag=True, help="Copy all versions of each object, with delete markers.")
@click.option("--delete", is_flag=True, help="Remove what an earlier import stored and was deleted there since.")
@click.option("--replace", is_flag=True, help="Also copy what was changed or deleted here since it was imported.")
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
    where: Where,
) -> int:
    """Copy the objects of another S3 service into FOLDER, by default a folder named like the bucket.

    s3:// copies all buckets. The access key of that service comes from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or
    from ~/.aws/credentials. Objects keep their content, metadata, dates, tags and locks, and buckets their settings.
    What cannot come is named before anything is copied. Repeating the command copies what is new or was changed there,
    so an interruption costs little. What was changed or deleted here stays as it is.
    """
    import aiohttp

    from dfs_core.s3_import.bucket import BucketImport
    from dfs_core.s3_import.source import Credentials, ForeignBucket, ForeignService
    from dfs_core.store.object_url import ObjectPlace, service_options

    if not source.startswith("s3://") or "?" in source:
        raise InvalidInput(
            f"the source is s3://BUCKET or s3://BUCKET/PREFIX, not {source!r}; the service is --endpoint"
        )
    every = source == "s3://"
    if verify and (delete or replace):
        raise click.UsageError("--verify changes nothing: leave out --delete and --replace")
    if every and folder:
        raise InvalidInput("all buckets go into folders named like them: leave out FOLDER")
    endpoint = endpoint or os.environ.get("AWS_ENDPOINT_URL_S3", "") or os.environ.get("AWS_ENDPOINT_URL", "")
    query = urlencode({"endpoint": endpoint.rstrip("/")} if endpoint else {})
    place = ObjectPlace.parse(f"{'s3://every' if every else source}?{query}")
    keys = service_options(place, os.environ)
    names = ("access_key_id", "secret_access_key", "session_token")
    credentials = Credentials(*(keys.get(name, "") for name in names))
    region = os.environ.get("AWS_REGION", "") or os.environ.get("AWS_DEFAULT_REGION", "")

    line, shown_at = StatusLine(), [0.0]

    def tell(text: str) -> None:
        line.remove()
        say(text)

    def progress(text: str) -> None:
        if sys.stderr.isatty() and time.monotonic() - shown_at[0] > _PROGRESS_S:
            shown_at[0] = time.monotonic()
            line.show(text)

    async def talk(client: Client) -> int:
        code = OK
        await client.gather()
        async with aiohttp.ClientSession(trust_env=True) as http:
            service = ForeignService(http, endpoint, credentials, region)
            await service.find_region("" if every else place.bucket)
            for name in await service.buckets() if every else [place.bucket]:
                there = ForeignBucket(service, name, f"{place.prefix}/" if place.prefix else "")
                options = {"versions": versions, "delete": delete, "replace": replace}
                move = BucketImport(client, there, folder or name, tell, progress, **options)
                try:
                    done, result = await (move.compare() if verify else move.run())
                except DfsError as error:
                    if not every:
                        raise
                    tell(f"{name}: {error}")  # the other buckets can still come
                    code = PART
                    continue
                finally:
                    line.remove()
                out(result)
                code = PART if done.failed or done.refused or done.different else code
        return code

    return with_client(where, talk)
