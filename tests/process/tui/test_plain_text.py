"""A text that is wider than the terminal is written in one piece, so that the terminal wraps and copies it as one."""

import sys

import pexpect
import pytest

PROGRAM = """
from textual.app import App
from dfs_tui.widgets.plain_text import show_plain_text

class Host(App):
    async def on_ready(self):
        await show_plain_text(self, "x" * 300)
        self.exit(return_code=7)

host = Host()
host.run()
raise SystemExit(host.return_code)
"""


@pytest.mark.parametrize("key", ["\r", "\x03"])
def test_a_long_text_is_written_without_a_break_until_a_key_ends_it(key):
    with pexpect.spawn(sys.executable, ["-c", PROGRAM], dimensions=(24, 80), timeout=60) as child:
        child.expect_exact("x" * 300)
        child.expect_exact("press enter")
        child.send(key)
        child.expect(pexpect.EOF)
    assert child.exitstatus == 7
