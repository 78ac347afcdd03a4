"""The expiry of versions and uploads."""

import os
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from dfs_core.catalog import apply_files, deletion_costs
from dfs_core.encoding.commands import (
    Commit,
    EndVersion,
    Expire,
    ExpireJudged,
    LockVersion,
    RaiseLevel,
    Remove,
    SetSetting,
    Tick,
    encode_batch,
    encode_command,
)
from dfs_core.errors import NoMajority
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry
from dfs_core.model.copies.layout import FEATURE_LEVEL, LEVEL_LONG_HISTORIES
from dfs_core.model.history import version_retention
from dfs_core.model.ids import FOLDER_PART
from dfs_core.replication.files.writer import BytesSource
from dfs_core.replication.workers import expiry, expiry_search
from dfs_core.replication.workers.expiry import ExpiryWorker
from tests.support.clock import ManualClock
from tests.support.context import context

from ..chunk_world import KeptInMemory
from ..file_world import Files

DAY, MINUTE = 86_400_000, 60_000


class Bench:
    """The worker over a catalog whose log decides at once."""

    def __init__(self, folder):
        self.files, self.clock = Files(folder), ManualClock()
        self.log = self.files.log
        self.state = KeptInMemory()
        self.restart()

    def restart(self):
        own = context(consensus=self.log, catalog=self.files.catalog, clock=self.clock, token=os.urandom)
        self.expiry = ExpiryWorker(own, self.files.reader, self.state)

    def pass_time(self, log_ms):
        """In entries of a minute each, the longest that an entry may count."""
        minutes, rest = divmod(log_ms, MINUTE)
        first = self.files.applier.applied_index + 1
        self.files.applier.apply(
            [
                LogEntry(index, 1, COMMAND, encode_batch(elapsed_ms, [encode_command(Tick(os.urandom(16)))]))
                for index, elapsed_ms in enumerate([MINUTE] * minutes + [rest] * (rest > 0), first)
            ]
        )

    async def expire(self):
        """One step; returns how many commands were applied."""
        before = self.expiry.stats.done
        worked = await self.expiry.step()
        assert worked or self.expiry.stats.done == before
        return self.expiry.stats.done - before

    def store(self, key, count=1):
        ids = [os.urandom(16) for _ in range(count)]
        self.log.apply(*(Commit(each, each, key, 1, 1, 0, b"token", b"head", [], 0, 0, b"", 1) for each in ids))

    async def set_folder(self, bucket, **attributes):
        """Store the entry of a bucket's folder, as the S3 endpoint and the shell do."""
        given = tuple(sorted((f"dfs-{name}", text) for name, text in attributes.items()))
        await self.files.upload(BytesSource(b""), 0, key=f"{bucket}/{FOLDER_PART}", attributes=lambda: given)

    def save(self, key, content, **more):
        """Store a version with a chosen content, a second after the last one."""
        id_ = os.urandom(16)
        commit = Commit(id_, id_, key, 1, 1, 0, str(content).encode(), b"head", [], 0, 0, b"", 1)
        assert self.log.apply(replace(commit, **more), elapsed_ms=1000).reason == ""

    def move(self, old, new):
        source = self.files.catalog.current(old)
        self.save(new, source.content_token.decode(), source_key=old, source_version=source.number, moves=True)

    def forget(self, key, *numbers):
        for number in numbers:
            assert self.log.apply(EndVersion(os.urandom(16), key, number)).reason == ""

    async def finish(self):
        while await self.expiry.step():
            pass

    def remove(self, key):
        self.log.apply(Remove(os.urandom(16), key, 1))

    def keep(self, **values):
        for name, value in values.items():
            assert self.log.apply(SetSetting(os.urandom(16), name, value)).reason == ""

    def numbers(self, key):
        return [version.number for version in self.files.catalog.history(key, 10_000)]


@pytest.fixture
async def bench(tmp_path):
    made = Bench(tmp_path)
    await made.files.found()
    yield made
    await made.files.close()


@pytest.fixture
async def expiring(bench):
    bench.keep(history_versions=2, history_ms=MINUTE, removed_ms=MINUTE)
    bench.log.commands.clear()
    return bench


async def test_versions_that_the_policy_no_longer_keeps_expire_in_one_step_of_the_leader(expiring):
    for key in ("a", "b"):
        expiring.store(key, 4)
    expiring.store("removed")
    expiring.remove("removed")
    assert await expiring.expire() == 0, "all of it is young"
    expiring.pass_time(MINUTE)
    expiring.log.leads = False
    assert await expiring.expire() == 0
    expiring.log.leads = True
    assert await expiring.expire() == 3
    assert [expiring.numbers(key) for key in ("a", "b", "removed")] == [[4, 3], [8, 7], []]
    expiring.log.commands.clear()
    assert await expiring.expire() == 0
    assert expiring.log.commands == []


async def test_versions_do_not_age_while_the_cluster_is_off(expiring):
    expiring.store("a", 4)
    expiring.log.apply(Tick(os.urandom(16)), elapsed_ms=60 * DAY)  # an entry counts for a minute at most
    expiring.keep(history_ms=2 * MINUTE)
    assert await expiring.expire() == 0


async def test_steps_read_a_limited_number_of_keys_and_go_through_all_in_turn(expiring, monkeypatch):
    monkeypatch.setattr(expiry_search, "STEP_VERSIONS", 7)
    for number in range(20):
        expiring.store(f"k{number:02}", 3)
    expiring.pass_time(MINUTE)
    applied = [await expiring.expire() for _ in range(15)]
    assert max(applied) <= 3
    assert sum(applied) == 20
    expiring.store("k00", 1)
    expiring.pass_time(MINUTE)
    assert sum([await expiring.expire() for _ in range(15)]) == 1


async def test_only_files_that_are_due_are_examined_also_after_a_restart(expiring, monkeypatch):
    monkeypatch.setattr(expiry, "SAVE_ROWS", 1)
    for number in range(10):
        expiring.store(f"old{number}", 2)
    expiring.pass_time(MINUTE)
    assert await expiring.expire() == 0
    monkeypatch.setattr(expiry_search, "deletable", examined := Mock(wraps=expiry_search.deletable))
    expiring.store("old0", 1)
    expiring.store("single")
    assert await expiring.expire() == 1
    expiring.restart()
    expiring.pass_time(MINUTE)
    assert await expiring.expire() == 0
    assert {call.args[0][0].key for call in examined.call_args_list} == {"old0"}
    expiring.keep(history_versions=1)
    assert await expiring.expire() == 10


@pytest.mark.parametrize(("history_ms", "removed_ms"), [(MINUTE, 3 * MINUTE), (3 * MINUTE, MINUTE)])
async def test_each_row_expires_when_it_is_due_without_a_pass(expiring, history_ms, removed_ms):
    expiring.keep(history_ms=history_ms, removed_ms=removed_ms)
    await expiring.expire()
    expiring.store("edited", 3)
    expiring.store("removed")
    expiring.remove("removed")
    for passed_ms in range(0, 4 * MINUTE, MINUTE):
        await expiring.expire()
        assert len(expiring.numbers("edited")) == (3 if passed_ms < history_ms else 2)
        assert len(expiring.numbers("removed")) == (2 if passed_ms < removed_ms else 0)
        expiring.pass_time(MINUTE)


async def test_a_step_proposes_a_limited_number_of_versions_and_again_if_there_was_no_majority(expiring, monkeypatch):
    monkeypatch.setattr(expiry, "STEP_COMMANDS", 3)
    for number in range(8):
        expiring.store(f"k{number}", 3)
    expiring.pass_time(MINUTE)
    expiring.log.failure = NoMajority([])
    with pytest.raises(NoMajority):
        await expiring.expire()
    expiring.log.failure = None
    assert [await expiring.expire() for _ in range(4)] == [3, 3, 2, 0]


async def test_a_key_with_many_versions_is_finished_in_consecutive_steps(expiring, monkeypatch):
    revision = expiring.files.catalog.layout().revision
    assert not expiring.log.apply(RaiseLevel(os.urandom(16), LEVEL_LONG_HISTORIES, revision)).reason
    monkeypatch.setattr(deletion_costs, "ENTRY_COST_MAX", 100)
    expiring.store("busy", 207)
    expiring.store("other", 3)
    expiring.pass_time(MINUTE)
    while await expiring.expire():
        pass
    assert (len(expiring.numbers("busy")), len(expiring.numbers("other"))) == (2, 2)
    proposed = [len(command.numbers) for command in expiring.log.commands if isinstance(command, Expire)]
    planned = [len(command.rows[0][1]) for command in expiring.log.commands if isinstance(command, ExpireJudged)]
    assert sorted(proposed + planned) == [1, 5, 100, 100]
    assert planned


async def test_a_long_history_that_stays_is_not_examined_again_for_each_step_of_a_cursor(expiring, monkeypatch):
    monkeypatch.setattr(expiry_search, "STEP_VERSIONS", 5)
    await expiring.expire()
    expiring.store("busy", 50)
    with patch.object(expiry_search, "deletable", wraps=expiry_search.deletable) as judged:
        while await expiring.expiry.step():
            pass
    assert judged.call_count == 1
    expiring.pass_time(MINUTE)
    while await expiring.expiry.step():
        pass
    assert len(expiring.numbers("busy")) == 2


async def test_parts_of_an_unfinished_multipart_upload_are_purged(expiring, monkeypatch):
    monkeypatch.setattr(expiry, "PARTS_KEPT_MS", 30 * MINUTE)
    monkeypatch.setattr(expiry, "STEP_COMMANDS", 3)
    expiring.keep(history_ms=60 * MINUTE)
    for key in ("a", "‛uploads/old/1", "‛uploads/old/2", "‛uploads/old/2", "‛uploads/old/3", "‛uploads/old/4"):
        expiring.store(key)
    expiring.store("‛uploads/slow/1")
    expiring.pass_time(29 * MINUTE)
    assert await expiring.expire() == 0
    expiring.store("‛uploads/slow/2")
    expiring.pass_time(MINUTE)
    assert await expiring.expire() == 0, "looked a minute ago"
    expiring.pass_time(9 * MINUTE)
    assert [await expiring.expire() for _ in range(3)] == [3, 1, 0]
    assert expiring.files.catalog.names("", "", 10) == ["a", "‛uploads/slow/1", "‛uploads/slow/2"]
    assert expiring.numbers("‛uploads/old/2") == []


async def test_versions_visible_in_a_versioned_s3_bucket_never_expire(expiring):
    assert (
        expiring.log.apply(RaiseLevel(os.urandom(16), FEATURE_LEVEL, expiring.files.catalog.layout().revision)).reason
        == ""
    )
    for bucket in ("box", "other"):
        await expiring.set_folder(bucket, created="1")
        expiring.store(f"{bucket}/k", 4)
    hidden = expiring.numbers("box/k")[1:]
    await expiring.set_folder("box", created="1", versioning="Enabled")
    for _ in range(4):  # the shell changes the folder's permissions
        await expiring.set_folder("box")
    expiring.store("box/k", 5)
    for key in ("box/k", "other/k"):
        expiring.remove(key)
    before = expiring.numbers("box/k")
    expiring.pass_time(MINUTE)
    while await expiring.expire():
        pass
    assert expiring.numbers("box/k") == [number for number in before if number not in hidden]
    assert expiring.numbers("other/k") == []
    expiring.remove(f"box/{FOLDER_PART}")  # the bucket is deleted
    expiring.pass_time(MINUTE)
    while await expiring.expire():
        pass
    assert expiring.numbers("box/k") == []


async def test_a_tombstone_stays_as_long_as_a_locked_version_before_it(expiring):
    expiring.log.apply(RaiseLevel(os.urandom(16), FEATURE_LEVEL, expiring.files.catalog.layout().revision))
    expiring.store("a", 3)
    (locked,) = expiring.numbers("a")[1:2]
    lock = LockVersion(os.urandom(16), "a", locked, "compliance", 1, 3 * MINUTE, -1)
    assert expiring.log.apply(lock).reason == ""
    expiring.remove("a")
    removal = expiring.numbers("a")[0]
    expiring.pass_time(MINUTE)
    assert await expiring.expire() == 1
    assert expiring.numbers("a") == [removal, locked]
    expiring.pass_time(3 * MINUTE)
    assert await expiring.expire() == 1
    assert expiring.numbers("a") == []


# -- Long histories, which are judged once for many log entries

LONG = "box/long"


@pytest.fixture
async def planning(expiring, monkeypatch):
    """The file LONG has the versions 1 to 40, each with its number as content, and a log entry deletes five."""
    expiring.log.apply(RaiseLevel(os.urandom(16), FEATURE_LEVEL, expiring.files.catalog.layout().revision))
    monkeypatch.setattr(deletion_costs, "ENTRY_COST_MAX", 5)
    for number in range(1, 41):
        expiring.save(LONG, number)
    return expiring


async def delete_first_batch(bench):
    bench.pass_time(MINUTE)
    while 1 in bench.numbers(LONG):
        assert await bench.expiry.step()
    assert bench.numbers(LONG)[-1] == 6


def before_next_proposal(bench, change):
    """Let `change` reach the log after the leader has built its next command."""

    async def propose(command):
        del bench.log.propose
        change()
        return await bench.log.propose(command)

    bench.log.propose = propose


async def test_no_log_entry_judges_a_long_history_and_other_changes_do_not_repeat_the_judgement(planning, monkeypatch):
    monkeypatch.setattr(apply_files, "expired", in_log := Mock(wraps=apply_files.expired))
    await delete_first_batch(planning)
    monkeypatch.setattr(expiry_search, "deletable", by_leader := Mock(wraps=expiry_search.deletable))
    while 38 in planning.numbers(LONG):
        planning.save(LONG, os.urandom(8))
        planning.save("other", 0)
        planning.forget("other", *planning.numbers("other"))
        assert await planning.expire() == 1
    assert (in_log.call_count, by_leader.call_count) == (0, 0)


def move_away_delete_and_return(bench):
    bench.move(LONG, "away")
    tombstone = bench.numbers(LONG)[0]
    bench.forget(LONG, *range(39, 10, -1))
    bench.forget(LONG, tombstone)


CHANGES = {
    "more versions": (lambda bench: bench.keep(history_versions=35), range(6, 41)),
    "a longer time": (lambda bench: bench.keep(history_ms=DAY), range(6, 41)),
    "the newest versions are deleted": (lambda bench: bench.forget(LONG, *range(40, 10, -1)), [9, 10]),
    "all but the newest are deleted": (lambda bench: bench.forget(LONG, *range(39, 10, -1)), [10, 40]),
    "a deletion during a rename": (move_away_delete_and_return, [10, 40]),
    "a lock": (lambda bench: bench.log.apply(LockVersion(os.urandom(16), LONG, 7, "-", 0, 0, 1)), [7, 39, 40]),
}


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(("change", "kept"), CHANGES.values(), ids=CHANGES)
async def test_a_change_between_two_batches_keeps_what_the_rules_then_keep(planning, change, kept, is_late):
    await delete_first_batch(planning)
    if is_late:
        before_next_proposal(planning, lambda: change(planning))
    else:
        change(planning)
    await planning.finish()
    assert sorted(planning.numbers(LONG)) == [*kept]


async def test_a_replaced_file_that_a_rename_leaves_behind_between_two_batches_keeps_its_newest_versions(planning):
    planning.save("draft", "draft")
    planning.move("draft", LONG)
    planning.save(LONG, "edited")
    await delete_first_batch(planning)
    while 35 in planning.numbers(LONG):
        assert await planning.expiry.step()
    before_next_proposal(planning, lambda: planning.move(LONG, "draft"))
    await planning.finish()
    assert planning.numbers(LONG)[-2:] == [40, 39]


async def test_a_removed_file_that_returns_between_two_batches_keeps_its_newest_versions(planning):
    planning.remove(LONG)
    await delete_first_batch(planning)
    planning.forget(LONG, 41)
    await planning.finish()
    assert planning.numbers(LONG) == [40, 39]


async def test_a_restore_between_two_batches_saves_the_history_of_a_removed_file(planning):
    planning.remove(LONG)
    await delete_first_batch(planning)
    planning.save(LONG, 40)
    await planning.finish()
    assert {42, 41, 40} <= {*planning.numbers(LONG)}


async def test_a_versioned_bucket_that_returns_between_two_batches_keeps_its_versions(planning):
    await planning.set_folder("box", created="1", versioning="Enabled")
    for number in range(42, 50):
        planning.save(LONG, number)
    planning.remove(entry := f"box/{FOLDER_PART}")
    await delete_first_batch(planning)
    planning.forget(entry, planning.numbers(entry)[0])
    await planning.finish()
    assert sorted(planning.numbers(LONG)) == [40, *range(42, 50)]


async def test_the_version_that_reaches_the_age_of_the_history_between_two_batches_stays(planning):
    planning.keep(history_ms=10 * MINUTE)
    with patch.multiple(version_retention, THINNED_ABOVE=1, RECENT_VERSIONS_MAX=1):
        planning.pass_time(8 * MINUTE)
        while len(planning.numbers(LONG)) == 40:
            assert await planning.expiry.step()
        planning.pass_time(10 * MINUTE - (8 * MINUTE + 20_000))
        await planning.finish()
    assert 20 in planning.numbers(LONG)


async def test_a_long_history_is_finished_after_a_failed_proposal_or_a_restart(planning, monkeypatch):
    monkeypatch.setattr(expiry, "SAVE_ROWS", 0)
    await delete_first_batch(planning)
    planning.log.failure = NoMajority([])
    with pytest.raises(NoMajority):
        await planning.expire()
    planning.log.failure = None
    assert await planning.expire() == 1
    planning.restart()
    await planning.finish()
    assert planning.numbers(LONG) == [40, 39]


async def test_a_long_history_is_thinned_although_it_loses_every_watch(planning):
    planning.pass_time(MINUTE)
    for _ in range(expiry.PLAN_ATTEMPTS + 1):
        planning.forget(LONG, planning.numbers(LONG)[2])
        await planning.expiry.step()
    assert 1 not in planning.numbers(LONG)
