"""The names in a ZIP archive. Explorer is reported to show no file at all if Windows does not allow one of them."""

from __future__ import annotations

from dfs_core.client.local_files.substitute_names import substitute_name, windows_name

_BACKSLASH = "%5C"  # as released versions write it


class ArchiveNames:
    """Gives each path of one archive a name that Windows allows, that no other path has, and that stays the same."""

    def __init__(self) -> None:
        self._originals: dict[int, int] = {}  # hashes, since all of half a million names may have a substitute

    def of(self, path: str) -> str:
        archived = ""
        for part in path.split("/"):
            name = windows_name(part.replace("\\", _BACKSLASH))
            while not self._claim(archived, name, part):  # for example, an unpacked archive was uploaded again
                name = substitute_name(name)
            archived += f"/{name}"
        return archived[1:]

    def _claim(self, folder: str, name: str, original: str) -> bool:
        if "~" not in name and _BACKSLASH not in name:  # it can stand only for itself
            return True
        return self._originals.setdefault(hash((folder, name)), hash(original)) == hash(original)
