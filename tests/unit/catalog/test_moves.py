"""A move in the catalog: retention, purging, numbers of copies and the trash follow the file."""

from contextlib import closing
from random import Random
from unittest.mock import Mock

import pytest

from dfs_core.catalog.move_shortcuts import LONG_WALK
from dfs_core.catalog.moves import Moves
from dfs_core.catalog.schema import open_catalog
from dfs_core.encoding.commands import (
    EndVersion,
    Expire,
    ExpireJudged,
    LockVersion,
    Recount,
    SecretEpoch,
    SetCopies,
    SetSetting,
    WatchHistory,
)
from dfs_core.model.history.file_history import deletable, names_kept_after
from dfs_core.model.history.version_retention import RECENT_VERSIONS_MAX, Policy
from dfs_core.model.ids import FOLDER_PART, UPLOADS

MINUTE = 60_000


class Files:
    """Changes the files of a catalog, which keeps two versions, and everything for a minute."""

    def __init__(self, ledger, drafts):
        self.ledger, self.drafts, self.reader = ledger, drafts, ledger.reader
        for name, value in (("history_versions", 2), ("history_ms", MINUTE), ("removed_ms", MINUTE)):
            self.apply(SetSetting, name, value)

    def apply(self, kind, *values):
        assert self.ledger.apply(kind(self.drafts.bytes(), *values)).reason == ""

    def store(self, key, pages=()):
        return self.ledger.apply(self.drafts.commit(key, pages), elapsed_ms=1).version

    def move(self, old, new):
        source = self.reader.current(old)
        values = {"source_key": old, "source_version": source.number, "content_token": source.content_token}
        return self.ledger.apply(self.drafts.commit(new, moves=True, **values)).version

    def restore(self, key, number):
        token = self.reader.version(key, number).content_token
        return self.ledger.apply(self.drafts.commit(key, content_token=token), elapsed_ms=1).version

    def remove(self, key, purge=False):
        return self.ledger.apply(self.drafts.remove(key, purge)).reason

    def expire(self, after_ms=MINUTE):
        self.ledger.apply(self.drafts.tick(), elapsed_ms=after_ms)
        cluster = self.reader.cluster()
        policy = Policy.of(cluster.settings)
        for file in self.reader.histories("", 1000, names_kept_after(policy, cluster.log_ms))[0]:
            if numbers := deletable(file, policy, cluster.log_ms):
                self.ledger.apply(Expire(self.drafts.bytes(), file[0].key, sorted(numbers)))

    def history(self, key):
        return [version.number for version in self.reader.file_history(key, 1000)]

    def trash(self, prefix="", before=0, limit=100):
        return [row.key for row, _ in self.reader.deleted(prefix, before, limit)]


@pytest.fixture
def files(raised, drafts):
    return Files(raised, drafts)


def test_renames_use_up_no_kept_version_and_expired_names_leave_the_chain_whole(files):
    _, older, newest = (files.store("a") for _ in range(3))
    for old, new in ("ab", "bc", "cd"):
        current = files.move(old, new)
    files.expire()
    assert files.history("d") == [current, newest, older]
    assert files.reader.file_history("d", 1)[0].renamed_from == "a"
    assert files.history("b") == files.history("c") == files.trash() == []
    later = [files.store("d") for _ in range(2)]
    files.expire()
    assert files.history("d") == later[::-1]
    assert files.ledger.execute("SELECT count(*) FROM move") == [(0,)]


def test_the_old_name_of_an_unchanged_file_is_kept_for_listings_of_the_past_and_then_freed(files):
    first, moved = files.store("a"), files.move("a", "b")
    files.expire(MINUTE - 1)
    assert files.history("b") == [moved, first]
    files.expire(1)
    assert files.history("b") == [moved] and files.reader.counts().versions == 1


def test_the_search_for_expired_versions_skips_only_files_that_were_just_renamed(files):
    for key in ("plain", "edited before", "edited before", "edited after", "twice", "replacing", "replaced", "reused"):
        files.store(key)
    for key in ("plain", "edited before", "edited after", "twice", "twice 2", "reused"):
        files.move(key, f"{key} 2")
    files.move("replacing", "replaced")
    for key in ("edited after 2", "reused", "reused"):
        files.store(key)
    found = [file[0].key for file in files.reader.histories("", 1000, renamed_after_ms=-1)[0]]
    assert found == ["edited after 2", "edited before 2", "replaced", "reused", "twice 2 2"]


def test_a_file_that_replaces_another_pushes_out_only_one_of_its_versions(files):
    _, replaced = (files.store("document") for _ in range(2))
    _, draft, final = (files.store("draft") for _ in range(3))
    saved = files.move("draft", "document")
    files.expire()
    assert files.history("document") == [saved, final, draft, replaced]


def test_a_document_that_is_renamed_to_a_backup_and_written_again_shows_its_history(files):
    first = files.store("document")
    files.move("document", "document~")
    second = files.store("document")
    files.remove("document~")
    assert [each.number for each in files.reader.file_history("document", 9) if not each.removed] == [second, first]


@pytest.mark.parametrize("level_is_raised", [False, True])
def test_a_restored_file_keeps_its_versions_like_any_other_and_a_new_file_does_not(request, drafts, level_is_raised):
    files = Files(request.getfixturevalue("raised" if level_is_raised else "ledger"), drafts)
    files.apply(SetSetting, "history_versions", 3)
    _, oldest, older, last = (files.store("restored") for _ in range(4))
    files.store("reused")
    for key in ("restored", "reused"):
        files.remove(key)
    tombstone, restored, new = files.history("restored")[0], files.restore("restored", last), files.store("reused")
    for _ in range(2):
        files.expire()
        assert files.history("restored") == [restored, tombstone, last, older, oldest], "three different contents"
        assert files.history("reused") == [new]
    files.remove("restored")
    files.expire()
    assert files.history("restored") == []


def test_a_restore_counts_when_its_source_is_no_longer_among_the_newest_versions(files):
    files.apply(SetSetting, "removed_ms", 2 * MINUTE)
    source, last = files.store("a"), files.store("a")
    files.remove("a")
    files.restore("a", source)
    for _ in range(3):
        files.expire()
    assert last in files.history("a")
    later = [files.store("a") for _ in range(2)]
    for _ in range(2):
        files.expire()
    assert files.history("a") == later[::-1]


def test_each_deletion_stays_in_the_history_of_a_file_that_was_restored_twice(files):
    files.apply(SetSetting, "history_versions", 3)
    first = files.store("a")
    for _ in range(2):
        files.remove("a")
        files.restore("a", first)
    before = files.history("a")
    files.expire()
    assert files.history("a") == before, "without its tombstone, S3 or a listing of the past would show a version"


def test_a_restore_counts_after_the_cluster_secret_was_replaced(files, drafts):
    files.apply(SecretEpoch, 1, drafts.bytes(32), b"authority")
    before = files.store("a")
    files.remove("a")
    files.apply(SecretEpoch, 2, drafts.bytes(32), b"authority")
    files.store("a")  # with the same size and modification time, and another content token
    files.expire()
    assert before in files.history("a")


def test_a_replaced_file_keeps_its_versions_after_the_move_is_undone(files):
    _, replaced = (files.store("b") for _ in range(2))
    files.store("a")
    files.move("a", "b")
    files.move("b", "a")
    files.restore("b", replaced)
    files.move("b", "c")
    files.expire()
    assert replaced in files.history("c")


def test_thinning_keeps_the_first_version_under_a_new_name(files):
    for key in "aa":
        files.store(key)
    moved = files.move("a", "b")
    for _ in range(RECENT_VERSIONS_MAX + 60):
        files.store("b")
    files.expire(MINUTE // 2)
    assert moved in files.history("b") and len(files.history("b")) < RECENT_VERSIONS_MAX + 30


def test_a_lock_under_an_old_name_prevents_the_purge(files):
    files.apply(LockVersion, "a", files.store("a"), "compliance", 1, 10 * MINUTE)
    files.move("a", "b")
    files.expire()
    assert files.remove("b", purge=True) == "locked" and len(files.history("b")) == 2


@pytest.mark.parametrize("ended", ["tombstone", "arrival"])
def test_the_old_key_is_on_its_own_once_s3_deletes_a_side_of_the_move(files, ended):
    first, arrival = files.store("a"), files.move("a", "b")
    files.apply(EndVersion, *(("a", arrival + 1) if ended == "tombstone" else ("b", arrival)))
    files.remove("b", purge=True)
    assert first in files.history("a") and files.trash() == ["a"] * (ended == "arrival")


def test_a_move_to_a_hidden_key_is_a_deletion(files):
    files.store("a")
    files.move("a", f"{UPLOADS}sync/removed")
    files.remove(f"{UPLOADS}sync/removed", purge=True)
    assert files.trash() == ["a"]


def test_below_the_level_a_move_is_a_deletion(ledger, drafts):
    files = Files(ledger, drafts)
    files.store("a")
    moved = files.move("a", "b")
    assert files.history("b") == [moved] and files.trash() == ["a"]


def test_old_versions_have_the_number_of_copies_of_the_current_key(files, drafts):
    def copies():
        while files.reader.is_recounting():
            files.apply(Recount)
        return files.reader.copies_of([page.addresses]).get(page.addresses, 0)

    page = drafts.page()
    files.store("old/a", [page])
    files.store("old/a")
    files.apply(SetCopies, "new", 5)
    files.move("old/a", "between/a")
    files.move("between/a", "new/a")
    assert copies() == 5
    files.apply(SetCopies, "old", 1)
    assert copies() == 5
    files.apply(SetCopies, "new", 4)
    assert copies() == 4
    files.move("new/a", "a")
    assert copies() == 0


def test_the_trash_has_a_deleted_folder_once_and_no_renamed_one(files):
    for key in ("gone/a", "gone/sub/b", f"gone/{FOLDER_PART}", "kept/a", "kept/b", "old/a", "old/b"):
        files.store(key)
    for key in ("gone/a", "kept/a", "old/a", "gone/sub/b", f"gone/{FOLDER_PART}"):
        files.remove(key)
    files.move("old/b", "new/b")
    assert files.trash() == ["gone/", "old/a", "kept/a"]
    ((folder, _),) = files.reader.deleted("", 0, 1)
    assert (folder.files, folder.size) == (2, 2000)
    assert files.trash(before=folder.number) == ["old/a", "kept/a"]
    assert files.trash("gone/") == ["gone/sub/", "gone/a"]


def test_a_comparison_follows_only_the_renames_between_its_two_times(files):
    first = files.reader.version("a", files.store("a"))
    moved = files.reader.version("b", files.move("a", "b"))
    pairs = [(first, None), (None, moved)]
    before_move, at_move = moved.stored_ms - 1, moved.stored_ms
    assert files.reader.renames(pairs[:1], from_ms=1, to_ms=at_move) == [(None, moved)]
    assert files.reader.renames(pairs[:1], from_ms=1, to_ms=before_move) == [(None, None)]
    assert files.reader.renames(pairs[1:], from_ms=at_move) == [(None, None)]


def test_old_rows_name_the_current_key_of_their_file_unless_they_are_its_only_version(files):
    start = files.reader.last_row_until(0)
    files.store("single")
    files.store("a")
    files.move("a", "b")
    rows = files.reader.rows_until(start, files.reader.cluster().log_ms, 10)
    assert sorted((is_tombstone, key) for _, is_tombstone, key in rows) == [
        (False, ""),
        (False, "b"),
        (False, "b"),
        (True, "b"),
    ]


@pytest.mark.slow
def test_the_drafts_of_many_saves_are_thinned_and_the_recent_ones_stay(files):
    files.apply(SetSetting, "history_ms", 60 * MINUTE)
    drafts = []
    for _ in range(RECENT_VERSIONS_MAX + 20):
        drafts.append([files.store("draft") for _ in range(3)][1])
        files.move("draft", "document")
    files.ledger.apply(files.drafts.tick(), elapsed_ms=MINUTE)
    cluster = files.reader.cluster()
    gone = deletable(files.reader.stretches("document"), Policy.of(cluster.settings), cluster.log_ms)
    assert len(gone.intersection(drafts[:20])) > 15
    assert gone.isdisjoint(drafts[22:])


def test_a_rename_takes_the_rows_that_have_returned_to_a_key_after_many_other_renames(files):
    first = files.store("a")
    for _ in range(LONG_WALK + 3):
        files.move("a", "b")
        files.move("b", "a")
    files.apply(EndVersion, "a", first + 2)  # the tombstone of the first move
    files.move("a", "c")
    assert first in files.history("c")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_shortcuts_never_change_the_key_of_a_file_whatever_is_deleted(files, monkeypatch, seed):
    monkeypatch.setattr("dfs_core.catalog.moves.LONG_WALK", 1)
    monkeypatch.setattr(Moves, "applying", in_log := Mock(wraps=Moves.applying))
    random, keys = Random(seed), "abcde"
    files.store("a"), files.move("a", "b")
    for _ in range(120):
        key, other = random.sample(keys, 2)
        rows = files.ledger.execute("SELECT key, number FROM version ORDER BY number")
        if rows and random.random() < 0.45:
            files.apply(EndVersion, *random.choice(rows[: random.choice((2, len(rows)))]))
        elif files.reader.current(key) and random.random() < 0.9:
            files.move(key, other)
        else:
            files.store(key)
        rows = files.ledger.execute("SELECT key, number FROM version")
        applying = Moves.applying(*in_log.call_args.args)  # with the applier's own shortcuts
        with closing(open_catalog(files.ledger.path)) as connection:
            expected = [Moves.reading(connection).current_key(*row) for row in rows]
        assert files.reader.latest_keys(rows) == [applying.current_key(*row) for row in rows] == expected


@pytest.mark.parametrize(
    ("key", "watch", "rows", "reason"),
    [
        ("b", 1, [("a", [1])], ""),
        ("b", 2, [("a", [1])], "outdated"),
        ("a", 1, [("a", [1])], "outdated"),
        ("b", 1, [("a", [1, 9])], "outdated"),
        ("b", 1, [("a", [1]), ("b", [3])], "outdated"),  # the current version
        ("b", 1, [], "invalid"),
        ("b", 1, [("a", [1, 1])], "invalid"),
        ("b", 1, [("a", [2**63])], "invalid"),
        ("b", 1, [("", [1])], "invalid"),
    ],
)
def test_judged_versions_are_deleted_only_during_the_watch_of_their_file(files, key, watch, rows, reason):
    files.store("a"), files.store("a"), files.move("a", "b")
    files.apply(WatchHistory, "b")
    assert (
        files.ledger.apply(ExpireJudged(files.drafts.bytes(), key, watch, [2, MINUTE, MINUTE], rows)).reason == reason
    )
    assert (1 in files.history("b")) == bool(reason)


def test_the_tombstone_of_a_move_outlasts_a_judgement_that_has_missed_an_older_row(files):
    first, second, moved = files.store("a"), files.store("a"), files.move("a", "b")
    files.apply(WatchHistory, "b")
    files.apply(ExpireJudged, "b", 1, [2, MINUTE, MINUTE], [("a", [second, moved + 1])])
    assert files.history("b") == [moved, first]
