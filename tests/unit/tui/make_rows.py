"""Render the table rows and detail panes of nodes, links and transfers in each of their states, as reference files.

`make refresh` writes them to tests/unit/tui/rows. To cover another state, add a case here, regenerate the
files, and review the diff before you commit it.
"""

from pathlib import Path

from dfs_tui.cluster import events
from dfs_tui.cluster.shared_value_types import Direction, LocalNode, ProcessState, TransferState
from dfs_tui.cluster.state import reduce
from dfs_tui.nodes.render import node_cells, node_detail
from dfs_tui.nodes.state import node_rows
from dfs_tui.peers.render import link_detail, peer_cells
from dfs_tui.peers.state import PeerLink
from dfs_tui.transfers.render import transfer_cells, transfer_lines
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.values import peer_of, replace, status_of, transfer_of
from tests.unit.tui.worlds import N1, N2, N3, healthy, local, picture_of, report, transfers_of, view_of

MIB = 1 << 20
FOLDER = Path(__file__).parent / "rows"


def clusters():
    """Yield the cases for node rows: a title, a cluster view, and the names of the nodes to draw (empty for all)."""
    others = local("n2"), local("n3")
    yield "up, one leads", healthy(), ()
    for process in ProcessState:
        ended = events.LocalNodesListed((local("n1", process), *others))
        yield f"its process is {process}", reduce(healthy(), ended, 1.0), ("n1",)
    yield "silent", reduce(healthy(), events.LinkLost("n2", "silent for 5 s", 9.0), 8.0), ("n2",)
    yield "never answered", view_of(events.LocalNodesListed((local("n1"),))), ()
    made = LocalNode("n4", "", ProcessState.STARTING, error="joining")
    yield "being created", view_of(events.LocalNodesListed((made,))), ()
    node = events.LinkOpened("node"), events.NodeReported("node", report("n1", n3="down"))
    elsewhere = view_of(events.SourceOpened("socket", can_run_nodes=False), *node)
    yield "on other machines, one is down", elsewhere, ()
    yield "on other machines, none answers", reduce(elsewhere, events.LinkLost("node", "gone", 3.0), 2.0), ()
    members = {"joined": N1, "out": N2, "draining": N3, "removed": "4" * 64}
    peers = [peer_of(node=node, liveness="up", member_state=state) for state, node in members.items()]
    peers[0] = replace(peers[0], liveness="self", addresses=["\x1b[2J"])
    peers[1] = replace(peers[1], liveness="down", error="\x1b]0;x\x07")
    status = status_of(node=N1, name="\x1b[31mn1", peers=tuple(peers))
    yield "joined, out, draining, removed", view_of(events.NodeReported("node", status)), ()


def drawn(cells, details, *, silent=" -"):
    """Yield a row's cells as one line, then its detail lines. Cells with only characters of `silent` are left out."""
    texts = {name: text_of(cell) for name, cell in cells.items() if name[0] != "="}
    yield "  ".join(f"{name}: {text.strip()}" for name, text in texts.items() if text.strip(silent))
    yield from (f"    {text_of(line)}".rstrip() for line in details)


def nodes():
    """Yield the lines of nodes.txt: a node in each of its states."""
    for what, view, names in clusters():
        yield f"## {what}"
        for row in node_rows(view):
            if not names or row.name in names:
                yield from drawn(node_cells(row, ASCII), node_detail(row, picture_of(view)))
        yield ""


def seen(what, **known):
    """Return the title `what` and a link from n1 to n2 as n1 reports it. `known` sets fields of the peer status."""
    usual = {"rtt_ms": 0.42, "sent_bytes": 2048, "received_bytes": 4096, "seen_s": 0.3, "address": "10.0.0.2:3000"}
    return what, PeerLink("n1>n2", "n1", "n2", "10.0.0.2:3000", peer_of(node=N2, **usual | known), stale=False)


def links():
    """Yield the lines of links.txt: a link in each of its states, with the other end's view of it."""
    up, error = seen("up", liveness="up")[1], "timed out after 3 s \x1b[2J"
    back = replace(up, id="n2>n1", seen_by="n2", name="n1", nodes=())
    cases = [
        (*seen("up", liveness="up"), back),
        (*seen("silent for a moment", liveness="suspect"), back),
        (*seen("down, but not for the other end", liveness="down", error=error), back),
        ("up, but not for the other end", up, replace(back, peer=seen("", liveness="down", error=error)[1].peer)),
        (*seen("banned", liveness="down", error="banned", banned_s=480.0), back),
        ("old, because n1 does not answer", replace(up, stale=True), back),
        (*seen("silent for both", liveness="suspect"), None),
        (*seen("down for both", liveness="down"), None),
    ]
    for what, link, other in cases:
        yield f"## {what}"
        ends = [link, other] if other else [link]
        yield from drawn(peer_cells(link, ASCII), link_detail(link, ends, ASCII, 100))
        yield ""


def moved(*happened, files=1, size=100 * MIB, **how):
    """Return the transfers by id after one transfer was queued and got the events `happened`, as (time, event)
    pairs.
    """
    way = how.get("way", Direction.STORE)
    keys, place = frozenset(("beach.raw",)), "/pics/beach.raw"
    by_id = transfers_of(events.TransferQueued("own/1", way, "beach.raw\x1b[2J", size, files, keys, place))
    for now, event in happened:
        by_id = transfers_of(event, before=by_id, now=now)
    return by_id


def transfers():
    """Yield the lines of transfers.txt: a transfer in each of its states, drawn at a given time."""
    begun, some = (0.0, events.TransferAdvanced("own/1", 0, 0)), (5.0, events.TransferAdvanced("own/1", 25 * MIB, 7))
    every = (5.0, events.TransferAdvanced("own/1", 100 * MIB, 0))
    small = events.TransferAdvanced("own/1", 50_000, 10_208, 50_000)
    copies = {"a" * 64: 50, "b" * 64: 49, "c" * 64: 50}
    report = transfer_of("t", Direction.STORE, "beach.raw", TransferState.ACTIVE, 20 * MIB, 100 * MIB)
    report = replace(report, bytes_copied=10 * MIB, copies=copies)

    def ended(state, **fields):
        way = Direction.RETRIEVE if "place" in fields else Direction.STORE
        return moved(begun, (4.0, events.TransferEnded("own/1", state, **fields)), way=way)

    cases = [
        ("queued", moved(), 1.0),
        ("begun", moved(begun), 1.9),
        ("begun, and nothing moved", moved(begun), 2.0),
        ("begun, and nothing moved for long", moved(begun), 60.0),
        ("moving for a moment", moved(begun, (1.0, some[1])), 1.0),
        ("moving", moved(begun, some), 5.0),
        ("stalled", moved(begun, some), 17.0),
        ("paused", moved(begun, some, (6.0, events.TransferHeld("own/1", True))), 9.0),
        ("with what a node confirms", moved(begun, some, (5.0, events.TransferReported("n1", report))), 5.0),
        ("all bytes are sent", moved(begun, every), 5.0),
        ("all bytes are here", moved(begun, every, way=Direction.RETRIEVE), 5.0),
        ("a folder", moved(begun, some, files=14), 5.0),
        ("small files before a film", moved(begun, (5.0, small), files=20_003), 5.0),
        ("empty files", moved(begun, (5.0, replace(small, done_bytes=0)), files=200_000, size=0), 5.0),
        ("of unknown length", moved(begun, some, size=-1), 5.0),
        ("stored", ended(TransferState.DONE), 9.0),
        ("retrieved", ended(TransferState.DONE, place="/dl/beach.raw"), 9.0),
        ("failed", ended(TransferState.FAILED, text=f"no majority: {'n2, ' * 30}n3"), 9.0),
        ("skipped", ended(TransferState.SKIPPED, text="/dl/x exists", place="/dl/x"), 9.0),
        ("cancelled", ended(TransferState.CANCELLED, text="nothing was stored"), 9.0),
    ]
    names = {"a" * 64: "n1", "b" * 64: "n2"}
    for what, by_id, now in cases:
        yield f"## {what}"
        transfer = by_id["own/1"]
        details = transfer_lines(transfer, now, ASCII, names, 60)
        yield from drawn(transfer_cells(transfer, now, ASCII, names=names), details, silent="")
        yield ""


TABLES = {"nodes": nodes, "links": links, "transfers": transfers}


def files():
    """Return the text of each file in tests/unit/tui/rows, by path."""
    return {FOLDER / f"{name}.txt": "\n".join(lines()) for name, lines in TABLES.items()}
