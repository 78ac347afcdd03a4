"""The files in tests/unit/tui/screens, which store the header, the tabs and the footer apart from the screens.

Nearly every screen shows these bars, so a change to one would otherwise rewrite them all. A screen's file has a
placeholder such as `<header>` for each bar. `bars.txt` has each distinct bar once for each size, with the names of the
screens that show it, so every character of every screen is still stored.
"""

import re
import textwrap
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

FOLDER = Path(__file__).parent / "screens"
BARS = FOLDER / "bars.txt"
BAR_WIDGETS = {"header": "#headline", "tabs": "#tabs", "footer": "#hints"}


@dataclass(frozen=True)
class Screen:
    """The lines on screen, and the row of each bar among them."""

    lines: list[str]
    bar_rows: dict[str, int]

    @property
    def body(self):
        """The text of the screen's file."""
        lines = list(self.lines)
        for bar, row in self.bar_rows.items():
            lines[row] = f"<{bar}>"
        return "\n".join(lines) + "\n"


def capture(drive):
    """Return the `Screen` that the dashboard shows. A bar that is hidden or covered counts as part of the body."""
    lines = [line.rstrip() for line in drive.text.splitlines()]
    bar_rows = {}
    for bar, selector in BAR_WIDGETS.items():
        widget = drive.app.main_screen.query_one(selector)
        row = widget.region.y
        if widget.region and row < len(lines):
            drawn = widget.render_lines(widget.region.reset_offset)[0].text.strip()
            if drawn and drawn == lines[row].strip():
                bar_rows[bar] = row
    return Screen(lines, bar_rows)


def label(size):
    return f"{size[0]}x{size[1]}"


def screen_files(screens, size):
    """Return the text of each screen's file by path, and None for the files of screens that no longer exist."""
    files = dict.fromkeys(FOLDER.glob(f"*-{label(size)}.txt"))
    for name, screen in screens.items():
        files[FOLDER / f"{name}-{label(size)}.txt"] = screen.body
    return files


def bars_section(screens, size):
    """Return the part of `bars.txt` for the screens of one size."""
    text = ""
    for bar in BAR_WIDGETS:
        names_by_line = defaultdict(list)
        for name, screen in sorted(screens.items()):
            if bar in screen.bar_rows:
                names_by_line[screen.lines[screen.bar_rows[bar]]].append(name)
        text += f"## {label(size)} {bar}\n\n"
        for line, names in names_by_line.items():
            comment = textwrap.wrap(", ".join(names), 118, break_on_hyphens=False)
            text += "".join(f"# {part}\n" for part in comment)
            text += f"{line}\n\n"
    return text


def stored_bars_section(size):
    """Return what `bars.txt` has for one size."""
    parts = re.split(r"^(?=## )", BARS.read_text(encoding="utf-8"), flags=re.MULTILINE)
    return "".join(part for part in parts if part.startswith(f"## {label(size)} "))
