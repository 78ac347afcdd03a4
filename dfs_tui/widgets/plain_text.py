"""Show a text outside the dashboard's frames, so that the user can select it in one piece.

The dashboard positions each line itself, so a terminal copies a text of several lines with line breaks and frames. Only
a text that the terminal has wrapped is copied as one line.
"""

from __future__ import annotations

from typing import Any

from textual.app import App

from dfs_tui.widgets.format import printable
from dfs_tui.widgets.lent_terminal import lent_terminal


async def show_plain_text(app: App[Any], *texts: str) -> None:
    """Suspend `app`, and show `texts` until the user presses enter or ctrl+c."""
    shown = "\n\n".join(map(printable, texts))
    with lent_terminal(app, has_secrets=True) as terminal:
        terminal.write(f"{shown}\n\nSelect and copy the text, then press enter to go back. ")
        await terminal.wait_for_enter()
