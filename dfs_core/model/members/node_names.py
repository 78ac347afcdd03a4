"""Node names, the unique labels shown for them, and how a name typed by a user is resolved.

Each node announces its own name. Names are not unique, so users see *labels*. A label is the name, followed by the
first digits of the id if several members share the name, or the short id if the member has no name. Users can refer to
a node by its label, by its name if no other member has it, or by a prefix of its id if no member has that as a name.
"""

from __future__ import annotations

import re
import unicodedata
from collections import defaultdict
from collections.abc import Iterable, Mapping

from dfs_core.errors import InvalidInput
from dfs_core.limits import NODE_NAME_BYTES_MAX
from dfs_core.model.ids import SHORT_HEX, NodeId

ID_SUFFIX_HEX = 4  # digits of the id that are appended to a shared name
ID_PREFIX_MIN = 4  # shortest id prefix; a shorter one could be a former node's name, such as "ada"
_ID_LIKE = re.compile(r"[0-9a-fA-F]{8,}")  # matches the host names of containers, for example
_NO_NAME = frozenset({"localhost"})


def check_name(text: str) -> str:
    """Return `text` in Unicode NFC if it is a valid node name, otherwise raise InvalidInput.

    Valid names need no quoting in a shell and contain no terminal control characters.
    """
    name = unicodedata.normalize("NFC", text)
    if _ID_LIKE.fullmatch(name):
        raise InvalidInput(f"the name {text!r} looks like a node id: add a letter other than a to f")
    if not name or name != clean_name(name):
        raise InvalidInput(
            f"a node's name must have 1 to {NODE_NAME_BYTES_MAX} bytes of letters, digits, '.', '_' or '-', and begin"
            f" and end with a letter or digit, not {text!r}"
        )
    return name


def clean_name(text: str) -> str:
    """Turn `text` into a valid node name. Returns "" if the result is empty, "localhost", or looks like a node id."""
    name = "".join(character if _is_allowed(character) else "-" for character in unicodedata.normalize("NFC", text))
    name = name.encode()[:NODE_NAME_BYTES_MAX].decode(errors="ignore").strip("-._")
    return "" if _ID_LIKE.fullmatch(name) or name.lower() in _NO_NAME else name


def own_name(configured: str, host: str) -> str:
    """Return the name that a node announces: the configured name, or else the host name without its domain, or ""."""
    return clean_name(configured) or clean_name(host.partition(".")[0])


def _is_allowed(character: str) -> bool:
    return character in "-._" or unicodedata.category(character)[0] in "LMN"


def folded(name: str) -> str:
    """Return `name` normalised for case-insensitive comparison."""
    return unicodedata.normalize("NFC", name).casefold()


def labels_of(names: Mapping[NodeId, str]) -> dict[NodeId, str]:
    """Return a unique display name (label) for each member. `names` has each member's name, or "" if it has none."""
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
            digits = ID_SUFFIX_HEX
            while digits < SHORT_HEX and any(str(other)[:digits] == str(node)[:digits] for other in others):
                digits += 1
            labels[node] = f"{name}-{str(node)[:digits]}"
    return labels


def resolve_node(text: str, members: Iterable[tuple[str, str]]) -> list[str]:
    """Return the ids of the members that `text`, as typed by a user, may refer to.

    `members` contains the hex id and the label of every member. `text` may be a label, a name with an id suffix (even
    if the name is no longer shared), or an id prefix of at least ID_PREFIX_MIN digits. Names take precedence over ids:
    a name that several members share matches none of them, and is not tried as an id prefix.
    """
    typed, known = folded(text), [(node, folded(label)) for node, label in members]
    if called := [node for node, label in known if label == typed]:
        return called
    if called := [node for node, label in known if _is_suffixed(label, node, typed)]:
        return called
    if len(typed) < ID_PREFIX_MIN or any(_is_suffixed(typed, node, label) for node, label in known):
        return []
    return [node for node, _ in known if node.startswith(typed)]


def _is_suffixed(name: str, node: str, label: str) -> bool:
    """Return whether `label` is `name` followed by the first digits of the id `node`, as used for shared names."""
    before, _, suffix = label.rpartition("-")
    return before == name and len(suffix) >= ID_SUFFIX_HEX and node.startswith(suffix)


def sharing_name(text: str, members: Iterable[tuple[str, str]]) -> list[str]:
    """Return the labels of the `members` (hex id and label) that share the name `text`."""
    typed = folded(text)
    return [label for node, label in members if _is_suffixed(typed, node, folded(label))]


def no_match_error(text: str, members: Iterable[tuple[str, str]]) -> str:
    """Return the error message for a `text` that identifies no member: the name is ambiguous or unknown.

    `members` contains the hex id and the label of every member.
    """
    members, typed = list(members), folded(text)
    if same := sharing_name(text, members):
        return f"several machines are called {text!r}: {', '.join(same)}"
    if len(typed) < ID_PREFIX_MIN and any(node.startswith(typed) for node, _ in members):
        return f"no node is called {text!r}, and a node id prefix needs at least {ID_PREFIX_MIN} digits"
    return f"no node is called {text!r}, and no id starts with that"
