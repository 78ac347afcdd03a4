"""The dashboard of an operator that is limited to folders, and how the owner gives it these, on a real node."""

from dfs_tui.cluster.connect import connected
from dfs_tui.cluster.known_clusters import JOINED_LABEL
from dfs_tui.cluster.source import SystemClock
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.test_machines import copied_invitation, dashboard_of, use


async def test_the_owner_names_the_folders_and_adds_one_later(own_world):
    async with dashboard_of(own_world.node) as drive:
        await drive.press("A", "down", "down", "down", "enter")
        await drive.enter("family, home/one/")
        await use(own_world, await copied_invitation(drive), "child")
        await drive.sees("child has joined")
        await drive.press("escape", "7")
        await drive.sees("family/, home/")
        await drive.act("Add folders")
        await drive.type("school")
        await drive.sees("It may also use school/.")
        await drive.press("enter")
        await drive.sees("child may now use school/ too")
    assert [each.folders for each in await own_world.client.operators()] == [["family", "home/one", "school"]]


async def test_the_operator_works_in_its_folders_and_gets_no_error(own_world, tmp_path):
    world = own_world
    for key in ("family/letter", "family/old", "family/taken", "secret/plan", "school/essay"):
        await world.client.store(key, key.encode() * 1000)
    await world.client.remove(["family/old", "secret/plan"])
    await world.client.move("family/taken", "secret/taken")
    await world.operator("laptop", limited_to=["family", "home/one"])
    (local := tmp_path / "drawing").write_text("a drawing")
    source = connected(SystemClock(), str(world.node.ready_line["listen"]), str(world.place / "laptop"), JOINED_LABEL)
    async with dashboard(source=source, clock=SystemClock(), size=(110, 30)) as drive:
        await drive.sees("you may use family/, home/one/")
        await drive.sees("family/letter")
        assert "→ family/taken" in drive.text and "✖ family/old" in drive.text
        for view in "234567":
            await drive.press(view)
            await drive.pass_time(2)
            assert "secret" not in drive.text and "may not" not in drive.text and "school" not in drive.text
        assert "starts the S3 gateway" not in drive.text

        await drive.press("1")
        await drive.paste(str(local))
        await drive.sees("family/drawing")  # the top folder takes no files
        await drive.pass_time(1)
        await drive.press("enter")
        await drive.until(lambda: world.node.full.catalog.current("family/drawing"))

        await drive.press("4", "d")
        await drive.sees("old")
        assert "secret" not in drive.text

        await world.client.add_operator_folders("laptop", "school")
        await drive.press("1")
        await drive.sees("school/essay")
