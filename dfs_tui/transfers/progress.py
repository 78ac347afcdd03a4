"""What one store or retrieve has done so far. The client reports to them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from dfs_core.client import (
    ChunkCorrupt,
    ChunkNotFound,
    DfsError,
    FileUnusable,
    IfExists,
    IntegrityError,
    KeyNotFound,
    NoMajority,
    NotEnoughCopies,
    OutcomeUnknown,
    PeerError,
    StoreFull,
    VersionNotFound,
)
from dfs_tui.cluster.source import with_names

if TYPE_CHECKING:
    from dfs_core.client import Client, FileStored, Found, KeyEntry, Problem, Retrieved
    from dfs_core.client.folders.store import Turn
    from dfs_tui.transfers.state import RetrieveRequested
    from dfs_tui.transfers.upload_plan import ToStore

Tell = Callable[[int, int, int], None]  # bytes moved, files stored, and the bytes of those files
Advice = Sequence[tuple[type[DfsError] | tuple[type[DfsError], ...], str]]
_REST = "R sends only what is missing"
STORE: Advice = (
    (FileUnusable, "It was not stored; fix the cause, then press R"),
    (NotEnoughCopies, f"What arrived is kept; free space there or start those nodes (S), then {_REST}"),
    ((NoMajority, StoreFull, PeerError), _REST),
    (OutcomeUnknown, "Look for it in Keys (4) before you press R"),
)
RETRIEVE: Advice = (
    (KeyNotFound, "It was removed meanwhile. Nothing was written"),
    (VersionNotFound, "Nothing was written; h shows the existing versions"),
    ((ChunkCorrupt, ChunkNotFound), "Nothing was written; start the missing nodes, then press R; h has older versions"),
    (IntegrityError, "Nothing was kept; R retrieves it again"),
    (FileUnusable, "Nothing was written; fix the cause, then press R, or r for another place"),
    ((PeerError, NoMajority), "What arrived is kept; start the missing nodes, then R continues"),
)


def advised(error: object, text: str, advice: Advice) -> str:
    """The text of an error, and what to do about it."""
    now = next((text for kinds, text in advice if isinstance(error, kinds)), "")
    return f"{text.rstrip('.')}. {now}" if now else text.rstrip(".")


class StoreTally:
    """One store through all its pauses and lost links. `folders`: entries of folders, which are not counted."""

    def __init__(
        self,
        files: Sequence[ToStore],
        folders: Sequence[ToStore],
        tell: Tell,
        turn: Turn,
        names: Mapping[str, str],
        *,
        compare: bool = True,
    ) -> None:
        """`names`: of nodes, by their ids. `compare`: files whose key has their content are not stored again."""
        self.turn, self.compare, self._names = turn, compare, names
        self.files = {file.key: file for file in files}
        self.failures: dict[str, str] = {}  # by key
        self.same: set[str] = set()  # keys that had their content already
        self.made: dict[str, int] = {}  # the versions that this store has made, by key
        self._folders = folders
        self._tell = tell
        self._stored: set[str] = set()
        self._stored_bytes = 0
        self._moved = self._shown = 0  # what a pause interrupted counts again, but progress never goes back

    @property
    def files_done(self) -> int:
        return len(self._stored)

    def left(self) -> list[ToStore]:
        """The files that are not stored."""
        return [file for key, file in self.files.items() if key not in self._stored]

    def begin(self) -> list[tuple[str, str]]:
        """Begin, or begin again. Returns the paths and keys to store."""
        self.failures.clear()
        self._moved = self._stored_bytes
        return [(file.path, file.key) for file in (*self.left(), *self._folders)]

    async def carry(self, client: Client) -> None:
        """Store what is left. What counts as stored is durable on enough nodes; if this is cancelled, all other keys
        stay as they are. Raises what concerns all files that are left.
        """
        from dfs_core.client.folders.store_list import store_named  # imported here: the first picture does not need it

        await store_named(client, self.begin(), self, compare=self.compare, turn=self.turn)

    def moved(self, count: int) -> None:
        """`count` more bytes were sent, or did not have to be."""
        self._moved += count
        self._shown = max(self._shown, self._moved)
        self._tell(self._shown, self.files_done, self._stored_bytes)

    def stored(self, found: Found, outcome: FileStored) -> None:
        """The file is a new version of its key."""
        self.made[found.key] = outcome.version
        self._count(found)

    def _count(self, found: Found) -> None:
        self._stored.add(found.key)
        self._stored_bytes += self.files[found.key].size_bytes
        self.moved(0)

    def unchanged(self, found: Found, _: KeyEntry) -> None:
        """The key had this content already."""
        self.same.add(found.key)
        self._count(found)

    def failed(self, problem: Problem) -> None:
        """The file cannot be stored; the others continue."""
        self.failures[problem.key] = advised(problem.error, with_names(str(problem.error), self._names), STORE)

    def end(self) -> None:
        """Count only whole files: what was moved of a failed one is not stored."""
        self._moved = self._shown = self._stored_bytes
        self.moved(0)


class FolderTally:
    """One folder that is retrieved."""

    def __init__(self, request: RetrieveRequested, path: str, tell: Tell, names: Mapping[str, str]) -> None:
        self.request, self.path = request, path
        self.files = 0
        self.failures: list[tuple[str, str]] = []  # keys and reasons
        self._tell, self._names = tell, names
        self._bytes = 0

    async def carry(self, client: Client) -> None:
        """Write everything below the folder, with permissions and empty folders. Existing files with another content
        are replaced, unless the user wants to skip them.
        """
        from dfs_core.client import retrieve_folder

        wanted = self.request
        self.files = self._bytes = 0
        self.failures.clear()
        if_exists = IfExists.SKIP if wanted.if_exists is IfExists.SKIP else IfExists.REPLACE
        at = datetime.fromtimestamp(wanted.at_s, UTC) if wanted.at_s else None
        await retrieve_folder(
            client, wanted.key.rstrip("/"), self.path, self, if_exists=if_exists, keep_same=True, at=at
        )

    def retrieved(self, outcome: Retrieved) -> None:
        """A file is complete, or existed already."""
        self.files += 1
        self.moved(outcome.entry.size if outcome.skipped else 0)

    def failed(self, problem: Problem) -> None:
        """A file was not retrieved."""
        why = advised(problem.error, with_names(str(problem.error), self._names), RETRIEVE)
        self.failures.append((problem.name, why))

    def moved(self, count: int) -> None:
        """`count` more bytes have arrived."""
        self._bytes += count
        self._tell(self._bytes, self.files, 0)
