"""Copied text reaches the clipboard programs of the user's own screen."""

import os

import pytest

from dfs_tui.app.dashboard import DfsApp
from dfs_tui.widgets.system_clipboard import SystemClipboard, copy_commands
from tests.support.waiting import eventually_sync

SSH = {"SSH_CONNECTION": "192.0.2.1 50000 192.0.2.2 22"}


@pytest.mark.parametrize(
    ("variables", "programs"),
    [
        ({}, []),
        ({"DISPLAY": ":0"}, ["xclip"]),
        ({"DISPLAY": ":0", "WAYLAND_DISPLAY": "wayland-0", "TMUX": "/tmp/tmux"}, ["tmux", "wl-copy"]),
        ({**SSH, "DISPLAY": ":0", "WAYLAND_DISPLAY": "wayland-0", "TMUX": "/tmp/tmux"}, ["tmux"]),
        ({**SSH, "DISPLAY": "localhost:10.0"}, ["xclip"]),
    ],
)
def test_only_the_clipboards_of_the_users_screen_are_filled(variables, programs, monkeypatch):
    monkeypatch.setattr("sys.platform", "linux")
    assert [commands[0][0] for commands in copy_commands(variables)] == programs


def test_a_failing_or_waiting_program_holds_nothing_up_and_no_argument_has_the_text(tmp_path, monkeypatch):
    gate, copied = tmp_path / "gate", tmp_path / "copied"
    os.mkfifo(gate)
    programs = {"wl-copy": "exit 1", "xclip": f'read _ < {gate}; echo "$* | $(cat)" > {copied}'}
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("WAYLAND_DISPLAY", "stand-in")
    monkeypatch.setenv("DISPLAY", "stand-in")
    SystemClipboard().copy("sécret")
    assert not copied.exists()
    gate.write_text("\n")
    eventually_sync(lambda: copied.exists() and copied.read_text() == "-selection clipboard | sécret\n")


@pytest.mark.slow
async def test_a_browser_gets_the_text_itself_and_the_desktop_of_the_server_nothing(drive, monkeypatch):
    on_desktop, opened = [], []
    monkeypatch.setattr(SystemClipboard, "copy", on_desktop.append)
    monkeypatch.setattr(DfsApp, "open_url", opened.append)
    await drive.press("y")
    await drive.choose("Name")
    monkeypatch.setattr(DfsApp, "is_web", True)
    await drive.press("j", "y")
    await drive.choose("Name")
    await drive.command("text")
    assert (on_desktop, drive.app.clipboard, opened) == (["n1"], "n2", ["text:n2"])
