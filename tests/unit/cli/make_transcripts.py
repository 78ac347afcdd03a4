"""Regenerate `transcripts/*.txt`, which record the output of commands as a user sees it.

`make refresh` reruns the commands in these files and writes their current output. To test
a command, add it to one of the files and run this. Review the diff before you commit it.

Each file has its own node, working directory and shell. Lines that begin with "$" are run; "# types: y" after a command
answers its prompt. A number in brackets is the exit code. "# While …" names one of the `states`, which the node reports
until the next line that begins with "#". Times, ports and secrets are masked.
"""

import asyncio
import logging
import os
import re
import shlex
import subprocess
import tempfile
from contextlib import asynccontextmanager, chdir
from pathlib import Path
from unittest.mock import patch

from dfs_core.local import folder_service
from tests.support.virtual_time import advance, advance_until, virtual_time
from tests.world import World

from .command import session
from .states import STATES

FOLDER = Path(__file__).parent / "transcripts"
MASKS = {
    r"\d{4}-\d\d-\d\d \d\d:\d\d": "YYYY-MM-DD hh:mm",
    r"127\.0\.0\.1:\d+": "127.0.0.1:PORT",
    r"\bDFSK\w{16}\b": "DFSK" + 16 * "X",
    r"\b[a-z2-7]{40}\b": "SECRET",
    r"\bdfs1-\w+": "dfs1-INVITATION",
    r"(?<=cluster )[0-9a-f]{32}": "CLUSTER",
    r'(?<="node": ")[0-9a-f]{64}': "NODE",
    r"(?<=\.conflict-)\d\S+": "TIME-MACHINE",
    r"SPACE +home\n(.+\n)+\n": "THE ACCOUNT\n",  # its sizes depend on the file system
}


@asynccontextmanager
async def surroundings(place):
    """A node called `home`, and an empty folder to work in."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("DFS_", "COLUMNS"))}
    own = {"HOME": str(place), "DFS_HOME": str(place / "dfs"), "DFS_DATA_DIR": str(place / "n1")}
    (place / "work").mkdir()
    with (
        patch.dict(os.environ, kept | own | {"DFS_MDNS": "off"}, clear=True),
        patch.object(logging, "lastResort", logging.NullHandler()),  # the node's log
        patch.object(folder_service, "ensure_running", return_value=""),  # it would change the services of the tester
        patch.object(folder_service, "end"),
        chdir(place / "work"),
    ):
        async with World.running(place) as world:
            await advance(2)  # each name takes a log entry, and some commands print log indexes
            await world.client.rename_node(str(world.node.node_id), "home")
            await advance(2)
            await advance_until(world.client.health, lambda health: health.state == "HEALTHY")  # the first report
            yield world


async def transcript(text: str, world: World) -> str:
    """The same commands with what they print now."""
    lines: list[str] = []
    for line in text.splitlines():
        if line.startswith("#"):
            world.answers = {}
            if (state := line.removeprefix("# While ")) != line:
                world.answers = await STATES[state](world)
            lines += ["", line] if lines else [line]
        elif line.startswith("$"):
            lines += [line, *await _printed(line.removeprefix("$ "), world.place)]
    return "\n".join(lines) + "\n"


async def _printed(command: str, place: Path) -> list[str]:
    command, _, typed = command.partition("  # types: ")
    if command.startswith("dfs-core "):
        words = shlex.split(command)[1:]
        code, shown = await asyncio.to_thread(session, *words, typed=f"{typed}\n" if typed else None)
    else:
        done = await asyncio.to_thread(subprocess.run, ["sh", "-c", f"umask 022; {command}"], capture_output=True)
        code, shown = done.returncode, (done.stdout + done.stderr).decode()
    for pattern, mask in MASKS.items():
        shown = re.sub(pattern, mask, shown)
    shown = shown.replace(str(place), "~")
    return [*shown.splitlines(), *([f"[{code}]"] if code else [])]


async def regenerate(path: Path) -> str:
    with tempfile.TemporaryDirectory() as folder:
        async with surroundings(Path(folder)) as world:
            return await transcript(path.read_text(encoding="utf-8"), world)


def files() -> dict[Path, str]:
    """Return the current text of each transcript, by path."""
    with virtual_time():
        return {path: asyncio.run(regenerate(path)) for path in sorted(FOLDER.glob("*.txt"))}
