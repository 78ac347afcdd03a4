"""The laws that hold whenever all machines report that they are in sync. Each message begins with the law's name."""

import functools
import operator
import posixpath
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.filename_key_mapping import is_folder_key, original_name
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.encoding.control_messages import KeyEntry
from tests.soak.sync_model.computer import REFUSED_CHARACTER, Computer
from tests.soak.sync_model.ledger import Ledger, excluding_patterns, patterns_matching
from tests.soak.sync_model.trees import Tree, is_kept_rules, parents, tokens_in
from tests.soak.sync_model.user import GROWING_FILE, ODD_FILES

_GROWING_VERSIONS_MAX = 3
_SUBSTITUTES = {substitute_name(part) for name in ODD_FILES for part in name.split("/") if REFUSED_CHARACTER in part}


class Snapshot(NamedTuple):
    """The files of all machines and of the cluster at one moment."""

    trees: dict[Computer, Tree]
    stored: dict[str, KeyEntry]  # by key, without the prefix

    def __str__(self) -> str:
        lines = [f"{one.name} {name}: {item}" for one, tree in self.trees.items() for name, item in tree.items()]
        lines += [f"cluster {name}: {stat.filemode(one.mode)} v{one.version}" for name, one in self.stored.items()]
        return "\n".join(lines)


def _local_name(computer: Computer, snapshot: Snapshot, name: str) -> str:
    """Return the path of a stored file. It has a substitute name if the disk refuses it, or a directory has it too.

    A directory is not created for files that the computer excludes or withholds, so the file may then have the name.
    """
    parts = name.split("/")[: -1 if is_folder_key(name) else None]
    parts = [substitute_name(one) if computer.is_exfat and REFUSED_CHARACTER in one else one for one in parts]
    below = [other for other in snapshot.stored if name in parents(other)]
    item = snapshot.trees[computer].get("/".join(parts))
    may_lack = (
        excluding_patterns(snapshot.trees[computer], one)
        or (stat.S_ISLNK(snapshot.stored[one].mode) and _may_lack_link(computer, snapshot, one))
        for one in below
    )
    if below and (item is None or item.is_directory or not all(may_lack)):
        parts[-1] = substitute_name(name.rpartition("/")[2])
    return "/".join(parts)


def _may_lack_link(computer: Computer, snapshot: Snapshot, name: str) -> bool:
    """Return whether the stored symlink `name` is one that this computer does not create."""
    if computer.is_exfat or computer.options.get("outside_links"):
        return computer.is_exfat
    entry = snapshot.stored[name]
    items = [item for tree in snapshot.trees.values() for item in tree.values() if item.hash == entry.hash]
    return _may_lead_out(snapshot.trees[computer], name, items[0].data.decode() if items else "/")


def _may_lead_out(tree: Tree, name: str, target: str, seen: Sequence[str] = ()) -> bool:
    """Return whether a symlink at `name` may lead out of the folder, by itself or through the symlinks of `tree`."""
    if target.startswith("/") or target.count("../") > name.count("/") or "d/../" in target:
        return True
    path = posixpath.normpath(posixpath.join(posixpath.dirname(name), target))
    links = [one for one in (*parents(path), path) if one in tree and tree[one].is_link and one not in seen]
    return any(_may_lead_out(tree, one, tree[one].data.decode(), (*seen, one)) for one in links)


def check_convergence(snapshot: Snapshot) -> None:
    """Each machine has exactly the stored files, apart from excluded files and symlinks that it does not create."""
    for computer, tree in snapshot.trees.items():
        stored = {_local_name(computer, snapshot, name): (name, entry) for name, entry in snapshot.stored.items()}
        for path in sorted({*tree, *stored} - {""}):
            item, (name, entry) = tree.get(path), stored.get(path, ("", None))
            is_directory = item.is_directory if item else entry is not None and stat.S_ISDIR(entry.mode)
            if is_kept_rules(path) or excluding_patterns(tree, f"{path}/" if is_directory else path):
                continue
            where = f"convergence: {path} on {computer.name}"
            if item is None:
                assert stat.S_ISLNK(entry.mode) and _may_lack_link(computer, snapshot, name), f"{where} is missing"
            elif item.is_directory:
                has_content = any(path in parents(other) for other in (*tree, *stored))
                assert entry is not None or has_content, f"{where} is an empty directory that is not stored"
            else:
                assert entry is not None, f"{where} is not stored"
                assert (item.hash, item.is_link) == (entry.hash, stat.S_ISLNK(entry.mode)), f"{where} differs"


def check_stored_attributes(snapshot: Snapshot, ledger: Ledger) -> None:
    """No substitute name is stored, and no permission that no user gave."""
    given = functools.reduce(operator.or_, ledger.modes)
    for name, entry in snapshot.stored.items():
        mode = stat.S_IMODE(entry.mode)
        assert not _SUBSTITUTES.intersection(name.split("/")), f"own changes: the substitute name {name} is stored"
        is_given = stat.S_ISLNK(entry.mode) or (mode != 0o777 if stat.S_ISDIR(entry.mode) else not mode & ~given)
        assert is_given, f"own changes: {name} has the mode {mode:o}, which no user chose"


def check_conflict_lists(snapshot: Snapshot) -> None:
    """Each service lists each conflict copy that is not excluded exactly once."""
    for computer, tree in snapshot.trees.items():
        copies = [name for name, item in tree.items() if original_name(Path(name).name) and not item.is_directory]
        shown = [str(Path(path).relative_to(computer.folder)) for path in computer.state().conflicts]
        copies, shown = (sorted(name for name in names if not patterns_matching(name)) for names in (copies, shown))
        assert shown == copies, f"status: {computer.name} has the conflict copies {copies}, but lists {shown}"


def check_downloads(changes: Sequence[KeyEntry]) -> None:
    """A file that was written in many steps was not stored after each of them."""
    count = sum(entry.key.endswith(GROWING_FILE) and not entry.removed for entry in changes)
    assert count <= _GROWING_VERSIONS_MAX, f"scheduling: a growing file was stored {count} times"


def check_contents(snapshot: Snapshot, ledger: Ledger) -> None:
    """No content is lost that no user discarded, and none is back that a user discarded."""
    present = tokens_in(*snapshot.trees.values())
    lost = ledger.wanted - present
    assert not lost, f"loss: {sorted(lost)} is gone, although no user discarded it"
    back = (present & ledger.discarded) - ledger.may_return
    assert not back, f"resurrection: {sorted(back)} is back, although a user discarded it"


def check_secrets(ledger: Ledger, stored: set[bytes]) -> None:
    """No excluded file was ever stored, unless a user has removed its pattern."""
    leaked = [token for token in stored & ledger.secrets.keys() if ledger.secrets[token] - ledger.lifted]
    assert not leaked, f"exclusion: {sorted(leaked)} has left its machine"


def check_single_user(computer: Computer, start: Snapshot, before: Tree, after: Tree) -> None:
    """If only one user has acted since `start`, sync has changed no file of that user. Excluded files may arrive."""
    absent = {_local_name(computer, start, name) for name in start.stored} - {"", *start.trees[computer]}
    for tree in (tree for other, tree in start.trees.items() if other is not computer):
        absent |= {name for name in tree if excluding_patterns(tree, name)} - start.trees[computer].keys()
    above = {folder for name in absent for folder in parents(name)}
    if any(
        (name in absent and not patterns_matching(name)) or (name in above and not item.is_directory)
        for name, item in before.items()
    ):
        return  # a conflict with a symlink or an excluded file that this machine does not have
    # A directory that was deleted elsewhere stays only for its excluded files, and goes with the last of them.
    kept = {folder for name in before if is_kept_rules(name) for folder in parents(name)}
    for name in sorted({*before, *after} - (kept - after.keys())):
        old, new = before.get(name), after.get(name)
        may_arrive = old is None and (new.is_link or new.is_directory)
        if may_arrive or patterns_matching(name) or is_kept_rules(name) or name.startswith("film"):
            continue
        assert old == new, f"own changes: {name} on {computer.name} went from {old} to {new}, and no other user acted"


def check_unchanged(before: Snapshot, after: Snapshot) -> None:
    """A full comparison has found nothing to do."""
    for place, old, new in (
        ("the cluster", before.stored, after.stored),
        *((one.name, before.trees[one], after.trees[one]) for one in before.trees),
    ):
        changed = sorted(name for name in {*old, *new} if old.get(name) != new.get(name))
        assert not changed, f"full comparison: it changed {changed} on {place}, which had {[*map(old.get, changed)]}"
