"""What the random user does. An input is a tuple of its kind and its arguments."""

import string

from textual.keys import Keys

from dfs_tui.app.command_parser import COMMANDS, NODE_ACTIONS
from dfs_tui.keymap import ACTIONS, in_view
from dfs_tui.widgets.table import NAVIGATION_KEYS

ANY_KEY = [*string.ascii_letters, *string.digits, *string.punctuation, *"é家²", *(key.value for key in Keys)]
MOVES = sorted(NAVIGATION_KEYS | {"tab", "shift+tab", "space"})
IN_DIALOGS = ["y", "y", "enter", "enter", "escape", "tab", "down", "backspace", *(f"ctrl+{key}" for key in "tnolxguw")]
WORDS = [
    *("n1", "n2", "notes/", "photos/*", "a.txt", "pics", "~/pics", "~/pics/", "~/a.jpg", "~nobody/x", "..", "/", "."),
    *("to", "as", "all", "purge", "rate", "ban", "pause", "pace", "instant", "--exclude", "--port", *NODE_ACTIONS),
    *("0", "2", "-1", "1e999", "nan", "²", "9" * 25, "9999999999d", "80M", "2d", "30s", "0001-01-01", "2026-02-30"),
    *("size>1M", "age<", "!", "*", "[", "(", "[/b]", "'", '"', "\\", "%s", "{0}", "@", "#3", "家族", "e\u0301"),
]
PASTES = [*WORDS, "", "\n", "a\nb", "\x00", "~/\x00", "\x1b[31m", "\u202e", "x" * 5000, "/" + "x" * 300, "file://%ff"]
DROPS = ["~/pics", "~/a.jpg", "~/a.txt ~/pics", "'~/pics/a b.raw'"]
SIZES = [(1, 1), (59, 15), (60, 16), (60, 50), (80, 24), (80, 24), (111, 16), (120, 36), (200, 55)]

# The keys that usually lead to each view and dialog. "=TEXT" is pasted. Chance alone would seldom find the deep ones.
ROUTES = {
    "cluster": "1",
    "nodes": "2",
    "peers": ": =peers enter",
    "repair": ": =repair enter",
    "space": "u",
    "folders": "3",
    "keys": "4",
    "past": "4 d",
    "machine": "4 m",
    "beside": "4 m tab",
    "recovery board": "1",
    "transfers": "5",
    "logs": "6",
    "timeline": "t",
    "activity": "@",
    "gateways": "7",
    "AccessKeyDialog": "7 A",
    "AddNodeDialog": "2 A",
    "AlertsDialog": ": =alerts enter",
    "AllMachinesDialog": "3 ctrl+p =all space =machines enter",
    "SettingsDialog": ": =settings enter",
    "ValueDialog": ": =alerts enter A enter",
    "AskDialog": "4 G f2",
    "BrowseDialog": "1 s ctrl+o",
    "ClustersDialog": "w",
    "ToDoDialog": "C",
    "ConfirmDialog": "4 G delete",
    "ConflictDialog": "3 g enter enter",
    "DeviceDialog": "7 L",
    "FileListDialog": "=~/pics ctrl+l",
    "HelpDialog": "?",
    "InvitationDialog": "2 A enter",
    "MenuDialog": "a",
    "AddFolderDialog": "3 A",
    "PathDialog": "3 g a j enter",
    "PreviewDialog": "4 G i",
    "PromptDialog": ":",
    "RetrieveDialog": "4 G r",
    "RoleDialog": "2 A",
    "S3Dialog": "7 B",
    "SetupDialog": "ctrl+p =init enter",
    "ShareDialog": "4 G L",
    "SharedAddressDialog": "7 ctrl+p =shared space =address enter",
    "SheetDialog": "E",
    "StoreDialog": "=~/pics",
    "SyncDialog": "4 m g j ctrl+s",
    "TextDialog": "6 l",
    "VersionsDialog": "4 G H",
}


def route_to(place):
    """Return the inputs of the route to `place`."""
    return [("paste", step[1:]) if step.startswith("=") else ("key", step) for step in ROUTES[place].split()]


def draw(random, context, *, in_dialog):
    """Return the next few inputs. Keys that do something in the view `context`, or in a dialog, are more likely."""
    weights = {"any": 30, "move": 22, "bound": 26, "word": 6, "paste": 3, "drop": 0.5, "mouse": 8, "resize": 0.7}
    weights["command"] = 0 if in_dialog else 3
    match random.choices(list(weights), list(weights.values()))[0]:
        case "any":
            inputs = [("key", random.choice(ANY_KEY))]
        case "move":
            inputs = [("key", random.choice(MOVES))]
        case "bound":
            bound = [key for each in ACTIONS if each.views and in_view(each, context) for key in each.keys]
            inputs = [("key", random.choice(IN_DIALOGS if in_dialog else [*bound, *"/zZry"]))]
        case "word":
            inputs = [("word", random.choice(WORDS))]
        case "paste":
            inputs = [("paste", random.choice(PASTES))]
        case "drop":
            inputs = [("paste", random.choice(DROPS))]
        case "mouse":
            kind = random.choice(["click", "click", "double click", "drag", "scroll"])
            inputs = [(kind, round(random.random(), 2), round(random.random(), 2))]
        case "resize":
            inputs = [("resize", *random.choice(SIZES))]
        case _:
            line = " ".join([random.choice(COMMANDS).name, *random.choices(WORDS, k=random.randrange(4))])
            inputs = [("key", ":"), ("paste", line), ("key", "enter")]
    return inputs
