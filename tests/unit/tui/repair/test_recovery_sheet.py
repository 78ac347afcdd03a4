"""The recovery sheet is shown only on request, with a QR code that a camera can read."""

import os
import re
from pathlib import Path
from unittest import mock

import pytest

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.disk.mounts import Mount
from dfs_core.local.recovery_sheet_builder import qr_matrix
from dfs_core.model.ids import ClusterId
from dfs_tui.cluster.shared_value_types import Sheet
from dfs_tui.repair.recovery_sheet import SheetDialog
from dfs_tui.repair.sheet_actions import proposed_sheet_path
from dfs_tui.widgets.cells import ASCII, UNICODE
from tests.unit.tui.dialog_host import Shown, shown
from tests.unit.tui.qr_scanner import scanned

REAL = RecoverySheet(ClusterId(bytes(16)), ClusterSecrets.generate(os.urandom))
SHEET = Sheet(REAL.text(), tuple(map(tuple, qr_matrix(REAL.qr_text()))))


async def read() -> Sheet | str:
    return SHEET


def shows_letters(dialog: Shown) -> bool:
    return REAL.text().splitlines()[-1].strip() in dialog.text


@pytest.mark.parametrize("size", [(120, 36), (80, 50)])
async def test_text_and_code_are_shown_on_demand(size):
    async with shown(lambda: SheetDialog(read, UNICODE), size) as dialog:
        assert "Anyone who has it can read every stored file" in " ".join(dialog.text.split())
        assert not shows_letters(dialog)
        await dialog.press("y")
        for line in REAL.text().splitlines()[len(REAL.heading()) :]:
            assert line.strip() in dialog.text
        assert RecoverySheet.parse(scanned(dialog.text)) == REAL
        await dialog.press("c")
        assert dialog.app.answers == ["confirm"]


@pytest.mark.parametrize(
    ("glyphs", "size", "why"),
    [(UNICODE, (80, 24), "too small for the QR code"), (ASCII, (120, 50), "Press s to save")],
)
async def test_without_space_for_the_code_the_text_is_complete(glyphs, size, why):
    async with shown(lambda: SheetDialog(read, glyphs), size) as dialog:
        await dialog.press("y")
        assert shows_letters(dialog)
        assert "▀" not in dialog.text
        assert why in " ".join(dialog.text.split())
        assert "It is kept safe" in dialog.text and "esc Close" in dialog.text


@pytest.mark.parametrize(("size", "keys"), [((120, 50), "y"), ((120, 36), "y e"), ((80, 24), "y e")])
async def test_the_explanation_is_shown_with_the_code_or_on_a_page_of_its_own(size, keys):
    async with shown(lambda: SheetDialog(read, UNICODE), size) as dialog:
        await dialog.press(*keys.split())
        seen = dialog.text
        await dialog.press(*["down"] * 10)
        seen += dialog.text
        assert set(" ".join(REAL.heading()[1:]).split()) <= set(seen.split())
        assert re.search(r"│ +sudo find /media", seen) and re.search(r"│ +The instructions use", seen)
        assert "esc Close" in dialog.text
        await dialog.press(*keys.split()[1:])
        assert shows_letters(dialog)


async def test_the_reason_is_shown_if_there_is_no_sheet():
    why = mock.AsyncMock(return_value="this node lacks the secret of epoch 2")
    async with shown(lambda: SheetDialog(why, UNICODE)) as dialog:
        await dialog.press("y")
        assert "this node lacks the secret of epoch 2" in dialog.text


@pytest.mark.parametrize(("keys", "answer"), [("v", "show"), ("s", "save"), ("c", "confirm")])
async def test_a_sheet_that_cannot_be_read_here_is_left_to_the_commands(keys, answer):
    async with shown(lambda: SheetDialog(None, UNICODE)) as dialog:
        await dialog.press(*keys.split())
        assert dialog.app.answers == [answer]


def test_the_sheet_is_offered_a_usb_stick_but_no_other_disk():
    others = [Mount(Path("/boot/efi"), "vfat"), Mount(Path("/media/data"), "ext4")]
    others.append(Mount(Path("/media/ann/LOCKED"), "vfat", options=frozenset({"ro"})))
    assert proposed_sheet_path(others) is None
    stick = Path("/run/media/ann/STICK")
    assert proposed_sheet_path([*others, Mount(stick, "exfat")]) == stick / "recovery-sheet.txt"


@pytest.mark.parametrize(("is_saved", "answers"), [(False, []), (True, ["confirm"])])
async def test_a_sheet_that_was_not_shown_can_be_confirmed_only_after_saving_it(is_saved, answers):
    async with shown(lambda: SheetDialog(read, UNICODE, is_saved=is_saved)) as dialog:
        await dialog.press("c")
        assert dialog.app.answers == answers
