"""Actions of the Files view that give files new places: rename, move, copy, cut and paste, and create folders.

`_begin` checks every move or copy against the list, and asks the user before anything is replaced.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from dfs_core.client import InvalidInput
from dfs_core.client.filename_key_mapping import FOLDER_PART, check_key, folder_key
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level, Scope
from dfs_tui.files import folder_rows
from dfs_tui.files.listing_waits import contents_of, places_of
from dfs_tui.files.move_task import MovePlan, target_of
from dfs_tui.files.state import describe_rows, leaf_of, parent_of
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import ask_destination, ask_file_name, stem_of


class OrganizeActions(Controller):
    """The controller that renames, moves and copies the selected files and folders, and creates folders."""

    def _selection(self, verb: str) -> list[str]:
        """Return the selected rows if they can be changed. Otherwise show why not, and return an empty list."""
        rows = self.app.keys.outermost_rows()
        if self.app.keys.refuse_past():
            return []
        if not rows:
            self.show_message(f"There is no file to {verb}.", Level.WARNING)
        return rows

    def _open_folder(self) -> str | None:
        """Return the folder that receives new entries. If there is none, show why and return None."""
        if self.app.keys.refuse_past():
            return None
        if not self.bridge.folders.is_shown(self.bridge.keys):
            self.show_message(
                f"This list shows all folders: press {KEY_OF['reveal']} to open the folder of a file.", Level.WARNING
            )
            return None
        return self.bridge.folders.path

    # -- names

    def do_new_name(self) -> None:
        rows = self._selection("rename")
        if len(rows) > 1:
            self.show_message(f"Rename works on one file or folder; {KEY_OF['back']} clears the marks.", Level.WARNING)
        elif rows and not self.app.listing.postpones(places_of(rows), self.do_new_name):
            (row,), folder = rows, parent_of(rows[0])
            dialog = ask_file_name(
                "Rename",
                leaf_of(row),
                folder,
                lambda name: _invalid_name(folder, name) or self._name_clash(row, folder + name),
                self.glyphs,
                has_extension=not row.endswith("/"),
            )

            def rename(name: str) -> None:
                if name != leaf_of(row):
                    self._begin({folder + name: row}, moves=True)

            self.ask(dialog, rename)

    def can_new_folder(self) -> bool:
        return self.bridge.past is None and self.bridge.folders.is_shown(self.bridge.keys)

    def do_new_folder(self) -> None:
        if (folder := self._open_folder()) is None or self.app.listing.postpones([Scope(folder)], self.do_new_folder):
            return

        def problem(name: str) -> str:
            index, path = self.bridge.keys, folder + name
            is_taken = index.has(path) or index.has(f"{path}/")
            return _invalid_name(folder, name) or (f"{name} exists already." if is_taken else "")

        def create(name: str) -> None:
            self.run(self.bridge.files.create_folder(folder + name), "mkdir")
            self.app.keys.pane.select_when_listed(f"{folder}{name}/")

        self.ask(ask_file_name("New folder", "", folder, problem, self.glyphs, verb="Create"), create)

    # -- cut and paste

    def do_cut(self) -> None:
        if not (rows := self._selection("cut")):
            return
        if self.bridge.cut == frozenset(rows):
            self.bridge.cut = frozenset()
            self.show_message("The cut was cancelled.")
        else:
            self.bridge.cut = frozenset(rows)
            self.show_message(f"Cut {describe_rows(rows)}: open another folder, then press {KEY_OF['paste']} to paste.")
        self.app.lists.unmark()

    def can_paste(self) -> bool:
        return self.can_new_folder() and any(parent_of(row) != self.bridge.folders.path for row in self.bridge.cut)

    def do_paste(self) -> None:
        if (folder := self._open_folder()) is None:
            return
        rows = self.bridge.keys.existing(self.bridge.cut)
        if self.app.listing.postpones(places_of(self.bridge.cut.difference(rows)), self.do_paste):
            return
        moving = [row for row in rows if parent_of(row) != folder]
        if moving:
            self._begin_into(folder, moving, moves=True)
        elif rows:
            self.show_message("The cut files are in this folder already.", Level.WARNING)
        else:
            self.bridge.cut = frozenset()
            self.show_message(f"There is nothing to paste: {KEY_OF['cut']} cuts files and folders.", Level.WARNING)

    # -- moving and copying to a typed destination

    def do_rename(self) -> None:
        self._ask_destination("Move", moves=True)

    def do_duplicate(self) -> None:
        self._ask_destination("Duplicate", moves=False)

    def _ask_destination(self, verb: str, *, moves: bool) -> None:
        if not (rows := self._selection("move or copy")):
            return
        if not moves and self.app.listing.postpones(places_of(rows[:1]), self.do_duplicate):  # for a free name
            return
        if len(rows) == 1:
            start, ending = self._proposed_path(rows[0], moves=moves)
        else:
            start = parent_of(rows[0]) or "/"
            ending = ""
        dialog = ask_destination(verb, describe_rows(rows), start + ending, len(start), _invalid_path, self.glyphs)
        self.ask(dialog, lambda target: self._send_to(target, rows, moves=moves))

    def _proposed_path(self, row: str, *, moves: bool) -> tuple[str, str]:
        """Return the path to propose for `row`, split before its extension or slash. A copy gets a free name."""
        stem = leaf_of(row) if row.endswith("/") else stem_of(leaf_of(row))
        start = parent_of(row) + stem
        ending = row.removeprefix(start)
        while not moves and self.bridge.keys.has(start + ending):
            start += " copy"
        return start, ending

    def move_or_copy(self, target: str, *, moves: bool) -> None:
        """Move the selected files and folders to `target`, or copy them if `moves` is false."""
        if rows := self._selection("move or copy"):
            self._send_to(target, rows, moves=moves)

    def _send_to(self, target: str, rows: Sequence[str], *, moves: bool) -> None:
        """A single folder takes the name `target`. Other rows go into `target` if it is a folder or ends in a slash."""
        name = target.strip("/")
        if problem := _invalid_path(target):
            self.show_message(problem, Level.WARNING)
        elif self.app.listing.postpones(places_of([name]), partial(self._send_to, target, rows, moves=moves)):
            return
        elif len(rows) == 1 and rows[0].endswith("/") and name:
            self._begin({name: rows[0]}, moves=moves)
        elif target.endswith("/") or self.bridge.keys.has(f"{name}/"):
            self._begin_into(f"{name}/".lstrip("/"), rows, moves=moves)
        elif len(rows) == 1:
            self._begin({name: rows[0]}, moves=moves)
        else:
            self.show_message(
                "For several files, the destination must be a folder: end it with a slash.", Level.WARNING
            )

    def finish_move(self, source: str, target: str) -> bool:
        """Finish the interrupted move of the folder `source` to `target`. Returns False if there is no such move.

        The folder need not exist any more, because a move can be interrupted after its last file.
        """
        row = f"{source.strip('/')}/"
        for new in (target.strip("/"), f"{target.strip('/')}/{leaf_of(row)}".lstrip("/")):
            if self._interrupted_ms(row, new):
                self._begin({new: row}, moves=True)
                return True
        return False

    def _interrupted_ms(self, row: str, new: str) -> int:
        """Return when the unfinished move of the folder `row` to `new` began, or 0 if the nodes report none."""
        report = self.bridge.view.reference
        moves = report.unfinished_moves if report is not None else ()
        return next((move.started_ms for move in moves if (f"{move.source}/", move.target) == (row, new)), 0)

    # -- checks and questions

    def _name_clash(self, row: str, new: str) -> str:
        """Return a message if giving `row` the name `new` would put a file and a folder of one name side by side."""
        is_folder = row.endswith("/")
        if new != row.rstrip("/") and self.bridge.keys.has(new if is_folder else f"{new}/"):
            return f"There is a {'file' if is_folder else 'folder'} named {leaf_of(new)} already."
        return ""

    def _folders_among(self, names: Collection[str]) -> Collection[str]:
        """Return those of `names` that may be the names of folders, without one lookup for each of very many names."""
        index, parent = self.bridge.keys, parent_of(next(iter(names)))
        if len(names) == 1:  # several names always share their parent
            return names
        level = folder_rows.Level(index.entries, parent)
        with_keys = (level.row_at(each.start) for each in level.subfolders)
        return {row[:-1] for row in (*with_keys, *index.named_subfolders(parent))}

    def _destination_problem(self, named: Mapping[str, str]) -> str:
        """Return why a row in `named` cannot get its new name, or "" if all can."""
        folders = self._folders_among(named)
        for new, row in named.items():
            if f"{new}/".startswith(f"{row.rstrip('/')}/"):
                return f"The destination is {row} itself, or inside it."
            if row.endswith("/") and row.startswith(f"{new}/"):  # as nodes do, but before any question
                return f"{row} cannot be merged into {new}/, which contains it: open it and select its files."
            if (row.endswith("/") or new in folders) and (clash := self._name_clash(row, new)):
                return clash
        return ""

    def _begin_into(self, folder: str, rows: Sequence[str], *, moves: bool) -> None:
        named = {folder + leaf_of(row): row for row in rows}
        if len(named) < len(rows):
            self.show_message("Some selected files have the same name and would overwrite each other.", Level.WARNING)
        else:
            self._begin(named, moves=moves)

    def _begin(self, named: Mapping[str, str], *, moves: bool) -> None:
        """Move or copy each row in `named` to its new name, which is its key in the mapping."""
        index = self.bridge.keys
        folders = {f"{new}/": row for new, row in named.items() if row.endswith("/")}
        scopes = contents_of([*folders, *folders.values()]) | places_of(named)
        if self.app.listing.postpones(scopes, partial(self._begin, named, moves=moves)):
            return
        plan = {new: (row, index.below(row) if row.endswith("/") else [row]) for new, row in named.items()}
        taken = self._taken(plan, moves=moves)
        if problem := self._destination_problem(named) or _overwritten_source(plan, taken):
            self.show_message(problem, Level.WARNING)
            return

        def transfer() -> None:
            self.run(self.bridge.files.move_or_copy(plan, moves=moves, replaces=frozenset(taken)), "rename")
            if moves:
                self.bridge.cut = self.bridge.cut.difference(named.values())
            new, row = next(iter(named.items()))
            self.app.keys.pane.select_when_listed(new + "/" * row.endswith("/"))
            self.app.lists.unmark()

        def confirm_target() -> None:
            if merged and not taken:
                count = len(merged)
                title = "Merge into this folder?" if count == 1 else f"Merge into {fmt.count(count)} folders?"
                text = [
                    *self.app.keys.key_lines(merged),
                    "",
                    "A folder of this name exists. No file in it is replaced.",
                ]
                self.app.keys.confirm_change(title, text, Answer("Merge", transfer, harmless=True))
            else:
                self.app.keys.confirm_overwrite(taken, transfer)

        begun = {new: row for new, row in folders.items() if not self._interrupted_ms(row, new[:-1])}
        merged = [new for new in begun if index.has(new)]
        if moves and begun:
            self.run(self._confirm_users(list(begun.values()), confirm_target), "rename")
        else:
            confirm_target()

    async def _confirm_users(self, folders: Sequence[str], then: Callable[[], None]) -> None:
        """Call `then`. If machines or access keys use the `folders` that are about to move, first ask the user."""
        from dfs_core.client.operations.folder_users import folder_users  # imported for a faster start

        bridge = self.bridge
        found = await bridge.result_or_error(bridge.source.call(lambda client: folder_users(client, folders)))
        if bridge is not self.bridge:
            return
        if isinstance(found, str):
            self.show_message(f"Nothing was moved: {found}", Level.ERROR)
        elif found:
            text = [fmt.sentence(fmt.printable(each)) for each in found]
            self.app.keys.confirm_change("Move it although it is in use?", text, Answer("Move", then), danger=True)
        else:
            then()

    def _taken(self, plan: MovePlan, *, moves: bool) -> list[str]:
        """Return the files that `plan` would replace. A resumed move never replaces files that are newer than it."""
        entries = self.bridge.keys.entries
        taken = [*entries.sizes(new for new, (row, _) in plan.items() if not row.endswith("/"))]
        for new, (row, keys) in plan.items():
            if row.endswith("/"):
                began_ms = self._interrupted_ms(row, new) if moves else 0
                targets = entries.sizes(target_of(key, row, new) for key in keys)
                taken += [target for target in targets if not 0 < began_ms <= entries[target].stored_ms]
        return taken


def _overwritten_source(plan: MovePlan, taken: Sequence[str]) -> str:
    """Return a message if `plan` would replace one of its own sources, or else "".

    Files are transferred concurrently, so that file could be overwritten before it has been transferred itself.
    """
    sources = {key for _, keys in plan.values() for key in keys} if taken else ()
    if key := next((key for key in taken if key in sources), ""):
        return f"{key} is selected, and another selected file would replace it: choose another destination."
    return ""


def _invalid_path(typed: str) -> str:
    """Return why `typed` cannot be a path in the cluster, or "" if it can."""
    path = typed.strip("/")
    names = path.split("/") if path else []
    if "" in names:
        return "A path cannot have two slashes in a row."
    if "." in names or ".." in names:
        return "A path cannot contain . or ..: type it from the top folder."
    if FOLDER_PART in names:
        return f"The name {FOLDER_PART} is reserved."
    return _invalid_name(parent_of(path), names[-1]) if names else ""


def _invalid_name(folder: str, name: str) -> str:
    """Return why `name` cannot be the name of a file or folder in `folder`, or "" if it can."""
    if "/" in name:
        return "A name cannot contain a slash."
    if name in (".", "..", FOLDER_PART):
        return f"The name {name} is reserved."
    try:
        check_key(folder_key(folder + name))
    except InvalidInput as error:
        return f"This name cannot be used: {error}."
    return ""
