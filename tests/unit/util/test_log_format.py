"""Untrusted text is escaped in log output."""

import logging
import subprocess
import sys

import pytest

from dfs_core.util.log_format import LogFormatter
from tests.architecture.source_tree import sources

HOSTILE = "/\x1b[2J\n2026-01-01 ERROR forged\x00/\u202ex"


def lines_of(formatter: logging.Formatter, text: str, error: Exception | None = None) -> list[str]:
    about = (type(error), error, None) if error else None
    return formatter.format(logging.LogRecord("dfs", logging.ERROR, "", 1, "%s", (text,), about)).split("\n")


def test_untrusted_text_is_escaped_in_a_log():
    formatter = LogFormatter("%(levelname)s %(message)s")
    assert lines_of(formatter, HOSTILE) == [r"ERROR /\x1b[2J\n2026-01-01 ERROR forged\x00/\u202ex"]
    first, *others = lines_of(formatter, "failed", ValueError(HOSTILE))
    assert first == "ERROR failed"
    assert all(line.startswith("  ") and line.isprintable() for line in others)
    formatter.rewrite = lambda text: text.replace("1234", HOSTILE)
    assert len(lines_of(formatter, "1234 is away")) == 1


SAY = f"""
import logging
from pathlib import Path
from types import SimpleNamespace

config = SimpleNamespace(data_dir=Path())

def say(*_, **__):
    logging.getLogger("dfs.s3").warning("GET %s", {HOSTILE!r})
    raise SystemExit
"""
PROGRAMS = {
    "the S3 endpoint": "from dfs_core.cli.commands import serve\nserve.with_client = say\nserve.s3.main([])",
    "a node": "from dfs_core.server import process\nprocess.DatabaseRepairs = say\nprocess.run_node(config)",
}


@pytest.mark.parametrize("program", PROGRAMS)
def test_untrusted_text_cannot_forge_lines_in_a_programs_log(program):
    done = subprocess.run([sys.executable, "-c", SAY + PROGRAMS[program]], capture_output=True, text=True, check=True)
    (line,) = done.stderr.removesuffix("\n").split("\n")
    assert line.isprintable() and "forged" in line


def test_every_log_uses_the_escaping_formatter():
    """A handler with another formatter writes the text as it is."""
    for source in sources():
        if source.path != "dfs_core/util/log_format.py":
            counts = [source.text.count(f"{each}(") for each in ("StreamHandler", "FileHandler", "basicConfig")]
            made = source.text.count("stderr_formatter(")
            assert counts in ([made, 0, made], [0, 0, 0]) and "logging.Formatter" not in source.text, source.path
