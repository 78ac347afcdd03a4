"""Options that several commands share, and parsers for their values: sizes, durations, byte ranges and nodes."""

from __future__ import annotations

import contextlib
import functools
import os
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeVar

import click

from dfs_core.cli.command_hints import IGNORED, IN_MOUNT, is_marked_remote, plain_key
from dfs_core.cli.run import QUEUED_ARGUMENTS, NodeSelector, with_client
from dfs_core.cli.terminal import say
from dfs_core.client.texts.rate_text import parse_rate
from dfs_core.client.texts.timespec import parse_any_moment, parse_duration, parse_moment
from dfs_core.errors import InvalidInput
from dfs_core.limits import MIB
from dfs_core.model.quantities import parse_size
from dfs_core.paths import expand_path
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

_RANGE = r"([0-9]{0,20})-([0-9]{0,20})"


class ByteRange(NamedTuple):
    """A byte range of a file, from `start` up to but excluding `end`.

    An `end` of -1 means the end of the file. If `last` is not 0, the range is the file's last `last` bytes instead.
    """

    start: int = 0
    end: int = -1
    last: int = 0


def parse_range(text: str) -> ByteRange:
    """Parse a byte range as in HTTP: "A-B" includes both ends, "A-" reads to the end, and "-N" is the last N bytes.

    Raises InvalidInput if `text` is not such a range.
    """
    match = re.fullmatch(_RANGE, text)
    if match and match[1] and match[2] and int(match[1]) <= int(match[2]):
        return ByteRange(int(match[1]), int(match[2]) + 1)
    if match and match[1] and not match[2]:
        return ByteRange(int(match[1]))
    if match and match[2] and not match[1] and int(match[2]):
        return ByteRange(last=int(match[2]))
    raise InvalidInput(f"invalid byte range {text!r}: write for example 0-499, 500- or -500")


Command = TypeVar("Command", bound=Callable[..., Any])


class _ParsedType(click.ParamType[Any]):
    """A click parameter type that wraps a parser function, and turns its InvalidInput into a usage error."""

    def __init__(self, name: str, parse: Callable[[str], Any], *, completed: str = "") -> None:
        """Create a parameter type that converts its value with `parse`.

        `completed` selects what shell completion offers for the parameter: "file", "keys", "nodes", or "" for nothing.
        """
        self.name = name
        self._parse, self.completed = parse, completed

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if not isinstance(value, str):
            return value
        try:
            return self._parse(value)
        except InvalidInput as error:
            self.fail(str(error), param, ctx)

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem[Any]]:
        from click.shell_completion import CompletionItem  # only needed for Tab completion

        from dfs_core.cli import completion

        if self.completed == "file":
            return [CompletionItem(incomplete, type="file")]
        return getattr(completion, self.completed)(ctx, incomplete) if self.completed else []


class WholeNumber(click.IntRange):
    """A click parameter type for an integer within bounds, shown as N in the help."""

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:
        return "N"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        try:
            int(value)
        except ValueError:
            self.fail(f"{value!r} is not a whole number", param, ctx)
        return super().convert(value, param, ctx)


def not_empty(ctx: click.Context, param: click.Parameter, value: str | tuple[str, ...]) -> str | tuple[str, ...]:
    """Refuse an empty value on the command line. This is the callback of options that restrict or direct a command.

    Such a value is usually an unset shell variable. It must not lift a restriction, or send data to a default place.
    """
    if name := _name_if_empty(ctx, param, value):
        raise click.UsageError(f"{name} is empty: give it a value, or leave it out", ctx)
    return value


def warn_if_empty(ctx: click.Context, param: click.Parameter, value: str | None) -> str | None:
    """Warn about an empty value. This is the callback of options whose default neither exposes nor deletes data."""
    if (name := _name_if_empty(ctx, param, value)) and not ctx.resilient_parsing:
        say(f"warning: {name} is empty, so it is ignored")
    return value


def _name_if_empty(ctx: click.Context, param: click.Parameter, value: object) -> str:
    """Return the name of `param` if the command line gives it an empty value, or else an empty string."""
    is_given = ctx.get_parameter_source(param.name or "") is click.core.ParameterSource.COMMANDLINE
    if not (is_given and "" in (value if isinstance(value, tuple) else (value,))):
        return ""
    return param.opts[0] if isinstance(param, click.Option) else param.human_readable_name.strip("[]")


def _capacity(text: str) -> int:
    """Parse a node's capacity. Raises InvalidInput for a non-zero size below 1 MiB, such as 500 mistyped for 500G."""
    size = parse_size(text)
    if 0 < size < MIB:
        raise InvalidInput(f"{text} is {size:,} bytes, too small for a node: write for example 500G")
    return size


def _key(text: str) -> str:
    from dfs_core.client.filename_key_mapping import typed_key  # starting a node needs no client

    context = click.get_current_context(silent=True)
    if context is not None and context.meta.get(IN_MOUNT) and _starts_at_top(text):
        text = plain_key(text) or "/"
    return typed_key(text)


def _starts_at_top(text: str) -> bool:
    """Return whether `text` is a key with a leading 'dfs:' or '/', rather than a local path such as /tmp/a."""
    return is_marked_remote(text) or (text.startswith("/") and not os.path.lexists(f"/{text.split('/')[1]}"))


def _path_with_slash(text: str) -> str:
    """Expand a leading '~' in a path, but keep a trailing slash, which means "into this directory"."""
    return text if not text.startswith("~") else f"{expand_path(text)}{'/' if text.endswith('/') else ''}"


PATH = _ParsedType("path", expand_path, completed="file")  # every path option uses PATH or PLACE, which expand '~'

PLACE = _ParsedType("place", _path_with_slash, completed="file")

SIZE = _ParsedType("size", parse_size)

CAPACITY = _ParsedType("size", _capacity)

DURATION = _ParsedType("duration", parse_duration)

ABSENCE = _ParsedType("duration", lambda text: 0.0 if text == "no" else parse_duration(text))

POINT_IN_TIME = _ParsedType("moment", parse_moment)

RANGE = _ParsedType("range", parse_range)

KEY = _ParsedType("text", _key, completed="keys")

NODE = _ParsedType("text", str, completed="nodes")

SYNCED = _ParsedType("text", str, completed="file")


def complete_upload(ctx: click.Context, param: click.Parameter, typed: str) -> list[CompletionItem[str]]:
    """Complete an argument of `put`: a local file or, after the first one, a key if no local name fits."""
    folder, _, start = typed.rpartition("/")
    is_local = False
    with contextlib.suppress(OSError), os.scandir(os.path.expanduser(f"{folder}/") if "/" in typed else ".") as entries:  # noqa: PTH111
        is_local = any(entry.name.startswith(start) for entry in entries)
    keys = KEY.shell_complete(ctx, param, typed) if ctx.params.get("paths") and not is_local else []
    return keys or PATH.shell_complete(ctx, param, typed)


def complete_download(ctx: click.Context, param: click.Parameter, typed: str) -> list[CompletionItem[str]]:
    """Complete an argument of `get`: a key or, after the first one, a local file if no key fits."""
    if not ctx.params.get("names"):
        return KEY.shell_complete(ctx, param, typed)
    return (KEY.shell_complete(ctx, param, typed) if typed else []) or PATH.shell_complete(ctx, param, typed)


def _save_arguments_for_queue(ctx: click.Context, param: click.Parameter, value: bool) -> bool:
    if value:
        ctx.meta[QUEUED_ARGUMENTS] = ctx.params
    return value


queue_option = click.option(
    "--queue",
    is_flag=True,
    callback=_save_arguments_for_queue,
    help="If the cluster cannot be reached, queue the upload and retry later (see 'dfs-core queue').",
)

yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


def recursive_option(text: str) -> Callable[[Command], Command]:
    return click.option("-r", "-R", "--recursive", is_flag=True, help=text)


def verbose_option(text: str) -> Callable[[Command], Command]:
    return click.option("-v", "--verbose", is_flag=True, help=text)


def ignored_flag(*names: str, text: str) -> Callable[[Command], Command]:
    """Return an option that other programs need for what a command of dfs always does."""
    return click.option(*names, IGNORED, is_flag=True, expose_value=False, help=text)


def node_options(command: Command, *, operators: bool = True) -> Command:
    """Add the options that select a node to a command: --data-dir, --control, --connect and --operator-dir.

    The command receives them as one argument, `where`. Pass `operators=False` for a command that remote clients
    (operators) may not run; --connect and --operator-dir are then hidden from its help.
    """

    def setter(name: str) -> Callable[[click.Context, click.Parameter, Any], Any]:
        def callback(ctx: click.Context, param: click.Parameter, value: Any) -> Any:
            where = ctx.params.setdefault("where", NodeSelector(None, None))
            setattr(where, name, not_empty(ctx, param, value))
            return value

        return callback

    connect = (
        "Connect to a remote node as an operator (TLS). If you list several, separated by commas, use the first"
        " that responds."
    )
    options: dict[str, tuple[str, click.ParamType[Any] | None, str]] = {  # name → metavar, type, help
        "data_dir": ("DIR", PATH, "Data directory of the node."),
        "control": ("SOCKET", PATH, "Control socket of the node."),
        "connect": ("HOST:PORT", None, connect),
        "operator_dir": ("DIR", PATH, "Directory with operator credentials, created by 'dfs-core join'."),
    }
    for name, (metavar, kind, text) in reversed(options.items()):
        flag = f"--{name.replace('_', '-')}"
        hidden = name in ("connect", "operator_dir") and not operators
        add = click.option(
            flag, metavar=metavar, type=kind, expose_value=False, callback=setter(name), help=text, hidden=hidden
        )
        command = add(command)
    return command


def with_node(command: Callable[..., Awaitable[object]], *, operators: bool = True) -> Callable[..., object]:
    """Add the options of `node_options` to an async command, and call it with a connected client as first argument."""

    @functools.wraps(command)
    def run(where: NodeSelector, **given: Any) -> object:
        return with_client(where, lambda client: command(client, **given))

    return node_options(run, operators=operators)


local_options = functools.partial(node_options, operators=False)

with_local_node = functools.partial(with_node, operators=False)


_at_option = functools.partial(
    click.option,
    "--at",
    metavar="TIME",
    help="Use the files as of this time: '2026-12-01 18:00:00' (local time), 2026-12-01, or 2d for two days ago.",
)
at_option = _at_option(type=POINT_IN_TIME)
arrival_option = _at_option(type=_ParsedType("moment", parse_any_moment))  # by a vault's clock, which may be ahead


def links_option(action: str = "store", default: str = "follow") -> Callable[[Command], Command]:
    """Return the --links option, which selects whether a command follows symlinks or handles them as symlinks.

    `action` is the word that the help text uses for what the command does: "store" or "compare".
    """
    return click.option(
        "--links",
        type=click.Choice(["follow", "keep"]),
        default=default,
        help=f"For symlinks, {action} the target file (follow) or the symlink itself (keep). Default: {default}.",
    )


outside_links_option = click.option(
    "--outside-links", is_flag=True, help="When downloading, also create symlinks that may point outside the directory."
)


limit_rate_option = click.option(
    "--limit-rate",
    metavar="RATE",
    type=_ParsedType("rate", parse_rate),
    help="Transfer at most this many bytes per second, such as 500K or 2M.",
)


def exclude_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --exclude, --include and --exclude-caches to a command, which receives them as `excluded`."""
    from dfs_core.client.exclusions.excludes import Excluded  # most commands do not need these
    from dfs_core.client.exclusions.ignore_file_syntax import mistake_in

    @functools.wraps(command)
    def with_excluded(
        *args: Any, excludes: Sequence[str], includes: Sequence[str], exclude_caches: bool, **others: Any
    ) -> Any:
        for option, given in (("--exclude", excludes), ("--include", includes)):
            for pattern in given:
                if pattern.strip("!/") and (cause := mistake_in(pattern)):
                    say(f"warning: {option} {pattern!r} may match nothing: {cause}")
        return command(*args, excluded=Excluded(tuple(excludes), exclude_caches, tuple(includes)), **others)

    patterns = click.option(
        "--exclude",
        "excludes",
        metavar="PATTERN",
        multiple=True,
        help="Skip matching files (.gitignore syntax); repeatable.",
    )
    includes = click.option(
        "--include",
        "includes",
        metavar="PATTERN",
        multiple=True,
        help="Include matching files even if they or their directory are excluded.",
    )
    caches = click.option("--exclude-caches", is_flag=True, help="Skip directories that contain a CACHEDIR.TAG.")
    return patterns(includes(caches(with_excluded)))


json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")


class NamedNode(Protocol):
    """Any record that identifies a node: `node` is its id in lower-case hex, and `name` is its display name."""

    @property
    def node(self) -> str: ...
    @property
    def name(self) -> str: ...


Node = TypeVar("Node", bound=NamedNode)


def nodes_named(nodes: Iterable[Node], name: str) -> list[Node]:
    """Return the nodes that `name` matches, as a name or as an id prefix. Case is ignored."""
    from dfs_core.model.members.node_names import resolve_node  # most commands do not need it

    nodes = list(nodes)
    found = resolve_node(name, ((node.node, label_of(node)) for node in nodes))
    return [node for node in nodes if node.node in found]


def find_node(nodes: Iterable[Node], name: str, listed_by: str, operators: Iterable[NamedNode] = ()) -> Node:
    """Return the one node that `name` matches, as a name or as an id prefix.

    Raises InvalidInput if none or several match. `listed_by` is the command that the error suggests for listing the
    nodes. `operators` take part in the matching, so that an operator's name is not mistaken for a node's id prefix.
    """
    nodes = list(nodes)
    everyone: list[NamedNode] = [*nodes, *operators]
    found = nodes_named(everyone, name)
    matching = [node for node in nodes if node in found]
    if not matching:
        from dfs_core.model.members.node_names import no_match_error

        why = no_match_error(name, ((node.node, label_of(node)) for node in nodes))
        raise InvalidInput(f"{why}; '{listed_by}' lists the nodes")
    return only_one(matching, name)


def only_one(matching: Sequence[Node], name: str) -> Node:
    """Return the only node in `matching`. Raises InvalidInput if there are several, since `name` is then ambiguous."""
    if len(matching) > 1:
        which = ", ".join(f"{label_of(node)} ({short_id(node.node)})" for node in matching)
        hint = "'dfs-core peers --json' shows the full ids"
        raise InvalidInput(f"{name!r} matches {len(matching)} nodes: {which}; enter more of the id ({hint})")
    return matching[0]


def label_of(node: NamedNode) -> str:
    """Return the node's name, or its short id if it has none."""
    return node.name or short_id(node.node)
