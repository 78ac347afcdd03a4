"""The shortcuts in painting boxes give the same result as Textual."""

from textual._styles_cache import StylesCache

from dfs_tui.widgets.text_lines import BoxTitles
from tests.tui.app_driver import dashboard


async def test_boxes_look_as_if_textual_had_painted_them_from_scratch():
    async with dashboard(nodes=3, keys=5, paints=True) as drive:
        boxes = [box for box in drive.app.pane.query("*") if isinstance(box, BoxTitles) and box.size]
        assert len(boxes) > 5
        for dimmed in (False, True):
            drive.app.main_screen.set_class(dimmed, "-stale")
            await drive.pilot.pause()
            for box in boxes:
                box.set_title(f"above {dimmed}", f"below {dimmed}")
                whole = box.outer_size.region
                assert box.render_lines(whole) == StylesCache().render_widget(box, whole)
