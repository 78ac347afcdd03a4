"""`dfs-core recovery files`: files from the vaults and the recovery sheet alone.

Most people use this once in their life, after a theft or a fire. Therefore each step ends with the next command, ready
to be copied.
"""

from __future__ import annotations

import asyncio
import json
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import KEY, PATH, at_option, json_option
from dfs_core.cli.output import out_table
from dfs_core.cli.progress import ProgressBar, Slowly
from dfs_core.cli.recovery_sheet import read_sheet
from dfs_core.cli.run import exit_code_of_all, run_async
from dfs_core.cli.terminal import StatusLine, out, printable, say
from dfs_core.errors import ChunkNotFound, DfsError, FileThere, InvalidInput, KeyNotFound
from dfs_core.paths import given_path
from dfs_core.util.format import counted, format_size, shell_line, shell_word

if TYPE_CHECKING:
    from dfs_core.cli.commands.retrieve import RetrieveReport
    from dfs_core.client import Client
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.server.recovery.vault_snapshots import Compared, Places, State, VaultSnapshots
    from dfs_core.server.recovery.vault_sources import Place

LOOK_HERE = "<- look here"


@click.command("files")
@click.argument("words", metavar="[SHEET]...", nargs=-1)
@click.option(
    "--from",
    "places",
    metavar="PLACE",
    multiple=True,
    required=True,
    help="A vault: its data folder, its bucket or its HOST:PORT. Repeat it for each vault.",
)
@at_option
@click.option("--to", "target", metavar="FOLDER", type=PATH, help="Where to write the files.")
@click.option("--only", "keys", metavar="KEY", type=KEY, multiple=True, help="Only this file or folder; repeatable.")
@json_option
def files(
    words: tuple[str, ...],
    places: tuple[str, ...],
    at: datetime | None,
    target: Path | None,
    keys: tuple[str, ...],
    as_json: bool,
) -> int:
    """Get files back from a vault with the recovery sheet alone.

    This works while the cluster lives, for example after a thief purged files, and after it is lost. It asks no full
    node and changes nothing at PLACE. SHEET is a file or the code itself; without it or with '-', it is read from
    standard input.

    Without --at, it lists the states that the vaults have: when each arrived there, its files, and what changed since
    the one above. With --at, it shows the folders of that state, and with --to, it writes the files.

    Existing files are never overwritten. After an interruption, run the same command again.
    """
    sheet = read_sheet(words)
    again = Again(words, places, keys)
    return run_async(_run(sheet, places, at, target, keys, again, as_json), fast=True)


class Again:
    """The command with other options, to be copied."""

    def __init__(self, words: Sequence[str], places: Sequence[str], keys: Sequence[str]) -> None:
        # Not a code that was typed, which would appear once more on the screen.
        self._sheet = words[0] if len(words) == 1 and Path(words[0]).is_file() else "SHEET"
        self._places, self._keys = places, keys

    def __call__(self, at: State, *, to: str) -> str:
        words = ["dfs-core", "recovery", "files", self._sheet]
        words += [word for place in self._places for word in ("--from", place)]
        words += [word for key in self._keys for word in ("--only", key)]
        return shell_line([*words, "--at", moment_of(at), "--to", to])


def moment_of(state: State) -> str:
    """When a state arrived, in local time, as --at takes it."""
    return f"{datetime.fromtimestamp(state.since_ms // 1000):%Y-%m-%d %H:%M:%S}"


async def _run(
    sheet: RecoverySheet,
    names: Sequence[str],
    at: datetime | None,
    target: Path | None,
    keys: Sequence[str],
    again: Again,
    as_json: bool,
) -> int:
    from dfs_core.server.recovery.vault_snapshots import Places, VaultSnapshots

    with tempfile.TemporaryDirectory(prefix="dfs-past-") as name:
        folder = Path(name)
        async with _opened(sheet, names) as places:
            chunks = Places(places)
            past = VaultSnapshots(sheet, chunks, folder)
            say(f"looking for the states that {'these places have' if len(names) > 1 else f'{names[0]} has'}")
            await past.find_states(Slowly("state", "looked at"))
            if past.later:
                say(
                    f"{counted(past.later, 'later state')} cannot be opened with this sheet: a newer one was printed"
                    " after 'dfs-core rotate'"
                )
            if at is None:
                return await _list(past, again, as_json=as_json)
            state, passed_over = await past.newest_until(int(at.timestamp() * 1000) + 999)
            for why in passed_over:
                say(f"not usable: {why}")
            say(f"these are the files as they were when a vault got them, on {moment_of(state)}")
            return await _open(sheet, past, state, chunks, folder, target, keys, again, as_json=as_json)


@asynccontextmanager
async def _opened(sheet: RecoverySheet, names: Sequence[str]) -> AsyncIterator[list[Place]]:
    """The places with these names. InvalidInput: one is none."""
    from dfs_core.model.member import split_host_port
    from dfs_core.server.recovery.surviving_nodes import Survivors
    from dfs_core.server.recovery.vault_sources import StoredChunks

    places: list[Place] = []
    addresses = []
    for name in names:
        folder = given_path(name)
        if "://" in name or folder.is_dir():
            place = name if "://" in name else folder
            places.append(await asyncio.to_thread(StoredChunks.open, place, sheet.cluster))
            continue
        try:
            split_host_port(name)
        except InvalidInput:
            raise InvalidInput(
                f"{name} is neither a folder nor HOST:PORT: give the data folder of a vault, the address of its bucket"
                " (s3://…, az://…), or the address at which it runs"
            ) from None
        addresses.append(name)
    async with AsyncExitStack() as stack:
        if addresses:
            vaults = await stack.enter_async_context(Survivors(sheet))
            await vaults.ask_vaults(addresses)
            places.append(vaults)
        yield places


async def _list(past: VaultSnapshots, again: Again, *, as_json: bool) -> int:
    line = StatusLine()
    found = await past.overview(lambda state: line.show(f"reading the state of {moment_of(state)}"))
    line.remove()
    if as_json:
        for each in found:
            changes = each.since._asdict() if each.since else {}
            state = {"number": each.state.number, "since_ms": each.state.since_ms}
            out(json.dumps({**state, **each.totals._asdict(), **changes, "cliff": each.is_cliff}))
        return 0
    if not found:
        raise ChunkNotFound("of every catalog", "no state is complete here: name the other vaults, too")
    out_table(("ARRIVED", "FILES", "SIZE", "SINCE THE LINE ABOVE"), map(_row, found), right=frozenset((1, 2)))
    cliffs = [place for place, each in enumerate(found) if each.is_cliff]
    best = found[cliffs[-1] - 1 if cliffs else -1].state
    if cliffs:
        say(
            f"in a line marked '{LOOK_HERE}', many files were removed or replaced. If that was not you, take the line"
            " above it"
        )
    say("next: choose a line, and put its time behind --at. For example, this writes the files to the folder 'back':")
    out(again(best, to="back"))
    return 0


def _row(each: Compared) -> tuple[str, str, str, str]:
    changes = []
    if each.since is not None:
        words = (("new", each.since.added), ("changed", each.since.changed), ("removed", each.since.removed))
        changes = [f"{count:,} {word}" for word, count in words if count] or ["no change"]
    text = ", ".join(changes) + (f"  {LOOK_HERE}" if each.is_cliff else "")
    return moment_of(each.state), f"{each.totals.files:,}", format_size(each.totals.bytes), text


async def _open(
    sheet: RecoverySheet,
    past: VaultSnapshots,
    state: State,
    chunks: Places,
    folder: Path,
    target: Path | None,
    keys: Sequence[str],
    again: Again,
    *,
    as_json: bool,
) -> int:
    from dfs_core.cli.commands.du_diff import list_level
    from dfs_core.cli.commands.retrieve import RetrieveReport
    from dfs_core.client import Client
    from dfs_core.server.recovery.snapshot_server import served

    socket = folder / "past.sock"
    async with served(sheet, await past.catalog(state), chunks, socket), Client.connect(socket) as client:
        if target is None:
            for key in keys or [""]:
                await list_level(client, key, None, as_json=as_json)
            if not as_json:
                say("next: write them to a new folder; add --only KEY for one of these files or folders:")
                out(again(state, to="back"))
            return 0
        report = RetrieveReport()
        for key in keys or [""]:
            await _bring(client, key, target, report)
        out(f"{counted(report.files, 'file')} ({format_size(report.bytes)}) written to {printable(str(target))}")
        return _ended(report, target)


async def _bring(client: Client, key: str, target: Path, report: RetrieveReport) -> None:
    """Write a file, or everything below a folder, to the same place below `target`."""
    from dfs_core.client import IfExists, Problem, retrieve_folder
    from dfs_core.client.tree import path_below

    key = key.strip("/")
    path = path_below(target, "", key) if key else target
    with ProgressBar("reading") as report.bar:
        if report.bar.watched:
            report.bar.set_total(sum(one.bytes for one in (await client.folder_totals(key)).totals))
        try:
            await retrieve_folder(client, key, path, report, if_exists=IfExists.FAIL, keep_same=True)
        except KeyNotFound:
            if not key:
                raise InvalidInput("this state has no files: choose another one, without --at all are listed") from None
            await asyncio.to_thread(path.parent.mkdir, parents=True, exist_ok=True)
            try:
                report.retrieved(await client.retrieve_path(key, path, if_exists=IfExists.FAIL))
            except KeyNotFound:
                raise KeyNotFound(key, "without --to, this command lists what there is") from None
            except DfsError as error:
                report.failed(Problem(key, error))


def _ended(report: RetrieveReport, target: Path) -> int:
    """Say what to do next."""
    if report.there:
        say(f"{counted(report.there, 'file')} had been written before")
    if any(isinstance(error, FileThere) for error in report.errors):
        say("files that exist with other content were not overwritten: choose a new folder with --to for these")
    if any(not isinstance(error, FileThere) for error in report.errors):
        say(
            "some files are not complete here. If there are other vaults, run the command again with --from for each of"
            " them: it fetches only what is missing"
        )
    if not report.errors:
        say("next: check the files. To put them into a cluster:")
        out(f"cd {shell_word(str(target))} && dfs-core store -r *")
    return exit_code_of_all(report.errors)
