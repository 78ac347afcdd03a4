"""Forward references, for objects that depend on each other in a cycle."""

from __future__ import annotations

from typing import Generic, TypeVar

T = TypeVar("T")


class Forward(Generic[T]):
    """A reference to an object that will be built later, for objects that need each other.

    Other objects may store the reference, but must not call `get` in their constructors. Calling `get` too early raises
    a clear error, whereas a placeholder callback would silently do nothing.
    """

    def __init__(self, description: str) -> None:
        self._description = description
        self._target: T | None = None

    def set(self, target: T) -> None:
        self._target = target

    def get(self) -> T:
        """Return the object. Raises RuntimeError if it has not been built yet."""
        if self._target is None:
            raise RuntimeError(f"internal error: {self._description} was used before it was built")
        return self._target
