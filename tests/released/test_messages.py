"""The messages that a rolling upgrade needs from the last release, and that the recovery sheet needs from every one.

Different releases match fields by name. Each release describes its own messages (`message_table.py`).
"""

import json
import re
from functools import cache
from typing import Any, NamedTuple

import msgspec
import pytest

from dfs_core import __version__
from dfs_core.encoding.codec import CODECS
from dfs_core.encoding.control_messages import GetStatus
from dfs_core.encoding.message_base import RECOVERY, Done, Failed, protocol_of
from dfs_core.encoding.messages import ALL_MESSAGES, BY_TAG, senders_of, tag_of
from dfs_core.errors import PeerTooOld
from dfs_core.transport.hello import PROTOCOL_MAX, PROTOCOL_MIN, negotiate
from dfs_core.transport.link_state_machine import ReplyReceived
from tests.unit.transport.connection_pair import Pair, hello, said
from tests.vectors.make_messages import PLACE as VECTORS

from .message_table import structures
from .program import LAST_RELEASE, RELEASES, ROOT, program, run

# What the last release has and this one lacks. Before you add an entry, read how that release uses it: it must send
# no such message to a newer peer, and work with the field's default. A stored structure keeps its fields.
DELETED = set()
TODAY = structures()
SHEET_REQUESTS = [kind for kind in ALL_MESSAGES if senders_of(kind) >= RECOVERY]
SHEET_REPLIES = [Failed, *(kind.reply for kind in SHEET_REQUESTS)]


class Release(NamedTuple):
    version: str
    protocol: int
    codecs: list[str]
    tags: list[str]
    structures: dict[str, Any]
    echoes: dict[str, str | None]

    def knows(self, kind, field=""):
        tag = tag_of(kind)
        return tag in self.tags and (not field or field in self.structures[tag]["fields"])

    def agreed_codec(self):
        return negotiate(hello(protocol_min=1), hello(protocol_min=1, codecs=self.codecs), dialled=True).codec

    def echo(self, kind):
        """Return today's example of `kind` as it comes back from the codec of this release."""
        assert self.echoes[tag_of(kind)], f"{self.version} refuses {kind.__name__}"
        return CODECS["msgpack"].decode(bytes.fromhex(self.echoes[tag_of(kind)]))


@cache
def release_of(version):
    found = Release(**json.loads(run("tests.released.message_table", program(version), str(VECTORS))))
    assert found.version == version
    return found


@pytest.fixture
def release():
    return release_of(LAST_RELEASE)


def refusals(name, writer, reader):
    """Return the fields for which a side with the structures `reader` may refuse a `name` from one with `writer`."""

    def in_structure(written_name, read_name):
        written, read = writer[written_name]["fields"], reader[read_name]["fields"]
        for field in written.keys() | read.keys():
            place = f"{read_name}.{field}"
            if field in written and field in read:
                yield from in_value(place, written[field]["kinds"], read[field]["kinds"])
            elif read[field]["required"] if field in read else reader[read_name]["is_strict"]:
                yield place

    def in_value(place, written, read):
        for kind, items in written.items():
            if kind not in read:
                yield place
            elif kind == "structure":
                yield from in_structure(items, read[kind])
            elif items:
                yield from in_value(place, items, read[kind])

    return set(in_structure(name, name))


def cases():
    """Yield each message class with "", and with each of its `field_protocols`."""
    for kind in ALL_MESSAGES:
        for field in ("", *getattr(kind, "field_protocols", ())):
            yield kind, field


def example(kind, field):
    """Return a message in which `field` is in use. It cannot be encoded, which the version check does not need."""
    required = {each.name: None for each in msgspec.structs.fields(kind) if each.required}
    return kind(**required | ({field: object()} if field else {}))


def test_every_release_in_the_changelog_is_compared():
    versions = re.findall(r"^## (\d+\.\d+\.\d+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert {*versions} == {*RELEASES, __version__}


def test_the_current_release_can_send_every_message_and_the_reply_to_every_request():
    for kind, field in cases():
        assert protocol_of(kind) <= protocol_of(kind, field) <= PROTOCOL_MAX, (kind, field)
        assert protocol_of(getattr(kind, "reply", None) or Done) <= protocol_of(kind), kind


def test_each_side_of_a_rolling_upgrade_decodes_what_the_other_sends(release):
    assert release.protocol >= PROTOCOL_MIN
    common = [kind for kind in ALL_MESSAGES if release.knows(kind)]
    names = ["NodeReport", *map(tag_of, common)]
    assert {place for name in names for place in refusals(name, TODAY, release.structures)} == set()
    assert {place for name in names for place in refusals(name, release.structures, TODAY)} == set()
    assert [type(release.echo(kind)) for kind in common] == common


def test_nothing_of_the_last_release_is_deleted_or_renamed_by_accident(release):
    messages = set(release.tags) - BY_TAG.keys()
    fields = {
        f"{name}.{field}"
        for name, structure in release.structures.items()
        if name not in messages
        for field in structure["fields"]
        if field not in TODAY.get(name, {"fields": ()})["fields"]
    }
    assert messages | fields == DELETED


def test_fields_are_matched_by_position_only_if_the_last_release_has_the_same(release):
    def positions(table):
        return {name: list(structure["fields"].items()) for name, structure in table.items()}

    if positions(TODAY) != positions(release.structures):
        assert release.protocol < PROTOCOL_MAX, "the fields have changed: raise PROTOCOL_MAX"
        assert release.agreed_codec() == "msgpack"


def test_the_declared_versions_match_what_the_last_release_knows(release):
    wrong = [
        f"{kind.__name__} {field}"
        for kind, field in cases()
        if release.knows(kind, field) != (protocol_of(kind, field) <= release.protocol)
    ]
    assert not wrong, f"correct `protocol` or `field_protocols`: {release.version} has protocol {release.protocol}"


@pytest.mark.needs("history")
@pytest.mark.parametrize("version", RELEASES)
def test_the_holder_of_the_sheet_and_a_node_of_any_release_decode_each_other(version):
    old = release_of(version)
    assert old.agreed_codec() == "msgpack" or old.protocol == PROTOCOL_MAX
    for kind, field in cases():
        if kind in (*SHEET_REQUESTS, *SHEET_REPLIES):  # an unknown request would close the link
            assert old.knows(kind, field) == (protocol_of(kind, field) <= old.protocol), (kind, field)
    for kind in filter(old.knows, SHEET_REQUESTS):
        assert not refusals(tag_of(kind), TODAY, old.structures)
        assert old.echoes[tag_of(kind)], kind
    for kind in filter(old.knows, SHEET_REPLIES):
        assert not refusals(tag_of(kind), old.structures, TODAY)
        assert type(old.echo(kind)) is kind


def test_incompatible_fields_are_found():
    def table(*, is_strict=False, **fields):
        inner = {"fields": fields, "is_strict": is_strict}
        items = {"required": True, "kinds": {"list": {"structure": "Item"}}}
        return {"page": {"fields": {"items": items}, "is_strict": False}, "Item": inner}

    optional = {"required": False, "kinds": {"IntType": None}}
    required, nullable = optional | {"required": True}, optional | {"kinds": {"IntType": None, "NoneType": None}}
    assert not refusals("page", table(a=required, b=optional), table(c=optional, a=nullable))
    for writer, reader in (
        (table(), table(a=required)),
        (table(a=nullable), table(a=optional)),
        (table(a=optional), table(is_strict=True)),
    ):
        assert refusals("page", writer, reader) == {"Item.a"}


@pytest.mark.needs("history")
@pytest.mark.parametrize("version", ["0.1.0", LAST_RELEASE])
def test_a_connection_sends_a_release_only_what_it_knows_and_stays_open(version):
    release = release_of(version)
    theirs = hello(protocol_min=1, protocol_max=release.protocol, codecs=["msgpack"], version=version)
    pair = Pair(dialler=hello(protocol_min=1), listener=theirs)
    new, old = pair.dialler, pair.listener
    old.send_request(GetStatus(), last=True)
    pair.carry()
    asked = pair.asked(new)
    ways = (
        lambda message: new.send_request(message, last=True),
        lambda message: new.send_reply(asked, message, last=True),
        lambda message: new.send_interim(asked, message),
        lambda message: new.send_reset(asked, message),
        new.send_one_way,
    )
    for kind, field in cases():
        if version != LAST_RELEASE and kind not in SHEET_REQUESTS:
            continue
        if release.knows(kind, field):
            new.check_understood(example(kind, field))
            continue
        for send in ways:
            with pytest.raises(PeerTooOld, match=f"{release.version}.*upgrade it"):
                send(example(kind, field))
    assert (said(new), new.exchanges.ours_count) == (b"", 0)
    new.send_reply(asked, Done(), last=True)
    pair.carry()
    assert [event.message for event in pair.got(old, ReplyReceived)] == [Done()]
