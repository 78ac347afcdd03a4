"""Generate messages.json for `make refresh`: one vector for each message, with a value in every field.

A field keeps its value from one refresh to the next, so that the diff shows only what has changed on the wire.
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

PLACE = Path(__file__).with_name("messages.json")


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
    """Return a vector for each of the messages `kinds`, with the values that their fields have in `stored`."""
    stored_fields = {case["tag"]: case["fields"] for case in stored}
    vectors = []
    for kind in kinds:
        tag = tag_of(kind)
        fields = completed(kind, stored_fields.get(tag, {}), count(101 if tag in stored_fields else 1))
        message = msgspec.convert({"type": tag, **revived(fields)}, kind, builtin_types=(bytes,))
        encoded = {name: CODECS[name].encode(message).hex() for name in sorted(CODECS)}
        vectors.append({"tag": tag, "fields": fields, **encoded})
    return vectors


def files() -> dict[Path, str]:
    """Return the current text of messages.json, by path."""
    vectors = json.loads(PLACE.read_text(encoding="utf-8"))
    vectors["messages"] = updated(vectors["messages"], ALL_MESSAGES)
    return {PLACE: json.dumps(vectors, indent=1, ensure_ascii=False) + "\n"}
