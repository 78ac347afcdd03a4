"""The context in which a command is applied, the changes that it reports, and stored outcomes.

A command's outcome depends only on a `Step`: the rows, the entry's index and log time. A command makes all its checks
before its first change; raising `Refused` after a change is a bug and stops the node (`apply.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from dfs_core.catalog.schema import OUTCOME, References, Rows
from dfs_core.db.connection import Cursor
from dfs_core.encoding.commands import Outcome
from dfs_core.errors import InvalidInput, Refused

INTEGER_MAX = 2**63 - 1  # of a SQLite column


@dataclass(slots=True)
class Step:
    """What a command in the entry at `index` may read and change."""

    rows: Rows
    references: References
    outcomes: Outcomes
    index: int
    log_ms: int
    changes: list[Change] = field(default_factory=list)

    def applied(self, version: int = 0) -> Outcome:
        """The outcome of a successful command."""
        return Outcome(version=version, revision=self.index)


def require(holds: bool, text: str) -> None:
    """Refuse a command with an invalid value, unless `holds`. `text` says what is valid."""
    if not holds:
        raise Refused("invalid", text)


def require_level(step: Step, level: int) -> None:
    """Refused: the cluster is below this level."""
    if step.rows.counter("level") < level:
        raise Refused("level", f"the cluster is at level {step.rows.counter('level')}, and this needs {level}")


def require_valid(check: Callable[[], object]) -> None:
    """Refuse a command if `check` raises InvalidInput.

    Its message is not used: it may quote the value, which depends on the release of Python.
    """
    try:
        check()
    except InvalidInput:
        raise Refused("invalid", "the command holds a value that cannot be") from None


# -- Changes
#
# What a command changed, for this node's other parts, after the transaction. Changes are not stored: a node that was
# down reads the catalog instead.


@dataclass(frozen=True, slots=True)
class MembersChanged:
    """The layout has a new revision."""

    revision: int
    node: bytes  # the changed member; empty if the number of copies changed


@dataclass(frozen=True, slots=True)
class SettingChanged:
    """A cluster setting has a new value."""

    name: str
    value: int


@dataclass(frozen=True, slots=True)
class KeyChanged:
    """The key has a new current version or, if `removed`, none. `number`: of the version or tombstone."""

    key: str
    number: int
    removed: bool


@dataclass(frozen=True, slots=True)
class UploadEnded:
    """An upload became a version (`committed`) or was abandoned."""

    upload: bytes
    committed: bool


@dataclass(frozen=True, slots=True)
class ChunksUnreferenced:
    """These chunks lost their last reference and may be condemned after the grace time."""

    addresses: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Condemned:
    """The entry at `index` condemned chunks."""

    index: int
    chunks: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class RecoveryChanged:
    """The secret epochs, their sheets, the kept snapshots or the log's generation changed."""


Change = MembersChanged | SettingChanged | KeyChanged | UploadEnded | ChunksUnreferenced | Condemned | RecoveryChanged


@dataclass(frozen=True, slots=True)
class Applied:
    """A command and its outcome. A command that was applied before has its first outcome and no changes."""

    index: int
    command_id: bytes
    outcome: Outcome
    changes: tuple[Change, ...] = ()


# -- Outcomes
#
# Outcomes make commands idempotent, and clients can ask for them. They are numbered in the order of applying and
# deleted from the oldest: after a week of log time, or after an hour if there are more than a million. Both limits
# depend only on the log, so all nodes delete the same at the same entry. Afterwards, a command counts as void.
#
# A successful Commit whose id is its version id, as for every store, needs no row: the version is its outcome. When a
# version is deleted, the row is added (`add_ended`), so that a repeated commit cannot bring back a purged version.
KEPT_MS = 7 * 86_400_000
KEPT_MS_MIN = 3_600_000
KEPT_COUNT = 1_000_000
VOID = "void"


# No command has both: `add_ended` adds the row when the version is deleted.
_FIND_OUTCOME = (
    "SELECT reason, text, version, revision FROM outcome WHERE command = ?1"
    " UNION ALL SELECT '', '', number, log_index FROM version WHERE version_id = ?1 AND removed = 0"
)


def find_outcome(execute: Callable[[str, tuple[bytes]], Cursor], command: bytes) -> Outcome | None:
    """The outcome of the command with this id; None when it was not applied or voided, or is forgotten."""
    row = execute(_FIND_OUTCOME, (command,)).fetchone()
    return Outcome(*row) if row is not None else None


class Outcomes:
    """The outcomes, in the caller's transaction."""

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        # (ordinal, log_ms) of the oldest, so that most entries need no query to find out that nothing is to be deleted.
        self._oldest: tuple[int, int] | None = rows.execute(
            "SELECT ordinal, log_ms FROM outcome ORDER BY ordinal LIMIT 1"
        ).fetchone()

    def find(self, command: bytes) -> Outcome | None:
        """The outcome of the command with this id; None when it was not applied or voided, or is forgotten."""
        return find_outcome(self._rows.execute, command)

    def add(self, command: bytes, outcome: Outcome, log_ms: int) -> None:
        """Add an outcome for a new id."""
        ordinal = self._rows.count("outcome", 1)
        self._rows.insert(
            OUTCOME, (ordinal, command, outcome.reason, outcome.version, outcome.revision, log_ms, outcome.text)
        )
        if self._oldest is None:
            self._oldest = (ordinal, log_ms)

    def add_ended(self, version_id: bytes, number: int, index: int, log_ms: int) -> None:
        """Add the outcome of the commit that made this version, before it is deleted."""
        if self._rows.execute("SELECT 1 FROM outcome WHERE command = ?", (version_id,)).fetchone() is None:
            self.add(version_id, Outcome(version=number, revision=index), log_ms)

    def forget(self, log_ms: int) -> None:
        """Delete old outcomes. To be called after each entry, not after a run, since runs differ between nodes."""
        while self._oldest is not None and self._is_old(*self._oldest, log_ms):
            row = self._rows.get(OUTCOME, self._oldest[0])
            assert row is not None, "the oldest outcome is there"
            self._rows.delete(OUTCOME, row)
            self._oldest = self._rows.execute(
                "SELECT ordinal, log_ms FROM outcome WHERE ordinal > ? ORDER BY ordinal LIMIT 1", (row[0],)
            ).fetchone()

    def _is_old(self, ordinal: int, outcome_ms: int, log_ms: int) -> bool:
        age_ms = log_ms - outcome_ms
        crowded = self._rows.counter("outcome") - ordinal >= KEPT_COUNT
        return age_ms > KEPT_MS or (crowded and age_ms > KEPT_MS_MIN)
