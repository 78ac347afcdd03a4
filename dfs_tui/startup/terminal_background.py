"""Find out whether the terminal has a light background, so that the dashboard can choose a theme that matches it.

The terminal is queried when the dashboard starts. Many terminals never reply, so nothing waits for the reply: it is
filtered out of the input whenever it arrives.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

QUERY = "\x1b]11;?\x1b\\"
_REPLY = re.compile(r"\x1b\]11;rgba?:([0-9a-f]{1,4}(?:/[0-9a-f]{1,4}){2,3})(?:\x07|\x1b\\)", re.IGNORECASE)
_PARTIAL_REPLY = re.compile(r"\x1b\]1(1(;[rgba:/0-9a-f]*\x1b?)?)?\Z", re.IGNORECASE)  # no key begins like this
_LUMA = (0.299, 0.587, 0.114)


class Background:
    """Calls `report` with whether the terminal is light: at once if `variables` say so, and on its reply."""

    def __init__(self, variables: Mapping[str, str], report: Callable[[bool], object]) -> None:
        self._report = report
        self._held = ""
        self.query = "" if variables.get("TERM") in ("linux", "dumb") else QUERY  # these would print it as text
        if variables.get("COLORFGBG", "").rpartition(";")[2] in ("7", "15"):
            report(True)

    def filter_input(self, text: str) -> str:
        """Return the input `text` without the terminal's reply. The start of a reply is held until the next call."""
        text, self._held = _REPLY.sub(self._record_reply, self._held + text), ""
        if partial_reply := _PARTIAL_REPLY.search(text):
            text, self._held = text[: partial_reply.start()], partial_reply[0]
        return text

    def _record_reply(self, reply: re.Match[str]) -> str:
        channels = [int(digits, 16) / (16 ** len(digits) - 1) for digits in reply[1].split("/")]
        self._report(sum(weight * channel for weight, channel in zip(_LUMA, channels, strict=False)) > 0.5)
        return ""
