"""Text input fields."""

import asyncio
from collections.abc import Sequence

from textual import events

from dfs_tui.widgets.fields import COMPLETION_WAIT_S, DropInput, PathInput
from tests.support.virtual_time import advance
from tests.unit.tui.widget_host import hosted


async def test_a_paste_is_offered_to_the_application_first():
    async with hosted(DropInput) as host:
        host.app.post_message(events.Paste("/pics/a.raw\n/pics/b.raw"))
        await host.pilot.pause()
        (offered,) = host.said(DropInput.TextPasted)
        assert (offered.text, host.app.focused.value) == ("/pics/a.raw\n/pics/b.raw", "")


async def test_keys_that_arrive_together_are_handled_in_their_order():
    async with hosted(DropInput) as host:
        for key in ("a", "b", "c", "backspace", "d", "home", "e", "delete", "f"):
            host.app.post_message(events.Key(key, key if len(key) == 1 else None))
        for _ in range(5):
            await host.pilot.pause()
        assert host.app.focused.value == "efbd"


async def test_returned_text_is_inserted_at_the_cursor_without_control_characters():
    async with hosted(lambda: DropInput(value="ad")) as host:
        field = host.app.query_one(DropInput)
        field.cursor_position = 1
        field.insert_pasted("b\x1bc❤️\nrest")
        assert field.value == "abc❤️d"
        field.insert_pasted("")
        assert field.value == "abc❤️d"


async def listed(folder):
    return {"/": ("home/", "holiday/"), "/home/": ("me/",)}.get(folder, ())


async def test_tab_completes_and_shows_the_choices():
    async with hosted(lambda: PathInput(listed, value="/h")) as host:
        field = host.app.focused
        await host.press("tab")
        assert field.value == "/ho"
        found = host.said(PathInput.ChoicesFound)[-1]
        assert found.choices == ("holiday/", "home/")
        await host.press("m", "tab", "tab")
        assert field.value == "/home/me/"
        assert field.has_focus


async def test_a_late_completion_is_discarded():
    answer: asyncio.Future[Sequence[str]] = asyncio.get_running_loop().create_future()

    async def slow(folder):
        return await answer

    async with hosted(lambda: PathInput(slow, value="/h")) as host:
        await host.press("tab", "x")
        await advance(2 * COMPLETION_WAIT_S)
        answer.set_result(("home/",))
        await host.pilot.pause()
        assert host.app.focused.value == "/hx"
