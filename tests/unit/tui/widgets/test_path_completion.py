"""Tab completion of typed paths."""

from collections.abc import Sequence

import pytest

from dfs_tui.app.command_parser import parse_command
from dfs_tui.widgets.path_completion import (
    TypedPath,
    complete,
    expand,
    key_folders,
    path_completions,
    quoted,
    split_path,
    typed_path,
)

FOLDERS: dict[str, Sequence[str]] = {
    "/": ("etc/", "home/"),
    "/home/": ("me/",),
    "/home/me/": ("notes.md", "notebook/", "pics/", ".config/", "Zoo/"),
    ".": ("docs/", "dist/"),
}


@pytest.fixture(autouse=True)
def _home(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", "/home/me")


def listed(folder: str) -> Sequence[str]:
    return FOLDERS.get(folder, ())


@pytest.mark.parametrize(
    ("typed", "text", "choices"),
    [
        ("/ho", "/home/", ()),
        ("/home/", "/home/me/", ()),
        ("/home/me/no", "/home/me/note", ("notebook/", "notes.md")),
        ("/home/me/notes", "/home/me/notes.md", ()),
        ("~/pi", "~/pics/", ()),
        ("~", "~/", ()),
        ("~/", "~/", ("notebook/", "pics/", "Zoo/", "notes.md")),
        ("~/.", "~/.config/", ()),
        ("d", "d", ("dist/", "docs/")),
        ("/nowhere/x", "/nowhere/x", ()),
    ],
)
def test_completion_continues_while_it_is_unambiguous(typed, text, choices):
    found = complete(typed, listed)
    assert (found.text, found.choices) == (text, choices)


def test_a_tilde_is_the_home_directory_only_at_the_start():
    assert expand("~/a") == "/home/me/a"
    assert expand("~") == "/home/me"
    assert expand("/x/~/a") == "/x/~/a"
    assert split_path("~/a/b") == ("~/a/", "/home/me/a/", "b")


def test_keys_are_completed_folder_by_folder():
    keys = ("a", "photos/2024/x.raw", "photos/2025/y/z.raw", "photos/one.raw", "photographs/x")
    assert set(key_folders("", keys)) == {"photos/", "photographs/"}
    assert set(key_folders("photos/", keys)) == {"2024/", "2025/"}
    assert key_folders("nothing/", keys) == ()


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("store ", TypedPath("store ", "")),
        (":store ~/a b", TypedPath("store ~/a ", "b")),
        ("store '/a b/'c", TypedPath("store ", "/a b/c")),
        ("store '/a b", TypedPath("store ", "/a b")),
        ("store /a\\ b/c", TypedPath("store ", "/a b/c")),
        ("store x as pho", None),
        ("retrieve a to ~/d", TypedPath("retrieve a to ", "~/d")),
        ("retrieve a", None),
        ("nodes ", None),
        ("store", None),
    ],
)
def test_a_path_is_completed_where_the_command_accepts_one(line, found):
    assert typed_path(line) == found


def test_a_completed_path_is_parsed_back():
    typed = typed_path("store ~/p")
    offers = path_completions(typed, ["pics/", "p a.txt", "other"])
    assert [offer.line for offer in offers] == ["store ~/pics/", "store '~/p a.txt'"]
    assert parse_command(offers[1].line).words == ("~/p a.txt",)
    (only,) = path_completions(TypedPath("store ", "/d/o"), ["pics/", "other"])
    assert only.line == "store /d/other"
    assert path_completions(TypedPath("store ", "/d/zz"), ["pics/"]) == []


@pytest.mark.parametrize("path", ["~/a", "it's", "a b", '"', "a\\b", "$(x)"])
def test_a_completed_path_is_one_word_for_any_name(path):
    assert parse_command(f"store {quoted(path)} {quoted(path)}").words == (path, path)
