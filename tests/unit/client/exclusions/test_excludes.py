"""Exclude patterns of `store -r`, with git itself as the reference."""

import itertools
import os
import subprocess

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.exclusions.gitignore_pattern import Pattern
from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem, Root, Walked, walk
from dfs_core.sync.tree_diff import IgnoredKeys
from tests.support.programs import found
from tests.unit.client.conftest import fill, write

CACHE_TAG = "Signature: 8a477f597d28d172789f06886806bc55\n# made by a test"


def stored(folder, *patterns, caches=False):
    items = list(walk(Root(str(folder), "t", True), Walked(excluded=Excluded(patterns, caches))))
    assert not [item for item in items if isinstance(item, Problem)]
    return [item.key.removeprefix("t/") for item in items if isinstance(item, Found)]


@pytest.mark.parametrize("git", ["p/.git", "p/.git/modules/build", "p/bare"])
@pytest.mark.parametrize("as_option", [False, True])
def test_a_pattern_applies_inside_a_git_directory_only_if_it_names_it(tmp_path, git, as_option):
    own = [f"{git}/{name}" for name in ("HEAD", "logs/HEAD", "objects/pack/a.pack", "refs/heads/build/a", "tree/.git")]
    fill(tmp_path, *own, "p/logs/a", "p/build/a", f"{git}/tree/build/a", f"{git}/hooks/a", f"{git}/lfs/a")
    patterns = ["logs", "build/", "*.pack", "p/**/HEAD", f"{git}/hooks", "**/.git/**/lfs", "**/bare/lfs"]
    if not as_option:
        write(tmp_path / ".dfsignore", "\n".join(patterns))
    assert [name for name in stored(tmp_path, *patterns * as_option) if name != ".dfsignore"] == own
    assert stored(tmp_path / "p", ".git", "bare", "a") == []


def test_dfsignore_files_apply_to_their_folder_and_options_override_them(tmp_path):
    fill(tmp_path, "a.log", "x/a.log", "x/b.txt", "y/b.txt")
    write(tmp_path / ".dfsignore", "*.log\n")
    write(tmp_path / "x/.dfsignore", "!a.log\n/b.txt\n")
    assert stored(tmp_path) == [".dfsignore", "x/.dfsignore", "x/a.log", "y/b.txt"]
    assert stored(tmp_path, "!b.txt") == [".dfsignore", "x/.dfsignore", "x/a.log", "x/b.txt", "y/b.txt"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "latin-1"])
def test_pattern_files_can_have_any_encoding_and_line_ends(tmp_path, encoding):
    fill(tmp_path, "a.tmp", "für.txt", "b")
    name = "für.txt" if encoding != "latin-1" else "*.txt"
    (tmp_path / ".dfsignore").write_bytes(f"# für uns\r\n*.tmp\r\n{name}\r\n".encode(encoding))
    assert stored(tmp_path) == [".dfsignore", "b"]


@pytest.mark.parametrize("appended", [b"*.key\n", b"*.keys\n", b"*.keys\r\n"])
@pytest.mark.parametrize("saved", ["*.tmp\r\n", "# no line end"])
def test_a_pattern_that_echo_has_appended_to_utf_16_stops_the_directory(tmp_path, saved, appended):
    fill(tmp_path, "a.key", "a.keys")
    (tmp_path / ".dfsignore").write_bytes(saved.encode("utf-16") + appended)
    (problem,) = walk(Root(str(tmp_path), "t", True))
    assert "another encoding" in str(problem.error)


def test_files_that_cannot_be_stored_can_be_excluded(tmp_path):
    fill(tmp_path, "a")
    (tmp_path / "dangling").symlink_to("nowhere")
    os.mkfifo(tmp_path / "pipe")
    assert stored(tmp_path, "dangling", "pipe") == ["a"]


def test_caches_are_excluded_on_request(tmp_path):
    fill(tmp_path, "a", "cache/b", "no cache/CACHEDIR.TAG")
    write(tmp_path / "cache/CACHEDIR.TAG", CACHE_TAG)
    assert stored(tmp_path, caches=True) == ["a", "no cache/CACHEDIR.TAG"]
    assert len(stored(tmp_path)) == 4


def test_a_folder_with_too_many_patterns_is_omitted_with_a_reason(tmp_path):
    write(tmp_path / "x/.dfsignore", "a\n" * 600_000)
    fill(tmp_path, "x/a", "b")
    stored_file, problem = walk(Root(str(tmp_path), "t", True))
    assert isinstance(stored_file, Found)
    assert isinstance(problem, Problem)


def test_folders_can_be_included_again_with_some_of_their_files(tmp_path):
    fill(tmp_path, "data/a.bin", "data/b.csv", "data/sub/c.csv", "data/sub/d.bin", "foo/a.txt", "foo/sub/b.txt")
    found = stored(tmp_path, "data/**", "!data/**/", "!data/**/*.csv", "foo/**/")
    assert found == ["data/b.csv", "data/sub/c.csv", "foo/a.txt"]


def test_what_is_included_is_stored_although_a_folder_above_it_is_excluded(tmp_path):
    fill(tmp_path, "a.png", "a.txt", "docs/b.png", "docs/deep/c.png", "docs/c.txt", "build/keep/out", "build/o")
    write(tmp_path / "cache/CACHEDIR.TAG", CACHE_TAG)
    fill(tmp_path, "cache/d.png", "build/keep/.dfsignore")

    def included(*includes: str, excludes: tuple[str, ...] = ("*",)) -> list[str]:
        how = Walked(folders=True, excluded=Excluded(excludes, caches=True, includes=includes))
        return [item.key.removeprefix("t/") for item in walk(Root(str(tmp_path), "t", True), how)]

    pictures = [key for key in included("*.png") if key != FOLDER_PART]
    assert pictures == ["a.png", "cache/d.png", "docs/b.png", "docs/deep/c.png"]
    keys = included("build/keep", excludes=("build", "docs", "*.png"))
    assert keys == ["a.txt", "build/keep/.dfsignore", "build/keep/out", f"build/keep/{FOLDER_PART}", FOLDER_PART]


def test_a_key_without_a_file_is_excluded_as_its_file_would_be(tmp_path):
    """Otherwise `sync` would bring or remove it."""
    how = Walked(folders=True, excluded=Excluded(("build",), includes=("build/keep",)))
    outside = IgnoredKeys(Root(str(tmp_path), "t", True), how)
    keys = ("t/build/o", f"t/build/{FOLDER_PART}", "t/build/sub/o", "t/build/keep/out", "t/a")
    assert [outside.ignores(key) for key in keys] == [True, True, True, False, False]


EXPENSIVE_PATTERNS = {
    "stars": "*a" * 40 + "b",
    "stars and question marks": "?*" * 40 + "b",
    "double stars in a row": "**/" * 2000 + "*a*a*a*ab",
    "double stars between names": "**/a*/" * 30 + "b",
    "double stars between several names": "**/*a/?*/" * 20 + "b/**",
    "spaces": "x" + " " * 10**6,
}


@pytest.mark.parametrize("pattern", EXPENSIVE_PATTERNS.values(), ids=EXPENSIVE_PATTERNS)
def test_no_pattern_takes_long(pattern):
    parsed, names = Pattern.parse(pattern), ["a" * 60] * 65
    assert not parsed.matches("/".join(names), is_folder=False)
    assert len(parsed.lines_below(names)) <= len(names)


@pytest.mark.parametrize(
    ("pattern", "lines"),
    [
        ("!*.o", ["!*.o"]),
        ("a/b/", ["/b/"]),
        ("**/a/b", ["/**/a/b", "/b"]),
        ("/a", []),
        ("other/b/c", []),
    ],
)
def test_a_pattern_is_restated_for_a_subdirectory(pattern, lines):
    assert Pattern.parse(pattern).lines_below(["a"]) == lines


PATTERN_PARTS = st.sampled_from(
    [
        *("a", "b", "*", "?b", "**", "***", "*.b", "a*", "a**", "#", "\\a", "\\"),
        *("**/a/**", "**/*b/**/?", "**/a*/b/**"),
        *("[ab]", "[!a]*", "[a-", "[z-a]", "[]-a]", "[\\]a]"),
        *("[[:alpha:]]", "[^[:digit:].]b", "[[:no:]]", "[a-[:digit:]]"),
    ]
)
PATTERNS = st.builds(
    lambda negated, anchored, parts, folder, end: "!" * negated + "/" * anchored + "/".join(parts) + "/" * folder + end,
    st.booleans(),
    st.booleans(),
    st.lists(PATTERN_PARTS, min_size=1, max_size=3),
    st.booleans(),
    st.sampled_from(["", "", "", " ", "\t", "\\ "]),
)


@pytest.mark.needs("git")
@settings(max_examples=80, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.lists(PATTERNS, min_size=1, max_size=4))
def test_patterns_select_the_same_files_as_git(tmp_path, patterns):
    if not (tmp_path / ".git").exists():
        subprocess.run([found("git"), "init", "-q", tmp_path], check=True)
        below = map("/".join, itertools.product(("a", "ab"), ("b", "a.b"), ("a", "b", "]")))
        fill(tmp_path, "b", "a\t", "b ", "#", *below)
    (tmp_path / ".gitignore").write_text("\n".join(patterns))
    command = [found("git"), "-C", tmp_path, "ls-files", "-z", "--others", "--exclude-standard"]
    there = subprocess.run(command, check=True, capture_output=True, text=True).stdout.split("\0")
    ours = [name for name in stored(tmp_path, *patterns) if not name.startswith(".git/")]
    assert sorted(ours) == sorted(name for name in there if name), patterns
