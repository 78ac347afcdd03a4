"""The page that stands in for the views while this machine's node does not run: its state, and its next steps."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.machine.directory_state import State
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Tone, cell, wrap_cell

if TYPE_CHECKING:
    from dfs_core.local.machine_state import Machine

WIDTH_MAX = 96  # longer lines are hard to read
PENDING = cell("Checking this machine's node ...", "accent")


class Step(NamedTuple):
    """A line of the page. `id` is an action of the key table, or a step that only the page has."""

    id: str
    label: str
    text: str


CREATE = Step("create_cluster", "Create a cluster on this machine", "It becomes the first node of a new cluster.")
JOIN = Step("join_cluster", "Join with an invitation", "A in the dashboard of a running machine makes one.")
RESTORE = Step("restore_cluster", "Restore from a vault", "If all full nodes are lost. You need the recovery sheet.")
WAYS = (CREATE, JOIN, RESTORE)
GIVE_UP = Step("give_up", "Give up the setup", "Go back to what this machine had before.")
START = Step("start", "Start the node", "You see the command before it runs.")
ADMIT = Step("start", "Get access", "You are added to the node's Unix group, with sudo.")
LOG = Step("node_log", "Show its log", "The last lines say why it has stopped.")
UNLOCK = Step("unlock", "Unlock it", "With its passphrase, or with the recovery sheet.")
REJOIN = Step("rejoin", "Join again", "With a new invitation. It keeps its name, settings and data.")
FILES_FIRST = Step(
    "files_first",
    "Get its files back, then join again",
    "'recovery files' saves the files that the cluster lacks. You need the recovery sheet and an invitation.",
)
REPLACE = Step("replace", "Set up a new node instead", "If this one can never run again. Nothing is deleted.")
RETIRE = Step("retire", "Retire this machine", "Its service is removed. Nothing is deleted.")

_MATTERS: dict[State, tuple[str, Tone, str]] = {
    State.NO_NODE: ("This machine has no node.", "accent", "There is none in {place}."),
    State.UNFINISHED: (
        "The setup of this machine has not finished.",
        "warn",
        "Nothing is lost: the node in {place} has never run. Repeat the step, or choose another.",
    ),
    State.STOPPED: ("This machine's node is not running.", "warn", "Its data is in {place}."),
    State.LOCKED: (
        "This machine is locked.",
        "warn",
        "Nothing is damaged. Its node waits for its key, which another node usually gives it within seconds.",
    ),
    State.REMOVED: (
        "This machine's node was removed from the cluster.",
        "bad",
        "It cannot start until it joins again. Its data in {place} is intact, and may include last copies of files.",
    ),
    State.MISSING: (
        "This machine's node is missing.",
        "bad",
        "It belongs in {place}. If its disk is only unplugged, mount it: this page notices that. If the node is lost"
        " permanently, give the machine a new one.",
    ),
    State.RUNNING: ("You may not use this machine's node yet.", "warn", "It runs as a system service, in {place}."),
}
_LEFT_OUT = "The cluster went on without it (force-quorum), so it may have files that the cluster lacks."


def matter_of(machine: Machine) -> Cell:
    """Return the one sentence that says what is the matter."""
    sentence, tone, _ = _MATTERS[machine.state]
    return cell(sentence, tone)


def state_word(machine: Machine, glyphs: Glyphs) -> Cell:
    """Return the state for the headline."""
    word = "NO ACCESS" if machine.state is State.RUNNING else machine.state.upper()
    return cell(f"{glyphs.attention} {word}", _MATTERS[machine.state][1])


def pending_word(glyphs: Glyphs) -> Cell:
    return cell(f"{glyphs.starting} CHECKING", "accent")


def steps_for(machine: Machine, begun_way: str = "") -> list[Step]:
    """Return the possible steps, the next one first. `begun_way` is the action of an unfinished setup."""
    match machine.state:
        case State.NO_NODE:
            return [*WAYS]
        case State.UNFINISHED:
            return [*sorted(WAYS, key=lambda step: step.id != (begun_way or JOIN.id)), GIVE_UP]
        case State.MISSING:
            return [JOIN, RESTORE, CREATE]
        case State.REMOVED:
            return [FILES_FIRST, REJOIN, REPLACE, RETIRE] if machine.is_left_out else [REJOIN, REPLACE, RETIRE]
        case State.STOPPED:
            return [START, LOG, REPLACE]
        case State.LOCKED:
            return [UNLOCK, LOG] if machine.may_use else [ADMIT]
        case State.RUNNING:
            return [ADMIT]


def page_lines(
    machine: Machine, steps: Sequence[Step], chosen: int, size: tuple[int, int], glyphs: Glyphs
) -> list[Cell]:
    """Return the lines of the page. In a low window, the explanations give way to the steps."""
    width, height = min(size[0], WIDTH_MAX), size[1]
    about = [line for text in _explanation(machine) for line in ((), *wrap_cell(cell(fmt.printable(text)), width))]
    listed = _step_lines(steps, chosen, width, glyphs, explains_all=True)
    if len(about) + len(listed) >= height:
        listed = _step_lines(steps, chosen, width, glyphs, explains_all=False)
    return [matter_of(machine), *about[: max(height - len(listed) - 1, 0)], *listed]


def _explanation(machine: Machine) -> list[str]:
    text = _MATTERS[machine.state][2].format(place=fmt.tilde(machine.data_dir))
    reason = _LEFT_OUT if machine.is_left_out else machine.reason and fmt.sentence(machine.reason.rstrip("."))
    return [text, reason] if reason else [text]


def _step_lines(steps: Sequence[Step], chosen: int, width: int, glyphs: Glyphs, *, explains_all: bool) -> list[Cell]:
    if not steps:
        return [(), cell("With --read-only, the dashboard changes nothing here.")]
    lines: list[Cell] = [()]
    for position, step in enumerate(steps):
        if position == chosen:
            lines.append(((f"{glyphs.cursor} ", "accent"), (step.label, "strong"), ("  enter", "accent")))
        else:
            lines.append(cell(f"  {step.label}"))
        if explains_all or position == chosen:
            lines += [(("    ", ""), *line) for line in wrap_cell(cell(step.text, "dim"), width - 4)]
    return [*lines, (), (("up down", "accent"), (" Choose a step", ""))] if len(steps) > 1 else lines
