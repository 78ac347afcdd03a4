"""The command line, the palette, and repeating an action."""

import json

from dfs_tui.app.command_prompt import PromptDialog
from dfs_tui.transfers.retrieve_dialog import RetrieveDialog
from dfs_tui.widgets.confirm_dialogs import ConfirmDialog
from tests.unit.tui.app_driver import Drive, dashboard, make_tree


async def test_a_command_that_names_a_node_or_a_key_asks_the_same_question(drive):
    await drive.command("node kill n3")
    await drive.sees("Kill n3?")
    await drive.press("y")
    await drive.until(lambda: drive.cluster.nodes["n3"].state == "killed")
    await drive.command("node kill n9")
    await drive.sees("There is no node n9")
    await drive.home()
    key = sorted(drive.cluster.keys)[3]
    await drive.command(f"retrieve {key}")
    await drive.until(lambda: isinstance(drive.app.screen, RetrieveDialog))
    await drive.press("escape")
    await drive.command(f"rm {key}")
    await drive.until(lambda: isinstance(drive.app.screen, ConfirmDialog))
    assert key in drive.text
    await drive.press("escape")
    assert key in drive.cluster.keys
    await drive.command("rm " + next(name.partition("/")[0] for name in drive.cluster.keys if "/" in name))
    await drive.until(lambda: isinstance(drive.app.screen, ConfirmDialog))
    await drive.press("escape")
    await drive.command("rm no such key")
    await drive.sees("There is no file no such key")


async def test_an_invalid_command_is_reported_and_can_be_corrected(drive):
    await drive.command("fly")
    await drive.sees("There is no command 'fly'")
    assert isinstance(drive.app.screen, PromptDialog)
    await drive.enter("theme nord", instead=True)
    await drive.until(lambda: drive.app.theme == "nord")
    await drive.command("theme mud")
    await drive.sees("There is no theme mud")
    await drive.command("sort size")
    assert drive.app.bridge.keys.order.column == "size"
    await drive.command("sort weight")
    await drive.sees("Files can be sorted by")
    await drive.command("cluster moon")
    await drive.sees("There is no cluster moon")


async def test_tab_completes_and_up_recalls_earlier_commands(tmp_path):
    path = tmp_path / "state.json"
    async with dashboard(state=path) as drive:
        await drive.press("colon")
        await drive.type("node k")
        await drive.press("tab")
        assert drive.app.focused.value == "node kill "
        await drive.sees("node kill n5")
        await drive.press("escape")
        await drive.command("nodes")
        await drive.command("freeze")
        await drive.command("freeze")
        await drive.until(lambda: json.loads(path.read_text()).get("commands") == ["nodes", "freeze"])
    async with dashboard(state=path) as drive:
        await drive.press("colon", "up", "up")
        assert drive.app.focused.value == "nodes"
        await drive.press("down", "down")
        assert drive.app.focused.value == ""
        await drive.press("up", "up", "enter")
        await drive.until(lambda: drive.app.view_name == "nodes")


async def test_commands_limit_repair_and_verify_a_key(drive):
    await drive.command("repair 80M")
    await drive.sees("Repair is limited to 80.0 MiB/s")
    await drive.command("repair fast")
    await drive.sees("'fast' is not a rate")
    await drive.command("repair 80Mb/s")
    await drive.sees("80Mb/s is ambiguous")
    key = sorted(drive.cluster.keys)[2]
    await drive.command(f"verify {key}")
    await drive.sees(f"{key}: 468 good copies of 156 chunks")


async def test_a_command_accepts_a_pattern_of_keys_and_a_target(tmp_path, drive):
    keys = sorted(key for key in drive.cluster.keys if key.startswith("photos/"))
    await drive.command(f"retrieve photos/* to {tmp_path}/")
    await drive.sees(f"Retrieve {len(keys)} files")
    assert drive.app.screen.input_field.value == f"{tmp_path}/"
    await drive.press("escape")
    await drive.command("rm nothing/*")
    await drive.sees("No file matches nothing/*")
    small = min(drive.cluster.keys, key=lambda key: drive.cluster.keys[key].entry.size)
    await drive.command(f"retrieve {small} to {tmp_path / 'here.bin'}")
    await drive.sees("Retrieved")
    assert (tmp_path / "here.bin").exists()
    (tmp_path / "here.bin").write_text("mine")
    await drive.command(f"retrieve {small} to {tmp_path / 'here.bin'} --if-exists replace")
    await drive.until(
        lambda: any("replacing the existing" in line.text for line in drive.app.bridge.log.lines.values())
    )
    assert (tmp_path / "here.bin").read_text() != "mine"
    await drive.command("retrieve photos/* --if-exists skip")
    await drive.sees("[skip]")


async def test_a_command_stores_a_path_completed_from_the_disk_into_a_given_folder(tmp_path, drive):
    make_tree(tmp_path)
    await drive.press("colon")
    await drive.type(f"store {tmp_path}/p")
    await drive.sees("▸ store")
    await drive.press("tab")
    assert drive.app.focused.value == f"store {tmp_path}/pics/"
    await drive.enter(" as holiday/")
    await drive.sees("holiday/pics/a b.raw")


async def test_an_address_opens_a_view_of_another_cluster(drive):
    drive.offer()
    await drive.command("keys /notes @se")
    await drive.until(lambda: drive.app.clusters.shown == "second")
    await drive.until(lambda: drive.app.view_name == "keys")
    assert drive.app.bridge.keys.filter.text == "notes"
    await drive.command("keys @moon")
    await drive.sees("There is no cluster moon")


async def test_up_starts_stopped_nodes_and_adds_missing_ones(drive):
    drive.cluster.kill("n2")
    await drive.pass_time(1.0)
    await drive.command("up 7")
    await drive.until(lambda: "n2, n6, n7 are now running" in drive.app.bridge.log.text)
    await drive.sees("nodes 7/7")
    await drive.command("up 2")
    await drive.sees("7 nodes are already running; ':node stop'")
    await drive.command("up 70")
    await drive.sees("(at most 9)")


async def to_activity(drive: Drive, line: str) -> None:
    """The cursor stands on the last deed with this line."""
    await drive.press("at")
    actions = drive.app.bridge.activity.entries
    await drive.until(lambda: any(action.line.startswith(line) and action.outcome for action in actions.values()))
    drive.app.pane.main_table().select(next(name for name in reversed(actions) if actions[name].line.startswith(line)))
    await drive.look()


async def test_repeating_a_dangerous_action_asks_again(drive):
    await drive.press("2")
    drive.app.pane.main_table().select("n2")
    await drive.look()
    await drive.press("ctrl+k", "y")
    await drive.until(lambda: not drive.app.bridge.view.local["n2"].pid)
    drive.cluster.start("n2")
    await drive.until(lambda: "nodes 5/5" in drive.text)
    pid = drive.cluster.nodes["n2"].pid
    await to_activity(drive, ":node kill n2")
    await drive.act("Again")
    await drive.sees("Kill n2?")
    assert drive.cluster.nodes["n2"].pid == pid
    await drive.press("y")
    await drive.until(lambda: drive.cluster.nodes["n2"].state == "killed")


async def test_an_action_can_be_repeated_from_its_details(drive):
    await drive.press("4")
    key = drive.app.keys.pane.table.cursor_id
    await drive.act("Verify")
    await to_activity(drive, "dfs-core verify")
    await drive.press("enter")
    await drive.sees("r repeats it, esc closes")
    await drive.press("r")
    actions = drive.app.bridge.activity.entries
    await drive.until(lambda: [action.line for action in actions.values()] == [f"dfs-core verify {key}"] * 2)


async def test_an_action_that_cannot_be_repeated_shows_the_reason(drive):
    await drive.press("at")
    await drive.press("a")
    assert "Again" not in {item.label for item in drive.menu_items}, "no action is selected"
    await drive.press("escape")
    await drive.press("4", "space", "space", "delete", "y")
    await to_activity(drive, "dfs-core rm")
    await drive.act("Again")
    assert "To repeat it, mark the files" in drive.message
    drive.app.read_only = True
    drive.app.perform("again")
    assert "--read-only" in drive.message
    await drive.press("enter")
    assert "esc closes" in drive.text
    assert "r repeats it" not in drive.text


async def test_a_command_never_acts_on_another_file_than_it_names(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    async with dashboard(folders=True, keys=0) as drive:
        for key in ("named", "other"):
            drive.cluster.hold(key, 9, "")
        await drive.press("4")
        await drive.sees("other")
        await drive.filter("other")
        await drive.press("m")
        await drive.sees("This machine")
        await drive.command("mv named to moved")
        await drive.until(lambda: "moved" in drive.cluster.keys)
        assert sorted(drive.cluster.keys) == ["moved", "other"]
        await drive.command("at 1999-01-01")
        await drive.command("history other")
        await drive.sees("other is not in this list")
