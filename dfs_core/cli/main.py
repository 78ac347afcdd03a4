"""The `dfs-core` command and its table of verbs.

The module of a verb is imported when the verb is called, so that `--version`, `--help` and short commands start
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
from dfs_core.cli.run import QUEUED_ARGUMENTS, WAITS, run_command

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


class Verb(NamedTuple):
    """The module of a verb, its function, and its line in `dfs-core --help`."""

    module: str
    name: str
    help: str


SECTIONS: dict[str, dict[str, Verb]] = {
    "Files": {
        "store": Verb("commands.store", "store", "Store files, folders or standard input."),
        "retrieve": Verb("commands.retrieve", "retrieve", "Retrieve a stored file or folder."),
        "sync": Verb("commands.sync", "sync", "Copy what changed in a folder to the store, or back."),
        "folder": Verb("commands.folder", "folder", "Keep folders the same on your machines, by themselves."),
        "queue": Verb("commands.queue", "queue", "List what could not be stored yet and is sent later."),
        "check": Verb("commands.check", "check", "Compare a folder with the store."),
        "cat": Verb("commands.retrieve", "cat", "Write a stored file to standard output."),
        "ls": Verb("commands.keys", "ls", "List keys."),
        "du": Verb("commands.du_diff", "du", "Show the largest folders."),
        "diff": Verb("commands.du_diff", "diff", "List what changed in a folder."),
        "stat": Verb("commands.keys", "stat", "Show the details of a key."),
        "find": Verb("commands.keys", "find", "Find keys that contain a text."),
        "history": Verb("commands.keys", "history", "List the stored versions of a key."),
        "restore": Verb("commands.keys", "restore", "Restore an older version or a removed key."),
        "rm": Verb("commands.keys", "rm", "Remove keys."),
        "mv": Verb("commands.mv_cp", "mv", "Rename a key or a folder."),
        "cp": Verb("commands.mv_cp", "cp", "Copy a key or a folder."),
        "import": Verb("commands.import_s3", "import_command", "Copy the objects of another S3 service."),
        "share": Verb("commands.share", "share", "Print a link to a file, for people without an access key."),
    },
    "Cluster": {
        "status": Verb("commands.cluster", "status", "Show the state of a node and its cluster."),
        "doctor": Verb("commands.doctor", "doctor", "Look for problems of this machine's node, and say what to do."),
        "health": Verb("commands.maintenance", "health", "Show whether every file has enough copies."),
        "peers": Verb("commands.cluster", "peers", "List the cluster's nodes as one node sees them."),
        "invite": Verb("commands.cluster", "invite", "Print an invitation for one new node."),
        "layout": Verb("commands.cluster", "layout", "Show what each node stores, or change its zone or capacity."),
        "drain": Verb("commands.cluster", "drain", "Move all chunks off a node, so that it can be removed."),
        "rename": Verb("commands.cluster", "rename", "Give a node another name."),
        "remove": Verb("commands.cluster", "remove", "Remove a node from the cluster permanently."),
        "copies": Verb("commands.copies", "copies", "Show how many copies files have, or choose it for a folder."),
        "settings": Verb("commands.settings", "settings", "Show the cluster's settings, or change one."),
        "alerts": Verb("commands.alerts", "alerts", "Choose who is told of problems, and list what was sent."),
        "access": Verb("commands.access", "access", "Create, list and revoke access keys for object storage."),
        "free": Verb("commands.free", "free", "Make room now, and see what that costs."),
        "collect": Verb("commands.maintenance", "collect", "Free the space of deleted files now."),
        "held": Verb("commands.held", "held", "Show or free what this machine's vault was ordered to delete."),
        "scrub": Verb("commands.maintenance", "scrub", "Check all chunks of a node, or show the progress."),
        "repair": Verb("commands.maintenance", "repair", "Start all waiting repairs now."),
        "verify": Verb("commands.maintenance", "verify", "Check every copy of some keys."),
        "lost": Verb("commands.maintenance", "lost", "List files with lost chunks; restore them or give them up."),
        "workers": Verb("commands.maintenance", "workers", "Show or control a node's background work."),
        "recovery": Verb(
            "commands.recovery", "recovery", "Restore a lost cluster; print and check the recovery sheet."
        ),
        "rotate": Verb("commands.recovery", "rotate", "Start using a new cluster secret."),
    },
    "Nodes": {
        "init": Verb("commands.node", "init", "Create a cluster with this machine as its first node."),
        "join": Verb("commands.node", "join", "Join a cluster with an invitation."),
        "node": Verb("commands.node", "node", "Run this machine's node."),
        "service": Verb("commands.service", "service_command", "Let the operating system run this machine's node."),
        "downgrade": Verb("commands.node", "downgrade_command", "Prepare a node's data for dfs 0.2.0 or 0.1.0."),
        "local": Verb("commands.local", "local", "Run a cluster of several nodes on this machine."),
        "completion": Verb("completion", "completion", "Print a script with which your shell completes commands."),
        "serve": Verb("commands.serve", "serve", "Serve the files to programs that speak S3."),
    },
}
VERBS: dict[str, Verb] = {name: verb for section in SECTIONS.values() for name, verb in section.items()}
ALIASES = {"put": "store", "get": "retrieve"}
MEANT = {  # verbs of other programs → ours
    "add": "store",
    "add-node": "invite",
    "backup": "sync",
    "config": "settings",
    "connect": "join",
    "copy": "cp",
    "create": "init",
    "del": "rm",
    "delete": "rm",
    "df": "layout",
    "dir": "ls",
    "download": "retrieve",
    "export": "retrieve",
    "fetch": "retrieve",
    "help": "--help",
    "info": "stat",
    "leave": "remove",
    "list": "ls",
    "log": "service status",
    "logs": "service status",
    "mount": "serve s3",
    "move": "mv",
    "nodes": "peers",
    "mirror": "sync",
    "pull": "retrieve",
    "replicas": "copies",
    "push": "store",
    "restart": "service install",
    "run": "node",
    "save": "store",
    "search": "find",
    "size": "du",
    "start": "node",
    "stop": "local down",
    "undelete": "restore",
    "up": "local up",
    "upload": "store",
    "vault": "invite --role vault",
    "version": "--version",
}


class Verbs(click.Group):
    """A group that imports the module of a verb only to run the verb or to show its help."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(VERBS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        verb = VERBS.get(ALIASES.get(cmd_name, cmd_name))
        if verb is None:
            return None
        command = getattr(importlib.import_module(f"dfs_core.cli.{verb.module}"), verb.name)
        assert isinstance(command, click.Command)
        return command

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem[str]]:
        """As click does it, but without importing the module of every verb."""
        from click.shell_completion import CompletionItem

        options = click.Command.shell_complete(self, ctx, incomplete)
        verbs = [CompletionItem(name, help=verb.help) for name, verb in VERBS.items() if name.startswith(incomplete)]
        return [*verbs, *options]

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """As click does it, but suggest a verb for an unknown word."""
        word = args[0]
        if word in VERBS or word in ALIASES or word.startswith("-"):
            return super().resolve_command(ctx, args)
        from difflib import get_close_matches  # only needed after a typing error

        near = [verb for verb in VERBS if verb != "downgrade"]  # who types 'upgrade' does not mean it
        meant = MEANT.get(word) or next(iter(get_close_matches(word, near, 1)), "")
        raise click.UsageError(f"unknown verb {word!r}" + (f"; did you mean 'dfs-core {meant}'?" if meant else ""), ctx)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for title, verbs in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name, verb.help) for name, verb in verbs.items()])
        with formatter.section("Aliases"):
            formatter.write_dl([(alias, f"the same as {verb}") for alias, verb in ALIASES.items()])


@click.group(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.version_option(dfs_core.__version__, prog_name="dfs-core", message="%(prog)s %(version)s")
def dfs_core_command() -> None:
    """Store files on several machines of your own, and retrieve them from any of them.

    A verb uses this machine's own node ('dfs-core init' or 'join'), else the local cluster ('dfs-core local up').
    --connect, --data-dir and --control choose another node. 'dfs-core VERB --help' describes a verb.
    """


def _named_by(words: Sequence[str]) -> click.Context:
    """The verb that these words begin with."""
    context = click.Context(dfs_core_command, info_name="dfs-core")
    for word in words:
        group = context.command
        found = group.get_command(context, word) if isinstance(group, click.Group) else None
        if found is None:
            break
        context = click.Context(found, info_name=word, parent=context)
    return context


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return its exit code. `arguments`: by default those of the process."""
    if arguments is None and "_DFS_CORE_COMPLETE" in os.environ:
        from dfs_core.cli.completion import answer  # only loaded when somebody presses Tab

        return run_command(lambda: answer(dfs_core_command))
    words = list(sys.argv[1:] if arguments is None else arguments)

    noted: dict[str, Any] = {}

    def command() -> object:
        # click's own main() turns a closed pipe into exit code 1.
        nonlocal noted
        try:
            with dfs_core_command.make_context("dfs-core", words) as context:
                noted = context.meta
                return dfs_core_command.invoke(context)
        except click.UsageError as error:  # click's parser does not say whose option lacks its value
            error.ctx = error.ctx or _named_by(words)
            if isinstance(error, click.NoSuchOption):  # which may be two letters of a longer word
                for file in [word for word in words if word.startswith("-") and os.path.lexists(word)][:1]:
                    text = f"{error.message.rstrip('.')}; {file!r} is a file: write '--' before the names"
                    raise click.UsageError(text, error.ctx) from None
            raise

    code = run_command(command)
    if code in WAITS and QUEUED_ARGUMENTS in noted:
        from dfs_core.cli.commands.queue import enqueue  # most commands need no queue

        return run_command(lambda: enqueue(words, noted[QUEUED_ARGUMENTS]))
    return code
