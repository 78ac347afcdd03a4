"""The result of a folder's last pass, as the cluster learns it.

No text may name a file: the cluster keeps the last error for as long as the folder is synced, even after a purge.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Collection
from typing import NamedTuple

from dfs_core.client.exclusions.excludes import IGNORE_NAME, is_ignore_file
from dfs_core.client.tree import Problem
from dfs_core.errors import (
    ConfigError,
    DfsError,
    FileUnusable,
    NodeNotRunning,
    NoMajority,
    NotAllowed,
    NotEnoughCopies,
    OutcomeUnknown,
    PeerTimeout,
    PeerUnreachable,
)
from dfs_core.model.folder_records import FAILING, NO_DIRECTORY, NO_DISK, SYNCED, WAITING
from dfs_core.sync.service.state import Question
from dfs_core.util.format import counted
from dfs_core.util.typed_text import TypingMistake

# A trip or a reboot causes these. They say nothing about the folder, and the cluster reports its own failures.
_OFFLINE_ERRORS = (NodeNotRunning, NoMajority, OutcomeUnknown, PeerTimeout, PeerUnreachable)
_SYSTEM_TEXTS = frozenset(map(os.strerror, errno.errorcode))


class PassResult(NamedTuple):
    """The fields `result` and `error` of a report. `may_be_brief` is true if the error often ends by itself."""

    result: str = ""
    error: str = ""
    may_be_brief: bool = False


UNKNOWN = PassResult()
SUCCESS = PassResult(SYNCED)
DIRECTORY_MISSING = PassResult(WAITING, NO_DIRECTORY, may_be_brief=True)
RENAMED = PassResult(WAITING, "its folder in the cluster was renamed")


def result_of_pass(questions: Collection[Question], failed: Collection[Problem]) -> PassResult:
    if any(question.merges for question in questions):
        return PassResult(WAITING, "a merge with other files needs confirmation")
    if questions and all(question.unmounted or not question.deletes for question in questions):
        return PassResult(WAITING, NO_DISK, may_be_brief=True)
    if questions:
        files = counted(sum(question.count for question in questions), "file")
        return PassResult(WAITING, f"a change of {files} needs confirmation")
    if not failed:
        return SUCCESS
    errors = [each.error for each in failed if not isinstance(each.error, _OFFLINE_ERRORS)]
    if not errors:
        return UNKNOWN
    text = f"{counted(len(errors), 'file')} cannot be synced: {_reason(errors[0])}"
    return PassResult(FAILING, text, may_be_brief=True)


def result_of_error(error: BaseException, directory: str) -> PassResult:
    """Return the result of a pass over `directory` that `error` has ended."""
    if isinstance(error, _OFFLINE_ERRORS):
        return UNKNOWN
    is_about_directory = isinstance(error, FileUnusable) and error.path == directory
    return PassResult(FAILING, str(error) if is_about_directory else _reason(error), may_be_brief=True)


def _reason(error: BaseException) -> str:
    """Return as much of the message as is certain to name no file."""
    if isinstance(error, ConfigError | NotAllowed | NotEnoughCopies):
        return error.explanation.public.problem
    if isinstance(error, FileUnusable) and error.reason in _SYSTEM_TEXTS:
        return error.reason
    if isinstance(error, FileUnusable) and is_ignore_file(error.path) and isinstance(error.__cause__, TypingMistake):
        return f"a {IGNORE_NAME} stops its directory: {error.__cause__}"
    for each in (error, error.__cause__):
        if isinstance(each, OSError) and each.errno:
            return os.strerror(each.errno)
    if isinstance(error, DfsError):
        return f"an error of the kind '{error.code}'"
    return f"internal error ({type(error).__name__})"
