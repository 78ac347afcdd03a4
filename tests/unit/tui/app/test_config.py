"""The user's settings file: its effects, and that an error in one setting leaves the others intact."""

import re
import shlex
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from dfs_tui.app.config import LISTS, UserCommand, default_settings_text, parse_settings
from dfs_tui.app.user_commands import UserCommands
from dfs_tui.keymap import ACTIONS, DEFAULT_KEY_TABLE, key_name, parse_key
from tests.unit.tui.app_driver import dashboard

HOSTILE = "a b'c\"d$(e)`f`;g\n-h \\i*"


def test_the_printed_settings_are_the_defaults():
    found = parse_settings(default_settings_text())
    assert found.mistakes == ()
    assert [(each.id, each.bound) for each in found.table.actions] == [(each.id, each.bound) for each in ACTIONS]
    assert all(found.arranged(columns) == parse_settings("").arranged(columns) for columns in LISTS.values())
    assert "chunks" not in [column.name for column in found.arranged(LISTS["cluster"])]
    chosen = parse_settings('[columns]\ncluster = ["node", "chunks"]')
    assert [column.name for column in chosen.arranged(LISTS["cluster"])] == ["node", "chunks"]
    with_example = parse_settings(re.sub(r"^# (?=\[\[|\w+ = )", "", default_settings_text(), flags=re.M))
    assert with_example.mistakes == ()
    assert [command.name for command in with_example.commands.values()] == ["Page through"]


@pytest.mark.parametrize(
    ("text", "line", "said"),
    [
        ("[clusters]\nview = 'nodes'", 2, "is a setting, not a cluster"),
        ("mouse = 1", 1, "true or false"),
        ("\n# x\nview = 'nods'", 3, "no view 'nods'"),
        ("pictures = 'png'", 1, "no image protocol 'png'"),
        ("colour = 'red'", 1, "no setting 'colour'"),
        ("[keys]\nstore = 's'\nretreive = 'r'", 3, "did you mean 'retrieve'"),
        ("[keys]\n\nstore = 'ctl+x'", 3, "no key 'ctl+x'"),
        ("[keys]\nstore = 'u'\nretrieve = 'u'", 3, "u is already bound to Store"),
        ("[columns]\nnodes = [\n 'node',\n 'colour']\nkeys = ['key']", 2, "no column 'colour'"),
        ("[[commands]]\nname='a'\nrun='b'\n[[commands]]\nname = 'c'", 4, "needs both 'name' and 'run'"),
        ("[[commands]]\nname='a'\nrun='b'\n[[commands]]\nname = 'c'\nrun = 'd \"e'", 6, "no closing quotation"),
        ("[[commands]]\nname = 'c'\nrun = \"sh -c 'cat \\\"{key}\\\"'\"", 3, "{key} is quoted for you"),
        ("keys = 3", 1, "keys must be a TOML table"),
        ("clusters = 5", 1, "clusters must be a TOML table"),
        ("[clusters]\nnas = ' '", 2, "nas needs HOST:PORT"),
        ("commands = ['ls']", 1, "must begin with a [[commands]] line"),
        ("[[commands]]\nname = 'a'\nrun = ' '", 1, "needs both 'name' and 'run'"),
    ],
)
def test_an_error_is_reported_with_its_line_and_other_settings_still_apply(text, line, said):
    (mistake,) = parse_settings(text).mistakes
    assert mistake.startswith(f"line {line}: ")
    assert said in mistake


def test_invalid_toml_is_reported_with_its_line():
    (mistake,) = parse_settings("mouse = true\nview = nodes").mistakes
    assert "line 2" in mistake and "the whole settings file is ignored" in mistake


async def test_the_printed_settings_of_the_last_release_still_apply():
    text = Path(__file__).with_name("settings-of-0.10.0.toml").read_text()
    found = parse_settings(text)
    assert found.mistakes == ()
    for name, keys in tomllib.loads(text)["keys"].items():
        if name in ("sooner", "later", "tab_before", "tab_after"):  # these actions are gone, and their lines ignored
            continue
        action = found.table.by_id[name]
        for key in map(parse_key, keys.split()):
            assert found.table.action_for(key, (*action.views, "clusters")[0]) is action, name
    async with dashboard(keys=3) as drive:
        drive.app.configure(found)
        await drive.press("3")
        assert drive.app.key_context == "peers"
        await drive.press("4", "ctrl+d")
        assert "Delete this file?" in drive.text
        await drive.press("escape")
        for name in re.search(r"the last one used\. (.*)", text)[1].split(", "):
            assert parse_settings(f'view = "{name}"').view == name
            await drive.command(name)
            assert name in (drive.app.key_context, getattr(drive.app.focused, "table", ""))
            await drive.press("escape")


def test_a_key_that_the_user_binds_everywhere_is_not_shadowed_by_a_default():
    table = parse_settings('[keys]\ntheme = "A"').table
    assert table.action_for("A", "nodes").id == "theme"


def test_a_rebound_key_is_removed_from_its_default_action():
    table = parse_settings('[keys]\nstore = "r ctrl+y"\nkill = ""').table
    assert [table.action_for(key, "logs").id for key in ("r", "ctrl+y")] == ["store", "store"]
    assert table.by_id["retrieve"].keys == table.by_id["kill"].keys == ()
    assert all(parse_key(key_name(key)) == key for key in DEFAULT_KEY_TABLE.keys)
    former = parse_settings('[keys]\nstop = "t"').table
    assert [former.action_for("t", view).id for view in ("nodes", "cluster")] == ["stop", "view_timeline"]


@pytest.mark.parametrize(
    "run",
    [
        ("{python}", "{key}"),
        ("sh", "-c", '{python} "$1"', "sh", "{key}"),
        ("sh", "-ec", "{python} {key}"),
        ("sh", "-c", "-e", "{python} {key}"),
    ],
)
def test_a_name_reaches_the_program_as_one_argument(run, tmp_path):
    script = tmp_path / "said"
    python = shlex.join([sys.executable, "-c", "import sys; print(ascii(sys.argv[1:]))"])
    script.write_text(f'#!/bin/sh\nexec {python} "$@"\n')  # the path of an interpreter after #! cannot have spaces
    script.chmod(0o755)
    command = UserCommand("x", tuple(word.replace("{python}", str(script)) for word in run))
    words = command.build_argv({"key": HOSTILE, "node": "{key}", "cluster": "", "answer": ""})
    assert subprocess.run(words, capture_output=True, text=True, check=True).stdout.strip() == ascii([HOSTILE])
    elsewhere = UserCommand("x", ("ssh", "nas", "ls", "{key}")).build_argv({"key": HOSTILE})
    assert shlex.split(elsewhere[-1]) == [HOSTILE]


@pytest.mark.parametrize(
    "run",
    [
        ("tmux", "new-window", "less {key}"),
        ("script", "-c", "cat<{key}"),
        ("env", "-S", "less -- {node} {key}"),
        ("scp", "nas:{key}", "."),
    ],
)
def test_a_name_that_another_program_could_hand_to_a_shell_is_harmless(run):
    command, values = UserCommand("x", run), {"key": "a/ü-1.jpg", "node": "nas", "cluster": "", "answer": ""}
    assert "a/ü-1.jpg" in " ".join(command.build_argv(values))
    assert (
        UserCommand("x", ("git", "commit", "-m", "x {answer}")).build_argv({"answer": "a b"})[-1] == "x a b"
    )  # one's own
    for name in (HOSTILE, "a; touch p", "$(touch p)", "a b", "-rf", "+!touch", "`p`", "a\np", "~"):
        with pytest.raises(ValueError, match="run as shell code"):
            command.build_argv({**values, "key": name})


SETTINGS = """
view = "keys"
[columns]
keys = ["size", "key"]
[keys]
help = "u"
[[commands]]
name = "Echo"
key = "&"
run = "echo {answer} {key}"
prompt = "How?"
question = "Echo {key}?"
[[commands]]
name = "Missing"
key = "f5"
run = "/no/such/program {node} {cluster}"
[[commands]]
nam = "x"
"""


async def _with(drive, path, settings=SETTINGS):
    path.write_text(settings)
    drive.app.preferences.configure(path)
    drive.app.preferences.apply()
    await drive.look()


async def test_settings_change_the_view_the_columns_and_the_keys(tmp_path):
    async with dashboard(size=(200, 40)) as drive:
        await _with(drive, tmp_path / "dashboard.toml")
        assert drive.app.view_name == "keys"
        assert re.search(r"SIZE +\W* ?NAME", drive.text)
        assert "COPIES" not in drive.text.partition("NAME")[2].splitlines()[0]
        assert "& Echo" in drive.text.splitlines()[-1]
        notes = [line.text for line in drive.app.bridge.log.lines.values()]
        assert any("line 18: there is no setting of a command 'nam'; did you mean 'name'?" in text for text in notes)
        await drive.press("u", "slash")
        await drive.type("Echo")
        assert "echo {answer} {key}" in drive.text


@pytest.mark.real_time
async def test_a_user_command_asks_and_runs_with_the_selected_key(tmp_path):
    async with dashboard(size=(200, 40)) as drive:
        await _with(drive, tmp_path / "dashboard.toml")
        key = drive.app.pane.main_table().cursor_id
        await drive.press("ampersand")
        await drive.enter("loud and clear")
        assert f"Echo {key}?" in drive.text
        await drive.press("y")
        await drive.sees(f"Echo: loud and clear {key}")
        await drive.press("ctrl+p")
        await drive.enter("Missing")
        await drive.sees("Missing: /no/such/program: No such file or directory")
        drive.cluster.hold("a; b", 1, "")
        await drive.sees("a; b")
        drive.app.pane.main_table().select("a; b")
        UserCommands(drive.app).begin(UserCommand("Tell", ("echo", "about {key}")))
        await drive.sees("Tell: echo: 'a; b' could be run as shell code")
        drive.app.read_only = True
        await drive.press("f5")
        assert "Missing is disabled by --read-only" in drive.message


@pytest.mark.real_time
async def test_a_user_command_finds_dfs_core_wherever_the_dashboard_was_installed(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    command = '[[commands]]\nname = "V"\nkey = "&"\nrun = "dfs-core --version"'
    async with dashboard() as drive:
        await _with(drive, tmp_path / "dashboard.toml", command)
        await drive.press("ampersand")
        await drive.sees("V: dfs-core")


@pytest.mark.real_time
async def test_the_output_of_a_user_command_is_shown_even_if_keys_were_pressed_while_it_ran(tmp_path, drive):
    ends = tmp_path / "ends"
    run = f"sh -c 'until [ -e {ends} ]; do sleep 0.02; done; echo first; echo last'"
    await _with(drive, tmp_path / "dashboard.toml", f'[[commands]]\nname = "Slow"\nkey = "&"\nrun = "{run}"')
    await drive.press("ampersand", "4", "j")
    ends.touch()
    await drive.until(lambda: "first" in drive.text and "last" in drive.text)
