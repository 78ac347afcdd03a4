"""`init`, `join`, `node` and `downgrade`, as far as they need no second machine."""

import io
import shutil
import socket
import sys

import pytest

from dfs_core.crypto.invitation import Invitation
from dfs_core.model.ids import NodeId
from dfs_core.store.data_dir import DataDir


def test_init_prints_the_recovery_sheet_and_the_next_steps(run, tmp_path):
    data = tmp_path / "data"
    ended = run("init", "--data-dir", str(data), "--capacity", "1G", "--zone", "attic", "--out-after", "15s")
    assert ended.code == 0
    for text in ("dfs recovery sheet", "the files can never be read again", "recovery confirm"):
        assert text in ended.out
    for text in ("offers 1.00 GiB", f"dfs-core node --data-dir {data}", f"DFS_DATA_DIR={data}"):
        assert text in ended.err


def test_starting_a_node_without_data_names_the_command_that_creates_it(run, tmp_path):
    ended = run("node", "--data-dir", str(tmp_path / "nothing"))
    assert (ended.code, "dfs-core init" in ended.err.splitlines()[-1]) == (11, True)


def test_an_operator_cannot_join_with_start_and_its_invitation_stays_valid(run, tmp_path):
    line = Invitation(("127.0.0.1:1",), NodeId(bytes(32)), "operator", bytes(16)).to_line()
    ended = run("join", line, "--start", "--data-dir", str(tmp_path / "data"))
    assert (ended.code, "leave out --start" in ended.err) == (2, True)
    assert not (tmp_path / "data").exists()


def test_init_reports_an_occupied_port(run, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as other:
        listen = f"127.0.0.1:{other.getsockname()[1]}"
        refused = run("init", "--listen", listen, "--start")
        assert (refused.code, refused.err.count("\n")) == (12, 1)
        assert "another program uses that port" in refused.err
        assert not (tmp_path / "home").exists()
        made = run("init", "--listen", listen)
        assert made.code == 0
        assert f"the node cannot start yet: cannot listen on {listen}" in made.err


@pytest.mark.parametrize(("answer", "code"), [(None, 0), ("y\n", 0), ("\n", 2)])
def test_a_capacity_beyond_the_disk_is_noticed(run, tmp_path, monkeypatch, answer, code):
    """Without a terminal, there is no prompt."""
    if answer is not None:
        monkeypatch.setattr(sys, "stdin", io.StringIO(answer))
        monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    ended = run("init", "--data-dir", str(tmp_path / "data"), "--capacity", "900P")
    assert (ended.code, (tmp_path / "data" / "marker").exists()) == (code, code == 0)
    assert "900 PiB is more than the size of the disk" in ended.err
    if code == 0:
        assert DataDir.open(tmp_path / "data").marker.capacity <= shutil.disk_usage(tmp_path).free
