"""End-to-end tests of the dashboard in a pseudo-terminal, with real node processes."""

import asyncio
import hashlib
import random
import re
import signal
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs_core.local import LocalCluster
from dfs_core.local.process import start_mark
from tests.support.cli import draw_base_port
from tests.support.terminal import Terminal
from tests.support.waiting import eventually_sync


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Path]:
    """A DFS_HOME whose nodes are always stopped after the test."""
    folder = tmp_path / "home"
    try:
        yield folder
    finally:
        asyncio.run(LocalCluster(folder / "local").down())


def digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def states(home: Path) -> dict[str, str]:
    return {node.name: node.state for node in LocalCluster(home / "local").nodes()}


@pytest.mark.smoke
def test_a_session_stores_and_retrieves_a_file_kills_a_node_and_leaves_a_cluster_for_the_next_one(home, tmp_path):
    dropped = tmp_path / "my holiday kill.raw"
    dropped.write_bytes(random.Random(5).randbytes(3_000_000))
    place = tmp_path / "back"
    place.mkdir()
    port = draw_base_port()
    terminal = Terminal(["--base-port", str(port)], {"DFS_HOME": str(home)})

    terminal.sees("nodes 3/3")
    terminal.sees("HEALTHY")

    terminal.paste(f"'{dropped}' ")  # as GNOME Terminal does it
    terminal.sees("1 file, 2.86 MiB of ")
    terminal.answer("\r", "x 3 copies")
    terminal.sees("Stored my holiday kill.raw")

    terminal.press("4")
    row = re.compile(r"^│▸ +my holiday kill.raw .*●●●", re.MULTILINE)  # Home has such a row too, but on the right
    terminal.until(lambda: bool(row.search(terminal.text)), "the file's row")

    terminal.press("r")
    terminal.sees("Retrieve my holiday kill.raw")
    terminal.press("\x15")  # clears the field up to the cursor
    terminal.sees("a directory or a path")
    terminal.press(f"{place}/")
    terminal.sees("writes  /")
    terminal.press("\r")
    terminal.sees("Retrieved my holiday kill.raw")
    assert digest(place / dropped.name) == digest(dropped)

    # Some terminals type a dropped path instead of pasting it. It must count as a drop, and no letter may trigger a
    # command.
    terminal.press("1")
    terminal.sees("[1 Home]")  # on a busy machine the 1 may arrive together with the following keys
    terminal.child.send(f"{dropped} ")
    terminal.sees("1 file exists: my holiday kill.raw")
    assert "nodes 3/3" in terminal.text
    terminal.answer("\x1b", "new version")

    terminal.press("j\x0b")
    terminal.sees("Kill n2?")
    terminal.press("y")
    terminal.sees("✖ killed")
    terminal.sees("nodes 2/3")
    terminal.until(lambda: states(home)["n2"] == "crashed", "the end of n2")  # it is shown as killed before it exits
    terminal.press("S")
    terminal.sees("nodes 3/3")
    terminal.press("t")
    terminal.sees("n2 was killed by you")
    terminal.sees("n2 is up again")

    terminal.press("q")
    terminal.sees("were started by this dashboard")
    terminal.press("y")
    assert terminal.leaves() == 0
    assert set(states(home).values()) == {"running"}
    hint = f"are still running; stop with: .*dfs-core local down --root {home / 'local'}".encode()
    assert re.search(hint, terminal.raw)
    assert b"Traceback" not in terminal.raw

    second = Terminal([], {"DFS_HOME": str(home)})
    second.sees("nodes 3/3")
    second.press("q")
    assert second.leaves() == 0, "no question about nodes that this dashboard did not start"
    assert set(states(home).values()) == {"running"}
    assert re.search(hint, second.raw), "the dashboard reports that they keep running"


@pytest.mark.parametrize("end", ["q", "closed terminal"])
def test_quitting_while_nodes_start_leaves_none_running(home, end):
    terminal = Terminal(["--base-port", str(draw_base_port()), "--nodes", "2"], {"DFS_HOME": str(home)})
    terminal.until(lambda: set(states(home).values()) & {"starting", "running"} != set(), "the first node")
    if end == "q":
        terminal.press("q")
        terminal.sees("s Stop them")
        terminal.press("s")
        assert terminal.leaves() == 0
    else:
        terminal.child.ptyproc.fileobj.close()  # after os.close, pexpect would close the descriptor again
        terminal.child.wait()
    assert set(states(home).values()) == {"stopped"}


def test_no_color_is_respected(tmp_path):
    terminal = Terminal([], {"DFS_HOME": str(tmp_path), "NO_COLOR": "1"}, module="tests.unit.tui.generated")
    terminal.sees("HEALTHY")
    terminal.press("4")
    terminal.sees("[4 Files]")
    terminal.press("D")
    terminal.sees("Drain works only in")
    assert not re.search(rb"\x1b\[(?:\d+;)*(?:3[0-8]|4[0-8]|9[0-7]|10[0-7])(?:;\d+)*m", bytes(terminal.raw))
    terminal.press("q")
    assert terminal.leaves() == 0
    assert b"Traceback" not in terminal.raw


SMALL_DEMO = """
import sys
from dfs_tui import __main__
from dfs_tui.cluster import demo
demo.NODES = 2
sys.exit(__main__.main(["--demo"]))
"""


@pytest.mark.xdist_group("demo")  # two at the same moment would try the same ports
@pytest.mark.parametrize("killed", [False, True])
def test_the_demo_has_real_nodes_and_leaves_nothing_behind(killed, tmp_path):
    with tempfile.TemporaryDirectory() as folder:
        environment = {"DFS_HOME": str(tmp_path), "TMPDIR": folder}
        terminal = Terminal(["-c", SMALL_DEMO], environment, program=sys.executable)
        terminal.sees("nodes 2/2")
        terminal.press("4")
        terminal.sees("welcome.txt")
        (root,) = Path(folder).glob("dfs-demo-*")
        cluster = LocalCluster(root)
        assert [node.state for node in cluster.nodes()] == ["running"] * 2
        processes = [(node.pid or 0, start_mark(node.pid or 0)) for node in cluster.nodes()]
        if killed:
            terminal.child.kill(signal.SIGKILL)
            terminal.leaves()
            eventually_sync(lambda: not root.exists())
        else:
            terminal.press("q")
            assert terminal.leaves() == 0, "the demo exits without a question"
        assert not list(Path(folder).iterdir())
        assert not [pid for pid, mark in processes if start_mark(pid) == mark]
