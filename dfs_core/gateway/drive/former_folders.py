"""Find the names that a folder had before it was renamed or moved. Its deleted files stay under those names.

The catalog records only the moves of single files, so the files that have been in the folder longest stand for it.
"""

from __future__ import annotations

from dfs_core.gateway.drive.files import Files
from dfs_core.gateway.drive.history import History
from dfs_core.gateway.s3.request import page_of

_SAMPLES = 3


async def former_folders(files: Files, folder: str) -> list[str]:
    """Return the earlier paths of `folder` that the key may know, and that no folder has now."""
    if not await files.permissions.may_list_folder(folder):
        return []
    entries = (await page_of(files.client, f"{folder}/")).entries
    found: set[str] = set()
    for entry in sorted(entries, key=lambda entry: entry.version)[:_SAMPLES]:
        rest = "/" + entry.key.split("/", folder.count("/") + 1)[-1]
        found |= {key.removesuffix(rest) for key in await History(files).names(entry.key) if key.endswith(rest)}
    visible = [path for path in sorted(found) if await files.permissions.may_list_folder(path)]
    return [path for path in visible if not await files.folder(path)]
