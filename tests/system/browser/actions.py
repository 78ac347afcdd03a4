"""The actions of the file page, each with what the cluster shows of it, and with what the page says about it.

An action works on six files in the folder `from`, or on the folder `from/box`, which has them.
"""

import re
from pathlib import Path
from typing import NamedTuple

from dfs_core.gateway.drive.login_token import login_link
from dfs_core.model.ids import FOLDER_PART

from .cuts import Scene
from .test_file_page import contents, local_file

NAMES = [f"{number}.txt" for number in range(6)]
MINE, THEIRS = b"mine", b"theirs"
WORDS = """document.getElementById("login").hidden &&
  [...document.querySelectorAll("#notice, dialog :is(.problem, .ended, .body .quiet), #uploads:not([hidden])")]
  .map((each) => each.innerText).join("\\n")"""
_ITEMS = r"(?:(?:[Tt]he link to )?“[^”]*”|(\d+) items?)"


class Tally(NamedTuple):
    """How many selected items are `done`, `undone` or `unknown`, and the files `left` in a partly changed folder."""

    done: int = 0
    undone: int = 0
    left: int | None = None
    unknown: int = 0


def _number(pattern: str, words: str) -> int:
    found = re.search(pattern, words)
    return int(found[1] or 1) if found else 0


class Action:
    success = ""  # a pattern for the words that report what is done
    has_steps = True  # the node makes several changes

    def __init__(self, scene: Scene, folder: Path, *, is_folder: bool) -> None:
        self.scene, self.world, self.page = scene, scene.world, scene.page
        self.local_folder = folder
        self.is_folder = is_folder
        self.files = [f"box/{name}" for name in NAMES] if is_folder else NAMES
        self.first = "box" if is_folder else NAMES[0]

    async def fill(self) -> None:
        await self.world.put(*(f"{folder}/{FOLDER_PART}" for folder in ("from", "to")), data=b"")
        await self.world.put(*(f"from/{name}" for name in self.files), data=MINE)

    async def prepare(self) -> None:
        """Do everything except the last click."""
        await self.fill()
        await self.page.load(login_link(self.scene.link.url, self.scene.key))
        await self.page.click("from")
        # The address changes before the folder begins to load, and the buttons move when it has loaded.
        await self.page.expect("document.title.startsWith('from ') && !document.querySelector('.late')")
        await self.lead_up()

    async def lead_up(self) -> None:
        raise NotImplementedError

    async def begin(self) -> None:
        raise NotImplementedError

    async def repeat(self) -> None:
        await self.page.click("Try again")

    async def interfere(self) -> None:
        raise NotImplementedError

    async def is_done(self, stored: dict[str, bytes], name: str) -> bool:
        raise NotImplementedError

    async def truth(self) -> Tally:
        stored = await contents(self.world)
        done = sum([await self.is_done(stored, name) for name in self.files])
        left = len(self.files) - done
        if not self.is_folder:
            return Tally(done, left)
        return Tally(done=1) if not left else Tally(left=left) if done else Tally(undone=1)

    async def words(self) -> str:
        return await self.page.value(WORDS) or ""

    def claim(self, words: str) -> Tally | None:
        """Return what `words` say about the outcome, or None if they say nothing yet."""
        partly = re.search(r"was only partly [a-z ]+(?:, with (\d+) files? still to go)?\.", words)
        claim = Tally(
            done=_number(self.success, words),
            undone=_number(rf"{_ITEMS} (?:was|were) not ", words),
            left=partly and int(partly[1] or 0),
            unknown=_number(rf"It is not known whether {_ITEMS}", words),
        )
        return None if claim == Tally() else claim

    async def check_details(self, words: str) -> None:
        """Compare the other figures and names in the final `words` with the cluster."""


class Move(Action):
    success = rf"Moved {_ITEMS} to “to”"
    source, target = "from", "to"

    async def lead_up(self) -> None:
        await self.page.click("Select all", "Move")
        await self.page.shows("There are no folders in here.")
        await self.page.click("Back to the enclosing folder", "to")
        await self.page.spot("Move here")

    async def begin(self) -> None:
        await self.page.click("Move here")

    async def interfere(self) -> None:
        await self.world.put(f"{self.target}/{self.files[-1]}", data=THEIRS)

    async def is_done(self, stored: dict[str, bytes], name: str) -> bool:
        places = [folder for folder in ("from", "to") if stored.get(f"{folder}/{name}") == MINE]
        assert len(places) == 1, stored
        return places == [self.target]


class UndoMove(Move):
    success = rf"Moved back {_ITEMS}"
    source, target = "to", "from"

    async def lead_up(self) -> None:
        await super().lead_up()
        await super().begin()
        await self.page.shows("This folder is empty")

    async def begin(self) -> None:
        await self.page.click("Undo")


class Delete(Action):
    success = rf"Deleted {_ITEMS}"

    async def lead_up(self) -> None:
        await self.page.click("Select all", "Delete")
        await self.page.shows("For a while")

    async def begin(self) -> None:
        await self.page.click("Delete")

    async def interfere(self) -> None:
        await self.world.put(f"from/{self.files[-1]}", data=THEIRS)

    async def is_done(self, stored: dict[str, bytes], name: str) -> bool:
        return f"from/{name}" not in stored


class UndoDeletion(Delete):
    success = rf"Restored {_ITEMS}"

    async def lead_up(self) -> None:
        await super().lead_up()
        await super().begin()
        await self.page.shows("This folder is empty")

    async def begin(self) -> None:
        await self.page.click("Undo")

    async def is_done(self, stored: dict[str, bytes], name: str) -> bool:
        # A name that somebody else has taken is no longer among the deleted files of its folder.
        return stored.get(f"from/{name}") in ((MINE, THEIRS) if self.is_folder else (MINE,))

    async def check_details(self, words: str) -> None:
        if self.is_folder and "Restored" in words:
            assert f"with {[*(await contents(self.world)).values()].count(MINE)} files" in words, words


class Restore(UndoDeletion):
    async def fill(self) -> None:
        await super().fill()
        await self.world.client.remove([self.world.key(f"from/{name}") for name in self.files])

    async def lead_up(self) -> None:
        await self.page.click("Deleted files", "Select all")

    async def begin(self) -> None:
        await self.page.click("Restore")


class Upload(Action):
    """The panel counts files, also those of a folder."""

    async def fill(self) -> None:
        await self.world.put(*(f"{folder}/{FOLDER_PART}" for folder in ("from", "to")), data=b"")
        for name in self.files:
            local_file(self.local_folder / name, MINE)

    async def lead_up(self) -> None:
        await self.page.spot("Upload")

    async def begin(self) -> None:
        await self.page.drop(*sorted(self.local_folder.iterdir()))

    async def repeat(self) -> None:
        await self.page.click("Retry")

    async def interfere(self) -> None:
        await self.world.put(f"from/{self.files[-1]}", data=THEIRS)

    async def words(self) -> str:
        if await self.page.value("!!spot('Skip')"):
            await self.page.click("Skip")
        return await super().words()

    async def truth(self) -> Tally:
        missing = len(await self._missing())
        return Tally(len(self.files) - missing, missing)

    def claim(self, words: str) -> Tally | None:
        done = _number(r"(\d+) of \d+ done", words) or _number(r"(\d+) files? uploaded", words)
        undone = _number(r"(\d+) files? not uploaded", words) + _number(r"(\d+) different files? skipped", words)
        is_over = "Uploading" not in words and words.strip()
        if is_over or "will continue by itself" in words:
            return Tally(done, undone, unknown=0 if is_over else len(self.files) - done - undone)
        return None

    async def check_details(self, words: str) -> None:
        named = "[...document.querySelectorAll('#upload-jobs .failed span')].map(name => name.textContent)"
        assert "skipped" in words or sorted(await self.page.value(named)) == await self._missing(), words

    async def _missing(self) -> list[str]:
        stored = await contents(self.world)
        return [name for name in self.files if stored.get(f"from/{name}") != MINE]


class OneChange(Action):
    """An action that is made in a dialog, with the button `label`."""

    label = ""
    has_steps = False

    async def begin(self) -> None:
        await self.page.click(self.label)

    async def repeat(self) -> None:
        if not await self.page.value("!!document.querySelector('dialog')"):  # the end of the session has closed it
            await self.page.click("Dismiss")
            await self.lead_up()
        await self.begin()

    async def truth(self) -> Tally:
        return Tally(done=1) if await self.has_happened() else Tally(undone=1)

    async def has_happened(self) -> bool:
        raise NotImplementedError


class NewFolder(OneChange):
    label, success = "Create", r"()listed: new$"

    async def lead_up(self) -> None:
        await self.page.click("New folder")
        await self.page.write("new")

    async def words(self) -> str:
        """The page reports a success by closing the dialog, and listing the new name."""
        words = await super().words()
        listed = "!document.querySelector('dialog') && [...document.querySelectorAll('#rows a')].map(a => a.title)"
        names = await self.page.value(listed) or ()
        return words.strip() or ("listed: new" if "new" in names or "new.txt" in names else "")

    async def interfere(self) -> None:
        await self.world.put("from/new", data=THEIRS)

    async def has_happened(self) -> bool:
        return bool((await self.world.client.page_names(self.world.key("from/new/"), folders=True)).names)


class Rename(NewFolder):
    label = "Rename"

    @property
    def has_steps(self) -> bool:
        return self.is_folder

    async def lead_up(self) -> None:
        await self.page.click(f"Actions for {self.first}", "Rename")
        await self.page.write("new")

    async def interfere(self) -> None:
        await self.world.put(f"from/new/{NAMES[-1]}" if self.is_folder else "from/new.txt", data=THEIRS)

    async def truth(self) -> Tally:
        return await (Action.truth(self) if self.is_folder else super().truth())

    async def is_done(self, stored: dict[str, bytes], name: str) -> bool:
        return stored.get(f"from/{name.replace('box', 'new')}") == MINE

    async def has_happened(self) -> bool:
        return (await contents(self.world)).get("from/new.txt") == MINE


class RestoreVersion(OneChange):
    label, success = "Restore", rf"Restored {_ITEMS} to the version"

    async def fill(self) -> None:
        await self.world.put("from/letter.txt", f"to/{FOLDER_PART}", data=MINE)
        await self.world.put("from/letter.txt", data=b"")

    async def lead_up(self) -> None:
        await self.page.click("Actions for letter.txt", "Versions")
        await self.page.spot(self.label)

    async def repeat(self) -> None:
        await Action.repeat(self)

    async def interfere(self) -> None:
        await self.world.put("from/letter.txt", data=THEIRS)

    async def has_happened(self) -> bool:
        return (await contents(self.world))["from/letter.txt"] == MINE


class Share(OneChange):
    label, success = "Create link", r"()(?:It works until|was created\. To see)"

    async def lead_up(self) -> None:
        await self.page.click(f"Actions for {self.first}", "Share")
        await self.page.spot(self.label)

    async def interfere(self) -> None:
        await self.world.client.remove([self.world.key(f"from/{name}") for name in self.files])

    async def links(self) -> list:
        return await self.world.client.list_links(self.scene.key.access_key_id)

    async def has_happened(self) -> bool:
        assert len(await self.links()) <= 1
        return bool(await self.links())


class EndLink(Share):
    success = r"()has ended\."

    async def fill(self) -> None:
        await super().fill()
        self.label = f"End the link to {self.first}"
        path = self.world.key(f"from/{self.first}{'/' * self.is_folder}")
        self.link = (await self.world.client.create_link(self.scene.key.access_key_id, path, 3600)).link

    async def lead_up(self) -> None:
        await self.page.click(f"Signed in as {self.scene.key.name}", "Your links")
        await self.page.spot(self.label)

    async def interfere(self) -> None:
        await self.world.client.end_link(self.link.id)

    async def has_happened(self) -> bool:
        return not await self.links()


class ResumeLink(EndLink):
    success = r"()works again\."

    async def fill(self) -> None:
        await super().fill()
        self.label = "Resume link"
        for name in self.files:
            await self.world.client.move(self.world.key(f"from/{name}"), self.world.key(f"to/{name}"))
        await self.world.client.pause_links([self.link.path])
        await self.world.put(f"from/{self.files[0]}", data=THEIRS)

    async def lead_up(self) -> None:
        if not await self.page.value("!!document.querySelector('dialog')"):
            await self.page.click(f"Signed in as {self.scene.key.name}", "Your links")
        await self.page.click(f"Resume the link to {self.first}")
        await self.page.spot(self.label)

    async def repeat(self) -> None:
        await self.page.click("Dismiss")
        await self.lead_up()
        await self.begin()

    async def has_happened(self) -> bool:
        return [link.paused for link in await self.links()] == [False]


ACTIONS = {
    "move": Move,
    "undo a move": UndoMove,
    "delete": Delete,
    "undo a deletion": UndoDeletion,
    "restore": Restore,
    "upload": Upload,
    "new folder": NewFolder,
    "rename": Rename,
    "restore a version": RestoreVersion,
    "share": Share,
    "end a link": EndLink,
    "resume a link": ResumeLink,
}
