"""Queries at an earlier point in time, compared with a replay of the log."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dfs_core.catalog import folder_queries
from dfs_core.model.ids import FOLDER_PART

KEYS = [
    "a", "a/1", "a/2", "a/b/1", "a/b/2", "a-", "ab/c/d", "b", "b/ä/1", "b/ä/2", "b/‛folder",
    "\U0010ffff/x", "\U0010ffff",
]  # fmt: skip
BEGAN_MS = 1_700_000_000_000
LONGEST_MS = 1_000


class Story:
    """Random stores and removals. The clocks of the nodes differ, so times do not always ascend."""

    def __init__(self, ledger, drafts):
        self.reader, self._steps, current = ledger.reader, [], set()
        for number in range(1, 401):
            key, wall_ms = drafts.random.choice(KEYS), BEGAN_MS + 2 * number + drafts.random.randrange(200)
            if key in current and drafts.random.random() < 0.5:
                ledger.apply(drafts.remove(key, wall_ms=wall_ms))
                current.discard(key)
                self._steps.append((key, number, wall_ms, None))
            else:
                ledger.apply(drafts.commit(key, size=number, wall_ms=wall_ms))
                current.add(key)
                self._steps.append((key, number, wall_ms, number))

    def state(self, at_ms):
        """Key, version and size of what was there."""
        newest = {key: (key, number, size) for key, number, wall_ms, size in self._steps if wall_ms <= at_ms}
        return sorted((one for one in newest.values() if one[2]), key=lambda one: one[0].encode())


@pytest.fixture
def story(ledger, drafts):
    return Story(ledger, drafts)


moments = st.integers(BEGAN_MS - 1, BEGAN_MS + LONGEST_MS)
prefixes = st.sampled_from(["", "a", "a/", "a/b/", "b/ä", "\U0010ffff", "nothing"])


def facts(versions):
    return [(version.key, version.number, version.size) for version in versions]


@pytest.mark.slow
def test_a_listing_at_a_point_in_time_matches_the_replayed_log(story):
    @settings(max_examples=150, deadline=None)
    @given(at_ms=moments, prefix=prefixes, limit=st.sampled_from([1, 3, 1000]))
    def check(at_ms, prefix, limit):
        wanted = [one for one in story.state(at_ms) if one[0].startswith(prefix)]
        found, names = [], []
        while page := story.reader.list(prefix, found[-1].key if found else "", limit, at_ms=at_ms, heads=True):
            assert all(version.head for version in page)
            found += page
        while some := story.reader.names(prefix, names[-1] if names else "", limit, at_ms=at_ms):
            names += some
        assert facts(found) == wanted
        assert names == [key for key, _, _ in wanted]
        assert facts(story.reader.find("/b", "", 1000, at_ms=at_ms)) == [
            one for one in story.state(at_ms) if "/b" in one[0]
        ]

    check()


def test_a_delimited_listing_at_a_point_in_time_has_the_folders_that_had_files_then(story):
    @settings(max_examples=150, deadline=None)
    @given(at_ms=moments, prefix=prefixes, limit=st.sampled_from([1, 3, 1000]))
    def check(at_ms, prefix, limit):
        wanted = []
        for key, number, _ in story.state(at_ms):
            if key.startswith(prefix):
                name, slash, _ = key[len(prefix) :].partition("/")
                one = prefix + name + slash if slash else (key, number)
                wanted += [one] if one not in wanted else []
        found = []
        while page := story.reader.list_with_delimiter(
            prefix, "" if not found else found[-1] if isinstance(found[-1], str) else found[-1][0], limit, at_ms=at_ms
        ):
            found += [one if isinstance(one, str) else (one.key, one.number) for one in page]
        assert found == wanted

    check()


@pytest.mark.slow
def test_folders_are_as_large_as_all_files_in_them(story, monkeypatch):
    monkeypatch.setattr(folder_queries, "BLOCK_KEYS", 3)

    @settings(max_examples=150, deadline=None)
    @given(at_ms=moments | st.just(0), prefix=st.sampled_from(["", "a/", "a/b/", "b/", "nothing/"]))
    def check(at_ms, prefix):
        wanted = {}
        for key, _, size in story.state(at_ms or BEGAN_MS + LONGEST_MS):
            if key.startswith(prefix):
                name, slash, _ = key[len(prefix) :].partition("/")
                files, total = wanted.get(prefix + name + slash if slash else prefix, (0, 0))
                wanted[prefix + name + slash if slash else prefix] = files + (FOLDER_PART not in key), total + size
        found, after = {}, ""
        while True:
            part, after = story.reader.folder_sums(prefix, after, 1, at_ms=at_ms)
            for folder, files, size in part:
                before = found.get(folder, (0, 0))
                found[folder] = before[0] + files, before[1] + size
            if not after:
                break
        assert found == wanted

    check()


def test_changes_between_two_points_in_time_are_the_difference_of_their_listings(story):
    @settings(max_examples=150, deadline=None)
    @given(both=st.tuples(moments, moments), to_now=st.booleans(), prefix=prefixes, limit=st.sampled_from([1, 3, 1000]))
    def check(both, to_now, prefix, limit):
        from_ms, to_ms = min(both), 0 if to_now else max(both)
        then, now = (
            {one[0]: one for one in story.state(at_ms or BEGAN_MS + LONGEST_MS) if one[0].startswith(prefix)}
            for at_ms in (from_ms, to_ms)
        )
        keys = sorted({key for key in {*then, *now} if then.get(key) != now.get(key)}, key=str.encode)
        found = []
        while page := story.reader.changes(prefix, found[-1][0] if found else "", limit, from_ms=from_ms, to_ms=to_ms):
            for pair in page:
                old, new = (facts([one])[0] if one else None for one in pair)
                found.append(((old or new)[0], old, new))
        assert found == [(key, then.get(key), now.get(key)) for key in keys]

    check()
