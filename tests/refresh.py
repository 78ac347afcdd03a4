"""`make refresh`: rewrite the generated files that are out of date. With `--check`, only name them.

Nothing that a release has recorded is written here: neither `tests/released` nor the vectors of formats. If one
of those no longer fits, compatibility is broken.
"""

import argparse
import gc
import importlib
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

from tests.support import isolation

ROOT = Path(__file__).parents[1]
PAGES = ("cli", "json_page", "python_api", "protocol", "permissions", "problems", "settings")
WORKERS = 2
GC_THRESHOLD = 150_000  # with the default, scanning the widgets takes much of the time

Files = dict[Path, str | None]  # the current text of each file, or None if the file must not exist


def _pages() -> Files:
    generators = [importlib.import_module(f"tools.manual.{name}") for name in PAGES]
    found: Files = {generator.PLACE: generator.document() for generator in generators}
    stub = importlib.import_module("tools.manual.blocking_client_stub")
    found[stub.PLACE] = stub.stub()
    return found


def _files_of(module: str) -> Files:
    return dict(importlib.import_module(module).files())


# The slowest is first, so that the other worker makes all others meanwhile. Each imports only what it needs.
KINDS: dict[str, Callable[[], Files]] = {
    "screens": partial(_files_of, "tests.unit.tui.make_screens"),
    "pages": _pages,
    "vectors": partial(_files_of, "tests.vectors.make_messages"),
    "rows": partial(_files_of, "tests.unit.tui.make_rows"),
    "transcripts": partial(_files_of, "tests.unit.cli.make_transcripts"),
}


def outdated(files: Files) -> Files:
    """Return those of `files` that differ from the disk."""
    return {path: text for path, text in files.items() if text != _stored(path)}


def _stored(path: Path) -> str | None:
    return path.read_text(encoding="utf-8") if path.exists() else None


def _write(path: Path, text: str | None) -> None:
    if text is None:
        path.unlink()
    else:
        path.write_text(text, encoding="utf-8")


def _generate(kinds: list[str]) -> tuple[Files, list[str]]:
    """Return the current texts of these kinds of files, and the kinds whose generator failed."""
    files: Files = {}
    failed = []
    place = isolation.isolate()  # the tests that compare these files ignore the user's environment too
    try:
        with ProcessPoolExecutor(WORKERS, initializer=gc.set_threshold, initargs=(GC_THRESHOLD,)) as pool:
            jobs = {kind: pool.submit(KINDS[kind]) for kind in kinds}
        for kind, job in jobs.items():
            if error := job.exception():
                traceback.print_exception(error.__cause__ or error, limit=0)  # the cause has the worker's traceback
                failed.append(kind)
            else:
                files |= job.result()
    finally:
        isolation.remove(place)
    return files, failed


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.refresh", description=__doc__)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=f"{', '.join(KINDS)} (default: all)")
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if a file is out of date")
    options = parser.parse_args()
    if unknown := set(options.kinds) - set(KINDS):
        parser.error(f"no such kind: {', '.join(sorted(unknown))}; choose from {', '.join(KINDS)}")

    files, failed = _generate(options.kinds or list(KINDS))
    changes = outdated(files)
    for path, text in sorted(changes.items()):
        if options.check:
            print(f"out of date: {path.relative_to(ROOT)}")
        else:
            _write(path, text)
            print(f"{'removed' if text is None else 'wrote'} {path.relative_to(ROOT)}")

    if failed:
        print(f"Could not generate the {' and '.join(failed)}. Fix the error above, then run `make refresh`.")
        return 1
    if not changes:
        print("The generated files are up to date")
    elif options.check:
        print("Run `make refresh`, and review its changes with `git diff`.")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
