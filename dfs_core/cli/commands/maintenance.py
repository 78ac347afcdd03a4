"""Commands that check, repair and garbage-collect chunks.

They are `health`, `lost`, `workers`, `scrub`, `repair`, `verify` and `collect`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.missing_key_hints import refuse_folders, with_advice
from dfs_core.cli.options import KEY, PATH, WholeNumber, json_option, node_options, with_node, yes_option
from dfs_core.cli.output import health_lines, names_of, out_fields, out_json, out_table, problem_lines
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import OK, PARTIAL, USAGE, NodeSelector, exit_code_of, with_client
from dfs_core.cli.terminal import StatusLine, confirmed, out, printable, say
from dfs_core.client.texts.change_preview_text import verification_summary
from dfs_core.errors import ChunkCorrupt, DfsError, InvalidInput, KeyNotFound, NotFound
from dfs_core.limits import AUDITED_CHUNKS_MAX, CHUNKS_LISTED_MAX
from dfs_core.model.ids import to_nfc
from dfs_core.problems.advice import IMPORT_CHUNKS, RESTORE_LOST
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import SUGGESTION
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

_HEALTH_TITLES = ("KEY", "VERSION", "SIZE", "CHUNKS", "UNDER-REPLICATED", "FEWEST COPIES")

_HEALTH_NUMERIC_COLUMNS = frozenset((1, 2, 3, 4, 5))


@click.command()
@click.option("--items", is_flag=True, help="List the files with under-replicated chunks.")
@json_option
@with_node
async def health(client: Client, items: bool, as_json: bool) -> int:
    """Show the health of all stored chunks. The leader counts them, so every node gives the same report.

    Other problems of the cluster are named below the state, and do not change the exit code.

    --items lists the affected files, each with its number of under-replicated chunks and the fewest copies that any of
    its chunks has. This needs a full node. The exit code is 0 if the cluster is HEALTHY, and 1 otherwise.

    The target number of copies is the setting 'copies' (default: 3). Files are therefore AT RISK in a cluster of one
    node and DEGRADED in a cluster of two, until more nodes join or you lower the target with 'dfs-core settings
    copies'.
    """
    cluster_health = await client.health()
    if not items:
        if as_json:
            out_json(cluster_health)
        else:
            out_fields(health_fields(cluster_health))
        return OK if cluster_health.state == HEALTHY else PARTIAL
    under_replicated = [item async for item in client.short_files()]
    if as_json:
        out_json(*under_replicated)
    elif under_replicated:
        out_table(_HEALTH_TITLES, [_health_row(item) for item in under_replicated], right=_HEALTH_NUMERIC_COLUMNS)
    else:
        out("no file is under-replicated")
    if cluster_health.report.under_chunks > AUDITED_CHUNKS_MAX:
        say(_incomplete_list_text(cluster_health.report.under_chunks, "are under-replicated"))
    return OK if cluster_health.state == HEALTHY and not under_replicated else PARTIAL


def health_fields(cluster_health: HealthFound) -> list[tuple[str, str]]:
    """Return the health report as (label, value) rows for printing. Counts of zero are omitted."""
    report = cluster_health.report
    is_counted = cluster_health.age_s >= 0
    spread = ", ".join(f"{chunks:,} with {copies}" for copies, chunks in enumerate(report.copies_found) if chunks)
    misplaced = ""
    if report.surplus_copies:
        misplaced = counted(report.surplus_copies, "copy")
        if report.surplus_wait:
            misplaced += f"; {report.surplus_wait}"
    fields = [
        *health_lines(cluster_health.state, cluster_health.findings),
        *problem_lines(problem for problem in cluster_health.problems if problem.severity != SUGGESTION),
        ("counted", f"{format_duration(cluster_health.age_s)} ago" if is_counted else "not yet"),
        ("chunks", f"{report.chunks:,}, {format_size(report.bytes)}" if is_counted else ""),
        ("copies", spread),
        ("under-replicated", _amount_if_any(report.under_chunks, report.under_bytes)),
        ("unreachable", counted(report.absent_chunks, "chunk") if report.absent_chunks else ""),
        ("lost", counted(report.lost_chunks, "chunk") if report.lost_chunks else ""),
        ("misplaced", misplaced),
        ("unreferenced", _amount_if_any(report.unknown_chunks, report.unknown_bytes)),
        ("repair", format_repair(report.repair)),
    ]
    return [(label, value) for label, value in fields if value]


def _amount_if_any(chunks: int, size_bytes: int) -> str:
    return f"{counted(chunks, 'chunk')}, {format_size(size_bytes)}" if chunks else ""


def format_repair(repair: Repair) -> str:
    """Format the progress, rate and remaining time of the running repair. Returns "" if nothing is being repaired."""
    if not repair.left:
        return ""
    parts = [
        f"{repair.total - repair.left:,} of {counted(repair.total, 'copy')} made",
        f"{format_size(repair.left_bytes)} left",
    ]
    if repair.rate or not repair.waits_for:  # waiting for space already explains a rate of zero
        parts.append(f"{format_size(int(repair.rate))}/s")
    if repair.eta_s >= 0:
        parts.append(f"done in {format_duration(repair.eta_s)}")
    if repair.waits_for:
        parts.append(f"waiting for space on {printable(some_names(repair.waits_for))}")
    return ", ".join(parts)


def _health_row(item: HealthItem) -> tuple[str, ...]:
    return (
        printable(item.key),
        str(item.version),
        format_size(item.size),
        f"{item.chunks:,}",
        f"{item.short:,}",
        str(item.copies),
    )


_LOST_TITLES = ("KEY", "VERSION", "SIZE", "CHUNKS", "LOST")

_LOST_NUMERIC_COLUMNS = frozenset((1, 2, 3, 4))

_VERSIONS_NAMED = 5


@click.command()
@click.argument("keys", nargs=-1, type=KEY, metavar="[KEY]...")
@click.option("--from", "source", type=PATH, help="Restore the lost chunks of KEY from this intact local file.")
@click.option(
    "--version", "version", type=WholeNumber(1), help="With --from: repair this version, not the current one."
)
@click.option("--give-up", is_flag=True, help="Permanently delete the listed older versions.")
@click.option("--give-up-all", is_flag=True, help="Give up all lost files, including their current versions.")
@yes_option
@json_option
@node_options
def lost(
    keys: tuple[str, ...],
    source: Path | None,
    version: int | None,
    give_up: bool,
    give_up_all: bool,
    yes: bool,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """List the file versions that cannot be read in full, because no node has a copy of some of their chunks.

    KEY may be a folder. Without KEY, all keys are checked.

    A chunk on an offline node is not lost: start that node first. To repair a current version, store an intact original
    again with 'dfs-core put'. To repair an older version, pass a copy of the file with --from FILE. --give-up
    permanently deletes the listed older versions after confirmation, so that 'health' no longer reports them as LOST.
    Current versions stay until they are restored, replaced or removed.

    --give-up-all deletes all lost versions after confirmation. A file whose current version is lost gets its newest
    intact version from the same folder, unless it was deleted since that version. Otherwise the file is removed, and if
    it has an intact version, the command says how to restore it. Nothing is given up while an offline node or a missing
    disk may have it. With either option, synced folders keep their own copies of the files.

    The exit code is 0 if nothing is lost, or everything was restored or given up, and 1 if something is still lost.
    """
    if give_up_all and (keys or source is not None or as_json):
        raise click.UsageError("--give-up-all is for all files, and cannot be combined with KEY, --from or --json")
    if source is not None and (len(keys) != 1 or give_up):
        raise click.UsageError("--from FILE needs exactly one KEY, and cannot be combined with --give-up")
    if version is not None and source is None:
        raise click.UsageError("--version needs --from FILE")

    async def run(client: Client) -> int:
        if give_up_all:
            from dfs_core.cli import giving_up  # imported late: `status` starts faster without it

            return await giving_up.give_up_all(client, yes=yes)
        if source is not None:
            return await _restore_chunks(client, keys[0], source, version or 0, as_json=as_json)
        return await _list_lost(client, keys, give_up=give_up, yes=yes, as_json=as_json)

    return with_client(where, run)


async def _list_lost(client: Client, keys: Sequence[str], *, give_up: bool, yes: bool, as_json: bool) -> int:
    """Print the lost versions of `keys` or of all files, delete them if `give_up`, and return the exit code."""
    lost_versions = [item async for item in client.short_files() if item.lost]
    if keys:
        lost_versions = await _filter_by_keys(client, lost_versions, keys)
    report = (await client.health()).report
    chunks_without_copy = report.lost_chunks + report.absent_chunks
    is_incomplete = report.lost_chunks > 0 and chunks_without_copy > AUDITED_CHUNKS_MAX
    if as_json:
        out_json(*lost_versions)
    elif lost_versions:
        out_table(_LOST_TITLES, [_lost_row(item) for item in lost_versions], right=_LOST_NUMERIC_COLUMNS)
    elif not is_incomplete:
        out(_no_lost_files_text(0 if keys else report.lost_chunks))  # with `keys`, they may belong to other files
        if report.absent_chunks:
            say(
                f"{counted(report.absent_chunks, 'chunk')} may be only on failed disks, or on nodes that are"
                " offline, too old or rejected: 'dfs-core health' says how to bring them back"
            )
            say(IMPORT_CHUNKS())
    if is_incomplete:
        say(_incomplete_list_text(chunks_without_copy, "have no copy"))
    if not lost_versions:
        return PARTIAL if is_incomplete else OK
    if give_up:
        code = await _abandon_versions(client, lost_versions, yes=yes)
        return PARTIAL if is_incomplete else code
    say(IMPORT_CHUNKS())
    say(RESTORE_LOST())
    return PARTIAL


def _incomplete_list_text(chunks: int, fact: str) -> str:
    return (
        f"warning: more files may be affected. {chunks:,} chunks {fact}, and the cluster names the files of only"
        f" {AUDITED_CHUNKS_MAX:,} at a time: run this again when the listed ones are repaired"
    )


async def _filter_by_keys(client: Client, items: Sequence[HealthItem], keys: Sequence[str]) -> list[HealthItem]:
    """Return the `items` that match one of `keys`, each of which names a file or a folder.

    Raises KeyNotFound if one of `keys` does not exist, so that a typo does not look like "nothing is lost".
    """

    def matches(item: HealthItem, name: str) -> bool:
        return f"{to_nfc(item.key)}/".startswith(f"{to_nfc(name)}/")

    names = [key.rstrip("/") for key in keys]
    for name in names:
        if any(matches(item, name) for item in items):
            continue
        below = await client.page_keys(f"{name}/", limit=1)
        if not below.entries:
            await client.page_history(name, limit=1)  # it is no folder; this raises if it never was a file either
    return [item for item in items if any(matches(item, name) for name in names)]


def _no_lost_files_text(lost_chunks: int) -> str:
    """Return the message for the case that no file has lost chunks.

    `lost_chunks` is the cluster's total of lost chunks. If it is not zero, they belong to catalog snapshots.
    """
    if not lost_chunks:
        return "no chunk is known to be lost"
    return (
        f"{counted(lost_chunks, 'chunk')} of catalog snapshots lost, but no file is affected: take a new snapshot with "
        "'dfs-core recovery snapshot'; the cluster deletes the damaged snapshots later"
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
    """Restore the lost chunks of a version (0 for the current one) from the file `source`. Return the exit code."""
    result = await client.mend(key, source, version)
    if as_json:
        out_json(result)
    else:
        out(f"{printable(key)}, version {result.version}: {counted(result.mended, 'chunk')} restored")
    if not result.missing:
        return OK
    missing = f"{counted(result.missing, 'chunk')} still missing"
    detail = await client.stat(key, result.version, chunk_list=result.chunks <= CHUNKS_LISTED_MAX)
    entry = detail.entry
    if entry.hash != await asyncio.to_thread(_hash_of, source):
        say(f"{missing}: those parts of {source} differ from the stored version")
        return PARTIAL
    say(
        f"{missing}, although {source} has the right content: the version was compressed by another release of zstd, or"
        " is a delta against a lost chunk of an older version"
    )
    is_current = detail.history[0].version == entry.version
    if is_current:
        stored = await client.store_path(source, key, expects=entry.version, attributes=entry.attributes)
        say(f"the file was stored as version {stored.version}, which is intact")
    # A chunk without a length is no part of the file: it is the base of a delta.
    has_lost_base = any(not chunk.length and not chunk.holders for chunk in detail.chunks)
    if has_lost_base:
        older = [past.version for past in detail.history if past.version < entry.version and not past.removed]
        say(
            f"version {entry.version} needs a lost chunk of an older version{_some_numbers(older)}. Pass the copies"
            " that you have of older versions with --from and --version, oldest first. If the version is gone, see"
            " 'Repairing compressed files' in docs/reference/disk-space.md"
        )
    say(f"if you have no other copy, 'dfs-core lost --give-up' deletes the damaged version {entry.version}")
    return PARTIAL


def _some_numbers(versions: Sequence[int]) -> str:
    """Return the first of `versions` as a suffix like ' (7, 6, 4)', or "" if there are none."""
    if not versions:
        return ""
    words = [str(version) for version in versions[:_VERSIONS_NAMED]]
    if len(versions) > _VERSIONS_NAMED:
        words.append("…")
    return f" ({', '.join(words)})"


def _hash_of(path: Path) -> str:
    from blake3 import blake3  # imported late: other commands start faster without it

    return blake3().update_mmap(path).hexdigest()


async def _abandon_versions(client: Client, lost_versions: Sequence[HealthItem], *, yes: bool) -> int:
    # Imported late: `status` starts faster without them.
    from dfs_core.cli.giving_up import require_deletions_allowed
    from dfs_core.client.api.version_notes import note_given_up

    await require_deletions_allowed(client)
    question = f"Permanently delete {counted(len(lost_versions), 'version')} and their remaining chunks?"
    if not yes and not confirmed(question):
        out("not confirmed: nothing was changed")
        return PARTIAL
    items_by_key: dict[str, list[HealthItem]] = {}
    for item in lost_versions:
        items_by_key.setdefault(item.key, []).append(item)
    versions_by_key = {key: [item.version for item in items] for key, items in items_by_key.items()}
    await with_wait_notice(client, note_given_up(client, versions_by_key))
    deleted_count = 0
    has_lost_current_version = False
    for key, items in items_by_key.items():
        versions = []
        for item in items:
            if await _is_still_lost(client, item):
                versions.append(item.version)
            else:
                say(f"{printable(key)}: version {item.version} has been repaired and was not deleted")
        if not versions:
            continue
        deleted_versions = await with_wait_notice(client, client.give_up_versions(key, versions, is_noted=True))
        deleted_count += len(deleted_versions)
        for version in sorted(set(versions) - set(deleted_versions)):
            has_lost_current_version = True
            say(
                f"{key}: version {version} is the current one and was not deleted. "
                "'dfs-core lost --give-up-all' gives up current versions too"
            )
    say(f"{counted(deleted_count, 'version')} deleted")
    return PARTIAL if has_lost_current_version else OK


async def _is_still_lost(client: Client, item: HealthItem) -> bool:
    """Count the version's copies now, because the list is some seconds old and the question may have been open long."""
    try:
        copies = (await client.stat(item.key, item.version)).entry.copies
    except NotFound:  # deleting it again does no harm
        return True
    return not copies


ALL = "all"

WORKER_TITLES = ("WORKER", "STATE", "WAITING", "OLDEST", "DONE", "RATE", "PACE", "NOW", "LAST ERROR")

WORKER_NUMERIC_COLUMNS = frozenset((2, 3, 4, 5, 6))


_PACE = click.FloatRange(0.0)


@click.command()
@click.argument("action", type=click.Choice(["pause", "resume", "pace", "hours"]), required=False)
@click.argument("name", required=False)
@click.argument("value", required=False)
@json_option
@node_options
def workers(action: str | None, name: str | None, value: str | None, as_json: bool, where: NodeSelector) -> int:
    """Show the background workers of a node, or control the worker NAME ('all' selects every worker).

    'pause NAME' stops a worker after its current step, until 'resume NAME'. 'pace NAME VALUE' throttles it: after each
    step, it sleeps for VALUE times the step's duration, so 0 is full speed and 1 is half speed. 'hours NAME 1-6' limits
    its scheduled work to these hours of the day, so that a disk can spin down; 'hours NAME any' removes the limit.
    These settings apply only to the queried node, and persist across restarts.
    """
    if action is not None and name is None:
        raise click.UsageError(
            f"'workers {action}' needs a worker; 'dfs-core workers' lists them, 'all' means every worker"
        )
    needs_value = action in ("pace", "hours")
    has_value = value is not None
    if needs_value != has_value:
        raise click.UsageError(
            "'workers pace NAME VALUE' and 'workers hours NAME HOURS' need a value; the other actions take none"
        )
    pace = _PACE(value) if action == "pace" else 0.0
    hours = value if action == "hours" and value else "any"

    async def run(client: Client) -> int:
        statuses = await client.workers()
        was_paused = any(status.paused for status in statuses if name in (ALL, status.name))
        if action is not None and name is not None:
            names = [status.name for status in statuses] if name == ALL else [name]
            statuses = [await client.set_worker(worker, action, pace, hours) for worker in names]
        if action == "resume" and not was_paused:
            await _say_if_due_elsewhere(client, "workers", "no such worker was paused on")
        if as_json:
            out_json(*statuses)
        elif not statuses:
            raise InvalidInput("this node has no background workers")
        else:
            out_table(WORKER_TITLES, [worker_row(status) for status in statuses], right=WORKER_NUMERIC_COLUMNS)
        return 0

    return with_client(where, run)


async def _say_if_due_elsewhere(client: Client, command: str, outcome: str) -> None:
    """Name the other nodes whose problems `command` remedies, after `outcome` and the name of this node.

    `status` prints the remedies of all nodes, and a command that is pasted there runs on the wrong one.
    """
    status = await client.status()
    problems = [problem for problem in status.problems if kind_of(problem).command.startswith(command)]
    affected_ids = {problem.remedy.node for problem in problems}
    others = [peer.name for peer in status.peers if short_id(peer.node) in affected_ids and peer.node != status.node]
    if others:
        names = printable(some_names(others))
        say(f"{outcome} {printable(status.name)}; for the problem of {names}, run this command on that machine")


def worker_row(status: WorkerStatus) -> tuple[str, ...]:
    """Format the status of a worker as a table row with the columns of `WORKER_TITLES`."""
    state = status.state
    if status.paused != (state == "paused"):  # the worker has not yet followed a request to pause or resume
        state += ", pausing"
    rate = ""
    if status.rate_bytes >= 1:
        rate = f"{format_size(int(status.rate_bytes))}/s"
    elif status.rate or status.rate_bytes:
        rate = f"{status.rate:.1f}/s"
    error = f"{status.last_error} ({format_duration(status.last_error_s)} ago)" if status.last_error else ""
    return (
        status.name,
        state,
        f"{status.waiting:,}",
        format_duration(status.oldest_s) if status.oldest_s >= 0 else "",
        f"{status.done:,}",
        rate,
        f"{status.pace:g}",
        status.detail,
        error,
    )


_POLL_S = 0.5


@click.command()
@click.option("--now", is_flag=True, help="Check all chunks of this node now, and wait for the result.")
@json_option
@with_node
async def scrub(client: Client, now: bool, as_json: bool) -> int:
    """Show the progress of a node's scrub pass, or with --now, check all its chunks immediately.

    A scrub pass reads every chunk and verifies it against its hash, and finally verifies the catalog against its
    digest. A pass runs in one stretch, as often as the setting scrub_ms says.
    Damaged copies are quarantined, replaced from other nodes, and reported in the node's log. The exit code
    is 1 if --now found damage, or could not read every chunk.
    """
    if now:
        return await _scrub_now(client, as_json=as_json)
    status = await client.scrub()
    if as_json:
        out_json(status)
    else:
        out_fields(_scrub_fields(status))
    return OK


async def _scrub_now(client: Client, *, as_json: bool) -> int:
    """Start a scrub pass, wait for its end, print its result, and return the exit code."""
    status = await client.start_scrub()
    passes_before = status.tours
    progress = StatusLine()
    while status.tours == passes_before:
        progress.show(f"checked {_progress_text(status)}")
        await asyncio.sleep(_POLL_S)
        progress.remove()
        status = await client.scrub()
    if as_json:
        out_json(status)
    else:
        out(_last_pass_text(status))
    await _say_if_due_elsewhere(client, "scrub", "this has only checked")
    lost_disks = await _lost_disks(client)
    for path in lost_disks:
        say(f"the disk {printable(path)} is missing or has failed, and was not checked; see 'dfs-core disk list'")
    has_findings = status.last_damaged or status.missing or status.last_skipped or status.catalog
    return PARTIAL if has_findings or lost_disks else OK


async def _lost_disks(client: Client) -> list[str]:
    return [disk.path for disk in await client.disks() if disk.is_lost]


def _progress_text(status: ScrubStatus) -> str:
    return f"{status.checked:,} of {counted(status.total, 'chunk')}, {status.damaged:,} damaged"


def _last_pass_text(status: ScrubStatus) -> str:
    text = f"{counted(status.last_checked, 'chunk')} checked, {status.last_damaged:,} damaged"
    if status.missing:
        text += f", {status.missing:,} missing"
    if status.last_skipped:
        text += f", {status.last_skipped:,} could not be read"
    if status.last_damaged or status.missing:
        text += "; damaged and missing copies are being replaced"
    if status.catalog:
        text += f"; {status.catalog}"
    return text


def _scrub_fields(status: ScrubStatus) -> list[tuple[str, str]]:
    if status.begins_in_s:
        progress = ("next pass", f"in {format_duration(status.begins_in_s)}")
    else:
        progress = ("checked", _progress_text(status))
    elapsed = f"{format_duration(status.elapsed_s)} of {format_duration(status.period_s)}"
    if status.late:
        elapsed += ", behind schedule"
    last_pass = _last_pass_text(status) if status.tours else "no scrub pass has been completed yet"
    return [progress, ("elapsed", elapsed), ("last pass", last_pass)]


@click.command()
@json_option
@with_node
async def repair(client: Client, as_json: bool) -> int:
    """Start all pending repairs in the cluster now.

    The cluster also repairs automatically, but backs off after failures. This command shows the repair workers of the
    queried node; 'dfs-core status' and 'peers' show the other nodes. The exit code is 1 if a node did not respond.
    """
    started = await client.repair()
    if as_json:
        out_json(started)
    else:
        out(f"{counted(len(started.hurried), 'node')} repairing missing and misplaced copies")
        named = await names_of(client) if started.silent else short_id
        for node in started.silent:
            say(f"no response from {named(node)}; it will repair its copies when it is back online")
        out_table(WORKER_TITLES, [worker_row(status) for status in started.workers], right=WORKER_NUMERIC_COLUMNS)
    return PARTIAL if started.silent else OK


@click.command()
@click.argument("keys", nargs=-1, required=True, metavar="KEY...", type=KEY)
@json_option
@with_node
async def verify(client: Client, keys: tuple[str, ...], as_json: bool) -> int:
    """Read every copy of the chunks of each KEY on the nodes that hold them, and replace damaged or missing copies.

    The exit code is 0 if every copy is intact, 1 if some are unreachable, damaged or missing (the latter two are being
    replaced), and 4 if a chunk has no intact copy. A file of at most 4 KiB is stored in the catalog and has no chunks,
    so nothing is read for it; 'dfs-core stat' shows its copies.
    """
    codes = []
    for key in keys:
        try:
            refuse_folders(key)
            verified = await client.verify(key)
        except InvalidInput as error:
            say(str(error))
            codes.append(USAGE)
            continue
        except DfsError as error:
            if isinstance(error, KeyNotFound):
                say(str(await with_advice(client, error)))
            else:
                say(f"{key}: {error}")
            codes.append(exit_code_of(error))
            continue
        if as_json:
            out_json(verified)
        else:
            out(f"{printable(key)}: {verification_summary(verified)[0]}")
        codes.append(_verify_exit_code(verified))
    return codes[0] if len(set(codes)) == 1 else PARTIAL


def _verify_exit_code(verified: KeyVerified) -> int:
    if verified.lost:
        return exit_code_of(ChunkCorrupt("", ""))
    return PARTIAL if verified.damaged or verified.missing or verified.unreachable else OK


@click.command()
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@json_option
@with_node
async def collect(client: Client, dry_run: bool, as_json: bool) -> None:
    """Run garbage collection now: delete chunks that no version has needed for the time in the setting grace_ms.

    The cluster also does this automatically. Sizes are for one copy.
    """
    report = await with_wait_notice(client, client.collect(dry_run=dry_run))
    if as_json:
        out_json(report)
        return
    if report.off:
        say(f"garbage collection is not possible at the moment: {report.off}")
    for line in _gc_lines(report, dry_run=dry_run or bool(report.off)):
        out(line)


def _gc_lines(report: CollectReported, *, dry_run: bool) -> list[str]:
    pending = report.pending
    lines = [f"{'can be deleted' if dry_run else 'deletion started'}: {_amount(report.chunks, report.bytes)}"]
    if pending.condemned_chunks:
        lines.append(f"being deleted: {_amount(pending.condemned_chunks, pending.condemned_bytes)}")
    waiting = pending.chunks - pending.condemned_chunks
    waiting_bytes = pending.bytes - pending.condemned_bytes
    if dry_run:  # the chunks of the first line are still pending, but their grace period is over
        waiting -= report.chunks
        waiting_bytes -= report.bytes

    if waiting > 0:
        when = f"; the first is deleted in {format_duration(pending.next_s)}" if pending.next_s > 0 else ""
        lines.append(f"in their grace period: {_amount(waiting, waiting_bytes)}{when}")
    return lines


def _amount(chunks: int, size_bytes: int) -> str:
    return f"{counted(chunks, 'chunk')} ({format_size(size_bytes)})"
