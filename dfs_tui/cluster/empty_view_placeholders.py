"""Placeholder texts for views without data, which explain the state of the connection and what the user can do."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.problems.advice import GET_CERTIFICATE
from dfs_tui.cluster.state import ClusterView, ConnectionState
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


CERTIFICATE = GET_CERTIFICATE()


def why_empty(view_model: ViewModel, what: str) -> list[Cell]:
    """Return lines that explain why a list is empty, or no lines if the cluster is connected.

    `what` names the list's content, such as "Files".
    """
    view = view_model.view
    match view.connection:
        case ConnectionState.LIVE:
            return []
        case ConnectionState.FAILED:
            return failed(view)
        case ConnectionState.STOPPED:
            return [
                cell("All nodes are stopped. The stored files are safe on their disks."),
                (),
                _how_to_start(view_model),
            ]
        case ConnectionState.LOCKED:
            return [cell("This machine is locked. Nothing is damaged.", "warn"), (), how_to_unlock(view_model)]
        case ConnectionState.LOST:
            return lost(view, view_model.now)
        case ConnectionState.OPENING:
            return [opening(view), (), cell(f"{what} are shown as soon as a node answers.", "dim")]


def _how_to_start(view_model: ViewModel) -> Cell:
    if not view_model.changeable:
        return cell("With --read-only, they cannot be started.", "dim")
    return _key_hint(":up", " starts them all")


def how_to_store(view_model: ViewModel) -> Cell:
    """Return the line for a list of files that is empty. It offers to store a file only if that works."""
    if key := view_model.working_key("store"):
        return (("Drop a file or folder on this window, or press ", ""), (key, "accent"), (" and type its path.", ""))
    return cell("Stored files appear here.", "dim")


def how_to_unlock(view_model: ViewModel) -> Cell:
    """Return the line that says how to unlock this machine."""
    if view_model.changeable:
        return _key_hint(KEY_OF["unlock"], " asks for the passphrase or the recovery sheet")
    return _key_hint("dfs-core unlock", " unlocks it")


def opening(view: ClusterView) -> Cell:
    """Return the line that says what the dashboard is waiting for at its start."""
    if view.can_run_nodes:
        return cell("The nodes of this machine are starting.", "accent")
    return cell("Connecting ..." if view.opened else "Opening ...", "accent")


def failed(view: ClusterView) -> list[Cell]:
    """Return lines that explain why the cluster could not be opened or started."""
    why = cell(fmt.printable(view.failure), "warn")
    if not view.opened:  # the source failed before it tried to start anything
        hint = _key_hint(KEY_OF["try_now"], " tries again, ", KEY_OF["edit_place"], " edits the address")
        return [cell("There is no cluster to show.", "bad"), (), why, (), hint]
    hint = _key_hint(KEY_OF["quit"], " quits; fix the problem above, then start again")
    return [cell("The cluster could not be started.", "bad"), (), why, (), hint]


def lost(view: ClusterView, now: float) -> list[Cell]:
    """Return the lines shown while no node responds: the next attempt and how to retry now, then the reason.

    The advice comes first because short boxes cut off the last lines.
    """
    link = view.next_try()
    key = KEY_OF["try_now" if view.attached else "refresh"]
    if link is None:
        return [(("No node answers; ", "warn"), *_key_hint(key, " tries now"))]
    why = [cell(fmt.printable(link.reason), "warn")]
    head = "The node refuses access; " if link.denied else "No node answers; "
    if link.too_old:
        head = "An upgrade is needed; "
    if link.retry_at < 0:
        first: Cell = ((head, "warn"), ("not retrying, ", "dim"), *_key_hint(KEY_OF["try_now"], " tries again"))
    else:
        waits = max(link.retry_at - now, 0.0)
        when = f"retrying in {fmt.age(waits + 0.999)}, " if waits > 0 else "trying again now, "
        first = ((head, "warn"), (when, "dim"), *_key_hint(key, " tries now"))
    if link.needs_certificate and not link.advised:
        why.append(cell(f"{CERTIFICATE[0].upper()}{CERTIFICATE[1:]}"))
    if not view.attached:
        return [first, *why]
    hint = _key_hint(KEY_OF["edit_place"], " edits the address")
    if link.retry_at >= 0:
        hint += _key_hint(", ", KEY_OF["stop_trying"], " stops trying")
    return [first, *why, (), hint]


def _key_hint(*words: str) -> Cell:
    """Format alternating shortcuts and descriptions as a hint line.

    An argument that starts with a space or comma is a description and is dimmed. The shortcuts are highlighted.
    """
    return tuple((word, "dim" if word[0] in " ," else "accent") for word in words)


def brief(view: ClusterView, what: str) -> list[Cell]:
    """Return a one-line explanation of why a list is empty, for boxes next to the one that shows the full text."""
    match view.connection:
        case ConnectionState.LIVE:
            return []
        case ConnectionState.FAILED:
            return [cell(f"No cluster is open, so no {what.casefold()} are shown.", "dim")]
        case ConnectionState.STOPPED:
            return [cell(f"All nodes are stopped, so no {what.casefold()} are shown.", "dim")]
        case ConnectionState.LOCKED:
            return [cell(f"This machine is locked, so no {what.casefold()} are shown.", "dim")]
        case ConnectionState.LOST:
            return [cell(f"No node answers; {what.casefold()} are shown as soon as one does.", "dim")]
        case ConnectionState.OPENING:
            return [()]  # this takes a moment, so one explanation on the screen is enough
