"""Print, as JSON, how the running release speaks the protocol. This module runs under every release.

Its argument is today's `messages.json`, whose messages the release decodes and encodes again with its own codec.
"""

import json
import sys
from pathlib import Path

import msgspec
from msgspec import inspect

from dfs_core import __version__
from dfs_core.encoding.codec import CODECS
from dfs_core.encoding.messages import BY_TAG
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import RemoteProtocolError
from dfs_core.transport import hello


def structures():
    """Return the messages by tag, and the structures in them by name, each with its fields in order."""
    found = {}

    def kinds(info):
        """Return the kinds of value that a type allows, each with the types of its items."""
        if isinstance(info, inspect.UnionType):
            return {name: items for each in info.types for name, items in kinds(each).items()}
        if isinstance(info, inspect.StructType):
            return {"structure": add(info)}
        if isinstance(info, inspect.DictType):
            return {"map": kinds(info.value_type)}
        if isinstance(info, inspect.CollectionType):
            return {"list": kinds(info.item_type)}
        return {type(info).__name__: None}

    def add(info):
        name = info.tag or info.cls.__name__
        if name not in found:
            fields = {each.encode_name: {"required": each.required, "kinds": kinds(each.type)} for each in info.fields}
            found[name] = {"fields": fields, "is_strict": info.forbid_unknown_fields}
        return name

    for each in inspect.multi_type_info([*BY_TAG.values(), NodeReport]):  # a report travels packed, in ReportDelta
        add(each)
    return found


def echoes(vectors):
    """Return each message as this release encodes it after decoding it, or None if it refuses the message."""
    codec, found = CODECS["msgpack"], {}
    for case in vectors["messages"]:
        try:
            found[case["tag"]] = codec.encode(codec.decode(bytes.fromhex(case["msgpack"]))).hex()
        except RemoteProtocolError:
            found[case["tag"]] = None
    return found


if __name__ == "__main__":
    table = {
        "version": __version__,
        "protocol": hello.PROTOCOL_MAX,
        "codecs": list(hello.CODECS),
        "tags": list(BY_TAG),
        "structures": structures(),
        "echoes": echoes(json.loads(Path(sys.argv[1]).read_text(encoding="utf-8"))),
    }
    print(msgspec.json.encode(table).decode())
