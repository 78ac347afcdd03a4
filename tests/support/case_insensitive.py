"""Simulate a case-insensitive directory, as on macOS or a USB stick."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.support.full_paths import with_full_paths

_CALLS = ("access", "chmod", "link", "listdir", "lstat", "mkdir", "open", "remove", "rename", "replace", "rmdir")
_CALLS += ("scandir", "stat", "unlink", "utime")


def ignore_case(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Patch the file functions of `os` so that they ignore the case of names below `folder`.

    As on Linux, renaming a file to a name that differs only in case does nothing.
    """
    listdir = os.listdir

    def resolve(path: Any) -> Any:
        if not isinstance(path, str | Path) or not Path(path).is_relative_to(folder):
            return path
        there = folder
        for part in Path(path).relative_to(folder).parts:
            try:
                names = listdir(there)
            except OSError:
                names = []
            there /= next((name for name in names if name.casefold() == part.casefold()), part)
        return str(there)

    def ignoring(call: Callable[..., Any]) -> Callable[..., Any]:
        def called(*paths: Any, **options: Any) -> Any:
            return call(*map(resolve, paths), **options)

        return called

    for name in _CALLS:
        monkeypatch.setattr(os, name, with_full_paths(ignoring(getattr(os, name))))
