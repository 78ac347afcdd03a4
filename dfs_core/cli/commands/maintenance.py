"""`dfs-core health`, `lost`, `workers`, `scrub`, `repair`, `verify` and `collect`: chunks and the work on them."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.advice import MEND_LOST
from dfs_core.cli.options import KEY, PATH, WholeNumber, json_option, node_options, with_node, yes_option
from dfs_core.cli.output import names_of, out_facts, out_json, out_table
from dfs_core.cli.progress import decision_of
from dfs_core.cli.run import OK, PART, Where, exit_code_of, with_client
from dfs_core.cli.terminal import StatusLine, confirmed, out, printable, say
from dfs_core.client.summary_text import verified_words
from dfs_core.errors import ChunkCorrupt, DfsError, InvalidInput, KeyNotFound
from dfs_core.model.ids import one_spelling
from dfs_core.util.format import counted, format_duration, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client import (
        Client,
        CollectReported,
        HealthFound,
        HealthItem,
        KeyVerified,
        Repair,
        ScrubStatus,
        WorkerStatus,
    )

HEALTHY = "HEALTHY"

_TITLES = ("KEY", "VERSION", "SIZE", "CHUNKS", "TOO FEW COPIES", "FEWEST")

_NUMBERS = frozenset((1, 2, 3, 4, 5))


@click.command()
@click.option("--items", is_flag=True, help="List the files whose chunks have too few copies.")
@json_option
@with_node
async def health(client: Client, items: bool, as_json: bool) -> int:
    """Show the health of all stored chunks, as counted by the leader. Every node reports the same.

    --items lists the files behind the numbers: how many of their chunks have too few copies, and how many copies the
    worst chunk has. Ask a full node for that. Exit code 0: HEALTHY, 1: anything else.

    Copies are compared with the setting 'copies' (3). So files on a single node are AT RISK and on two nodes DEGRADED,
    until more nodes join or 'dfs-core settings copies' asks for fewer.
    """
    found = await client.health()
    if not items:
        if as_json:
            out_json(found)
        else:
            out_facts(facts_of(found))
        return OK if found.state == HEALTHY else PART
    short = [item async for item in client.short_files()]
    if as_json:
        out_json(*short)
    elif short:
        out_table(_TITLES, [_row(item) for item in short], right=_NUMBERS)
    else:
        out("every chunk of every file has all wanted copies")
    return OK if found.state == HEALTHY and not short else PART


def facts_of(found: HealthFound) -> list[tuple[str, str]]:
    """The report as pairs of name and value. Zero counts are left out."""
    report = found.report
    spread = ", ".join(f"{chunks:,} with {copies}" for copies, chunks in enumerate(report.copies_found) if chunks)
    facts = [
        ("health", "; ".join((found.state, *found.reasons))),
        ("counted", "not yet" if found.age_s < 0 else f"{format_duration(found.age_s)} ago"),
        ("chunks", f"{report.chunks:,}, {format_size(report.bytes)}"),
        ("copies", spread),
        ("too few copies", _few(report.under_chunks, report.under_bytes)),
        ("out of reach", counted(report.absent_chunks, "chunk") if report.absent_chunks else ""),
        ("lost", counted(report.lost_chunks, "chunk") if report.lost_chunks else ""),
        ("misplaced", counted(report.surplus_copies, "copy") if report.surplus_copies else ""),
        ("no references", _few(report.unknown_chunks, report.unknown_bytes)),
        ("repair", repair_in_words(report.repair)),
    ]
    return [fact for fact in facts if fact[1]]


def _few(chunks: int, size_bytes: int) -> str:
    return f"{counted(chunks, 'chunk')}, {format_size(size_bytes)}" if chunks else ""


def repair_in_words(repair: Repair) -> str:
    """Progress, rate and remaining time; empty if nothing is being repaired."""
    if not repair.left:
        return ""
    done = f"{repair.total - repair.left:,} of {counted(repair.total, 'copy')} made"
    rate = f", {format_size(repair.left_bytes)} left, {format_size(int(repair.rate))}/s"
    return done + rate + (f", done in {format_duration(repair.eta_s)}" if repair.eta_s >= 0 else "")


def _row(item: HealthItem) -> tuple[str, ...]:
    return (
        printable(item.key),
        str(item.version),
        format_size(item.size),
        f"{item.chunks:,}",
        f"{item.short:,}",
        str(item.copies),
    )


_LOST_TITLES = ("KEY", "VERSION", "SIZE", "CHUNKS", "LOST")

_LOST_NUMBERS = frozenset((1, 2, 3, 4))


@click.command()
@click.argument("keys", nargs=-1, type=KEY, metavar="[KEY]...")
@click.option("--from", "source", type=PATH, help="Restore the lost chunks of KEY from this intact copy.")
@click.option(
    "--version", "version", type=WholeNumber(1), help="With --from: repair this version, not the current one."
)
@click.option("--give-up", is_flag=True, help="Delete the older versions with lost chunks, of KEY or of all keys.")
@yes_option
@json_option
@node_options
def lost(
    keys: tuple[str, ...],
    source: Path | None,
    version: int | None,
    give_up: bool,
    yes: bool,
    as_json: bool,
    where: Where,
) -> int:
    """List the versions that cannot be read completely, because no node has a copy of some of their chunks.

    KEY may be a folder. Without it, all keys are listed.

    A chunk on a node that is away is not lost: start that node first. To repair a current version, store an intact
    original again with 'dfs-core store'. For an older version, --from FILE restores its chunks from a copy of the
    file. --give-up deletes the listed older versions permanently, after asking; 'health' then no longer says LOST.
    Current versions stay until they are restored, replaced or removed.

    Exit code 0: nothing is lost, or everything was restored or given up. 1: something is still lost.
    """
    if source is not None and (len(keys) != 1 or give_up):
        raise click.UsageError("--from FILE restores one KEY; name exactly one")
    if version is not None and source is None:
        raise click.UsageError("--version needs --from FILE")

    async def talk(client: Client) -> int:
        if source is not None:
            return await _restore_chunks(client, keys[0], source, version or 0, as_json=as_json)
        found = [item async for item in client.short_files() if item.lost]
        if keys:
            found = await _only_below(client, found, keys)
        if as_json:
            out_json(*found)
        elif found:
            out_table(_LOST_TITLES, [_lost_row(item) for item in found], right=_LOST_NUMBERS)
        else:
            out(_none(0 if keys else (await client.health()).report.lost_chunks))
        if give_up and found:
            return await _abandon_versions(client, found, yes=yes)
        if found:
            say(MEND_LOST())
        return PART if found else OK

    return with_client(where, talk)


async def _only_below(client: Client, found: Sequence[HealthItem], keys: Sequence[str]) -> list[HealthItem]:
    """The items of these keys and folders. KeyNotFound: there is none with this name, so nothing is known of it."""

    def is_meant(item: HealthItem, name: str) -> bool:
        return f"{one_spelling(item.key)}/".startswith(f"{one_spelling(name)}/")

    names = [key.rstrip("/") for key in keys]
    for name in names:
        if (
            not any(is_meant(item, name) for item in found)
            and not (await client.page_keys(f"{name}/", limit=1)).entries
        ):
            await client.page_history(name, limit=1)
    return [item for item in found if any(is_meant(item, name) for name in names)]


def _none(lost_chunks: int) -> str:
    """Report that no file has lost chunks, although `lost_chunks` may be counted."""
    if not lost_chunks:
        return "no chunk is known to be lost"
    return (
        f"{counted(lost_chunks, 'chunk')} of catalog snapshots lost, but none of a file: make a new snapshot with "
        "'dfs-core recovery snapshot'; the damaged ones are deleted later"
    )


def _lost_row(item: HealthItem) -> tuple[str, ...]:
    return (
        printable(item.key),
        str(item.version),
        format_size(item.size),
        f"{item.chunks:,}",
        f"{item.lost:,}",
    )


async def _restore_chunks(client: Client, key: str, source: Path, version: int, *, as_json: bool) -> int:
    found = await client.mend(key, source, version)
    if as_json:
        out_json(found)
    else:
        out(f"{printable(key)}, version {found.version}: {counted(found.mended, 'chunk')} restored")
    if found.missing:
        say(
            f"{counted(found.missing, 'chunk')} still missing: {source} has other content there than the stored version"
        )
    return PART if found.missing else OK


async def _abandon_versions(client: Client, found: Sequence[HealthItem], *, yes: bool) -> int:
    question = f"Permanently delete {counted(len(found), 'version')} and their remaining chunks?"
    if not yes and not confirmed(question):
        out("not confirmed: nothing was changed")
        return PART
    kept = 0
    for key, items in itertools.groupby(found, lambda item: item.key):
        versions = [item.version for item in items]
        gone = await decision_of(client, client.give_up_versions(key, versions))
        for version in sorted(set(versions) - set(gone)):
            kept += 1
            say(
                f"{key}: version {version} is the current one and was not deleted. First restore an older one "
                "('dfs-core restore KEY --version N') or remove the key ('dfs-core rm KEY'), then repeat this"
            )
    say(f"{counted(len(found) - kept, 'version')} deleted")
    return PART if kept else OK


ALL = "all"

TITLES = ("WORKER", "STATE", "WAITING", "OLDEST", "DONE", "RATE", "PACE", "NOW", "LAST ERROR")

NUMBERS = frozenset((2, 3, 4, 5, 6))


_PACE = click.FloatRange(0.0)


@click.command()
@click.argument("action", type=click.Choice(["pause", "resume", "pace", "hours"]), required=False)
@click.argument("name", required=False)
@click.argument("value", required=False)
@json_option
@node_options
def workers(action: str | None, name: str | None, value: str | None, as_json: bool, where: Where) -> int:
    """Show the background workers of a node, or control the worker NAME ('all': every worker).

    'pause NAME' stops it after its current step until 'resume NAME'. 'pace NAME VALUE' sets how long it rests after
    each step, as a multiple of the step's duration: 0 never rests, 1 works half of the time. 'hours NAME 1-6' lets it
    work only at these hours of the day, unless it is asked for, so that a disk can rest; 'any' ends this. All of this
    applies to the answering node and holds across restarts.
    """
    if action is not None and name is None:
        raise click.UsageError(
            f"'workers {action}' needs a worker; 'dfs-core workers' lists them, 'all' means every worker"
        )
    if (action in ("pace", "hours")) != (value is not None):
        raise click.UsageError(
            "'workers pace NAME VALUE' and 'workers hours NAME HOURS' need a value, nothing else does"
        )
    pace = _PACE(value) if action == "pace" else 0.0
    hours = value if action == "hours" and value else "any"

    async def talk(client: Client) -> int:
        found = await client.workers()
        if action is not None and name is not None:
            chosen = [one.name for one in found] if name == ALL else [name]
            found = [await client.set_worker(each, action, pace, hours) for each in chosen]
        if as_json:
            out_json(*found)
        elif not found:
            raise InvalidInput("this node has no background workers")
        else:
            out_table(TITLES, [row_of(status) for status in found], right=NUMBERS)
        return 0

    return with_client(where, talk)


def row_of(status: WorkerStatus) -> tuple[str, ...]:
    """One worker, under TITLES."""
    rate = f"{format_size(int(status.rate_bytes))}/s" if status.rate_bytes >= 1 else f"{status.rate:.1f}/s"
    error = f"{status.last_error} ({format_duration(status.last_error_s)} ago)" if status.last_error else ""
    return (
        status.name,
        status.state if status.paused == (status.state == "paused") else f"{status.state}, pausing",
        f"{status.waiting:,}",
        format_duration(status.oldest_s) if status.oldest_s >= 0 else "",
        f"{status.done:,}",
        rate if status.rate or status.rate_bytes else "",
        f"{status.pace:g}",
        status.detail,
        error,
    )


_LOOK_S = 0.5


@click.command()
@click.option("--now", is_flag=True, help="Check all chunks of this node now, and wait for the result.")
@json_option
@with_node
async def scrub(client: Client, now: bool, as_json: bool) -> int:
    """Show how far a node is with checking its chunks; with --now, check all of them.

    Every chunk is read again and compared with its address, at the end also the catalog with its digest. Damaged copies
    are set aside and replaced from other nodes; each is reported in the node's log. Exit code 1 if --now found any.
    """
    status = await client.start_scrub() if now else await client.scrub()
    if now:
        ends, progress = status.tours, StatusLine()
        while status.tours == ends:
            found = f"{status.damaged:,} damaged"
            progress.show(f"checked {status.checked:,} of {counted(status.total, 'chunk')}, {found}")
            await asyncio.sleep(_LOOK_S)
            progress.remove()
            status = await client.scrub()
    if as_json:
        out_json(status)
    elif now:
        out(_ended(status))
    else:
        out_facts(_facts(status))
    return PART if now and (status.last_damaged or status.missing or status.catalog) else OK


def _ended(status: ScrubStatus) -> str:
    found = f"{counted(status.last_checked, 'chunk')} checked, {status.last_damaged:,} damaged"
    gone = f", {status.missing:,} missing" if status.missing else ""
    again = "; damaged and missing ones are being replaced" if status.last_damaged or status.missing else ""
    return found + gone + again + (f"; {status.catalog}" if status.catalog else "")


def _facts(status: ScrubStatus) -> list[tuple[str, str]]:
    passed, period = format_duration(status.elapsed_s), format_duration(status.period_s)
    return [
        ("checked", f"{status.checked:,} of {counted(status.total, 'chunk')}, {status.damaged:,} damaged"),
        ("since", f"{passed}, of {period}{': late' if status.late else ''}"),
        ("before", _ended(status) if status.tours else "no check has been completed yet"),
    ]


@click.command()
@json_option
@with_node
async def repair(client: Client, as_json: bool) -> int:
    """Start all waiting repairs in the whole cluster now.

    The cluster also repairs by itself, with pauses after failures. This shows the repair workers of the answering
    node; 'dfs-core status' and 'peers' show the others. Exit code 1 if some nodes did not answer.
    """
    started = await client.repair()
    if as_json:
        out_json(started)
    else:
        out(f"{counted(len(started.hurried), 'node')} repairing missing and misplaced copies")
        named = await names_of(client) if started.silent else short_id
        for node in started.silent:
            say(f"no answer from {named(node)}; it repairs when it is back")
        out_table(TITLES, [row_of(status) for status in started.workers], right=NUMBERS)
    return PART if started.silent else OK


@click.command()
@click.argument("keys", nargs=-1, required=True, metavar="KEY...", type=KEY)
@json_option
@with_node
async def verify(client: Client, keys: tuple[str, ...], as_json: bool) -> int:
    """Read every copy of these keys' chunks on the nodes that hold them, and replace damaged or missing ones.

    Exit code 0: every copy is good. 1: some are damaged or missing (they are being replaced) or cannot be reached.
    4: a chunk has no good copy.
    """
    codes = []
    for key in keys:
        try:
            found = await client.verify(key)
        except DfsError as error:
            say(str(error) if isinstance(error, KeyNotFound) else f"{key}: {error}")
            codes.append(exit_code_of(error))
            continue
        if as_json:
            out_json(found)
        else:
            out(f"{printable(key)}: {verified_words(found)[0]}")
        codes.append(_code(found))
    return codes[0] if len(set(codes)) == 1 else PART


def _code(found: KeyVerified) -> int:
    if found.lost:
        return exit_code_of(ChunkCorrupt("", ""))
    return PART if found.damaged or found.missing or found.unreachable else OK


@click.command()
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@json_option
@with_node
async def collect(client: Client, dry_run: bool, as_json: bool) -> None:
    """Delete chunks that have had no references for the grace time ('settings grace_ms').

    The cluster does this by itself. Sizes are those of one copy each.
    """
    report = await decision_of(client, client.collect(dry_run=dry_run))
    if as_json:
        out_json(report)
        return
    if report.off:
        say(f"nothing can be collected at the moment: {report.off}")
    for line in _lines(report, dry_run=dry_run or bool(report.off)):
        out(line)


def _lines(report: CollectReported, *, dry_run: bool) -> list[str]:
    pending = report.pending
    lines = [f"{'can be deleted' if dry_run else 'deletion started'}: {_amount(report.chunks, report.bytes)}"]
    if pending.condemned_chunks:
        lines.append(f"being deleted: {_amount(pending.condemned_chunks, pending.condemned_bytes)}")
    waiting, waiting_bytes = pending.chunks - pending.condemned_chunks, pending.bytes - pending.condemned_bytes
    if dry_run:
        waiting, waiting_bytes = waiting - report.chunks, waiting_bytes - report.bytes
    if waiting > 0:
        when = f"; the first is deleted in {format_duration(pending.next_s)}" if pending.next_s > 0 else ""
        lines.append(f"in their grace time: {_amount(waiting, waiting_bytes)}{when}")
    return lines


def _amount(chunks: int, size_bytes: int) -> str:
    return f"{counted(chunks, 'chunk')} of {format_size(size_bytes)}"
