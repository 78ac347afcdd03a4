"""The `Cli` test helper ignores the developer's DFS_ variables, and test clusters get distinct ports."""

import sys
from itertools import chain

from tests.support import cli
from tests.support.cli import Cli, draw_base_port


def test_settings_of_the_tester_do_not_reach_the_command(tmp_path, monkeypatch):
    monkeypatch.setenv("DFS_DATA_DIR", "/the/testers/own")
    environment = Cli(tmp_path, {"DFS_DEBUG": "1"}).environment
    assert "DFS_DATA_DIR" not in environment
    assert (environment["DFS_HOME"], environment["DFS_DEBUG"]) == (str(tmp_path), "1")


def test_ports_reserved_by_another_run_are_skipped(monkeypatch):
    first = draw_base_port()  # reserves it in the same way as another run would
    monkeypatch.setattr(cli, "BASE_PORTS", chain([first], cli.BASE_PORTS))
    can_reserve = sys.platform.startswith("linux")  # only Linux has abstract sockets
    assert (draw_base_port() != first) == can_reserve
