"""All keys of the dashboard in one table. Bindings, footer and help come from it.

Upper-case and ctrl keys change the cluster, and so do `z`, `a` in Cluster and Nodes, and `c` in Keys. Escape goes back
one step and never quits. An action that is not possible now stays in the help and says why when its key is pressed. A
view may give a key its own meaning (`s` follows in Logs and stores elsewhere); within a view, every key does one thing.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from unicodedata import name as name_of

VIEWS = (
    ("cluster", "1", "Cluster"),
    ("nodes", "2", "Nodes"),
    ("peers", "3", "Peers"),
    ("keys", "4", "Keys"),
    ("transfers", "5", "Transfers"),
    ("logs", "6", "Logs"),
    ("repair", "7", "Repair"),
)
BOARD = "recovery board"
PAST = "past"  # Keys shows a moment, or what was deleted
BESIDE = "beside"  # Keys has files of this machine beside those of the store
MACHINE = "machine"  # … and these have the focus: only keys that are meant for them work
OWN_COMMANDS = "Own commands"  # the group of those in the user's settings
RECONNECTING, UNCONNECTED = "reconnecting", "not connected"  # modes that any view can be in, see `over`
_LOST = (RECONNECTING, UNCONNECTED)
WITHIN = {BOARD: "cluster", PAST: "keys", BESIDE: "keys"}  # modes of a view that add keys to those of the view
SIDE_VIEWS = (  # tabs that appear only while open
    ("folders", "8", "Folders"),
    ("timeline", "t", "Timeline"),
    ("activity", "at", "Activity"),
    ("gateways", "b", "Gateways"),
    ("clusters", "w", "Clusters"),
)
VIEW_NAMES = tuple(name for name, _, _ in (*VIEWS, *SIDE_VIEWS))


@dataclass(frozen=True, slots=True)
class Action:
    """An action and its keys, separated by spaces. `views` empty: everywhere.

    `hint`: position in the footer, lowest first; 0: not there. `group`: its heading in the help. `reads`: it changes
    nothing, so that --read-only allows it.
    """

    id: str
    bound: str
    label: str
    text: str
    views: tuple[str, ...] = ()
    hint: int = 0
    group: str = ""
    reads: bool = False

    @property
    def keys(self) -> tuple[str, ...]:
        return tuple(self.bound.split())


Reads = partial(Action, reads=True)


def _group(name: str, *actions: Action) -> tuple[Action, ...]:
    return tuple(replace(action, group=name) for action in actions)


def where(action: Action, joint: str = ", ") -> str:
    """In which views an action works, by the names of their tabs, or in which situation."""
    if BOARD in action.views:
        return "in Cluster while a node is away"
    if PAST in action.views:
        return "in Keys among past (a) or deleted ones (d)"
    if set(_LOST) & set(action.views):
        return "while no node answers"
    views = [view.capitalize() for view in action.views if view not in (BESIDE, MACHINE)]
    if action.views and not views:
        return "in Keys beside this machine (m)"
    return f"in {joint.join(views)}" if views else "everywhere"


_ANYWHERE = ("drain", "remove_node", "actions", "disconnect", "ban")  # also possible with nodes on other machines
_NODES = ("cluster", "nodes")
_KEYS, _PEERS, _TRANSFERS, _LOGS, _REPAIR = ("keys",), ("peers",), ("transfers",), ("logs",), ("repair",)
_BOARD = (BOARD,)
_FOLDERS = ("folders",)
_SIDES = (BESIDE, MACHINE)
_SORTED = ("keys", "nodes", "peers", "transfers", "repair", "activity", "gateways", "clusters", "folders", MACHINE)
_MOVING = ("cluster", "transfers")
_MARKED = ("keys", "nodes", "peers", "transfers", "repair", "cluster", MACHINE)  # views with rows that can be marked

ACTIONS: tuple[Action, ...] = (
    *_group(
        "Files",
        Action("store", "s", "Store", "store files or a folder; or drop them on the window", hint=10),
        Reads("retrieve", "r", "Retrieve", "write the marked keys, or the selected one, to a folder or file", hint=12),
        Reads("look", "i", "Look", "look into the file: text, a picture, the names in an archive", _KEYS, 11),
        Reads(
            "open_key", "l", "Open", "open the file in this system's program, and offer to store its changes", _KEYS, 36
        ),
        Action("rename", "M", "Move", "another name or folder for the marked keys, or the selected one", _KEYS, 37),
        Action("duplicate", "C", "Copy to", "the same content under another name too", _KEYS, 38),
        Reads("history", "h", "History", "versions: compare, restore, retrieve one", _KEYS, 16),
        Reads("trash", "d", "Deleted", "what was deleted in the last 30 days; again: the current keys", _KEYS, 34),
        Action(
            "restore",
            "R",
            "Restore",
            "bring back the marked files and folders, or the selected one",
            (PAST,),
            5,
        ),
        Action("share", "L", "Link", "copy a link with which anybody can download this file for 7 days", _KEYS, 17),
        Action("remove", "ctrl+d", "Delete", "remove the marked keys, or the selected one", _KEYS, 40),
        Action("copies", "N", "Copies", "how many copies a folder or file has: choose another number", _KEYS, 39),
        Action("verify", "V", "Verify", "read every copy again and replace damaged ones", _KEYS, 9),
        Action("again", "r", "Again", "repeat this, with its questions", ("activity",), 12),
        Action("undo", "z", "Undo", "take back the last deletion, move, copy or dropped file", hint=60),
        Action("redo", "Z", "Redo", "do again what was undone"),
    ),
    *_group(
        "This machine",
        Reads(
            "machine",
            "m",
            "Machine",
            "files of this machine beside those of the store; again: hide them",
            (*_KEYS, MACHINE),
            18,
        ),
        Reads(  # with --read-only, only to this machine
            "across",
            "c f5",
            "Copy",
            "copy what is marked or selected to the other side",
            _SIDES,
            5,
        ),
        Reads(
            "compare",
            "equals_sign",
            "Compare",
            "which files are the same, newer or only on one side",
            _SIDES,
            6,
        ),
        Action(
            "synchronise",
            "ctrl+s",
            "Sync",
            "make both folders the same, after a list of what that does",
            _SIDES,
            7,
        ),
        Action(
            "store_these", "s", "Store", "the same as copying, with a choice of names and exceptions", (MACHINE,), 10
        ),
        Reads("look_here", "i", "Look", "look into the file", (MACHINE,), 11),
        Reads("open_here", "l", "Open", "open the folder, or the file in this system's program", (MACHINE,), 36),
        Reads("leave_here", "backspace h", "Leave", "the folder above", (MACHINE,)),
    ),
    *_group(
        "Nodes",
        Action(
            "disconnect",
            "D",
            "Disconnect",
            "drop the marked links, or the selected one; both ends dial again",
            _PEERS,
            20,
        ),
        Action("ban", "B", "Ban", "one node refuses the other for a while; again: end that", _PEERS, 21),
        Action(
            "start", "S", "Start", "start the marked local nodes, the selected one, or the only stopped one", hint=85
        ),
        Action("stop", "H", "Stop", "halt the marked local nodes cleanly, or the selected one", ("nodes",), 24),
        Action("kill", "K", "Kill", "kill its process, like a crash", _NODES, 26),
        Action("drain", "D", "Drain", "move everything off it; again: end the draining", _NODES, 27),
        Action("add", "a", "Add node", "create and start one more local node", _NODES, 20),
        Action("restart", "ctrl+t", "Restart", "restart the marked local nodes one by one", _NODES),
        Action("remove_node", "ctrl+d", "Remove", "remove it from the cluster for ever", _NODES, 44),
        Reads("node_log", "l", "Log", "the end of the node's own log", _NODES, 28),
        Action("actions", "x", "Actions", "all actions for the selected row", _NODES, 34),
    ),
    *_group(
        "Repair",
        Action("repair_now", "R", "Repair", "repair now, without waiting for retries", ("keys", "repair"), 41),
        Action(
            "limit_less",
            "left_square_bracket",
            "Slower",
            "halve the repair limit, which :repair 80M sets at any time",
            _BOARD,
            17,
        ),
        Action(
            "limit_more",
            "right_square_bracket",
            "Faster",
            "double the repair limit, which :repair 80M sets at any time",
            _BOARD,
            18,
        ),
        Action("pause_worker", "P", "Pause", "pause or resume the marked workers, or the selected one", _REPAIR, 20),
        Action("pace_worker", "W", "Pace", "how much a worker rests between its steps", _REPAIR, 43),
        Action("worker_actions", "x", "Actions", "all actions for workers, also on all nodes", _REPAIR, 34),
    ),
    *_group(
        "Lists",
        Reads("filter", "slash", "Filter", "show only what matches, as you type", hint=14),
        Reads("mark", "space insert", "Mark", "mark or unmark this row", _MARKED, 24),
        Reads("range", "v", "Range", "begin a range of marks; again: end it here", _MARKED, 44),
        Reads("mark_to", "ctrl+@", "Mark to", "mark from the last mark to here", _MARKED),
        Reads("invert", "asterisk", "Invert", "invert the marks", _MARKED),
        Reads("folders", "e", "Folders", "one folder with its totals, or all keys in one list", _KEYS, 32),
        Reads("leave", "backspace", "Leave", "the folder above; enter opens a folder, ← → do both", _KEYS),
        Reads("moment", "a", "Past", "the keys as they were at a moment; esc shows the current ones", _KEYS, 33),
        Reads("sort", "o", "Sort", "choose the column to sort by; or click a heading", _SORTED, 30),
        Reads("reverse", "O", "Reverse", "reverse the order", _SORTED),
        Reads("record", "x", "Record", "the line in full; enter does it as well", _LOGS),
        Reads("node_lines", "n", "Node", "only lines of the selected node; again: of the next one", _LOGS, 31),
        Reads("follow", "s", "Follow", "follow the end; again: stop", _LOGS, 28),
        Reads("wrap", "w", "Wrap", "wrap long lines", _LOGS, 32),
        Reads("times", "t", "Time", "time of day, date and time, how long ago, none", _LOGS, 36),
        Reads("window", "0", "Window", "only the last minutes or hours", _LOGS, 33),
        Reads("place_mark", "m", "Mark", "put a mark into the log", _LOGS, 34),
        Reads("save_log", "ctrl+s", "Save", "write these lines to a file", _LOGS, 35),
        Reads("level", "L", "Level", "show everything, warnings and errors, or errors", _LOGS, 30),
        Reads("copy", "y", "Copy", "the key, hash, path, id or command of this row", hint=50),
        Reads("freeze", "f", "Freeze", "freeze the screen, or resume", hint=66),
    ),
    *_group(
        "Transfers",
        Reads("hold", "p", "Pause", "pause or resume the marked transfers, or the selected one", _MOVING, 35),
        Reads("cancel", "x", "Cancel", "cancel the marked transfers, or the selected one", _TRANSFERS, 36),
        Reads("open", "enter", "Open", "the retrieved file, in this system's program for it", _TRANSFERS, 34),
        Reads(
            "transfer_detail",
            "l",
            "Details",
            "details of this transfer; enter too, if there is no file to open",
            _TRANSFERS,
            38,
        ),
        Reads("retry", "R", "Retry", "try again what failed or was cancelled", _TRANSFERS, 37),
        Reads("sooner", "less_than_sign", "Sooner", "transfer its waiting files before others", _TRANSFERS, 38),
        Reads("later", "greater_than_sign", "Later", "transfer its waiting files after others", _TRANSFERS, 38),
        Reads("tab_before", "left_square_bracket", "Tab", "the tab before", _TRANSFERS),
        Reads("tab_after", "right_square_bracket", "Tab", "the next tab", _TRANSFERS, 40),
        Reads("clear", "c", "Clear", "clear the list of finished transfers", _TRANSFERS, 39),
    ),
    *_group(
        "Synced folders",
        Action("add_folder", "A", "Add", "keep one more folder of this machine the same", _FOLDERS, 10),
        Action("pause_folder", "P", "Pause", "pause or resume the selected folder", _FOLDERS, 11),
        Action("run_folder", "R", "Compare", "compare all of the selected folder now", _FOLDERS, 12),
        Action("remove_folder", "ctrl+d", "Remove", "keep the selected folder the same no more", _FOLDERS, 13),
    ),
    *_group(
        "Views",
        *(Reads(f"view_{name}", key, title, f"the {title} view") for name, key, title in VIEWS),
        Reads("view_folders", "8", "Folders", "folders of this machine that are kept the same"),
        Reads("view_timeline", "t", "Timeline", "what happened since a node went away", hint=62),
        Reads("view_activity", "at", "Activity", "what was done here, as commands", hint=64),
        Reads("view_gateways", "b", "Gateways", "gateways for programs that speak S3, and their access keys"),
        Reads("view_clusters", "w", "Clusters", "all clusters with their health and space; enter opens one", hint=65),
        Reads("go_back", "left_square_bracket", "Back", "the previous view"),
        Reads("go_forward", "right_square_bracket", "Forward", "the next view again"),
        Reads("last", "minus", "Last", "the view before this one, and back"),
        Reads("larger", "plus", "More", "more room for the detail"),
        Reads("smaller", "underscore", "Less", "less room for the detail"),
        Reads("refresh", "ctrl+r", "Refresh", "paint the screen anew, ask for all data again, try lost nodes"),
        Reads("theme", "T", "Theme", "the next set of colours"),
    ),
    *_group(
        "General",
        Reads("command", "colon", "Command", "the command line, with completion and history", hint=61),
        Reads("palette", "ctrl+p", "Palette", "find an action by its words"),
        Reads("try_now", "r", "Try now", "dial at once, also after that was given up", _LOST, 1),
        Reads("edit_place", "e", "Edit address", "look for the cluster elsewhere", _LOST, 2),
        Reads("stop_trying", "escape", "Stop trying", "dial no more until r", (RECONNECTING,), 3),
        Action("recovery", "E", "Recovery sheet", "show it with its QR code, and confirm that it is in a safe place"),
        Reads("suspend", "ctrl+z", "Suspend", "back to the shell; fg comes back"),
        Reads("help", "question_mark f1", "Help", "all keys", hint=90),
        Reads("back", "escape", "Back", "one step back: field, marks, filter, detail, view"),
        Reads("quit", "q ctrl+q ctrl+c", "Quit", "leave; asks about nodes and transfers", hint=80),
    ),
)

# Keys that the tables handle themselves; listed for the help and the docs.
MOVES: tuple[tuple[str, str], ...] = (
    ("j k ↓ ↑", "one row down or up"),
    ("g G home end", "first or last row"),
    ("pgdn pgup", "a page down or up; ctrl+f ctrl+b do the same"),
    ("tab shift+tab →←", "next or previous list"),
)

# The first hints of each view; at 80 columns little more fits. All others follow by `hint`.
FIRST: dict[str, tuple[str, ...]] = {
    "cluster": ("store", "retrieve", "filter", "kill", "drain", "start", "node_log", "add", "mark", "command"),
    BOARD: ("start", "add", "limit_less", "limit_more", "view_timeline", "node_log", "actions", "filter", "kill"),
    "nodes": ("filter", "start", "stop", "kill", "drain", "add", "node_log", "mark", "actions", "remove_node", "sort"),
    "peers": ("disconnect", "ban", "filter", "mark", "sort", "copy", "command", "start"),
    PAST: ("restore", "retrieve", "look", "filter", "mark", "trash", "moment", "folders", "sort", "copy"),
    BESIDE: ("across", "compare", "synchronise", "mark", "retrieve", "look", "filter", "machine", "rename", "remove"),
    MACHINE: (
        "across",
        "compare",
        "synchronise",
        "mark",
        "store_these",
        "look_here",
        "filter",
        "machine",
        "sort",
        "copy",
    ),
    "keys": (
        *("retrieve", "look", "filter", "mark", "rename", "remove", "history", "machine", "folders", "moment", "sort"),
        *("copy", "duplicate", "open_key"),
    ),
    "transfers": ("hold", "cancel", "retry", "filter", "tab_after", "clear", "mark", "open", "transfer_detail"),
    "logs": ("follow", "filter", "level", "node_lines", "wrap", "times", "place_mark", "window", "save_log", "copy"),
    "repair": ("repair_now", "pause_worker", "pace_worker", "worker_actions", "filter", "mark", "sort"),
    "folders": ("add_folder", "pause_folder", "run_folder", "remove_folder", "filter", "sort", "command"),
    "timeline": ("filter", "copy", "command"),
    "activity": ("copy", "undo", "filter", "sort", "command"),
    "gateways": ("copy", "filter", "sort", "command"),
    "clusters": ("filter", "sort", "command"),
}
_NAMES = {"slash": "/", "question_mark": "?", "escape": "esc", "asterisk": "*", "plus": "+", "underscore": "_"}
_NAMES |= {"colon": ":", "at": "@", "minus": "-", "left_square_bracket": "[", "right_square_bracket": "]"}
_NAMES |= {
    "equals_sign": "=",
    "less_than_sign": "<",
    "greater_than_sign": ">",
    "ctrl+@": "ctrl+space",
    "backslash": "\\",
}


_WRITTEN = {name: key for key, name in _NAMES.items()}
_LONG = re.compile(r"ctrl\+[a-z]|f([1-9]|1\d|2[0-4])|space|enter|tab|backspace|delete|insert|home|end|page(up|down)")


def key_name(key: str) -> str:
    """A key as it is written in texts."""
    return _NAMES.get(key, key)


def key_of(written: str) -> str:
    """The key that is written like this in texts, as Textual names it; empty: there is none."""
    if written in _WRITTEN or _LONG.fullmatch(written) or (len(written) == 1 and written.isalnum()):
        return _WRITTEN.get(written, written)
    try:
        key = name_of(written).lower().replace("-", "_").replace(" ", "_")
    except (TypeError, ValueError):  # several letters, or one without a name
        return ""
    _NAMES[key] = written
    return key


def shown_keys(action: Action) -> str:
    """All keys of an action as text."""
    return " ".join(key_name(key) for key in action.keys)


def in_view(action: Action, view: str) -> bool:
    """Is this action available in this view?"""
    return not action.views or bool(set(_layers(view)) & set(action.views))


def over(mode: str, view: str) -> str:
    """The key table of a mode (RECONNECTING, UNCONNECTED) above that of a view."""
    return f"{mode}/{view}"


def _layers(view: str) -> tuple[str, ...]:
    """The key tables in effect, the first has precedence."""
    own, _, below = view.partition("/")
    return tuple(filter(None, (own, below or WITHIN.get(own, ""))))


class KeyTable:
    """What each key does: the usual actions, or those with the keys and commands of the settings."""

    def __init__(self, actions: Iterable[Action] = ACTIONS) -> None:
        self.actions = tuple(actions)
        self.by_id = {action.id: action for action in self.actions}
        self.keys = tuple(dict.fromkeys(key for action in self.actions for key in action.keys))
        self.hints = cache(self._hints_for)  # they are asked for at each drawing

    def action_for(self, key: str, view: str) -> Action | None:
        """What `key` does in `view`: the view's own meaning, else the general one, else the one in other views."""
        found = [action for action in self.actions if key in action.keys]
        here = [action for layer in _layers(view) for action in found if layer in action.views]
        return next(iter(here or [action for action in found if not action.views] or found), None)

    def _hints_for(self, view: str, *, runs_nodes: bool = True) -> tuple[Action, ...]:
        """The hints for a view, most useful first, without actions on processes if there are no local nodes."""
        shown = [
            action
            for action in self.actions
            if action.hint
            and in_view(action, view)
            and (runs_nodes or action.group != "Nodes" or action.id in _ANYWHERE)
        ]
        shown = [action for action in shown if action.keys and self.action_for(action.keys[0], view) is action]
        on_screen = {f"view_{layer}" for layer in _layers(view)}
        shown = [action for action in shown if action.id not in on_screen]
        if (mode := _layers(view)[0]) in _LOST:  # nothing else has an effect
            shown = [action for action in shown if mode in action.views or action.id in ("help", "quit")]
        first = {name: place - len(FIRST[view]) for place, name in enumerate(FIRST.get(view, ()))}
        own = 2.5 - len(first)  # after the three most important ones
        return tuple(
            sorted(shown, key=lambda each: own if each.group == OWN_COMMANDS else first.get(each.id, each.hint))
        )


def fit_hints(actions: Sequence[Action], width: int, ellipsis: str) -> tuple[list[Action], bool]:
    """The hints that fit into `width` cells, always with the last one (help); and whether any was left out."""
    *others, last = actions
    room = width - 2 - _hint_width(last)
    kept: list[Action] = []
    for index, action in enumerate(others):
        rest = len(ellipsis) + 2 if index < len(others) - 1 else 0
        if _hint_width(action) + 2 + rest > room:
            return [*kept, last], True
        room -= _hint_width(action) + 2
        kept.append(action)
    return [*kept, last], False


def _hint_width(action: Action) -> int:
    return len(key_name(action.keys[0])) + 1 + len(action.label)


USUAL = KeyTable()


def markdown() -> str:
    """All keys as tables, for --keys."""
    lines = [
        "# Keys of the dashboard",
        "",
        "Upper-case and ctrl keys change the cluster; so do z, a in Cluster and Nodes, and c in Keys.",
        "Esc goes back one step.",
    ]
    for group in dict.fromkeys(action.group for action in ACTIONS):
        lines += ["", f"## {group}", "", "| key | what it does | where |", "|---|---|---|"]
        for action in ACTIONS:
            if action.group != group:
                continue
            lines.append(f"| `{shown_keys(action)}` | {action.label}: {action.text} | {where(action)} |")
    lines += ["", "## Moving", "", "| key | what it does |", "|---|---|"]
    lines += [f"| `{keys}` | {text} |" for keys, text in MOVES]
    return "\n".join(lines) + "\n"
