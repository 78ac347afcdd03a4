"""Patterns for keys: what they match, and how little of the cluster they list."""

import pytest

from dfs_core.cli.key_patterns import matcher
from dfs_core.encoding.control_messages import ListKeys, ListLevel
from dfs_core.errors import InvalidInput


@pytest.mark.parametrize(
    ("pattern", "matches", "others"),
    [
        ("a/*.x", ["a/b.x", "a/.x", "a/b\n.x"], ["a/b/c.x", "a/b.X", "b/a/b.x"]),
        ("a/**.x", ["a/b.x", "a/b/c/d.x"], ["a.x"]),
        ("a**z", ["az", "a/z", "ab/c/dz"], ["b/az"]),
        ("**/b", ["b", "a/a/b"], ["ab"]),
        ("[!a]?", ["bc", "u\u0308c"], ["ac", "b/"]),
        (r"\[1]*", ["[1]a"], ["1a"]),
        ("[a", [], ["[a", "a"]),
    ],
)
def test_wildcards(pattern, matches, others):
    assert [*filter(matcher(pattern), [*matches, *others])] == matches


def test_a_pattern_that_would_take_very_long_is_refused():
    with pytest.raises(InvalidInput):
        matcher("a**" * 30)


async def test_only_folders_that_can_contain_a_match_are_listed(at, world):
    for key in ("p/a1/x", "p/a1/deep/x", "p/a2/y", "p/b1/x", "q/a1/x"):
        await world.client.store(key, b"")
    world.requests.clear()
    assert (await at("ls", "p/?1/x*")).out == "p/a1/x\np/b1/x\n"
    assert [request.prefix for request in world.asked(ListLevel)] == ["p/", "p/a1/x", "p/b1/x"]
    assert all(request.prefix.startswith("p/?1/x*") for request in world.asked(ListKeys))


async def test_ls_on_a_terminal_reads_only_one_level(at, world):
    for key in ("p/a", "p/deep/x", "p/deep/y"):
        await world.client.store(key, b"")
    world.requests.clear()
    assert (await at("ls", "p", terminal=True)).out == "p/a\np/deep/\n"
    assert [request.prefix for request in world.asked(ListLevel)] == ["p/"]
    assert {request.limit for request in world.asked(ListKeys)} == {1}


async def test_a_removed_key_still_wins_over_a_pattern(at, world):
    for key in ("a[1]", "a1"):
        await world.client.store(key, b"")
    assert [(await at("rm", "a[1]")).code for _ in range(2)] == [0, 3]
    assert (await at("ls")).out == "a1\n"
