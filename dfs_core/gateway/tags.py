"""Tags of objects and buckets. Those of an object are the attribute `x-amz-tagging`, as in the header."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import parse_qsl, urlencode

from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.s3_xml import Element, Value

TAGGING = "x-amz-tagging"
_TAGS_MAX = {"object": 10, "bucket": 50}
_KEY_MAX, _VALUE_MAX = 128, 256


def _checked(tags: list[tuple[str, str]], most: int) -> dict[str, str]:
    found = dict(tags)
    if len(found) != len(tags):
        raise S3Error("InvalidTag", "Cannot provide multiple Tags with the same key")
    if len(tags) > most:
        raise S3Error("InvalidTag", f"There can be at most {most} tags")
    if any(not 0 < len(name) <= _KEY_MAX or len(value) > _VALUE_MAX for name, value in tags):
        raise S3Error("InvalidTag", f"A tag has a key of 1 to {_KEY_MAX} and a value of up to {_VALUE_MAX} characters")
    return found


def read_tags(document: Element, of: str = "bucket") -> dict[str, str]:
    """The tags of a document. S3Error: too many, too long, or one twice."""
    tags = [tag for each in document.all("TagSet") for tag in each.all("Tag")]
    return _checked([(tag.get("Key"), tag.get("Value")) for tag in tags], _TAGS_MAX[of])


def tagging_of(text: str) -> str:
    """The header `x-amz-tagging` as an attribute. S3Error: it has no valid tags."""
    try:
        tags = parse_qsl(text, keep_blank_values=True, max_num_fields=100)
    except ValueError:
        raise S3Error("InvalidArgument", "The header x-amz-tagging has too many tags") from None
    return written_tags(_checked(tags, _TAGS_MAX["object"]))


def written_tags(tags: Mapping[str, str]) -> str:
    """The attribute for these tags; empty for none."""
    return urlencode(list(tags.items()))


def tags_of(attributes: Mapping[str, str]) -> dict[str, str]:
    """The tags of an object."""
    return dict(parse_qsl(attributes.get(TAGGING, ""), keep_blank_values=True))


def tag_set(attributes: Mapping[str, str]) -> dict[str, Value]:
    """The content of a `Tagging` document for an object."""
    return {"TagSet": {"Tag": [{"Key": name, "Value": value} for name, value in sorted(tags_of(attributes).items())]}}
