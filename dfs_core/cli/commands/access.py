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

from dfs_core.cli.command_hints import retyped, with_commands
from dfs_core.cli.key_lookup import is_folder
from dfs_core.cli.options import json_option, node_options, not_empty, warn_if_empty, with_node, yes_option
from dfs_core.cli.output import out_fields, out_json, out_table
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, with_client
from dfs_core.cli.secret_input import read_secret
from dfs_core.cli.terminal import confirmed, out, printable, say
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.texts.change_preview_text import describe_access
from dfs_core.client.texts.key_replacement import replacement_advice
from dfs_core.client.texts.key_rights import LIST_OR_PATTERN, KeyRights, option_of, parse_bucket
from dfs_core.client.texts.link_preview import resume_preview
from dfs_core.errors import DfsError, InvalidInput, KeyNotFound, NotFound, Refused
from dfs_core.model.members.member import require_permission
from dfs_core.model.s3.access_key_names import key_to_revoke
from dfs_core.model.s3.access_rules import BucketScope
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


async def _refuse_lists_and_patterns(client: Client, text: str, prefix: str) -> None:
    """Raise InvalidInput for a --bucket like 'a,b' or 'doc*', or a prefix with a wildcard, unless files are so named.

    A path that ends with '/' or '*' is taken as it is, so that a key of any form can be replaced.
    """
    bucket, _, path = text.partition("/")
    if not prefix and (text.endswith("/") or path.endswith("*")):
        return
    if not LIST_OR_PATTERN.isdisjoint(bucket) and not await is_folder(client, bucket):
        if bucket == "*":
            advice = "for all buckets, use --all-buckets"
        elif set(bucket) & set("*?"):
            advice = "--bucket takes no wildcards, so name each bucket: --bucket A --bucket B"
        else:
            names = filter(None, map(str.strip, text.split(",")))
            options = " ".join(f"--bucket {shell_word(name)}" for name in names) or "--bucket A --bucket B"
            advice = f"for several buckets, repeat the option: {options}"
        raise InvalidInput(f"there is no bucket {bucket!r}; {advice}")
    if "*" in path + prefix and not (await client.page_names(f"{bucket}/{path}{prefix}", limit=1)).names:
        if path:
            raise InvalidInput("--bucket takes the path of a folder, without wildcards")
        start = prefix.rstrip("*")
        advice = f": write --prefix {shell_word(start)}" if start and "*" not in start else ""
        raise InvalidInput(f"a prefix takes no wildcards, and covers every name that begins with it{advice}")


def _check_rights(name: str, rights: KeyRights, *, is_imported: bool) -> None:
    """Raise InvalidInput unless `rights` are complete. Its commands add the least that is missing, or everything."""
    try:
        rights.check(option_of, is_imported=is_imported)
    except InvalidInput as error:
        narrow, wide = [], []
        if not rights.names_folders:
            narrow += ["--bucket", re.sub("[^a-z0-9]+", "-", name.lower()).strip("-") or "files"]
            wide.append("--all-buckets")
        if not rights.names_permission:
            narrow += ["--objects-only"] * is_imported
            wide.append("--admin")
        if not narrow:
            raise
        folders = "" if rights.names_folders else " in every folder, even a private one"
        commands = {
            "allow only objects" if rights.names_folders else "give it one folder": retyped(name, add=narrow),
            f"allow {'the same' if rights.names_permission else 'everything'}{folders}": retyped(name, add=wide),
        }
        raise with_commands(error, commands) from None


async def _warn_if_missing(client: Client, scope: BucketScope, *, restricted: bool) -> None:
    """Warn if the bucket of a new access key does not exist, and the key cannot create it."""
    with suppress(DfsError):  # the secret must be printed even if this lookup fails
        if (restricted or scope.prefix) and not await is_folder(client, scope.bucket):
            advice = suggest(command_line(["mkdir"], scope.bucket), "creates it")
            say(f"the bucket {scope.bucket} does not exist, and this access key cannot create it; {advice}")


@click.group()
def access() -> None:
    """Create, import, list and revoke S3 access keys.

    An access key is valid on every node of the cluster.
    """


@access.command()
@click.argument("name")
@click.option(
    "--bucket",
    "buckets",
    multiple=True,
    metavar="FOLDER",
    callback=not_empty,
    help="Allow this bucket (a top-level folder), or a folder in it, such as home/anna. Can be repeated.",
)
@click.option("--all-buckets", is_flag=True, help="Allow every folder, also those that are created later.")
@click.option(
    "--prefix",
    default="",
    callback=not_empty,
    help="Allow only the names in each --bucket that begin with this text: 'laptop' also covers 'laptop-old/'."
    " For one of several buckets, write --bucket 'restic/laptop*'.",
)
@click.option(
    "--admin", is_flag=True, help="Also allow changing the settings of buckets, publishing, and deleting history."
)
@click.option("--objects-only", is_flag=True, help="Allow reading, writing and deleting objects. This is the default.")
@click.option("--read-only", is_flag=True, help="Do not allow changes.")
@click.option("--no-delete", is_flag=True, help="Allow new objects and versions, but no deletions (for backups).")
@click.option("--write-only", is_flag=True, help="Allow uploads, but no reading, listing or deleting.")
@click.option(
    "--key-id", default="", callback=warn_if_empty, help="Import the access key with this id from another S3 service."
)
@click.option("--secret-file", type=click.File("rb"), help="File with the secret of --key-id; '-' for standard input.")
@json_option
@node_options
def create(
    name: str,
    buckets: tuple[str, ...],
    all_buckets: bool,
    prefix: str,
    admin: bool,
    objects_only: bool,
    read_only: bool,
    no_delete: bool,
    write_only: bool,
    key_id: str,
    secret_file: BinaryIO | None,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Create an access key called NAME, and print its id and secret.

    Name its folders with --bucket, or give --all-buckets. The key may read, write and delete objects there. With
    --admin, it can also make its buckets public, give them expiry rules, and delete versions permanently. If a bucket
    policy already names NAME, the command says so.

    To migrate from another S3 service, import its access key with --key-id and --secret-file, and with --objects-only
    or --admin. Clients then keep their access keys and only need the new address.
    """
    if prefix and not buckets:
        raise click.UsageError("--prefix needs --bucket")
    if bool(key_id) != bool(secret_file):
        raise click.UsageError("--key-id and --secret-file must be used together")
    rights = KeyRights(
        buckets=tuple(_parse_bucket(each, prefix) for each in buckets),
        all_buckets=all_buckets,
        admin=admin,
        objects_only=objects_only,
        read_only=read_only,
        no_delete=no_delete,
        write_only=write_only,
    )
    _check_rights(name, rights, is_imported=bool(key_id))
    secret = read_secret(secret_file) if secret_file else ""

    async def run(client: Client) -> int:
        from dfs_core.gateway.s3.standing_grants import inherited_grants  # imported here for a faster start

        for text in buckets:
            await _refuse_lists_and_patterns(client, text, prefix)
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
            admin=admin,
            all_buckets=all_buckets,
        )
        created = await with_wait_notice(client, request)
        for scope in rights.buckets:
            await _warn_if_missing(client, scope, restricted=read_only or no_delete or write_only)
            if scope.prefix and not scope.prefix.endswith("/"):
                folder = f"{scope.bucket}/{scope.prefix}"
                say(
                    f"this access key covers every name that begins with {scope.prefix!r}, such as '{folder}-private';"
                    f" to allow only one folder, revoke it and use --bucket {shell_word(folder)}"
                )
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
    require_permission(client.permission, "manage")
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
@node_options
def revoke(key: str, by: str | None, where: NodeSelector) -> None:
    """Revoke an access key, given by its name or id. All nodes reject it within a second.

    The command prints the key's permissions and folders, and the command for a new key with the same ones.

    It also names what stays in force: the policies that name the key, and the public access, grants to other keys and
    expiry rules of the buckets in which the key could set them. The links that the key has shared in the drive end with
    it. To end only one link, give its id from 'access list --links'.
    """
    with_client(where, lambda client: _revoke(client, key, by, where))


async def _revoke(client: Client, key: str, by: str | None, where: NodeSelector) -> None:
    from dfs_core.gateway.s3.standing_grants import remaining_grants  # imported here for a faster start

    if is_link_id(key) and by != "name":
        await with_wait_notice(client, client.end_link(key))
        out(f"{key} is revoked")
        return
    with confirmed_reads():
        found = key_to_revoke(await with_wait_notice(client, client.list_access()), key, by or "")
    await with_wait_notice(client, client.revoke_access(found.access_key_id, by="id"))
    out(f"{key} is revoked")
    for line in replacement_advice(found, where.arguments()):
        say(line)
    for grant in await remaining_grants(client, found):
        say(str(grant))
