"""Parse and validate the lifecycle configuration of a bucket."""

from __future__ import annotations

from datetime import UTC, datetime, time
from typing import NamedTuple

from dfs_core.client import KeyEntry
from dfs_core.gateway.s3.errors import S3Error, not_implemented
from dfs_core.gateway.s3.s3_xml import Element
from dfs_core.gateway.s3.tags import tags_of

_RULES_MAX = 100
_PARTS = {"ID", "Status", "Prefix", "Filter", "Expiration", "NoncurrentVersionExpiration"} | {
    "AbortIncompleteMultipartUpload",
    "Transition",  # transitions are rejected later, with a more specific message
    "NoncurrentVersionTransition",
}
_FILTERS = {"And", "Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"}


class Rule(NamedTuple):
    """One lifecycle rule. It applies to objects under `prefix` for which `matches` is true.

    Ages are in days, and 0 disables an action.

    - `days` is the age at which objects expire.
    - `date_ms` is the time at which objects of any age expire, in milliseconds since 1970.
    - `noncurrent_days` is how long a version is kept after it was replaced. The newest `noncurrent_kept` versions are
      exempt. If only `noncurrent_kept` is set, the other versions expire at any age, as in MinIO
      (`internal/bucket/lifecycle/noncurrentversion.go`).
    - `expire_markers` deletes the delete markers that have no older versions.
    - `upload_days` is the age at which incomplete multipart uploads are aborted.
    """

    prefix: str
    days: int = 0
    noncurrent_days: int = 0
    noncurrent_kept: int = 0
    expire_markers: bool = False
    upload_days: int = 0
    tags: frozenset[tuple[str, str]] = frozenset()
    size_above: int = -1
    size_below: int = 2**63
    date_ms: int = 0

    def matches(self, entry: KeyEntry) -> bool:
        """Return whether a version passes the rule's tag and size filters."""
        return self.size_above < entry.size < self.size_below and self.tags <= tags_of(entry.attributes).items()


def read_lifecycle(document: Element) -> list[Rule]:
    """Parse a LifecycleConfiguration and return its enabled rules. Rules without an ID get one in `document`.

    Raises S3Error if a rule is malformed or not supported.
    """
    rules = document.all("Rule")
    if not 0 < len(rules) <= _RULES_MAX:
        raise S3Error("MalformedXML", f"A lifecycle configuration must have 1 to {_RULES_MAX} rules")
    ids = [rule.get("ID") for rule in rules if rule.get("ID")]
    if len(set(ids)) != len(ids) or any(len(id_) > 255 for id_ in ids):
        raise S3Error("InvalidArgument", "The ID of a rule must be unique and at most 255 characters long")
    for number, rule in enumerate(rules, 1):
        if not rule.get("ID"):  # clients expect every rule to have an ID
            id_ = Element("ID")
            id_.text = f"rule-{number}"
            rule.children = [id_, *(each for each in rule.children if each.name != "ID")]
    found = [_read_rule(rule) for rule in rules]
    return [rule for rule, element in zip(found, rules, strict=True) if element.get("Status") == "Enabled"]


def check_lifecycle(document: Element) -> None:
    """Validate a new LifecycleConfiguration. Raises S3Error if a rule is malformed or has an unsupported element.

    This is stricter than `read_lifecycle`, which ignores unknown elements of a rule because older releases accepted and
    stored them.
    """
    if others := {part.name for rule in document.all("Rule") for part in rule.children} - _PARTS:
        raise not_implemented(f"A lifecycle rule with {', '.join(sorted(others))}")
    read_lifecycle(document)


def _read_rule(rule: Element) -> Rule:
    if rule.get("Status") not in ("Enabled", "Disabled"):
        raise S3Error("MalformedXML", "The status of a rule must be Enabled or Disabled")
    dates = [_midnight_ms(date.text) for part in rule.children for date in part.all("Date")]
    if rule.all("Transition") or rule.all("NoncurrentVersionTransition"):
        raise not_implemented("A transition to another storage class")
    expiration = _part(rule, "Expiration", {"Days", "Date", "ExpiredObjectDeleteMarker"})
    noncurrent = _part(rule, "NoncurrentVersionExpiration", {"NoncurrentDays", "NewerNoncurrentVersions"})
    upload = _part(rule, "AbortIncompleteMultipartUpload", {"DaysAfterInitiation"})
    filters = [rule, *rule.all("Filter")]
    filters += [both for each in filters for both in each.all("And")]
    if others := {part.name for each in filters[1:] for part in each.children} - _FILTERS:
        raise not_implemented(f"A filter by {', '.join(sorted(others))}")
    found = Element("And")
    found.children = [part for each in filters for part in each.children]
    parsed = Rule(
        _prefix(found),
        _days(expiration, "Days"),
        _days(noncurrent, "NoncurrentDays"),
        _days(noncurrent, "NewerNoncurrentVersions"),
        expiration.get("ExpiredObjectDeleteMarker") == "true",
        _days(upload, "DaysAfterInitiation"),
        frozenset((tag.get("Key"), tag.get("Value")) for tag in found.all("Tag")),
        int(_number(found, "ObjectSizeGreaterThan", "-1")),
        int(_number(found, "ObjectSizeLessThan", str(2**63))),
        dates[0] if dates else 0,
    )
    if parsed.days and parsed.date_ms:
        raise S3Error("MalformedXML", "An expiration cannot have both 'Days' and 'Date'")
    if parsed.tags and (parsed.expire_markers or parsed.upload_days):
        raise S3Error("InvalidRequest", "A tag filter cannot apply to delete markers or incomplete multipart uploads")
    if not (
        parsed.days
        or parsed.date_ms
        or parsed.noncurrent_days
        or parsed.noncurrent_kept
        or parsed.expire_markers
        or parsed.upload_days
    ):
        raise S3Error("InvalidRequest", "At least one action needs to be specified in a rule")
    return parsed


def _midnight_ms(text: str) -> int:
    try:
        date = datetime.fromisoformat(text)
        date = date.replace(tzinfo=date.tzinfo or UTC).astimezone(UTC)
    except (ValueError, OverflowError):
        raise S3Error("MalformedXML", f"{text[:50]!r} is not a valid date") from None
    if date.time() != time() or date.year < 1970:
        raise S3Error("InvalidArgument", "'Date' must be at midnight GMT")
    return int(date.timestamp() * 1000)


def _part(rule: Element, name: str, known: set[str]) -> Element:
    found = rule.all(name)
    if not found:
        return Element(name)
    if others := {each.name for each in found[0].children} - known:
        raise not_implemented(f"{name} with {', '.join(sorted(others))}")
    return found[0]


def _days(element: Element, name: str) -> int:
    if not element.all(name):
        return 0
    text = _number(element, name, "0")
    if not 0 < int(text) < 1_000_000:
        raise S3Error("InvalidArgument", f"'{name}' must be a positive integer")
    return int(text)


def _number(element: Element, name: str, default: str) -> str:
    text = element.get(name, default)
    if text != default and not (text.isascii() and text.isdigit() and len(text) < 19):
        raise S3Error("InvalidArgument", f"'{name}' must be a number")
    return text


def _prefix(filters: Element) -> str:
    """Return the prefix that a rule or its filter specifies. Some clients send both, with one of them empty."""
    found = {prefix.text for prefix in filters.all("Prefix")} - {""}
    if len(found) > 1:
        raise S3Error("MalformedXML", "A rule can have only one prefix")
    return found.pop() if found else ""
