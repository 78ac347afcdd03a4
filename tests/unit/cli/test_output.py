"""Tables, JSON, progress, hints and questions."""

import asyncio
import contextlib
import io
import json
import os
import re
import signal
import sys
import termios
import threading
import unicodedata
from functools import partialmethod
from unittest.mock import AsyncMock

import msgspec
import pyte
import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.progress import Progress

from dfs_core.cli import progress
from dfs_core.cli.output import out_json
from dfs_core.cli.progress import ProgressBar, format_progress
from dfs_core.cli.run import INTERRUPTED, run_command
from dfs_core.cli.terminal import StatusLine, confirm_with_yes, confirmed, out, say
from dfs_core.client.progress.job_progress import JobProgress
from dfs_core.client.progress.jobs import RunningJob
from dfs_core.encoding.admin_messages import ChangeLayout, PreviewLayout
from dfs_core.encoding.control_messages import ChangeSetting, CollectNow, CopyKey, GetStatus, RemoveKeys
from dfs_core.encoding.job_messages import Job
from dfs_core.util.format import escaped
from dfs_core.util.rate_estimator import Rate
from tests.support.virtual_time import advance


class Tagged(msgspec.Struct, tag="a_tag"):
    key: str
    count: int = 0


def test_json_has_the_fields_without_the_wire_tag(capsysbinary):
    out_json(Tagged("é\u202e"), more=True)
    line = capsysbinary.readouterr().out
    assert line.isascii()
    assert json.loads(line) == {"key": "é\u202e", "count": 0, "more": True}


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


async def test_no_progress_is_shown_in_a_pipe_or_while_data_goes_to_the_terminal(monkeypatch):
    said = io.StringIO()
    monkeypatch.setattr(sys, "stderr", said)
    job = RunningJob()
    with ProgressBar("storing", job):
        job.moved(50)
        await advance(2 * progress.APPEARS_AFTER_S)
    assert said.getvalue() == ""
    monkeypatch.setattr(sys, "stderr", Terminal())
    monkeypatch.setattr(sys, "stdout", Terminal())
    with ProgressBar("retrieving", job, data_on_stdout=True):
        assert not job.is_shown.is_set()


@pytest.mark.real_time
async def test_a_long_run_on_a_terminal_shows_its_progress(monkeypatch):
    said = Terminal()
    monkeypatch.setattr(sys, "stderr", said)
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("COLUMNS", "100")
    monkeypatch.setattr(progress, "APPEARS_AFTER_S", 0.0)
    monkeypatch.setattr("dfs_core.util.rate_estimator.SETTLED_S", 3600.0)  # the bar imports `rich`, which may be slow
    job = RunningJob()
    job.set_total(80 * 2**20, 1)
    with ProgressBar("storing [red]a[/red]", job):
        assert job.is_shown.is_set()
        job.moved(60 * 2**20)
        await asyncio.sleep(0.01)
    shown = said.getvalue()
    assert "storing [red]a[/red]" in shown, "a name is no markup"
    assert "60.0 MiB / 80.0 MiB" in shown
    assert "left" not in shown, "it is too early for an estimate"


@pytest.mark.parametrize(
    ("moved", "total", "rate", "elapsed_s", "still_s", "said"),
    [
        (0, 100, None, 0.5, 0.5, ""),
        (10, 100, 20.0, 0.5, 0.0, "20 B/s"),
        (10, 100, 10.0, 2.0, 0.0, "10 B/s  9 s left"),
        (10, None, 10.0, 2.0, 0.0, "10 B/s  —"),
        (0, 100, None, 2.5, 2.5, "—"),
        (10, 100, 10.0, 60.0, 3.0, "stalled 3 s"),
        (10, 100, 10.0, 600.0, 125.0, "stalled 2 min"),
        (100, 100, 10.0, 60.0, 9.0, "confirming"),
        (0, 0, None, 9.0, 0.0, "—"),
    ],
)
def test_progress_shows_rate_and_remaining_time_when_known(moved, total, rate, elapsed_s, still_s, said):
    measured = Rate(begun_at=0.0, at=elapsed_s, total=moved, moved_at=elapsed_s - still_s, per_s=rate or 0.0)
    assert (
        format_progress(
            JobProgress(Job("", "store", "", size=-1 if total is None else total), measured, Rate()), elapsed_s
        )
        == said
    )


def test_the_remaining_time_counts_files_as_well_as_bytes():
    """2,000 of 6,000 tiny files took 4 s, and a film of 100 MiB follows them. By its bytes, that would take hours."""
    size, files = Rate.begin(0.0).observe(4.0, 10_000), Rate.begin(0.0).observe(4.0, 2000)
    assert (
        format_progress(JobProgress(Job("", "store", "", files=6001, size=100 << 20), size, files), 4.0)
        == "2.44 KiB/s  500 files/s  11 s left"
    )


@pytest.mark.real_time
async def test_a_printed_line_replaces_the_progress_bar(monkeypatch):
    """In a real terminal, while the thread of the progress bar draws."""
    master, slave = os.openpty()
    termios.tcsetwinsize(slave, (40, 60))
    received = bytearray()
    reading = threading.Thread(target=lambda: received.extend(iter_bytes(master)))
    reading.start()
    monkeypatch.setattr(progress, "APPEARS_AFTER_S", 0.0)
    monkeypatch.setattr(progress, "FRAMES_PER_S", 10_000)
    monkeypatch.setattr(Progress, "update", partialmethod(Progress.update, refresh=True))
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("COLUMNS", "60")
    with os.fdopen(slave, "w", encoding="utf-8") as terminal:
        monkeypatch.setattr(sys, "stdout", terminal)
        monkeypatch.setattr(sys, "stderr", terminal)
        with ProgressBar("storing " + "a long name " * 9, job := RunningJob()):
            await asyncio.sleep(0.01)
            for number in range(20):
                job.moved(10)
                await asyncio.sleep(0)
                out(f"stored {number}")
                say(f"warning {number}")
        out("all done")
    reading.join()
    os.close(master)
    screen = pyte.HistoryScreen(60, 60)
    pyte.ByteStream(screen).feed(bytes(received))
    lines = [line.rstrip() for line in screen.display if line.strip()]
    wanted = [line for number in range(20) for line in (f"stored {number}", f"dfs-core: warning {number}")]
    assert lines == [*wanted, "all done"]


def iter_bytes(descriptor):
    """The output of a terminal until its other end is closed."""
    with contextlib.suppress(OSError):
        while data := os.read(descriptor, 4096):
            yield from data


SECOND, THIRD = "cd" * 32, "ef" * 32


def without_majority(status):
    """The status of one of three nodes whose two peers are down."""
    (own,) = status.peers
    names = {SECOND: "attic", THIRD: ""}  # an older dfs sends no name
    gone = [msgspec.structs.replace(own, node=node, liveness="down", name=name) for node, name in names.items()]
    return msgspec.structs.replace(status, voters=[own.node, SECOND, THIRD], leader="", peers=[own, *gone])


@pytest.mark.parametrize(
    ("kind", "words"),
    [
        (RemoveKeys, "rm a"),
        (CopyKey, "cp a b"),
        (CopyKey, "mv a b"),
        (CopyKey, "restore a --version 1"),
        (ChangeSetting, "settings chunk_bytes 4M"),
        (ChangeLayout, "layout set OWN --zone attic --yes"),
        (PreviewLayout, "drain OWN --yes"),  # which the only node cannot do
        (CollectNow, "collect"),
    ],
)
async def test_waiting_for_a_majority_names_missing_nodes_and_the_outcome(at, world, monkeypatch, kind, words):
    await world.client.store("a", b"x")
    assert (await at("ls", watched=True)).err == ""
    status, say = await world.client.status(), progress.say
    decided, loop = asyncio.Event(), asyncio.get_running_loop()

    def say_and_go_on(text: str) -> None:
        say(text)
        loop.call_soon_threadsafe(decided.set)

    world.held[kind] = decided
    world.answers[GetStatus] = without_majority(status)
    monkeypatch.setattr(progress, "say", say_and_go_on)
    ended = await at(*words.replace("OWN", status.node).split(), watched=True)
    waits = f"dfs-core: waiting for a majority of the 3 voters: attic, {THIRD[:12]} are not running\n"
    assert ended.err.startswith(waits)


async def test_waiting_for_a_majority_prints_nothing_in_a_script(monkeypatch):

    async def work() -> str:
        await asyncio.sleep(2 * progress.NOTICE_AFTER_S)
        return "done"

    client = AsyncMock()
    client.status.side_effect = ZeroDivisionError
    assert await progress.with_wait_notice(client, work()) == "done"
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    with pytest.raises(ZeroDivisionError):
        await progress.with_wait_notice(client, work())


async def test_waiting_with_a_majority_names_slow_nodes_or_an_election(world):
    status = await world.client.status()
    assert progress.describe_wait(status) == "waiting for the nodes to respond"
    electing = msgspec.structs.replace(status, leader="")
    assert progress.describe_wait(electing) == "waiting for the nodes to elect a leader"
    two = msgspec.structs.replace(without_majority(status), voters=[status.node, SECOND])
    assert progress.describe_wait(two) == "waiting for a majority of the 2 voters: attic is not running"


FORBIDDEN = {"Cc", "Cs", "Zl", "Zp", "Cn"}
BIDI = "\u061c\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069"


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("photos/2024/a b.jpg", "photos/2024/a b.jpg"),
        ("日本語 ünï ελ عربى", "日本語 ünï ελ عربى"),
        ("👩\u200d💻", "👩\u200d💻"),
        ("line\nbreak\ttab\r", "line\\nbreak\\ttab\\r"),
        ("\x1b[31mred\x1b[0m", "\\x1b[31mred\\x1b[0m"),
        ("\x9b2J", "\\x9b2J"),
        ("exe\u202egpj.txt", "exe\\u202egpj.txt"),
        ("a\u2028b", "a\\u2028b"),
        ("\udcff", "\\udcff"),
        ("\U000e0041", "\\U000e0041"),
        ("", ""),
    ],
)
def test_only_control_characters_are_escaped(text, shown):
    assert escaped(text) == shown


@given(st.text(st.characters()))
def test_no_control_character_reaches_the_terminal(text):
    shown = escaped(text)
    assert not [character for character in shown if unicodedata.category(character) in FORBIDDEN or character in BIDI]


def test_names_in_prompts_and_status_lines_are_escaped(monkeypatch, capsys):
    typed = io.StringIO("y\n")
    monkeypatch.setattr(typed, "isatty", lambda: True, raising=False)
    monkeypatch.setattr(sys, "stdin", typed)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert confirmed("Remove a\x1b[2J?")
    StatusLine().show("reading b\x1b[2J")
    assert capsys.readouterr().err.count(r"\x1b[2J") == 2


@given(st.text(st.characters(categories=["Cc"]), min_size=1))
def test_an_escape_names_the_character(text):
    assert re.fullmatch(r"(\\[nrt]|\\x[0-9a-f]{2})+", escaped(text))


@pytest.mark.parametrize(("typed", "goes_on"), [("yes\n", True), (" YES \n", True), ("y\n", False), ("", False)])
def test_only_the_complete_word_confirms(typed, goes_on, monkeypatch, capsys):
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    assert confirm_with_yes([], yes=False) is goes_on
    shown, asked = capsys.readouterr()
    assert (shown, "Continue?" in asked) == ("", bool(typed))
    assert ("add --yes" in asked) is (not typed), "the input has ended"


@pytest.mark.parametrize("ask", [lambda: confirmed("Publish?"), lambda: confirm_with_yes([], yes=False)])
@pytest.mark.parametrize(("early", "answer"), [(b"yes\n", b"no\n"), (b"yes", b"\n"), (b"no\n", b"yes\n")])
def test_input_that_was_typed_before_a_question_does_not_answer_it(ask, early, answer, monkeypatch):
    keyboard, terminal = os.openpty()

    class Screen(io.StringIO):
        def write(self, text):
            super().write(text)
            if "?" in text:
                os.write(keyboard, answer)
            return len(text)

    os.write(keyboard, early)
    os.read(keyboard, 100)  # the echo shows that the terminal has received it
    with os.fdopen(terminal) as typed, os.fdopen(keyboard, "rb"):
        monkeypatch.setattr(sys, "stdin", typed)
        monkeypatch.setattr(sys, "stderr", Screen())
        assert ask() is (answer == b"yes\n")


@pytest.mark.parametrize("ask", [confirmed, lambda question: confirm_with_yes([question], yes=False)])
def test_the_first_ctrl_c_ends_a_question_inside_an_event_loop(ask, monkeypatch):
    class Keyboard(io.StringIO):
        def isatty(self):
            return True

        def readline(self, _size=-1):
            signal.raise_signal(signal.SIGINT)
            pytest.fail("the question still waits for an answer")

    async def command():
        handler = signal.getsignal(signal.SIGINT)
        try:
            ask("Really?")
        finally:
            assert signal.getsignal(signal.SIGINT) is handler

    monkeypatch.setattr(sys, "stdin", Keyboard())
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores the signal
    try:
        assert run_command(lambda: asyncio.run(command())) == INTERRUPTED
    finally:
        signal.signal(signal.SIGINT, previous)
