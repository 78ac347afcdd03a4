"""A mistyped recovery sheet is corrected by typing only the wrong part again."""

import io
import os
import sys
import termios
from functools import reduce

import pytest

from dfs_core.cli import secret_prompt
from dfs_core.crypto.recovery import RecoverySheet, with_retyped_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.model.ids import ClusterId

SHEET = RecoverySheet(ClusterId(bytes(range(16))), ClusterSecrets({1: bytes(range(32)), 2: bytes(range(32, 64))}, 2))
TEXT = SHEET.text()
LINES = [line.strip() for line in TEXT.splitlines()[len(SHEET.heading()) + 1 :]]
ONE, OTHER = LINES[2].split()[3], LINES[3].split()[0]
WRONG_LETTER = TEXT.replace(ONE, f"7{ONE[1:]}")
MISTAKES = {
    "a wrong letter": (WRONG_LETTER, [ONE]),
    "a missing letter": (TEXT.replace(ONE, ONE[1:]), [ONE.upper()]),
    "a missing letter, without spaces": (SHEET.code().replace(ONE, ONE[1:]), [ONE]),
    "a missing group": (TEXT.replace(ONE, ""), [LINES[2]]),
    "a doubled group": (TEXT.replace(ONE, f"{ONE} {ONE}"), [LINES[2]]),
    "a missing line": (TEXT.replace(LINES[1], ""), [LINES[1]]),
    "two missing lines at the end": (TEXT.partition(LINES[-2])[0], LINES[-2:]),
    "a missing prefix": (" ".join(LINES), ["dfsr1-"]),
    "two groups": (WRONG_LETTER.replace(OTHER, OTHER[:-1]), [OTHER, ONE]),
    "two lines, and a right one is typed too": (WRONG_LETTER.replace(OTHER, "22222"), LINES[1:4]),
    "a wrong correction": (WRONG_LETTER, [f"2{ONE[1:]}", "what?", ONE]),
    "the whole code again": (WRONG_LETTER, [TEXT]),
    "an older sheet": (RecoverySheet(SHEET.cluster, ClusterSecrets({1: bytes(32)}, 1)).text(), TEXT.splitlines()),
    "line by line": (TEXT.splitlines()[0], TEXT.splitlines()[1:]),
}


@pytest.mark.parametrize(("typed", "parts"), MISTAKES.values(), ids=MISTAKES)
def test_a_retyped_part_finds_its_place(typed, parts):
    assert RecoverySheet.parse(reduce(with_retyped_part, parts, typed)).code() == SHEET.code()


@pytest.mark.slow
@pytest.mark.parametrize("hidden", [False, True])
@pytest.mark.parametrize("correction", [ONE, ""])
def test_a_terminal_asks_for_the_wrong_group_and_echoes_no_more_than_before(monkeypatch, hidden, correction):
    keyboard, terminal = os.openpty()
    answers = {"code: ": WRONG_LETTER, "or Enter: ": "", "give up: ": correction}
    echoes = []

    class Screen(io.TextIOWrapper):
        def write(self, text):
            if prompt := next(filter(text.endswith, answers), None):
                echoes.append(bool(termios.tcgetattr(terminal)[3] & termios.ECHO))
                os.write(keyboard, f"{answers.pop(prompt)}\n".encode())
            return super().write(text)

    with os.fdopen(terminal) as typed, os.fdopen(keyboard, "rb"):
        monkeypatch.setattr(sys, "stdin", typed)
        monkeypatch.setattr(sys, "stderr", Screen(shown := io.BytesIO(), encoding="utf-8"))
        given = secret_prompt.ask_for_sheet("code: ", or_passphrase=hidden)
    assert given == (SHEET.code() if correction else f"{WRONG_LETTER}\n")
    assert echoes == [not hidden] * 3
    assert b"group 4 of line 3" in shown.getvalue() and OTHER.encode() not in shown.getvalue()
