"""Lifecycle rules delete the same objects and versions as in S3 and MinIO."""

import asyncio

import pytest

from dfs_core.client import KeyEntry
from dfs_core.gateway.s3.buckets import Buckets
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.lifecycle import Lifecycle
from dfs_core.gateway.s3.lifecycle_config import check_lifecycle, read_lifecycle
from dfs_core.gateway.s3.listing import Listings
from dfs_core.gateway.s3.s3_xml import read

DAY_MS = 86_400_000
VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
NAME = "LifecycleConfiguration"


def document(inner: str, expires: str = "<Expiration><Days>1</Days></Expiration>") -> bytes:
    """With one rule."""
    return f"<{NAME}><Rule><Status>Enabled</Status>{expires}{inner}</Rule></{NAME}>".encode()


@pytest.mark.parametrize(
    ("empty", "named"),
    [
        ("<Filter/>", "<Prefix>a/</Prefix>"),
        ("<Filter><Prefix/></Filter>", "<Prefix>a/</Prefix>"),
        ("<Prefix/>", "<Filter><And><Prefix>a/</Prefix></And></Filter>"),
        ("<Prefix>a/</Prefix>", "<Filter><Prefix>a/</Prefix></Filter>"),
    ],
)
def test_a_rule_is_for_the_prefix_that_it_names_anywhere(empty, named):
    for inner in (empty + named, named + empty):
        assert [rule.prefix for rule in read_lifecycle(read(document(inner), NAME))] == ["a/"]
    with pytest.raises(S3Error) as refused:
        read_lifecycle(read(document(f"{named}<Filter><Prefix>b/</Prefix></Filter>"), NAME))
    assert refused.value.code == "MalformedXML"


def test_a_rule_is_for_the_tags_and_sizes_that_it_names():
    tag = "<Tag><Key>keep</Key><Value>no</Value></Tag>"
    sizes = "<ObjectSizeGreaterThan>10</ObjectSizeGreaterThan><ObjectSizeLessThan>20</ObjectSizeLessThan>"

    def fits(inner: str, size: int, tags: str) -> bool:
        (rule,) = read_lifecycle(read(document(f"<Filter>{inner}</Filter>"), NAME))
        return rule.matches(KeyEntry("box/k", 1, size, 0, 0, 0, 0, removed=False, attributes={"x-amz-tagging": tags}))

    assert fits("", 0, "") and fits(tag, 0, "a=b&keep=no")
    assert not fits(tag, 0, "") and not fits(tag, 0, "keep=yes")
    both = f"<And>{tag}{sizes}</And>"
    assert [size for size in (10, 11, 19, 20) if fits(both, size, "keep=no")] == [11, 19]


def test_a_rule_with_an_unknown_part_is_refused_and_stays_if_an_older_release_has_accepted_it():
    found = read(document("<Filter/><DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>"), NAME)
    with pytest.raises(S3Error, match="DelMarkerExpiration"):
        check_lifecycle(found)
    assert [each.days for each in read_lifecycle(found)] == [1]


async def left_after(store, ask, rule, *days):
    """Whether each version of box/k is a removal, after the rule was carried out on these days."""
    assert await ask("PUT", "/box?lifecycle", document(rule, "")) == 200
    buckets, found = Buckets(store), []
    for day in days:
        await Lifecycle(store, buckets, Listings(store, buckets)).apply_rules(["box"], day * DAY_MS)
        found.append([entry.removed for entry in store.versions if entry.key == "box/k"])
    return found


@pytest.fixture
async def removed(store, ask):
    """box/k was stored and removed with versioning."""
    await ask("PUT", "/box")
    await ask("PUT", "/box?versioning", VERSIONED)
    await ask("PUT", "/box/k", b"x")
    await ask("DELETE", "/box/k")


OLD = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>"
TAG = "<Filter><Tag><Key>a</Key><Value>b</Value></Tag></Filter>"


@pytest.mark.usefixtures("removed")
async def test_a_delete_marker_without_older_versions_expires_like_an_object(store, ask):
    rule = f"<Filter/><Expiration><Days>30</Days></Expiration>{OLD}"
    assert await left_after(store, ask, rule, 2, 29, 31) == [[True], [True], []]
    assert await ask("DELETE", "/box") == 204


@pytest.mark.usefixtures("removed")
async def test_a_delete_marker_stays_if_a_rule_is_for_tags_or_older_versions_are_left(store, ask):
    assert await left_after(store, ask, "<Filter/><Expiration><Days>1</Days></Expiration>", 9) == [[False, True]]
    await left_after(store, ask, f"<Filter/>{OLD}", 9)
    assert await left_after(store, ask, f"{TAG}<Expiration><Days>1</Days></Expiration>", 9) == [[True]]
    assert await left_after(store, ask, "<Filter/><Expiration><Days>1</Days></Expiration>", 9) == [[]]


@pytest.mark.parametrize("more", ["", "<Expiration><Days>90</Days></Expiration>"])
async def test_a_rule_may_keep_the_newest_versions_of_any_age(store, ask, more):
    """`mc ilm rule add --noncurrent-expire-newer 2` writes it so."""
    await ask("PUT", "/box")
    await ask("PUT", "/box?versioning", VERSIONED)
    for body in (b"", b"1", b"22", b"333", b"4444"):
        await ask("PUT", "/box/k", body)
    newest = "<NewerNoncurrentVersions>2</NewerNoncurrentVersions>"
    rule = f"<Filter/>{more}<NoncurrentVersionExpiration>{newest}</NoncurrentVersionExpiration>"
    assert await left_after(store, ask, rule, 1) == [[False] * 3]
    assert [entry.size for entry in store.versions if entry.key == "box/k"] == [2, 3, 4]


MARKERS = "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"


@pytest.mark.parametrize("removes_markers", [True, False])
async def test_what_was_deleted_stays_so_when_old_versions_expire(store, ask, removes_markers):
    await ask("PUT", "/box")
    for _ in range(3):
        await ask("PUT", "/box/k", b"x")
    await ask("PUT", "/box?versioning", VERSIONED)
    await ask("DELETE", "/box/k")
    rule = f"<Filter/>{MARKERS * removes_markers}{OLD.replace('>1<', '>7<')}"
    last = [True] * (not removes_markers)
    assert await left_after(store, ask, rule, 1, 8, 9) == [[False] * 3 + [True], last, last]


async def test_a_delete_marker_stays_while_it_hides_a_version(store, ask):
    """Without an id, S3 shows only the newest version, here a removal."""
    await ask("PUT", "/box")
    await ask("PUT", "/box/k", b"x")
    for status in (b"Enabled", b"Suspended"):
        await ask("PUT", "/box?versioning", VERSIONED.replace(b"Enabled", status))
    await ask("DELETE", "/box/k")
    assert await left_after(store, ask, f"<Filter/>{MARKERS}", 1) == [[False, True]]


async def test_one_gateway_runs_the_daily_pass_and_another_takes_over_if_it_stops(store):
    one, other = (Lifecycle(store, Buckets(store), Listings(store, Buckets(store))) for _ in range(2))

    async def turns(*hours: int) -> list[bool]:
        """Return whether the first gateway claims the pass at that time."""
        found = []
        for hour in hours:
            store.now_ms = DAY_MS + hour * 3_600_000
            found.append(await one.take_turn() > 0)
        return found

    store.now_ms = DAY_MS
    assert sorted(map(bool, await asyncio.gather(one.take_turn(), other.take_turn()))) == [False, True]
    assert await turns(3, 5) == [False, True], "nobody has ended the first turn"
    await one.end_turn()
    assert await turns(10, 24, 29) == [False, False, True]
