"""The `dfs-tui` command: read the arguments, build the dashboard, run it.

`--help` and `--version` do not import the dashboard. Otherwise a first picture is drawn before Textual is imported, and
the dashboard is on screen before the client is imported.
"""

from __future__ import annotations

import argparse
import contextlib
import gc
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp
    from dfs_tui.cluster.recording import Recorder
    from dfs_tui.cluster.source import Clock, Source

NODES = 3
LOCAL = "local"  # the cluster of `dfs-core local`

OWN = "this machine"  # the cluster of the node that 'dfs-core init' or 'join' created on this machine

EPILOG = """\
Without options: this machine's own node is shown, if 'dfs-core init' or 'dfs-core join' has made one. Else a local
cluster of three nodes is started (or shown, if it runs already). The data is under DFS_HOME, or the platform's
folder for user data.
"""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the dashboard until the user leaves. Returns the exit code."""
    options = options_of(arguments)
    if options.version:
        from dfs_core import __version__

        print(f"dfs-tui {__version__}")
        return 0
    if arguments is None:
        from dfs_core.util.startup import prepare

        prepare()
    if options.keys:
        from dfs_tui.keymap import markdown

        print(markdown(), end="")
        return 0
    if options.print_settings:
        from dfs_tui.app.config import printed

        print(printed(), end="")
        return 0
    if options.web is not None:
        from dfs_tui.web import serve

        code = serve.main(options.web, without_web(sys.argv[1:] if arguments is None else arguments), "dfs")
        if first_label(options) == LOCAL and not code:
            from dfs_tui.startup.shutdown import still_running

            if line := still_running():
                print(line, file=sys.stderr)
        return code
    if not in_browser(os.environ) and (not sys.stdout.isatty() or not sys.stdin.isatty()):
        print("dfs-tui: needs a terminal; 'dfs-core status' prints the same facts", file=sys.stderr)
        return 2
    if not in_browser(os.environ) and not (sys.stderr and sys.stderr.isatty()):
        print("dfs-tui: draws on standard error, which is no terminal here; leave out its redirection (2>)")
        return 2
    return _run(options)


def options_of(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exits with a message if it is wrong."""
    parser = argparse.ArgumentParser(
        prog="dfs-tui",
        description="Show and control a dfs cluster in the terminal.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    where = parser.add_argument_group("which cluster", "given several times, w lists them")
    where.add_argument("--data-dir", metavar="D", action="append", help="the running node whose data is in D")
    where.add_argument("--control", metavar="SOCKET", action="append", help="the running node behind this socket")
    where.add_argument("--connect", metavar="HOST:PORT", action="append", help="a node elsewhere, as its operator")
    where.add_argument("--operator-dir", metavar="D", default="", help="the operator's folder, made by 'dfs-core join'")
    where.add_argument("--local", action="store_true", help="the local cluster, also on a machine with its own node")
    where.add_argument("--demo", action="store_true", help="five nodes with some files, deleted at the end")
    where.add_argument("--replay", metavar="FILE", action="append", help="a session recorded with --record")
    parser.add_argument("--record", metavar="FILE", help="record the first cluster in FILE, for --replay")
    parser.add_argument("--speed", metavar="X", type=speed, default=1.0, help="play a recording X times as fast")
    parser.add_argument("--read-only", action="store_true", help="show only: nothing can be changed")
    parser.add_argument("--detached", action="store_true", help="leave nodes started here running, without asking")
    parser.add_argument("--owned", action="store_true", help="stop nodes started here at the end, without asking")
    parser.add_argument(
        "--web", metavar="HOST:PORT", nargs="?", const="", help="serve the dashboard to a browser (127.0.0.1:7480)"
    )
    parser.add_argument("--nodes", metavar="N", type=between(1, 50), help="nodes of a new local cluster (default 3)")
    parser.add_argument(
        "--base-port", metavar="P", type=between(1024, 65000), help="ports of a new local cluster, from P upwards"
    )
    parser.add_argument("--ascii", action="store_true", help="draw with ASCII only (also without a UTF-8 locale)")
    parser.add_argument("--no-mouse", action="store_true", help="leave the mouse to the terminal, to select text")
    parser.add_argument(
        "--print-settings", action="store_true", help="print a settings file with the defaults and exit"
    )
    parser.add_argument("--keys", action="store_true", help="print all keys as a Markdown document and exit")
    parser.add_argument("--version", action="store_true", help="print the version and exit")
    options = parser.parse_args(arguments)
    if options.detached and options.owned:
        parser.error("--detached and --owned contradict each other")
    if options.replay:
        options.read_only = True
    return options


def speed(text: str) -> float:
    """A number from 0.1 to 100."""
    with contextlib.suppress(ValueError):
        if 0.1 <= float(text) <= 100:
            return float(text)
    raise argparse.ArgumentTypeError(f"{text!r} is not a number from 0.1 to 100")


def between(low: int, high: int) -> Callable[[str], int]:
    """A parser for a whole number from `low` to `high`, as `dfs-core local up` takes it."""

    def read(text: str) -> int:
        if text.isdecimal() and low <= int(text) <= high:
            return int(text)
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from {low} to {high}")

    return read


def _run(options: argparse.Namespace) -> int:
    from dfs_tui.startup.shutdown import Shutdown
    from dfs_tui.startup.splash import FirstPicture
    from dfs_tui.widgets.cells import ASCII, UNICODE
    from dfs_tui.widgets.format import Terminal

    recorder = _recorder(options.record) if options.record else None
    if options.record and recorder is None:
        return 2
    plain = options.ascii or not (in_browser(os.environ) or speaks_unicode(os.environ))
    glyphs = ASCII if plain else UNICODE
    Terminal.ascii_only = plain
    opening = FirstPicture(first_label(options), glyphs, os.environ)
    with Shutdown(opening.restore, is_process=True) as ending, opening:
        gc.disable()  # until everything is imported: modules are never freed
        from dfs_core.local import DfsError
        from dfs_tui.app.dashboard import DfsApp
        from dfs_tui.app.event_bridge import Bridge
        from dfs_tui.cluster.source import SystemClock
        from dfs_tui.startup import run
        from dfs_tui.startup.terminal_capabilities import Capabilities

        clock = SystemClock()
        try:
            clusters = clusters_of(options)
        except DfsError as error:
            opening.restore()
            print(f"dfs-tui: {error}", file=sys.stderr)
            return 2
        app = DfsApp(Bridge(clusters[0].make(clock), clock, read_only=options.read_only), glyphs)
        app.read_only = options.read_only
        app.clusters.nodes_afterwards = "leave" if options.detached else "stop" if options.owned else ""
        app.clusters.operator_folder = options.operator_dir
        app.preferences.configure()
        places = {each.place or each.label for each in clusters}
        others = [each for each in others_of(options, app.settings.clusters) if each.place not in places]
        for each in (*clusters, *others):
            if each.label not in app.clusters.known:
                app.clusters.known[each.label] = partial(each.make, clock)
                app.clusters.places[each.label] = each.label if each.place is None else each.place
        app.preferences.load()
        app.takes_mouse = app.settings.mouse and not options.no_mouse
        capabilities = Capabilities(app.settings.pictures, os.environ)
        if not plain and not app.no_color:
            Terminal.graphics = capabilities.graphics
        app.driver_class, app.clear_pictures = opening.driver(capabilities) or app.driver_class, capabilities.clear
        if in_browser(os.environ):
            from dfs_tui.web.driver import BrowserDriver

            app.driver_class = BrowserDriver
        if recorder is not None:
            app.bridge.tap = recorder.take
        tells_nodes = any(each.label == LOCAL for each in clusters) and not in_browser(os.environ)
        ending.last_message = partial(last_message, app, tells_nodes=tells_nodes)
        run.run(app, opening, ending)
    if recorder is not None:
        recorder.close()
        if recorder.trouble:
            print(f"dfs-tui: not all was recorded: {recorder.trouble}", file=sys.stderr)
    return ending.code or app.return_code or 0


def last_message(app: DfsApp, *, tells_nodes: bool) -> str:
    """What to print at the very end: opened files with changes that are not stored, and which nodes still run."""
    from dfs_core.util.format import escaped
    from dfs_tui.startup.shutdown import still_running

    unstored = [
        f"dfs-tui: your changes are not stored; copy this file before the machine restarts: {escaped(str(path))}"
        for path in app.transfers.unstored
    ]
    return "\n".join([*unstored, *filter(None, [still_running() if tells_nodes else ""])])


def _recorder(path: str) -> Recorder | None:
    """Record the session in a new file. Prints an error and returns None if the file cannot be created."""
    from dfs_tui.cluster.recording import Recorder
    from dfs_tui.cluster.source import SystemClock

    try:
        return Recorder(Path(path).expanduser(), SystemClock())
    except (OSError, RuntimeError) as error:  # RuntimeError: no home folder is known
        print(f"dfs-tui: --record: {path}: {getattr(error, 'strerror', None) or error}", file=sys.stderr)
        return None


@dataclass(frozen=True)
class Cluster:
    """A cluster that can be shown. `make` creates its source; before that, nothing is dialled or started.

    `place`: where it is, as `cluster.places.dial` takes it; None: the label says it.
    """

    label: str
    make: Callable[[Clock], Source]
    place: str | None = None


def _as_path(name: str) -> str:
    """A path as a place, which cannot be taken for an address."""
    return name if "/" in name else f"./{name}"


def clusters_of(options: argparse.Namespace) -> list[Cluster]:
    """The clusters to show, in the order of the kinds of options.

    Without any option: this machine's own node, else the local cluster. DfsError: it cannot be determined whether this
    machine has a node.
    """
    from dfs_core.local import local_root, own_node
    from dfs_tui.cluster import connect as places
    from dfs_tui.widgets.format import printable

    found = [Cluster("demo", places.demo)] if options.demo else []
    for folder in options.data_dir or ():
        found.append(Cluster(printable(folder), partial(places.attached, data_dir=folder), _as_path(folder)))
    for control in options.control or ():
        found.append(Cluster(printable(control), partial(places.attached, control=control), _as_path(control)))
    for address in options.connect or ():
        made = partial(places.connected, address=address, operator_folder=options.operator_dir)
        found.append(Cluster(printable(address), made))
    for recording in options.replay or ():
        from dfs_tui.cluster.recording import ReplaySource

        found.append(Cluster(printable(recording), partial(ReplaySource, Path(recording), speed=options.speed)))
    wants_local = options.local or options.nodes or options.base_port
    own = None if found or wants_local else own_node()
    if own is not None:
        found.append(_own_cluster(own))
    if not found or wants_local:
        local_root()  # raises an error that says why there can be none
        found.append(_local_cluster(options))
    return found


def _own_cluster(folder: Path) -> Cluster:
    from dfs_tui.cluster.connect import attached

    return Cluster(OWN, partial(attached, data_dir=str(folder), label=OWN), str(folder))


def _local_cluster(options: argparse.Namespace) -> Cluster:
    from dfs_tui.cluster.connect import local

    nodes, start = options.nodes or NODES, not options.read_only
    return Cluster(LOCAL, partial(local, nodes=nodes, base_port=options.base_port, start=start), "")


def others_of(options: argparse.Namespace, named: Mapping[str, str]) -> list[Cluster]:
    """The other clusters that this user has: on this machine, and `named` in the settings with their places."""
    if options.demo or options.replay:
        return []
    from dfs_core.local import DfsError, local_root, own_node
    from dfs_core.paths import read_cluster
    from dfs_tui.cluster.connect import source_at

    found = []
    with contextlib.suppress(DfsError):  # what cannot be read is no cluster of this user
        if (own := own_node()) is not None:
            found.append(_own_cluster(own))
        if read_cluster(local_root()) is not None:
            found.append(_local_cluster(options))
    at = partial(source_at, operator_folder=options.operator_dir)
    return [*found, *(Cluster(label, partial(at, place=place), place) for label, place in named.items())]


def first_label(options: argparse.Namespace) -> str:
    """The label of the first cluster, known before anything is imported."""
    if options.demo:
        return "demo"
    named = [*(options.data_dir or ()), *(options.control or ()), *(options.connect or ())]
    named += options.replay or ()
    return "".join(char for char in named[0] if char.isprintable()) if named else LOCAL


def in_browser(variables: Mapping[str, str]) -> bool:
    """Does this dashboard run in a browser window started by `--web`?"""
    return variables.get("TEXTUAL_DRIVER", "").endswith(":WebDriver")


def without_web(arguments: Sequence[str]) -> list[str]:
    """The command line for the dashboard in a browser window: the same without `--web`."""
    left: list[str] = []
    rest = iter(arguments)
    for argument in rest:
        if argument == "--web":
            following = next(rest, "")
            left += [following] if following.startswith("-") else []
        elif not argument.startswith("--web="):
            left.append(argument)
    return left


def speaks_unicode(variables: Mapping[str, str]) -> bool:
    """Does the locale promise more than ASCII?"""
    locale = variables.get("LC_ALL") or variables.get("LC_CTYPE") or variables.get("LANG") or ""
    return "utf" in locale.lower()


if __name__ == "__main__":
    sys.exit(main())
