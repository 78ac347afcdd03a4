"""No message is sent to a release that does not know it. The cases come from the message tables of all releases."""

import json
import re
from typing import NamedTuple

import msgspec
import pytest

from dfs_core import __version__
from dfs_core.encoding.control_messages import GetStatus
from dfs_core.encoding.message_base import Done, protocol_of
from dfs_core.encoding.messages import ALL_MESSAGES, tag_of
from dfs_core.errors import PeerTooOld
from dfs_core.transport.hello import PROTOCOL_MAX
from dfs_core.transport.link_state_machine import ReplyReceived
from tests.unit.transport.connection_pair import Pair, hello, said

from .program import LAST_RELEASE, RELEASES, ROOT, program, run


class Release(NamedTuple):
    version: str
    protocol: int
    field_counts: dict[str, int]  # by tag

    def knows(self, kind, field=""):
        """Fields are compared by position, as on the wire."""
        count = self.field_counts.get(tag_of(kind))
        return count is not None and (not field or kind.__struct_fields__.index(field) < count)


@pytest.fixture(scope="module", params=[LAST_RELEASE])
def release(request):
    found = Release(*json.loads(run("tests.released.message_table", program(RELEASES[request.param]))))
    assert found.version == request.param
    return found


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


def test_the_declared_versions_match_what_a_release_knows(release):
    wrong = [
        f"{kind.__name__} {field}"
        for kind, field in cases()
        if release.knows(kind, field) != (protocol_of(kind, field) <= release.protocol)
    ]
    assert not wrong, f"correct `protocol` or `field_protocols`: {release.version} has protocol {release.protocol}"


def test_a_connection_sends_a_release_only_what_it_knows_and_stays_open(release):
    pair = Pair(listener=hello(protocol_max=release.protocol, version=release.version))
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
