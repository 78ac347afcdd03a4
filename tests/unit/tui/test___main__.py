"""The `dfs-tui` command: its output, its usage errors and the clusters that it selects."""

import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from dfs_core import __version__
from dfs_tui import __main__ as command
from dfs_tui.cluster.connect import LazySource, dial
from dfs_tui.cluster.source import SourceError, SystemClock
from dfs_tui.keymap import ACTIONS, shown_keys


def test_version_and_help_do_not_load_the_dashboard(capsys):
    assert command.main(["--version"]) == 0
    assert capsys.readouterr().out == f"dfs-tui {__version__}\n"
    code = "import sys; sys.argv = ['dfs-tui', '--version']; from dfs_tui.__main__ import main; main()\n"
    code += "print([name for name in sys.modules if name.startswith(('textual', 'rich', 'asyncio', 'dfs_core.'))])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == "[]"


def test_help_names_every_option(capsys):
    with pytest.raises(SystemExit) as left:
        command.main(["--help"])
    assert left.value.code == 0
    said = capsys.readouterr().out
    clusters, others = "--data-dir --control --connect --demo --replay", "--nodes --ascii --web --read-only --record"
    for option in (*clusters.split(), *others.split(), "--version", "DFS_HOME"):
        assert option in said


def test_the_keys_can_be_printed_as_a_document(capsys):
    assert command.main(["--keys"]) == 0
    printed = capsys.readouterr().out
    for action in ACTIONS:
        assert f" | {action.label}: {action.text} |" in printed
        assert not action.keys or f"| `{shown_keys(action)}` | {action.label}:" in printed


def test_without_a_terminal_the_error_names_dfs_core(capsys):
    assert command.main([]) == 2
    assert "dfs-core status" in capsys.readouterr().err


def labels(*arguments: str) -> list[str]:
    return [cluster.label for cluster in command.clusters_of(command.options_of(list(arguments)))]


def test_options_select_one_or_several_clusters():
    assert labels() == ["local"]
    assert labels("--demo") == ["demo"]
    named = ("--control", "/a", "--connect", "nas.lan:7420", "--data-dir", "/d", "--control", "/b", "--demo")
    assert labels(*named) == ["demo", "/d", "/a", "/b", "nas.lan:7420"]
    assert labels("--replay", "/s", "--demo") == ["demo", "/s"]
    assert command.first_label(command.options_of(["--replay", "/s"])) == "/s"


def test_a_recording_is_played_read_only():
    assert command.options_of(["--replay", "/s", "--speed", "2.5"]).read_only


def test_an_existing_recording_is_not_overwritten(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("TEXTUAL_DRIVER", "x:WebDriver")
    assert command.main(["--demo", "--record", str(tmp_path)]) == 2
    assert f"--record: {tmp_path}: File exists" in capsys.readouterr().err


@pytest.mark.parametrize("arguments", ["", "--demo", "--control /a --connect b:1", "--connect b:1", "--data-dir /d"])
def test_the_splash_screen_names_the_first_cluster_and_nothing_is_started_for_it(arguments):
    options = command.options_of(arguments.split())
    first = command.clusters_of(options)[0]
    assert command.first_label(options) == first.label
    assert isinstance(first.make(SystemClock()), LazySource)


@pytest.mark.parametrize(
    "option",
    ["--nodes=0", "--nodes=x", "--base-port=80", "--base-port=-1", "--speed=0", "--speed=1000", "--speed=fast"],
)
def test_an_invalid_number_is_refused_with_its_range(option, capsys):
    with pytest.raises(SystemExit):
        command.options_of([option])
    assert f"{option.partition('=')[2]!r} is not a number from" in capsys.readouterr().err


def test_options_to_stop_and_to_keep_the_nodes_exclude_each_other(capsys):
    with pytest.raises(SystemExit):
        command.options_of(["--owned", "--detached"])
    assert "cannot be used together" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("variables", "unicode"),
    [
        ({"LANG": "en_US.UTF-8"}, True),
        ({"LANG": "C.utf8"}, True),
        ({"LANG": "C"}, False),
        ({"LANG": "en_US.UTF-8", "LC_ALL": "C"}, False),
        ({"LC_CTYPE": "UTF-8"}, True),
        ({}, False),
    ],
)
def test_the_locale_decides_about_unicode(variables, unicode):
    assert command.locale_is_unicode(variables) == unicode


@pytest.mark.parametrize(
    ("given", "left"),
    [
        (["--web"], []),
        (["--web", "127.0.0.1:80", "--demo"], ["--demo"]),
        (["--demo", "--web"], ["--demo"]),
        (["--web", "--demo"], ["--demo"]),
        (["--web=:80", "--control", "/s"], ["--control", "/s"]),
    ],
)
def test_a_browser_window_runs_the_same_command_without_the_server(given, left):
    assert command.without_web(given) == left


def test_a_browser_window_is_recognised_by_its_driver():
    assert command.in_browser({"TEXTUAL_DRIVER": "textual.drivers.web_driver:WebDriver"})
    assert not command.in_browser({})


async def test_an_unreadable_location_does_not_keep_the_dashboard_from_starting(monkeypatch, tmp_path):
    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    (cluster,) = command.others_of(command.options_of([]), {"nas": "/srv/dfs"})
    monkeypatch.setattr(Path, "is_dir", mock.Mock(side_effect=PermissionError(13, "Permission denied")))
    with pytest.raises(SourceError, match="/srv/dfs: Permission denied"):
        await cluster.make(SystemClock()).watch(lambda _: None)
    with pytest.raises(SourceError, match="Permission denied"):
        await dial("/srv/dfs")


def test_the_list_has_the_clusters_of_this_machine_and_of_the_settings(monkeypatch, tmp_path):
    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    named = {"nas": "nas.lan:7420"}
    assert [each.label for each in command.others_of(command.options_of([]), named)] == ["nas"]
    (tmp_path / "node").mkdir()
    (tmp_path / "local").mkdir()
    (tmp_path / "local" / "cluster.json").write_text("{}")
    found = command.others_of(command.options_of(["--connect", "office:7420", "--read-only"]), named)
    own = ("this machine", str(tmp_path / "node"))
    assert [(each.label, each.location) for each in found] == [own, ("local", ""), ("nas", "nas.lan:7420")]
    assert command.others_of(command.options_of(["--demo"]), named) == []
