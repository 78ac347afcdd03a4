"""protocol.md says what the code does: its tables are compared with the classes and tables they describe."""

import re

import msgspec
import pytest

from dfs_core import limits
from dfs_core.encoding import frame
from dfs_core.encoding.frame import Kind, encode_header, parse_header
from dfs_core.encoding.messages import ALL_MESSAGES, senders_of, tag_of
from dfs_core.errors import RemoteProtocolError
from dfs_core.transport.hello import Hello
from dfs_core.transport.link_state_machine import TRANSITIONS, Input, State
from dfs_core.transport.sender_authorization import RECOVERY
from tests.architecture.source_tree import ROOT
from tools.manual.protocol import document

DOCUMENT = (ROOT / "docs/internals/protocol.md").read_text(encoding="utf-8")


def rows(heading: str) -> dict[str, list[str]]:
    """The table whose header row begins with `heading`: first cell → the others."""
    found: dict[str, list[str]] = {}
    for table in re.findall(rf"^\| {re.escape(heading)} \|.*\n\|[-|]+\n((?:\|.*\n)+)", DOCUMENT, re.MULTILINE):
        for line in table.splitlines():
            first, *others = (cell.strip() for cell in line.strip("|").split("|"))
            found[first] = others
    return found


KINDS = rows("Kind")
LIFE = rows("State")


def test_the_tables_of_messages_are_those_of_the_classes():
    assert document() == DOCUMENT, "run `make refresh`"
    assert set(rows("Tag")) == {f"`{tag_of(kind)}`" for kind in ALL_MESSAGES}


def test_what_the_recovery_sheet_allows_is_documented():
    allowed = {f"`{tag_of(kind)}`" for kind in ALL_MESSAGES if RECOVERY in senders_of(kind)}
    assert set(rows("Under the recovery sheet")) == allowed


@pytest.mark.parametrize("kind", Kind)
def test_the_bounds_of_a_frame_are_those_in_the_table(kind):
    name, size, *_ = KINDS[str(kind.value)]
    assert name == kind.name
    fewest, most = (int(bound.replace(",", "")) for bound in (size.split(" to ") * 2)[:2])
    id_ = 0 if KINDS[str(kind.value)][3] == "0" else 1
    flags = 1 if kind is Kind.MESSAGE else 0
    for valid in (fewest, most):
        assert parse_header(encode_header(kind, flags, id_, valid)).size == valid
    for bad in {fewest - 1, most + 1}:
        if bad >= 0:
            with pytest.raises(RemoteProtocolError):
                parse_header(encode_header(kind, flags, id_, bad))


def test_every_field_of_hello_is_documented():
    documented = {name for cell in rows("Field") for name in cell.split(", ")}
    assert {field.name for field in msgspec.structs.fields(Hello)} <= documented


def test_the_states_are_drawn_as_they_are():
    inputs = [Input.HELLO, Input.FRAME, Input.GOODBYE, Input.CLOSE, Input.LOST]
    for state in State:
        for happened, cell in zip(inputs, LIFE[state.name], strict=True):
            expected = TRANSITIONS.get((state, happened))
            assert cell == (expected.name if expected else cell)
            assert expected is not None or cell in ("error", "–")


@pytest.mark.parametrize(
    ("words", "value"),
    [
        ("within 20 seconds", limits.FRAME_TIMEOUT_S == 20),
        ("HELLO must arrive within 20 seconds", limits.HANDSHAKE_TIMEOUT_S == 20),
        ("within 5 seconds", limits.HELLO_TIMEOUT_S == 5),
        ("ten seconds of silence", limits.LINK_SILENT_S == 10),
        ("heard nothing for about two seconds", limits.PING_INTERVAL_S == 1),
        ("0.2 to 10 seconds", (limits.DIAL_BACKOFF_S_MIN, limits.DIAL_BACKOFF_S_MAX) == (0.2, 10)),
        ("2,097,152", limits.STREAM_CREDIT_BYTES == 2_097_152),
        (
            "65,536 bytes and 4 requests",
            (limits.JOINER_MESSAGE_BYTES_MAX, limits.JOINER_REQUESTS_MAX) == (65_536, 4),
        ),
        ("16 for one member, 64 in all", (limits.RELAYS_PER_MEMBER, limits.RELAYS_MAX) == (16, 64)),
        ("at most 262,144 bytes of a stream", limits.RELAY_WINDOW_BYTES == 262_144),
        ("4 for one link, 64 in all", (limits.LANES_PER_LINK, limits.LANES_MAX) == (4, 64)),
        ("are at most 262,144", limits.RECORD_BYTES_MAX == 262_144),
        ("0x80 LAST", frame.LAST == 0x80),
        ("0x01 END", frame.END == 1),
    ],
)
def test_a_number_in_the_text_is_the_one_in_force(words, value):
    assert words in " ".join(DOCUMENT.split())
    assert value
