"""Generate messages.json for `make refresh`, without changing a vector that a release has recorded.

A new message gets a vector. A released message with a new field gets another one, with the same values in the old
fields; its earlier vectors stay, and must still be decoded. Each new vector notes the last release in `after`. It is
rewritten with its message until there is a later release, and never again.
"""

import json
from collections.abc import Iterable
from itertools import count
from pathlib import Path
from types import UnionType
from typing import Any, get_args, get_origin

import msgspec

from dfs_core.encoding.codec import CODECS
from dfs_core.encoding.messages import ALL_MESSAGES, tag_of
from tests.released.program import RELEASES

PLACE = Path(__file__).with_name("messages.json")
LAST_RELEASE = max(RELEASES, key=lambda version: [int(part) for part in version.split(".")])


def value_of(kind: Any, numbers) -> Any:
    """A value of this type that no other field of the message has."""
    number = next(numbers)
    plain = {
        bool: number % 2 == 0,
        int: number,
        float: number + 0.5,
        str: f"text-{number}",
        Any: f"text-{number}",
        bytes: {"hex": f"{number:02x}" * 3},
    }
    if kind in plain:
        return plain[kind]
    if get_origin(kind) in (list, tuple):
        return [value_of(get_args(kind)[0], numbers)]
    if get_origin(kind) is UnionType:
        return value_of(get_args(kind)[0], numbers)
    if get_origin(kind) is dict:
        return {f"text-{next(numbers)}": value_of(get_args(kind)[1], numbers)}
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return completed(kind, {}, numbers)
    raise TypeError(f"no value is known for {kind}")


def completed(kind: type[msgspec.Struct], fields: dict[str, Any], numbers) -> dict[str, Any]:
    """`fields` in the order of the class, with a value for each that is missing."""
    found: dict[str, Any] = {}
    for field in msgspec.structs.fields(kind):
        if field.name in fields:
            found[field.name] = _completed_value(field.type, fields[field.name], numbers)
        else:
            found[field.name] = value_of(field.type, numbers)
    return found


def _completed_value(kind: Any, value: Any, numbers) -> Any:
    """Return `value` with the missing fields of all structs in it."""
    if value is None:
        return None
    if get_origin(kind) in (list, tuple):
        return [_completed_value(get_args(kind)[0], each, numbers) for each in value]
    if get_origin(kind) is UnionType:
        return _completed_value(get_args(kind)[0], value, numbers)
    if get_origin(kind) is dict:
        return {key: _completed_value(get_args(kind)[1], each, numbers) for key, each in value.items()}
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return completed(kind, value, numbers)
    return value


def revived(value: Any) -> Any:
    """Bytes are written as {"hex": …}."""
    if isinstance(value, dict):
        if set(value) == {"hex"}:
            return bytes.fromhex(value["hex"])
        return {key: revived(each) for key, each in value.items()}
    return [revived(each) for each in value] if isinstance(value, list) else value


def updated(stored: list[dict[str, Any]], kinds: Iterable[type[msgspec.Struct]]) -> list[dict[str, Any]]:
    """Return the vectors for the messages `kinds`: all released ones of `stored`, followed by the new ones."""
    released = [case for case in stored if case.get("after") != LAST_RELEASE]
    released_fields = {case["tag"]: case["fields"] for case in released}
    stored_fields = {case["tag"]: case["fields"] for case in stored}
    added = []
    for kind in kinds:
        tag = tag_of(kind)
        fields = completed(kind, stored_fields.get(tag, {}), count(101 if tag in stored_fields else 1))
        if fields == released_fields.get(tag):
            continue
        message = msgspec.convert({"type": tag, **revived(fields)}, kind, builtin_types=(bytes,))
        encoded = {name: CODECS[name].encode(message).hex() for name in sorted(CODECS)}
        added.append({"tag": tag, "after": LAST_RELEASE, "fields": fields, **encoded})
    return released + added


def files() -> dict[Path, str]:
    """Return the current text of messages.json, by path."""
    vectors = json.loads(PLACE.read_text(encoding="utf-8"))
    vectors["messages"] = updated(vectors["messages"], ALL_MESSAGES)
    return {PLACE: json.dumps(vectors, indent=1, ensure_ascii=False) + "\n"}
