"""Turn the users and service accounts of a MinIO export into access keys that never have more rights than they had."""

from __future__ import annotations

import hmac
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

import msgspec

from dfs_core.client import AccessEntry, Client, InvalidInput, KeyPolicy, KeyStatement, NotAllowed, confirmed_reads
from dfs_core.crypto.access_keys import check_imported
from dfs_core.model.s3.access_rules import POLICY, AccessRules, expiry
from dfs_core.s3_import.minio_export import Export, PolicyNames, ServiceAccount
from dfs_core.s3_import.minio_policies import translate
from dfs_core.s3_import.own_folders import admit, allow_command, reached_folders
from dfs_core.s3_import.provenance import AccountRecord, Records
from dfs_core.util.format import shell_line, shell_word

_ALLOW_ALL = KeyStatement(True, ("*",), ("*",))
_LOCAL_CLAIMS = {"accessKey", "exp", "parent", "sa-policy", "sessionPolicy", "sessionPolicy-extracted"}
_EXTERNAL = "dfs has no LDAP, OpenID or temporary credentials (STS)"


@dataclass
class Account:
    """A user or service account. It gets no access key if it is `inactive` or `unsupported`, which say why."""

    id: str
    secret: str = field(default="", repr=False)
    policies: tuple[KeyPolicy, ...] = ()
    losses: list[str] = field(default_factory=list)
    inactive: str = ""
    unsupported: str = ""


class AccountOutcome(msgspec.Struct, frozen=True):
    """The result of importing an account. `complete` is false if something was left out, or differs here."""

    id: str
    result: str
    notes: list[str]
    complete: bool


def accounts_of(export: Export, root_user: str, now: datetime) -> Iterator[Account]:
    """Yield all accounts of an export. `root_user` is MinIO's root user, whom an export does not name, or ""."""
    for name in sorted(export.users):
        yield _user(export, name)
    for name, entry in sorted(export.svcaccts.items()):
        yield _service_account(export, name, entry, root_user, now)
    for name in sorted((export.stsuser_mappings.keys() | export.user_mappings.keys()) - export.users.keys()):
        yield Account(name, unsupported=_EXTERNAL)
    for name in sorted(export.group_mappings.keys() - export.groups.keys()):
        yield Account(name, unsupported=f"MinIO does not know the users in this group, and {_EXTERNAL}")


def _user(export: Export, name: str) -> Account:
    user = export.users[name]
    account = Account(name, user.secret_key)
    if user.status != "enabled":
        account.inactive = "it is disabled"
        return account
    groups = {group: entry for group, entry in export.groups.items() if name in (entry.members or ())}
    if closed := sorted(group for group, entry in groups.items() if entry.status != "enabled"):
        account.inactive = f"it is in the disabled group {closed[0]}"
        account.losses = ["MinIO may deny such a user everything: take the user out of that group, and export again"]
        return account
    attached = [export.user_mappings.get(name)]
    attached += [export.group_mappings.get(group) for group in groups]
    statements: list[KeyStatement] = []
    for policy in _names(attached):
        if policy in export.policies:
            found, lost = translate(export.policies[policy], name)
        else:
            found, lost = [], ["the export does not contain it"]
        statements += found
        account.losses += [f"policy {policy}: {text}" for text in lost]
    account.policies = (_in_order(statements),)
    return account


def _names(mappings: list[PolicyNames | None]) -> list[str]:
    return sorted({name.strip() for each in mappings if each for name in each.policy.split(",")} - {""})


def _in_order(statements: list[KeyStatement]) -> KeyPolicy:
    """Return statements in a fixed order, so that two exports of the same policies give equal keys."""
    return tuple(each for _, each in sorted({msgspec.json.encode(each): each for each in statements}.items()))


def _service_account(export: Export, name: str, entry: ServiceAccount, root_user: str, now: datetime) -> Account:
    ends = entry.expiration and entry.expiration.replace(tzinfo=entry.expiration.tzinfo or UTC)
    if ends and ends.year <= 1970:  # MinIO's way to say "never"
        ends = None
    if entry.status not in ("on", "enabled"):
        return Account(name, inactive="it is disabled")
    if ends and ends <= now:
        return Account(name, inactive="it has expired")
    parent = _parent(export, entry, root_user)
    if parent.inactive or parent.unsupported:
        inactive = parent.inactive and f"its user {entry.parent} has no access, because {parent.inactive}"
        return Account(name, losses=parent.losses, inactive=inactive, unsupported=parent.unsupported)
    account = Account(name, entry.secret_key, parent.policies, parent.losses)
    if _has_own_policy(entry):
        statements, lost = translate(entry.session_policy, entry.parent)
        account.policies += (_in_order(statements),)
        account.losses += [f"its own policy: {text}" for text in lost]
    if ends:
        first, *others = account.policies
        account.policies = ((*first, expiry(ends.isoformat())), *others)
    return account


def _parent(export: Export, entry: ServiceAccount, root_user: str) -> Account:
    if entry.groups or (entry.claims or {}).keys() - _LOCAL_CLAIMS:
        return Account(entry.parent, unsupported=f"its user {entry.parent} is external, and {_EXTERNAL}")
    if entry.parent in export.users:
        return _user(export, entry.parent)
    if root_user and entry.parent == root_user:
        return Account(entry.parent, policies=((_ALLOW_ALL,),))
    advice = f"if that is MinIO's root user, add --root-user {shell_word(entry.parent)}"
    return Account(entry.parent, unsupported=f"its user {entry.parent} is not in the export; {advice}")


def _has_own_policy(entry: ServiceAccount) -> bool:
    text = b"".join(bytes(entry.session_policy).split())
    if text == b'{"Version":"","Statement":null}':  # a policy that was removed again
        return False
    return text != b"null" or bytes((entry.claims or {}).get("sa-policy", b"")) != b'"inherited-policy"'


def named_accounts(accounts: Sequence[Account], ids: Sequence[str]) -> list[Account]:
    """Return the accounts with these ids. Raises InvalidInput if one of them is missing."""
    if missing := sorted(set(ids) - {each.id for each in accounts}):
        raise InvalidInput(f"the export has no user or service account {missing[0]!r}")
    return [each for each in accounts if each.id in ids]


async def import_accounts(
    client: Client,
    accounts: list[Account],
    confirm: Callable[[list[str], str], bool],
    command: Sequence[str],
    *,
    are_named: bool,
    dry_run: bool,
) -> AsyncIterator[AccountOutcome]:
    """Create the missing access keys, and yield an outcome for each account. Never changes an existing key.

    A key that was revoked since an earlier import is created again only if the user has selected the accounts by name
    (`are_named`). `confirm` is called with a sentence for each key, and a question. Unless it returns true, new keys
    are denied the folders with files that no import stored. `command` imports the same export, and is used in advice.
    """
    records = Records(client, "")
    with confirmed_reads():
        keys = {key.access_key_id: key for key in await client.list_access()}
        names = {key.name for key in keys.values()}
        new = [each for each in accounts if each.id not in keys and each.policies and not _obstacle(each, names)]
        known = {each.id for each in accounts if (await records.read(AccountRecord, each.id)).had_key}
    revoked = set() if are_named else {each.id for each in new} & known
    await _admit(client, [each for each in new if each.id not in revoked], confirm, dry_run=dry_run)

    async def remember(account: Account) -> None:
        if not dry_run and account.id not in known:
            await records.write(AccountRecord(had_key=True), account.id)

    for account in accounts:
        if account.id in revoked:
            note = f"its access key was revoked here; to create it again, run {_import_only(account.id, command)}"
            yield AccountOutcome(account.id, "left out", [note], False)
        elif account.id in keys and not account.unsupported:
            await remember(account)
            yield await _compare(client, account, keys[account.id], command)
        elif account.inactive:
            yield AccountOutcome(account.id, "skipped", [account.inactive, *account.losses], not account.losses)
        elif why := account.unsupported or _obstacle(account, names):
            yield AccountOutcome(account.id, "left out", [why], False)
        else:
            if not dry_run:
                await client.create_access(
                    account.id, key_id=account.id, secret=account.secret, policies=account.policies
                )
            await remember(account)
            yield _imported(account, "would be created" if dry_run else "created")
    if are_named:
        return
    for key_id in sorted({key.access_key_id for key in keys.values() if key.can == POLICY} - {a.id for a in accounts}):
        yield AccountOutcome(
            key_id, "only here", [f"it is not in this export; if it was deleted, {_revoke(key_id)}"], True
        )


async def _admit(
    client: Client, new: list[Account], confirm: Callable[[list[str], str], bool], *, dry_run: bool
) -> None:
    """Decide which of the existing folders the keys of `new` may use, and add those that are denied to their losses."""
    with confirmed_reads():
        folders = await reached_folders(client, {each.id: each.policies for each in new})
    own = {each.id: [folder.bucket.name for folder in folders if each.id in folder.own] for each in new}
    questions = [f"{name} would get access to {_described(names)}" for name, names in own.items() if names]
    is_confirmed = bool(questions) and confirm(questions, "Allow that? Otherwise these folders are denied.")
    if not dry_run:
        with confirmed_reads():
            await admit(client, folders, confirmed=is_confirmed)
    for account in new:
        if (names := own[account.id]) and not is_confirmed:
            advice = f"to allow {names[0]}/, run {allow_command(names[0], [account.id])}"
            account.losses.append(f"it is denied {_described(names)}; {advice}")
        for name in (folder.bucket.name for folder in folders if account.id in folder.denied):
            advice = f"to allow it, run {allow_command(name, [account.id])}"
            account.losses.append(f"it is denied {name}/ because of an earlier 'access deny'; {advice}")


def _described(folders: list[str]) -> str:
    names = ", ".join(f"{folder}/" for folder in folders)
    return f"{names}, with files that were not imported from MinIO under their original names"


def _obstacle(account: Account, names: set[str]) -> str:
    """Return why no access key can be created for an account, or ""."""
    if account.id in names:
        return "another access key has this name"
    try:
        check_imported(account.id, account.secret)
        AccessRules(POLICY, (), account.policies).encode()
    except InvalidInput as error:
        return str(error)
    return ""


def _imported(account: Account, result: str) -> AccountOutcome:
    is_useless = not all(any(each.allows for each in policy) for policy in account.policies)
    return AccountOutcome(
        account.id, result, account.losses + ["it is allowed nothing"] * is_useless, not account.losses
    )


async def _compare(client: Client, account: Account, key: AccessEntry, command: Sequence[str]) -> AccountOutcome:
    if account.inactive:
        note = f"in MinIO, {account.inactive}, but it has an access key here: {_revoke(account.id)}"
        return AccountOutcome(account.id, "differs", [note], False)
    differing = ["other permissions"] * (key.policies != account.policies)
    try:
        secret = (await client.find_access(account.id)).secret_access_key
        differing += ["another secret"] * (not hmac.compare_digest(secret.encode(), account.secret.encode()))
    except NotAllowed:
        if not differing:
            return AccountOutcome(account.id, "exists", ["its secret can be compared only on a node's machine"], False)
    if not differing:
        return _imported(account, "unchanged")
    again = _import_only(account.id, command)
    note = f"the access key here has {' and '.join(differing)}: {_revoke(account.id)}, and then {again}"
    return AccountOutcome(account.id, "differs", [note], False)


def _import_only(key_id: str, command: Sequence[str]) -> str:
    """Return a quoted command that imports one account. Advice about one key must not give access to another."""
    return f"'{shell_line([*command, '--only', key_id])}'"


def _revoke(key_id: str) -> str:
    return f"run 'dfs-core access revoke --by id {'-- ' * key_id.startswith('-')}{shell_word(key_id)}'"
