"""Keep catalogs whose history the cluster has given up, and find the files that only they still list.

Such a catalog stays in the data directory as `catalog.given-up-N.sqlite`, where `recovery files` can read it. A
vault's snapshot has its log index and the vault in place of N, so that later ones sort last.
"""

from __future__ import annotations

import logging
import re
from contextlib import closing
from itertools import count
from pathlib import Path

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.snapshot import snapshot_info, write_snapshot
from dfs_core.catalog.untrusted_snapshot import LostKey, lost_keys
from dfs_core.db.connection import fsync_directory
from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.model.history.file_version import VersionsLost
from dfs_core.model.ids import NodeId

_log = logging.getLogger(__name__)

GIVEN_UP_CATALOGS = "catalog.given-up-*.sqlite"
_FROM_VAULT = re.compile(r"catalog\.given-up-vault-\d+-(\w+)\.sqlite")


def given_up_path(path: Path, number: int) -> Path:
    """Return the name that the log or catalog at `path` gets when it is moved aside."""
    return path.with_suffix(f".given-up-{number}.sqlite")


def free_number(data_dir: Path) -> int:
    """Return the lowest number that no log or catalog that was moved aside has."""
    return next(number for number in count(1) if not presence.matching(data_dir, f"*.given-up-{number}.sqlite*"))


def versions_only_in(old: Path, new: Path) -> list[LostKey]:
    """Return the current versions in the catalog `old` that the later catalog `new` never had. Does blocking I/O.

    The result is empty if `new` continues the history of `old`, whatever was deleted since.
    """
    return lost_keys(old, new, _lost_between(old, new))


def files_only_in(old: Path, new: Path) -> set[str]:
    """Return the keys of `versions_only_in`, except those of files that were stored again."""
    return {each.key for each in versions_only_in(old, new) if not each.is_stored_again}


def _lost_between(old: Path, new: Path) -> list[VersionsLost]:
    with closing(CatalogReader(old)) as before, closing(CatalogReader(new)) as after:
        known = {each.last for each in before.version_gaps()}
        return [each for each in after.version_gaps() if each.last not in known]


def is_ahead(old: Path, new: Path) -> bool:
    """Return whether `old` has files or removals that the later catalog `new` never had. Does blocking I/O."""
    with closing(CatalogReader(old)) as before:
        last = before.last_version()
    return any(each.first <= last <= each.last for each in _lost_between(old, new)) or bool(files_only_in(old, new))


def keep_copy(catalog: Path) -> Path:
    """Durably copy `catalog`, which may be in use, to the next free given-up name, and return that path.

    Raises StoreError on failure.
    """
    with translate_os_errors(catalog):
        return _copy_to(catalog, given_up_path(catalog, free_number(catalog.parent)))


def keep_vault_snapshot(snapshot: Path, data_dir: Path, vault: NodeId) -> None:
    """Durably copy an unpacked snapshot from `vault` to the given-up catalogs. Raises StoreError on failure."""
    kept = data_dir / f"catalog.given-up-vault-{snapshot_info(snapshot).index:015}-{vault.short}.sqlite"
    with translate_os_errors(kept):
        if not presence.exists(kept):
            _copy_to(snapshot, kept)


def vault_of(catalog: Path) -> str:
    """Return the short id of the vault from which a given-up catalog comes, or "" if it was a full node's own."""
    return match[1] if (match := _FROM_VAULT.fullmatch(catalog.name)) else ""


def _copy_to(catalog: Path, kept: Path) -> Path:
    copy = kept.parent / "tmp" / catalog.name
    copy.parent.mkdir(exist_ok=True)
    write_snapshot(catalog, copy)
    copy.rename(kept)
    fsync_directory(kept.parent)
    return kept


def keep_if_other_history(catalog: Path, snapshot: Path) -> None:
    """Keep a copy of `catalog` if it lists files that `snapshot`, which is about to replace it, never had.

    That happens after a rollback of most voters. Raft cannot notice it once the leader has compacted the entries that
    differ. Raises StoreError on failure.
    """
    if files_only_in(catalog, snapshot):
        _log.warning("this node's catalog lists files that the leader's lacks, so a copy of it is kept")
        keep_copy(catalog)
