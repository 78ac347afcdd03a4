"""Formatting of names and commands for display."""

import re
import shlex

from hypothesis import given
from hypothesis import strategies as st

from dfs_core.util.format import shell_line, shell_word

# In single quotes, POSIX shells know no escapes, and fish \\ and \': both agree on quotes without a backslash.
BOTH = re.compile(r"(?:'[^'\\]*'|\\['\\]|[\w@%+=:,./-])+", re.ASCII)


@given(st.text(st.sampled_from("a '\"\\;$\n`#ü"), max_size=12))
def test_a_name_is_one_word_for_every_shell(name):
    """People paste commands that contain names of others."""
    assert BOTH.fullmatch(shell_word(name))
    assert shlex.split(shell_line(["rm", name])) == ["rm", name]
