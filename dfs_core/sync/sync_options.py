"""The options of a sync, which all its stages read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple

from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.sync.comparison_policy import SYNC, Direction, FolderPolicy, ReadPolicy, SymlinkPolicy
from dfs_core.sync.delete_confirmation import DeleteConfirmation

if TYPE_CHECKING:
    from dfs_core.errors import Unconfirmed


class SyncOptions(NamedTuple):
    """The options of a sync run.

    `max_delete` is the number of files that one run may remove on each side. If it is None, the run asks for
    confirmation if it is the first, or if hardly any files would be left. It always asks if its source was emptied.
    A nonzero `confirmed` is the number of removals that the user has allowed for this run, and overrides `max_delete`.
    `confirmation` identifies specific files whose change the user has accepted. `node_arguments` are the command-line
    options that select the node, for suggested commands. With `brings_back`, the files that `plan.guard` holds get
    their stored version again, and the confirmed ones of `plan.returned_files` are deleted. `returned` is the answer
    for all of those; by default, `confirmed` uploads them. `merges` is the answer for `plan.merges`, which by default
    `confirmed` gives too.
    """

    policy: FolderPolicy = SYNC[Direction.UP]
    excluded: Excluded = Excluded()
    dry_run: bool = False
    confirmed: int = 0
    max_delete: int | None = None
    confirmation: DeleteConfirmation = DeleteConfirmation()
    node_arguments: tuple[str, ...] = ()
    brings_back: bool = False
    suggests_options: bool = True  # whether the warning of a dry run advises options of the command line
    returned: Literal["ask", "upload", "delete"] | None = None
    merges: bool | None = None

    @property
    def allows_merge(self) -> bool:
        return bool(self.confirmed) if self.merges is None else self.merges

    def accepting(self, question: Unconfirmed) -> SyncOptions:
        """Return the options that do what `question` asks about, and answer no question of another kind."""
        if question.merges:
            return self._replace(merges=True)
        if question.returned:
            return self._replace(confirmation=DeleteConfirmation([question.about]))
        return self._replace(confirmed=question.count, returned=self.returned or "ask", merges=self.allows_merge)

    def deleting_returned(self, question: Unconfirmed) -> SyncOptions:
        """Return the options that delete the returned files of `question` on this machine."""
        return self.accepting(question)._replace(brings_back=True)

    def arguments(self) -> tuple[str, ...]:
        """Return the options that a suggested `sync` needs to see the same files, apart from `node_arguments`."""
        return (
            *(("--links", "keep") if self.policy.links is SymlinkPolicy.KEEP else ()),
            *(("--outside-links",) if self.policy.outside_links else ()),
            *(("--checksum",) if self.policy.reads is ReadPolicy.ALL else ()),
            *self.excluded.arguments(),
        )
