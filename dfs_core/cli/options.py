"""Options that several verbs share, and parsers for their values: sizes, durations, byte ranges, nodes."""

from __future__ import annotations

import functools
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeVar

import click

from dfs_core.cli.run import QUEUED_ARGUMENTS, Where, with_client
from dfs_core.client.timespec import parse_duration, parse_moment
from dfs_core.errors import InvalidInput
from dfs_core.limits import MIB
from dfs_core.model.quantities import parse_size
from dfs_core.paths import given_path
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

_RANGE = r"([0-9]*)-([0-9]*)"


class ByteRange(NamedTuple):
    """The bytes from `start` up to `end`, exclusive (-1: to the end of the file); with `last`, the last so many
    bytes.
    """

    start: int = 0
    end: int = -1
    last: int = 0


def parse_range(text: str) -> ByteRange:
    """ "A-B" includes both ends, "A-" reads to the end, "-N" the last N bytes, as in HTTP. InvalidInput."""
    match = re.fullmatch(_RANGE, text)
    if match and match[1] and match[2] and int(match[1]) <= int(match[2]):
        return ByteRange(int(match[1]), int(match[2]) + 1)
    if match and match[1] and not match[2]:
        return ByteRange(int(match[1]))
    if match and match[2] and not match[1] and int(match[2]):
        return ByteRange(last=int(match[2]))
    raise InvalidInput(f"invalid byte range {text!r}: write for example 0-499, 500- or -500")


Command = TypeVar("Command", bound=Callable[..., Any])


class _Parsed(click.ParamType[Any]):
    """An option whose value is read by one of the parsers here. InvalidInput becomes a usage error."""

    def __init__(self, name: str, parse: Callable[[str], Any], *, completed: str = "") -> None:
        """`completed`: what shells offer for it: file, keys or nodes."""
        self.name = name
        self._parse, self._completed = parse, completed

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if not isinstance(value, str):
            return value
        try:
            return self._parse(value)
        except InvalidInput as error:
            self.fail(str(error), param, ctx)

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem[Any]]:
        from click.shell_completion import CompletionItem  # only loaded when somebody presses Tab

        from dfs_core.cli import completion

        if self._completed == "file":
            return [CompletionItem(incomplete, type="file")]
        return getattr(completion, self._completed)(ctx, incomplete) if self._completed else []


class WholeNumber(click.IntRange):
    """A whole number with bounds."""

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:
        return "N"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        try:
            int(value)
        except ValueError:
            self.fail(f"{value!r} is not a whole number", param, ctx)
        return super().convert(value, param, ctx)


def _capacity(text: str) -> int:
    """As `parse_size`, but no mistyped 500 for 500G: a node with less than a MiB can store nothing."""
    size = parse_size(text)
    if 0 < size < MIB:
        raise InvalidInput(f"{text} is {size:,} bytes, too few for a node: write for example 500G")
    return size


def _key(text: str) -> str:
    from dfs_core.client.filenames import typed_key  # starting a node needs no client

    return typed_key(text)


def _place(text: str) -> str:
    """As `given_path`, but keep a slash at the end, which means "into this folder"."""
    return text if not text.startswith("~") else f"{given_path(text)}{'/' if text.endswith('/') else ''}"


PATH = _Parsed("path", given_path, completed="file")  # every option for a path uses one of these two

PLACE = _Parsed("place", _place, completed="file")

CAPACITY = _Parsed("size", _capacity)

DURATION = _Parsed("duration", parse_duration)

ABSENCE = _Parsed("duration", lambda text: 0.0 if text == "no" else parse_duration(text))

MOMENT = _Parsed("moment", parse_moment)

RANGE = _Parsed("range", parse_range)

KEY = _Parsed("text", _key, completed="keys")

NODE = _Parsed("text", str, completed="nodes")

SYNCED = _Parsed("text", str, completed="file")


def _note_queued(ctx: click.Context, param: click.Parameter, value: bool) -> bool:
    if value:
        ctx.meta[QUEUED_ARGUMENTS] = ctx.params
    return value


queue_option = click.option(
    "--queue",
    is_flag=True,
    callback=_note_queued,
    help="If the cluster cannot be reached, send it later: see 'dfs-core queue'.",
)

yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


def node_options(command: Command, *, operators: bool = True) -> Command:
    """Adds --data-dir, --control, --connect and --operator-dir, which the command gets as `where`.

    Without `operators`, the help leaves out the last two: nodes refuse this command to operators.
    """

    def keep(name: str) -> Callable[[click.Context, click.Parameter, Any], Any]:
        def callback(ctx: click.Context, param: click.Parameter, value: Any) -> Any:
            where = ctx.params.setdefault("where", Where(None, None))
            setattr(where, name, value)
            return value

        return callback

    connect = "A node on another machine, as an operator (over TLS); of several with commas, the first that answers."
    options: dict[str, tuple[str, click.ParamType[Any] | None, str]] = {  # name → metavar, type, help
        "data_dir": ("DIR", PATH, "Data folder of the node."),
        "control": ("SOCKET", PATH, "Control socket of the node."),
        "connect": ("HOST:PORT", None, connect),
        "operator_dir": ("DIR", PATH, "Operator's folder, made by 'dfs-core join'."),
    }
    for name, (metavar, kind, text) in reversed(options.items()):
        flag = f"--{name.replace('_', '-')}"
        hidden = name in ("connect", "operator_dir") and not operators
        add = click.option(
            flag, metavar=metavar, type=kind, expose_value=False, callback=keep(name), help=text, hidden=hidden
        )
        command = add(command)
    return command


def with_node(command: Callable[..., Awaitable[object]], *, operators: bool = True) -> Callable[..., object]:
    """As `node_options`, but the command gets a client of the node as its first argument."""

    @functools.wraps(command)
    def run(where: Where, **given: Any) -> object:
        return with_client(where, lambda client: command(client, **given))

    return node_options(run, operators=operators)


local_options = functools.partial(node_options, operators=False)

with_local_node = functools.partial(with_node, operators=False)


at_option = click.option(
    "--at",
    metavar="MOMENT",
    type=MOMENT,
    help="As it was then: '2026-12-01 18:00:00' (local time), 2026-12-01, or 2d for two days ago.",
)


def links_option(verb: str = "store") -> Callable[[Command], Command]:
    """Adds --links: whether a command stores or compares the file that a symbolic link leads to, or the link."""
    return click.option(
        "--links",
        type=click.Choice(["follow", "keep"]),
        default="follow",
        help=f"Symbolic links: {verb} the file that they lead to (default), or the link itself.",
    )


def exclude_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds --exclude, --include and --exclude-caches, which the command gets as `excluded`."""
    from dfs_core.client.excludes import Excluded  # most commands do not need it

    @functools.wraps(command)
    def with_excluded(
        *args: Any, excludes: Sequence[str], includes: Sequence[str], exclude_caches: bool, **others: Any
    ) -> Any:
        return command(*args, excluded=Excluded(tuple(excludes), exclude_caches, tuple(includes)), **others)

    patterns = click.option(
        "--exclude", "excludes", metavar="PATTERN", multiple=True, help="Leave out, as in .gitignore; repeatable."
    )
    includes = click.option(
        "--include",
        "includes",
        metavar="PATTERN",
        multiple=True,
        help="Store although it or its folder is excluded.",
    )
    caches = click.option("--exclude-caches", is_flag=True, help="Leave out folders with a CACHEDIR.TAG.")
    return patterns(includes(caches(with_excluded)))


json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")


class Named(Protocol):
    """Something about a node; `node` is its id in lower-case hex, `name` what people call it."""

    @property
    def node(self) -> str: ...
    @property
    def name(self) -> str: ...


Node = TypeVar("Node", bound=Named)


def nodes_named(nodes: Iterable[Node], name: str) -> list[Node]:
    """The items that `name` may mean: a name, or the beginning of an id, in either case."""
    from dfs_core.model.node_names import meant  # most verbs name no node

    nodes = list(nodes)
    found = meant(name, ((node.node, label_of(node)) for node in nodes))
    return [node for node in nodes if node.node in found]


def find_node(nodes: Iterable[Node], name: str, listed_by: str, operators: Iterable[Named] = ()) -> Node:
    """The one item that `name` means. InvalidInput: there is none, or several. `listed_by`: a command that lists the
    nodes. What means one of the `operators` means no node.
    """
    nodes = list(nodes)
    everyone: list[Named] = [*nodes, *operators]
    found = nodes_named(everyone, name)
    matching = [node for node in nodes if node in found]
    if not matching:
        from dfs_core.model.node_names import why_nobody

        why = why_nobody(name, ((node.node, label_of(node)) for node in nodes))
        raise InvalidInput(f"{why}; '{listed_by}' lists the nodes")
    return only_one(matching, name)


def only_one(matching: Sequence[Node], name: str) -> Node:
    """The only item. InvalidInput: there are several."""
    if len(matching) > 1:
        which = ", ".join(f"{label_of(node)} ({short_id(node.node)})" for node in matching)
        whole = "'dfs-core peers --json' shows whole ids"
        raise InvalidInput(f"{name!r} may mean {len(matching)} nodes: {which}; enter more of the id: {whole}")
    return matching[0]


def label_of(node: Named) -> str:
    """What people call the node. Older nodes tell no names."""
    return node.name or short_id(node.node)
