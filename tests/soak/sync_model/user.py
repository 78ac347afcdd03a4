"""The things that a person does in a synced folder. Each action is atomic, and is entered into the ledger."""

import asyncio
import contextlib
import os
import shutil
import sqlite3
import stat
import time
from collections.abc import Callable
from pathlib import Path
from random import Random

from dfs_core.client.local_files.substitute_names import substitute_name
from tests.soak.sync_model.computer import REFUSED_CHARACTER, Computer
from tests.soak.sync_model.ledger import (
    IGNORE,
    PATTERNS,
    Ledger,
    excluding_patterns,
    is_ignore_file,
    patterns_matching,
)
from tests.soak.sync_model.trees import Item, Tree, is_kept_rules, read_item, read_tree, tokens_in

FILES = ("a", "b.txt", "d/a", "d/b.txt", "d/e/c", "f/a", "é.txt")
ODD_FILES = ("10:30.txt", "d/10:30.txt", "q:r/a")
EXCLUDABLE_FILES = ("x.env", "d/x.env", "d/e/x.env", "d/build/o", "f/x.env")
DIRECTORIES = ("d", "d/e", "f", "f/e", "g")
DATABASE = "d/notes.db"
GROWING_FILE = "film.part"
GROWING_STEPS, GROWING_STEP_S = 12, 0.25
_LARGE_BYTES = 20_000
PADDING_BYTES = 0  # of an ordinary file


class User:
    """The user of one computer. `outside` is a directory that symlinks may point to."""

    def __init__(self, computer: Computer, ledger: Ledger, random: Random, outside: Path) -> None:
        self.computer, self._ledger, self._random, self._outside = computer, ledger, random, outside
        self._folder = computer.folder
        self.names = FILES
        self.vacated: set[str] = set()  # directories with an ignore file that this user has just removed or renamed

    def actions(self, habits: set[str]) -> list[Callable[[], object]]:
        """Return the actions that belong to these habits and are possible on this computer."""
        has_links = not self.computer.is_exfat
        by_habit = {
            "directories": [self.rename_directory, self.remove_directory, self.make_directory, self.swap_type],
            "ignore files": [self.edit_ignore_file, self.drop_ignore_file, self.write_excludable],
            "projects": [self.move_project, self.move_project, self.write_excludable],
            "attributes": [self.touch, self.chmod, self.save_unchanged],
            "symlinks": [self.symlink] * 4 * (has_links and self.computer.options["links"] == "keep"),
            "hard links": [self.hard_link] * 2 * has_links,
            "databases": [self.insert_row] * 2,
            "large files": [self.write_large] * 2,
        }
        chosen = [action for habit, actions in by_habit.items() if habit in habits for action in actions]
        return [self.write, self.write, self.write, self.delete, self.rename, self.unpack, *chosen]

    def act(self, action: Callable[[], object]) -> None:
        """Carry out an action under this computer's umask, and note which exclusions it has ended."""
        umask = os.umask(self.computer.umask)
        try:
            action()
        finally:
            os.umask(umask)
        self._ledger.actors.add(self.computer.name)
        if any(self._path(name).is_dir() for name in self.vacated):  # as if only the ignore file had been deleted
            self._ledger.lifted.update(PATTERNS)

    # -- helpers

    def _log(self, text: str) -> None:
        self._ledger.log(f"{self.computer.name}: {text}")

    def _path(self, name: str) -> Path:
        """Return the path of `name`, with the substitute names that an exFAT disk shows."""
        is_refused = self.computer.is_exfat and REFUSED_CHARACTER in name
        parts = (
            substitute_name(part) if is_refused and REFUSED_CHARACTER in part else part for part in name.split("/")
        )
        return self._folder.joinpath(*parts)

    def _pick(self, is_suitable: Callable[[str, Item], object]) -> str | None:
        """Return a random existing name. Like most people, the user leaves alone the hidden files of dfs."""
        names = [
            name
            for name, item in read_tree(self._folder).items()
            if is_suitable(name, item) and not name.endswith((".dfs-partial", GROWING_FILE)) and not is_kept_rules(name)
        ]
        return self._random.choice(names) if names else None

    def _pick_file(self, *, links: bool = False) -> str | None:
        return self._pick(
            lambda name, item: not (item.is_directory or is_ignore_file(name)) and (links or not item.is_link)
        )

    def _new_name(self, names: tuple[str, ...]) -> str:
        """Choose a name that this disk can have. A refused name qualifies only if its substitute exists."""
        return self._random.choice(
            [
                name
                for name in names
                if not (self.computer.is_exfat and REFUSED_CHARACTER in name) or os.path.lexists(self._path(name))
            ]
        )

    def _make_parents(self, name: str) -> Path:
        """Create the directories above `name` in place of any files or symlinks, and return the path of `name`."""
        path = self._path(name)
        for folder in reversed(path.relative_to(self._folder).parents[:-1]):
            if (self._folder / folder).is_symlink() or not (self._folder / folder).is_dir():
                self._remove(self._folder / folder)
                (self._folder / folder).mkdir()
        return path

    def _remove(self, path: Path) -> None:
        if not os.path.lexists(path):
            return
        item = read_item(path)
        if item.is_directory:
            self._ledger.discard(tokens_in(self._vacate(path)))
            shutil.rmtree(path)
        else:
            self._ledger.discard(item.tokens)
            path.unlink()

    def _vacate(self, folder: Path) -> Tree:
        tree = read_tree(folder, f"{folder.relative_to(self._folder)}/")
        self.vacated.update(name.rpartition("/")[0] for name in tree if is_ignore_file(name))
        return tree

    def _stamp(self, path: Path) -> None:
        """Give a file the virtual time as its mtime, after it was written."""
        os.utime(path, ns=(time.time_ns(), time.time_ns()), follow_symlinks=False)
        if path.lstat().st_nlink > 1:  # the content survives the deletion of one of its names
            self._ledger.may_return |= read_item(path).tokens

    def _save(self, name: str, data: bytes, *, in_place: bool) -> None:
        path = self._make_parents(name)
        mode = 0o777 if self.computer.is_exfat else 0o666
        if path.is_symlink() or not path.is_file():
            self._remove(path)
        else:
            self._ledger.discard(read_item(path).tokens - Item(0, data).tokens)
        new = path if in_place else path.with_name(f".{path.name}.swp")
        with open(new, "wb", opener=lambda file, flags: os.open(file, flags, mode)) as file:
            file.write(data)
        self._stamp(new)
        if not in_place:
            new.replace(path)
        if not self.computer.is_exfat:
            self._ledger.modes.add(stat.S_IMODE(path.stat().st_mode))

    def _moved(self, tokens: set[bytes]) -> None:
        """Note that files have new names, under which they may survive a deletion or no longer be excluded."""
        self._ledger.may_return |= tokens
        tree = read_tree(self._folder)
        for name, item in tree.items():
            for token in item.tokens & tokens & self._ledger.secrets.keys():
                self._ledger.secrets[token] &= excluding_patterns(tree, name)

    # -- files

    def write(self, name: str = "", padding: int = 0) -> None:
        name, token = name or self._new_name(self.names), self._ledger.new_token()
        in_place = self._random.random() < 0.5
        self._log(f"writes {token.decode()} to {name} {'in place' if in_place else 'by renaming'}")
        self._save(name, token + b"." * (padding or PADDING_BYTES), in_place=in_place)
        if patterns_matching(name) and self._path(name).stat().st_nlink == 1:
            self._ledger.secrets[token] = excluding_patterns(read_tree(self._folder), name)

    def unpack(self) -> None:
        """Add several files with old dates to one directory, which is enough for a sync to use batches."""
        folder = self._random.choice(("", "d/", "f/"))
        for number in self._random.sample(range(9), 4):
            if not os.path.lexists(self._path(name := f"{folder}old-{number}")):
                self.write(name)
                mtime_ns = time.time_ns() - self._random.randrange(60, 6000) * 10**9
                os.utime(self._path(name), ns=(mtime_ns, mtime_ns))

    def write_large(self) -> None:
        self.write(padding=_LARGE_BYTES)

    def save_unchanged(self) -> None:
        if name := self._pick_file():
            self._log(f"saves {name} unchanged")
            self._save(name, read_item(self._folder / name).data, in_place=True)

    def delete(self) -> None:
        if name := self._pick_file(links=True):
            self._log(f"deletes {name}")
            self._remove(self._folder / name)

    def rename(self) -> None:
        name, other = self._pick_file(links=True), self._new_name(self.names)
        if name and not os.path.lexists(self._path(other)) and not other.startswith(f"{name}/"):
            self._log(f"renames {name} to {other}")
            tokens = read_item(self._folder / name).tokens
            (self._folder / name).rename(self._make_parents(other))
            self._moved(tokens)

    def touch(self) -> None:
        if name := self._pick_file():
            self._log(f"touches {name}")
            self._stamp(self._folder / name)

    def chmod(self) -> None:
        name, mode = self._pick_file(), self._random.choice((0o600, 0o644, 0o755))
        if name and not self.computer.is_exfat:
            self._log(f"sets the mode of {name} to {mode:o}")
            (self._folder / name).chmod(mode)
            self._ledger.modes.add(mode)

    def insert_row(self) -> None:
        path, token = self._make_parents(DATABASE), self._ledger.new_token()
        self._log(f"inserts {token.decode()} into {DATABASE}")
        if not path.exists():
            self._save(DATABASE, b"", in_place=True)
        self._ledger.may_return |= read_item(path).tokens  # the edit prevails over a deletion, with all rows
        with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as database:
            database.execute("PRAGMA page_size = 512")
            database.execute(f"PRAGMA journal_mode = {self._random.choice(('WAL', 'DELETE'))}")
            database.execute("CREATE TABLE IF NOT EXISTS notes (token BLOB)")
            database.execute("INSERT INTO notes VALUES (?)", (token,))
        self._stamp(path)

    async def download(self) -> None:
        """Write GROWING_FILE in many steps, and then give it its final name."""
        self._log(f"begins to download {GROWING_FILE}")
        path, token, stays_open = self._folder / GROWING_FILE, self._ledger.new_token(), self._random.random() < 0.5
        self.act(lambda: self._save(GROWING_FILE, token, in_place=True))
        with path.open("ab") if stays_open else contextlib.nullcontext() as held:
            for _ in range(GROWING_STEPS):
                await asyncio.sleep(GROWING_STEP_S)
                with contextlib.nullcontext(held) if held else path.open("ab") as file:
                    file.write(b"." * 100)
                    file.flush()
                self._stamp(path)
        self._log(f"has downloaded {token.decode()}")
        path.rename(self._folder / f"film {token.decode()[1:-1]}")

    # -- directories

    def make_directory(self) -> None:
        name = self._random.choice(DIRECTORIES)
        self._log(f"makes the directory {name}")
        self._make_parents(f"{name}/.keep")

    def remove_directory(self, name: str | None = None) -> None:
        if name := name or self._pick(lambda _, item: item.is_directory):
            self._log(f"removes the directory {name}")
            self._remove(self._folder / name)

    def rename_directory(self, name: str | None = None) -> None:
        name, other = name or self._pick(lambda _, item: item.is_directory), self._random.choice(DIRECTORIES)
        if name and not os.path.lexists(self._folder / other) and not other.startswith(f"{name}/"):
            self._log(f"renames the directory {name} to {other}")
            target = self._make_parents(other)
            tokens = tokens_in(self._vacate(self._folder / name))
            (self._folder / name).rename(target)
            self._moved(tokens)

    def swap_type(self) -> None:
        """Put a file in the place of a directory, or the other way round."""
        self.write(self._random.choice(("d/e", "f", "a/c")))

    # -- links

    def symlink(self) -> None:
        name = self._random.choice((*FILES, "d", "d/e", "f"))
        up = "../" * name.count("/")
        outside = (str(self._outside), f"{up}../../{self._outside.name}")
        inside = (f"{up}b.txt", f"{up}d", Path(name).name, f"nowhere{self._ledger.new_token().decode()}")
        target = self._random.choice((*inside, *outside, *(f"{one}/a" for one in outside), f"{up}d/../a"))
        self._ledger.wanted -= Item(0, inside[-1].encode()).tokens - Item(0, target.encode()).tokens
        self._log(f"makes {name} a symlink to {target}")
        path = self._make_parents(name)
        self._remove(path)
        path.symlink_to(target)
        self._stamp(path)

    def hard_link(self) -> None:
        name, other = self._pick_file(), self._new_name(self.names)
        if name and not os.path.lexists(self._path(other)) and not other.startswith(f"{name}/"):
            self._log(f"makes {other} a hard link to {name}")
            self._make_parents(other).hardlink_to(self._folder / name)
            self._moved(read_item(self._folder / name).tokens)

    # -- ignore files

    def edit_ignore_file(self, folder: str | None = None, patterns: tuple[str, ...] | None = None) -> None:
        folder = self._random.choice(("", "d/", "d/", "d/e/", "f/")) if folder is None else folder
        patterns = patterns or self._random.choice((PATTERNS, PATTERNS, PATTERNS[:1], PATTERNS[1:], ()))
        token = self._ledger.new_token()
        self._log(f"writes {token.decode()} {' '.join(patterns)} to {folder}{IGNORE}")
        self._ledger.lifted.update(set(PATTERNS) - set(patterns))
        data = "\n".join((f"# {token.decode()}", *patterns, "")).encode()
        self._save(folder + IGNORE, data, in_place=self._random.random() < 0.5)

    def drop_ignore_file(self) -> None:
        """Delete an ignore file, or move it to another directory."""
        name, other = self._pick(lambda name, _: is_ignore_file(name)), self._random.choice(("", "d/", "f/")) + IGNORE
        if name is None:
            return
        self._ledger.lifted.update(PATTERNS)
        if os.path.lexists(self._folder / other) or self._random.random() < 0.5:
            self._log(f"deletes {name}")
            self._remove(self._folder / name)
        else:
            self._log(f"renames {name} to {other}")
            self._ledger.may_return |= read_item(self._folder / name).tokens
            (self._folder / name).rename(self._make_parents(other))

    def move_project(self) -> None:
        """Rename or remove a directory that has an ignore file. The user then stays away from its old name."""
        if name := self._pick(lambda name, _: name.endswith(f"/{IGNORE}")):
            folder = name.rpartition("/")[0]
            self._random.choice((self.rename_directory, self.remove_directory))(folder)
            self.names = (*(one for one in self.names if not one.startswith(f"{folder}/")), "h")

    def write_excludable(self) -> None:
        self.write(self._random.choice(EXCLUDABLE_FILES))

    # -- backups

    def restore(self, backup: Tree) -> None:
        """Put back the files of `backup` with their mtimes, like `rsync -a`."""
        self._log(f"restores {', '.join(backup)}")
        for name, item in backup.items():
            self._save(name, item.data, in_place=False)
            os.utime(self._path(name), ns=(item.mtime_ns, item.mtime_ns))
