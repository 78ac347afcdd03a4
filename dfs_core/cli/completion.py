"""`dfs-core completion` and the backend of shell completion for commands, options, keys and node names.

The shell script runs `dfs-core` with the partial command line in an environment variable, and reads one candidate per
line. Keys and node names are queried from the running node with a timeout of one second; without a node, none are
offered. Keys are offered one folder level at a time.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from click.shell_completion import CompletionItem, ShellComplete

from dfs_core.cli.run import NodeSelector, connected, run_async
from dfs_core.cli.terminal import out
from dfs_core.client.connections.read_scope import own_folders_only
from dfs_core.errors import DfsError

if TYPE_CHECKING:
    from dfs_core.client import Client

SHELL, LINE, BREAKS = "_DFS_CORE_COMPLETE", "_DFS_CORE_LINE", "_DFS_CORE_BREAKS"  # variables that the scripts set

_QUERY_TIMEOUT_S = 1.0
_KEYS_MAX = 1000

_SPECIAL = frozenset(" \t\n\"'`$\\!*?[](){}<>|&;#~^")  # to be escaped outside of quotes

_BASH = """# Completion of dfs-core for bash; 'dfs-core completion --help' says how to install it.
_dfs_core_completion() {
    local kind value
    COMPREPLY=()
    while IFS=$'\\t' read -r kind value; do
        case $kind in
            file) compopt -o default 2>/dev/null; return ;;
            part) compopt -o nospace 2>/dev/null ;;
        esac
        COMPREPLY+=("${value%%$'\\t'*}")
    done < <(_DFS_CORE_COMPLETE=bash _DFS_CORE_LINE="${COMP_LINE:0:COMP_POINT}" _DFS_CORE_BREAKS="$COMP_WORDBREAKS" \\
        "$1" 2>/dev/null)
}
complete -o nosort -F _dfs_core_completion dfs-core 2>/dev/null ||
    complete -o default -o nospace -F _dfs_core_completion dfs-core  # bash 3, of macOS
"""

_ZSH = """#compdef dfs-core
# Completion of dfs-core for zsh; 'dfs-core completion --help' says how to install it.
_dfs_core_completion() {
    local kind value help
    local -a whole part whole_shown part_shown
    while IFS=$'\\t' read -r kind value help; do
        case $kind in
            file) _files; return ;;
            part) part+=("$value"); part_shown+=("$value") ;;
            *) whole+=("$value"); whole_shown+=("$value${help:+  -- $help}") ;;
        esac
    done < <(_DFS_CORE_COMPLETE=zsh _DFS_CORE_LINE="${(j: :)words[1,CURRENT-1]} $QIPREFIX$PREFIX" $words[1] 2>/dev/null)
    (( $#part )) && compadd -S '' -d part_shown -a part
    (( $#whole )) && compadd -l -d whole_shown -a whole
}
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then
    _dfs_core_completion "$@"
else
    compdef _dfs_core_completion dfs-core
fi
"""

_FISH = """# Completion of dfs-core for fish; 'dfs-core completion --help' says how to install it.
function _dfs_core_completion
    set -l word (commandline -ct)
    for line in (_DFS_CORE_COMPLETE=fish _DFS_CORE_LINE=(commandline -cp) dfs-core 2>/dev/null)
        set -l parts (string split \\t -- $line)
        if test $parts[1] = file
            __fish_complete_path $word
        else
            string join \\t -- $parts[2..]
        end
    end
end
complete --no-files --command dfs-core --arguments "(_dfs_core_completion)"
"""

SCRIPTS: Mapping[str, str] = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}


@click.command()
@click.argument("shell", type=click.Choice(list(SCRIPTS)))
def completion(shell: str) -> int:
    """Print a shell script that enables Tab completion of commands, options, files, keys and node names.

    \b
    bash:  echo 'eval "$(dfs-core completion bash)"' >> ~/.bashrc
    zsh:   echo 'eval "$(dfs-core completion zsh)"' >> ~/.zshrc  # below 'compinit'
    fish:  dfs-core completion fish > ~/.config/fish/completions/dfs-core.fish

    Completion then works in new shells. Keys and node names come from the node that the command would use. An option
    such as --data-dir is taken into account if it comes before the word being completed.
    """
    out(SCRIPTS[shell], end="")
    return 0


# -- requests from the shell scripts


class PartialLine(NamedTuple):
    """A partial command line, split into words up to the cursor.

    `cut` is the number of leading characters of `word` that bash will not replace, because it treats '=' and ':' as
    word boundaries.
    """

    words: tuple[str, ...]  # the complete words
    word: str  # the word being typed, without quotes; empty at the start of a word
    quote: str = ""  # the quote character that is still open, if any
    cut: int = 0


def read_line(line: str, breaks: str = "") -> PartialLine:
    """Split a partial command line into words as a shell does. `breaks` is bash's set of word-break characters."""
    words: list[str] = []
    word, quote, cut, inside, escaped = "", "", 0, False, False
    for char in line:
        if escaped:
            word, escaped = word + char, False
        elif char == "\\" and quote != "'":
            escaped = inside = True
        elif quote:
            if char == quote:
                quote = ""
            else:
                word += char
        elif char in "\"'":
            quote, inside = char, True
        elif char.isspace():
            if inside:
                words.append(word)
            word, cut, inside = "", 0, False
        else:
            word, inside = word + char, True
            cut = len(word) if char in breaks else cut
    return PartialLine(tuple(words), word, quote, cut)


class _Completer(ShellComplete):
    """A minimal `ShellComplete` subclass, used only to find candidates with click's completion logic."""

    name, source_template = "dfs", ""


def print_candidates(command: click.Command) -> int:
    """Print the completion candidates for the command line that the shell script passed in the environment.

    Each output line has a candidate's kind, value and help text, separated by tabs. Returns the exit code.
    """
    shell, typed = os.environ[SHELL], read_line(os.environ.get(LINE, ""), os.environ.get(BREAKS, ""))
    try:
        found = _Completer(command, {}, "dfs-core", SHELL).get_completions(list(typed.words[1:]), typed.word)
    except (click.ClickException, DfsError, OSError):
        return 0
    # click splits --option=VALUE and returns only the value.
    option = typed.word[: typed.word.index("=") + 1] if typed.word.startswith("--") and "=" in typed.word else ""
    for item in found:
        value = str(item.value)
        if item.type == "plain" and not {"\n", "\t"} & set(value):
            kind = "part" if value.endswith("/") else "whole"
            value = _for_bash(option + value, typed) if shell == "bash" else option + value
            out("\t".join((kind, value, *([item.help.splitlines()[0]] if item.help else []))))
        elif item.type in ("file", "dir"):
            out("file\t")
    return 0


def _for_bash(value: str, typed: PartialLine) -> str:
    """Return the text that bash should insert for the candidate `value`.

    How it is escaped depends on whether the user has typed an opening quote, and which one.
    """
    value = value[typed.cut :]
    if typed.quote == "'":
        return value.replace("'", r"'\''")
    special = '\\"$`' if typed.quote else _SPECIAL
    return "".join(f"\\{char}" if char in special else char for char in value)


# -- candidates from the running node


def keys(ctx: click.Context, typed: str) -> list[CompletionItem[str]]:
    """Return completion candidates for the keys and folders that begin with `typed`, one folder level at a time."""

    async def query(client: Client) -> list[str]:
        with own_folders_only():
            page = await client.list_level(typed, limit=_KEYS_MAX)
        return sorted([*(entry.key for entry in page.entries), *page.folders])

    return [CompletionItem(key) for key in _query_node(ctx, query)]


def nodes(ctx: click.Context, typed: str) -> list[CompletionItem[str]]:
    """Return completion candidates for the node names that begin with `typed`, or for node ids if no name matches."""

    async def query(client: Client) -> list[tuple[str, str]]:
        return [(peer.name or peer.node[:12], peer.node) for peer in await client.peers()]

    listed = _query_node(ctx, query)
    named = [CompletionItem(name) for name, _ in listed if name.lower().startswith(typed.lower())]
    return named or [CompletionItem(node[:12]) for _, node in listed if node.startswith(typed.lower())]


def _query_node(ctx: click.Context, query: Callable[[Client], Awaitable[list[Any]]]) -> list[Any]:
    """Run `query` against the node and return its result, or [] if that fails or takes more than a second."""

    async def run() -> list[Any]:
        async with (
            asyncio.timeout(_QUERY_TIMEOUT_S),
            await connected(ctx.params.get("where") or NodeSelector(None, None)) as client,
        ):
            return await query(client)

    try:
        return run_async(run())
    except (DfsError, OSError, TimeoutError):
        return []
