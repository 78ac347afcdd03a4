"""The add-node dialog: it shows defaults in empty fields, validates while the user types, and rejects invalid input."""

import asyncio
from dataclasses import replace

from dfs_tui.cluster.shared_value_types import NewNode, NodeProposal
from dfs_tui.nodes.add_dialog import AddNodeDialog
from dfs_tui.nodes.new_node_form import AddRequested
from dfs_tui.widgets.cells import UNICODE
from tests.support.virtual_time import advance_until
from tests.unit.tui.dialog_host import Shown, shown


async def listing(folder: str) -> tuple[str, ...]:
    return ("disk/",)


async def propose(new: NewNode) -> NodeProposal:
    """n4, in its usual place; 3000 is taken."""
    troubles = {"port": "port 3000 is n1's; 3001 is free"} if new.port == 3000 else {}
    chosen = replace(new, name=new.name or "n4", folder=new.folder or "/data/n4", port=new.port or 5001)
    return NodeProposal(chosen, troubles, 12 << 30)


def dialog_of(new: NewNode | None = None, trouble: str = "") -> AddNodeDialog:
    return AddNodeDialog(new or NewNode(), propose=propose, list_directory=listing, glyphs=UNICODE, error=trouble)


async def answered(dialog: Shown) -> object:
    return (await advance_until(lambda: dialog.app.answers))[0]


async def test_enter_accepts_the_defaults_even_before_a_field_has_the_focus():
    async with shown(dialog_of) as dialog:
        for chosen in ("n4", "/data/n4", "5001", "90% of the 12.0 GiB", "dfs-core local add"):
            await dialog.sees(chosen)
        dialog.app.screen.set_focus(None)
        await dialog.press("enter")
        assert await answered(dialog) == AddRequested(NewNode(), "dfs-core local add")


async def test_tab_moves_through_the_fields_and_a_capacity_above_the_free_space_causes_only_a_warning():
    async with shown(dialog_of) as dialog:
        await dialog.write("tea")
        await dialog.press("tab")
        await dialog.write("/d")
        await dialog.press("tab")
        await dialog.sees("/disk/")
        await dialog.press("tab")
        await dialog.write("7421")
        await dialog.press("tab")
        await dialog.write("13G")
        await dialog.sees("only 12.0 GiB are free on that disk")
        line = "dfs-core local add --name tea --folder /disk/ --port 7421"
        await dialog.sees(line)
        await dialog.sees("--capacity 13G")
        await dialog.press("tab", "tab", "shift+tab", "up", "down")
        await dialog.press("enter")
        wanted = NewNode("tea", "/disk/", 7421, 13 << 30)
        assert await answered(dialog) == AddRequested(wanted, f"{line} --capacity 13G")


async def test_an_invalid_field_is_reported_immediately_and_disables_enter():
    async with shown(dialog_of) as dialog:
        await dialog.press("tab", "tab")
        await dialog.write("3000")
        await dialog.sees("✖ port 3000 is n1's; 3001 is free")
        assert "enter Add it" not in dialog.text
        await dialog.press("enter")
        await dialog.press("up", "up")
        await dialog.sees("✖ port: port 3000 is n1's")
        await dialog.press("down", "down")
        await dialog.press("backspace", "x")
        await dialog.sees("✖ the port must be a number")
        await dialog.press("enter")
        assert dialog.app.answers == []
        await dialog.press("backspace", "1")
        await dialog.sees("enter Add it")
        await dialog.press("enter")
        assert await answered(dialog) == AddRequested(NewNode(port=3001), "dfs-core local add --port 3001")


async def test_enter_waits_for_the_check_and_needs_its_success():
    told: asyncio.Future[NodeProposal | str] = asyncio.get_running_loop().create_future()

    async def slow(new: NewNode) -> NodeProposal | str:
        return await asyncio.shield(told)

    async with shown(lambda: AddNodeDialog(NewNode(), propose=slow, list_directory=listing, glyphs=UNICODE)) as dialog:
        await dialog.press("enter")
        assert dialog.app.answers == []
        told.set_result("the cluster's folder cannot be read")
        await dialog.sees("✖ the cluster's folder cannot be read")
        assert dialog.app.answers == []
