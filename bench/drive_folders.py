"""Benchmark the drive's search and its ZIP archives, and test each archive with `unzip`.

    python -m bench.drive_folders [FILES [LARGE_MIB]]     defaults: 100,000 files, and one of 5120 MiB

One local node and `dfs-core serve drive` run on this machine. The temporary directory needs room for one archive. The
exit code is 1 if a target is missed. Linux only, since it reads /proc.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

from bench.drive import CURL, Command, drive_of, one_node
from bench.figure import Figure, peak_mib, report
from bench.transfers import used_s
from dfs_core.client import Client, FileVersion
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.limits import MIB
from dfs_core.local import LocalNode

DEFAULTS = (100_000, 5120)
PART_MIB = 64
AT_ONCE = 1000
ZIP_TARGET_MIB = 200
SEARCH_TARGET_MS = 1000
SEARCH_TARGET_KB = 50


async def fill(node: LocalNode, files: int, mib: int) -> Command:
    """Store the folders `many` and `large`, and return a curl command that may read them."""
    async with Client.connect(node.control) as client:
        await client.gather()
        keys = [f"bench/many/März {number // 1000}/IMG_{number:06}.jpg" for number in range(files - 1)]
        keys.append("bench/many/Ärzte.txt")
        for start in range(0, files, AT_ONCE):
            await asyncio.gather(*(client.store(key, key.encode()) for key in keys[start : start + AT_ONCE]))
        part = await client.store("bench/large/part", os.urandom(PART_MIB * MIB))
        await client.compose("bench/large/film", [FileVersion(part.key, part.version)] * (mib // PART_MIB))
        await client.store(folder_key("bench/large/Übrig"), b"")
        access = await client.create_access("bench", bucket="bench")
    return (*CURL, "--user", f"{access.name}:{access.secret_access_key}")


def searches(node: LocalNode, curl: Command) -> Iterator[Figure]:
    with drive_of(node) as (pid, url):
        for text in ("ärzte", "img"):
            processes = [pid, node.pid]
            before = used_s(processes)
            response = subprocess.check_output((*curl, f"{url}/bench/?search={quote(text)}"))
            cpu_ms = (used_s(processes) - before) * 1000
            found = len(json.loads(response)["entries"])
            assert found
            yield Figure(f"search, {found} shown: CPU of drive and node", cpu_ms, "ms", SEARCH_TARGET_MS)
            yield Figure(f"search, {found} shown: response", len(response) / 1000, "kB", SEARCH_TARGET_KB)


def archive(node: LocalNode, curl: Command, folder: str, members: int, file: Path) -> Figure:
    with drive_of(node) as (pid, url):
        before = used_s([pid])
        subprocess.run((*curl, "--output", file, f"{url}/bench/{folder}/?zip"), check=True)
        name = f"peak memory: ZIP, {members:,} members, {file.stat().st_size // MIB:,} MiB"
        figure = Figure(name, peak_mib(pid), "MiB", ZIP_TARGET_MIB, (used_s([pid]) - before) * 1000)
    subprocess.run(("unzip", "-tqq", file), check=True)
    with zipfile.ZipFile(file) as opened:
        assert len(opened.namelist()) == members
    return figure


def figures(folder: Path, node: LocalNode, files: int, mib: int) -> Iterator[Figure]:
    curl = asyncio.run(fill(node, files, mib))
    yield from searches(node, curl)
    yield archive(node, curl, "many", files, folder / "archive.zip")
    yield archive(node, curl, "large", 3, folder / "archive.zip")


def main() -> int:
    given = [int(word) for word in sys.argv[1:3]]
    files, mib = (*given, *DEFAULTS[len(given) :])
    with one_node() as (folder, node):
        return report(figures(folder, node, files, mib))


if __name__ == "__main__":
    sys.exit(main())
