"""One table of all the dashboard's actions and their key bindings, from which the footer and the help are built.

A key has one meaning in all views: the labels of the actions that share it begin with the same verb. A key that moves
the cursor in vim, yazi or lazygit destroys nothing. Rare actions have no key; they are in the menu and the help.
Escape goes back one step and never quits. Settings name views and actions, so a released name is never removed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from unicodedata import name as name_of

# The name, key and title of each tab. Settings, saved state and commands contain the names, so these never change.
VIEWS = (
    ("cluster", "1", "Home"),
    ("nodes", "2", "Nodes"),
    ("folders", "3", "Sync"),
    ("keys", "4", "Files"),
    ("transfers", "5", "Transfers"),
    ("logs", "6", "Log"),
    ("gateways", "7", "Sharing"),
)
# The boxes and filters that can be opened by name like a view, each with the view that has it and its title there.
PARTS = {
    "peers": ("nodes", "Peers"),
    "repair": ("nodes", "Repair"),
    "space": ("nodes", "Space"),
    "timeline": ("logs", "incidents"),
    "activity": ("logs", "actions"),
}
CLUSTERS = "clusters"  # the dialog that lists the clusters, which can also be opened like a view
BOARD = "recovery board"
PAST = "past"  # mode of the Files view: it shows an earlier point in time, or deleted files
TWO_PANES = "beside"  # mode of the Files view: the local file pane is open next to the cluster's files
MACHINE = "machine"  # the local file pane has the focus, so only its own bindings work
NEWEST = "newest"  # the list of the newest files on the Home view, which has its own marks
LIST_ACTIONS = "Lists"  # help group of the actions that work alike in all lists
USER_COMMANDS = "Your commands"  # help group of the commands from the user's settings
RECONNECTING, UNCONNECTED = "reconnecting", "not connected"  # modes that any view can be in; see `overlay`
_LOST = (RECONNECTING, UNCONNECTED)
# The view to whose bindings each mode adds its own.
BASE_VIEW = {BOARD: "cluster", PAST: "keys", TWO_PANES: "keys", "timeline": "logs", "activity": "logs"}
VIEW_TITLES = {name: title for name, _, title in VIEWS}
VIEW_ALIASES = {title.lower(): name for name, title in VIEW_TITLES.items() if title.lower() != name}
VIEW_TITLES |= {name: f"{VIEW_TITLES[view]} ({title})" for name, (view, title) in PARTS.items()}
VIEW_TITLES[CLUSTERS] = "Clusters"
VIEW_NAMES = tuple(VIEW_TITLES)

# The permission that an operator needs for the actions that ask a question, so that a refusal comes before it.
PERMISSION_NEEDED = dict.fromkeys(
    (
        *("store", "store_these", "new_name", "new_folder", "paste", "remove", "rename", "duplicate", "restore"),
        *("share", "revoke"),
    ),
    "store",
) | dict.fromkeys(
    (
        *("copies", "drain", "remove_node", "rename_node", "disconnect", "ban", "free_space", "free_selected"),
        *("share_folders", "add_access", "add_folders", "resume_link", "stolen", "new_secrets", "give_up_lost", "s3"),
    ),
    "manage",
)
# The actions that are offered only while the cluster can agree on a change, or while any node answers.
NEEDS_MAJORITY = frozenset(PERMISSION_NEEDED) - {"disconnect", "ban", "stolen", "remove_node"}
NEEDS_MAJORITY |= {"cut", "undo", "redo", "synchronise", "shared_address", "replace_authority"}
NEEDS_NODE = frozenset(
    ("retrieve", "look", "history", "trash", "moment", "verify", "repair_now", "s3", "recovery", "lock")
)
# The actions that stop, drain or remove something. Menus and the help list them last, so that none is preselected.
DISRUPTIVE = frozenset(
    (
        *("stop", "restart", "kill", "drain", "remove_node", "disconnect", "ban", "remove", "revoke", "hold", "cancel"),
        *("clear", "pause_worker", "pause_every", "pause_folder", "remove_folder", "free_space", "free_selected"),
        *("uninstall_address", "replace_authority", "again", "undo", "redo", "give_up_lost"),
    )
)
# The actions for a theft or a loss, which the help lists last.
EMERGENCIES = frozenset(
    ("restore_cluster", "stolen", "autolock", "replace_authority", "new_secrets", "recover_files", "drill")
)


@dataclass(frozen=True, slots=True)
class Action:
    """A dashboard action and its key bindings.

    `bound` lists its keys, separated by spaces. `views` lists the views and modes in which it works; empty means all.
    `group` is its heading in the list of --keys. `reads` is true if it changes nothing, so that --read-only allows it.
    """

    id: str
    bound: str
    label: str
    text: str
    views: tuple[str, ...] = ()
    group: str = ""
    reads: bool = False

    @property
    def in_menu(self) -> bool:
        """Whether the action has no key, and is found in the menu of its view."""
        return bool(self.views) and not self.bound

    @property
    def keys(self) -> tuple[str, ...]:
        return tuple(self.bound.split())


ReadAction = partial(Action, reads=True)


def _group(name: str, *actions: Action) -> tuple[Action, ...]:
    return tuple(replace(action, group=name) for action in actions)


def describe_scope(action: Action, joint: str = ", ") -> str:
    """Return a phrase that describes where an action works, such as "in Files" or "while no node answers".

    `joint` separates the last two views.
    """
    if BOARD in action.views:
        return "in Home while a node is offline"
    if PAST in action.views:
        return "in Files with past or deleted files"
    if set(_LOST) & set(action.views):
        return "while no node answers"
    names = dict.fromkeys(view for view in action.views if view in VIEW_TITLES)
    views = [VIEW_TITLES[view] for view in names if view not in PARTS or PARTS[view][0] not in names]
    if action.views and not views:
        return "in Files with the local pane"
    if len(views) > 1:
        return f"in {', '.join(views[:-1])}{joint}{views[-1]}"
    return f"in {views[0]}" if views else "everywhere"


_NODES = ("cluster", "nodes")
_KEYS, _PEERS, _TRANSFERS, _LOGS, _REPAIR = ("keys",), ("peers",), ("transfers",), ("logs",), ("repair",)
_FOLDERS, _SPACE, _GATEWAYS, _MACHINE = ("folders",), ("space",), ("gateways",), (MACHINE,)
_BOTH_PANES = (TWO_PANES, MACHINE)
_SORTED = ("keys", "nodes", "peers", "transfers", "repair", "gateways", "folders", MACHINE)
_MOVING = ("cluster", "transfers")
_MARKED = ("keys", "nodes", "peers", "transfers", "repair", "cluster", MACHINE)  # views with rows that can be marked
_PLAIN_MENU = ("peers", "space", "transfers", "logs", "folders", "gateways", MACHINE)  # others build their own menu

ACTIONS: tuple[Action, ...] = (
    *_group(
        "Files",
        Action("store", "s", "Store", "store files or a folder from this machine"),
        ReadAction("retrieve", "r", "Retrieve", "download the marked or selected files"),
        ReadAction("open_key", "l", "Open", "open the folder, or the file in its own app", _KEYS),
        ReadAction("leave", "h backspace", "Leave", "go to the parent folder", _KEYS),
        ReadAction("look", "i", "Preview", "show the text, image or archive's contents", _KEYS),
        Action("new_name", "f2", "Rename", "give the selected file or folder a new name", _KEYS),
        Action("new_folder", "f7", "New folder", "create a folder in the open folder", _KEYS),
        Action("cut", "X ctrl+x", "Cut", "choose files to move with Paste", _KEYS),
        Action("paste", "p ctrl+v", "Paste", "move the cut files into the open folder", _KEYS),
        Action("remove", "delete", "Delete", "delete the marked or selected files", _KEYS),
        ReadAction("file_actions", "a", "Actions", "list all actions for the selected files", _KEYS),
        Action("rename", "", "Move", "move or rename the marked or selected files", _KEYS),
        Action("duplicate", "", "Duplicate", "copy the selected files to a new name", _KEYS),
        ReadAction("history", "H", "History", "list versions to compare, restore or retrieve", _KEYS),
        ReadAction("trash", "d", "Deleted", "show or hide the files that can be restored", _KEYS),
        ReadAction("moment", "", "As of", "show the files as they were earlier", _KEYS),
        Action("restore", "U", "Restore", "restore the marked or selected files", (PAST,)),
        Action("share", "L", "Share", "make a link to this file or folder", _KEYS),
        Action("copies", "", "Copies", "set the number of copies of this file or folder", _KEYS),
        ReadAction("quota", "", "Quota", "limit the size of the folder", _KEYS),
        Action("verify", "", "Verify", "check every copy and replace damaged ones", _KEYS),
        ReadAction("folders", "e", "All folders", "switch between one folder and all files", _KEYS),
        ReadAction("reveal", "J", "Go to folder", "jump from a search result to its folder", _KEYS),
        Action("undo", "z", "Undo", "undo the last deletion, move, copy or drop"),
        Action("redo", "Z", "Redo", "redo what was undone"),
    ),
    *_group(
        "This machine",
        ReadAction("machine", "m", "Local files", "show or hide the pane of local files", (*_KEYS, MACHINE)),
        # With --read-only, it only downloads.
        ReadAction("across", "c f5", "Copy", "copy the selected files to the other pane", _BOTH_PANES),
        ReadAction("compare", "equals_sign", "Compare", "show which files are equal, newer or missing", _BOTH_PANES),
        Action("synchronise", "ctrl+s", "Sync", "sync the two folders, after a preview", _BOTH_PANES),
        Action("store_these", "s", "Store", "store local files, and choose their names", _MACHINE),
        ReadAction("look_here", "i", "Preview", "preview the file", _MACHINE),
        ReadAction("open_here", "l", "Open", "open the directory, or the file in its own app", _MACHINE),
        ReadAction("leave_here", "h backspace", "Leave", "go to the parent directory", _MACHINE),
    ),
    *_group(
        "Nodes",
        Action("start", "S", "Start", "start the selected stopped node, or else all"),
        Action("stop", "", "Stop", "stop the node cleanly; it keeps its data", ("nodes",)),
        Action("kill", "ctrl+k", "Kill", "kill the node's process, as in a crash", _NODES),
        Action("drain", "D", "Drain", "move all data off the node, or stop doing so", _NODES),
        ReadAction("add", "A", "Add machine", "make one more node part of the cluster", _NODES),
        Action("restart", "", "Restart", "stop the node and start it again", _NODES),
        Action("unlock", "K", "Unlock", "unlock this machine or the selected node"),
        Action("remove_node", "", "Remove", "remove the node from the cluster for good", _NODES),
        ReadAction("node_log", "l", "Open log", "show the end of the node's own log", _NODES),
        Action("actions", "a", "Actions", "list all actions for the selected nodes", _NODES),
        ReadAction("create_cluster", "", "Create a cluster on this machine", "set up the first real node"),
        ReadAction("join_cluster", "", "Join with an invitation", "make this machine part of a cluster"),
        ReadAction("restore_cluster", "", "Restore from a vault", "bring a lost cluster back, with its sheet"),
        ReadAction("operators", "", "Operators", "list the operators, or remove one"),
        ReadAction("disks", "", "Disks", "add, replace or remove a disk of the node"),
        Action("stolen", "", "Report theft", "lock out a stolen machine"),
        ReadAction("autolock", "", "Autolock", "encrypt the node, in case it is stolen"),
        Action("rename_node", "", "Rename node", "give the machine another name"),
        Action("disconnect", "", "Disconnect", "drop the connection; the nodes reconnect", _PEERS),
        Action("ban", "", "Ban", "block this connection for a while, or allow it", _PEERS),
    ),
    *_group(
        "Repair and space",
        Action("repair_now", "", "Repair", "repair now, skipping retry delays", ("keys", "repair")),
        Action("give_up_lost", "", "Give up lost files", "give up all files that have no copy left"),
        Action("limit_less", "", "Slower", "halve the repair limit; :repair 80M sets it", (BOARD,)),
        Action("limit_more", "", "Faster", "double the repair limit; :repair 80M sets it", (BOARD,)),
        Action("pause_worker", "P", "Pause", "pause or resume the selected workers", _REPAIR),
        Action("pace_worker", "", "Throttle", "set how long a worker pauses between steps", _REPAIR),
        Action("worker_actions", "a", "Actions", "list all worker actions, for one node or all", _REPAIR),
        Action("free_space", "", "Free up", "free up space, after showing what you lose", _SPACE),
        Action("free_selected", "", "Free this", "free the space of the selected row", _SPACE),
    ),
    *_group(
        "Transfers",
        ReadAction("hold", "P", "Pause", "pause or resume the selected transfers", _MOVING),
        ReadAction("cancel", "x", "Cancel", "cancel the selected transfers", _TRANSFERS),
        ReadAction("open", "enter", "Open", "open the retrieved file in its default app", _TRANSFERS),
        ReadAction("transfer_detail", "l", "Open details", "show the details of the selected transfer", _TRANSFERS),
        ReadAction("retry", "R", "Retry", "retry transfers that failed or were cancelled", _TRANSFERS),
        ReadAction("clear", "", "Clear", "clear the list of finished transfers", _TRANSFERS),
    ),
    *_group(
        "Synced folders",
        Action("add_folder", "A", "Add folder", "start syncing another local folder", _FOLDERS),
        Action("pause_folder", "P", "Pause", "pause or resume the selected folder", _FOLDERS),
        Action("run_folder", "ctrl+s", "Sync now", "compare and sync the whole folder now", _FOLDERS),
        Action("take_along", "", "Take along", "sync it with this cluster from now on", _FOLDERS),
        Action("remove_folder", "", "Remove", "stop syncing the selected folder", _FOLDERS),
        Action("exclude_from_folder", "", "Exclude", "leave files out of the selected synced folder", _FOLDERS),
        Action("move_folder", "", "Moved", "continue a sync where its directory is now", _FOLDERS),
        ReadAction("all_machines", "", "All machines", "list the synced folders of every machine", _FOLDERS),
    ),
    *_group(
        "Sharing",
        Action("share_folders", "L", "Share folders", "let a phone or a browser use folders", _GATEWAYS),
        Action("add_access", "A", "Add key", "create a new access key for an S3 client", _GATEWAYS),
        Action("revoke", "delete", "Delete", "end the link, revoke the key or stop the drive", _GATEWAYS),
        Action("resume_link", "", "Resume", "let a paused link show what has its name now", _GATEWAYS),
        Action("add_folders", "", "Add folders", "let the selected operator use more folders", _GATEWAYS),
        Action("s3", "B", "S3 on/off", "turn the S3 gateway on or off", _GATEWAYS),
        Action("shared_address", "", "Shared address", "give the drive and S3 one common address", _GATEWAYS),
        Action("install_address", "", "Set up failover", "let this machine take the shared address", _GATEWAYS),
        Action("uninstall_address", "", "Undo failover", "keep the shared address off this machine", _GATEWAYS),
        Action("replace_authority", "", "New authority", "replace the shared address's authority", _GATEWAYS),
    ),
    *_group(
        "Log",
        ReadAction("record", "l", "Open", "show the whole line (or press enter)", _LOGS),
        ReadAction("kind_before", "left_square_bracket", "Previous tab", "show another kind of lines", _LOGS),
        ReadAction("kind_after", "right_square_bracket", "Next tab", "show all lines, incidents or actions", _LOGS),
        ReadAction("level", "exclamation_mark", "Level", "show all lines, warnings or only errors", _LOGS),
        ReadAction("node_lines", "n", "Node", "show one node's lines, then the next node's", _LOGS),
        ReadAction("window", "", "Window", "show only the last minutes or hours", _LOGS),
        ReadAction("follow", "", "Follow", "start or stop following the end of the log", _LOGS),
        ReadAction("wrap", "", "Wrap", "wrap long lines", _LOGS),
        ReadAction("times", "", "Time", "switch between time, date and time, age, none", _LOGS),
        ReadAction("place_mark", "", "Separator", "add a line that marks this moment", _LOGS),
        ReadAction("save_log", "", "Save", "save the visible log lines to a file", _LOGS),
        Action("again", "", "Again", "repeat this action, with the same confirmations", _LOGS),
    ),
    *_group(
        LIST_ACTIONS,
        ReadAction("menu", "a", "Actions", "list all actions of this view", _PLAIN_MENU),
        ReadAction("filter", "slash", "Filter", "show only what matches, as you type"),
        ReadAction("mark", "space insert", "Mark", "mark or unmark this row", _MARKED),
        ReadAction("range", "v", "Mark from", "start marking a range of rows, or end it here", _MARKED),
        ReadAction("mark_to", "ctrl+@", "Mark to", "mark from the last marked row to here", _MARKED),
        ReadAction("mark_all", "ctrl+a", "Mark all", "mark all rows", _MARKED),
        ReadAction("invert", "asterisk", "Invert", "invert the marks", _MARKED),
        ReadAction("sort", "o", "Sort", "choose the column to sort by", _SORTED),
        ReadAction("reverse", "O", "Reverse", "reverse the order", _SORTED),
        ReadAction("copy", "y", "Clipboard", "copy this row's name, hash or command"),
        ReadAction("text", "", "Copied text", "show what you copied, to select it"),
    ),
    *_group(
        "Views",
        ReadAction("view_cluster", "1", "Home", "show nodes, files and transfers at a glance"),
        ReadAction("view_nodes", "2", "Nodes", "show the nodes, connections, repair and space"),
        ReadAction("view_folders", "3 8", "Sync", "list the synced folders of this machine"),
        ReadAction("view_keys", "4", "Files", "browse the stored files"),
        ReadAction("view_transfers", "5", "Transfers", "list the uploads and downloads"),
        ReadAction("view_logs", "6", "Log", "show events, incidents and your actions"),
        ReadAction("view_gateways", "7 9", "Sharing", "list the gateways, access keys and links"),
        ReadAction("view_peers", "", "Peers", "list the connections between the nodes"),
        ReadAction("view_repair", "", "Repair", "show missing copies and the background workers"),
        ReadAction("view_space", "u", "Space", "show what uses the disk space"),
        ReadAction("view_timeline", "t", "Incidents", "show what happened since a node went offline"),
        ReadAction("view_activity", "at", "Your actions", "list your actions, as commands"),
        ReadAction("view_clusters", "w", "Clusters", "list all clusters, and open another one"),
        ReadAction("go_back", "ctrl+o", "Previous view", "go back to the previous view"),
        ReadAction("go_forward", "", "Next view", "go forward to the next view"),
        ReadAction("last", "minus", "Last view", "switch between the last two views"),
        ReadAction("larger", "plus", "More details", "enlarge the detail box"),
        ReadAction("smaller", "underscore", "Fewer details", "shrink or hide the detail box"),
        ReadAction("freeze", "f", "Freeze", "freeze the screen, or resume"),
        ReadAction("refresh", "ctrl+r", "Refresh", "redraw, reload all data and reconnect"),
        ReadAction("theme", "T", "Theme", "switch to the next colour theme"),
    ),
    *_group(
        "General",
        ReadAction("command", "colon", "Command", "find an action, or type a command"),
        ReadAction("palette", "ctrl+p", "Find action", "open the same list as Command"),
        ReadAction("try_now", "R", "Retry now", "reconnect now, even if retries were stopped", _LOST),
        ReadAction("edit_place", "ctrl+l", "Edit address", "connect to the cluster at another address", _LOST),
        ReadAction("stop_trying", "x", "Cancel retries", "stop reconnecting until you retry", (RECONNECTING,)),
        ReadAction("to_do", "C", "To do", "list problems and suggestions, with remedies"),
        ReadAction("settings", "", "Settings", "change settings, such as copies and history"),
        ReadAction("alerts", "", "Alerts", "choose who is told about problems"),
        Action("recovery", "E", "Recovery sheet", "show the sheet, and confirm that it is safe"),
        ReadAction("save_sheet", "", "Save the sheet", "write the recovery sheet to a file"),
        Action("lock", "", "Lock the cluster", "so that one stolen machine gives away nothing"),
        Action("new_secrets", "", "New secrets", "replace the secret, the sheet and access keys"),
        ReadAction("recover_files", "", "Purged files", "get purged or replaced files back from a vault"),
        ReadAction("drill", "", "Drill", "test a restore from the vaults"),
        ReadAction("doctor", "", "Doctor", "check the cluster and this machine"),
        ReadAction("suspend", "ctrl+z", "Suspend", "suspend to the shell; fg resumes"),
        ReadAction("help", "question_mark f1", "Help", "list the actions and their keys"),
        ReadAction("back", "escape", "Back", "clear marks or a filter, or leave the view"),
        ReadAction("quit", "q ctrl+q ctrl+c", "Quit", "close the dashboard"),
    ),
)

# Keys that the tables handle themselves; listed for the help and the docs.
MOVES: tuple[tuple[str, str], ...] = (
    ("j k", "move down or up, as the arrows do"),
    ("g G", "go to the first or the last row"),
    ("ctrl+d/u", "move half a page down or up"),
    ("ctrl+f/b", "move a page down or up"),
    ("tab", "go to the next box"),
)

# The footer of each view or mode, in its order. It shows those that work now and fit, and then `LAST_HINTS`.
FOOTERS: dict[str, tuple[str, ...]] = {
    "cluster": ("unlock", "start", "store", "retrieve", "add", "actions", "kill", "node_log"),
    "nodes": ("unlock", "start", "add", "actions", "kill", "drain", "node_log", "filter", "mark", "sort"),
    "peers": ("menu", "filter", "mark", "sort", "copy"),
    "repair": ("worker_actions", "pause_worker", "filter", "mark", "sort"),
    "space": ("menu",),
    "folders": ("add_folder", "pause_folder", "run_folder", "menu", "filter", "sort"),
    "keys": (
        *("retrieve", "look", "filter", "share", "remove", "file_actions", "store", "paste", "undo", "trash"),
        *("new_name", "mark", "cut", "new_folder", "history", "machine"),
    ),
    PAST: ("restore", "retrieve", "look", "filter", "file_actions", "mark", "trash", "folders", "sort"),
    TWO_PANES: ("across", "compare", "synchronise", "mark", "machine", "retrieve", "look", "filter", "remove"),
    MACHINE: ("across", "compare", "synchronise", "mark", "machine", "store_these", "look_here", "filter", "sort"),
    "transfers": ("store", "hold", "cancel", "retry", "menu", "open", "transfer_detail", "filter", "mark"),
    "logs": ("filter", "kind_after", "level", "node_lines", "menu", "copy"),
    "gateways": ("share_folders", "add_access", "s3", "revoke", "menu", "copy", "filter", "sort"),
    RECONNECTING: ("try_now", "edit_place", "stop_trying"),
    UNCONNECTED: ("try_now", "edit_place"),
}
LAST_HINTS = ("help", "quit")
_USER_HINTS_AT = 3  # the user's commands follow the most important hints
_NAMES = {"slash": "/", "question_mark": "?", "escape": "esc", "asterisk": "*", "plus": "+", "underscore": "_"}
_NAMES |= {"colon": ":", "at": "@", "minus": "-", "left_square_bracket": "[", "right_square_bracket": "]"}
_NAMES |= {
    "equals_sign": "=",
    "less_than_sign": "<",
    "greater_than_sign": ">",
    "ctrl+@": "ctrl+space",
    "delete": "del",
    "exclamation_mark": "!",
    "backslash": "\\",
}


_WRITTEN = {name: key for key, name in _NAMES.items()}
_LONG = re.compile(r"ctrl\+[a-z]|f([1-9]|1\d|2[0-4])|space|enter|tab|backspace|delete|insert|home|end|page(up|down)")


def key_name(key: str) -> str:
    """Return the display name of a Textual key name, such as "/" for "slash"."""
    return _NAMES.get(key, key)


def parse_key(written: str) -> str:
    """Return Textual's name for a key as the user writes it, such as "slash" for "/", or "" if there is no such key."""
    if written in _WRITTEN or _LONG.fullmatch(written) or (len(written) == 1 and written.isalnum()):
        return _WRITTEN.get(written, written)
    try:
        key = name_of(written).lower().replace("-", "_").replace(" ", "_")
    except (TypeError, ValueError):  # several characters, or one without a Unicode name
        return ""
    _NAMES[key] = written
    return key


def shown_keys(action: Action) -> str:
    """Return the display names of all keys bound to an action, separated by spaces."""
    return " ".join(key_name(key) for key in action.keys)


def in_view(action: Action, view: str) -> bool:
    """Return whether the action is available in the given view or mode."""
    return not action.views or bool(set(_layers(view)) & set(action.views))


def overlay(mode: str, view: str) -> str:
    """Return the name for the combined key bindings of `view` and `mode` (RECONNECTING or UNCONNECTED).

    The bindings of the mode take precedence.
    """
    return f"{mode}/{view}"


def _layers(view: str) -> tuple[str, ...]:
    """Split `view`, which may be a view combined with a mode, into the names whose key bindings apply.

    The name with the highest precedence comes first.
    """
    own, _, below = view.partition("/")
    return tuple(filter(None, (own, below or BASE_VIEW.get(own, ""))))


class KeyTable:
    """A set of actions with lookups by id and by key: the defaults, or the defaults modified by the user's settings."""

    def __init__(self, actions: Iterable[Action] = ACTIONS) -> None:
        self.actions = tuple(actions)
        self.by_id = {action.id: action for action in self.actions}
        self._by_key: dict[str, list[Action]] = {}
        for action in self.actions:
            for key in action.keys:
                self._by_key.setdefault(key, []).append(action)
        self.keys = tuple(self._by_key)
        self.hints = cache(self._hints_for)  # cached, because each frame needs them

    def action_for(self, key: str, view: str) -> Action | None:
        """Return the action that `key` triggers in `view`, or None if the key is not bound anywhere.

        A binding of the view itself comes first, then a global binding, then a binding of another view.
        """
        found = self._by_key.get(key, [])
        here = [action for layer in _layers(view) for action in found if layer in action.views]
        return next(iter(here or [action for action in found if not action.views] or found), None)

    def first_key(self, action: str) -> str:
        """Return the display name of the first key of the action with this id, or "" if it has none."""
        return next(map(key_name, self.by_id[action].keys), "")

    def describe_other_views(self, action: Action, view: str) -> str:
        """Return a phrase that names the views other than `view` in which `action` works.

        Actions with the same label and keys count as one, because the user cannot tell them apart.
        """
        alike = [each for each in self.actions if (each.label, each.bound) == (action.label, action.bound)]
        views = tuple(name for each in alike if not in_view(each, view) for name in each.views)
        return describe_scope(replace(action, views=views), " and ")

    def working_keys(self, action: Action, view: str) -> list[str]:
        """Return the keys that run `action` in `view`."""
        return [key for key in action.keys if in_view(action, view) and self.action_for(key, view) is action]

    def _hints_for(self, view: str) -> tuple[Action, ...]:
        """Return the actions that the footer of `view` may show, in its order."""
        layer = next(layer for layer in _layers(view) if layer in FOOTERS)
        shown = [self.by_id[name] for name in FOOTERS[layer]]
        if layer not in _LOST:
            shown[_USER_HINTS_AT:_USER_HINTS_AT] = [each for each in self.actions if each.group == USER_COMMANDS]
        shown += [self.by_id[name] for name in LAST_HINTS]
        return tuple(each for each in shown if each.keys and each.keys[0] in self.working_keys(each, view))


def fit_hints(actions: Sequence[Action], width: int) -> list[Action]:
    """Return the footer hints that fit into `width` cells. Help and Quit are always included."""
    kept = [action for action in actions if action.id not in LAST_HINTS]
    last = [action for action in actions if action.id in LAST_HINTS]
    while kept and _hints_width([*kept, *last]) > width:
        kept.pop()
    return [*kept, *last]


def _hints_width(actions: Sequence[Action]) -> int:
    return len("  ".join(f"{key_name(action.keys[0])} {action.label}" for action in actions))


DEFAULT_KEY_TABLE = KeyTable()


def markdown() -> str:
    """Return all key bindings as Markdown tables, for --keys."""
    lines = [
        "# Key bindings of the dashboard",
        "",
        "A key means the same in every view. Actions without a key are in the menu (`a`) or the help (`?`).",
        "Esc goes back one step.",
    ]
    for group in dict.fromkeys(action.group for action in ACTIONS):
        lines += ["", f"## {group}", "", "| key | what it does | where |", "|---|---|---|"]
        for action in ACTIONS:
            if action.group != group:
                continue
            keys = f"`{shown_keys(action)}`" if action.keys else "menu" if action.in_menu else "help"
            lines.append(f"| {keys} | {action.label}: {action.text} | {describe_scope(action)} |")
    lines += ["", "## Moving", "", "| key | what it does |", "|---|---|"]
    lines += [f"| `{keys}` | {text} |" for keys, text in MOVES]
    return "\n".join(lines) + "\n"
