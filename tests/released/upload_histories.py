"""Change a directory and upload it again and again, and print all that a user or a program can see of it.

    python -m tests.released.upload_histories PLACE DATA_DIR CONTROL_SOCKET SEED...

It also runs under the last release. The name of the directory PLACE is the key prefix, and is left out of the
output. Each command runs in a forked process, so that it has its real output and exit code, and can be killed.
"""

import asyncio
import contextlib
import os
import pkgutil
import re
import shutil
import signal
import socket
import sys
import tempfile
import time
import traceback
import unicodedata
from collections.abc import Callable
from functools import partial
from importlib import import_module
from pathlib import Path
from random import Random
from typing import NoReturn

from dfs_core.cli.main import main
from dfs_core.client import Client, Root, store_roots
from tests.support.file_histories import FileHistory

ROUNDS = 6
COMPOSED, DECOMPOSED = (unicodedata.normalize(form, "Büro") for form in ("NFC", "NFD"))
_OPTIONS = ((), (), ("-v",), ("--json",), ("--links", "keep"), ("--exclude", "*.tmp"), ("--min-copies", "1"), ("-q",))
_ACCIDENTS = ("deleted", "renamed", "directory renamed", "replaced", "interrupted", "killed")
# These depend on the order of concurrent uploads, or on what the other run has stored.
_VARYING = re.compile(r'version \d+|"(version|sent_bytes|new_chunks)": ?\d+|[\d.]+ \w+ of new copies|\d\d:\d\d(:\d\d)?')


class PrintingWatcher:
    """Prints each report of `store_roots`."""

    def __init__(self) -> None:
        self.moved_bytes = 0

    def stored(self, found, outcome):
        print("stored", found.path, found.key, oct(found.facts.st_mode), outcome.size, outcome.hash)

    def stored_folder(self, found, outcome):
        print("stored_folder", found.path, outcome.key)

    def unchanged(self, found, entry):
        print("unchanged", found.path, entry.key, entry.size, entry.mtime_ns, entry.hash, entry.attributes)

    def failed(self, problem):
        print("failed", type(problem).__name__, type(problem.error).__name__, problem.key, problem.text)

    def noted(self, path, text):
        print("noted", path, type(text).__name__, text)

    def left_out(self, path):
        print("left_out", path)

    def moved(self, count):
        self.moved_bytes += count


class UploadHistory:
    """One seed. The working directory has the directories to upload."""

    def __init__(self, control: str, prefix: str, seed: str) -> None:
        self._control, self._prefix = Path(control), prefix
        self._random, self._files = Random(seed), FileHistory(seed)
        self._top = Path("tree")

    def live(self) -> None:
        self._top.mkdir()
        self._files.add_files(self._top)
        for number in range(ROUNDS):
            changes = [self._files.change(self._top) for _ in range(self._random.choice((0, 1, 3, 5)))]
            others = (self._add_oddities, self._store_from_elsewhere, self._remove_elsewhere, self._sync)
            if self._random.random() < 0.5:
                (other := self._random.choice(others))()
                changes.append(other.__name__)
            print("# round", number, *changes)
            if self._random.random() < 0.4:
                self._upload_with_accident(self._random.choice(_ACCIDENTS), f"victim {number}")
            else:
                _print_run(self._upload())
            _print_run(lambda: asyncio.run(self._print_keys()))
        print("# what a sync makes of the uploads")
        for _ in range(4):
            self._files.change(self._top)
        self._store_from_elsewhere()
        _print_run(self._sync_command("--both", "--delete", "--yes", "--dry-run"))

    def _upload(self) -> Callable[[], object]:
        """Choose the command or the Python function, and its arguments."""
        paths = [str(self._top)]
        if self._random.random() < 0.25:
            for name in (COMPOSED, DECOMPOSED):
                Path(name).mkdir(exist_ok=True)
                (Path(name) / "letter").write_text(ascii(name))
                os.utime(Path(name) / "letter", (1e9, 1e9))
            paths += [COMPOSED, DECOMPOSED]
        if self._random.random() < 0.35:
            print("# store_roots", *paths)
            return lambda: asyncio.run(self._store_roots(paths))
        options = self._random.choice((*_OPTIONS, ("--dry-run",)))
        print("# put -r", *paths, *options)
        return partial(main, ["put", "-r", *paths, "--prefix", self._prefix, *options])

    async def _store_roots(self, paths: list[str]) -> None:
        watcher = PrintingWatcher()
        async with await Client.connect(self._control) as client:
            await store_roots(client, [Root(path, f"{self._prefix}/{path}", folder=True) for path in paths], watcher)
        print("moved", watcher.moved_bytes)

    def _upload_with_accident(self, accident: str, name: str) -> None:
        """Let the accident happen when the upload opens a new file."""
        victim = self._top / f"{name} directory" / name
        victim.parent.mkdir()
        victim.write_text(name)
        os.utime(victim, (1e9, 1e9))
        print("#", name, "is", accident)
        upload, pending = self._upload(), [accident]

        def on_event(event: str, arguments: tuple[object, ...]) -> None:
            if event == "open" and pending and str(arguments[0]).endswith(name):
                _suffer(pending.pop(), victim)

        def run() -> object:
            sys.addaudithook(on_event)
            return upload()

        if accident in ("interrupted", "killed"):  # which files are stored by then is chance
            print("exit code", _run(run)[0])
            print("exit code", _run(partial(main, ["put", "-r", str(self._top), "--prefix", self._prefix]))[0])
            _run(upload)
        else:
            _print_run(run)

    def _add_oddities(self) -> None:
        """Add files that are not stored."""
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as listener:
            (self._top / "dangling").symlink_to("nothing")
            os.utime(self._top / "dangling", (1e9, 1e9), follow_symlinks=False)
            listener.bind(str(self._top / "socket"))
            (self._top / f".{'0' * 32}.dfs-partial").touch()

    def _store_from_elsewhere(self) -> None:
        key = f"{self._prefix}/tree/{self._random.choice(('a', 'd/b', 'x', 'März/c', 'foreign'))}"
        self._ask(lambda client: client.store(key, b"from elsewhere", mtime_ns=10**18, attributes={"from": "phone"}))

    def _remove_elsewhere(self) -> None:
        with contextlib.suppress(IndexError):
            key = f"{self._prefix}/{self._files.file(self._top)}"
            self._ask(lambda client: client.remove(key))

    def _sync(self) -> None:
        _run(self._sync_command())

    def _sync_command(self, *options: str) -> Callable[[], int]:
        return partial(main, ["sync", str(self._top), f"{self._prefix}/tree", *options])

    def _ask(self, request) -> None:
        async def ask() -> None:
            async with await Client.connect(self._control) as client:
                await request(client)

        _run(lambda: asyncio.run(ask()))

    async def _print_keys(self) -> None:
        async with await Client.connect(self._control) as client:
            for entry in (await client.page_keys(f"{self._prefix}/", folders=True, hashes=True)).entries:
                versions = len((await client.page_history(entry.key)).entries)
                mtime_ns = entry.mtime_ns * bool(entry.size)  # that of a directory is the time of the run
                print("key", ascii(entry.key), oct(entry.mode), mtime_ns, entry.hash, entry.attributes, versions)


def _suffer(accident: str, victim: Path) -> None:
    match accident:
        case "deleted":
            victim.unlink()
        case "renamed":
            victim.rename(victim.parent.with_name(f"+{victim.name}"))  # the walk has passed this name
        case "directory renamed":
            victim.parent.rename(victim.parent.with_name(f"+{victim.name}"))
        case "replaced":
            victim.unlink()
            victim.mkdir()
        case _:
            os.kill(os.getpid(), signal.SIGINT if accident == "interrupted" else signal.SIGKILL)
            time.sleep(0.2)  # the main thread handles the signal meanwhile


def _run(command: Callable[[], object]) -> tuple[int, list[str]]:
    """Call `command` in a process of its own. Return the exit code, and the lines of both outputs."""
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        sys.stdout.flush()
        if not (child := os.fork()):
            os.dup2(output.fileno(), 1)
            os.dup2(errors.fileno(), 2)
            _end_with(command)
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        lines = []
        for name, file in (("out", output), ("err", errors)):
            file.seek(0)
            lines += [f"{name}: {line}" for line in file.read().decode().splitlines()]
        return code, lines


def _end_with(command: Callable[[], object]) -> NoReturn:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a job in the background ignores it
    code = 1
    try:
        result = command()
        code = result if isinstance(result, int) else 0
    except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001 - part of the result
        print(*traceback.format_exception_only(error), file=sys.stderr)
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)


def _print_run(command: Callable[[], object]) -> None:
    code, lines = _run(command)
    shown = (_VARYING.sub("…", line).replace(Path.cwd().parent.name, "") for line in lines)
    print(*sorted(shown), f"exit code {code}", sep="\n")  # files are uploaded concurrently


def _main(place: str, data_dir: str, control: str, *seeds: str) -> None:
    os.environ.update(DFS_HOME=f"{place}/home", DFS_DATA_DIR=data_dir)
    folders = import_module(store_roots.__module__.rpartition(".")[0])
    for module in pkgutil.walk_packages(folders.__path__, f"{folders.__name__}."):  # or each child would import them
        with contextlib.suppress(ImportError):  # one is for macOS
            import_module(module.name)
    for name in ("store_files", "sync"):
        import_module(f"dfs_core.cli.commands.{name}")
    for seed in seeds:
        print("# seed", seed)
        Path(place, seed).mkdir(parents=True)
        with contextlib.chdir(Path(place, seed)):
            UploadHistory(control, f"{Path(place).name}/{seed}", seed).live()
        shutil.rmtree(Path(place, seed))


if __name__ == "__main__":
    _main(*sys.argv[1:])
