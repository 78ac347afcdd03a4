"""Dropped files are recognised, and typed keys are not taken for them."""

import shlex
from urllib.parse import quote

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_tui.transfers.drop_parser import (
    FAST_S,
    HOLD_S,
    OPENED_KEYS,
    TAIL_S,
    TEXT_MAX,
    BurstGuard,
    KeyDecision,
    paths_in,
)

A, SPACE, QUOTE, DQUOTE = "/pics/a.raw", "/pics/my beach.raw", "/pics/it's.raw", '/pics/say "hi".raw'
FOLDER, UMLAUT, BACKSLASH, PERCENT = "/pics/2024", "/pics/größe.raw", "/pics/back\\slash", "/pics/50%20off.raw"
BREAK, HASH, DOLLAR = "/pics/two\nlines.raw", "/pics/a#b?c.raw", "/pics/$HOME (1).raw"
DISK = {A, SPACE, QUOTE, DQUOTE, FOLDER, UMLAUT, BACKSLASH, PERCENT, BREAK, HASH, DOLLAR, "/home/me/notes.md"}


def found(text: str) -> tuple[str, ...]:
    return paths_in(text, DISK.__contains__, home="/home/me")


SHAPES = {
    "kitty: raw, one": (A, (A,)),
    "kitty: raw with a space": (SPACE, (SPACE,)),
    "kitty: raw, joined by line breaks": (f"{A}\n{SPACE}\n{QUOTE}", (A, SPACE, QUOTE)),
    "a name with a line break in it": (BREAK, (BREAK,)),
    "iTerm2: backslashes and a space at the end": (r"/pics/my\ beach.raw /pics/a.raw ", (SPACE, A)),
    "iTerm2: an escaped apostrophe": (r"/pics/it\'s.raw ", (QUOTE,)),
    "iTerm2: double quotes by preference": (f'"{SPACE}" "{A}" ', (SPACE, A)),
    "iTerm2: cd, typed": (f"cd {FOLDER}\n", (FOLDER,)),
    "iTerm2: cd with an escaped space": ("cd /pics/my\\ beach.raw\n", (SPACE,)),
    "GNOME Terminal: each quoted, a space behind": (f"'{SPACE}' '{A}' ", (SPACE, A)),
    "GNOME Terminal: an apostrophe in quotes": ("'/pics/it'\\''s.raw' ", (QUOTE,)),
    "GNOME Terminal: not local, as an address": (f"'file://{quote(SPACE)}' ", (SPACE,)),
    "Konsole: quoted only where needed, line breaks as returns": (f"{A} '{SPACE}'\r", (A, SPACE)),
    "Konsole: Paste Location, an address": (f"file://{quote(UMLAUT)}", (UMLAUT,)),
    "addresses, one a line, CRLF": (f"file://{quote(A)}\r\nfile://localhost{quote(SPACE)}\r\n", (A, SPACE)),
    "an address with escaped signs": (f"file://{quote(HASH)}", (HASH,)),
    "an address of a name with a percent sign": (f"file://{quote(PERCENT)}", (PERCENT,)),
    "a raw name that looks escaped": (PERCENT, (PERCENT,)),
    "Windows Terminal: quotes only around spaces": (f'"{SPACE}" {A}', (SPACE, A)),
    "WezTerm: only spaces escaped": (r"/pics/my\ beach.raw /pics/it's.raw ", (SPACE, QUOTE)),
    "Alacritty: raw and a space": (f"{SPACE} ", (SPACE,)),
    "Alacritty: two drops together": (f"{SPACE} \n{A} ", (SPACE, A)),
    "foot: unquoted, apostrophes escaped": (r"/pics/my beach.raw /pics/it\'s.raw /pics/a.raw", (SPACE, QUOTE, A)),
    "Ghostty: shell-escaped, a line break each": (f"/pics/my\\ beach.raw\n{A}\n", (SPACE, A)),
    "VS Code, and Windows Terminal in WSL: one path in quotes": (f"'{SPACE}'", (SPACE,)),
    "GNOME Terminal: addresses": (f"'file://{quote(SPACE)}' 'file://{quote(FOLDER)}' ", (SPACE, FOLDER)),
    "Konsole: several addresses, as keys": (f"file://{quote(A)} file://{quote(SPACE)}", (A, SPACE)),
    "double quotes inside a name": (shlex.quote(DQUOTE), (DQUOTE,)),
    "a backslash in a name, raw": (BACKSLASH, (BACKSLASH,)),
    "a backslash in a name, quoted": (shlex.quote(BACKSLASH), (BACKSLASH,)),
    "a dollar and brackets, escaped": (r"/pics/\$HOME\ \(1\).raw", (DOLLAR,)),
    "a folder and a space": (f"{FOLDER} ", (FOLDER,)),
    "home": ("~/notes.md", ("/home/me/notes.md",)),
    "the same file twice": (f"{A}\n{A}", (A,)),
}  # fmt: skip


@pytest.mark.parametrize("shape", SHAPES)
def test_pasted_text_gives_these_paths(shape):
    text, paths = SHAPES[shape]
    assert found(text) == paths


@pytest.mark.parametrize(
    "text",
    [
        "",
        "  \n ",
        "hello world",
        "/pics/not there.raw",
        f"{A} and some words",
        "'/pics/a.raw",
        "https://example.org/pics/a.raw",
        "file://elsewhere/pics/a.raw",
        "file://[",
        "file://a\u2100b/pics/a.raw",
        "/pics/a.raw\0",
        "x" * (TEXT_MAX + 1),
    ],
)
def test_text_without_existing_paths_is_not_a_drop(text):
    assert found(text) == ()


def test_a_drop_of_thousands_of_files_is_taken_whole():
    text = "\n".join(f"/n/{number}" for number in range(5000))
    assert len(paths_in(text, lambda path: path.startswith("/n/") and "\n" not in path)) == 5000


names = st.text(st.characters(codec="utf-8", exclude_categories=("Cs", "Cc")), min_size=1, max_size=12).filter(
    lambda name: name.strip() == name and "/" not in name
)


@given(st.lists(names, min_size=1, max_size=4, unique=True))
def test_shell_quoted_paths_are_parsed_for_any_name(leaves):
    disk = {f"/d/{name}" for name in leaves}
    text = " ".join(shlex.quote(f"/d/{name}") for name in leaves) + " "
    assert set(paths_in(text, disk.__contains__)) == disk


@given(st.lists(names, min_size=1, max_size=4, unique=True))
def test_file_urls_are_parsed_for_any_name(leaves):
    disk = {f"/d/{name}" for name in leaves}
    text = "\r\n".join(f"file://{quote(f'/d/{name}')}" for name in leaves)
    assert set(paths_in(text, disk.__contains__)) == disk


@given(st.text(max_size=200))
def test_any_text_is_parsed_without_errors_or_missing_paths(text):
    assert all(path in DISK for path in found(text))


PATH = "/home/me/photos/quick delete kill.raw"


def type_in(guard: BurstGuard[str], text: str, gap_s: float, start: float = 0.0) -> tuple[str, str, float]:
    """Type with a gap between keys, let the guard settle when it is due; what passed, what was pasted, and when."""
    decided, now = list[KeyDecision[str]](), start
    for char in text:
        if guard.holding and guard.due < now:
            decided.append(guard.flush())
        decided += guard.key(char, char, now)
        now += gap_s
    if guard.holding:
        decided.append(guard.flush())
    passed = "".join(key for each in decided for key in each.keys)
    return passed, "".join(each.pasted for each in decided), now


@pytest.mark.parametrize(
    "text",
    [
        PATH,
        f"'{PATH}' ",
        f'"{PATH}"',
        "~/q.md d",
        "\\\\server\\share\\d",
        "C:\\Users\\me\\d.txt",
        f"cd {PATH}\r",
        "file:///q/d",
    ],
)
def test_a_path_typed_by_the_terminal_triggers_no_command(text):
    passed, pasted, _ = type_in(BurstGuard(frozenset("jk")), text, 0.0005)
    assert (passed, pasted) == ("", text)


@given(st.text(st.characters(min_codepoint=33, max_codepoint=126), min_size=5, max_size=80))
def test_no_character_of_an_unquoted_path_triggers_a_command(rest):
    passed, pasted, _ = type_in(BurstGuard(frozenset("jk")), "/" + rest, 0.0005)
    assert (passed, pasted) == ("", "/" + rest)


@given(st.text(st.sampled_from("sSrKtaq/?jkgGoO"), min_size=1, max_size=12))
def test_keys_typed_by_a_person_pass_in_order(text):
    passed, pasted, _ = type_in(BurstGuard(frozenset("jk")), text, 0.06)
    assert (passed, pasted) == (text, "")


def test_a_single_key_that_could_start_a_path_is_delayed_briefly():
    guard: BurstGuard[str] = BurstGuard()
    assert guard.key("/", "/", 1.0) == []
    assert guard.due == pytest.approx(1.0 + HOLD_S)
    assert guard.flush().keys == ("/",)
    assert not guard.holding


@pytest.mark.parametrize("text", ["/abc", "dddddddddddd", "qqqaaasss"], ids=["a filter", "a key held down", "three"])
def test_keys_that_arrive_together_over_a_slow_link_stay_keys(text):
    assert type_in(BurstGuard(), text, 0.0005)[:2] == (text, "")


def test_movement_keys_pass_at_once_and_the_next_key_decides_about_a_delayed_one():
    guard: BurstGuard[str] = BurstGuard(frozenset("jk"))
    assert guard.key("j", "j", 1.0) == [KeyDecision(("j",))]
    assert not guard.holding
    assert guard.key("s", "s", 1.0) == []
    assert guard.key("r", "r", 1.0 + 3 * FAST_S) == [KeyDecision(("s",))]
    assert guard.key("down", None, 1.001 + 3 * FAST_S) == [KeyDecision(("r",)), KeyDecision(("down",))]


@given(st.lists(st.floats(0, TAIL_S * 0.9), min_size=len(PATH), max_size=len(PATH)))
def test_a_path_that_arrives_in_pieces_is_joined(pauses):
    guard, now = BurstGuard[str](), 0.0
    for number, (char, pause) in enumerate(zip(PATH, pauses, strict=True)):
        assert guard.key(char, char, now) == []
        now += 0.0005 if number < OPENED_KEYS else pause
    assert guard.flush().pasted == PATH


def test_a_key_some_time_after_a_path_is_a_command():
    guard: BurstGuard[str] = BurstGuard()
    first = type_in(guard, PATH, 0.0005)
    assert type_in(guard, "q", 0.0005, start=first[2] + 2 * TAIL_S)[:2] == ("q", "")
