"""The lifecycle rules that a client sets for a bucket."""

from __future__ import annotations

from datetime import UTC, datetime, time
from typing import NamedTuple

from dfs_core.client import KeyEntry
from dfs_core.gateway.errors import S3Error, not_offered
from dfs_core.gateway.s3_xml import Element
from dfs_core.gateway.tags import tags_of

_RULES_MAX = 100
_PARTS = {"ID", "Status", "Prefix", "Filter", "Expiration", "NoncurrentVersionExpiration"} | {
    "AbortIncompleteMultipartUpload",
    "Transition",  # refused with another text
    "NoncurrentVersionTransition",
}
_FILTERS = {"And", "Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"}


class Rule(NamedTuple):
    """For objects that begin with `prefix` and `fits` names. Ages are in days; 0: not at all.

    `days`: of objects. `date_ms`: when objects of any age expire, in milliseconds since 1970. `old_days`: since a
    version was replaced, except for the newest `kept` of them; `kept` alone counts versions of any age, as in MinIO
    (`internal/bucket/lifecycle/noncurrentversion.go`). `lone_markers`: delete removals without older versions.
    `upload_days`: of unfinished uploads.
    """

    prefix: str
    days: int = 0
    old_days: int = 0
    kept: int = 0
    lone_markers: bool = False
    upload_days: int = 0
    tags: frozenset[tuple[str, str]] = frozenset()
    above: int = -1
    below: int = 2**63
    date_ms: int = 0

    def fits(self, entry: KeyEntry) -> bool:
        """Whether the version has the tags and the size that the rule is for."""
        return self.above < entry.size < self.below and self.tags <= tags_of(entry.attributes).items()


def read_lifecycle(document: Element) -> list[Rule]:
    """The enabled rules. S3Error: one is malformed, or cannot be carried out."""
    rules = document.all("Rule")
    if not 0 < len(rules) <= _RULES_MAX:
        raise S3Error("MalformedXML", f"A lifecycle configuration has 1 to {_RULES_MAX} rules")
    ids = [rule.get("ID") for rule in rules if rule.get("ID")]
    if len(set(ids)) != len(ids) or any(len(id_) > 255 for id_ in ids):
        raise S3Error("InvalidArgument", "The id of a rule is unique and has at most 255 characters")
    for number, rule in enumerate(rules, 1):
        if not rule.get("ID"):  # clients expect one
            id_ = Element("ID")
            id_.text = f"rule-{number}"
            rule.inner = [id_, *(each for each in rule.inner if each.name != "ID")]
    found = [_read_rule(rule) for rule in rules]
    return [rule for rule, element in zip(found, rules, strict=True) if element.get("Status") == "Enabled"]


def check_lifecycle(document: Element) -> None:
    """S3Error: a rule is malformed, or has a part that would not be carried out.

    Rules that older releases have accepted may have such parts, and are carried out without them.
    """
    if others := {part.name for rule in document.all("Rule") for part in rule.inner} - _PARTS:
        raise not_offered(f"A lifecycle rule with {', '.join(sorted(others))}")
    read_lifecycle(document)


def _read_rule(rule: Element) -> Rule:
    if rule.get("Status") not in ("Enabled", "Disabled"):
        raise S3Error("MalformedXML", "The status of a rule is Enabled or Disabled")
    dates = [_midnight_ms(date.text) for part in rule.inner for date in part.all("Date")]
    if rule.all("Transition") or rule.all("NoncurrentVersionTransition"):
        raise not_offered("A transition to another storage class")
    expiration = _part(rule, "Expiration", {"Days", "Date", "ExpiredObjectDeleteMarker"})
    old = _part(rule, "NoncurrentVersionExpiration", {"NoncurrentDays", "NewerNoncurrentVersions"})
    upload = _part(rule, "AbortIncompleteMultipartUpload", {"DaysAfterInitiation"})
    filters = [rule, *rule.all("Filter")]
    filters += [both for each in filters for both in each.all("And")]
    if others := {part.name for each in filters[1:] for part in each.inner} - _FILTERS:
        raise not_offered(f"A filter by {', '.join(sorted(others))}")
    found = Element("And")
    found.inner = [part for each in filters for part in each.inner]
    made = Rule(
        _prefix(found),
        _days(expiration, "Days"),
        _days(old, "NoncurrentDays"),
        _days(old, "NewerNoncurrentVersions"),
        expiration.get("ExpiredObjectDeleteMarker") == "true",
        _days(upload, "DaysAfterInitiation"),
        frozenset((tag.get("Key"), tag.get("Value")) for tag in found.all("Tag")),
        int(_number(found, "ObjectSizeGreaterThan", "-1")),
        int(_number(found, "ObjectSizeLessThan", str(2**63))),
        dates[0] if dates else 0,
    )
    if made.days and made.date_ms:
        raise S3Error("MalformedXML", "An expiration has either 'Days' or a 'Date'")
    if made.tags and (made.lone_markers or made.upload_days):
        raise S3Error("InvalidRequest", "Neither delete markers nor unfinished uploads have tags")
    if not (made.days or made.date_ms or made.old_days or made.kept or made.lone_markers or made.upload_days):
        raise S3Error("InvalidRequest", "At least one action needs to be specified in a rule")
    return made


def _midnight_ms(text: str) -> int:
    try:
        date = datetime.fromisoformat(text)
        date = date.replace(tzinfo=date.tzinfo or UTC).astimezone(UTC)
    except (ValueError, OverflowError):
        raise S3Error("MalformedXML", f"{text[:50]!r} is no date") from None
    if date.time() != time() or date.year < 1970:
        raise S3Error("InvalidArgument", "'Date' must be at midnight GMT")
    return int(date.timestamp() * 1000)


def _part(rule: Element, name: str, known: set[str]) -> Element:
    found = rule.all(name)
    if not found:
        return Element(name)
    if others := {each.name for each in found[0].inner} - known:
        raise not_offered(f"{name} with {', '.join(sorted(others))}")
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
    """The one that the rule or its filter names. Some clients write both, and one of them is empty."""
    found = {prefix.text for prefix in filters.all("Prefix")} - {""}
    if len(found) > 1:
        raise S3Error("MalformedXML", "A rule has one prefix")
    return found.pop() if found else ""
