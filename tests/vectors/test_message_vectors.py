"""messages.json: every message under both codecs, what other releases send, and what must be refused."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from dfs_core.encoding.codec import CODECS
from dfs_core.encoding.messages import ALL_MESSAGES, BY_TAG, tag_of
from dfs_core.errors import RemoteProtocolError
from tests.vectors.make_messages import revived, updated

VECTORS = json.loads(Path(__file__).with_name("messages.json").read_text(encoding="utf-8"))


def message_of(case: dict[str, Any]) -> msgspec.Struct:
    fields = {"type": case["tag"], **revived(case["fields"])}
    return msgspec.convert(fields, BY_TAG[case["tag"]], builtin_types=(bytes,))


@pytest.mark.parametrize("codec", sorted(CODECS))
def test_every_message_is_the_recorded_bytes(codec):
    for case in VECTORS["messages"]:
        message, wire = message_of(case), bytes.fromhex(case[codec])
        assert CODECS[codec].encode(message) == wire, f"{case['tag']}: if its fields have changed, run `make refresh`"
        assert CODECS[codec].decode(wire) == message, case["tag"]


def test_every_message_has_a_vector():
    tags = {case["tag"] for case in VECTORS["messages"]}
    assert tags == {tag_of(kind) for kind in ALL_MESSAGES}, "for a new message, run `make refresh`"


@pytest.mark.slow
def test_every_field_has_a_value_in_a_vector():
    assert updated(VECTORS["messages"], ALL_MESSAGES) == VECTORS["messages"], "run `make refresh`"


@pytest.mark.parametrize("case", VECTORS["accepted"], ids=lambda case: f"{case['codec']}: {case['why']}")
def test_other_versions_are_understood(case):
    assert CODECS[case["codec"]].decode(bytes.fromhex(case["bytes"])) == message_of(case["as"])


@pytest.mark.parametrize("case", VECTORS["refused"], ids=lambda case: f"{case['codec']}: {case['why']}")
def test_what_is_no_message_is_refused(case):
    with pytest.raises(RemoteProtocolError):
        CODECS[case["codec"]].decode(bytes.fromhex(case["bytes"]))
