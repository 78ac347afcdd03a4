"""Compute how the settings of a bucket differ between the source and the cluster, and in which order they may change.

Before the objects are copied, a setting gets a value that allows nothing that either side forbids. Whatever grants
access or deletes data gets its final value afterwards, once all versions have their locks and ACLs.

A setting is identified by its S3 subresource, `what`. Its value is as in `SourceSettings.values`, and "" means none.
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
_ACLS = ("", PUBLIC_READ, PUBLIC_WRITE)  # from the narrowest to the widest
_ACL_WORDS = {PUBLIC_READ: "lets everyone list the bucket", PUBLIC_WRITE: "lets everyone list, write and delete"}
_DELETES = "delete objects or versions"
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
    """The counts of local keys that the source does not describe, but to which its settings would apply."""

    foreign: int = 0  # keys with data that no import of this source stored
    example: str = ""  # one of them
    deleted: int = 0  # the source has deleted them
    with_older: int = 0  # keys that keep older versions which may no longer exist at the source

    @property
    def clause(self) -> str:
        """The end of a question, which names these keys."""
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
    wanted: dict[str, str] = {}
    if source is not None:
        wanted, diff.limitations = _attainable(source.values, local)
    has_unread_settings = source is not None and bool(source.denied)
    for what in _ORDER:
        if what not in wanted:
            continue
        value = wanted[what]
        is_changed_here = local.is_changed(what)
        if local.equals(what, value):
            diff.equal[what] = value
        elif is_changed_here and value == CORS_ANY_ORIGIN:
            continue  # that rule only stands for the default of the source, and users are advised to restrict it
        elif is_changed_here and not value and what not in local.record:  # no import has ever set it
            diff.own.append(what)
        elif is_changed_here and not replace:
            diff.kept.append(what)
        elif has_unread_settings and what not in (VERSIONING, OBJECT_LOCK):
            diff.withheld.append(what)
        else:
            diff.changes.append(_change(what, value, local, bystanders))

    as_at_source = {*diff.equal, *(change.what for change in diff.changes)}
    staying = {what: local.values[what] for what in _ORDER if what not in as_at_source}
    diff.exposures = list(_exposures(staying, wanted, folder))
    if source is not None and source.lost_deny:
        text = "the objects lose the protection of a Deny statement that dfs cannot express"
        diff.exposures.append(Question(" ".join(source.notes), text, stops_copying=True))
    return diff


def _attainable(values: Mapping[str, str], local: LocalSettings) -> tuple[dict[str, str], list[str]]:
    """Return the source's settings, adjusted for what cannot be undone in the local bucket, and notes about that."""
    wanted = dict(values)
    if local.values[OBJECT_LOCK] and wanted.get(OBJECT_LOCK) == "":
        wanted[OBJECT_LOCK] = local.values[OBJECT_LOCK] if local.is_changed(OBJECT_LOCK) else LOCK_ENABLED
        if VERSIONING in wanted:
            wanted[VERSIONING] = ENABLED
        return wanted, ["the absence of object lock: it cannot be disabled in the cluster"]
    if local.values[VERSIONING] and wanted.get(VERSIONING) == "":
        wanted[VERSIONING] = local.values[VERSIONING] if local.is_changed(VERSIONING) else SUSPENDED
        return wanted, ["the absence of versioning: it can only be suspended in the cluster"]
    return wanted, []


# -- changes


class _Transition(NamedTuple):
    """How a setting gets its new value. `first` and `safe` are as in `SettingChange`."""

    first: str
    safe: str
    effect: str = ""  # in words, if it needs a confirmation
    stops_copying: bool = False  # the objects need the new value


def _change(what: str, wanted: str, local: LocalSettings, bystanders: Bystanders) -> SettingChange:
    here = local.values[what]
    transition = _transition(what, wanted, local, bystanders)
    if not transition.effect:
        return SettingChange(what, here, wanted, first=transition.first, safe=transition.first)
    subject = f"{what} {wanted} {bool(bystanders.foreign)}"  # hashed, to record the confirmation
    text = f"{LABELS[what]}: {transition.effect}{bystanders.clause}"
    question = Question(subject, text, transition.stops_copying)
    return SettingChange(what, here, wanted, transition.first, transition.safe, question)


def _transition(what: str, wanted: str, local: LocalSettings, bystanders: Bystanders) -> _Transition:
    here = local.values[what]
    if what == POLICY:
        return _policy_transition(wanted, local, bystanders)
    if what == ACL and _is_wider(wanted, here):
        effect = f"{_ACL_WORDS[wanted]} and read the objects that are not private"
        return _Transition(first=here, safe=here, effect=effect)
    if what == LIFECYCLE:  # no rule may act before all versions have their locks
        effect = _DELETES if bystanders.foreign and _expires(wanted, below="") else ""
        return _Transition(first="", safe="", effect=effect)
    if what == VERSIONING:
        first = here if wanted == SUSPENDED else wanted  # it is enabled before the copying, but suspended after it
        effect = f"becomes {wanted}" if bystanders.foreign else ""
        return _Transition(first=first, safe=here, effect=effect)
    if what in (BLOCK, OWNERSHIP) and here and local.public:
        effect = "changes, which may put the bucket's public permissions in force"
        return _Transition(first=wanted, safe=here, effect=effect)
    affects_files = what in (BLOCK, OWNERSHIP, OBJECT_LOCK) or (what == CORS and wanted != "")
    if affects_files and bystanders.foreign:
        return _Transition(first=wanted, safe=here, effect=_TAKEN_OVER)
    return _Transition(first=wanted, safe=wanted)


def _policy_transition(wanted: str, local: LocalSettings, bystanders: Bystanders) -> _Transition:
    here = local.values[POLICY]
    new_allows = beyond(allows(wanted), allows(here))
    common_allows = [statement for statement in allows(wanted) if statement not in new_allows]
    lifted_denies = beyond(denies(here), denies(wanted))
    imposed_denies = []  # a new Deny needs a confirmation only for files that are not from the source
    if bystanders.foreign:
        imposed_denies = beyond(denies(wanted), denies(here))

    effects = []
    if new_allows or imposed_denies:
        effects.append(in_words(new_allows + imposed_denies))
    # Lifting a Deny needs no confirmation if nothing is granted, and both the policy and all files are imported.
    lifting_may_expose = common_allows or local.public or bystanders.foreign or local.is_changed(POLICY)
    if lifted_denies and lifting_may_expose:
        effects.append(f"no longer {in_words(lifted_denies)}")
    if not effects:
        return _Transition(first=wanted, safe=wanted)

    effect = "; ".join(effects)
    strictest = policy_of(common_allows + denies(wanted) + lifted_denies)
    if imposed_denies:
        without_new_denies = policy_of(common_allows + denies(here))
        return _Transition(first=strictest, safe=without_new_denies, effect=effect, stops_copying=True)
    return _Transition(first=strictest, safe=strictest, effect=effect)


def _is_wider(acl: str, other: str) -> bool:
    return _ACLS.index(acl) > _ACLS.index(other)


# -- local settings that stay


def _exposures(staying: Mapping[str, str], wanted: Mapping[str, str], folder: str) -> Iterator[Question]:
    """Yield the ways in which local settings that stay would make imported objects more readable or deletable."""
    effects = {}
    if POLICY in staying:
        effects[POLICY] = _policy_exposure(staying[POLICY], wanted.get(POLICY, ""), folder)
    if _is_wider(staying.get(ACL, ""), wanted.get(ACL, "")):
        effects[ACL] = _ACL_WORDS[staying[ACL]]
    subfolder = folder.partition("/")[2]
    if _expires(staying.get(LIFECYCLE, ""), subfolder):
        effects[LIFECYCLE] = _DELETES
    for what, effect in effects.items():
        if effect:
            subject = f"local {what} {staying[what]} {wanted.get(what)}"  # hashed, to record the confirmation
            text = f"{LABELS[what]} in the cluster: {effect}; this would apply to the imported objects"
            yield Question(subject, text, stops_copying=True)


def _policy_exposure(local_policy: str, source_policy: str, folder: str) -> str:
    """Return in words how the local policy is more permissive in `folder` than the source's, or "" if it is not."""
    public_allows = [
        statement
        for statement in allows(local_policy)
        if policies.is_for_everyone(statement) and policies.reaches(statement, folder)
    ]
    if wider_allows := beyond(public_allows, allows(source_policy)):
        return in_words(wider_allows)
    if missing_denies := beyond(denies(source_policy), denies(local_policy)):
        return f"lacks a statement that {in_words(missing_denies)}"
    return ""


def _expires(lifecycle: str, below: str) -> bool:
    """Return whether lifecycle rules may delete something in the folder `below` of their bucket, or anywhere if ""."""
    if not lifecycle:
        return False
    path = f"{below}/" if below else ""
    for rule in read_lifecycle(read(lifecycle.encode(), "LifecycleConfiguration")):
        deletes = rule.days or rule.date_ms or rule.noncurrent_days or rule.noncurrent_kept
        overlaps = path.startswith(rule.prefix) or rule.prefix.startswith(path)
        if deletes and overlaps:
            return True
    return False
