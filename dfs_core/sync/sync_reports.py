"""What a sync tells its caller: the actions that are done, and the files that have failed or need another pass."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

import msgspec

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.tree import Problem
from dfs_core.errors import FileThere, FileUnusable, PeerError, VersionChanged
from dfs_core.problems.macos_privacy import file_error_text


class SyncOutcome(msgspec.Struct, frozen=True):
    """An action that a sync has carried out on one file, or would carry out in a dry run."""

    act: str  # store, retrieve, rename, touch, remove, delete or conflict
    key: str
    path: str
    size: int
    other: str = ""  # the old key or path of a renamed file, or the path of a conflict copy


class SyncWatcher(Protocol):
    """Callbacks that receive the results of `Synchroniser.run`. They run in the event loop and must not block."""

    def synced(self, done: SyncOutcome, sent: int) -> None:
        """Report one completed action. `sent` is the number of encrypted bytes that the action sent or wrote."""

    def failed(self, problem: Problem) -> None: ...
    def noted(self, path: str, text: str) -> None: ...
    def begins(self, total: int, files: int) -> None:
        """Report that the transfers are about to start, and that they are `files` files of `total` bytes."""

    def moved(self, count: int) -> None:
        """Report that `count` more bytes were uploaded or downloaded."""


@contextlib.contextmanager
def per_file_errors(path: Path | str, failed: Callable[[Problem], object]) -> Iterator[None]:
    """Pass an error that affects only the file at `path` to `failed`, so that the other files continue."""
    try:
        yield
    except PER_FILE_ERRORS as error:
        failed(Problem(str(path), error))
    except PeerError as error:
        if type(error) is not PeerError:  # the subclasses are about connections, perhaps that to the client's own node
            raise
        failed(Problem(str(path), error))  # the node cannot read the content now, as when its holders are offline
    except OSError as error:
        unusable = FileUnusable(str(path), file_error_text(error))
        unusable.__cause__ = error
        failed(Problem(str(path), unusable))


def has_vanished(problem: Problem) -> bool:
    """Return whether the error means that a local file has disappeared."""
    return isinstance(problem.error.__cause__, FileNotFoundError)


class PassReport:
    """Receives the result of each step of one pass: it is done, needs another pass, or has failed."""

    def __init__(
        self, watcher: SyncWatcher, on_failure: Callable[[Problem], None], reported: set[str], *, may_repeat: bool
    ) -> None:
        """`reported` has the errors of the run so far. `may_repeat` says whether another pass can follow."""
        self.watcher, self._on_failure, self._reported, self._may_repeat = watcher, on_failure, reported, may_repeat
        self._needs_repeat = self._has_vanished = False
        self.exclusions: dict[str, str] = {}  # by path: the notices of rules that apply although no user wrote them

    @property
    def needs_repeat(self) -> bool:
        return self._needs_repeat

    @property
    def postpones_removals(self) -> bool:
        """Whether a local file has disappeared, and the removals are left to the next pass.

        The file may have been renamed a second time. That pass then needs the old key to find the history, the
        permissions and the real name of the file.
        """
        return self._has_vanished and self._may_repeat

    def done(
        self, action: str, key: str, path: Path | str, size: int, other: Path | str = "", *, sent: int = 0
    ) -> None:
        self.watcher.synced(SyncOutcome(action, key, str(path), size, str(other)), sent)

    def retry(self) -> None:
        """Request another pass, because the plan no longer describes both sides."""
        self._needs_repeat = True

    def failed(self, problem: Problem, *, reads_file: bool = True) -> None:
        """Report an error to the watcher, or request another pass if the cause is a concurrent change.

        With `reads_file`, a missing local file is such a change.
        """
        if reads_file and has_vanished(problem):
            self._needs_repeat = self._has_vanished = True
        elif self._may_repeat and isinstance(problem.error, VersionChanged | FileThere):
            self._needs_repeat = True
        elif problem.text not in self._reported:
            self._reported.add(problem.text)
            self._on_failure(problem)
            self.watcher.failed(problem)

    def noted(self, path: str, text: str) -> None:
        self.watcher.noted(path, text)

    def kept(self, copy: str, reason: str) -> None:
        """Report that the kept copy at this path was made."""
        self.exclusions[copy] = f"{reason}. To sync the excluded files, delete {copy}"

    def per_file_errors(self, path: Path | str) -> AbstractContextManager[None]:
        return per_file_errors(path, self.failed)
