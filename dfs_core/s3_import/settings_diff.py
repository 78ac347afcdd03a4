"""Compute how the settings of a bucket differ between the source and the cluster, and in which order they may change.

Before the objects are copied, a setting gets a value that allows nothing that either side forbids. Whatever grants
access or deletes data gets its final value afterwards, once all versions have their locks and ACLs.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from dfs_core.gateway.s3.acls import PUBLIC_READ, PUBLIC_WRITE
from dfs_core.gateway.s3.lifecycle_config import read_lifecycle
from dfs_core.gateway.s3.object_lock import LOCK_ENABLED
from dfs_core.gateway.s3.s3_xml import read
from dfs_core.model.s3.s3_versioning import ENABLED
from dfs_core.s3_import import policies
from dfs_core.s3_import.local_bucket import LocalSettings, digest
from dfs_core.s3_import.policies import allows, beyond, denies, in_words, policy_of
from dfs_core.s3_import.source_settings import (
    ACL,
    BLOCK,
    CORS,
    CORS_ANY_ORIGIN,
    LABELS,
    LIFECYCLE,
    OBJECT_LOCK,
    OWNERSHIP,
    POLICY,
    SUSPENDED,
    VERSIONING,
    SourceSettings,
)
from dfs_core.util.format import counted

# Grants are withdrawn before the blocks that contain them change, and object lock needs versioning.
_ORDER = (POLICY, ACL, LIFECYCLE, VERSIONING, OBJECT_LOCK, "tagging", "encryption", CORS, OWNERSHIP, BLOCK)
_ACLS = ("", PUBLIC_READ, PUBLIC_WRITE)
_ACL_WORDS = {PUBLIC_READ: "lets everyone list the bucket", PUBLIC_WRITE: "lets everyone list, write and delete"}
_TAKEN_OVER = "the bucket gets the source's setting"


class Question(NamedTuple):
    """An effect that needs the user's confirmation.

    `subject` identifies it across runs. With `stops_copying`, copying objects is not safe without the confirmation.
    """

    subject: str
    text: str
    stops_copying: bool = False

    @property
    def key(self) -> str:
        return digest(self.subject)


class SettingChange(NamedTuple):
    """The change of one setting from `here` to `wanted`.

    `first` is its value while the objects are copied. If the user does not confirm `question`, it only gets `safe`.
    """

    what: str
    here: str
    wanted: str
    first: str
    safe: str
    question: Question | None = None
    is_partial: bool = False  # `wanted` is not the source's value, because that was not confirmed


class Bystanders(NamedTuple):
    """The counts of local keys that the source does not describe: `foreign` ones, and those it has `deleted`.

    `with_older` counts the keys that keep older versions which may no longer exist at the source.
    """

    foreign: int = 0
    example: str = ""
    deleted: int = 0
    with_older: int = 0

    @property
    def clause(self) -> str:
        parts = []
        if self.foreign:
            parts.append(
                f"{counted(self.foreign, 'file')} that no import of this source stored, such as {self.example}"
            )
        if self.deleted:
            parts.append(f"{counted(self.deleted, 'object')} deleted at the source")
        if self.with_older:
            parts.append(f"older versions of {counted(self.with_older, 'object')}, even if deleted at the source")
        return f"; this also applies to {' and '.join(parts)}" if parts else ""


@dataclass
class SettingsDiff:
    """The difference of a bucket's settings.

    `kept` were changed in the cluster, `own` exist only there, and `withheld` differ but stay because another setting
    cannot be read. `equal` has the source's values of those that are equal. `exposures` are the effects of the local
    settings on newly imported objects.
    """

    changes: list[SettingChange] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    own: list[str] = field(default_factory=list)
    withheld: list[str] = field(default_factory=list)
    equal: dict[str, str] = field(default_factory=dict)
    limitations: list[str] = field(default_factory=list)
    exposures: list[Question] = field(default_factory=list)

    @property
    def different(self) -> list[str]:
        return [*(change.what for change in self.changes), *self.kept, *self.own, *self.withheld]


def diff_settings(
    source: SourceSettings | None, local: LocalSettings, folder: str, bystanders: Bystanders, *, replace: bool
) -> SettingsDiff:
    """Compare the settings of both sides. `source` is None if the import takes over no settings."""
    diff = SettingsDiff()
    wanted = _reachable(source.values, local, diff) if source else {}
    for what in (each for each in _ORDER if each in wanted):
        assert source is not None
        if local.equals(what, wanted[what]):
            diff.equal[what] = wanted[what]
        elif wanted[what] == CORS_ANY_ORIGIN and local.is_changed(what):
            continue  # that rule only stands for the default of the source, and users are advised to restrict it
        elif not wanted[what] and what not in local.record and local.is_changed(what):
            diff.own.append(what)
        elif local.is_changed(what) and not replace:
            diff.kept.append(what)
        elif source.denied and what not in (VERSIONING, OBJECT_LOCK):
            diff.withheld.append(what)
        else:
            diff.changes.append(_change(what, wanted[what], local, bystanders))
    staying = {what for what in _ORDER if what not in diff.equal} - {change.what for change in diff.changes}
    diff.exposures = list(_exposures({what: local.values[what] for what in staying}, wanted, folder))
    if source is not None and source.lost_deny:
        text = "the objects lose the protection of a Deny statement that dfs cannot express"
        diff.exposures.append(Question(" ".join(source.notes), text, stops_copying=True))
    return diff


def _reachable(values: Mapping[str, str], local: LocalSettings, diff: SettingsDiff) -> dict[str, str]:
    """Return the source's settings, adjusted for what cannot be undone in the local bucket."""
    wanted = dict(values)
    if local.values[OBJECT_LOCK] and wanted.get(OBJECT_LOCK) == "":
        diff.limitations.append("the absence of object lock: it cannot be disabled in the cluster")
        wanted[OBJECT_LOCK] = local.values[OBJECT_LOCK] if local.is_changed(OBJECT_LOCK) else LOCK_ENABLED
        if VERSIONING in wanted:
            wanted[VERSIONING] = ENABLED
    elif local.values[VERSIONING] and wanted.get(VERSIONING) == "":
        diff.limitations.append("the absence of versioning: it can only be suspended in the cluster")
        wanted[VERSIONING] = local.values[VERSIONING] if local.is_changed(VERSIONING) else SUSPENDED
    return wanted


def _change(what: str, wanted: str, local: LocalSettings, bystanders: Bystanders) -> SettingChange:
    here = local.values[what]
    first, safe, effect, protects = wanted, here, "", False
    if what == POLICY:
        first, safe, effect, protects = _policy_change(here, wanted, local, bystanders)
    elif what == ACL and _ACLS.index(wanted) > _ACLS.index(here):
        first, effect = here, _ACL_WORDS[wanted] + " and read the objects that are not private"
    elif what == LIFECYCLE:
        first = safe = ""
        effect = "delete objects or versions" if bystanders.foreign and _expires(wanted, "") else ""
    elif what in (BLOCK, OWNERSHIP) and here and local.public:
        effect = "changes, which may put the bucket's public permissions in force"
    elif what in (BLOCK, OWNERSHIP, VERSIONING, OBJECT_LOCK) or (what == CORS and wanted):
        effect = {VERSIONING: f"becomes {wanted}"}.get(what, _TAKEN_OVER) if bystanders.foreign else ""
    if what == VERSIONING and wanted == SUSPENDED:
        first = here
    if not effect:
        return SettingChange(what, here, wanted, first, first)
    subject = f"{what} {wanted} {bool(bystanders.foreign)}"
    question = Question(subject, f"{LABELS[what]}: {effect}{bystanders.clause}", protects)
    return SettingChange(what, here, wanted, first, safe, question)


def _policy_change(here: str, wanted: str, local: LocalSettings, bystanders: Bystanders) -> tuple[str, str, str, bool]:
    """Return `first`, `safe`, the effect that needs a confirmation, and whether the objects need the new policy."""
    granted, lifted = beyond(allows(wanted), allows(here)), beyond(denies(here), denies(wanted))
    imposed = beyond(denies(wanted), denies(here)) if bystanders.foreign else []
    common = [each for each in allows(wanted) if each not in granted]
    effects = [in_words(granted + imposed)]
    if lifted and (common or local.public or bystanders.foreign or local.is_changed(POLICY)):
        effects.append(f"no longer {in_words(lifted)}")
    if not (effect := "; ".join(filter(None, effects))):
        return wanted, wanted, "", False
    first = policy_of(common + denies(wanted) + lifted)
    return first, policy_of(common + denies(here)) if imposed else first, effect, bool(imposed)


def _exposures(staying: Mapping[str, str], wanted: Mapping[str, str], folder: str) -> Iterator[Question]:
    """Yield the ways in which local settings that stay would make imported objects more readable or deletable."""
    effects = {}
    if POLICY in staying:
        here, there = staying[POLICY], wanted.get(POLICY, "")
        public = [each for each in allows(here) if policies.is_for_everyone(each) and policies.reaches(each, folder)]
        wider, missing = beyond(public, allows(there)), beyond(denies(there), denies(here))
        if wider or missing:
            effects[POLICY] = in_words(wider) if wider else f"lacks a statement that {in_words(missing)}"
    if _ACLS.index(staying.get(ACL, "")) > _ACLS.index(wanted.get(ACL, "")):
        effects[ACL] = _ACL_WORDS[staying[ACL]]
    if _expires(staying.get(LIFECYCLE, ""), folder.partition("/")[2]):
        effects[LIFECYCLE] = "delete objects or versions"
    for what, effect in effects.items():
        text = f"{LABELS[what]} in the cluster: {effect}; this would apply to the imported objects"
        yield Question(f"local {what} {staying[what]} {wanted.get(what)}", text, stops_copying=True)


def _expires(lifecycle: str, below: str) -> bool:
    """Return whether lifecycle rules may delete something in the folder `below` of their bucket, or anywhere if ""."""
    rules = read_lifecycle(read(lifecycle.encode(), "LifecycleConfiguration")) if lifecycle else []
    start = f"{below}/" if below else ""
    return any(
        (rule.days or rule.date_ms or rule.noncurrent_days or rule.noncurrent_kept)
        and (start.startswith(rule.prefix) or rule.prefix.startswith(start))
        for rule in rules
    )
