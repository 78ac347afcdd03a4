"""The base class of the dashboard's dialogs."""

from __future__ import annotations

from typing import TypeVar

from textual.geometry import Size
from textual.screen import ModalScreen

Result = TypeVar("Result")


class BaseModalScreen(ModalScreen[Result]):
    """A modal screen that is laid out only once when it opens, so that the command line keeps up with typing."""

    def _screen_resized(self, size: Size) -> None:
        if self._compositor.size != size:
            super()._screen_resized(size)
