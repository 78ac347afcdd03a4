"""Upload plans: the keys that files get, and the problems that prevent an upload."""

import pytest

from dfs_core.limits import KEY_BYTES_MAX
from dfs_tui.transfers.upload_plan import (
    INSTANT_BYTES_MAX,
    Conflict,
    Scan,
    ScannedFile,
    SkippedPath,
    conflict_line,
    instant_plan,
    key_problem,
    plan,
    space_lines,
    suggestion,
)
from dfs_tui.widgets.cells import ASCII, text_of
from dfs_tui.widgets.path_completion import free_name

BEACH = ScannedFile("/pics/beach.raw", "beach.raw", 100)
FOLDER = (ScannedFile("/pics/2024/a.raw", "2024/a.raw", 10), ScannedFile("/pics/2024/sub/b.raw", "2024/sub/b.raw", 20))


SINGLE = Scan(("/pics/beach.raw",), (BEACH,))
MANY = Scan(("/pics/2024",), FOLDER)


@pytest.mark.parametrize(
    ("scan", "typed", "stored"),
    [
        (SINGLE, "", ["beach.raw"]),
        (SINGLE, "holiday.raw", ["holiday.raw"]),
        (SINGLE, "photos/", ["photos/beach.raw"]),
        (SINGLE, " /photos/x.raw ", ["photos/x.raw"]),
        (MANY, "", ["2024/a.raw", "2024/sub/b.raw"]),
        (MANY, "photos", ["photos/2024/a.raw", "photos/2024/sub/b.raw"]),
        (MANY, "photos/", ["photos/2024/a.raw", "photos/2024/sub/b.raw"]),
    ],
)
def test_a_file_gets_a_name_or_a_folder_and_a_folder_keeps_its_structure(scan, typed, stored):
    assert [file.key for file in plan(scan, typed, ()).files] == stored


def test_a_single_file_suggests_its_own_name_and_several_suggest_nothing():
    assert [suggestion(scan) for scan in (SINGLE, MANY, Scan((), ()))] == ["beach.raw", "", ""]


def test_the_plan_counts_what_it_will_do():
    made = plan(Scan(MANY.roots, FOLDER, (SkippedPath("/pics/2024/lock", "not readable"),)), "p", {"p/2024/a.raw"})
    assert (made.size_bytes, made.existing, made.name, made.problem) == (30, 1, "p/2024/", "")
    assert [left.why for left in made.skipped] == ["not readable"]
    two = Scan(("/a", "/b"), (ScannedFile("/a", "a", 1), ScannedFile("/b", "b", 1)))
    assert plan(two, "", ()).name == "a, b", "they have no folder in common"


def test_changed_files_or_all_of_them_get_a_new_version():
    assert plan(MANY, "", {"2024/a.raw"}).compare
    assert not plan(MANY, "", {"2024/a.raw"}, conflict=Conflict.VERSION).compare


def test_a_renamed_file_gets_a_free_key_that_is_unique_in_the_drop():
    files = tuple(ScannedFile(f"/d/{name}", f"d.x/{name}", 1) for name in ("a.txt", "a-2.txt", "plain"))
    there = {"d.x/a.txt", "d.x/a-3.txt", "d.x/plain", "d.x/plain-2"}
    made = plan(Scan(("/d",), files), "", there, conflict=Conflict.RENAME)
    assert [file.key for file in made.files] == ["d.x/a-4.txt", "d.x/a-2.txt", "d.x/plain-3"]
    assert [file.key for file in made.renamed] == ["d.x/a-4.txt", "d.x/plain-3"]
    assert made.first_existing == "d.x/a.txt"


def test_excluded_files_are_not_stored_and_the_others_keep_their_folder():
    made = plan(MANY, "p", (), left_out={"/pics/2024/a.raw"})
    assert [file.key for file in made.files] == ["p/2024/sub/b.raw"]


def test_only_a_single_small_new_file_is_stored_without_a_dialog():
    made = instant_plan(SINGLE, "", (), 3, 300)
    assert [file.key for file in made.files] == ["beach.raw"]
    assert instant_plan(SINGLE, "", (), 3, -1) == made, "no room is not known of"
    large = ScannedFile("/pics/beach.raw", "beach.raw", INSTANT_BYTES_MAX)
    odd = ScannedFile("/pics/\udcff", "\udcff", 1)
    for scan, existing, free_bytes in (
        (MANY, (), 1000),
        (SINGLE, ("beach.raw",), 1000),
        (SINGLE, (), 299),
        (Scan(SINGLE.roots, (large,)), (), 1 << 40),
        (Scan(SINGLE.roots, (odd,)), (), 1 << 40),
        (Scan(SINGLE.roots, (BEACH,), (SkippedPath("/pics/x", "a fifo"),)), (), 1000),
        (Scan((), ()), (), 1000),
    ):
        assert instant_plan(scan, "", existing, 3, free_bytes) is None


def test_a_plan_for_nothing_or_with_two_files_for_one_key_is_refused():
    assert plan(Scan(("/empty",), ()), "", ()).problem == "there is nothing to store"
    assert plan(MANY, "", (), left_out={file.path for file in FOLDER}).problem.startswith("all files are excluded")
    two = Scan(("/x/a", "/y/a"), (ScannedFile("/x/a", "a", 1), ScannedFile("/y/a", "a", 1)))
    assert "two files" in plan(two, "", ()).problem


@pytest.mark.parametrize(
    ("key", "problem"),
    [
        ("a/b", ""),
        ("a//b", "parts"),
        ("a/../b", "parts"),
        (".", "parts"),
        ("a\0b", "NUL"),
        ("x" * (KEY_BYTES_MAX + 1), "1 to 4096"),
        ("\ud800", "UTF-8"),
        ("-leading dash and spaces\nand lines", ""),
    ],
)
def test_an_invalid_key_is_reported_before_storing(key, problem):
    assert (problem in key_problem(key)) and bool(key_problem(key)) == bool(problem)


@pytest.mark.parametrize(
    ("wanted", "taken", "name"),
    [
        ("a.raw", set(), "a.raw"),
        ("a.raw", {"a.raw"}, "a-2.raw"),
        ("a.raw", {"a.raw", "a-2.raw"}, "a-3.raw"),
        ("README", {"README"}, "README-2"),
        (".profile", {".profile"}, ".profile-2"),
        ("a.tar.gz", {"a.tar.gz"}, "a.tar-2.gz"),
    ],
)
def test_a_taken_name_gets_a_number(wanted, taken, name):
    assert free_name(wanted, taken) == name


FOUR = Scan(("/d",), tuple(ScannedFile(f"/d/{name}", f"d/{name}", 100) for name in ("a", "b", "c", "new")))
ALL = {"d/a", "d/b", "d/c"}


@pytest.mark.parametrize(
    ("existing", "conflict", "text"),
    [
        (set(), Conflict.SAME, ""),
        ({"d/a"}, Conflict.SAME, "1 file exists: a (new version if changed)"),
        ({"d/c"}, Conflict.VERSION, "1 file exists: c (gets a new version)"),
        ({"d/c"}, Conflict.RENAME, "1 file exists: c (becomes c-2)"),
        (ALL, Conflict.SAME, "3 files exist: new versions if changed"),
        (ALL, Conflict.VERSION, "3 files exist: new versions"),
        (ALL, Conflict.RENAME, "3 files exist: renamed"),
    ],
)
def test_effects_on_existing_keys_are_counted(existing, conflict, text):
    made = plan(FOUR, "", existing, conflict=conflict)
    assert text_of(conflict_line(made, "~")).strip() == text


@pytest.mark.parametrize(
    ("free_bytes", "texts"),
    [
        (-1, ["size    4 files, 400 B x 3 copies = 1.17 KiB"]),
        (1199, ["of 1.17 KiB free", "! this will not fit: free up space or add a node"]),
        (1200, ["of 1.17 KiB free  ! barely fits"]),
        (1333, ["of 1.30 KiB free  ! barely fits"]),
        (1334, ["of 1.30 KiB free"]),
    ],
)
def test_the_needed_space_is_compared_with_the_free_space(free_bytes, texts):
    lines = [text_of(line).strip() for line in space_lines(plan(FOUR, "", ()), 3, free_bytes, ASCII)]
    assert len(lines) == len(texts)
    for line, text in zip(lines, texts, strict=True):
        assert line.endswith(text)
