"""Names of machines, and how they are told apart.

Each node announces its own name. Names are not unique, so people see *labels*: the name, followed by a piece of the id
if several members have the same one, or the short id of a member without a name. Whoever types a node may use its
label, its name if no other member has it, or the beginning of its id if nobody has such a name.
"""

from __future__ import annotations

import re
import unicodedata
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping

from dfs_core.errors import InvalidInput
from dfs_core.limits import NODE_NAME_BYTES_MAX
from dfs_core.model.ids import SHORT_HEX, NodeId

PIECE_HEX = 4  # digits of the id behind a name that several members have
ID_LEAST = 4  # digits that stand for an id: fewer may be a name that nobody has any more, such as "ada"
_ID_LIKE = re.compile(r"[0-9a-fA-F]{8,}")  # the names of containers, for example
_SHORT_ID = re.compile(r"(?<![0-9a-zA-Z])[0-9a-f]{12}(?:[0-9a-f]{52})?(?![0-9a-zA-Z])")
_NO_NAME = frozenset({"localhost"})


def check_name(text: str) -> str:
    """Return `text` in Unicode's composed form if it can name a node, else raise InvalidInput.

    Names need no quoting in a shell and cannot control a terminal.
    """
    name = unicodedata.normalize("NFC", text)
    if _ID_LIKE.fullmatch(name):
        raise InvalidInput(f"the name {text!r} looks like a node id: add another letter")
    if not name or name != clean_name(name):
        raise InvalidInput(
            f"a node's name has 1 to {NODE_NAME_BYTES_MAX} bytes of letters, digits, '.', '_' or '-', and begins and"
            f" ends with a letter or digit, not {text!r}"
        )
    return name


def clean_name(text: str) -> str:
    """`text` without what a name cannot contain; empty if it names nothing, or looks like a node id."""
    name = "".join(sign if _fits(sign) else "-" for sign in unicodedata.normalize("NFC", text))
    name = name.encode()[:NODE_NAME_BYTES_MAX].decode(errors="ignore").strip("-._")
    return "" if _ID_LIKE.fullmatch(name) or name.lower() in _NO_NAME else name


def own_name(configured: str, host: str) -> str:
    """The name that a node announces: the configured one, else the host's without its domain. It may be empty."""
    return clean_name(configured) or clean_name(host.partition(".")[0])


def _fits(sign: str) -> bool:
    return sign in "-._" or unicodedata.category(sign)[0] in "LMN"


def folded(name: str) -> str:
    """The name for comparisons, which ignore case."""
    return unicodedata.normalize("NFC", name).casefold()


def labels_of(names: Mapping[NodeId, str]) -> dict[NodeId, str]:
    """A label for each member; `names` has an empty text for those without a name."""
    same: defaultdict[str, list[NodeId]] = defaultdict(list)
    for node, name in names.items():
        same[folded(name)].append(node)
    labels = {}
    for node, name in names.items():
        others = [other for other in same[folded(name)] if other != node]
        if not name:
            labels[node] = node.short
        elif not others:
            labels[node] = name
        else:
            digits = PIECE_HEX
            while digits < SHORT_HEX and any(str(other)[:digits] == str(node)[:digits] for other in others):
                digits += 1
            labels[node] = f"{name}-{str(node)[:digits]}"
    return labels


def meant(text: str, members: Iterable[tuple[str, str]]) -> list[str]:
    """The ids of the members that `text` may mean; `members` has the id (in hex) and label of all of them.

    It may be a label, NAME-PIECE although no other member has the name any more, or the beginning of an id with at
    least ID_LEAST digits. What somebody sees as a name wins: that of several members means none of them, and no id.
    """
    typed, known = folded(text), [(node, folded(label)) for node, label in members]
    if called := [node for node, label in known if label == typed]:
        return called
    if called := [node for node, label in known if _shares(label, node, typed)]:
        return called
    if len(typed) < ID_LEAST or any(_shares(typed, node, label) for node, label in known):
        return []
    return [node for node, _ in known if node.startswith(typed)]


def _shares(name: str, node: str, label: str) -> bool:
    """Whether the label is `name` with a piece of the id, as if several members had this name."""
    before, _, piece = label.rpartition("-")
    return before == name and len(piece) >= PIECE_HEX and node.startswith(piece)


def why_nobody(text: str, members: Iterable[tuple[str, str]]) -> str:
    """Why `text` means none of these members, given by id and label: several have the name, or none."""
    members, typed = list(members), folded(text)
    if same := [label for node, label in members if _shares(typed, node, folded(label))]:
        return f"several machines are called {text!r}: {', '.join(same)}"
    if len(typed) < ID_LEAST and any(node.startswith(typed) for node, _ in members):
        return f"no node is called {text!r}, and an id needs at least {ID_LEAST} digits"
    return f"no node is called {text!r}, and no id begins so"


def with_labels(text: str, label: Callable[[str], str | None]) -> str:
    """`text` with the labels of members instead of their ids. `label(short)`: None for others, such as chunks."""
    return _SHORT_ID.sub(lambda found: label(found[0][:SHORT_HEX]) or found[0], text)
