"""The dashboard hands its terminal to real commands, and comes back."""

import json

from tests.support.terminal import Terminal

NODES = 1
RETURN = "Press enter to return to the dashboard."


def search(terminal, words, label):
    terminal.sees("1 Home")
    terminal.press(f"\x10{words}")
    terminal.sees(label)
    terminal.press("\r")


def go_back(terminal):
    terminal.press("\r")
    terminal.until(lambda: RETURN not in terminal.text, "the dashboard")


def run_it(terminal):
    terminal.sees("Run it")
    terminal.press("\r")


def test_a_disk_is_added_the_sheet_saved_and_an_interrupted_autolock_repeated(cluster, cli, home, tmp_path):
    terminal = Terminal([], {"DFS_HOME": str(home)})
    terminal.sees("HEALTHY")

    disk = tmp_path / "new disk"
    search(terminal, "disks", "replace or remove a disk")
    terminal.sees("Disks of n1")
    terminal.press("\r")
    terminal.sees("which must be mounted")
    terminal.paste(str(disk))
    terminal.press("\r")
    run_it(terminal)
    terminal.sees(f"Done. {RETURN}")
    go_back(terminal)
    assert str(disk) in [json.loads(line)["path"] for line in cli.ok("disk", "list", "--json").splitlines()]

    sheet = tmp_path / "sheet.txt"
    search(terminal, "print", "write the recovery sheet to a file")
    terminal.sees("USB stick")
    terminal.press("\x15")
    terminal.paste(str(sheet))
    terminal.press("\r")
    run_it(terminal)
    terminal.sees(f"Done. {RETURN}")
    go_back(terminal)
    terminal.sees("It is kept safe")
    terminal.answer("n", "It is kept safe")

    for is_interrupted in (True, False):
        search(terminal, "autolock", "in case it is stolen")
        terminal.sees("Turn on with a passphrase")
        terminal.press("\r")
        run_it(terminal)
        terminal.sees("'yes'")
        terminal.press("yes\r")
        terminal.sees("type or paste the recovery sheet")
        terminal.child.send("\x03" if is_interrupted else sheet.read_text())
        terminal.sees(f"{'Interrupted' if is_interrupted else 'Done'}. {RETURN}")
        go_back(terminal)
    terminal.sees("Done: dfs-core autolock on")
    before, echoed, _ = bytes(terminal.raw).partition(b"dfsr1")
    assert echoed
    assert before.rfind(b"\x1b[?1049h") > before.rfind(b"\x1b[?1049l"), "the sheet would stay in the scrollback"
    terminal.press("q")
    assert terminal.leaves() == 0
    assert b"already on" in cli.ok("autolock", "on", "--sheet", sheet)
