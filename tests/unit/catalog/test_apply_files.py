"""File commands: their effect on keys and versions, and when they are refused."""

import pytest

from dfs_core.catalog.apply_context import ChunksUnreferenced
from dfs_core.encoding.commands import Expire
from dfs_core.limits import EARLY_EXPIRE_VERSIONS_MAX, PAGE_CHUNKS_MAX, SEALED_BYTES_MAX

KEY = "photos/tea.jpg"


def test_a_committed_version_is_current(ledger, drafts):
    commit = drafts.commit(KEY, [drafts.page(addresses=3)], size=150_000)
    outcome = ledger.apply(commit)
    assert (outcome.reason, outcome.version, outcome.revision) == ("", 1, 2)
    version = ledger.reader.current(KEY)
    assert (version.number, version.version_id, version.size, version.chunks) == (1, commit.version_id, 150_000, 3)
    assert (version.head, version.index, version.removed) == (commit.head, 2, False)
    assert ledger.reader.pages(commit.version_id) == commit.pages


@pytest.mark.parametrize(
    "wrong",
    [
        {"key": ""},
        {"key": "a//b"},
        {"key": "a/../b"},
        {"key": "nul\0"},
        {"size": -1},
        {"size": 2**63},
        {"mtime_ns": 2**63},
        {"mode": -1},
        {"wall_ms": -1},
        {"wall_ms": 2**64 - 1},
        {"content_token": b""},
        {"head": b""},
        {"head": bytes(20_000)},
        {"stored_by": b"short"},
        {"page_count": -1},
        {"page_count": 2**64 - 1},
        {"expects": 2**64 - 1},
        {"as_of": -1, "page_count": 1},
        {"as_of": 2**64 - 1, "page_count": 1},
        {"source_key": "a", "source_version": 2**64 - 1},
        {"source_key": "a", "source_version": 0},
        {"moves": True},
        {"moves": True, "source_key": KEY, "source_version": 1},
        {"version_id": b"short"},
    ],
    ids=lambda wrong: next(iter(wrong)),
)
def test_a_commit_with_invalid_values_is_refused(ledger, drafts, wrong):
    ledger.apply(drafts.commit("a"))
    pages = [drafts.page()] if wrong.get("page_count") == 1 else []
    commit = drafts.commit(**{"key": KEY, "pages": pages, "id": drafts.bytes(), **wrong})
    assert ledger.apply(commit).reason == "invalid"
    assert ledger.reader.counts().versions == 1


def test_a_key_of_the_maximum_length_is_stored_and_listed(ledger, drafts):
    key = "é" * 2048
    assert ledger.apply(drafts.commit(key)).reason == ""
    assert [version.key for version in ledger.reader.list("é" * 100)] == [key]


def test_a_page_of_the_maximum_size_is_stored(ledger, drafts):
    upload, page = drafts.bytes(), drafts.page(1, PAGE_CHUNKS_MAX)
    assert ledger.apply(drafts.refer(upload, page)).reason == ""
    assert ledger.reader.counts().chunks == PAGE_CHUNKS_MAX
    assert ledger.reader.pages(upload) == [page]


@pytest.mark.parametrize(
    "wrong",
    [
        {"number": 0},
        {"number": 2**64 - 1},
        {"addresses": []},
        {"addresses": [b"short"]},
        {"addresses": PAGE_CHUNKS_MAX + 1},
        {"chunk_bytes": SEALED_BYTES_MAX + 1},
        {"tail_bytes": 0},
        {"tail_bytes": 2**40},
        {"sealed": b""},
        {"sealed": bytes(200_000)},
    ],
    ids=lambda wrong: next(iter(wrong)),
)
def test_an_invalid_page_is_refused(ledger, drafts, wrong):
    page = drafts.page(**wrong)
    assert ledger.apply(drafts.refer(drafts.bytes(), page)).reason == "invalid"
    assert ledger.apply(drafts.commit("key", [page])).reason == "invalid"
    assert ledger.reader.counts().chunks == 0


@pytest.fixture
def strict(ledger, drafts):
    """A cluster that keeps two versions, or a minute, and a removal for two minutes."""
    for name, value in (("history_versions", 2), ("history_ms", 60_000), ("removed_ms", 120_000)):
        assert ledger.apply(drafts.set_setting(name, value)).reason == ""
    return ledger


def expire(ledger, drafts, numbers, key=KEY, elapsed_ms=0):
    return ledger.apply(Expire(drafts.bytes(), key, list(numbers)), elapsed_ms).reason


def numbers(ledger, key=KEY):
    return [version.number for version in ledger.reader.history(key, 999)]


def test_an_expired_version_loses_head_pages_and_references(strict, drafts):
    (shared, own) = drafts.addresses(2)
    first = drafts.commit(KEY, [drafts.page(addresses=[shared, own])], size=500)
    strict.apply(first)
    strict.apply(drafts.commit(KEY, [drafts.page(addresses=[shared])]))
    strict.apply(drafts.commit(KEY))
    before = strict.reader.counts()
    (applied,) = strict.results(Expire(drafts.bytes(), KEY, [1]), elapsed_ms=60_000)
    assert applied.outcome.reason == ""
    assert applied.changes == (ChunksUnreferenced((own,)),)
    assert strict.reader.references([shared, own]) == {shared: 1, own: 0}
    assert (numbers(strict), strict.reader.version(KEY, 1), strict.reader.pages(first.version_id)) == ([3, 2], None, [])
    after = strict.reader.counts()
    assert (after.versions, after.history_bytes) == (before.versions - 1, before.history_bytes - 500)
    assert (after.keys, after.logical_bytes) == (before.keys, before.logical_bytes)


def test_a_commit_repeated_after_its_version_expired_restores_nothing(strict, drafts):
    first = drafts.commit(KEY)
    known = strict.apply(first)
    strict.apply(drafts.commit(KEY))
    strict.apply(drafts.commit(KEY))
    assert expire(strict, drafts, [1], elapsed_ms=60_000) == ""
    assert strict.apply(first) == known
    assert strict.apply(drafts.settle(first.id)) == known
    assert numbers(strict) == [3, 2]


def test_expiry_uses_the_settings_at_its_entry(strict, drafts):
    for _ in range(4):
        strict.apply(drafts.commit(KEY), 30_000)
    strict.apply(drafts.set_setting("history_versions", 4))
    assert expire(strict, drafts, [1, 2]) == "kept"


def test_only_the_named_versions_of_the_key_expire(strict, drafts):
    for key in (KEY, "other"):
        for _ in range(4):
            strict.apply(drafts.commit(key))
    assert expire(strict, drafts, [5, 6], elapsed_ms=60_000) == "kept", "numbers of another key"
    assert expire(strict, drafts, [2]) == ""
    assert (numbers(strict), numbers(strict, "other")) == ([4, 3, 1], [8, 7, 6, 5])


@pytest.mark.parametrize("named", [[], [0], [-1], [2**64 - 1], list(range(1, EARLY_EXPIRE_VERSIONS_MAX + 2))])
def test_invalid_version_numbers_are_refused(strict, drafts, named):
    assert expire(strict, drafts, named) == expire(strict, drafts, [1], key="a//b") == "invalid"
