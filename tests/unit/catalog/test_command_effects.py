"""The record of a segment gives the current files to a program that knows no rule of the catalog."""

from contextlib import closing
from random import Random

import msgspec
import pytest
from msgspec.structs import asdict, replace

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.command_effects import Effect, EffectRecorder, RecordedVersion
from dfs_core.catalog.folder_queries import folder_entry_count
from dfs_core.catalog.snapshot import write_snapshot
from dfs_core.encoding.commands import CommitLocked, EndVersion, Expire, LockVersion, MarkRemoved, PurgePlanned
from dfs_core.util.zstd import zstd

KEYS = "abcd"
CURRENT = (
    "SELECT key, version_id, size, mtime_ns, mode, page_count, sealed"
    " FROM current JOIN version USING (key, number) JOIN head USING (number)"
)


def recorded(ledger, after, applier=None):
    """Return the effects and the reverted versions of the entries after the log index `after`."""
    with closing(EffectRecorder(ledger.path, applier or ledger.applier, after, folder_entry_count())) as recorder:
        assert recorder.add(ledger.entries[after:])
    effects, reverted = recorder.record()
    return zstd.decompress(effects), reverted


def follow(ledger, after, files, pages):
    """Update `files` and `pages` by the record of the entries after `after`, as docs/internals/format.md says."""
    effects, reverted = recorded(ledger, after)
    commands = [each for entry in ledger.entries[after:] for each in msgspec.msgpack.decode(entry.data)["commands"]]
    for command, effect in zip(commands, effects, strict=True):
        if effect & Effect.PAGES:
            for page in command.get("pages") or [command["page"]]:
                pages[command.get("upload") or command["version_id"], page["number"]] = page["addresses"]
        if effect & Effect.CURRENT:
            files[command["key"]] = tuple(command[name] for name in RecordedVersion.__annotations__)
        if effect & Effect.GONE:
            files.pop(command["key"], None)
        if effect & Effect.SOURCE_GONE:
            files.pop(command["source_key"], None)
    files.update((each.key, each) for each in reverted)


def any_command(ledger, drafts, sent):
    """Return a command that may be refused, or may repeat an earlier one or its version id with other contents."""
    random = drafts.random
    key, other = random.sample(KEYS, 2)
    number, source = (
        random.choice([each.number for each in ledger.reader.history(name, 3)] or [1]) for name in (key, other)
    )
    upload = b"upload %09d" % (len(sent) // 12)
    commit = drafts.commit(key, [drafts.page()] * random.randrange(2), expects=random.choice((-1, -1, number)))
    return random.choice(
        [
            commit,
            commit,
            CommitLocked(**asdict(commit), hold=random.random() < 0.2),
            replace(commit, source_key=other, source_version=source, moves=random.random() < 0.7),
            replace(commit, version_id=upload, pages=[drafts.page(2)], page_count=2),
            replace(commit, id=upload, version_id=upload),
            drafts.refer(upload),
            drafts.refer(upload, drafts.page(random.choice((1, 2**64 - 1)))),
            drafts.abandon(upload),
            drafts.remove(key, purge=random.random() < 0.3),
            PurgePlanned(drafts.bytes(), key, number),
            MarkRemoved(drafts.bytes(), key, 1, random.choice((-1, number))),
            EndVersion(drafts.bytes(), key, number),
            EndVersion(drafts.bytes(), key, number),
            LockVersion(drafts.bytes(), key, number, "-", 0, 0, hold=0),
            Expire(drafts.bytes(), key, [number]),
            random.choice(sent[-20:] or [commit]),
        ]
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_the_record_gives_the_current_versions_and_their_pages(raised, drafts, seed):
    random, sent, files, pages = Random(seed), [], {}, {}
    drafts.random = random
    for name, value in (("history_versions", 1), ("history_ms", 0), ("removed_ms", 1000)):
        assert raised.apply(drafts.set_setting(name, value)).reason == ""
    for _ in range(50):
        after = len(raised.entries)
        for _ in range(random.randrange(5)):
            sent += (batch := [any_command(raised, drafts, sent) for _ in range(random.randrange(1, 4))])
            raised.results(*batch, elapsed_ms=60_000)
            if random.random() < 0.05:
                raised.reopen()
        follow(raised, after, files, pages)
        assert sorted(files.values()) == sorted(raised.execute(CURRENT))
        assert all(pages[row[:2]] == row[2] for row in raised.execute("SELECT version_id, number, addresses FROM page"))


def test_only_the_first_of_repeated_commits_counts_as_stored(raised, drafts):
    after, first = len(raised.entries), drafts.commit("a")
    raised.results(first, replace(first, key="b"))
    raised.results(drafts.commit("a"), first, drafts.commit("a", expects=0))
    assert recorded(raised, after) == (bytes([Effect.STORED, 0, Effect.STORED | Effect.CURRENT, 0, 0]), [])


def test_deleting_old_versions_adds_the_current_ones_only_for_a_node_that_has_not_seen_it(raised, drafts, tmp_path):
    old = raised.apply(drafts.commit("a")).version
    raised.apply(drafts.commit("a"))
    after = len(raised.entries)
    assert raised.apply(EndVersion(drafts.bytes(), "a", old)).reason == ""
    assert recorded(raised, after)[1] == []
    write_snapshot(raised.path, tmp_path / "snapshot")
    with closing(Applier(tmp_path / "other.sqlite")) as other:
        other.install(tmp_path / "snapshot")
        assert recorded(raised, after, other)[1] == raised.execute(CURRENT)
