"""Catalog queries: sorted and paged listings, history, content, and readers that run concurrently with a writer."""

import apsw
import pytest

from dfs_core.catalog.query import ClusterInfo, PendingDeletions
from dfs_core.catalog.schema import IS_FOLDER
from dfs_core.errors import StoreError
from dfs_core.limits import CONDEMN_CHUNKS_MAX
from dfs_core.model.ids import split_addresses
from dfs_core.model.settings import SETTINGS

ODD_KEYS = [
    "a", "a/b", "a/b/c", "a b", "a-b", "a.b", "aa", "ab", "b", "B", "Z", "z", "é", "e\u0301", "ä", "日本", "日本/語",
    "\U0001f375", "\U0010ffff", "\U0010ffff\U0010ffff", "\ue000", "-rf", "new\nline", "%", "_", "a%", "a_", "A",
]  # fmt: skip


@pytest.fixture
def odd(ledger, drafts):
    """A catalog of keys that sort differently by bytes, by locale and by UTF-16."""
    ledger.results(*(drafts.commit(key) for key in drafts.random.sample(ODD_KEYS, len(ODD_KEYS))))
    return ledger


def keys(versions):
    return [version.key for version in versions]


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["", "a", "a/", "a/b", "日", "\U0010ffff", "e", "%", "_", "nothing", "A"])
@pytest.mark.parametrize("limit", [1, 2, 5, 1000])
def test_pages_join_to_the_complete_listing_of_a_prefix(odd, prefix, limit):
    found, after = [], ""
    while page := odd.reader.list(prefix, after, limit):
        assert len(page) <= limit
        found += keys(page)
        after = found[-1]
    assert found == sorted((key for key in ODD_KEYS if key.startswith(prefix)), key=lambda key: key.encode())


def test_a_listing_shows_current_versions_without_their_heads(ledger, drafts):
    ledger.results(drafts.commit("key", size=1), drafts.commit("key", size=2), drafts.commit("gone"))
    ledger.apply(drafts.remove("gone"))
    (version,) = ledger.reader.list()
    assert (version.key, version.number, version.size, version.head) == ("key", 2, 2, b"")


def test_a_version_is_found_by_key_and_number(ledger, drafts):
    ledger.results(drafts.commit("a"), drafts.commit("b"))
    assert ledger.reader.version("a", 1).head.startswith(b"sealed head of")
    assert ledger.reader.version("a", 2) is None
    ledger.apply(drafts.remove("a"))
    tombstone = ledger.reader.version("a", 3)
    assert (tombstone.removed, tombstone.head, tombstone.size) == (True, b"", 0)


def test_versions_after_a_number_are_listed_in_the_order_of_the_log(ledger, drafts):
    assert ledger.reader.stored_after(0, 9) == []
    ledger.results(*(drafts.commit(key) for key in "cab"))  # one entry
    ledger.apply(drafts.remove("a"))
    ledger.results(drafts.commit("d"))
    for number in range(6):
        found = [(version.key, version.number) for version in ledger.reader.stored_after(number, 9)]
        assert found == [("c", 1), ("a", 2), ("b", 3), ("a", 4), ("d", 5)][number:]
    assert keys(ledger.reader.stored_after(1, 2)) == ["a", "b"]


def test_folder_entries_and_multipart_upload_parts_do_not_count_as_files(ledger, drafts):
    folders = [drafts.commit(key, size=0) for key in ("‛folder", "a/‛folder", "a/b/‛folder")]
    parts = [drafts.commit(f"‛uploads/bucket~1/{number:05}", size=100) for number in range(3)]
    ledger.results(drafts.commit("a/x", size=7), drafts.commit("‛folder~", size=8), *folders, *parts)
    counts = ledger.reader.counts()
    assert (counts.files, counts.hidden, counts.logical_bytes - counts.hidden_bytes) == (2, 6, 15)
    ledger.results(drafts.remove("a/‛folder"), drafts.remove("‛uploads/bucket~1/00001", purge=True))
    assert (ledger.reader.counts().files, ledger.reader.counts().hidden) == (2, 4)


def test_folders_are_counted_without_reading_all_keys_also_in_the_catalog_of_an_older_release(ledger, drafts):
    ledger.results(drafts.commit("a"), drafts.commit("a/‛folder"))
    ledger.execute("DROP INDEX current_folder")
    ledger.reopen()
    ((*_, plan),) = ledger.execute(f"EXPLAIN QUERY PLAN SELECT count(*) FROM current WHERE {IS_FOLDER}")
    assert plan == "SCAN current USING COVERING INDEX current_folder"
    assert ledger.reader.counts().files == 1


def test_the_pages_of_a_large_file_can_be_read_a_few_at_a_time(ledger, drafts):
    upload = drafts.bytes()
    pages = [drafts.page(number) for number in range(1, 8)]
    ledger.results(*(drafts.refer(upload, page) for page in pages))
    assert ledger.reader.pages(upload) == pages
    assert ledger.reader.pages(upload, first=3, limit=2) == pages[2:4]
    assert ledger.reader.pages(drafts.bytes()) == []


def test_references_can_be_queried_for_any_number_of_chunks(ledger, drafts):
    known, unknown = drafts.addresses(3), drafts.addresses(3000)
    ledger.apply(drafts.commit("a", [drafts.page(addresses=known)]))
    counts = ledger.reader.references([*unknown, *known])
    assert len(counts) == 3003
    assert [counts[address] for address in known] == [1, 1, 1]
    assert sum(counts.values()) == 3


def test_an_upload_has_the_time_of_its_last_activity(ledger, drafts):
    upload = drafts.bytes()
    ledger.results(drafts.refer(upload, drafts.page(1, 2)), elapsed_ms=1_000)
    ledger.results(drafts.refer(upload, drafts.page(2, 1)), elapsed_ms=500)
    (found,) = ledger.reader.uploads()
    assert (found.version_id, found.pages, found.chunks) == (upload, 2, 3)
    assert (found.started_ms, found.touched_ms) == (1_000, 1_500)


def test_an_empty_catalog_answers_every_query(empty):
    reader = empty.reader
    assert reader.applied() == (0, 0)
    assert reader.cluster() is None
    assert reader.members() == (0, ())
    assert reader.list() == reader.history("key", 5) == reader.uploads() == reader.pages(bytes(16)) == []
    assert reader.current("key") is reader.newest("key") is reader.outcome(b"x") is None
    assert reader.by_contents([b"x"]) == {}
    assert reader.counts().keys == 0


def meanwhile(act):
    """As the `known` versions of a listing: does something between its queries for versions and for heads."""
    yield act()


def test_a_query_of_several_statements_reads_one_snapshot(ledger, drafts):
    ledger.apply(drafts.commit("key"))
    purge = meanwhile(lambda: ledger.apply(drafts.remove("key", purge=True)))
    assert [version.head[:11] for version in ledger.reader.list(heads=True, known=purge)] == [b"sealed head"]
    assert ledger.reader.list() == []


def test_a_reader_that_is_closed_finishes_its_query_and_keeps_no_connection(ledger, drafts):
    ledger.apply(drafts.commit("key"))
    assert ledger.reader.list(heads=True, known=meanwhile(ledger.reader.close))[0].head
    with pytest.raises(StoreError, match="closed"):
        ledger.reader.list()
    ledger.applier.close()
    assert [path.name for path in ledger.path.parent.iterdir()] == [ledger.path.name], "the WAL was folded in"


def test_a_history_continues_before_a_given_version(ledger, drafts):
    for _ in range(5):
        ledger.apply(drafts.commit("k"))
    pages = [[version.number for version in ledger.reader.history("k", 2, before)] for before in (0, 4, 2, 1)]
    assert pages == [[5, 4], [3, 2], [1], []]


def test_a_removed_key_is_listed_as_removed_until_it_is_stored_again_or_purged(ledger, drafts):
    for key in ("a/1", "a/2", "a/3", "a/4", "ab", "b"):
        ledger.apply(drafts.commit(key))
    for key in ("a/1", "a/2", "a/4", "ab", "b"):
        ledger.apply(drafts.remove(key))
    ledger.apply(drafts.commit("a/2"))
    listed = ledger.reader.list("a/", removed=True)
    assert [(version.key, version.removed) for version in listed] == [("a/1", True), ("a/4", True)]
    assert keys(ledger.reader.list("", "a/1", 2, removed=True)) == ["a/4", "ab"]
    assert keys(ledger.reader.list("a/", "a/4", 2, removed=True)) == []
    assert ledger.reader.names_with_history("a", "a/3", 2) == ["a/4", "ab"]
    ledger.apply(drafts.remove("a/1", purge=True))
    assert keys(ledger.reader.list("a/", removed=True)) == ["a/4"]
    assert ledger.reader.names_with_history("a/", "", 10) == ["a/2", "a/3", "a/4"], "all with a history"


@pytest.mark.parametrize("text", ["a", "A", "/b", "%", "_", "\\", "B/C", "é", "É", "日本", "-rf", "\n", "nothing"])
def test_find_matches_any_part_ignores_ascii_case_and_has_no_wildcards_or_removed_keys(odd, drafts, text):
    odd.results(drafts.commit("back\\slash"), drafts.remove("ab"))
    fold = str.maketrans({chr(code): chr(code + 32) for code in range(65, 91)})
    there = {*ODD_KEYS, "back\\slash"} - {"ab"}
    found = []
    while page := odd.reader.find(text, found[-1] if found else "", 3):
        found += keys(page)
    assert found == sorted((key for key in there if text.translate(fold) in key.translate(fold)), key=str.encode)


@pytest.mark.parametrize("rows", [1, 2, 3, 4, 7, 100])
def test_each_history_is_returned_once_and_complete_for_any_page_size(ledger, drafts, rows):
    for key, count in (("a", 1), ("b", 3), ("c", 1), ("d", 5), ("e", 2)):
        for _ in range(count):
            ledger.apply(drafts.commit(key))
    ledger.apply(drafts.remove("c"))
    found, after = {}, ""
    while True:
        part, after = ledger.reader.histories(after, rows)
        for ((key, aged, *_),) in part:
            assert key not in found
            found[key] = aged
        if not after:
            break
    assert list(found) == ["b", "c", "d", "e"], "one content alone can never expire"
    for key, aged in found.items():
        history = [(version.number, version.log_ms, version.removed) for version in ledger.reader.history(key, 99)]
        assert [row[:3] for row in aged] == sorted(history)


def test_a_sample_contains_only_referenced_chunks(ledger, drafts):
    known = drafts.addresses(20)
    ledger.apply(drafts.commit("a", [drafts.page(addresses=known)]))
    ledger.apply(drafts.remove("a", purge=True))
    assert list(ledger.reader.sample(10)) == []
    ledger.apply(drafts.commit("a", [drafts.page(addresses=known[:12])]))
    found = ledger.reader.sample(10)
    assert [address for address, _ in found] == sorted(known[:12])[:10]
    assert all(size > 0 for _, size in found)


def test_the_sample_of_a_large_catalog_is_spread_over_the_placement_groups(ledger, drafts, monkeypatch):
    monkeypatch.setattr("dfs_core.catalog.query.chunks.GROUP_COUNT", 10)
    known = [bytes([first, 0]) + drafts.bytes(30) for first in range(0, 256, 64) for _ in range(5)]
    ledger.apply(drafts.commit("a", [drafts.page(addresses=known)]))
    assert [address[0] for address, _ in ledger.reader.sample(4)] == [0, 64, 128, 192]


def test_references_are_read_in_address_order_without_unreferenced_chunks(ledger, drafts):
    kept, ended = drafts.page(1, 6), drafts.page(1, 2)
    upload = drafts.bytes()
    ledger.apply(drafts.refer(upload, kept))
    gone = drafts.bytes()
    ledger.apply(drafts.refer(gone, ended))
    ledger.apply(drafts.abandon(gone))
    addresses = sorted(split_addresses(kept.addresses))
    reader = ledger.reader
    everything = reader.referenced(bytes(32), b"\xff" * 32, -1)
    assert [address for address, _ in everything] == addresses
    assert all(size > 0 for _, size in everything)
    assert reader.referenced(addresses[1], addresses[3], -1) == everything[1:4]
    assert reader.referenced(bytes(32), b"\xff" * 32, 2) == everything[:2]


def test_versions_with_chunks_are_listed_by_key_and_number(ledger, drafts):
    first, other, second = (ledger.apply(drafts.commit(key, [drafts.page(1, 2)])).version for key in "bab")
    ledger.apply(drafts.commit("inline"))
    ledger.apply(drafts.remove("a"))
    found = ledger.reader.chunked_versions("", 0, 10)
    assert [(each.key, each.number, each.chunks) for each in found] == [
        ("a", other, 2),
        ("b", first, 2),
        ("b", second, 2),
    ]
    assert ledger.reader.chunked_versions("a", other, 1) == found[1:2]


def test_a_check_finds_a_row_changed_outside_the_catalog(ledger, drafts):
    ledger.apply(drafts.commit("a", [drafts.page()]))
    ledger.reader.check()
    other = apsw.Connection(str(ledger.path))
    other.execute("UPDATE version SET size = size + 1")
    other.close()
    with pytest.raises(StoreError, match="does not match its digest"):
        ledger.reader.check()


def test_chunks_are_due_by_the_time_they_lost_their_last_reference(ledger, drafts):
    for key in ("a", "b"):
        ledger.apply(drafts.commit(key, [drafts.page()]), elapsed_ms=100)
        ledger.apply(drafts.remove(key, purge=True), elapsed_ms=100)
    assert ledger.reader.collectable(199) == (0, 0)
    assert ledger.reader.collectable(200) == (1, 4_112)
    assert ledger.reader.collectable(400) == (2, 2 * 4_112)


def test_pending_deletions_are_unreferenced_and_condemned_chunks(ledger, drafts):
    assert ledger.reader.pending(0) == PendingDeletions(0, 0, -1, 0, 0)
    ledger.apply(drafts.commit("a", [drafts.page()]))
    ledger.apply(drafts.remove("a", purge=True), elapsed_ms=70)
    index = ledger.apply(drafts.condemn(drafts.bytes(32), sizes=[5])).revision
    assert ledger.reader.pending(index - 1) == PendingDeletions(1, 4_112, 70, 1, 5)
    assert ledger.reader.pending(index) == PendingDeletions(1, 4_112, 70, 0, 0)


def test_one_entry_drops_a_limited_number_of_deletion_records(ledger, drafts):
    indexes = [ledger.apply(drafts.condemn(*drafts.addresses(CONDEMN_CHUNKS_MAX))).revision for _ in range(6)]
    assert ledger.reader.next_horizon(indexes[0] - 1) == 0
    assert ledger.reader.next_horizon(indexes[0]) == indexes[0]
    assert ledger.reader.next_horizon(indexes[5]) == indexes[3]


def test_the_description_of_a_cluster_has_all_its_fields(empty, drafts):
    found = drafts.found(copies=2)
    empty.apply(found, elapsed_ms=40)
    defaults = {name: setting.default for name, setting in SETTINGS.items()}
    settings = defaults | {"copies": 2, "chunk_bytes": 65_536, "compress": 0}  # the id is like that of an older cluster
    assert empty.reader.cluster() == ClusterInfo(
        found.cluster, drafts.founder.node, founded_at=1, copies=2, chunk_bytes=65_536, settings=settings, log_ms=40
    )
