"""Object and bucket tags. An object's tags are stored in the attribute `x-amz-tagging`, encoded like that header."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import parse_qsl, urlencode

from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.s3_xml import Element, Value

TAGGING = "x-amz-tagging"
_TAGS_MAX = {"object": 10, "bucket": 50}
_KEY_MAX, _VALUE_MAX = 128, 256


def _checked(tags: list[tuple[str, str]], limit: int) -> dict[str, str]:
    found = dict(tags)
    if len(found) != len(tags):
        raise S3Error("InvalidTag", "Cannot provide multiple Tags with the same key")
    if len(tags) > limit:
        raise S3Error("InvalidTag", f"There can be at most {limit} tags")
    if any(not 0 < len(name) <= _KEY_MAX or len(value) > _VALUE_MAX for name, value in tags):
        raise S3Error("InvalidTag", f"A tag key must have 1 to {_KEY_MAX} characters, and a value at most {_VALUE_MAX}")
    return found


def read_tags(document: Element, of: str = "bucket") -> dict[str, str]:
    """Parse a Tagging document. `of` is "bucket" or "object", and determines how many tags are allowed.

    Raises S3Error if there are too many tags, a key is empty or repeated, or a key or value is too long.
    """
    tags = [tag for each in document.all("TagSet") for tag in each.all("Tag")]
    return _checked([(tag.get("Key"), tag.get("Value")) for tag in tags], _TAGS_MAX[of])


def tagging_of(text: str) -> str:
    """Validate an `x-amz-tagging` header and return it as an attribute value. Raises S3Error if the tags are
    invalid.
    """
    try:
        tags = parse_qsl(text, keep_blank_values=True, max_num_fields=100)
    except ValueError:
        raise S3Error("InvalidArgument", "The header x-amz-tagging has too many tags") from None
    return written_tags(_checked(tags, _TAGS_MAX["object"]))


def written_tags(tags: Mapping[str, str]) -> str:
    """Encode tags as the value of the `x-amz-tagging` attribute, which is "" if there are none."""
    return urlencode(list(tags.items()))


def tags_of(attributes: Mapping[str, str]) -> dict[str, str]:
    """Return the tags of an object, given its attributes."""
    return dict(parse_qsl(attributes.get(TAGGING, ""), keep_blank_values=True))


def tag_set(attributes: Mapping[str, str]) -> dict[str, Value]:
    """Return the content of the GetObjectTagging response for an object with these attributes."""
    return {"TagSet": {"Tag": [{"Key": name, "Value": value} for name, value in sorted(tags_of(attributes).items())]}}
