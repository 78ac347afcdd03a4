"""Describe the settings of a bucket that apply to one of its folders, for `stat` and the dashboard."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from dfs_core.client import Client, NotFound
from dfs_core.gateway.s3.buckets import Bucket, Buckets
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.key_mapping import FOLDER_PART
from dfs_core.gateway.s3.lifecycle_config import Rule, read_lifecycle
from dfs_core.gateway.s3.policy import Statement, action_name
from dfs_core.gateway.s3.public_access import PublicAccess, bucket_policy
from dfs_core.gateway.s3.s3_xml import read
from dfs_core.model.s3.default_retention import OBJECT_LOCK, default_lock
from dfs_core.model.s3.s3_versioning import DOCUMENT
from dfs_core.model.s3.stored_policy import SIMPLE_POLICY
from dfs_core.util.format import counted, format_size, format_wall


class SettingsSummary(msgspec.Struct, frozen=True):
    """One phrase for each rule in force. A setting that is off has none."""

    versioning: tuple[str, ...] = ()
    lock: tuple[str, ...] = ()
    expiry: tuple[str, ...] = ()
    public: tuple[str, ...] = ()
    policy: tuple[str, ...] = ()

    def items(self) -> list[tuple[str, tuple[str, ...]]]:
        return list(msgspec.structs.asdict(self).items())


async def summarize_settings(client: Client, folder: str) -> SettingsSummary:
    """Return the settings of the top-level folder of `folder`, without the rules that are only for other folders."""
    name, _, prefix = f"{folder.rstrip('/')}/".partition("/")
    buckets = Buckets(client)
    try:
        await client.stat(f"{name}/{FOLDER_PART}", holders=False)  # most folders have no entry, and need no more
        bucket = await buckets.get(name)
        access = PublicAccess(client, buckets)
        public, is_open = await access.grants_below(name, prefix), await access.policy_grants_active(name)
    except (NotFound, S3Error):
        return SettingsSummary()
    text, policy = bucket.documents.get("lifecycle", ""), bucket_policy(bucket)
    rules = read_lifecycle(read(text.encode(), "LifecycleConfiguration")) if text else []
    applying = (rule for rule in rules if rule.prefix.startswith(prefix) or prefix.startswith(rule.prefix))
    statements = [_statement(each, is_open=is_open) for each in policy.statements] if policy else []
    return SettingsSummary(
        versioning=(bucket.status.lower(),) if bucket.status else (),
        lock=_lock(bucket),
        expiry=tuple(f"{action}{_scope(name, rule)}" for rule in applying for action in _actions(rule)),
        public=tuple(public),
        policy=(*filter(None, statements), *_simple_policy(bucket, public)),
    )


def _lock(bucket: Bucket) -> tuple[str, ...]:
    if OBJECT_LOCK not in bucket.documents:
        return ()
    rule = default_lock({DOCUMENT + OBJECT_LOCK: bucket.documents[OBJECT_LOCK]})
    return (f"each new version for {counted(rule.days, 'day')}, in {rule.mode} mode" if rule else "on request",)


def _actions(rule: Rule) -> Iterator[str]:
    if rule.days:
        yield f"files after {counted(rule.days, 'day')}"
    if rule.date_ms:
        yield f"files from {format_wall(rule.date_ms)} on"
    if rule.noncurrent_days or rule.noncurrent_kept:
        age = f" after {counted(rule.noncurrent_days, 'day')}" if rule.noncurrent_days else ""
        yield f"old versions{age}" + (f", except the newest {rule.noncurrent_kept}" if rule.noncurrent_kept else "")
    if rule.expire_markers:
        yield "delete markers without versions"
    if rule.upload_days:
        yield f"unfinished uploads after {counted(rule.upload_days, 'day')}"


def _scope(bucket: str, rule: Rule) -> str:
    parts = [f"in {bucket}/{rule.prefix}*"] if rule.prefix else []
    parts += [f"with the tag {name}={text}" for name, text in sorted(rule.tags)]
    parts += [f"larger than {format_size(rule.size_above)}"] if rule.size_above >= 0 else []
    parts += [f"smaller than {format_size(rule.size_below)}"] if rule.size_below < 2**63 else []
    return "".join(f", {part}" for part in parts)


def _statement(statement: Statement, *, is_open: bool) -> str:
    """Describe a statement, or return "" if it applies to nobody. `is_open` says that grants to everyone apply."""
    who = "everyone" if statement.everyone and (is_open or not statement.allows) else ", ".join(sorted(statement.names))
    actions, where = ", ".join(map(action_name, statement.actions)), ", ".join(statement.resources)
    condition = ", under conditions" if statement.conditions else ""
    return who and f"{'allows' if statement.allows else 'denies'} {who} {actions} on {where}{condition}"


def _simple_policy(bucket: Bucket, public: list[str]) -> tuple[str, ...]:
    """Describe a policy that consists only of public permissions."""
    return ("grants the public access",) if public and SIMPLE_POLICY in bucket.documents else ()
