"""The shapes that a long history or a deep tree can have, for tests of costs.

Each shape takes `count` steps, and leaves its file at `file` in a folder, where it had the name `first` at the start.
"""

from itertools import pairwise

from dfs_core.client.filename_key_mapping import folder_key


class Folder:
    """Changes the files below `path`. Each stored version has a content of its own."""

    def __init__(self, client, path):
        self.client, self.path, self.stored = client, path, 0

    async def store(self, *names):
        for name in names:
            self.stored += 1
            await self.client.store(f"{self.path}/{name}", b"%d" % self.stored)

    async def move(self, old, new):
        await self.client.move(f"{self.path}/{old}", f"{self.path}/{new}")

    async def remove(self, name):
        await self.client.remove(f"{self.path}/{name}")


async def versions(folder, count):
    await folder.move("first", "file")
    await folder.store(*["file"] * count)


async def deletions(folder, count):
    await folder.move("first", "file")
    for _ in range(count):
        await folder.remove("file")
        await folder.client.mark_removed(f"{folder.path}/file")
        await folder.store("file")


async def chain(folder, count):
    for old, new in pairwise(["first", *map(str, range(count)), "file"]):
        await folder.move(old, new)


async def back_and_forth(folder, count):
    for _ in range(count):
        await folder.move("first", "file")
        await folder.store("file")
        await folder.move("file", "first")
    await folder.move("first", "file")


async def back_and_forth_over_deleted(folder, count):
    await folder.store("file")
    for _ in range(count):
        await folder.remove("file")
        await folder.store("file")
    await folder.remove("file")
    for _ in range(count):
        await folder.move("first", "file")
        await folder.move("file", "first")
    await folder.move("first", "file")


async def saved_through_a_draft(folder, count):
    await folder.move("first", "file")
    for _ in range(count):
        await folder.store(*["first"] * 3)
        await folder.remove("file")
        await folder.move("first", "file")


async def saved_with_a_backup(folder, count):
    for _ in range(count):
        await folder.move("first", "file")
        await folder.store("first")


async def renamed_deep_tree(folder, count):
    """Make a tree with a file, a deleted file and a folder entry on each level, and rename it."""
    await folder.move("first", "file")
    levels = ["d/" * depth for depth in range(1, count + 1)]
    for level in levels:
        await folder.store(f"old/{level}kept", f"old/{level}deleted")
        await folder.remove(f"old/{level}deleted")
        await folder.client.store(folder_key(f"{folder.path}/old/{level[:-1]}"), b"")
    for level in levels:
        await folder.move(f"old/{level}kept", f"new/{level}kept")
        await folder.move(folder_key(f"old/{level[:-1]}"), folder_key(f"new/{level[:-1]}"))


async def renamed_deep_file(folder, count):
    """Give one file many versions and renames in a deep folder."""
    deep = "d/" * count
    await folder.move("first", f"{deep}0")
    for step in range(count):
        await folder.store(f"{deep}{step}")
        await folder.move(f"{deep}{step}", f"{deep}{step + 1}")
    await folder.client.copy(f"{folder.path}/{deep}{count}", f"{folder.path}/file")


SHAPES = (
    versions,
    deletions,
    chain,
    back_and_forth,
    back_and_forth_over_deleted,
    saved_through_a_draft,
    saved_with_a_backup,
    renamed_deep_tree,
    renamed_deep_file,
)
