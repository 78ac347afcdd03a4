"""`dfs-core recovery rejoin` and `recovery import`: save the chunks of a data directory whose node cannot run."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.commands.node import (
    away_option,
    data_dir_option,
    how_to_start,
    invitation_line,
    listen_option,
    name_option,
    run_here,
    start_option,
    zone_option,
)
from dfs_core.cli.commands.unlock import enter_stopped_node
from dfs_core.cli.options import CAPACITY, PATH, json_option, with_node
from dfs_core.cli.run import OK, PARTIAL
from dfs_core.cli.terminal import StatusLine, confirm_with_yes, out, printable, say
from dfs_core.limits import ASK_CHUNKS_MAX, SEALED_BYTES_MAX
from dfs_core.paths import local_cluster_of
from dfs_core.util.format import counted, format_size, shell_word, short_id

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.model.ids import Address
    from dfs_core.server.recovery.rejoin import RejoinResult
    from dfs_core.store.offline_chunk_scan import FoundChunk

LOST_LISTED_MAX = 1000  # files that are still unreadable; any others are only counted


@click.command()
@click.argument("invitation")
@data_dir_option
@name_option
@listen_option
@zone_option
@click.option("--capacity", type=CAPACITY, help="Disk space that the node offers, like 500G. Default: as before.")
@away_option
@click.option("--no-autolock", is_flag=True, help="Do not encrypt this node, although the cluster is locked.")
@start_option
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@json_option
def rejoin(
    invitation: str,
    data_dir: Path | None,
    name: str | None,
    listen: str | None,
    zone: str,
    capacity: int | None,
    away: float,
    no_autolock: bool,
    start: bool,
    yes: bool,
    as_json: bool,
) -> int:
    """Join a rejected or removed node to the cluster again, as a new member that keeps its chunks.

    Run this on the stopped node, with an INVITATION from 'dfs-core invite' ('-' reads it from standard input). The node
    gets a new id and a new log. Its chunks stay, and so do its name, zone, capacity and settings unless options change
    them. Its old identity, log and catalog are moved to a subdirectory. After an interruption, run the command again.
    """
    from dfs_core.server.recovery.rejoin import rejoin as rejoin_cluster

    directory = enter_stopped_node(data_dir)
    result = rejoin_cluster(
        invitation_line(invitation),
        directory,
        agree=lambda warnings: confirm_with_yes(warnings, yes=yes),
        listen=listen,
        zone=zone,
        capacity=capacity,
        name=name,
        away_s=away,
        declines_lock=no_autolock,
    )
    if as_json:
        out(json.dumps(asdict(result)))
    else:
        out(f"rejoined cluster {result.cluster_id} as {result.role} node {short_id(result.node_id)}, with all chunks")
    for line in _steps_after_rejoin(result):
        say(line)
    if start:
        return run_here(directory)
    root = local_cluster_of(directory)
    say(f"start it: 'dfs-core local up --root {shell_word(str(root))}'" if root else how_to_start(data_dir))
    return OK


def _steps_after_rejoin(result: RejoinResult) -> Iterator[str]:
    former = short_id(result.former_node_id)
    yield f"the identity and the databases of the former node {former} are in {result.former_dir}"
    if result.former_is_member:
        yield (
            "once 'dfs-core peers' shows that all nodes reach the new one, remove the former one:"
            f" 'dfs-core remove {former}'. But if that one still runs from the original data directory, keep it, and"
            " give one of the two another name ('dfs-core rename')"
        )


@dataclass(slots=True)
class ImportCounts:
    """The numbers of chunks that `recovery import` has found, by outcome. The names are fields of --json."""

    found: int = 0
    imported: int = 0
    imported_bytes: int = 0
    replicated: int = 0  # the cluster has enough copies
    unreferenced: int = 0  # no file of the cluster contains them
    damaged: int = 0  # needed, but unreadable or different from their address
    unreadable_paths: int = 0  # directories and packs that were skipped


@click.command("import")
@click.argument("directory", metavar="DIR", type=PATH)
@json_option
@with_node
async def import_chunks(client: Client, directory: Path, as_json: bool) -> int:
    """Copy the chunks that the cluster lacks from a data directory whose node cannot run.

    DIR may be read-only, and its databases and identity may be damaged or missing. It is never changed. Each chunk is
    verified by its address, and is imported if a file contains it and the cluster has too few copies. If the node kept
    its chunks in object storage, they are read from there. The command can be repeated.

    The exit code is 1 if files are still unreadable afterwards, or if a part of DIR could not be read.
    """
    counts, line = ImportCounts(), StatusLine()

    def skip(path: Path, error: OSError) -> None:
        counts.unreadable_paths += 1
        say(f"skipped {path}: {error.strerror}")

    from dfs_core.server.recovery.vault_sources import chunks_to_import

    chunks = await asyncio.to_thread(chunks_to_import, directory, (await client.status()).cluster, skip)
    try:
        while batch := await asyncio.to_thread(lambda: list(islice(chunks, ASK_CHUNKS_MAX))):
            await import_batch(client, batch, counts)
            line.show(f"{counted(counts.found, 'chunk')} found, {counts.imported:,} imported")
    finally:
        line.remove()
    lost: list[str] = []
    lost_files = 0
    async for entry in client.unreadable_keys(recount=True):
        lost_files += 1
        lost += [entry.key] * (lost_files <= LOST_LISTED_MAX)
    if as_json:
        out(json.dumps({**asdict(counts), "lost_files": lost_files, "lost": lost}))
    else:
        _print_import(counts, lost, lost_files)
    return PARTIAL if lost_files or counts.unreadable_paths else OK


async def import_batch(client: Client, batch: Sequence[FoundChunk], counts: ImportCounts) -> None:
    """Send those chunks of `batch` that the cluster needs, and add all of them to `counts`."""
    answer = await client.needed_chunks([chunk.address.digest for chunk in batch])
    counts.found += len(batch)
    taken: set[Address] = set()
    pending: list[bytes] = []
    for chunk, needed, referenced in zip(batch, answer.needed, answer.referenced, strict=True):
        if not referenced:
            counts.unreferenced += 1
        elif not needed or chunk.address in taken:
            counts.replicated += 1
        elif (data := await asyncio.to_thread(chunk.verified)) is None:
            counts.damaged += 1
        else:
            if sum(map(len, pending)) + len(data) > SEALED_BYTES_MAX:
                await client.import_chunks(pending)
                pending = []
            pending.append(data)
            taken.add(chunk.address)
            counts.imported += 1
            counts.imported_bytes += len(data)
    if pending:
        await client.import_chunks(pending)


def _print_import(counts: ImportCounts, lost: Sequence[str], lost_files: int) -> None:
    out(
        f"{counted(counts.found, 'chunk')} found: {counts.imported:,} imported ({format_size(counts.imported_bytes)}),"
        f" {counts.replicated:,} with enough copies, {counts.unreferenced:,} not part of any file, {counts.damaged:,}"
        " damaged"
    )
    for key in lost:
        out(f"still unreadable: {printable(key)}")
    if lost_files:
        say(
            f"{counted(lost_files, 'file')} cannot be read yet: start the nodes that are offline, or import other data"
            " directories. 'dfs-core lost' also lists older versions"
        )
    else:
        out("the current version of every file can be read")
