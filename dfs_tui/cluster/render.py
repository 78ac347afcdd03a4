"""Why there is no data, and what to do."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.advice import CERTIFY
from dfs_tui.cluster.state import ClusterView, Connection
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


_EDITS = ("e", " edits the address")
_QUIT: Cell = (("q", "accent"), (" leaves; what is said above is what to change", "dim"))
_START: Cell = (
    *(("1", "accent"), (" shows the nodes, ", "dim"), ("S", "accent"), (" starts the selected one, ", "dim")),
    *((":up", "accent"), (" starts three", "dim")),
)
_LOOK: Cell = (("1", "accent"), (" shows the nodes; nothing is started from here: --read-only", "dim"))
CERTIFICATE = CERTIFY()


def why_empty(picture: ViewModel, what: str) -> list[Cell]:
    """Why there is no data for `what` ("Keys"); empty if a node reports it."""
    view = picture.view
    match view.connection:
        case Connection.LIVE:
            return []
        case Connection.FAILED:
            return failed(view)
        case Connection.STOPPED:
            return [
                cell("All nodes are stopped. The stored files are safe on their disks."),
                (),
                _START if picture.changeable else _LOOK,
            ]
        case Connection.LOST:
            return lost(view, picture.now)
        case Connection.OPENING:
            if view.can_run_nodes:
                return [cell("The nodes of this machine are starting.", "accent"), (), _later(what)]
            return [cell("Connecting ..." if view.opened else "Opening ...", "accent"), (), _later(what)]


def failed(view: ClusterView) -> list[Cell]:
    """The cluster could not be opened, and why."""
    why = cell(fmt.printable(view.failure), "warn")
    if not view.opened:  # it was only to be shown, not started
        return [cell("There is no cluster to show.", "bad"), (), why, (), _next("r", " tries again, ", *_EDITS)]
    return [cell("The cluster could not be started.", "bad"), (), why, (), _QUIT]


def lost(view: ClusterView, now: float) -> list[Cell]:
    """No node answers: the next step first, because low boxes cut the end, then the reason and the next try."""
    link = view.next_try()
    key = "r" if view.attached else "ctrl+r"
    if link is None:
        return [(("No node answers; ", "warn"), *_next(key, " tries at once"))]
    why = [cell(fmt.printable(link.reason), "warn")]
    head = "This dashboard is refused; " if link.denied else "No node answers; "
    if link.retry_at < 0:
        first: Cell = ((head, "warn"), ("given up, ", "dim"), *_next("r", " tries again"))
    else:
        waits = max(link.retry_at - now, 0.0)
        when = f"again in {fmt.age(waits + 0.999)}, " if waits > 0 else "trying again now, "
        first = ((head, "warn"), (when, "dim"), *_next(key, " tries at once"))
    if link.denied and "--role operator" not in link.reason:
        why.append(cell(f"{CERTIFICATE[0].upper()}{CERTIFICATE[1:]}"))
    if not view.attached:
        return [first, *why]
    more = _EDITS if link.retry_at < 0 else (*_EDITS, ", ", "esc", " stops trying")
    return [first, *why, (), _next(*more)]


def _next(*words: str) -> Cell:
    """Keys and what they do; a comma separates them."""
    return tuple((word, "dim" if word[0] in " ," else "accent") for word in words)


def brief(view: ClusterView, what: str) -> list[Cell]:
    """Why there is no data, in one line, for boxes beside one with the full text."""
    match view.connection:
        case Connection.LIVE:
            return []
        case Connection.FAILED:
            return [cell(f"No cluster, so no {what.casefold()}.", "dim")]
        case Connection.STOPPED:
            return [cell(f"All nodes are stopped, so there are no {what.casefold()}.", "dim")]
        case Connection.LOST:
            return [cell(f"No node answers; {what.casefold()} are shown as soon as one does.", "dim")]
        case Connection.OPENING:
            return [_later(what)]


def _later(what: str) -> Cell:
    return cell(f"{what} are shown as soon as a node answers.", "dim")
