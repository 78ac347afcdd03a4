"""The `dfs-tui` command: parse the arguments, build the dashboard and run it.

Imports are deferred for a fast start. `--help` and `--version` do not import the dashboard at all. Otherwise a splash
screen is drawn before Textual is imported, and the dashboard is on screen before the client is imported.
"""

from __future__ import annotations

import argparse
import contextlib
import gc
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

if sys.platform == "win32":  # before the imports that need POSIX
    from dfs_core.util.windows import refuse

    refuse("dfs-tui")

from dfs_tui.cluster.known_clusters import LOCAL, Cluster, joined_cluster, own_cluster, own_directory, usual_cluster

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp
    from dfs_tui.cluster.recording import Recorder

EPILOG = """\
Without options, dfs-tui shows this machine's own node, if 'dfs-core init' or 'dfs-core join' has created one.
Otherwise it shows the cluster that this machine has joined as an operator, or else starts the local cluster. If
there is neither, it creates a local cluster of three nodes, in DFS_HOME or in the platform's user data directory.
"""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the dashboard until the user quits, and return the exit code."""
    options = options_of(arguments)
    if options.version:
        from dfs_core import __version__

        print(f"dfs-tui {__version__}")
        return 0
    if arguments is None:
        from dfs_core.util.process_setup import prepare

        prepare()
    if options.keys:
        from dfs_tui.keymap import markdown

        print(markdown(), end="")
        return 0
    if options.print_settings:
        from dfs_tui.app.config import default_settings_text

        print(default_settings_text(), end="")
        return 0
    if options.web is not None:
        from dfs_tui.web import web_command

        code = web_command.main(options.web, without_web(sys.argv[1:] if arguments is None else arguments), "dfs")
        if first_label(options) == LOCAL and not code:
            from dfs_tui.startup.shutdown import still_running

            if line := still_running():
                print(line, file=sys.stderr)
        return code
    if not in_browser(os.environ) and (not sys.stdout.isatty() or not sys.stdin.isatty()):
        print("dfs-tui: needs a terminal; 'dfs-core status' prints the same information", file=sys.stderr)
        return 2
    if not in_browser(os.environ) and not (sys.stderr and sys.stderr.isatty()):
        print("dfs-tui: cannot start: it draws on standard error, which is not a terminal; remove the redirection (2>)")
        return 2
    return _run(options)


class _StoreLast(argparse.Action):
    """Stores an option's value. Unlike argparse's default action, it reports a second, different value."""

    _given = False

    def __call__(
        self, parser: argparse.ArgumentParser, options: argparse.Namespace, value: object, name: str | None = None
    ) -> None:
        if self._given and getattr(options, self.dest) != value:
            from dfs_core.util.repeated_values import check_override

            warning = check_override(parser.prog, self.option_strings[0], getattr(options, self.dest), value)
            print(f"{parser.prog}: {warning}", file=sys.stderr)
        self._given = True
        setattr(options, self.dest, value)


def options_of(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exits with a usage message if it is invalid."""
    parser = argparse.ArgumentParser(
        prog="dfs-tui",
        description="Show and control a dfs cluster in the terminal.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.register("action", None, _StoreLast)  # for every option that names no action
    where = parser.add_argument_group(
        "which cluster", "options can be repeated; press w in the dashboard to list the clusters"
    )
    where.add_argument("--data-dir", metavar="D", action="append", help="the running node with data directory D")
    where.add_argument("--control", metavar="SOCKET", action="append", help="the running node with this control socket")
    where.add_argument(
        "--connect", metavar="HOST:PORT", action="append", help="a remote node (needs an operator certificate)"
    )
    where.add_argument("--operator-dir", metavar="D", default="", help="where 'dfs-core join' put the certificate")
    where.add_argument("--local", action="store_true", help="the local cluster, even if this machine has its own node")
    where.add_argument("--demo", action="store_true", help="a temporary five-node cluster with sample files")
    where.add_argument("--replay", metavar="FILE", action="append", help="a session recorded with --record")
    parser.add_argument("--record", metavar="FILE", help="record the first cluster in FILE, for --replay")
    parser.add_argument("--speed", metavar="X", type=speed, default=1.0, help="play a recording X times as fast")
    parser.add_argument("--read-only", action="store_true", help="only show the cluster; allow no changes")
    parser.add_argument("--detached", action="store_true", help="on exit, leave started nodes running without asking")
    parser.add_argument("--owned", action="store_true", help="on exit, stop started nodes without asking")
    parser.add_argument(
        "--web", metavar="HOST:PORT", nargs="?", const="", help="serve the dashboard to a browser (127.0.0.1:7470)"
    )
    parser.add_argument(
        "--nodes", metavar="N", type=between(1, 50), help="run at least N local nodes (default: 3 in a new cluster)"
    )
    parser.add_argument(
        "--base-port", metavar="P", type=between(1024, 65000), help="first port number of a new local cluster"
    )
    parser.add_argument("--ascii", action="store_true", help="draw with ASCII only (default without a UTF-8 locale)")
    parser.add_argument("--no-mouse", action="store_true", help="do not use the mouse, so that you can select text")
    parser.add_argument(
        "--print-settings", action="store_true", help="print a settings file with the defaults and exit"
    )
    parser.add_argument("--keys", action="store_true", help="print all key bindings as Markdown and exit")
    parser.add_argument("--version", action="store_true", help="print the version and exit")
    options = parser.parse_args(arguments)
    if options.detached and options.owned:
        parser.error("--detached and --owned cannot be used together")
    for name in ("data_dir", "control", "connect"):
        if "" in (getattr(options, name) or ()):  # an unset shell variable must not select another cluster
            parser.error(f"--{name.replace('_', '-')} is empty: give it a value, or leave it out")
    if options.replay:
        options.read_only = True
    return options


def speed(text: str) -> float:
    """Parse the value of --speed. Raises ArgumentTypeError unless it is a number from 0.1 to 100."""
    with contextlib.suppress(ValueError):
        if 0.1 <= float(text) <= 100:
            return float(text)
    raise argparse.ArgumentTypeError(f"{text!r} is not a number from 0.1 to 100")


def between(low: int, high: int) -> Callable[[str], int]:
    """Return an argparse type that accepts whole numbers from `low` to `high`, like those of `dfs-core local up`."""

    def read(text: str) -> int:
        if text.isdecimal() and low <= int(text) <= high:
            return int(text)
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from {low} to {high}")

    return read


def _run(options: argparse.Namespace) -> int:
    from dfs_tui.startup.shutdown import Shutdown
    from dfs_tui.startup.splash import SplashScreen
    from dfs_tui.widgets.cells import ASCII, UNICODE
    from dfs_tui.widgets.format import Terminal

    recorder = _recorder(options.record) if options.record else None
    if options.record and recorder is None:
        return 2
    plain = options.ascii or not (in_browser(os.environ) or locale_is_unicode(os.environ))
    glyphs = ASCII if plain else UNICODE
    Terminal.ascii_only = plain
    splash = SplashScreen(first_label(options), glyphs, os.environ)
    with Shutdown(splash.restore, is_process=True) as shutdown, splash:
        gc.disable()  # until the imports are done; modules are never freed, so collecting would waste time
        from dfs_core.local import DfsError
        from dfs_core.util.malloc import use_one_heap
        from dfs_tui.app.dashboard import DfsApp
        from dfs_tui.app.event_bridge import Bridge
        from dfs_tui.app.preference_files import state_path
        from dfs_tui.cluster.source import SystemClock
        from dfs_tui.startup import run
        from dfs_tui.startup.terminal_background import Background
        from dfs_tui.startup.terminal_capabilities import Capabilities

        use_one_heap()  # or each preview of a HEIC leaves memory behind in the threads of its decoder
        clock = SystemClock()
        try:
            clusters = clusters_of(options)
        except DfsError as error:
            splash.restore()
            print(f"dfs-tui: {error}", file=sys.stderr)
            return 2
        app = DfsApp(Bridge(clusters[0].make(clock), clock, read_only=options.read_only), glyphs)
        app.read_only = options.read_only
        app.clusters.nodes_on_exit = "leave" if options.detached else "stop" if options.owned else ""
        app.clusters.operator_folder = options.operator_dir
        app.preferences.configure()
        places = {each.location or each.label for each in clusters}
        others = [each for each in others_of(options, app.settings.clusters) if each.location not in places]
        for each in (*clusters, *others):
            if each.label not in app.clusters.known:
                app.clusters.add(each)
        app.preferences.load()
        app.unfinished_jobs.directory = state.with_name(f"{state.stem}-jobs") if (state := state_path()) else None
        app.takes_mouse = app.settings.mouse and not options.no_mouse
        capabilities = Capabilities(app.settings.pictures, os.environ)
        if not plain and not app.no_color:
            Terminal.graphics = capabilities.graphics
        background = None if in_browser(os.environ) else Background(os.environ, app.preferences.note_background)
        app.driver_class = splash.driver(capabilities, background) or app.driver_class
        app.clear_images = capabilities.clear
        if in_browser(os.environ):
            from dfs_tui.web.driver import BrowserDriver

            app.driver_class = BrowserDriver
        if recorder is not None:
            app.bridge.tap = recorder.record
        tells_nodes = any(each.label == LOCAL for each in clusters) and not in_browser(os.environ)
        shutdown.last_message = partial(last_message, app, list_nodes=tells_nodes)
        run.run(app, splash, shutdown)
    if recorder is not None:
        recorder.close()
        if recorder.error:
            print(f"dfs-tui: the recording is incomplete: {recorder.error}", file=sys.stderr)
    return shutdown.code or app.return_code or int(bool(app.errors.lines) and not app.has_started)


def last_message(app: DfsApp, *, list_nodes: bool) -> str:
    """Return the text to print when the dashboard exits.

    It names the saved tracebacks, the unfinished jobs, the files that the user opened and changed but did not upload
    and, if `list_nodes` is true, the nodes that are still running.
    """
    from dfs_core.util.format import escaped
    from dfs_tui.startup.shutdown import still_running

    unstored = [
        f"dfs-tui: your edits were not uploaded; copy this file before the machine restarts: {escaped(str(path))}"
        for path in app.transfers.unstored
    ]
    errors = [f"dfs-tui: {line}" for line in app.errors.lines.values()]
    return "\n".join(
        [*errors, *app.unfinished_jobs.last_lines(), *unstored, *filter(None, [still_running() if list_nodes else ""])]
    )


def _recorder(path: str) -> Recorder | None:
    """Return a recorder that writes to the new file `path`. Prints an error and returns None if it cannot be
    created.
    """
    from dfs_tui.cluster.recording import Recorder
    from dfs_tui.cluster.source import SystemClock

    try:
        return Recorder(Path(path).expanduser(), SystemClock())
    except (OSError, RuntimeError) as error:  # RuntimeError: the home directory is unknown
        print(f"dfs-tui: --record: {path}: {getattr(error, 'strerror', None) or error}", file=sys.stderr)
        return None


def _as_path(name: str) -> str:
    """Return the path with "./" in front if it has no slash, so that it cannot be mistaken for a network address."""
    return name if "/" in name else f"./{name}"


def clusters_of(options: argparse.Namespace) -> list[Cluster]:
    """Return the clusters that the command line selects, grouped by option.

    Without any option, this is the cluster that commands use by default, or else a new local cluster. Raises DfsError
    if it cannot be determined whether this machine has a node.
    """
    from dfs_core.local import local_root
    from dfs_tui.cluster import connect as places
    from dfs_tui.widgets.format import printable

    found = [Cluster("demo", places.demo)] if options.demo else []
    for data_dir in options.data_dir or ():
        made = partial(places.attached, data_dir=data_dir)
        found.append(Cluster(printable(data_dir), made, _as_path(data_dir)))
    for control in options.control or ():
        found.append(Cluster(printable(control), partial(places.attached, control=control), _as_path(control)))
    for address in options.connect or ():
        made = partial(places.connected, address=address, operator_folder=options.operator_dir)
        found.append(Cluster(printable(address), made))
    for recording in options.replay or ():
        from dfs_tui.cluster.recording import ReplaySource

        found.append(Cluster(printable(recording), partial(ReplaySource, Path(recording), speed=options.speed)))
    wants_local = options.local or options.nodes or options.base_port
    if not (found or wants_local) and (usual := usual_cluster(options.operator_dir)).label != LOCAL:
        found.append(usual)
    if not found or wants_local:
        local_root()  # raises DfsError, with the reason, if the local cluster has no directory to live in
        found.append(_local_cluster(options))
    return found


def _local_cluster(options: argparse.Namespace) -> Cluster:
    from dfs_tui.cluster.connect import local

    nodes, start = options.nodes, not options.read_only
    return Cluster(LOCAL, partial(local, nodes=nodes, base_port=options.base_port, start=start), "")


def others_of(options: argparse.Namespace, named: Mapping[str, str]) -> list[Cluster]:
    """Return the clusters to list in addition to those selected on the command line.

    These are the clusters on this machine, and those from the settings file, which `named` maps from label to location.
    """
    if options.demo or options.replay:
        return []
    from dfs_core.local import DfsError, local_root
    from dfs_core.paths import is_operator, read_cluster
    from dfs_tui.cluster.connect import source_at

    found = []
    with contextlib.suppress(DfsError):  # skip clusters that this user cannot read
        if (own := own_directory()) is not None:
            found.append(own_cluster(own))
        if read_cluster(local_root()) is not None:
            found.append(_local_cluster(options))
        if is_operator():
            found.append(joined_cluster(options.operator_dir))
    at = partial(source_at, operator_folder=options.operator_dir)
    return [*found, *(Cluster(label, partial(at, location=where), where) for label, where in named.items())]


def first_label(options: argparse.Namespace) -> str:
    """Return the label of the first cluster for the splash screen, without importing anything."""
    if options.demo:
        return "demo"
    named = [*(options.data_dir or ()), *(options.control or ()), *(options.connect or ())]
    named += options.replay or ()
    return "".join(char for char in named[0] if char.isprintable()) if named else LOCAL


def in_browser(variables: Mapping[str, str]) -> bool:
    """Return whether this process is a dashboard that `--web` started for a browser window."""
    return variables.get("TEXTUAL_DRIVER", "").endswith(":WebDriver")


def without_web(arguments: Sequence[str]) -> list[str]:
    """Return `arguments` without `--web` and its value, as the command line for the dashboard in a browser window."""
    left: list[str] = []
    rest = iter(arguments)
    for argument in rest:
        if argument == "--web":
            following = next(rest, "")
            left += [following] if following.startswith("-") else []
        elif not argument.startswith("--web="):
            left.append(argument)
    return left


def locale_is_unicode(variables: Mapping[str, str]) -> bool:
    """Return whether the locale in the environment `variables` uses a Unicode encoding."""
    locale = variables.get("LC_ALL") or variables.get("LC_CTYPE") or variables.get("LANG") or ""
    return "utf" in locale.lower()


if __name__ == "__main__":
    sys.exit(main())
