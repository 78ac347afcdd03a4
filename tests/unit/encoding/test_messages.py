"""Messages: unique tags, and defaults for fields that older versions lack. Their bytes: tests/vectors."""

import re

from dfs_core.encoding.admin_messages import BanPeer, MemberChange
from dfs_core.encoding.cluster_lock_messages import AdvanceLock, ProveSheet
from dfs_core.encoding.cluster_lock_node_messages import ConvertToLock
from dfs_core.encoding.control_messages import (
    CopyKey,
    ListKeys,
    RemoveKeys,
    RemoveMember,
    RetrieveFile,
    StoreFile,
    Watch,
)
from dfs_core.encoding.messages import ALL_MESSAGES, BY_TAG, senders_of, tag_of
from dfs_core.encoding.peer_messages import CHUNK_HELD, PARTITION_SUM, HoldSecret, LaneOffered, SecretTold
from dfs_core.limits import BAN_S_DEFAULT, BAN_S_MAX, MESSAGE_BYTES_MAX, PARTITION_PAGE_MAX
from dfs_core.model.ids import PARTITION_COUNT


def test_message_tags_are_unique_and_independent_of_class_names():
    assert len({tag_of(kind) for kind in ALL_MESSAGES}) == len(ALL_MESSAGES)
    for kind in ALL_MESSAGES:
        assert re.fullmatch("[a-z][a-z0-9]*(_[a-z0-9]+)*", tag_of(kind))
        assert BY_TAG[tag_of(kind)] is kind


def test_a_reply_is_no_request_and_no_role_may_send_it():
    for kind in ALL_MESSAGES:
        reply = getattr(kind, "reply", None)
        if reply is not None:
            assert reply in ALL_MESSAGES
            assert reply.reply is None
            assert senders_of(reply) == frozenset()
            assert senders_of(kind), f"{kind.__name__}: a request that no role may send"


def test_optional_request_fields_have_harmless_defaults():
    assert RemoveMember("ab").force is False
    assert (RemoveKeys(["k"]).prefix, RemoveKeys(["k"]).purge) == (False, False)
    assert (ListKeys().prefix, ListKeys().copies) == ("", False)
    assert (RetrieveFile("k").version, RetrieveFile("k").start, RetrieveFile("k").end) == (0, 0, -1)
    assert CopyKey("a", "b").move is False
    assert StoreFile("k", b"i" * 16, 1, 0, 0).min_copies == 0
    assert Watch().interval_s == 1.0
    assert MemberChange("ab") == MemberChange("ab", zone=None, capacity=None, state=None)
    assert 0 < BanPeer("ab").for_s == BAN_S_DEFAULT <= BAN_S_MAX


def test_a_whole_inventory_and_a_full_page_fit_a_message():
    assert PARTITION_SUM.size * PARTITION_COUNT < MESSAGE_BYTES_MAX // 2
    assert CHUNK_HELD.size * PARTITION_PAGE_MAX < MESSAGE_BYTES_MAX // 2


def test_the_repr_of_a_message_hides_secrets():
    secret = b"very-secret-bytes-of-a-cluster!!"
    of_lock = ConvertToLock(b"id", 2, secret), AdvanceLock(b"id", secret.decode()), ProveSheet(secret.decode())
    for said in (HoldSecret(2, secret), SecretTold(secret), LaneOffered(b"token", secret), *of_lock):
        assert "very-secret" not in repr(said) + str(said)
    assert repr(LaneOffered(b"token", secret)) == "LaneOffered()"
