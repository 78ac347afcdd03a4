"""An answer to what a synchronisation has asked: it is for the files that were shown, and for no others.

Much may happen before it is carried out, as while no node can be reached: a disk may be unmounted by then.
"""

from __future__ import annotations

from collections.abc import Collection

from blake3 import blake3


def asked_about(keys: Collection[str]) -> str:
    """What stands for the files of a question."""
    return blake3("\0".join(sorted(keys)).encode()).hexdigest(16)


class Answer:
    """The user has confirmed what these questions say. `about`: as of `asked_about`."""

    def __init__(self, about: Collection[str] = ()) -> None:
        self._about = frozenset(about)
        self._files = set[str]()  # those that the questions were about, once they were found

    def holds(self, keys: Collection[str]) -> bool:
        """Whether it is for these files. Some of them may be done already."""
        if asked_about(keys) in self._about:
            self._files.update(keys)
        return bool(keys) and self._files.issuperset(keys)
