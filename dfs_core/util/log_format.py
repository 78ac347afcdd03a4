"""A log formatter that writes one line per record and escapes untrusted text.

File names, bucket names and request paths can thus neither forge a log line nor send control sequences to the terminal
that displays the log.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from typing import Any

from dfs_core.util.format import escaped
from dfs_core.util.service_manager import is_journal, with_priority


class LogFormatter(logging.Formatter):
    """A log formatter that escapes control characters, including line breaks.

    `rewrite` is a hook that transforms the text of each record. It runs before escaping, so it may insert untrusted
    text.
    """

    rewrite: Callable[[str], str] = staticmethod(str)

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - named by `logging`
        return escaped(self.rewrite(super().formatMessage(record)))

    def formatException(self, ei: Any) -> str:  # noqa: N802
        """Format a traceback with every line indented, so that text in an exception cannot pass for a log record."""
        return self._indented(super().formatException(ei))

    def formatStack(self, stack_info: str) -> str:  # noqa: N802
        return self._indented(super().formatStack(stack_info))

    def _indented(self, text: str) -> str:
        return "\n".join(f"  {escaped(self.rewrite(line))}" for line in text.splitlines())


class _JournalFormatter(LogFormatter):
    def format(self, record: logging.LogRecord) -> str:
        return with_priority(super().format(record), record.levelno)


def stderr_formatter(pattern: str) -> LogFormatter:
    """Return the formatter for a log on standard error.

    The journal records the time and the priority itself, so it gets only the message instead of `pattern`.
    """
    return _JournalFormatter("%(message)s") if is_journal(sys.stderr) else LogFormatter(pattern)
