"""The plan of one sync pass. Each step has everything that is needed to print it, delay it or carry it out."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass, field
from enum import Enum, IntEnum, StrEnum, auto
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.state.sync_base_rows import NEVER_SHARED_NS, UNCONFIRMED_NS, GuardRecord, SyncBaseEntry

if TYPE_CHECKING:
    import os

    from dfs_core.client.tree import Problem
    from dfs_core.client.units.git.removal_notes import Removal
    from dfs_core.client.units.git.rules import Survivors
    from dfs_core.errors import Unconfirmed
    from dfs_core.sync.observe.databases import Database


class SyncAction(StrEnum):
    """The action that a sync takes for one file."""

    NONE = "none"
    AGREE = "agree"  # both sides match, but the sync base does not record that yet
    KEEP = "keep"  # only the destination has the file, and it stays there
    STORE = "store"
    RETRIEVE = "retrieve"
    REMOVE = "remove"  # remove the key from the cluster
    DELETE = "delete"  # delete the local file
    CONFLICT = "conflict"  # rename the local file to a conflict copy, and retrieve the stored one
    TOUCH = "touch"  # give the local file the stored attributes
    RENAME_KEY = "rename key"  # STORE of this key and REMOVE of the source, without an upload
    RENAME_FILE = "rename file"  # RETRIEVE of this key and DELETE of the source, without a download
    HOLD = "hold"  # do nothing in this pass; see `Step.hold`


_BASIC = {
    SyncAction.TOUCH: SyncAction.RETRIEVE,
    SyncAction.RENAME_KEY: SyncAction.STORE,
    SyncAction.RENAME_FILE: SyncAction.RETRIEVE,
}
RENAMES = (SyncAction.RENAME_KEY, SyncAction.RENAME_FILE)
DOWNLOADS = (SyncAction.RETRIEVE, SyncAction.RENAME_FILE)
REMOVALS = (SyncAction.REMOVE, SyncAction.DELETE)


class HoldReason(Enum):
    """Why a step is not carried out in this pass."""

    CONFIRMATION = auto()  # the user must answer the question of the plan
    MISSING_DISK = auto()
    WAS_EXCLUDED = auto()  # the file may have been deleted on one side only to save space
    STALE_LISTING = auto()
    WITHHELD_LINK = auto()
    EXCLUDED = auto()  # only a restored ignore file, or the directory of excluded files, makes the file look new
    IGNORE_FILE = auto()  # an ignore file above it is about to change
    IN_USE = auto()  # a program has the file open
    CHANGING = auto()  # a program is still writing the file
    IN_FLIGHT = auto()  # a transfer of an earlier pass concerns the file
    LEAVING = auto()  # its key has left the folder, which may be in the middle of a rename
    OUTDATED = auto()  # the file has changed since the comparison
    ERROR = auto()


class Hold(NamedTuple):
    """The reason for a HOLD, the action that waits, and the error to report, if any."""

    reason: HoldReason
    action: SyncAction
    problem: Problem | None = None


class Source(NamedTuple):
    """The step of another key whose file has the wanted `content` on the side that lacks it. It saves the transfer."""

    step: Step
    content: str


class StepModes(NamedTuple):
    """The modes that a transfer sets, where they are not simply those of the sending side."""

    disk: int = 0
    stored: int | None = None
    recorded: int = 0  # see `attribute_merge.mode_to_record`


class Prerequisite(Enum):
    """A write that must succeed before the step of an ignore file is carried out (see `ignore_file_changes`)."""

    KEEP_COPY = auto()
    RECORD_RESTORE = auto()


class Wave(IntEnum):
    """The order of steps that depend on others. In a git directory, a wave waits until the earlier ones are done."""

    FIRST = 0
    STATE = 1
    REMOVALS = 2


class Step(NamedTuple):
    """The planned action for one file. `base` is the file's entry in the sync base (its state at the last sync).

    The preconditions of a step are that the key still has the version in `pair`, and that the local file still has the
    `lstat` result `expects`. Without `expects`, a step overwrites and deletes no local file.
    """

    pair: Pair
    action: SyncAction
    base: SyncBaseEntry | None = None
    expects: os.stat_result | None = None
    source: Source | None = None
    modes: StepModes = StepModes()
    hold: Hold | None = None
    prerequisite: Prerequisite | None = None
    database: Database | None = None
    repository: str = ""  # the key of the git directory whose own file this is
    is_housekeeping: bool = False  # both sides have that repository, so its rules have kept the commits of both
    wave: Wave = Wave.FIRST
    similar: str = ""  # the key of a synced file that has most of the content of this new one
    attributes: dict[str, str] | None = None  # of the version that an upload creates
    is_obsolete: bool = False  # the local file, as it was compared, may go even if the cluster never had it
    is_given_up: bool = False  # the cluster has lost and deleted the synced version, so the local file may be the last

    @property
    def is_folder(self) -> bool:
        return is_folder_key(self.pair.key)

    @property
    def size(self) -> int:
        """The size of the local file, or of the stored version if there is no local file. 0 for a directory."""
        _, found, entry = self.pair
        if self.is_folder:
            return 0
        return found.facts.st_size if found is not None else entry.size if entry is not None else 0

    @property
    def intended(self) -> SyncAction:
        """The action that the step would have if it were not held."""
        return self.action if self.hold is None else self.hold.action

    def is_held_for(self, *reasons: HoldReason) -> bool:
        return self.hold is not None and self.hold.reason in reasons

    def held(self, reason: HoldReason, problem: Problem | None = None) -> Step:
        """Return a HOLD in place of this step. An earlier reason stays, unless there is a `problem` to report."""
        if self.hold is not None and problem is None:
            return self
        return self._replace(action=SyncAction.HOLD, hold=Hold(reason, self.intended, problem))

    def unconfirmed_entry(self) -> SyncBaseEntry:
        """Return the state to save for this file while its deletion waits for the user's confirmation."""
        key, found, entry = self.pair
        if self.base is not None:
            return self.base if self.base.was_unconfirmed else self.base._replace(ctime_ns=UNCONFIRMED_NS)
        if entry is not None:
            return SyncBaseEntry(entry.version, entry.size, entry.mtime_ns, NEVER_SHARED_NS, entry.mode)
        assert found is not None
        return SyncBaseEntry.of(key, 0, found.facts)._replace(ctime_ns=NEVER_SHARED_NS)

    @property
    def never_shared(self) -> bool:
        """Whether there is no record that both sides ever had this file."""
        return self.base is None or self.base.ctime_ns == NEVER_SHARED_NS


StepTest = Callable[[Step], bool]


def transfer_size(step: Step) -> int:
    """Return the number of bytes that the step uploads or downloads."""
    entry = step.pair.entry
    return entry.size if step.action in DOWNLOADS and entry is not None else step.size


def holding(steps: list[Step], keys: Container[str], reason: HoldReason) -> list[Step]:
    """Return `steps` with those of `keys` held."""
    return [step.held(reason) if step.pair.key in keys else step for step in steps] if keys else steps


def basic_steps(steps: Iterable[Step]) -> Iterator[Step]:
    """Yield `steps` as transfers and removals: a rename as the two steps that it stands for, a TOUCH as a RETRIEVE."""
    for step in steps:
        if step.action not in _BASIC:
            yield step
            continue
        yield step._replace(action=_BASIC[step.action], source=None)
        if step.source is not None:
            yield step.source.step


class Rescue(NamedTuple):
    """What to write before the steps of a git directory, on the side whose state they replace."""

    repository: str
    kept: Survivors
    is_local: bool


class KeptCopy(NamedTuple):
    """Rules that must apply beside the ignore file `key`, at `path`, before its step. `notice` explains that."""

    key: str
    path: str
    content: bytes
    notice: str


@dataclass
class Judgement:
    """The conclusions of the guard that concern no single step."""

    question: Unconfirmed | None = None  # for the steps that are held for CONFIRMATION
    confirms_removals: bool = False  # other machines must not ask about the removals again
    may_be_wrong_disk: bool = False  # nearly all files are missing, as if this were another disk
    unconfirmed_entries: dict[str, SyncBaseEntry] = field(default_factory=dict)
    records: dict[str, GuardRecord] | None = None  # None if they do not change
    returned: set[str] | None = None  # the keys that `returned_files` holds; None if there are none to record or forget
    undone: frozenset[str] = frozenset()  # keys whose records end when their download has succeeded


@dataclass
class Plan:
    """The steps of one pass, and the decisions that concern no single step."""

    steps: list[Step]
    judgement: Judgement = field(default_factory=Judgement)
    problems: list[Problem] = field(default_factory=list)  # for the parts of the folder that are not synced
    notices: list[tuple[str, str]] = field(default_factory=list)  # paths and texts
    kept_copies: list[KeptCopy] = field(default_factory=list)
    rescues: list[Rescue] = field(default_factory=list)
    git_removals: dict[str, Removal] = field(default_factory=dict)  # by the key of the git directory
    unsaved_rules: dict[str, str] = field(default_factory=dict)  # by path: notices of rules that get no kept copy
    origins: dict[str, str] = field(default_factory=dict)  # for the sync base; see `KeptRules.origins`
    changing_rules: list[str] = field(default_factory=list)  # paths of ignore files whose change needs another pass
    withheld_links: dict[str, str] = field(default_factory=dict)  # by key: why a stored symlink is not created here
    directory_entries: dict[str, SyncBaseEntry] = field(default_factory=dict)  # for the sync base
    mounts: set[Path] = field(default_factory=set)  # for the sync base
    missing_disks: set[str] = field(default_factory=set)  # their key prefixes
    is_blocked: bool = False  # nothing may be carried out or recorded until the question is answered
    is_suspect: bool = False  # a disk is missing, or the guard has found something

    @property
    def has_removals(self) -> bool:
        """Whether a step, held or not, takes a file or a folder away from one side."""
        return any(step.intended in (*REMOVALS, *RENAMES) for step in self.steps)
