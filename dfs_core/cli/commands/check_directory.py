"""`dfs-core check`: compare the files of a local directory with those stored in the cluster."""

from __future__ import annotations

from pathlib import Path

import click

from dfs_core.cli.commands.du_diff import SIGNS
from dfs_core.cli.key_lookup import meant_key
from dfs_core.cli.options import KEY, PATH, exclude_options, json_option, links_option, node_options
from dfs_core.cli.output import out_json
from dfs_core.cli.progress import ProgressBar, Report
from dfs_core.cli.quiet import quiet_option, say_routine
from dfs_core.cli.run import PARTIAL, NodeSelector, exit_code_of_all, with_client
from dfs_core.cli.terminal import out, printable
from dfs_core.client import Client, FileUnusable, Found, InvalidInput, root_of
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.tree import Walked
from dfs_core.sync.check import Mismatch, check_folder
from dfs_core.util.format import counted, escaped, format_size


@click.command()
@click.argument("folder", type=PATH)
@click.argument("key", type=KEY)
@links_option("compare")
@exclude_options
@quiet_option
@json_option
@node_options
def check(
    folder: Path,
    key: str,
    links: str,
    excluded: Excluded,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Read all files in the local FOLDER and compare them with the files stored below KEY/. Nothing is changed.

    Lists the files that are only in FOLDER (+), are only in the cluster (-), or differ in content (M). The exit code is
    1 if there are any. Permissions and modification times are not compared. Files are excluded as in 'put -r'.
    """
    walk_options = Walked(keep_links=links == "keep", excluded=excluded)
    report = CheckReport(as_json=as_json)

    async def compare(client: Client) -> int:
        stored = await meant_key(client, key)
        if key and not stored:
            raise InvalidInput("check compares one folder, not the whole cluster: give a folder as KEY")
        root = root_of(folder, key=stored, recursive=True)
        if not root.folder:
            raise FileUnusable(root.path, "is not a directory")
        with ProgressBar(f"comparing {escaped(root.path)}", report.job):
            await check_folder(client, root, report, walk_options)
        different = counted(report.mismatch_count, "difference")
        same = f"{counted(report.same_count, 'file')} with the same content ({format_size(report.bytes)})"
        say_routine("; ".join([different, same, *report.skipped_parts()]))
        return exit_code_of_all(report.errors) or (PARTIAL if report.mismatch_count else 0)

    return with_client(where, compare)


class CheckReport(Report):
    """Progress reporter of `check`: prints each difference as it is found, and counts the matching files."""

    def __init__(self, *, as_json: bool) -> None:
        super().__init__()
        self.same_count = self.mismatch_count = self.bytes = 0
        self._as_json = as_json

    def same(self, found: Found) -> None:
        self.same_count += 1
        self.bytes += found.facts.st_size
        self.job.moved(found.facts.st_size)

    def differs(self, difference: Mismatch) -> None:
        self.mismatch_count += 1
        if self._as_json:
            out_json(difference)
        else:
            out(f"{SIGNS[difference.kind]} {printable(difference.path or difference.key)}")
