"""The target number of copies of each chunk is correct after any sequence of commands."""

from contextlib import closing
from random import Random

import pytest

from dfs_core.catalog import folder_target_copies as module
from dfs_core.catalog.schema import logical_rows, open_catalog, recompute
from dfs_core.encoding.commands import EndVersion, RaiseLevel, Recount, SetCopies
from dfs_core.model.copies.layout import LEVEL_FOLDER_COPIES, LEVEL_QUORUM_AFTER_PURGE

FOLDERS = ("a", "a/b", "a/b/c", "a!", "b")
KEYS = (*(f"{folder}/{name}" for folder in FOLDERS for name in "12"), "a", "c")


@pytest.fixture
def chosen(ledger, drafts):
    """A cluster whose folders can have numbers of their own."""
    assert ledger.apply(RaiseLevel(drafts.bytes(), LEVEL_FOLDER_COPIES, 1)).reason == ""
    return ledger


def needed(ledger):
    """What each chunk needs, as its definition says it: the largest number of all references."""
    reader, found = ledger.reader, dict[bytes, int]()
    for version in reader.chunked_versions("", 0, 10_000):
        (number,) = reader.copies_for([version.key])
        for address, _ in reader.chunks_of(version.version_id):
            found[address] = max(found.get(address, 0), number or 3)
    return found


def told(ledger):
    referenced = dict.fromkeys((address for address, _ in ledger.reader.referenced(b"", b"\xff" * 32, -1)), 3)
    return referenced | ledger.reader.chunk_copies(b"", b"\xff" * 32)


def count(ledger, drafts):
    while ledger.reader.is_recounting():
        assert ledger.apply(Recount(drafts.bytes())).reason == ""
    assert ledger.apply(Recount(drafts.bytes())).reason == "counted"


def test_the_nearest_folder_counts(chosen, drafts):
    for path, copies in (("a", 2), ("a/b", 1), ("a/b/2", 4)):
        assert chosen.apply(SetCopies(drafts.bytes(), path, copies)).reason == ""
    asked = ["a/1", "a/b/1", "a/b/c/1", "a/b/2", "a!/1", "ab", "c"]
    assert chosen.reader.copies_for(asked) == [2, 1, 1, 4, 0, 0, 0]
    assert chosen.apply(SetCopies(drafts.bytes(), "a/b", 0)).reason == ""
    assert chosen.reader.copies_for(asked[:3]) == [2, 2, 2]


def test_multipart_upload_parts_use_the_copies_of_their_bucket(chosen, drafts):
    part, others = "‛uploads/a~1f/00001", ["‛uploads/a~b~1f/00001", "‛uploads/~events/a"]
    assert chosen.apply(drafts.commit(part, [drafts.page(1, 2)])).reason == ""
    assert chosen.apply(SetCopies(drafts.bytes(), "a", 2)).reason == ""
    assert chosen.reader.copies_for([part, *others]) == [2, 0, 0]
    count(chosen, drafts)
    assert sorted(told(chosen).values()) == [2, 2], "also of those that were there before"


def test_below_the_feature_level_set_copies_is_refused_and_upload_copies_are_ignored(ledger, drafts):
    assert ledger.apply(SetCopies(drafts.bytes(), "a", 2)).reason == "level"
    assert ledger.apply(Recount(drafts.bytes())).reason == "level"
    refer = drafts.refer(b"u" * 16)
    assert ledger.apply(type(refer)(refer.id, refer.upload, refer.page, 0, 1)).reason == ""
    assert ledger.reader.copies_of([refer.page.addresses]) == {}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_each_chunk_needs_the_largest_number_of_its_references(chosen, drafts, monkeypatch, seed):
    """Random stores, copies, removals and changes, while references are counted again in small steps."""
    monkeypatch.setattr(module, "PAGE_CHUNKS_MAX", 3)
    chances, shared = Random(seed), drafts.addresses(8)

    def store() -> None:
        pages = [drafts.page(number, chances.choices(shared, k=4)) for number in range(1, chances.randint(2, 4))]
        version_id = drafts.bytes()
        for page in pages[:-1]:
            refer = drafts.refer(version_id, page)
            chosen.apply(type(refer)(refer.id, refer.upload, page, 0, chances.randint(0, 4)))
        if chances.random() < 0.3:
            chosen.apply(drafts.abandon(version_id))
            return
        commit = drafts.commit(chances.choice(KEYS), pages[-1:], version_id=version_id, page_count=len(pages))
        assert chosen.apply(commit).reason == ""

    def remove() -> None:
        chosen.apply(drafts.remove(chances.choice(KEYS), purge=chances.random() < 0.7))

    def end() -> None:
        if versions := chosen.reader.chunked_versions("", 0, 100):
            one = chances.choice(versions)
            chosen.apply(EndVersion(drafts.bytes(), one.key, one.number))

    def choose() -> None:
        chosen.apply(SetCopies(drafts.bytes(), chances.choice((*FOLDERS, *KEYS)), chances.randint(0, 5)))

    def go_on() -> None:
        chosen.apply(Recount(drafts.bytes()))

    acts = (store, store, remove, end, choose, go_on, go_on)
    for _ in range(120):
        chances.choice(acts)()
    count(chosen, drafts)
    assert told(chosen) == needed(chosen)
    for key in KEYS:
        chosen.apply(drafts.remove(key, purge=True))
    with closing(open_catalog(chosen.path)) as connection:
        assert recompute(connection) == chosen.applier.digest
        left = {table.name for table, _ in logical_rows(connection)}
    assert not left & {"page_copies", "chunk_copies", "recount"}


def test_an_upload_with_more_copies_counts_only_those_newer_than_all_deletion_records(chosen, drafts):
    """An upload with one copy may have dropped an older deletion record that other holders still apply."""
    chosen.apply(SetCopies(drafts.bytes(), "a", 1))
    shared = drafts.addresses(1)
    assert chosen.apply(drafts.commit("a/1", [drafts.page(1, shared)])).reason == ""
    verdict = chosen.apply(drafts.condemn(drafts.bytes(32))).revision
    assert chosen.apply(drafts.commit("a/2", [drafts.page(1, shared)], as_of=verdict - 1)).reason == ""
    assert chosen.apply(drafts.commit("b/1", [drafts.page(1, shared)], as_of=verdict - 1)).reason == "stale"
    assert chosen.apply(drafts.commit("b/1", [drafts.page()], as_of=verdict - 1)).reason == ""
    assert chosen.apply(drafts.commit("b/1", [drafts.page(1, shared)], as_of=verdict)).reason == ""


@pytest.mark.parametrize(("level", "reason"), [(LEVEL_FOLDER_COPIES, ""), (LEVEL_QUORUM_AFTER_PURGE, "stale")])
def test_an_upload_checks_again_if_the_file_that_dropped_a_deletion_record_is_purged(ledger, drafts, level, reason):
    """Below the feature level, the entry must be applied as older releases apply it."""
    assert ledger.apply(RaiseLevel(drafts.bytes(), level, 1)).reason == ""
    ledger.apply(SetCopies(drafts.bytes(), "a", 1))
    shared = drafts.bytes(32)
    verdict = ledger.apply(drafts.condemn(shared)).revision
    assert ledger.apply(drafts.commit("a/1", [drafts.page(1, [shared])], as_of=verdict)).reason == ""
    assert ledger.apply(drafts.remove("a/1", purge=True)).reason == ""
    assert ledger.apply(drafts.commit("b/1", [drafts.page(1, [shared])], as_of=verdict - 1)).reason == reason
    assert ledger.apply(drafts.commit("b/1", [drafts.page(1, [shared])], as_of=verdict)).reason == ""


def test_the_audit_rechecks_partitions_whose_number_of_copies_changed(chosen, drafts):
    page = drafts.page(1, 3)
    chosen.apply(drafts.commit("a/1", [page]))
    chosen.applier.take_touched()
    chosen.apply(SetCopies(drafts.bytes(), "a", 2))
    assert chosen.applier.take_touched() == set()
    count(chosen, drafts)
    assert len(chosen.applier.take_touched()) == 3
