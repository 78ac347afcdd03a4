"""Deletion records: which chunks get one, when it is dropped, and how they are listed."""

import pytest

from dfs_core.catalog.apply_context import DeletionRecorded, RecoveryChanged
from dfs_core.catalog.query import DeletionRecord, GenerationRecord
from dfs_core.encoding.commands import BeginGeneration, Condemn, Expire, LiftHold
from dfs_core.limits import CONDEMN_CHUNKS_MAX, SEALED_BYTES_MAX


def test_an_unreferenced_chunk_is_condemned_and_its_reference_row_removed(ledger, drafts):
    (tea,) = drafts.addresses(1)
    ledger.apply(drafts.commit("key", [drafts.page(addresses=[tea])]))
    ledger.apply(drafts.remove("key", purge=True), elapsed_ms=500)
    assert ledger.reader.unreferenced(9) == [(tea, 4_112, 500)]
    (applied,) = ledger.results(drafts.condemn(tea))
    assert applied.outcome.reason == ""
    assert applied.changes == (DeletionRecorded(applied.index, 1, 4_112),)
    assert ledger.reader.unreferenced(9) == []
    assert ledger.reader.condemned([tea]) == {tea: applied.index}
    counts = ledger.reader.counts()
    assert (counts.unreferenced, counts.unreferenced_bytes) == (0, 0)
    assert (counts.condemned, counts.condemned_bytes) == (1, 4_112)


def test_a_reference_in_the_same_group_of_entries_prevents_condemning(ledger, drafts):
    page = drafts.page()
    entries = [ledger.entry(drafts.commit("key", [page])), ledger.entry(drafts.condemn(page.addresses))]
    assert [applied.outcome.reason for applied in ledger.applier.apply(entries)] == ["", "referenced"]


def test_deletion_records_are_listed_entry_by_entry_in_log_order(ledger, drafts):
    addresses = sorted(drafts.addresses(3))
    first = ledger.apply(drafts.condemn(*addresses[:2])).revision
    second = ledger.apply(drafts.condemn(addresses[2])).revision
    assert ledger.reader.next_deletion_record(0) == DeletionRecord(first, tuple(addresses[:2]))
    assert ledger.reader.next_deletion_record(first) == DeletionRecord(second, (addresses[2],))
    assert ledger.reader.next_deletion_record(second) == DeletionRecord(second, ())


def test_without_deletion_records_the_index_of_the_last_one_is_returned(ledger, drafts):
    page = drafts.page()
    index = ledger.apply(drafts.condemn(page.addresses)).revision
    ledger.apply(drafts.commit("key", [page], as_of=index))
    assert ledger.reader.next_deletion_record(0) == DeletionRecord(index, ())
    assert ledger.reader.next_deletion_record(index + 7) == DeletionRecord(index + 7, ()), "nobody is led back"
    assert ledger.applier.condemned_at == index


@pytest.mark.parametrize(
    ("addresses", "sizes"),
    [
        ([], []),
        ([b"short"], [1]),
        ([b"b" * 32, b"a" * 32], [1, 1]),
        ([b"a" * 32, b"a" * 32], [1, 1]),
        ([b"a" * 32], []),
        ([b"a" * 32], [0]),
        ([b"a" * 32], [SEALED_BYTES_MAX + 1]),
        ([number.to_bytes(32, "big") for number in range(CONDEMN_CHUNKS_MAX + 1)], [1] * (CONDEMN_CHUNKS_MAX + 1)),
    ],
)
def test_invalid_deletion_commands_are_refused(ledger, drafts, addresses, sizes):
    command = drafts.condemn()
    command = type(command)(command.id, b"".join(addresses), sizes)
    assert ledger.apply(command).reason == "invalid"
    assert ledger.reader.counts().condemned == 0


ID, OTHER = b"g" * 16, b"h" * 16


def test_generations_are_numbered_without_gaps_and_each_pauses_gc(ledger, drafts):
    assert ledger.reader.generation() == GenerationRecord(0, b"", held=False)
    assert ledger.apply(BeginGeneration(drafts.bytes(), 1, b"short")).reason == "invalid"
    assert ledger.apply(BeginGeneration(drafts.bytes(), 2, ID)).reason == "generation"
    assert ledger.changes(BeginGeneration(drafts.bytes(), 1, ID)) == (RecoveryChanged(),)
    assert ledger.reader.generation() == GenerationRecord(1, ID, held=True)
    assert ledger.apply(Condemn(drafts.bytes(), b"a" * 32, [4096])).reason == "held"
    assert ledger.apply(Expire(drafts.bytes(), "key", [1])).reason == "held"
    assert ledger.apply(LiftHold(drafts.bytes(), 2)).reason == "generation"
    assert ledger.changes(LiftHold(drafts.bytes(), 1)) == (RecoveryChanged(),)
    assert ledger.changes(LiftHold(drafts.bytes(), 1)) == ()
    assert ledger.reader.generation() == GenerationRecord(1, ID, held=False)
    assert ledger.apply(Condemn(drafts.bytes(), b"a" * 32, [4096])).reason == ""
    assert ledger.apply(BeginGeneration(drafts.bytes(), 2, OTHER)).reason == ""
    assert ledger.reader.generation() == GenerationRecord(2, OTHER, held=True)
    assert ledger.apply(LiftHold(drafts.bytes(), 1)).reason == "generation"
