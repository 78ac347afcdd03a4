"""The table `tree`: a real directory tree, with symlinks, directories of mode 775 and files of mixed sizes.

The tree is a copy of the standard library of the Python that runs the benchmark, which every reader has.
"""

from __future__ import annotations

import os
import shutil
import stat
import sysconfig
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.peers import systems
from bench.peers.measuring import WARM_UP, check, download_and_flush, read_into_cache, table_of_turns, timed, turns
from bench.peers.systems import Start, System, files_below
from bench.transfers import fill, spent_s, used_s

DIRECTORY_MODE = 0o775  # the result of umask 002, as on Ubuntu desktops
FILES_PER_SYMLINK = 4


@contextmanager
def restic(folder: Path) -> Iterator[System]:
    """Keep one copy in a local repository."""
    yield systems.with_restic(folder, {"RESTIC_REPOSITORY": str(folder / "repository")})


PEERS: dict[str, Start] = {"restic": restic, "weed": systems.seaweed}


def make_tree(top: Path) -> None:
    """Copy the standard library without installed packages, and add a symlink beside every fourth file."""
    installed = shutil.ignore_patterns("site-packages", "dist-packages")
    shutil.copytree(sysconfig.get_path("stdlib"), top, ignore=installed, ignore_dangling_symlinks=True)
    for name in files_below(top)[::FILES_PER_SYMLINK]:
        (top / f"{name}.link").symlink_to(Path(name).name)
    for place, _, _ in os.walk(top):
        Path(place).chmod(DIRECTORY_MODE)


def shape_of(top: Path) -> dict[str, tuple[int, str]]:
    """Return the type and mode of everything below `top`, and the target of each symlink."""
    return {
        str(path.relative_to(top)): (path.lstat().st_mode, str(path.readlink()) if path.is_symlink() else "")
        for path in top.rglob("*")
    }


def describe(top: Path) -> str:
    kinds = Counter(stat.S_IFMT(mode) for mode, _ in shape_of(top).values())
    size = sum(path.lstat().st_size for path in top.rglob("*") if path.is_file())
    return (
        f"The tree has {kinds[stat.S_IFREG]:,} files, {kinds[stat.S_IFLNK]:,} symlinks and "
        f"{kinds[stat.S_IFDIR]:,} directories, with {size / 1e6:,.0f} MB."
    )


def one_turn(start: Start, folder: Path) -> Iterator[tuple[str, str, float]]:
    """Start a system without data, and yield the row, the column and the figure of each step."""
    source = folder / "tree"
    with tempfile.TemporaryDirectory(dir=folder) as data, start(Path(data) / "system") as system:
        target = Path(data) / "downloaded"
        system.upload(folder / "warm-up")
        read_into_cache(source)
        steps = {
            "store": partial(system.upload, source),
            "store again, unchanged": partial(system.upload, source),
            "retrieve and flush": partial(download_and_flush, system, source, target),
        }
        for name, step in steps.items():
            before_s = spent_s() + used_s(system.servers)
            yield f"{name}, s", system.name, timed(system, step)
            yield f"{name}, CPU time, s", system.name, spent_s() + used_s(system.servers) - before_s
        check(system, source, files_below(target), target)
        wrong = shape_of(target).items() ^ shape_of(source).items()
        if wrong and start is not systems.seaweed:  # curl creates only plain files
            raise SystemExit(f"{system.name} has returned other symlinks or modes, such as {sorted(wrong)[:2]}")


def compare(own: Sequence[Start], programs: Sequence[str], rounds: int, peer_rounds: int) -> str:
    """Let `own` and the systems with these `programs` take turns, and return the table of the medians."""
    peers = [start for program, start in PEERS.items() if program in programs]
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as temporary:
        folder = Path(temporary).resolve()
        fill(folder / "warm-up", WARM_UP)
        make_tree(folder / "tree")
        medians = table_of_turns(turns(own, peers, rounds, peer_rounds), partial(one_turn, folder=folder))
        return f"{describe(folder / 'tree')}\n\n{medians}"
