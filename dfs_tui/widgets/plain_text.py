"""Show a text outside the dashboard's frames, so that the user can select it in one piece.

The dashboard positions each line itself, so a terminal copies a text of several lines with line breaks and frames. Only
a text that the terminal has wrapped is copied as one line. In a browser, the page shows the text in a field of its own.
"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

from textual.app import App

from dfs_tui.widgets.format import printable
from dfs_tui.widgets.lent_terminal import lent_terminal

TEXT_KEY = ("t", "Text to select")  # of every dialog that can copy something
IF_PASTE_FAILS = "If you cannot paste it, press t."


async def show_plain_text(app: App[Any], *texts: str, has_secrets: bool = True) -> None:
    """Suspend `app`, and show `texts` until the user presses enter or ctrl+c. Secrets stay out of the scrollback."""
    shown = "\n".join(map(printable, "\n\n".join(texts).split("\n")))
    if app.is_web:
        app.open_url(f"text:{quote(shown)}")  # see `web/page.py`
        return
    with lent_terminal(app, has_secrets=has_secrets) as terminal:
        terminal.write(f"\n{shown}\n\nSelect and copy the text, then press enter to go back. ")
        await terminal.wait_for_enter()
