"""Read-only dialogs: texts, the help, and the versions of a key."""

from dfs_tui.files.preview import FilePreview
from dfs_tui.files.preview_dialog import PreviewDialog
from dfs_tui.files.versions_dialog import VersionRequest, VersionsDialog
from dfs_tui.widgets.cells import UNICODE, cell
from dfs_tui.widgets.text_dialog import TextDialog
from tests.unit.tui.dialog_host import shown
from tests.unit.tui.values import version_of

LINES = [cell(f"line {number}") for number in range(100)]


async def test_a_text_scrolls_can_start_at_its_end_and_be_reloaded_and_an_empty_one_says_so():
    async with shown(lambda: TextDialog("A log", LINES, UNICODE)) as dialog:
        assert "line 0" in dialog.text
        await dialog.press("G")
        await dialog.sees("line 99")
        await dialog.press("r")
        assert dialog.app.answers == [], "it cannot be read again"
    async with shown(lambda: TextDialog("A log", LINES, UNICODE, start="end", reload_hint="r reloads")) as dialog:
        await dialog.sees("line 99")
        await dialog.press("r")
        assert dialog.app.answers == ["again"]
    async with shown(lambda: TextDialog("A log", (), UNICODE)) as dialog:
        assert "It is empty" in dialog.text


async def test_more_of_a_long_text_is_read_on_request():
    asked = []

    async def read(width: int, height: int, text_bytes: int) -> FilePreview | str:
        asked.append(text_bytes)
        return FilePreview("the first 2 lines", [cell("one"), cell("two " * 30)], more=len(asked) < 2)

    async with shown(lambda: PreviewDialog("a.log", read, UNICODE)) as dialog:
        await dialog.sees("m shows more")
        assert sum(line.count("two") for line in dialog.text.splitlines()) == 30, "long lines are wrapped"
        await dialog.press("m", "m")
        assert asked == [asked[0], 4 * asked[0]]
        await dialog.press("escape")
        assert dialog.app.answers == [None]


async def test_the_start_of_a_text_comes_back_even_if_its_end_is_not_text():
    async def read(width: int, height: int, text_bytes: int) -> FilePreview | str:
        return (
            FilePreview("the start", [cell("one")], cut=True) if text_bytes > 0 else FilePreview("data", [cell("00")])
        )

    async with shown(lambda: PreviewDialog("a.log", read, UNICODE)) as dialog:
        await dialog.sees("e shows the end")
        await dialog.press("e")
        await dialog.sees("e shows the start")
        await dialog.press("e")
        await dialog.sees("e shows the end")


VERSIONS = (
    version_of(18_429_384_721, 30, 3000.0, "n1"),
    version_of(6, 20, 2000.0, removed=True),
    version_of(4, 10, 1000.0),
)


def dialog_of() -> VersionsDialog:
    return VersionsDialog("a/\x1b[2Jb", VERSIONS, UNICODE)


async def test_versions_are_listed_without_control_characters_in_the_name():
    async with shown(dialog_of) as dialog:
        for text in ("History of a/\\x1b[2Jb", "● current", "✖ removed", "n1", "10 B", "#18429384721"):
            assert text in dialog.text


async def test_a_version_is_compared_with_the_marked_one_or_else_the_newest_other():
    async with shown(dialog_of) as dialog:
        await dialog.press("enter")
        assert dialog.app.answers == [VersionRequest("compare", VERSIONS[0], VERSIONS[2])], "a deletion has no content"
    async with shown(dialog_of) as dialog:
        await dialog.press("j", "space", "g", "enter")
        assert dialog.app.answers == [VersionRequest("compare", VERSIONS[0], VERSIONS[1])]
    async with shown(dialog_of) as dialog:
        await dialog.press("G", "enter")
        assert dialog.app.answers == [VersionRequest("compare", VERSIONS[2], VERSIONS[0])]


async def test_only_an_older_version_can_be_restored():
    async with shown(dialog_of) as dialog:
        assert "U Restore" not in dialog.text
        await dialog.press("U")
        assert "already the current version" in dialog.text
        await dialog.press("j", "U")
        assert "This entry is a deletion" in dialog.text
        await dialog.press("j")
        await dialog.sees("U Restore")
        await dialog.press("U")
        assert dialog.app.answers == [VersionRequest("restore", VERSIONS[2])]
