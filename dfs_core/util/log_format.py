"""What programs write to their logs: one line for each record, in which text from outside stays text.

Names of files, of buckets and of paths in requests cannot begin a line, or send anything to the terminal that shows it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

from dfs_core.util.format import escaped


class LogLines(logging.Formatter):
    """`named` changes the text of a record, and may put in more from outside."""

    named: Callable[[str], str] = staticmethod(str)

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - named by `logging`
        return escaped(self.named(super().formatMessage(record)))

    def formatException(self, ei: Any) -> str:  # noqa: N802
        """Indented, since the text of an error may have lines that look like records."""
        return self._indented(super().formatException(ei))

    def formatStack(self, stack_info: str) -> str:  # noqa: N802
        return self._indented(super().formatStack(stack_info))

    def _indented(self, text: str) -> str:
        return "\n".join(f"  {escaped(self.named(line))}" for line in text.splitlines())
