"""A node announces its name, remembers the names of other nodes, and shows names in place of ids."""

import pytest

from dfs_core.crypto.identity import Identity
from dfs_core.crypto.signed_node_names import NameRecord
from dfs_core.errors import InvalidInput, Refused
from dfs_core.model.members.member import Member
from dfs_core.replication.log.member_list import MemberList, known_members
from dfs_core.server import node_names
from dfs_core.server.node_names import NameRegistry, choose_name, name_at_start, saved_name_records
from tests.support.virtual_time import advance_until

ANNA, BERT, STRANGER = (Identity.from_seed(bytes([number]) * 32) for number in (1, 2, 3))


def members_of(*identities: Identity, revision: int = 5) -> MemberList:
    listed = [Member(each.node_id, each.certificate, "full", "", 1, "joined", (), 1) for each in identities]
    return MemberList(known_members(revision, 3, listed))


def said(identity: Identity, name: str, sequence: int = 1) -> bytes:
    return NameRecord.signed(identity, name, sequence).encoded


def test_a_record_survives_its_encoding_and_any_change_is_noticed():
    record = NameRecord.signed(ANNA, "Küche", 7)
    assert NameRecord.decode(record.encoded) == record
    for at in range(len(record.encoded)):
        damaged = bytearray(record.encoded)
        damaged[at] ^= 1
        with pytest.raises(InvalidInput):
            NameRecord.decode(bytes(damaged))


def test_only_newer_names_that_their_owner_signed_are_taken_over():
    book = NameRegistry(members_of(ANNA, BERT))
    book.sign_own(ANNA, "attic", 4)
    assert book.receive(said(BERT, "cellar", 5)) is True
    assert book.receive(said(BERT, "cellar", 6)) is False, "nothing new to save"
    assert book.receive(said(BERT, "older", 4)) is False
    assert book.receive(said(ANNA, "stolen", 2**40)) is False
    assert book.receive(b"nonsense") is False
    assert (book.label(ANNA.node_id), book.label(BERT.node_id)) == ("attic", "cellar")
    assert book.in_text(f"{BERT.node_id.short} is away") == "cellar is away"


def test_names_follow_the_member_list():
    members = members_of(ANNA, BERT)
    book = NameRegistry(members)
    book.sign_own(ANNA, "nas", 1)
    book.receive(said(BERT, "nas"))
    assert book.label(ANNA.node_id) == f"nas-{str(ANNA.node_id)[:4]}"
    members.offer(members_of(ANNA, revision=6).known)
    assert book.label(ANNA.node_id) == "nas"
    assert book.to_share() == [book.own], "the name of a removed member is not passed on"


def test_a_strange_name_is_cleaned_and_strangers_cannot_fill_the_memory(monkeypatch):
    monkeypatch.setattr(node_names, "RECORDS_MAX", 2)
    book = NameRegistry(members_of(ANNA, BERT))
    book.sign_own(ANNA, "attic", 1)
    assert book.receive(said(BERT, "\x1b[2J; rm -rf ~")) is True
    assert book.label(BERT.node_id) == "2J--rm--rf"
    assert book.receive(said(STRANGER, "stranger")) is False
    assert book.receive(said(BERT, "cellar", 2)) is True


def test_names_survive_a_restart(state):
    book = NameRegistry(members_of(ANNA, BERT))
    book.receive(said(BERT, "cellar"))
    assert saved_name_records(state) == []
    node_names.names_document(state).save(book.to_save())
    again = NameRegistry(members_of(ANNA, BERT), saved_name_records(state))
    assert again.label(BERT.node_id) == "cellar"


def test_the_last_change_of_the_own_name_counts_wherever_it_was_made(state):
    assert name_at_start(state, "", "nas.home") == "nas"
    choose_name(state, "attic", "")
    assert name_at_start(state, "", "nas.home") == "attic"
    assert name_at_start(state, "cellar", "nas.home") == "cellar", "node.toml was changed after that"


async def test_a_node_is_renamed_through_another_one_and_keeps_its_name(own_world, client):
    other = await own_world.join("full")
    await client.rename_node(str(own_world.node.node_id), "attic")
    with pytest.raises(Refused, match="another member is called"):
        await client.rename_node(str(other.node_id), "ATTIC")
    await client.rename_node(str(other.node_id), "Küche")
    await advance_until(client.status, lambda status: "Küche" in {peer.name for peer in status.peers})
    await own_world.stop(other)
    assert (await (await own_world.client_of(await own_world.start("n2"))).status()).name == "Küche"
