"""`dfs-core access`: manage the access keys of S3 clients."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from dfs_core.cli.key_lookup import is_folder
from dfs_core.cli.options import json_option, node_options, not_empty, warn_if_empty, with_node, yes_option
from dfs_core.cli.output import out_fields, out_json, out_table
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.secret_input import read_secret
from dfs_core.cli.terminal import confirmed, out, printable, say
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.texts.change_preview_text import describe_access, wide_prefix_warning
from dfs_core.client.texts.key_replacement import replacement_advice
from dfs_core.client.texts.link_preview import resume_preview
from dfs_core.errors import DfsError, InvalidInput, KeyNotFound, NotFound, Refused
from dfs_core.model.s3.access_key_names import key_to_revoke
from dfs_core.model.s3.access_rules import BucketScope, parse_bucket
from dfs_core.model.s3.imported_keys import ALL_KEYS, NO_KEYS, ImportedKeys
from dfs_core.model.shared_links import is_link_id
from dfs_core.util.format import command_line, format_wall, shell_word, suggest
from dfs_core.util.sudo import with_sudo

if TYPE_CHECKING:
    from dfs_core.client import Client

_SAFE_SECRET_LENGTH = 16


def _parse_bucket(text: str, prefix: str) -> BucketScope:
    """Parse a value of --bucket. Raises InvalidInput for a URL, which would otherwise mean a bucket such as 's3:'."""
    if text.lower().startswith("s3://"):
        raise InvalidInput(f"--bucket takes a name without 's3://': write --bucket {shell_word(text[5:] or 'NAME')}")
    if re.match(r"\w+://", text):
        raise InvalidInput("--bucket takes the name of a bucket, not a URL: write for example --bucket photos")
    return parse_bucket(text, prefix)


async def _refuse_lists_and_patterns(client: Client, scope: BucketScope, *, as_option: bool) -> None:
    """Raise InvalidInput for names like 'a,b' or 'doc*', unless files have them. A new bucket cannot be named so."""
    bucket, prefix = scope.bucket, scope.prefix
    if set(bucket) & set(",*?") and not await is_folder(client, bucket):
        if bucket == "*":
            advice = "for all buckets, leave out --bucket"
        elif set(bucket) & set("*?"):
            advice = "--bucket takes no wildcards, so name each bucket: --bucket A --bucket B"
        else:
            names = filter(None, map(str.strip, bucket.split(",")))
            options = " ".join(f"--bucket {shell_word(name)}" for name in names) or "--bucket A --bucket B"
            advice = f"for several buckets, repeat the option: {options}"
        raise InvalidInput(f"there is no bucket {bucket!r}; {advice}")
    if "*" in prefix and not (await client.page_names(f"{bucket}/{prefix}", limit=1)).names:
        start = prefix.rstrip("*")
        advice = "" if "*" in start else f": write {_scope_option(bucket, start, as_option=as_option)}"
        raise InvalidInput(f"a prefix takes no wildcards, and covers every name that begins with it{advice}")


def _scope_option(bucket: str, prefix: str, *, as_option: bool) -> str:
    """Return the option that selects `prefix`, which is --prefix if the user has used that option."""
    if not prefix:
        return f"--bucket {shell_word(bucket)}{' without --prefix' * as_option}"
    return f"--prefix {shell_word(prefix)}" if as_option else f"--bucket {shell_word(f'{bucket}/{prefix}')}"


async def _warn_about(client: Client, scope: BucketScope, *, restricted: bool, as_option: bool) -> None:
    """Warn if a new access key cannot create its bucket, or if its prefix covers more than one folder."""
    bucket, prefix = scope.bucket, scope.prefix
    with suppress(DfsError):  # the secret must be printed even if this lookup fails
        if (restricted or prefix) and not await is_folder(client, bucket):
            advice = suggest(command_line(["mkdir"], bucket), "creates it")
            say(f"the bucket {bucket} does not exist, and this access key cannot create it; {advice}")
    one_folder = _scope_option(bucket, f"{prefix}/", as_option=as_option)
    if warning := wide_prefix_warning(f"{bucket}/{prefix}", one_folder):
        say(warning)


@click.group()
def access() -> None:
    """Create, import, list and revoke S3 access keys.

    An access key is valid on every node of the cluster.
    """


@access.command()
@click.argument("name")
@click.option(
    "--objects-only",
    is_flag=True,
    help="Allow reading, writing and deleting objects, but no changes of settings and no deletion of history.",
)
@click.option("--read-only", is_flag=True, help="Do not allow changes.")
@click.option("--no-delete", is_flag=True, help="Allow new objects and versions, but no deletions (for backups).")
@click.option("--write-only", is_flag=True, help="Allow uploads, but no reading, listing or deleting.")
@click.option(
    "--bucket",
    "buckets",
    multiple=True,
    metavar="BUCKET[/PREFIX]",
    callback=not_empty,
    help="Restrict access to this bucket (a top-level folder), or to a prefix in it. Can be repeated.",
)
@click.option(
    "--prefix",
    default="",
    callback=not_empty,
    help="Restrict access to the names in each --bucket that begin with this text. 'laptop/' is one folder;"
    " 'laptop' also covers 'laptop-old/'.",
)
@click.option(
    "--key-id", default="", callback=warn_if_empty, help="Import the access key with this id from another S3 service."
)
@click.option("--secret-file", type=click.File("rb"), help="File with the secret of --key-id; '-' for standard input.")
@json_option
@node_options
def create(
    name: str,
    objects_only: bool,
    read_only: bool,
    no_delete: bool,
    write_only: bool,
    buckets: tuple[str, ...],
    prefix: str,
    key_id: str,
    secret_file: BinaryIO | None,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Create an access key called NAME, and print its id and secret.

    Most programs need only --objects-only. A key without any restriction can also make its buckets public, give them
    expiry rules, and delete versions permanently. If a bucket policy already names NAME, the command says so.

    To migrate from another S3 service, import its access key with --key-id and --secret-file. Clients then keep their
    access keys and only need the new address.
    """
    if prefix and not buckets:
        raise click.UsageError("--prefix needs --bucket")
    if read_only and write_only:
        raise click.UsageError("--read-only and --write-only cannot be used together")
    if bool(key_id) != bool(secret_file):
        raise click.UsageError("--key-id and --secret-file must be used together")
    scopes = [_parse_bucket(each, prefix) for each in buckets]
    secret = read_secret(secret_file) if secret_file else ""

    async def run(client: Client) -> int:
        from dfs_core.gateway.s3.standing_grants import inherited_grants  # imported here for a faster start

        for scope in scopes:
            await _refuse_lists_and_patterns(client, scope, as_option=bool(prefix))
        request = client.create_access(
            name,
            read_only,
            deletes=not no_delete,
            prefix=prefix,
            key_id=key_id,
            secret=secret,
            buckets=buckets,
            write_only=write_only,
            objects_only=objects_only,
        )
        created = await with_wait_notice(client, request)
        for scope in scopes:
            await _warn_about(client, scope, restricted=read_only or no_delete or write_only, as_option=bool(prefix))
        for grant in await inherited_grants(client, name):
            say(str(grant))
        if as_json:
            out_json(created)
            return 0
        if secret:
            out(with_sudo(f"imported the access key {printable(key_id)}; 'dfs-core access revoke' revokes it"))
            if len(secret) < _SAFE_SECRET_LENGTH:
                say(f"the secret has only {len(secret)} characters and could be guessed: replace this access key soon")
            return 0
        out_fields([("access key id", created.access_key_id), ("secret access key", created.secret_access_key)])
        say("the secret will not be shown again; 'dfs-core access revoke' revokes the access key")
        return 0

    return with_client(where, run)


@access.command("import")
@click.argument("export", type=click.Path(path_type=Path))
@click.option(
    "--root-user",
    default="",
    help="Name of MinIO's root user. Its service accounts are imported only with this option.",
)
@click.option(
    "--only",
    multiple=True,
    metavar="ID",
    callback=not_empty,
    help="Import only this account, even if you have revoked its access key. Can be repeated.",
)
@click.option("--dry-run", is_flag=True, help="Only show what would be created.")
@yes_option
@json_option
@node_options
def import_(
    export: Path, root_user: str, only: tuple[str, ...], dry_run: bool, yes: bool, as_json: bool, where: NodeSelector
) -> int:
    """Create an access key for each user and service account of MinIO.

    EXPORT is the zip file of 'mc admin cluster iam export'. Each key gets the id, the secret and the permissions that
    it had, and never more. Existing keys are only compared. The exit code is 1 if an account or a part of a policy is
    left out, or if an existing key differs.

    The keys can use only buckets that were imported from MinIO or created by an S3 client. A key that would reach
    other files that are already stored needs a confirmation, and is otherwise denied their folders.

    A key that you revoked after an earlier import is created again only if you name it with --only.
    """
    from dfs_core.s3_import.minio_export import read_export  # imported here for a faster start
    from dfs_core.s3_import.minio_users import accounts_of, import_accounts, named_accounts

    accounts = list(accounts_of(read_export(export), root_user, datetime.now(UTC)))
    accounts = named_accounts(accounts, only) if only else accounts
    command = ["dfs-core", "access", "import", f"./{export}" if str(export).startswith("-") else str(export)]
    command += [*where.arguments(), *(("--root-user", root_user) if root_user else ())]

    def confirm(effects: list[str], question: str) -> bool:
        for effect in effects:
            say(f"{'confirmed' if yes else 'needs confirmation'}: {effect}")
        if yes or dry_run:
            return True
        return sys.stdin.isatty() and sys.stderr.isatty() and confirmed(question)

    async def run(client: Client) -> int:
        incomplete = 0
        async for outcome in import_accounts(client, accounts, confirm, command, are_named=bool(only), dry_run=dry_run):
            incomplete += not outcome.complete
            if as_json:
                out_json(outcome)
                continue
            out(printable(f"{outcome.id}: {outcome.result}"))
            for note in outcome.notes:
                out(f"  {printable(note)}")
        if incomplete:
            say(f"accounts that are left out, have fewer permissions here, or differ: {incomplete} of {len(accounts)}")
        elif not accounts:
            say("the export contains no users or service accounts")
        return int(incomplete > 0)

    return with_client(where, run)


def _folder_and_keys(command: Callable[..., int]) -> Callable[..., int]:
    text = "All imported access keys, also those that you import later."
    command = click.option("--all", "everyone", is_flag=True, help=text)(node_options(command))
    return click.argument("folder")(click.argument("names", nargs=-1, metavar="[NAME]...")(command))


@access.command()
@_folder_and_keys
def allow(folder: str, names: tuple[str, ...], everyone: bool, where: NodeSelector) -> int:
    """Let access keys from 'access import' use a top-level folder.

    Each key can do there only what its own policies allow. The permission ends if the folder is renamed or deleted.
    """
    return _admit(where, folder, names, everyone, lambda keys: ALL_KEYS if everyone else keys.changed(allow=names))


@access.command()
@_folder_and_keys
def deny(folder: str, names: tuple[str, ...], everyone: bool, where: NodeSelector) -> int:
    """Keep access keys from 'access import' out of a top-level folder."""

    def change(keys: ImportedKeys) -> ImportedKeys:
        return (NO_KEYS if everyone else keys.changed(deny=names))._replace(has_denials=True)

    return _admit(where, folder, names, everyone, change)


def _admit(
    where: NodeSelector,
    given: str,
    names: Sequence[str],
    everyone: bool,
    change: Callable[[ImportedKeys], ImportedKeys],
) -> int:
    """Change which imported access keys a folder admits, and print those that can use it now."""
    from dfs_core.gateway.s3.buckets import Buckets  # imported here for a faster start
    from dfs_core.s3_import.own_folders import change_admitted, reaches

    folder = given.removesuffix("/")
    if bool(names) == everyone:
        raise click.UsageError("give either the names of access keys or --all")

    async def run(client: Client) -> int:
        buckets = Buckets(client)
        with confirmed_reads():
            imported = {key.name: key.policies for key in await client.list_access() if key.policies}
            if unknown := [name for name in names if name not in imported]:
                raise NotFound(f"there is no imported access key {unknown[0]!r}; 'dfs-core access list' shows the keys")
            if await buckets.find(folder) is None:
                raise NotFound(f"there is no top-level folder {given!r}")
            await with_wait_notice(client, change_admitted(buckets, folder, change))
            admitted = (await buckets.get(folder)).imported_keys
        users = [name for name, policies in imported.items() if admitted.includes(name) and reaches(policies, folder)]
        out(printable(f"imported access keys that can use {folder}/: {', '.join(users) or 'none'}"))
        if useless := [name for name in names if admitted.includes(name) and name not in users]:
            say(f"the policies of these access keys allow nothing in {folder}/: {', '.join(useless)}")
        return int(bool(useless))

    return with_client(where, run)


@access.command("list")
@click.option("--links", is_flag=True, help="List the links that the keys have shared in the drive instead.")
@json_option
@with_node
async def list_(client: Client, links: bool, as_json: bool) -> None:
    """List the access keys, without their secrets.

    In the column BUCKET, 'photos/2024*' means every name that begins with 'photos/2024'. For an imported key, the
    column shows what its policies cover, even if a folder is closed to the key.
    """
    if links:
        await _list_links(client, as_json)
        return
    found = await client.list_access()
    if as_json:
        out_json(*found)
        return
    rows = [(key.name, key.access_key_id, *describe_access(key), format_wall(key.created_ms)) for key in found]
    out_table(("NAME", "ACCESS KEY ID", "PERMISSIONS", "BUCKET", "CREATED"), rows)


async def _list_links(client: Client, as_json: bool) -> None:
    found = await client.list_links()
    if as_json:
        out_json(*found)
        return
    rows = [
        (link.id, link.issuer, format_wall(link.expires_ms), f"{link.path} (paused)" if link.paused else link.path)
        for link in found
    ]
    out_table(("ID", "ACCESS KEY", "EXPIRES", "PATH"), rows)


@access.command()
@click.argument("link_id", metavar="ID")
@yes_option
@with_node
async def resume(client: Client, link_id: str, yes: bool) -> int:
    """Let a paused link of the drive show what has its name now.

    ID is from 'access list --links'. The command names the files that the link would show, and asks first. A link
    resumes by itself if the shared file or folder returns.
    """
    with confirmed_reads():
        links = await with_wait_notice(client, client.list_links())
    link = next((each for each in links if each.id == link_id), None)
    if link is None:
        raise KeyNotFound(link_id, "'dfs-core access list --links' lists the links", noun="link")
    if not link.paused:
        out(f"{link_id} is not paused")
        return 0
    if not link.resumable:
        raise Refused("missing", f"nothing is stored at {link.path!r}: restore it, and the link resumes by itself")
    for line in await resume_preview(client, link.path):
        say(printable(line))
    if not yes and not confirmed("Resume the link?"):
        out("not confirmed: nothing was changed")
        return 1
    await with_wait_notice(client, client.resume_link(link_id))
    out(f"{link_id} is resumed")
    return 0


@access.command()
@click.argument("key")
@click.option(
    "--by",
    type=click.Choice(["name", "id"]),
    help="Whether KEY is a name or an id. Needed only if it matches two access keys.",
)
@with_node
async def revoke(client: Client, key: str, by: str | None) -> None:
    """Revoke an access key, given by its name or id. All nodes reject it within a second.

    The command prints the key's permissions and folders, and the command for a new key with the same ones.

    It also names what stays in force: the policies that name the key, and the public access, grants to other keys and
    expiry rules of the buckets in which the key could set them. The links that the key has shared in the drive end with
    it. To end only one link, give its id from 'access list --links'.
    """
    from dfs_core.gateway.s3.standing_grants import remaining_grants  # imported here for a faster start

    if is_link_id(key) and by != "name":
        await with_wait_notice(client, client.end_link(key))
        out(f"{key} is revoked")
        return
    with confirmed_reads():
        found = key_to_revoke(await with_wait_notice(client, client.list_access()), key, by or "")
    await with_wait_notice(client, client.revoke_access(found.access_key_id, by="id"))
    out(f"{key} is revoked")
    for line in replacement_advice(found):
        say(line)
    for grant in await remaining_grants(client, found):
        say(str(grant))
