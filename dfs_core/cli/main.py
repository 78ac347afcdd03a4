"""The entry point of `dfs-core`, and its table of commands.

A command's module is imported only when that command is run, so that `--version`, `--help` and short commands start
quickly.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import click

import dfs_core
from dfs_core.cli.command_hints import TYPED_WORDS
from dfs_core.cli.keys_in_mounts import refuse_paths_in_mounts
from dfs_core.cli.repeated_options import check_repeated_options
from dfs_core.cli.run import QUEUED_ARGUMENTS, RETRYABLE_CODES, run_command

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


class CommandEntry(NamedTuple):
    """An entry of the command table: the command's module, its function's name, and its summary in `--help`."""

    module: str
    name: str
    help: str


# Second names of commands. Help and hints use the first ones.
OTHER_NAMES = {
    "store": CommandEntry(
        "commands.store_files",
        "store",
        "Like put, for scripts: stricter about the destination, and stores the other sources if one is missing.",
    ),
    "retrieve": CommandEntry("commands.retrieve", "retrieve", "The same as get."),
    "gc": CommandEntry("commands.maintenance", "collect", "The same as collect."),
    "umount": CommandEntry("commands.unmount", "unmount", "The same as unmount."),
}
SECTIONS: dict[str, dict[str, CommandEntry]] = {
    "Files": {
        "put": CommandEntry("commands.store_files", "store", "Store files, directories or standard input."),
        "get": CommandEntry("commands.retrieve", "retrieve", "Retrieve stored files or folders."),
        "sync": CommandEntry("commands.sync", "sync", "Sync a local folder to or from the cluster."),
        "folder": CommandEntry("commands.folder", "folder", "Keep folders in sync across your machines automatically."),
        "mount": CommandEntry("commands.mount", "mount", "Show the stored files as a read-only directory."),
        "unmount": CommandEntry("commands.unmount", "unmount", "Unmount a directory that 'mount' has mounted."),
        "queue": CommandEntry("commands.queue_uploads", "queue", "List uploads that are queued to be retried."),
        "check": CommandEntry("commands.check_directory", "check", "Compare a local directory with the stored files."),
        "cat": CommandEntry("commands.retrieve", "cat", "Write stored files to standard output."),
        "ls": CommandEntry("commands.list_keys", "ls", "List files."),
        "tree": CommandEntry("commands.list_keys", "tree", "Show a folder as a tree."),
        "du": CommandEntry("commands.du_diff", "du", "Show the largest folders."),
        "diff": CommandEntry("commands.du_diff", "diff", "List what changed in a folder."),
        "stat": CommandEntry("commands.keys_and_versions", "stat", "Show a file's details, or a folder's settings."),
        "find": CommandEntry("commands.list_keys", "find", "Find files that contain a string or match a pattern."),
        "history": CommandEntry(
            "commands.keys_and_versions", "history", "List a file's versions, or the newest changes."
        ),
        "restore": CommandEntry("commands.keys_and_versions", "restore", "Restore an older version or a removed file."),
        "rm": CommandEntry("commands.rm_mkdir", "rm", "Remove files."),
        "mkdir": CommandEntry("commands.rm_mkdir", "mkdir", "Create an empty folder."),
        "mv": CommandEntry("commands.mv_cp", "mv", "Rename a file or a folder."),
        "cp": CommandEntry("commands.mv_cp", "cp", "Copy a file or a folder."),
        "import": CommandEntry("commands.import_s3", "import_command", "Copy the objects of another S3 service."),
        "share": CommandEntry("commands.share", "share", "Print a link to a file or a folder."),
    },
    "Cluster": {
        "status": CommandEntry("commands.status", "status", "Show the state of a node and its cluster."),
        "doctor": CommandEntry("commands.doctor", "doctor", "Diagnose this machine's node and suggest fixes."),
        "health": CommandEntry("commands.maintenance", "health", "Show whether every file has enough copies."),
        "peers": CommandEntry("commands.peers", "peers", "List the cluster's nodes as one node sees them."),
        "invite": CommandEntry("commands.members", "invite", "Print an invitation for one new node."),
        "layout": CommandEntry(
            "commands.layout", "layout", "Show what each node stores, or change its zone or capacity."
        ),
        "drain": CommandEntry("commands.drain", "drain", "Move all chunks off a node, so that it can be removed."),
        "rename": CommandEntry("commands.members", "rename", "Rename a node."),
        "remove": CommandEntry("commands.members", "remove", "Remove a node from the cluster permanently."),
        "copies": CommandEntry("commands.copies", "copies", "Show or set the number of copies per folder."),
        "quota": CommandEntry("commands.quota", "quota", "Show or limit the size of folders."),
        "settings": CommandEntry("commands.settings", "settings", "Show the cluster's settings, or change one."),
        "alerts": CommandEntry("commands.alerts", "alerts", "Configure alerts, and list recent ones."),
        "expect": CommandEntry("commands.expect", "expect", "Report a backup that has stopped."),
        "dismiss": CommandEntry("commands.dismiss", "dismiss", "Hide suggestions, or list them."),
        "access": CommandEntry("commands.access", "access", "Create, import, list and revoke S3 access keys."),
        "shared-address": CommandEntry(
            "commands.shared_address", "shared_address", "Give the drive and S3 one address on all machines."
        ),
        "free": CommandEntry("commands.free_space", "free", "Reclaim disk space now, after a preview."),
        "collect": CommandEntry("commands.maintenance", "collect", "Run garbage collection now."),
        "held": CommandEntry("commands.held_chunks", "held", "Show or free deleted chunks that this vault keeps."),
        "scrub": CommandEntry("commands.maintenance", "scrub", "Check all chunks of a node, or show the progress."),
        "repair": CommandEntry("commands.maintenance", "repair", "Start all pending repairs now."),
        "verify": CommandEntry("commands.maintenance", "verify", "Check every copy of the given files."),
        "lost": CommandEntry(
            "commands.maintenance", "lost", "List files with lost chunks; restore them or give them up."
        ),
        "workers": CommandEntry("commands.maintenance", "workers", "Show or control a node's background workers."),
        "recovery": CommandEntry(
            "commands.recovery", "recovery", "Restore a lost cluster; print and check the recovery sheet."
        ),
        "rotate": CommandEntry("commands.recovery", "rotate", "Start using a new cluster secret."),
    },
    "Nodes": {
        "init": CommandEntry("commands.node", "init", "Create a cluster with this machine as its first node."),
        "join": CommandEntry("commands.node", "join", "Join a cluster with an invitation."),
        "node": CommandEntry("commands.node", "node", "Run this machine's node."),
        "service": CommandEntry("commands.service", "service_command", "Run this machine's node as a service."),
        "disk": CommandEntry("commands.disks", "disk", "List, add or remove the disks of this machine's node."),
        "lock": CommandEntry("commands.lock", "lock", "Lock the cluster, so that one stolen machine opens nothing."),
        "autolock": CommandEntry("commands.autolock", "autolock", "Protect a full node against theft."),
        "unlock": CommandEntry("commands.unlock", "unlock", "Unlock a locked node."),
        "local": CommandEntry("commands.local", "local", "Run a cluster of several nodes on this machine."),
        "completion": CommandEntry("completion", "completion", "Print a shell completion script."),
        "serve": CommandEntry("commands.serve", "serve", "Run the drive (browsers, WebDAV) or the S3 gateway."),
    },
    "Help": {
        "help": CommandEntry("commands.help_version", "help_command", "List the commands, or describe one."),
        "version": CommandEntry("commands.help_version", "version", "Print the version of dfs."),
    },
    "Other names": OTHER_NAMES,
}
COMMANDS: dict[str, CommandEntry] = {name: entry for section in SECTIONS.values() for name, entry in section.items()}

# `--help` has to fit 80x24, so it has these commands in two columns. `help --all` has all of them.
EVERYDAY = (
    (("put", "store files or folders"), ("folder", "keep a folder in sync")),
    (("get", "get files or folders"), ("sync", "sync a folder once")),
    (("ls", "list files"), ("mount", "browse as a directory")),
    (("cat", "print a file"), ("share", "make a download link")),
    (("find", "search by name"), ("status", "show the cluster's state")),
    (("cp", "copy within the cluster"), ("doctor", "find and explain problems")),
    (("mv", "move or rename"), ("local", "run a practice cluster")),
    (("rm", "delete files"), ("init", "create a cluster")),
    (("history", "list a file's versions"), ("invite", "invite another machine")),
    (("restore", "undo a change or deletion"), ("join", "join with an invitation")),
)
EXAMPLES = (
    ("dfs-core local up", "start a practice cluster on this machine"),
    ("dfs-core put -r photos", "store the directory photos"),
    ("dfs-core get photos/cat.jpg", "get one of its files back"),
    ("dfs-core node", "run a headless node; its dashboard is dfs-tui"),
)


class LazyCommandGroup(click.Group):
    """A click group that imports a command's module only when the command is run or its help is shown."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        entry = COMMANDS.get(cmd_name)
        if entry is None:
            return None
        command = getattr(importlib.import_module(f"dfs_core.cli.{entry.module}"), entry.name)
        assert isinstance(command, click.Command)
        return command

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not ctx.resilient_parsing:  # Tab completion accepts any line
            check_repeated_options(ctx, args)
        return super().parse_args(ctx, args)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem[str]]:
        """Complete command names from the command table, without importing the module of every command."""
        from click.shell_completion import CompletionItem

        options = click.Command.shell_complete(self, ctx, incomplete)
        commands = [
            CompletionItem(name, help=entry.help) for name, entry in COMMANDS.items() if name.startswith(incomplete)
        ]
        return [*commands, *options]

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a command name. Raises UsageError if it is unknown."""
        word = args[0]
        if not (word in COMMANDS or word.startswith("-")):
            raise click.UsageError(f"unknown command {word!r}", ctx)
        ctx.meta[TYPED_WORDS] = args[1:]
        if not ctx.resilient_parsing:
            refuse_paths_in_mounts(ctx, args)
        return super().resolve_command(ctx, args)

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        self.format_usage(ctx, formatter)
        formatter.write_paragraph()
        formatter.write_text(self.get_short_help_str(limit=formatter.width * 10))
        with formatter.section("Examples"):
            formatter.write_dl(EXAMPLES)
        with formatter.section("Everyday commands"):
            for (left, left_text), (right, right_text) in EVERYDAY:
                formatter.write(f"  {left:<9}{left_text:<29}{right:<8}{right_text}\n")
        formatter.write_paragraph()
        formatter.write_text("'dfs-core help --all' lists all commands; 'dfs-core help put' explains one.")

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for title, commands in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name, entry.help) for name, entry in commands.items()])


@click.group(cls=LazyCommandGroup, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.version_option(dfs_core.__version__, prog_name="dfs-core", message="%(prog)s %(version)s")
def dfs_core_command() -> None:
    """Store files on several of your own machines, and get them from any of them.

    Commands use this machine's node ('dfs-core init' or 'join') or, if there is none, the cluster that this machine
    has joined as an operator, or else the local cluster ('dfs-core local up'). --connect, --data-dir and --control
    select another node. Run 'dfs-core COMMAND --help' for details of a command.
    """


def _context_for(words: Sequence[str]) -> click.Context:
    """Return a click context for the command or subcommand named at the start of `words`, for use in usage errors."""
    context = click.Context(dfs_core_command, info_name="dfs-core")
    for word in words:
        group = context.command
        found = group.get_command(context, word) if isinstance(group, click.Group) else None
        if found is None:
            break
        context = click.Context(found, info_name=word, parent=context)
    return context


def _drop_unlikely_options(error: click.NoSuchOption) -> None:
    """Keep only the suggestions that may correct a typo. click also offers '--recursive' for '--exclude'."""
    from difflib import get_close_matches  # only needed after a mistake

    if error.possibilities:
        error.possibilities[:] = get_close_matches(error.option_name, error.possibilities, cutoff=0.75)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return its exit code. `arguments` defaults to the arguments of the process."""
    if arguments is None and "_DFS_CORE_COMPLETE" in os.environ:
        from dfs_core.cli.completion import print_candidates  # only needed for Tab completion

        return run_command(lambda: print_candidates(dfs_core_command))
    words = list(sys.argv[1:] if arguments is None else arguments)
    if words in (["-v"], ["-V"]):  # not an option, since '-v put FILE' would then succeed and store nothing
        words = ["version"]

    meta: dict[str, Any] = {}

    def command() -> object:
        # click's own main() turns a closed pipe into exit code 1.
        nonlocal meta
        try:
            with dfs_core_command.make_context("dfs-core", words) as context:
                meta = context.meta
                return dfs_core_command.invoke(context)
        except click.UsageError as error:  # click gives no context when an option lacks its value
            error.ctx = error.ctx or _context_for(words)
            if isinstance(error, click.NoSuchOption):  # the "option" may be the start of a file name
                for file in [word for word in words if word.startswith("-") and os.path.lexists(word)][:1]:
                    text = f"{error.message.rstrip('.')}; {file!r} is a file: put '--' before the file names"
                    raise click.UsageError(text, error.ctx) from None
                _drop_unlikely_options(error)
            from dfs_core.cli.habits import add_meant_commands  # only needed after a mistake

            if words and not hasattr(error, "__notes__"):
                add_meant_commands(error, words, list(COMMANDS), _context_for)
            raise

    code = run_command(command)
    if code in RETRYABLE_CODES and QUEUED_ARGUMENTS in meta:
        from dfs_core.cli.commands.queue_uploads import enqueue  # most commands need no queue

        return run_command(lambda: enqueue(words, meta[QUEUED_ARGUMENTS]))
    return code
