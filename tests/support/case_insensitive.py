"""A folder where upper and lower case are the same, as on a Mac or a USB stick."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

_CALLS = ("access", "chmod", "link", "listdir", "lstat", "mkdir", "open", "remove", "rename", "replace", "rmdir")
_CALLS += ("scandir", "stat", "unlink", "utime")


def ignore_case(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every call of `os` finds what exists in `folder` by any spelling.

    As on Linux, renaming a file to another spelling of its own name does nothing.
    """
    listdir = os.listdir

    def found(path: Any) -> Any:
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
            return call(*map(found, paths), **options)

        return called

    for name in _CALLS:
        monkeypatch.setattr(os, name, ignoring(getattr(os, name)))
