"""Helpers that run `dfs-core` commands in the test process and capture their output."""

import io
import shlex
import sys
import tempfile
from typing import NamedTuple
from unittest.mock import patch

from dfs_core.cli.main import main


class Ended(NamedTuple):
    """The exit code and output of a command."""

    code: int
    out: str
    err: str


class Stream(io.TextIOWrapper):
    """An in-memory standard stream that can pretend to be a terminal."""

    def __init__(self, *, terminal: bool) -> None:
        super().__init__(io.BytesIO(), encoding="utf-8", errors="surrogateescape")
        self._terminal = terminal

    def isatty(self) -> bool:
        return self._terminal

    def text(self) -> str:
        self.flush()
        return self.buffer.getvalue().decode("utf-8", "surrogateescape")


class Typed(io.StringIO):
    """Standard input of a simulated terminal, which echoes each line that is read."""

    def isatty(self) -> bool:
        return True

    def readline(self, size: int | None = -1, /) -> str:
        line = super().readline(-1 if size is None else size)
        sys.stderr.write(line)
        sys.stderr.flush()
        return line


def run(*words: str, terminal: bool = False, watched: bool = False) -> Ended:
    """Run a command, as in `run("ls", "--json")`.

    `terminal` makes standard output a terminal, and `watched` makes standard error one.
    """
    out, err = Stream(terminal=terminal), Stream(terminal=watched)
    with patch.object(sys, "stdout", out), patch.object(sys, "stderr", err):
        code = main(words)
    return Ended(code, out.text(), err.text())


def session(*words: str, typed: str | None = None) -> tuple[int, str]:
    """Run a command with `typed` as the user's input. Return its exit code and its interleaved output."""
    given = io.StringIO() if typed is None else Typed(typed)
    with tempfile.TemporaryFile(buffering=0) as shown:
        out, err = (io.TextIOWrapper(shown, encoding="utf-8", write_through=True) for _ in range(2))
        with patch.object(sys, "stdin", given), patch.object(sys, "stdout", out), patch.object(sys, "stderr", err):
            code = main(words)
        shown.seek(0)
        return code, shown.read().decode()


def printed_commands(ended) -> list[list[str]]:
    """Return the arguments of each command that ends a line of the messages, as a shell would split them."""
    lines = (line.partition(": dfs-core ")[2] for line in ended.err.splitlines())
    return [shlex.split(line) for line in lines if line]
