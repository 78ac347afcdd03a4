"""`dfs-core access`: access keys for object storage."""

from __future__ import annotations

from typing import TYPE_CHECKING, TextIO

import click

from dfs_core.cli.options import json_option, node_options, with_node
from dfs_core.cli.output import out_facts, out_json, out_table
from dfs_core.cli.progress import decision_of
from dfs_core.cli.run import Where, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.errors import InvalidInput
from dfs_core.util.format import format_wall

if TYPE_CHECKING:
    from dfs_core.client import Client

_SECRET_FILE_MAX = 4096
_SHORT = 16


@click.group()
def access() -> None:
    """Create, list and revoke the access keys of programs that use the cluster as object storage (S3).

    The keys are valid on all nodes.
    """


@access.command()
@click.argument("name")
@click.option("--read-only", is_flag=True, help="Do not allow changes.")
@click.option("--no-delete", is_flag=True, help="Store new objects and versions, but delete nothing: for backups.")
@click.option("--bucket", default="", help="Allow this bucket only. A bucket is the first part of a key.")
@click.option("--prefix", default="", help="Allow only objects of the bucket that begin with this, like 'laptop/'.")
@click.option("--key-id", default="", help="Take over an access key of another service: its id.")
@click.option(
    "--secret-file", type=click.File(encoding="utf-8"), help="The file with its secret; - for standard input."
)
@json_option
@node_options
def create(
    name: str,
    read_only: bool,
    no_delete: bool,
    bucket: str,
    prefix: str,
    key_id: str,
    secret_file: TextIO | None,
    as_json: bool,
    where: Where,
) -> int:
    """Create an access key for NAME, and print it with its secret.

    With --key-id and --secret-file, programs that were made for another service keep their key: only the address
    changes.
    """
    if prefix and not bucket:
        raise click.UsageError("--prefix needs --bucket")
    if bool(key_id) != bool(secret_file):
        raise click.UsageError("--key-id and --secret-file belong together")
    try:
        secret = secret_file.read(_SECRET_FILE_MAX).strip() if secret_file else ""
    except UnicodeDecodeError:
        raise InvalidInput("the file with the secret is no text") from None
    if secret_file and not secret:
        raise InvalidInput("the file with the secret is empty")

    async def talk(client: Client) -> int:
        making = client.create_access(
            name, read_only, bucket, deletes=not no_delete, prefix=prefix, key_id=key_id, secret=secret
        )
        made = await decision_of(client, making)
        if as_json:
            out_json(made)
            return 0
        if secret:
            out(f"{printable(key_id)} is valid here, too, with its secret; 'dfs-core access revoke' ends it")
            if len(secret) < _SHORT:
                say(f"its secret has only {len(secret)} characters, which others may guess: give out a new key soon")
            return 0
        out_facts([("access key id", made.access_key_id), ("secret access key", made.secret_access_key)])
        say("the secret is not shown again; 'dfs-core access revoke' ends the key")
        return 0

    return with_client(where, talk)


@access.command("list")
@json_option
@with_node
async def list_(client: Client, as_json: bool) -> None:
    """List the access keys, without their secrets."""
    found = await client.list_access()
    if as_json:
        out_json(*found)
        return
    rows = [
        (
            key.name,
            key.access_key_id,
            f"EVERYONE MAY {'READ' if key.read_only else 'WRITE'}"
            if key.public
            else "read"
            if key.read_only
            else "read, add"
            if key.can == "add"
            else "read, write",
            f"{key.bucket}/{key.prefix}" if key.prefix else key.bucket or "all",
            format_wall(key.created_ms),
        )
        for key in found
    ]
    out_table(("NAME", "ACCESS KEY ID", "RIGHTS", "BUCKET", "CREATED"), rows)


@access.command()
@click.argument("key")
@with_node
async def revoke(client: Client, key: str) -> None:
    """End an access key, given by its name or id. All nodes refuse it within a second."""
    await decision_of(client, client.revoke_access(key))
    out(f"{key} is revoked")
