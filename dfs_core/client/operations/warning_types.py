"""The warnings of plans and outcomes. `text` states the fact; a front end may add how to act on it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, TypeVar

from dfs_core.problems.advice import KEEP_COPIES, with_advice
from dfs_core.util.format import counted, format_wall, shell_word


class Overwrite(NamedTuple):
    """Existing files that a move or copy replaces."""

    keys: Sequence[str]

    @property
    def text(self) -> str:
        return f"this replaces {counted(len(self.keys), 'existing file')}"


class CopiesChange(NamedTuple):
    """`files` files at or below `path` get `new` copies instead of `old`. `is_planned` is set until they have."""

    path: str
    files: int
    old: int
    new: int
    is_planned: bool = False

    @property
    def text(self) -> str:
        where = f" in {self.path}/" if self.path else ""
        subject = self.path if self.files == 1 else f"{self.files:,} files{where}"
        verb = "would have" if self.is_planned else "now has" if self.files == 1 else "now have"
        change = f"{subject} {verb} a target of {counted(self.new, 'copy')} instead of {self.old}"
        if self.new < self.old:
            path = shell_word(self.path) if self.path else "FOLDER"
            return with_advice(change, KEEP_COPIES(path=path, copies=self.old))
        if self.is_planned:
            return change
        return f"{change}; copies beyond the write quorum are pending, and are made in the background"


class CopiesMoveBack(NamedTuple):
    """The number of copies of `folder` returns to the folder's old name."""

    folder: str
    old_name: str
    copies: int
    is_planned: bool = False

    @property
    def text(self) -> str:
        moves = "would move" if self.is_planned else "moved"
        return f"the number of copies of {self.folder}/ ({self.copies}) {moves} back to {self.old_name}/"


class LeftOut(NamedTuple):
    """A removed key that the restore of its folder skips. It can still be restored by its name.

    The `reason` "journal" means a journal or lock file, and `related` is then the key of its main file.
    The `reason` "renamed" means the old name of a renamed file, and `related` is then its current key.
    The `reason` "repository" means a file that a repository no longer had, and `related` is then its directory.
    """

    key: str
    reason: str
    related: str

    @property
    def text(self) -> str:
        if self.reason == "renamed":
            return f"left out {self.key}: the file was moved to {self.related}"
        if self.reason == "journal":
            return f"left out {self.key}: an old journal or lock file could damage or block {self.related}"
        return f"left out {self.key}: it could damage the repository {self.related} or move a branch back"


class NewerJournal(NamedTuple):
    """A journal or lock file that stays, although its main file returns to a time before it existed."""

    key: str

    @property
    def text(self) -> str:
        return f"{self.key} is newer than its restored main file and could damage or block it"


class ForeignJournal(NamedTuple):
    """A journal that stays as it is, while `main_file` gets another version."""

    key: str
    main_file: str

    @property
    def text(self) -> str:
        return f"{self.key} may belong to another version of {self.main_file} and could damage or block it"


class FutureDate(NamedTuple):
    """A file that a restore does not remove, because a wrong clock has dated it and its real age is unknown."""

    key: str
    stored_ms: int

    @property
    def text(self) -> str:
        return f"{self.key} is kept: it is dated {format_wall(self.stored_ms)}, so a clock is or was wrong"


class UndoneWork(NamedTuple):
    """A git repository that returns to an earlier state. `summary` names the later branches, tags and commits."""

    folder: str
    summary: str

    @property
    def text(self) -> str:
        return f"the earlier state of {self.folder} lacks {self.summary}; the history has the later state"


class RepositoryKept(NamedTuple):
    """A git repository that a restore does not change, because the history has no whole state of that time."""

    folder: str

    @property
    def text(self) -> str:
        return f"the repository {self.folder} stays as it is, because the history has no whole state of that time"


class OutsideMoves(NamedTuple):
    """Files that were moved into (`inward`) or out of a restored folder. `keys` maps their new keys to the old ones."""

    keys: Mapping[str, str]
    inward: bool

    @property
    def text(self) -> str:
        new, old = next(iter(self.keys.items()))
        others = f", like {counted(len(self.keys) - 1, 'other file')}" * (len(self.keys) > 1)
        result = "it is not moved back out" if self.inward else "it stays there, and the old name gets a copy"
        return f"{old} was moved to {new}{others}; {result}"


class EarlierNames(NamedTuple):
    """Former names of purged files, whose versions go too. With `is_cut`, there may be more."""

    keys: Sequence[str]
    is_cut: bool = False

    @property
    def text(self) -> str:
        return f"this includes the versions under {counted(len(self.keys), 'earlier name')}, such as {self.keys[0]}"


class VersionsKept(NamedTuple):
    """Files that keep their versions under a purged key. `keys` maps the present key of each to the purged one."""

    keys: Mapping[str, str]
    is_cut: bool = False

    @property
    def text(self) -> str:
        now, old = next(iter(self.keys.items()))
        return f"versions stored as {old} remain, because that file was renamed to {now}"


class SettingsEnd(NamedTuple):
    """The settings of an S3 bucket that end with its removal, move or rename, such as "versioning"."""

    bucket: str
    settings: Sequence[str]

    @property
    def text(self) -> str:
        return f"this ends these settings of the S3 bucket {self.bucket}: {', '.join(self.settings)}"


class DenialLeft(NamedTuple):
    """The new keys of moved files that a Deny statement of the policy of `bucket` no longer covers."""

    bucket: str
    keys: Sequence[str]

    @property
    def text(self) -> str:
        others = f" and {counted(len(self.keys) - 1, 'other file')}" if len(self.keys) > 1 else ""
        return f"a Deny in the policy of the S3 bucket {self.bucket} no longer protects {self.keys[0]}{others}"


OperationWarning = (
    Overwrite
    | CopiesChange
    | CopiesMoveBack
    | LeftOut
    | NewerJournal
    | ForeignJournal
    | FutureDate
    | UndoneWork
    | RepositoryKept
    | OutsideMoves
    | EarlierNames
    | VersionsKept
    | SettingsEnd
    | DenialLeft
)
Kind = TypeVar("Kind")


def of_type(warnings: Iterable[OperationWarning], kind: type[Kind]) -> list[Kind]:
    return [warning for warning in warnings if isinstance(warning, kind)]
